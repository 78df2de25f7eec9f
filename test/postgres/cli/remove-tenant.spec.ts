import { expect, it } from '@jest/globals';
import { defineJob, RecurringScheduler } from 'nestjs-ratchet';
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

  const { app, scheduler: before } = await apps.boot(
    {},
    { worker: false, context: { capture: () => ({ org: 'old' }), run: (_, __, next) => next() } },
  );
  await before.enqueueNamed('job');
  await app.get(RecurringScheduler).create({ id: 'old', every: '30d', job: defineJob('job') });
  expect((await ratchet('remove-tenant old --yes')).out).toMatch(/Found nothing.*--tenant-field/s);
  expect((await ratchet('remove-tenant old --yes --tenant-field org')).out).toContain('1 schedule, 1 job');
});

it('remove-tenant names the global limits that may keep keys of the tenant, and still exits with 0', async () => {
  const Mail = defineJob<string>('mail', {
    limitPerTenant: false,
    concurrency: { limit: 1, key: (address) => address },
  });
  await apps.boot({ mail: [Mail, () => undefined] });
  expect(await cli(apps.database.url, 'remove-tenant acme --yes')).toMatchObject({
    code: 0,
    out: expect.stringContaining('Keys of the tenant can remain in 1 global limit.'),
    err: expect.stringContaining('The global limit "mail" may keep keys of this tenant'),
  });
});
