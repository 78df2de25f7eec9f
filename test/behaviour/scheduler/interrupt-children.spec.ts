/** Tests that the successor of `onConflict: 'interrupt'` waits for the old job's children, and for its timed-out code. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, type JobPolicy, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { isPostponed } from './interrupt-support.js';

const apps = new HandlerApps();

const KEY = { businessKey: 'chat:1' };
/** Far shorter than the default `permitGrace`. */
const SOON = { timeout: '10s' } as const;
const LATER = { backoff: { type: 'fixed', delay: '1h' }, maxRetries: 1 } as const;

const Child = defineJob<number>('child');
const Single = defineJob<number>('single', { concurrency: 1 });
const Middle = defineJob('middle');

type Work = (ctx: JobContext) => unknown;

async function boot(
  old: Work,
  child: (ctx: JobContext, no: number) => unknown,
  policy?: JobPolicy,
  options?: Options,
) {
  const Answer = defineJob<string>('answer', policy);
  const started: string[] = [];
  const { scheduler } = await apps.boot(
    {
      answer: [Answer, (name: string, ctx: JobContext) => (name === 'old' ? old(ctx) : started.push(name))],
      child: [Child, (no: number, ctx: JobContext) => child(ctx, no)],
      single: [Single, (no: number, ctx: JobContext) => child(ctx, no)],
      middle: [Middle, (_, ctx) => ctx.call('inner', Child, 0)],
    },
    options,
  );
  const first = await scheduler.enqueue(Answer, 'old', KEY);
  const interrupt = () => scheduler.enqueue(Answer, 'new', { ...KEY, onConflict: 'interrupt' });
  const hasLeft = () =>
    until(async () => (await scheduler.executions(first.id)).some(({ endedAt }) => endedAt));
  return { scheduler, first, started, interrupt, hasLeft };
}

const PARENTS: [string, Work][] = [
  ['ctx.call', (ctx) => ctx.call('one', Child, 0)],
  ['ctx.all', (ctx) => ctx.all('many', Child, [1, 0, 2])],
  ['a nested ctx.call', (ctx) => ctx.call('outer', Middle, undefined)],
];

describe.each(PARENTS)('the successor of a job that is in %s', (_, parent) => {
  it.each<[string, (ctx: JobContext, hang: () => Promise<void>) => unknown]>([
    ['handler', (_ctx, hang) => hang()],
    ['step', (ctx, hang) => ctx.step('stream', hang)],
  ])("waits for a child's %s that ignores its signal, and names that child", async (_what, work) => {
    const [began, mayEnd] = [deferred<string>(), deferred()];
    const { scheduler, first, started, interrupt } = await boot(parent, (ctx, no) =>
      no === 0 ? work(ctx, () => (began.resolve(ctx.jobId), mayEnd.promise)) : undefined,
    );
    const childId = await began.promise;
    const next = await interrupt();
    await until(async () => (await scheduler.get(first.id))?.status === 'canceled');
    await isPostponed(scheduler, next);

    expect(started).toEqual([]);
    expect(await scheduler.explain(next.id)).toMatchObject({
      reason: 'predecessor',
      predecessorId: first.id,
      stage: 'handler',
      sentence: expect.stringContaining(childId),
    });
    mayEnd.resolve();
    await next.result(SOON);
  });

  it("fails if a child's undo fails, and runs after both were redriven", async () => {
    let isBroken = true;
    const [booked, mayUndo] = [deferred<string>(), deferred()];
    const done: string[] = [];
    const compensate = async () => {
      if (isBroken) throw new UnrecoverableError('no refund');
      await mayUndo.promise;
      done.push(`undone before ${started.length} starts`);
    };
    const { scheduler, started, interrupt } = await boot(parent, async (ctx, no) => {
      if (no > 0) return;
      await ctx.step('book', () => undefined, { compensate });
      booked.resolve(ctx.jobId);
      await ctx.sleep('nap', '1h');
    });
    const childId = await booked.promise;
    const next = await interrupt();
    await expect(next.result(SOON)).rejects.toMatchObject({
      error: expect.stringMatching(new RegExp(`PREDECESSOR_NOT_UNDONE.*child job ${childId} has failed`)),
    });

    isBroken = false;
    await scheduler.redrive(childId);
    await scheduler.redrive(next.id);
    await isPostponed(scheduler, next);
    mayUndo.resolve();
    await until(() => started.length > 0);
    expect(done).toEqual(['undone before 0 starts']);
  });
});

