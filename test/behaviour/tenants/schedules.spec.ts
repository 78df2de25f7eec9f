import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  Job,
  type JobContext,
  OnJobFailure,
  Recurring,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { removeTenantSchedules } from '../../../lib/client/schedules/tenant-schedules.js';
import { ENCRYPTED_STORE } from '../../../lib/nest/ports.js';
import type { StoreConnection } from '../../../lib/store/store.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { FakeKms } from '../encryption/fake-kms.js';

type Saved = Record<string, unknown>;
const storage = new AsyncLocalStorage<Saved>();
const hooks = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _: unknown, work: () => Promise<unknown>) => storage.run(saved as Saved, work),
};
const context = { ...hooks, tenant: 'org', keepInSchedules: ['plan'], tags: () => ['request'] };
const as = <T>(org: unknown, work: () => T): T => storage.run({ org, plan: 'pro', requestId: 'r1' }, work);
const field = (name: string) => (_: unknown, saved: unknown) => String((saved as Saved | undefined)?.[name]);

const Digest = defineJob<string>('digest', {
  perTenant: false,
  maxRetries: 0,
  tags: (_, saved) => [field('plan')(_, saved)],
});
const Own = defineJob('own', { perTenant: true });
const yearly = {
  id: 'digest',
  expression: '@yearly',
  job: Digest,
  payload: 'first',
  ifExists: 'replace',
} as const;
const conflict = (fix: string) => ({ code: 'TENANT_CONFLICT', message: expect.stringContaining(fix) });
const REQUIRED = { code: 'TENANT_REQUIRED' };

const apps = new HandlerApps();

async function boot(options: Options = { worker: false }) {
  const failures: unknown[] = [];
  class Digests {
    @Job(Digest)
    send(payload: string, { tenant, tags }: JobContext): unknown {
      if (payload === 'fail') throw new Error('failed');
      return { tenant, tags, saved: storage.getStore() };
    }

    @OnJobFailure(Digest)
    failed(_: unknown, _error: unknown, { tenant }: JobContext): void {
      failures.push(tenant);
    }
  }
  const { app, scheduler } = await apps.boot(
    {},
    { context, ...options },
    {
      providers: [Digests],
    },
  );
  return { app, scheduler, failures, recurring: app.get(RecurringScheduler) };
}

