import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  type JobContext,
  JobScheduler,
  type TenantScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { firstValueFrom, lastValueFrom } from 'rxjs';
import { newBatchId } from '../../../lib/jobs/definition/batches.js';
import { newId } from '../../../lib/support/randomness.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Work = defineJob<string, string>('work', { keepLogs: true });
const Dropped = defineJob<string>('dropped', { history: 'drop' });
const Ordered = defineJob<string>('ordered', {
  perTenant: false,
  concurrency: { limit: 1, key: () => 'shared', onFailure: 'hold' },
  limitPerTenant: false,
});
const Go = defineSignal<string>('go', { perTenant: true });
const storage = new AsyncLocalStorage<object>();
const LATER = { delay: '1h' } as const;

async function work(text: string, ctx: JobContext): Promise<string> {
  if (text === 'wait') return await ctx.waitForSignal('go', Go);
  if (text !== 'fail') return String(ctx.tenant);
  ctx.logger.log(await ctx.step('step', () => text));
  throw new UnrecoverableError(text);
}

async function boot(captured?: object) {
  const options: Options = {
    poll: pollOption('100ms'),
    context: {
      capture: () => storage.getStore() ?? captured,
      run: (_, __, next) => next(),
      tenant: 'tenantId',
    },
  };
  const { scheduler } = await apps.boot(
    { work: [Work, work], dropped: [Dropped, work], ordered: [Ordered, work] },
    options,
  );
  return { scheduler, a: scheduler.forTenant('a%'), b: scheduler.forTenant('ab') };
}

/** Returns the injected scheduler as a tenant's request sees it. Only the call itself is made in that request. */
function inRequestOf(tenantId: string, scheduler: JobScheduler): TenantScheduler {
  return new Proxy(scheduler, {
    get:
      (_, name: 'get') =>
      (...args: [string]) =>
        storage.run({ tenantId }, () => scheduler[name](...args)),
  });
}

type Target = 'pending' | 'paused' | 'failed' | 'batch';
type Call = (scheduler: TenantScheduler, id: string) => unknown;

/** For each method that reads or changes jobs: the kind of job that it has an effect on, and the ways to call it. */
const CALLS: Record<string, readonly [Target, ...Call[]]> = {
  get: ['failed', (s, id) => s.get(id)],
  handle: ['failed', (s, id) => s.handle(id).result(), (s, id) => s.handle(Dropped, id).result()],
  watch: ['pending', (s, id) => firstValueFrom(s.watch(id, { appearWithin: 0 }))],
  stream: ['failed', (s, id) => firstValueFrom(s.stream(id, { appearWithin: 0 }))],
  batch: [
    'batch',
    (s, id) => s.batch(id).result(),
    (s, id) => s.batch(id).progress(),
    (s, id) => s.batch(id).page(),
    (s, id) => s.batch(id).cancel(),
  ],
  steps: ['failed', (s, id) => s.steps(id)],
  executions: ['failed', (s, id) => s.executions(id)],
  logs: ['failed', (s, id) => s.logs(id)],
  explain: ['failed', (s, id) => s.explain(id)],
  find: ['failed', (s, id) => s.find({ id }), (s, id) => s.find({ id, tenant: 'ab' })],
  findAll: ['failed', (s, id) => s.findAll({ id }).next()],
  count: ['failed', (s, id) => s.count({ id })],
  // The owner's error lists the job's steps. A real fork would run in the background, and is tested in fork-origin.spec.ts.
  fork: ['failed', (s, id) => s.fork(id, { from: 'unknown' })],
  pause: ['pending', (s, id) => s.pause(id), (s, id) => s.pause({ id })],
  resume: ['paused', (s, id) => s.resume(id), (s, id) => s.resume({ id })],
  reschedule: ['pending', (s, id) => s.reschedule(id, LATER), (s, id) => s.reschedule({ id }, LATER)],
  move: [
    'pending',
    (s, id) => s.move(id, { lane: 'slow' }),
    (s, id) => s.move({ id }, { priority: 'low' }),
    (s, id) => s.move({ id, tenant: 'ab' }, { lane: 'night' }),
  ],
  cancel: [
    'pending',
    (s, id) => s.cancel(id),
    (s, id) => s.cancel({ id, tenant: 'ab' }),
    (s, id) => s.cancel({ id }, { preview: true }),
  ],
  abandon: ['paused', (s, id) => s.abandon(id), (s, id) => s.abandon({ id })],
  discard: ['pending', (s, id) => s.discard(id), (s, id) => s.discard({ id })],
  redrive: ['failed', (s, id) => s.redrive(id), (s, id) => s.redrive({ id })],
};

