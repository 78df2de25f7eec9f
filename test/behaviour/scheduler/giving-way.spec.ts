import { randomBytes } from 'node:crypto';
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  Job,
  type JobContext,
  type JobPolicy,
  OnJobFailure,
  RatchetBuckets,
  RatchetEvents,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { byKey, type Work } from '../limits/support.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { itWithTransactions } from '../../support/test-store.js';
import { ListKit } from '../../support/testing/app.js';
import { until } from '../../support/until.js';

const DAY_MS = 86_400_000;
const POLICY = {
  debounce: { key: byKey, period: 10 },
  maxRetries: 5,
  backoff: { type: 'fixed', delay: '1h', jitter: 0 },
} as const;

type Act = (context: JobContext) => unknown;
const fail = (): never => {
  throw new Error('The revision is broken.');
};
const failFinally = (): never => {
  throw new UnrecoverableError('The revision is broken.');
};

describe('an outdated debounced job', () => {
  const apps = new HandlerApps();

  /** `acts` says what the handler does for a revision. A retry waits for an hour, or until `runNow`. */
  async function boot(acts: Record<number, Act>, policy: JobPolicy<Work> = {}, options: Options = {}) {
    const Index = defineJob<Work>('index', { ...POLICY, ...policy });
    const started: number[] = [];
    const failures: unknown[] = [];
    const handle = async ({ no }: Work, context: JobContext): Promise<void> => {
      started.push(no);
      await acts[no]?.(context);
    };
    class Failures {
      @OnJobFailure(Index)
      failed(failure: unknown): void {
        failures.push(failure);
      }
    }
    const { app, scheduler } = await apps.boot({ index: [Index, handle] }, options, {
      providers: [Failures],
    });
    // This process lacks the definition, like the command line.
    const other = (await apps.boot({}, { ...options, worker: false })).scheduler;
    const untilAtRest = (id: string): Promise<unknown> =>
      until(async () => {
        const job = await scheduler.get(id);
        return (
          !job ||
          job.endedAt !== undefined ||
          (job.executions > 0 && ['pending', 'paused'].includes(job.status))
        );
      });
    const enqueue = async (no: number) => (await scheduler.enqueue(Index, { key: 'a', no })).id;
    const run = async (no: number): Promise<string> => {
      const id = await enqueue(no);
      await untilAtRest(id);
      return id;
    };
    const runNow = async (id: string): Promise<void> => {
      const { executions } = (await scheduler.get(id))!;
      await other.reschedule(id, { delay: 0 });
      await until(async () => (await scheduler.get(id))?.executions !== executions);
      await untilAtRest(id);
    };
    const expectSuperseded = async (id: string, by: string): Promise<void> => {
      const reason = `superseded by ${by}`;
      await expect(scheduler.handle(id).result()).rejects.toMatchObject({ code: 'JOB_CANCELED', reason });
      expect(await scheduler.get(id)).toMatchObject({
        status: 'canceled',
        error: `${reason} (debounce)`,
        cancelReason: reason,
      });
    };
    return {
      app,
      scheduler,
      other,
      Index,
      started,
      failures,
      enqueue,
      run,
      runNow,
      untilAtRest,
      expectSuperseded,
    };
  }

  it('is canceled instead of its retry if the successor has arrived during the backoff', async () => {
    const { app, scheduler, started, failures, enqueue, run, runNow, untilAtRest, expectSuperseded } =
      await boot({ 1: fail });
    const events: unknown[] = [];
    app.get(RatchetEvents).on('job.canceled', (event) => events.push(event));
    const old = await run(1);
    const later = await enqueue(2);
    await Promise.all([expectSuperseded(old, later), runNow(old)]);
    await untilAtRest(later);
    expect([started, failures]).toEqual([[1, 2], []]);
    await until(() => events.length > 0);
    expect(events).toMatchObject([{ jobId: old, reason: `superseded by ${later}` }]);
    expect((await scheduler.explain(old)).sentence).toContain(`It was superseded by ${later}.`);
  });

  it.each<[string, JobPolicy<Work>, Options]>([
    ['no other feature', {}, {}],
    ['encryption', {}, { encryption: { keys: { first: randomBytes(32) } } }],
    ['an open breaker, whose trial it is', { breaker: { failures: 1, window: '1m', hold: '1s' } }, {}],
  ])(
    'gives way to a successor that has arrived during the failing attempt, with %s',
    async (_, policy, options) => {
      const [running, end] = [deferred(), deferred()];
      const first = (): Promise<void> => (running.resolve(), end.promise.then(fail));
      const backoff = { type: 'fixed', delay: 50 } as const;
      const { scheduler, started, enqueue, expectSuperseded } = await boot(
        { 1: first },
        { backoff, ...policy },
        options,
      );
      const old = await enqueue(1);
      await running.promise;
      const later = await enqueue(2);
      end.resolve();
      await expectSuperseded(old, later);
      await scheduler.handle(later).result({ timeout: '4s' });
      expect(started).toEqual([1, 2]);
    },
  );

  it('runs its first attempt although the successor is already there, and gives way after that', async () => {
    const { app, other, started, runNow, untilAtRest, expectSuperseded } = await boot({ 1: fail });
    await app.get(RatchetBuckets).pauseLane('default');
    const old = await other.enqueueNamed('index', { key: 'a', no: 1 }, { orderKey: 'a' });
    const later = await other.enqueueNamed('index', { key: 'a', no: 2 }, { orderKey: 'a' });
    await app.get(RatchetBuckets).resumeLane('default');
    await untilAtRest(old.id);
    await runNow(old.id);
    await expectSuperseded(old.id, later.id);
    await untilAtRest(later.id);
    expect(started).toEqual([1, 2]);
  });

  it('gives way after an error with retryAfter', async () => {
    const outage = () => Promise.reject(Object.assign(new Error('Too many requests.'), { retryAfter: '1h' }));
    const { enqueue, run, runNow, expectSuperseded } = await boot({ 1: outage });
    const old = await run(1);
    const later = await enqueue(2);
    await runNow(old);
    await expectSuperseded(old, later);
  });

  it.each<[string, Act]>([
    ['it has only snoozed', (context) => context.snooze('1h')],
    ['it has recorded a step', (context) => context.step('read', () => 1).then(fail)],
  ])('runs again before its successor if %s', async (_, act) => {
    const { started, enqueue, run, runNow } = await boot({ 1: act });
    const old = await run(1);
    await enqueue(2);
    await runNow(old);
    expect(started).toEqual([1, 1]);
  });

  it('fails if its last attempt fails, runs after a redrive by id, and gives way at the next retry', async () => {
    const [running, end] = [deferred(), deferred()];
    const acts: Record<number, Act> = { 1: () => (running.resolve(), end.promise.then(failFinally)) };
    const { scheduler, started, failures, enqueue, runNow, untilAtRest, expectSuperseded } = await boot(acts);
    const old = await enqueue(1);
    await running.promise;
    await scheduler.pause(old);
    const later = await enqueue(2);
    end.resolve();
    await untilAtRest(later);
    await until(() => failures.length === 1);
    acts[1] = fail;
    await scheduler.redrive(old);
    await until(async () => (await scheduler.get(old))?.status === 'pending' && started.length === 3);
    await runNow(old);
    await expectSuperseded(old, later);
    expect(started).toEqual([1, 2, 1]);
  });

  it.each([
    ['by id', 'keep'],
    ['by filter', 'drop'],
  ] as const)(
    'does not overwrite a later payload when it is resumed %s, with history: %s',
    async (how, history) => {
      const { other, started, run, runNow, expectSuperseded } = await boot({ 1: fail }, { history });
      const old = await run(1);
      await other.pause(old);
      const later = await run(2);
      await (how === 'by id' ? other.resume(old) : other.resume({ name: 'index' }));
      await runNow(old);
      await expectSuperseded(old, later);
      expect(started).toEqual([1, 2]);
    },
  );

  it('gives way if it was paused while it ran, although retention has deleted the successor', async () => {
    const [running, end] = [deferred(), deferred()];
    const first: Act = (context) => (running.resolve(), end.promise.then(() => context.snooze(1)));
    const { app, scheduler, other, started, enqueue, run, expectSuperseded } = await boot({ 1: first });
    const old = await enqueue(1);
    await running.promise;
    await other.pause(old);
    end.resolve();
    const later = await run(2);
    const { jobs } = connectionOf(app);
    jobs.travel(3 * DAY_MS);
    await jobs.retain({ historyMs: DAY_MS, executionMs: 30 * DAY_MS, deadLetterMs: 30 * DAY_MS });
    jobs.travel(0);
    expect(await scheduler.get(later)).toBeUndefined();
    await other.resume(old);
    await expectSuperseded(old, later);
    expect(started).toEqual([1, 2]);
  });

  /** Returns a paused job that has never started, and a later job that has succeeded. */
  async function overtakeUnstarted() {
    const booted = await boot({}, { history: 'drop' });
    const { app, other, enqueue } = booted;
    await app.get(RatchetBuckets).pauseLane('default');
    const old = await enqueue(1);
    await other.pause(old);
    const later = (await other.enqueueNamed('index', { key: 'a', no: 2 })).id;
    await app.get(RatchetBuckets).resumeLane('default');
    await until(async () => !(await other.get(later)));
    return { ...booted, old, later };
  }

  it('gives way if it was paused before its first attempt', async () => {
    const { other, started, old, later, expectSuperseded } = await overtakeUnstarted();
    await other.resume(old);
    await expectSuperseded(old, later);
    expect(started).toEqual([2]);
  });

  it('runs if a call was merged into it after the success of the later job', async () => {
    const { other, started, old, enqueue } = await overtakeUnstarted();
    expect(await enqueue(3)).toBe(old);
    await other.resume(old);
    await until(async () => !(await other.get(old)));
    expect(started).toEqual([2, 3]);
  });

  it.each(['failed', 'was canceled'])('runs after its resume if the later job %s', async (end) => {
    const { other, started, run, runNow } = await boot({ 1: fail, 2: end === 'failed' ? failFinally : fail });
    const old = await run(1);
    await other.pause(old);
    await other.cancel(await run(2));
    await other.resume(old);
    await runNow(old);
    expect(started).toEqual([1, 2, 1]);
  });

  it('does not give way to the job of another tenant that shares its key', async () => {
    const context = {
      capture: () => undefined,
      run: (_saved: unknown, _job: unknown, next: () => Promise<unknown>) => next(),
      tenant: 'org',
    };
    const { scheduler, Index, started, runNow, untilAtRest } = await boot(
      { 1: fail },
      { perTenant: false },
      { context },
    );
    const old = await scheduler.forTenant('a').enqueue(Index, { key: 'a', no: 1 });
    await untilAtRest(old.id);
    await scheduler.forTenant('b').enqueue(Index, { key: 'a', no: 2 });
    await runNow(old.id);
    expect(started).toEqual([1, 1]);
  });

  it('waits without running or using a retry while the search for a successor fails', async () => {
    const { app, scheduler, started, enqueue, run, runNow, expectSuperseded } = await boot({ 1: fail });
    const search = jest
      .spyOn(connectionOf(app).limits, 'successorsOf')
      .mockRejectedValueOnce(new Error('timed out'));
    const old = await run(1);
    expect(search).not.toHaveBeenCalled();
    const later = await enqueue(2);
    await runNow(old);
    expect([started, (await scheduler.get(old))?.failures]).toEqual([[1], 1]);
    expect(apps.lines(/SUCCESSOR_NOT_CHECKED/)).toEqual([expect.stringContaining('timed out')]);
    await runNow(old);
    await expectSuperseded(old, later);
  });

  it('causes no warning at its pause, nor in the preview of that pause', async () => {
    const { app, scheduler, run } = await boot({ 1: fail });
    const id = await run(1);
    const preview = await app.get(Operator, { strict: false }).preview({ kind: 'pause', id });
    expect(preview.sentence).not.toContain('debounced');
    await scheduler.pause(id);
    expect(apps.lines(/DEBOUNCE_REORDERED/)).toEqual([]);
  });

  async function expectToGiveWayWith(handlerOptions: object, more: object = {}): Promise<void> {
    const Index = defineJob<Work>('index', POLICY);
    const started: number[] = [];
    class Jobs {
      @Job(Index, handlerOptions)
      index(given: unknown): void {
        const { no } = (Array.isArray(given) ? (given[0] as { payload: unknown }).payload : given) as Work;
        if (started.push(no) === 1) fail();
      }
    }
    const { scheduler } = await apps.boot({}, more, { providers: [Jobs] });
    const old = await scheduler.enqueue(Index, { key: 'a', no: 1 });
    await until(async () => (await scheduler.get(old.id))?.failures === 1);
    const later = await scheduler.enqueue(Index, { key: 'a', no: 2 });
    await scheduler.reschedule(old.id, { delay: 0 });
    await later.result();
    expect([started, (await scheduler.get(old.id))?.cancelReason]).toEqual([
      [1, 2],
      `superseded by ${later.id}`,
    ]);
  }

  it('gives way if its handler takes chunks', () => expectToGiveWayWith({ chunk: { size: 5, wait: 10 } }));

  itWithTransactions('gives way if its handler is transactional', async () => {
    const data = await apps.testStore.appOrm();
    await expectToGiveWayWith({ transactional: true }, { store: undefined, ...data.options });
  });
});

describe.each([new ListKit(), new StoreKit()])('an outdated debounced job with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('is reported as canceled, and its successor runs', async () => {
    const Index = defineJob<Work>('index', POLICY);
    class Jobs {
      @Job(Index)
      index({ no }: Work): void {
        if (no === 1) fail();
      }
    }
    const { scheduler, tester } = await kit.boot([Jobs]);
    await scheduler.enqueue(Index, { key: 'a', no: 1 });
    await tester.advance('1s');
    expect(await tester.drain()).toMatchObject([{ outcome: 'retried' }]);
    await scheduler.enqueue(Index, { key: 'a', no: 2 });
    await tester.advance('1h');
    expect(await tester.drain()).toMatchObject([
      { payload: { no: 1 }, outcome: 'canceled' },
      { payload: { no: 2 }, outcome: 'succeeded' },
    ]);
  });
});
