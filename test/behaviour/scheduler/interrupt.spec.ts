/** Tests `onConflict: 'interrupt'` on real nodes. */
import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  type JobContext,
  type JobHandle,
  type JobPolicy,
  RatchetEvents,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { isVirtualTime, nowMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { StoppedClock } from '../worker/pace-fixture.js';
import { isPostponed } from './interrupt-support.js';

const apps = new HandlerApps();

const KEY = { businessKey: 'chat:1' };
const INTERRUPT = { ...KEY, onConflict: 'interrupt' } as const;

const aborted = ({ signal }: JobContext) =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));
const outcomeOf = (handle: JobHandle): Promise<unknown> => handle.result().catch((error: unknown) => error);

/** Starts the job `a`, which runs `first`. Every other job only notes its start. */
async function running(
  first: (ctx: JobContext, did: (what: string) => void) => unknown,
  policy: JobPolicy = {},
  options: Options = {},
) {
  const Answer = defineJob<string>('answer', policy);
  const done: string[] = [];
  const did = (what: string): void => void done.push(what);
  const handler = (name: string, ctx: JobContext) => (name === 'a' ? first(ctx, did) : did(name));
  const { app, scheduler } = await apps.boot({ answer: [Answer, handler] }, options);
  const a = await scheduler.enqueue(Answer, 'a', KEY);
  await until(() => done.includes('a'));
  const interrupt = (name: string) => scheduler.enqueue(Answer, name, INTERRUPT);
  return { app, scheduler, Answer, done, a, interrupt };
}

/** The job `a` ignores its signal until `mayEnd` resolves. */
async function stubborn(policy?: JobPolicy, options?: Options) {
  const mayEnd = deferred();
  const first = async (_: JobContext, did: (what: string) => void) => {
    did('a');
    await mayEnd.promise;
    did('a ended');
  };
  return { ...(await running(first, policy, options)), mayEnd };
}

/** The job `a` has a step whose compensation calls `undo`, and then runs until it is aborted. */
function undoable(undo: () => unknown, policy?: JobPolicy, options?: Options) {
  const first = async (ctx: JobContext, did: (what: string) => void) => {
    const compensate = async () => {
      did('undo');
      await undo();
      did(`undone ${ctx.businessKey}`);
    };
    await ctx.step('draft', () => undefined, { compensate });
    await ctx.step('stream', () => (did('a'), aborted(ctx)));
  };
  return running(first, policy, options);
}

