/** Tests that the dashboard shows and changes the data of all tenants, although the app's middleware sets a tenant for it. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import type { INestApplication } from '@nestjs/common';
import { defineJob, JobScheduler, RecurringScheduler, UnrecoverableError } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { HandlerApps } from '../../support/handler-app.js';

const storage = new AsyncLocalStorage<unknown>();
const context = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work),
  tenant: 'tenantId',
};
const Work = defineJob('work');
const apps = new HandlerApps();

async function boot(tenantId: string) {
  // Reading `job` makes the dashboard look the job up for the guard.
  const imports = [
    RatchetDashboardModule.forRoot({ path: '/jobs', guard: ({ job }) => job?.name !== 'hidden' && 'ops' }),
  ];
  const fail = () => Promise.reject(new UnrecoverableError('declined'));
  const app = (await apps.create(
    apps.module({ work: [Work, fail] }, { context }, { imports }),
  )) as INestApplication;
  app.use((_request: unknown, _response: unknown, next: () => void) => storage.run({ tenantId }, next));
  await app.listen(0, '127.0.0.1');
  const api = async (route: string, action?: object): Promise<unknown> => {
    const post = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(action),
    };
    return (await fetch(`${await app.getUrl()}/jobs/api/${route}`, action && post)).json();
  };
  return { api, scheduler: app.get(JobScheduler), recurring: app.get(RecurringScheduler) };
}

describe.each(['north', ''])('a dashboard whose requests have the tenant %j', (tenant) => {
  it("lists and changes another tenant's jobs and schedules", async () => {
    const { api, scheduler, recurring } = await boot(tenant);
    const south = scheduler.forTenant('south');
    const failed = await south.enqueue(Work);
    await expect(failed.result()).rejects.toThrow('declined');
    const { id } = await south.enqueue(Work, undefined, { delay: '1h' });
    await recurring.create({ id: 'digest', expression: '@yearly', job: Work, tenant: 'south' });

    expect(await api('jobs')).toMatchObject({ jobs: [{ id }, { id: failed.id }] });
    expect(await api('count')).toMatchObject({ count: 2 });
    expect(await api('dead-letter')).toMatchObject({ total: 1 });
    expect(await api(`job?id=${id}`)).toMatchObject({ job: { tenant: 'south' } });
    expect(await api('schedules')).toMatchObject({ schedules: [{ id: 'digest' }] });
    expect(await api('occurrences?id=digest')).toEqual([]);
    for (const action of [
      { kind: 'cancel', id },
      { kind: 'discard', filter: { status: 'failed' } },
      { kind: 'pause_schedule', id: 'digest' },
    ])
      expect(await api('actions', action)).toMatchObject({ changed: 1 });
  });
});
