/** Tests that a key never goes to a tenant and to a job without a tenant at once, whichever way a job takes that key. */
import { expect, it, jest } from '@jest/globals';
import { defineJob, type JobScheduler, RecurringScheduler, UnrecoverableError } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const context = {
  capture: () => undefined,
  run: (_saved: unknown, _job: unknown, work: () => Promise<unknown>) => work(),
  tenant: 'tenantId',
};
const Invoice = defineJob<string>('invoice');
const BUSINESS = { businessKey: 'order:1' };
const IDEMPOTENT = { idempotencyKey: 'order:1' };
const apps = new HandlerApps();

type Tenant = string | undefined;
type Booted = Awaited<ReturnType<typeof bootClient>>;

const bootClient = (options: object = { context }) => apps.boot({}, { worker: false, ...options });
const as = (scheduler: JobScheduler, tenant: Tenant) => (tenant ? scheduler.forTenant(tenant) : scheduler);
const countLive = (scheduler: JobScheduler) => scheduler.count({ name: Invoice, status: 'pending' });

/** Lets a worker fail one job with the business key for each tenant, and stops that worker. */
async function failFor(...tenants: Tenant[]): Promise<string[]> {
  const fail = (): never => {
    throw new UnrecoverableError('The bank is closed.');
  };
  const { app, scheduler } = await apps.boot({ invoice: [Invoice, fail] }, { context });
  const ids = [];
  for (const tenant of tenants) {
    const job = await as(scheduler, tenant).enqueue(Invoice, '', BUSINESS);
    await expect(job.result()).rejects.toThrow('The bank is closed.');
    ids.push(job.id);
  }
  await app.close();
  return ids;
}

/** A worker with `context.tenant` must have started once, so that a process without that option knows of tenants. */
const declareTenants = () => failFor();

function createSchedule({ app }: Booted, tenant: Tenant, timing: object = {}) {
  const recurring = app.get(RecurringScheduler);
  const schedule = { id: tenant ?? 'all', job: Invoice, payload: '', every: '1d', overlap: 'skip' } as const;
  return (tenant ? recurring.forTenant(tenant) : recurring).create({ ...schedule, ...BUSINESS, ...timing });
}

/** Each function prepares a job of the tenant, and returns the call with which a process lets that job take the key. */
const TAKERS: Record<string, (tenant: Tenant) => Promise<(booted: Booted) => Promise<unknown>>> = {
  async 'a redrive by id'(tenant) {
    const [id] = await failFor(tenant);
    return ({ scheduler }) => scheduler.redrive(id!);
  },
  async 'a redrive by filter'(tenant) {
    await failFor(tenant);
    return ({ scheduler }) => scheduler.redrive({ name: Invoice });
  },
  async 'the trigger of a schedule'(tenant) {
    await declareTenants();
    const { id } = await createSchedule(await bootClient(), tenant);
    return ({ app }) => app.get(RecurringScheduler).trigger(id);
  },
  async 'the restore of a spooled call'(tenant) {
    await declareTenants();
    const entries: string[] = [];
    const put = (entry: string) => Promise.resolve(entries.push(entry));
    const { app, scheduler } = await bootClient({ context, spool: { put } });
    const down = new StoreError('unavailable', 'down', undefined);
    jest.spyOn(connectionOf(app).jobs, 'insert').mockRejectedValue(down);
    await as(scheduler, tenant).enqueue(Invoice, '', IDEMPOTENT);
    return (booted) => booted.scheduler.restore(entries[0]!);
  },
};

describeWithTransactions('a key that an open transaction has taken', () => {
  /** Makes the call while the transaction is open, and returns the number of live jobs after both have ended. */
  async function race(holder: Tenant, call: () => Promise<unknown>): Promise<number> {
    const data = await apps.testStore.appData();
    const { scheduler } = await bootClient();
    const open = await data.begin();
    await as(scheduler, holder).enqueue(Invoice, '', {
      ...BUSINESS,
      ...IDEMPOTENT,
      transaction: open.handle,
    });
    const rival = call().then(
      () => 'answered',
      (error: unknown) => (error as { code: string }).code,
    );
    // The boot of an app takes more round trips than the call needs to reach the key.
    await (await bootClient()).scheduler.count();
    await open.commit();
    expect(['answered', 'BUSINESS_KEY_HELD', 'TENANT_REQUIRED']).toContain(await rival);
    return countLive(scheduler);
  }

  for (const [name, prepare] of Object.entries(TAKERS))
    it.each([
      ['without a tenant', undefined, 'north', { context }],
      ['without a tenant, in a process that lacks context.tenant', undefined, 'north', {}],
      ['of a tenant, if the transaction has no tenant', 'north', undefined, { context }],
    ])(`does not also go to ${name} %s`, async (_, taker, holder, options) => {
      const take = await prepare(taker);
      const booted = await bootClient(options);
      expect(await race(holder, () => take(booted))).toBe(1);
    });

  it.each(Object.keys(TAKERS))('also goes to %s of another tenant', async (name) => {
    const take = await TAKERS[name]!('south');
    const booted = await bootClient();
    expect(await race('north', () => take(booted))).toBe(2);
  });

  it('does not also go to an enqueue in a process that lacks context.tenant', async () => {
    await declareTenants();
    const { scheduler } = await bootClient({});
    expect(await race('north', () => scheduler.enqueue(Invoice, '', BUSINESS))).toBe(1);
  });
});

it.each([
  [[undefined, 'north'], 1],
  [['north', undefined], 1],
  [['north', 'south'], 2],
])('one redrive of the failed jobs of %j with one business key revives %i', async (tenants, count) => {
  await failFor(...tenants);
  const { scheduler } = await bootClient();
  expect(await scheduler.redrive({ name: Invoice })).toMatchObject({ changed: count });
  expect(await countLive(scheduler)).toBe(count);
});

it("a tenant's schedule and a schedule without a tenant that are due together run one job for a business key", async () => {
  const client = await bootClient();
  const from = new Date((await connectionOf(client.app).jobs.now()).getTime() + 500);
  for (const tenant of ['north', undefined]) await createSchedule(client, tenant, { from });
  await apps.boot({ invoice: [Invoice, (_, ctx) => ctx.sleep('payment', '1h')] }, { context });
  const recurring = client.app.get(RecurringScheduler);
  const outcomes = async () =>
    (await Promise.all(['north', 'all'].map((id) => recurring.occurrences(id))))
      .flat()
      .map((run) => run.outcome);
  await until(async () => (await outcomes()).length === 2);
  expect((await outcomes()).sort()).toEqual(['enqueued', 'skipped']);
});
