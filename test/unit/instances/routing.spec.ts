/** Named instances on memory stores: which instance runs what, and what is rejected. */
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, type ModuleMetadata } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  defineSignal,
  getJobSchedulerToken,
  InjectJobScheduler,
  Job,
  JobContext,
  JobScheduler,
  OnJobFailure,
  RatchetEvents,
  RatchetInstances,
  RatchetModule,
  RatchetMonitor,
  RatchetStatistics,
  Recurring,
  RecurringScheduler,
} from '../../../lib/index.js';
import { memoryStore } from '../../../lib/stores/memory/index.js';

const Mail = defineJob<undefined, string>('mail');
const Charge = defineJob<undefined, string>('charge', { instance: 'billing' });
const Decline = defineJob('decline', { instance: 'billing', maxRetries: 0 });
const Mistake = defineJob<{ call: string }, string>('mistake', { instance: 'billing' });
const Sync = defineJob<{ account: string }, string>('sync', { instance: 'shards' });
const Approved = defineSignal<string>('approved', { instance: 'shards' });
const Ping = defineSignal('ping');

@Injectable()
class Jobs {
  onFailure: (instance: string | undefined) => void = () => {};
  readonly schedulerInConstructor: JobScheduler;

  constructor(
    readonly scheduler: JobScheduler,
    @InjectJobScheduler('billing') readonly billing: JobScheduler,
    instances: RatchetInstances,
  ) {
    this.schedulerInConstructor = instances.get('billing').scheduler;
  }

  @Job(Mail)
  mail(_: unknown, ctx: JobContext): string {
    return ctx.instance;
  }

  @Job(Charge)
  charge(_: unknown, ctx: JobContext): string {
    return ctx.instance;
  }

  @Job(Decline)
  decline(): never {
    throw new Error('declined');
  }

  @OnJobFailure(Decline)
  declined(_: unknown, __: unknown, ctx: JobContext): void {
    this.onFailure(ctx.instance);
  }

  @Job(Mistake)
  async mistake({ call }: { call: string }, ctx: JobContext): Promise<string> {
    const calls: Record<string, () => Promise<unknown>> = {
      'the injected JobScheduler': () => this.scheduler.enqueue(Charge),
      'ctx.enqueue': () => ctx.enqueue(Mail),
      'ctx.call': () => ctx.call('mail', Mail),
      'ctx.all': () => ctx.all('mails', Mail, [undefined]),
      'ctx.waitForSignal': () => ctx.waitForSignal('ping', Ping),
      'ctx.waitForAny': () => ctx.waitForAny('any', { approved: Approved.for('1') }),
    };
    await calls[call]?.();
    return 'accepted';
  }

  @Job(Sync)
  async sync({ account }: { account: string }, ctx: JobContext): Promise<string> {
    return `${ctx.instance} ${await ctx.waitForSignal('approval', Approved.for(account))}`;
  }

  @Recurring('0 0 1 1 *', { id: 'plain' })
  plain(): void {}

  @Recurring('0 0 1 1 *', { id: 'invoices', instance: 'billing' })
  invoices(): void {}

  @Recurring('0 0 1 1 *', { id: 'vacuum', instance: 'shards' })
  vacuum(): void {}
}

const instance = (name?: string, group?: string) =>
  RatchetModule.forRoot({ name, group, store: memoryStore(), maxRetries: 0 });

async function boot(metadata: ModuleMetadata): Promise<TestingModule> {
  const app = await Test.createTestingModule(metadata).compile();
  app.useLogger(false);
  return await app.init();
}