/** These calls would change a job, wait for it or explain it, so they must not pass over a job without a tenant. */
const isLoud = (name: string): boolean => !/^(get|batch|steps|executions|logs|find.*|count)$/.test(name);

/** Each of these enqueues one job with the tag. */
const ENQUEUES: Record<
  string,
  (scheduler: TenantScheduler, tags: string[]) => Promise<{ result(): Promise<unknown> }>
> = {
  enqueue: (s, tags) => s.enqueue(Work, '', { tags, durability: 'buffered' }),
  enqueueNamed: (s, tags) => s.enqueueNamed('work', '', { tags }),
  enqueueMany: async (s, tags) => (await s.enqueueMany(Work, [{ payload: '' }], { tags }))[0]!,
  enqueueBatch: (s, tags) => s.enqueueBatch(Work, [''], { tags }),
};

async function outcomeOf(call: Call, scheduler: TenantScheduler, id: string): Promise<string> {
  const outcome = await Promise.resolve()
    .then(() => call(scheduler, id))
    .catch(String);
  return JSON.stringify({ outcome }).replaceAll(id, 'ID');
}

async function targetsOf(owner: TenantScheduler): Promise<Record<Target, string>> {
  const idOf = async (text: string, options = {}) => (await owner.enqueue(Work, text, options)).id;
  const [pending, paused, failed] = [await idOf('', LATER), await idOf('', LATER), await idOf('fail')];
  await owner.pause(paused);
  // The jobs of this batch are gone when it ends, so only the batch itself can say whose it is.
  const { id: batch } = await (await owner.enqueueBatch(Dropped, [''])).result();
  await until(
    async () => (await owner.get(failed))?.status === 'failed' && (await owner.logs(failed)).length > 0,
  );
  return { pending, paused, failed, batch };
}