describe("onConflict: 'interrupt'", () => {
  it("starts the successor soon, although the database was down when the old job's handler ended", async () => {
    const { app, done, interrupt, mayEnd } = await stubborn();
    const down = new StoreError('unavailable', 'down', undefined);
    jest.spyOn(connectionOf(app).queue, 'recordLate').mockRejectedValueOnce(down).mockRejectedValueOnce(down);
    await interrupt('b');
    mayEnd.resolve();
    await until(() => done.includes('b'));
    expect(done).toEqual(['a', 'a ended', 'b']);
  });

  it("does not delay a shutdown to retry the note that the old job's handler has ended", async () => {
    const { app, done, interrupt, mayEnd } = await stubborn();
    const down = new StoreError('unavailable', 'down', undefined);
    const recordLate = jest.spyOn(connectionOf(app).queue, 'recordLate').mockRejectedValue(down);
    await interrupt('b');
    mayEnd.resolve();
    await until(() => recordLate.mock.calls.length > 0);
    const beganMs = nowMs();
    await app.close();
    if (isVirtualTime()) expect(nowMs() - beganMs).toBeLessThan(1_000);
    expect(done).toEqual(['a', 'a ended']);
  });

  it('aborts a running job, and starts the successor as soon as that handler has ended', async () => {
    const { app, scheduler, done, a, interrupt } = await running(async (ctx, did) => {
      did('a');
      await aborted(ctx);
      await sleep(100);
      did('a ended');
    });
    const canceled: unknown[] = [];
    app.get(RatchetEvents).on('job.canceled', (event) => void canceled.push(event));
    const calledAtMs = nowMs();
    const b = await interrupt('b');
    await b.result();

    expect(done).toEqual(['a', 'a ended', 'b']);
    if (isVirtualTime()) expect(nowMs() - calledAtMs).toBeLessThan(500);
    expect(await scheduler.get(a.id)).toMatchObject({
      status: 'canceled',
      error: `superseded by ${b.id}`,
      cancelReason: `superseded by ${b.id}`,
      ...KEY,
    });
    expect(await scheduler.get(b.id)).toMatchObject({ executions: 1, failures: 0, metadata: undefined });
    expect(canceled).toMatchObject([{ jobId: a.id, running: true, reason: `superseded by ${b.id}` }]);
    expect((await scheduler.explain(a.id)).sentence.split(`superseded by ${b.id}`)).toHaveLength(2);
  });

  it('replaces a pending job, and enqueues a job whose key is free', async () => {
    const { scheduler, Answer, a } = await running((_, did) => did('a'));
    await a.result();
    const b = await scheduler.enqueue(Answer, 'b', { ...INTERRUPT, delay: '1h' });
    const c = await scheduler.enqueue(Answer, 'c', INTERRUPT);
    await c.result();
    expect(await scheduler.get(b.id)).toMatchObject({ status: 'canceled', error: `superseded by ${c.id}` });
    await expect(b.result()).rejects.toMatchObject({ code: 'JOB_CANCELED', reason: `superseded by ${c.id}` });
  });

  it("is named by the error of 'replace'", async () => {
    const { scheduler, Answer, mayEnd } = await stubborn();
    await expect(scheduler.enqueue(Answer, 'b', { ...KEY, onConflict: 'replace' })).rejects.toThrow(
      "'interrupt'",
    );
    mayEnd.resolve();
  });

  it('waits for a handler that ignores its signal, says so, and starts after permitGrace', async () => {
    const { scheduler, done, a, interrupt, mayEnd } = await stubborn({}, { permitGrace: '2s' });
    const calledAtMs = nowMs();
    const b = await interrupt('b');
    expect(await scheduler.explain(b.id)).toMatchObject({
      reason: 'predecessor',
      predecessorId: a.id,
      stage: 'handler',
    });
    await b.result();

    expect(nowMs() - calledAtMs).toBeGreaterThan(1_900);
    expect(done).toEqual(['a', 'b']);
    mayEnd.resolve();
  });

  it('does not wait for a job that a node has claimed for its buffer', async () => {
    const mayEnd = deferred();
    const done: string[] = [];
    const answer = async (name: string) => (name === 'busy' ? await mayEnd.promise : done.push(name));
    const { scheduler } = await apps.boot(
      { answer },
      { clock: StoppedClock, lanes: { default: { concurrency: 1, bufferSize: 5 } } },
    );
    // As many are claimed ahead as have just run, and on this clock every run is recent.
    const quick = await Promise.all(
      Array.from({ length: 5 }, () => scheduler.enqueueNamed('answer', 'quick')),
    );
    for (const { id } of quick) await until(async () => (await scheduler.get(id))?.status === 'succeeded');
    const [, a] = await scheduler.enqueueMany(defineJob<string>('answer'), [
      { payload: 'busy' },
      { payload: 'a', options: KEY },
    ]);
    await until(async () => (await scheduler.get(a!.id))?.status === 'running');
    const b = await scheduler.enqueueNamed('answer', 'b', INTERRUPT);
    mayEnd.resolve();
    await until(async () => (await scheduler.get(b.id))?.status === 'succeeded');
    expect(done.slice(quick.length)).toEqual(['b']);
  });

  it('waits for a step that ignores its signal', async () => {
    const mayEnd = deferred();
    const { scheduler, done, interrupt } = await running((ctx, did) =>
      ctx.step('stream', async () => (did('a'), await mayEnd.promise, did('a ended'))),
    );
    const b = await interrupt('b');
    await isPostponed(scheduler, b);
    mayEnd.resolve();
    await b.result();
    expect(done).toEqual(['a', 'a ended', 'b']);
  });

  it.each(['interrupt', 'replace'] as const)(
    'passes the wait on to a job that comes with %s',
    async (onConflict) => {
      const { scheduler, Answer, done, interrupt, mayEnd } = await stubborn();
      let last = await interrupt('b');
      for (let round = 0; round < 20; round += 1) {
        const options = { ...KEY, onConflict, metadata: [round] };
        const items = [
          { payload: 'c', options },
          { payload: 'other', options: { delay: '1h' } as const },
        ];
        last =
          round % 2
            ? await scheduler.enqueue(Answer, 'c', options)
            : (await scheduler.enqueueMany(Answer, items))[0]!;
        await sleep(round % 7);
      }
      await isPostponed(scheduler, last);
      mayEnd.resolve();
      await last.result();
      expect(done).toEqual(['a', 'a ended', 'c']);
      expect(await scheduler.get(last.id)).toMatchObject({ metadata: [19] });
    },
  );

  it('leaves one holder if several processes interrupt at once', async () => {
    const mayUndo = deferred();
    const { scheduler, Answer, done } = await undoable(() => mayUndo.promise);
    const others = [await apps.boot({}, { worker: false }), await apps.boot({}, { worker: false })];
    const handles = await Promise.all(
      [scheduler, ...others.map((other) => other.scheduler)].flatMap((one) =>
        [1, 2, 3, 4].map(() => one.enqueue(Answer, 'b', INTERRUPT)),
      ),
    );
    mayUndo.resolve();
    await Promise.all(handles.map(outcomeOf));
    expect(done).toEqual(['a', 'undo', 'undone chat:1', 'b']);
  });

  it('cancels nothing if another job of the call is rejected', async () => {
    const { scheduler, Answer, a, mayEnd } = await stubborn();
    const other = await scheduler.enqueue(Answer, 'other', { businessKey: 'other', delay: '1h' });
    const item = { payload: 'b', options: INTERRUPT };
    await expect(
      scheduler.enqueueMany(Answer, [item, { payload: 'c', options: { businessKey: 'other' } }]),
    ).rejects.toMatchObject({ holder: other.id });
    await expect(scheduler.enqueueMany(Answer, [item, item])).rejects.toMatchObject({ items: [0, 1] });
    await expect(scheduler.enqueue(Answer, 'b', KEY)).rejects.toMatchObject({ holder: a.id });
    mayEnd.resolve();
    await a.result();
  });

  it('interrupts once if the call is repeated with its idempotency key', async () => {
    const { scheduler, Answer, done, mayEnd } = await stubborn();
    const options = { ...INTERRUPT, idempotencyKey: 'message:2' };
    const b = await scheduler.enqueue(Answer, 'b', options);
    expect(await scheduler.enqueue(Answer, 'b', options)).toMatchObject({ id: b.id, created: false });
    mayEnd.resolve();
    await b.result();
    expect(done).toEqual(['a', 'a ended', 'b']);
  });
});