describe('an app with several instances', () => {
  let app: TestingModule;
  let instances: RatchetInstances;
  let jobs: Jobs;

  beforeAll(async () => {
    const shards = ['c', 'a', 'b'].map((name) => instance(name, 'shards'));
    app = await boot({ imports: [...shards, instance(), instance('billing')], providers: [Jobs] });
    instances = app.get(RatchetInstances);
    jobs = app.get(Jobs);
  });
  afterAll(() => app.close());

  it('gives the plain tokens to the default instance, whatever the order of imports', () => {
    expect(instances.list().map(({ name }) => name)).toEqual(['default', 'a', 'b', 'billing', 'c']);
    expect(instances.list('shards').map(({ name }) => name)).toEqual(['a', 'b', 'c']);
    expect(app.get(JobScheduler)).toBe(instances.get().scheduler);
    expect(jobs.scheduler).toBe(instances.get('default').scheduler);
    expect(jobs.billing).not.toBe(jobs.scheduler);
    expect(jobs.billing).toBe(app.get(getJobSchedulerToken('billing')));
    expect(jobs.billing).toBe(jobs.schedulerInConstructor);
  });

  it('runs each job on its own instance, and names that instance in ctx, events and snapshots', async () => {
    const all: unknown[] = [];
    const ofDefault: object[] = [];
    const off = instances.on('job.enqueued', ({ name, instance: on }) => all.push([name, on]));
    app.get(RatchetEvents).on('job.enqueued', (event) => ofDefault.push(event));
    expect(await (await jobs.scheduler.enqueue(Mail)).result()).toBe('default');
    expect(await (await jobs.billing.enqueueNamed('charge')).result()).toBe('billing');
    off();
    expect(all).toEqual([
      ['mail', undefined],
      ['charge', 'billing'],
    ]);
    expect(ofDefault.map((event) => 'instance' in event)).toEqual([false]);
    expect(app.get(RatchetMonitor).snapshot()).not.toHaveProperty('instance');
    expect(instances.get('billing').get(RatchetMonitor).snapshot().instance).toBe('billing');
  });

  it('runs a failure handler on the instance of the failed job', async () => {
    const failed = new Promise((resolve) => (jobs.onFailure = resolve));
    await jobs.billing.enqueue(Decline);
    expect(await failed).toBe('billing');
  });

  it('stores a @Recurring schedule only on the instance or the group that it names', async () => {
    const holders = async (id: string): Promise<string[]> => {
      const found = await Promise.all(instances.list().map((each) => each.get(RecurringScheduler).get(id)));
      return instances.list().flatMap(({ name }, index) => (found[index] ? name : []));
    };
    expect(await holders('plain')).toEqual(['default']);
    expect(await holders('invoices')).toEqual(['billing']);
    expect(await holders('vacuum')).toEqual(['a', 'b', 'c']);
  });

  it.each<[string, () => Promise<unknown>]>([
    ['enqueue', () => jobs.scheduler.enqueue(Charge)],
    ['enqueue of a job without an instance', () => jobs.billing.enqueue(Mail)],
    ['enqueue outside the group', () => jobs.billing.enqueue(Sync, { account: '1' })],
    ['buffered enqueue', () => jobs.scheduler.enqueue(Charge, undefined, { durability: 'buffered' })],
    ['enqueueNamed', () => jobs.scheduler.enqueueNamed('charge')],
    ['enqueueMany', () => jobs.scheduler.enqueueMany(Charge, [{ payload: undefined }])],
    ['enqueueBatch', () => jobs.scheduler.enqueueBatch(Charge, [undefined])],
    ['signal', () => jobs.scheduler.signal(Approved, 'yes', { key: '1' })],
    ['schedule', () => app.get(RecurringScheduler).create({ id: 's', expression: '0 0 1 1 *', job: Charge })],
  ])('rejects a call on the wrong instance: %s', async (_, call) => {
    await expect(call()).rejects.toMatchObject({ code: 'WRONG_INSTANCE' });
  });

  it("rejects a query or an action with the definition of another instance's job, and accepts its name", async () => {
    const { scheduler, billing } = jobs;
    const statistics = app.get(RatchetStatistics);
    const { id } = await billing.enqueue(Charge, undefined, { delay: '1h' });
    const filter = { name: [Mail, Charge] };
    const methods = [
      'find',
      'findAll',
      'count',
      'cancel',
      'abandon',
      'pause',
      'resume',
      'redrive',
      'discard',
    ] as const;
    const calls: (() => unknown)[] = [
      ...methods.map((method) => () => (scheduler[method] as (given: object) => unknown)(filter)),
      () => scheduler.reschedule(filter, { delay: 0 }),
      () => scheduler.move(filter, { lane: 'slow' }),
      () => scheduler.handle(Charge, id),
      () => statistics.search(filter),
      () => statistics.count(filter),
      () => statistics.count(filter, 'cancel'),
    ];
    for (const call of calls)
      await expect(Promise.resolve().then(call)).rejects.toThrow(
        /WRONG_INSTANCE: The job "charge" belongs to/,
      );
    expect(await scheduler.count({ name: 'charge' })).toBe(0);
    expect(await billing.cancel({ name: Charge })).toMatchObject({ changed: 1 });
  });

  it.each([
    'the injected JobScheduler',
    'ctx.enqueue',
    'ctx.call',
    'ctx.all',
    'ctx.waitForSignal',
    'ctx.waitForAny',
  ])('fails a handler that crosses instances with %s', async (call) => {
    const handle = await jobs.billing.enqueue(Mistake, { call }, { maxRetries: 0 });
    await expect(handle.result()).rejects.toThrow(/WRONG_INSTANCE/);
  });

  it('delivers a signal to the waiting job when both are routed by the same key', async () => {
    const { name, scheduler } = instances.pick('shards', 'acme');
    const handle = await scheduler.enqueue(Sync, { account: 'acme' });
    await instances.pick('shards', 'acme').scheduler.signal(Approved, 'yes', { key: 'acme' });
    expect(await handle.result()).toBe(`${name} yes`);
  });

  it('picks the same instance for a key in every release', () => {
    // These values were computed with another implementation of SHA-256. Never change them: keys would move.
    const keys = [1, 2n, '3', 4, 5, 6, 7, 8, 'acme', 'Zoë'];
    expect(keys.map((key) => instances.pick('shards', key).name).join('')).toBe('cbababbcba');
  });

  it.each([undefined, null, '', NaN, 1.5, 2 ** 53, {}])('rejects the key %p for pick', (key) => {
    expect(() => instances.pick('shards', key as never)).toThrow(/key must be a non-empty string/);
  });

  it('names the known instances when it is asked for an unknown one', async () => {
    expect(() => instances.get('biling')).toThrow(/UNKNOWN_INSTANCE.*Did you mean "billing"/);
    expect(() => instances.get('shards')).toThrow(/is a group/);
    expect(() => instances.pick('billing', 1)).toThrow(/no group named "billing"/);
    expect(() => instances.pick('biling', 1)).toThrow(/the group "shards"\.$/);
    expect(() => instances.pick(undefined as never, 1)).toThrow(/no group named/);
    const Lost = defineJob('lost', { instance: 'archive' });
    await expect(jobs.scheduler.enqueue(Lost)).rejects.toMatchObject({ code: 'UNKNOWN_INSTANCE' });
  });
});