describe('the successor of a job with children', () => {
  it('starts after permitGrace, although a child still runs', async () => {
    const [began, mayEnd] = [deferred(), deferred()];
    const hang = () => (began.resolve(), mayEnd.promise);
    const { interrupt } = await boot((ctx) => ctx.call('one', Child, 0), hang, {}, { permitGrace: '1s' });
    await began.promise;
    await (await interrupt()).result(SOON);
    mayEnd.resolve();
  });

  it('finds the running child of a large batch', async () => {
    const [began, mayEnd] = [deferred(), deferred()];
    const numbers = Array.from({ length: 600 }, (_, no) => no);
    const { scheduler, first, started, interrupt } = await boot(
      (ctx) => ctx.all('many', Single, numbers),
      () => (began.resolve(), mayEnd.promise),
    );
    await began.promise;
    await until(async () => (await scheduler.count({ name: 'single' })) === numbers.length);
    const next = await interrupt();
    await until(async () => (await scheduler.get(first.id))?.status === 'canceled');
    await isPostponed(scheduler, next);
    expect(started).toEqual([]);
    mayEnd.resolve();
    await next.result(SOON);
  });

  it('ignores a failed undo that the old job has already handled', async () => {
    const handled = deferred();
    const fail = () => Promise.reject(new UnrecoverableError('no'));
    const { interrupt } = await boot(
      async (ctx) => {
        await ctx.call('one', Child, 0).catch(() => handled.resolve());
        await ctx.sleep('nap', '1h');
      },
      async (ctx) => {
        await ctx.step('book', () => undefined, { compensate: fail });
        await fail();
      },
    );
    await handled.promise;
    await (await interrupt()).result(SOON);
  });
});

describe('the successor of a job that waits after a timeout', () => {
  it.each<[string, (ctx: JobContext, hang: () => Promise<void>) => unknown, JobPolicy]>([
    ['a step', (ctx, hang) => ctx.step('stream', hang, { timeout: 100, ...LATER }), {}],
    ['a handler', (_, hang) => hang(), { timeout: 100, ...LATER }],
    [
      'the code between steps',
      async (ctx, hang) => {
        await ctx.step('first', () => undefined);
        await hang();
        await ctx.step('second', () => undefined);
      },
      { timeout: '1s', ...LATER },
    ],
  ])('waits for %s that ignores its signal', async (_, work, policy) => {
    const mayEnd = deferred();
    const { scheduler, first, started, interrupt, hasLeft } = await boot(
      (ctx) => work(ctx, () => mayEnd.promise),
      () => undefined,
      policy,
    );
    await hasLeft();
    const next = await interrupt();
    await isPostponed(scheduler, next);

    expect(started).toEqual([]);
    expect(await scheduler.get(first.id)).toMatchObject({
      status: 'canceled',
      error: `superseded by ${next.id}`,
    });
    expect(JSON.stringify(await scheduler.steps(first.id))).not.toContain('@abandoned');
    mayEnd.resolve();
    await next.result(SOON);
  });

  it('does not wait for a step that has heeded its signal', async () => {
    const { interrupt, hasLeft } = await boot(
      (ctx) =>
        ctx.step(
          'stream',
          ({ signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve)),
          {
            timeout: 100,
            ...LATER,
          },
        ),
      () => undefined,
    );
    await hasLeft();
    await (await interrupt()).result(SOON);
  });
});
