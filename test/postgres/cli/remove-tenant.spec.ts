import { expect, it } from '@jest/globals';
import { PostgresApps } from '../../support/postgres-apps.js';
import { cli } from '../../support/terminal.js';

const apps = new PostgresApps();

it('remove-tenant shows a preview, and removes only that tenant with --yes', async () => {
  const { scheduler } = await apps.boot(
    {},
    {
      worker: false,
      context: { capture: () => undefined, run: (_, __, next) => next(), tenant: 'tenantId' },
    },
  );
  for (const tenant of ['acme', 'other']) await scheduler.forTenant(tenant).enqueueNamed('job');
  const ratchet = (line: string) => cli(apps.database.url, line);
  expect(await ratchet('remove-tenant --yes')).toMatchObject({ code: 2 });
  expect(await ratchet('remove-tenant acme')).toMatchObject({
    code: 5,
    out: expect.stringContaining('1 job'),
  });
  expect(await scheduler.count({ status: 'pending' })).toBe(2);
  expect(await ratchet('remove-tenant acme --yes')).toMatchObject({ code: 0 });
  expect((await scheduler.find()).jobs).toMatchObject([{ tenant: 'other' }]);
});