describe('the successor of a job with steps to undo', () => {
  it.each<[string, JobPolicy]>([
    ['no limit', {}],
    ['a shared limit of one job', { concurrency: 1 }],
    ['an ordered key', { concurrency: { limit: 1, key: () => 'chat' } }],
    ['a rate that only has room for both and the undo', { rateLimit: { max: 3, duration: '1h' } }],
  ])('starts after the undo, with %s', async (_, policy) => {
    const mayUndo = deferred();
    const { scheduler, Answer, done, a, interrupt } = await undoable(() => mayUndo.promise, policy);
    const b = await interrupt('b');
    await until(() => done.includes('undo'));
    // While the undo holds the only permit, no node claims the successor.
    if (!policy.concurrency) await isPostponed(scheduler, b);

    expect(await scheduler.explain(b.id)).toMatchObject({ reason: 'predecessor', stage: 'undo' });
    expect((await scheduler.find(KEY)).jobs).toMatchObject([
      { id: b.id, ...KEY },
      { id: a.id, ...KEY, undoing: true },
    ]);
    expect(await scheduler.enqueue(Answer, 'c', { ...KEY, onConflict: 'return' })).toMatchObject({
      id: b.id,
    });
    mayUndo.resolve();
    await b.result();

    expect(done).toEqual(['a', 'undo', 'undone chat:1', 'b']);
    expect((await scheduler.find(KEY)).jobs).toMatchObject([
      { id: b.id, executions: 1 },
      { id: a.id, status: 'canceled', error: `superseded by ${b.id}` },
    ]);
  });

  it('keeps its position in an ordered queue', async () => {
    const policy = { concurrency: { limit: 1, key: () => 'chat' } };
    const { scheduler, Answer, done, interrupt } = await undoable(() => sleep(100), policy);
    await interrupt('b');
    await (await scheduler.enqueue(Answer, 'later')).result();
    expect(done.slice(-2)).toEqual(['b', 'later']);
  });

  it('also waits for an undo that had begun before', async () => {
    const mayUndo = deferred();
    const { scheduler, done, a, interrupt } = await undoable(() => mayUndo.promise);
    await scheduler.cancel(a.id);
    await until(() => done.includes('undo'));
    const b = await interrupt('b');
    await isPostponed(scheduler, b);
    mayUndo.resolve();
    await b.result();
    expect(done).toEqual(['a', 'undo', 'undone chat:1', 'b']);
    expect(await scheduler.count({ ...KEY, status: 'canceled' })).toBe(1);
  });

  it('fails if the undo fails, and runs after both jobs were redriven', async () => {
    let isBroken = true;
    const mayUndo = deferred();
    const { scheduler, done, a, interrupt } = await undoable(async () => {
      if (isBroken) throw new UnrecoverableError('no refund');
      await mayUndo.promise;
    });
    const b = await interrupt('b');
    await outcomeOf(b);
    const error = expect.stringMatching(new RegExp(`PREDECESSOR_NOT_UNDONE.*${a.id}.*Redrive`));
    expect(await scheduler.get(b.id)).toMatchObject({ status: 'failed', error });
    expect(await scheduler.get(a.id)).toMatchObject({ status: 'failed', ...KEY });

    await scheduler.redrive(b.id);
    await until(async () => (await scheduler.get(b.id))?.status === 'failed');
    isBroken = false;
    expect(await scheduler.redrive(KEY)).toMatchObject({ changed: 2 });
    await isPostponed(scheduler, b);
    mayUndo.resolve();
    await until(() => done.includes('b'));
    expect(done).toEqual(['a', 'undo', 'undo', 'undone chat:1', 'b']);
  });

  it('runs after a redrive if the job whose undo has failed was discarded', async () => {
    const { scheduler, done, a, interrupt } = await undoable(() =>
      Promise.reject(new UnrecoverableError('no')),
    );
    const b = await interrupt('b');
    await outcomeOf(b);
    await scheduler.discard(a.id);
    await scheduler.redrive(b.id);
    await until(() => done.includes('b'));
  });

  it('starts when the undo is abandoned', async () => {
    const mayUndo = deferred();
    const { scheduler, done, a, interrupt } = await undoable(() => mayUndo.promise);
    const b = await interrupt('b');
    await until(() => done.includes('undo'));
    await scheduler.abandon(a.id);
    mayUndo.resolve();
    await b.result();
    expect(await scheduler.count({ ...KEY, status: 'canceled' })).toBe(1);
  });
});