describe('forTenant', () => {
  it('has a test for each of its methods, lacks the cluster-wide methods, and rejects a missing id', async () => {
    const { scheduler, a } = await boot();
    const tested = [...Object.keys(CALLS), ...Object.keys(ENQUEUES), 'signal', 'signalOrStart'];
    const absent = ['constructor', 'diagnose', 'restore', 'forTenant', 'forAllTenants', 'removeTenant'];
    expect(Object.keys(a).sort()).toEqual(tested.sort());
    const prototypes = [JobScheduler.prototype, Object.getPrototypeOf(JobScheduler.prototype) as object];
    expect([...new Set(prototypes.flatMap(Object.getOwnPropertyNames))].sort()).toEqual(
      [...tested, ...absent].sort(),
    );
    for (const id of [undefined, null, ''] as never[]) {
      expect(() => scheduler.forTenant(id)).toThrow('INVALID_TENANT');
      await expect(scheduler.removeTenant(id)).rejects.toThrow('INVALID_TENANT');
    }
  });

  it.each([
    ['its argument', (tenant: string, scheduler: JobScheduler) => scheduler.forTenant(tenant)],
    ['the request', inRequestOf],
  ])(
    "with the tenant of %s, treats another tenant's job like an unknown id, and refuses to act on a job without a tenant",
    async (_, as) => {
      const { scheduler } = await boot();
      const [a, b] = [as('a%', scheduler), as('ab', scheduler)];
      const [other, none] = await Promise.all([targetsOf(b), targetsOf(scheduler)]);
      for (const [name, [target, ...calls]] of Object.entries(CALLS)) {
        const unknown = target === 'batch' ? newBatchId() : newId();
        const before = await scheduler.find();
        for (const call of calls) {
          const expected = await outcomeOf(call, scheduler, unknown);
          const seen = await Promise.all([other, none].map((ids) => outcomeOf(call, a, ids[target])));
          const refusal = expect.stringMatching(/(JOB_NOT_FOUND|not_found).*has no tenant.*forAllTenants/);
          const namesTenant = String(call).includes('tenant:');
          expect([name, ...seen]).toEqual([
            name,
            expected,
            isLoud(name) && !namesTenant ? refusal : expected,
          ]);
          for (const bad of ['no id', 7 as never])
            expect(await outcomeOf(call, a, bad)).toBe(await outcomeOf(call, scheduler, bad));
        }
        expect(await scheduler.find()).toEqual(before);
        // The owner's call is the negative control. It also leaves the canceled job that `discard` needs.
        expect([name, await outcomeOf(calls[0]!, b, other[target])]).not.toEqual([
          name,
          await outcomeOf(calls[0]!, b, unknown),
        ]);
      }
    },
  );

  it("enqueues, signals and cancels by tag as its tenant, even in another tenant's context", async () => {
    const { scheduler, a, b } = await boot({ tenantId: 'ab', user: 'bob' });
    for (const [tag, enqueue] of Object.entries(ENQUEUES)) {
      await (await enqueue(a, [tag])).result();
      const { jobs } = await a.find({ tag });
      expect(jobs.map(({ result, context }) => [result, context])).toEqual([['a%', { tenantId: 'a%' }]]);
    }
    expect([await a.count(), await a.count({ tenant: 'ab' }), await b.count()]).toEqual([4, 0, 0]);
    const waiting = await a.enqueue(Work, 'wait');
    await b.signal(Go, 'from b');
    await a.signal(Go, 'from a');
    expect(await waiting.result()).toBe('from a');
    for (const owner of [scheduler.forTenant(7), b])
      await owner.enqueue(Work, '', { ...LATER, tags: ['tag'] });
    expect(await scheduler.forTenant('7').cancel({ tag: 'tag' })).toMatchObject({ matched: 1, changed: 1 });
    expect(await b.count({ status: 'pending' })).toBe(1);
  });

  it("does not name another tenant's job that is ahead in a shared queue, or that holds a key", async () => {
    const { scheduler, a, b } = await boot();
    const first = await b.enqueue(Ordered, 'fail', { businessKey: 'key' });
    await expect(first.result()).rejects.toThrow('fail');
    const { id } = await a.enqueue(Ordered, '', { businessKey: 'key' });
    const views = (s: TenantScheduler) => Promise.all([s.get(id), s.find({ id }), s.explain(id)]);
    for (const view of await views(scheduler)) expect(JSON.stringify(view)).toContain(first.id);
    expect(JSON.stringify(await views(a))).not.toContain(first.id);
    expect(await a.explain(id)).toMatchObject({ reason: 'limit', cause: 'blocked' });
    const refusal = await b.redrive(first.id).catch(String);
    expect(refusal).toContain('businessKey');
    expect(refusal).not.toContain(id);
  });

  itWithTransactions(
    'cancels only its own jobs in a transaction, and shows a job that commits later only to its tenant',
    async () => {
      const data = await apps.testStore.appData();
      const { a, b } = await boot();
      const { handle: transaction, commit } = await data.begin();
      const [own, other] = [
        await a.enqueue(Work, '', { transaction }),
        await b.enqueue(Work, '', { transaction }),
      ];
      await a.enqueue(defineJob<string>('own', { perTenant: true }), '', { transaction, businessKey: 'key' });
      const stop = new AbortController();
      const spying = firstValueFrom(a.watch(other.id, { appearWithin: '1m', signal: stop.signal })).catch(
        () => 'nothing',
      );
      const ends = Promise.all([other.result(), lastValueFrom(b.watch(other.id, { appearWithin: '1m' }))]);
      expect([await a.cancel(other.id, { transaction }), await a.cancel(own.id, { transaction })]).toEqual([
        false,
        true,
      ]);
      expect(await b.cancel({ businessKey: 'key' }, { transaction })).toMatchObject({ matched: 0 });
      expect(await b.cancel({ businessKey: 'key', tenant: 'a%' }, { transaction })).toMatchObject({
        matched: 0,
      });
      expect(await a.cancel({ businessKey: 'key' }, { transaction })).toMatchObject({ changed: 1 });
      await commit();
      expect(await ends).toMatchObject(['ab', { data: { result: 'ab' } }]);
      stop.abort();
      expect(await spying).toBe('nothing');
    },
  );
});