describe('the schedule of a tenant', () => {
  it.each([false, true])(
    'gives its jobs only the tenant and the kept fields (encrypted: %s)',
    async (isEncrypted) => {
      const { recurring, scheduler, failures } = await boot(isEncrypted ? { encryption: new FakeKms() } : {});
      const run = async (id: string, payload?: string) =>
        (await recurring.trigger(id, { payload, overlap: 'allow' })).job?.result();
      const seen = { tenant: '7', tags: ['pro'], saved: { org: 7, plan: 'pro' } };
      await as(7, () => recurring.create(yearly));
      expect(await run('digest')).toEqual(seen);
      await storage.run({ plan: 'free' }, async () => {
        await recurring.create({ ...yearly, payload: 'replaced' });
        await recurring.update('digest', { payload: 'updated' });
        expect(await run('digest', 'triggered')).toEqual(seen);
      });
      expect(await scheduler.count({ tenant: 7 })).toBe(2);
      await recurring.trigger('digest', { payload: 'fail', overlap: 'allow' });
      await until(() => failures.length > 0);
      expect(failures).toEqual(['7']);

      await recurring.create({ ...yearly, id: 'shared' });
      await as(7, () => recurring.forAllTenants().update('shared', { payload: 'updated' }));
      const { job } = await as(7, () =>
        recurring.forAllTenants().trigger('shared', { payload: 'triggered' }),
      );
      expect(await job?.result()).toEqual({ tags: ['undefined'] });
      await as(7, () => recurring.create({ ...yearly, id: 'stated', tenant: 8 }));
      expect(await run('stated')).toEqual({ tenant: '8', tags: ['undefined'], saved: { org: 8 } });
    },
  );

  it('cannot be changed by another tenant, even one that races for the id', async () => {
    const { recurring } = await boot();
    const created = await as('a', () => recurring.create({ ...yearly, businessKey: 'k' }));
    await as('b', async () => {
      for (const ifExists of ['replace', 'keep', 'reject'] as const)
        await expect(recurring.create({ ...yearly, ifExists })).rejects.toMatchObject(
          conflict('into the id'),
        );
      for (const method of ['update', 'trigger', 'pause', 'resume', 'delete'] as const)
        await expect(recurring[method]('digest', {})).rejects.toMatchObject(conflict('into the id'));
      await expect(recurring.create({ ...yearly, id: 'b', businessKey: 'k' })).rejects.toMatchObject(
        conflict('perTenant'),
      );
      expect(await recurring.cancelRecurringJobByBusinessKey('k')).toBe(false);
      await expect(recurring.pause('digesd')).rejects.not.toThrow('digest');
      await recurring.create({ ...yearly, id: 'b' });
      expect(await recurring.cancelRecurringJobsByTag('pro')).toBe(1);
    });
    expect(await recurring.get('digest')).toEqual(created);

    const race = await Promise.allSettled(
      [1, 2].map((tenant) => recurring.create({ ...yearly, id: 'new', tenant })),
    );
    expect(race.filter(({ status }) => status === 'rejected')).toMatchObject([{ reason: conflict('new') }]);
  });

  itWithTransactions('leaves the transaction usable after a conflict', async () => {
    const data = await apps.testStore.appData();
    const { recurring } = await boot();
    await recurring.create({ ...yearly, tenant: 'a' });
    const { handle: transaction, commit } = await data.begin();
    await expect(recurring.create({ ...yearly, tenant: 'b' }, { transaction })).rejects.toMatchObject(
      conflict('into the id'),
    );
    await recurring.create({ ...yearly, id: 'other', tenant: 'b' }, { transaction });
    await commit();
    expect((await recurring.list()).schedules).toMatchObject([{ tenant: 'a' }, { tenant: 'b' }]);
  });

  it('is rejected if its job needs a dropped field, or a tenant that it lacks', async () => {
    const { recurring } = await boot();
    const key = field('requestId');
    for (const job of [
      defineJob('tagged', { tags: (_, saved) => [key(_, saved)] }),
      defineJob('debounced', { debounce: { key, period: '1s' } }),
    ])
      await expect(as(7, () => recurring.create({ ...yearly, job, payload: undefined }))).rejects.toThrow(
        'Add ["requestId"] to the module option context.keepInSchedules',
      );
    const limits = [defineLimit('api', { concurrency: 1, perTenant: true })];
    for (const job of [Own, defineJob('limited', { limits })])
      await expect(recurring.create({ ...yearly, job, payload: undefined })).rejects.toMatchObject(REQUIRED);
    for (const tenant of [undefined, null, ''] as never[]) {
      await expect(recurring.create({ ...yearly, tenant })).rejects.toThrow('tenant');
      await expect(recurring.list({ tenant })).rejects.toThrow('tenant');
    }
    class Declared {
      @Job(Own)
      @Recurring('@yearly')
      run(): void {}
    }
    await expect(apps.boot({}, { context }, { providers: [Declared] })).rejects.toMatchObject(REQUIRED);
  });

  it('has a business key in the scope of its job', async () => {
    const { recurring, scheduler } = await boot();
    const businessKey = 'k';
    for (const id of ['a', 'b'])
      expect(
        await recurring.create({ ...yearly, id, tenant: id, job: Own, payload: undefined, businessKey }),
      ).toMatchObject({
        businessKey,
      });
    const { id: heldBy } = await as('a', () => scheduler.enqueue(Own, undefined, { businessKey }));
    expect(await recurring.trigger('a')).toMatchObject({ outcome: 'skipped', heldBy });
    expect(await recurring.trigger('b')).toMatchObject({ outcome: 'enqueued' });
    await expect(recurring.cancelRecurringJobByBusinessKey('k')).rejects.toMatchObject(REQUIRED);
    expect(await as('b', () => recurring.cancelRecurringJobByBusinessKey('k'))).toBe(true);

    // This is the schedule as it was saved before the job became perTenant.
    await recurring.update('a', { job: defineJob('own', { perTenant: false }) });
    expect(await recurring.trigger('a')).toMatchObject({ outcome: 'skipped', heldBy });
    await scheduler.cancel(heldBy);
    await as('b', () => scheduler.enqueue(Digest, 'manual', { businessKey }));
    await expect(recurring.trigger('a')).rejects.toMatchObject(conflict('perTenant'));
  });

  it("logs a run that is skipped for another tenant's job", async () => {
    const { recurring, scheduler } = await boot({});
    await as('b', () => scheduler.enqueue(Digest, 'manual', { businessKey: 'k', delay: '1d' }));
    await recurring.create({ ...yearly, expression: '* * * * * *', tenant: 'a', businessKey: 'k' });
    await until(() => apps.lines(/skipped a run.*another tenant/).length > 0);
  });

  it('is protected, listed and removed even if it is older than the option', async () => {
    const encryption = new FakeKms();
    const tenant = 'a.*"\t';
    const old = await boot({ worker: false, encryption, context: hooks });
    for (const id of ['old', 'saved']) await as(tenant, () => old.recurring.create({ ...yearly, id }));
    await as('b', () => old.recurring.create(yearly));
    const { app, recurring } = await boot({ worker: false, encryption });
    await recurring.create({ ...yearly, id: 'prefixed', tenant: `${tenant}b` });
    await expect(as('b', () => recurring.pause('old'))).rejects.toMatchObject(conflict('old'));
    await recurring.update('saved', { expression: '@monthly' });
    expect(await recurring.list({ tenant, limit: 1 })).toMatchObject({
      schedules: [{ tenant }],
      after: 'old',
    });
    expect((await recurring.list({ tenant, after: 'old' })).schedules).toMatchObject([{ id: 'saved' }]);
    expect((await old.recurring.list({ tenant })).schedules).toMatchObject([{ id: 'saved' }]);

    const store = app.get<StoreConnection>(ENCRYPTED_STORE).schedules;
    expect(await removeTenantSchedules(store, tenant, 'org')).toBe(2);
    expect(await store.list({ limit: 9, removed: true })).toMatchObject([
      { id: 'digest' },
      { id: 'prefixed' },
    ]);
  });
});
