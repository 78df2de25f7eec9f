import { describe, expect, it } from '@jest/globals';
import { type JobContext, RatchetMonitor, StepFailedError, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { isVirtualTime, nowMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { aborted, Child, codeOf, outcomesOf } from './flows.js';
import { bootFlow, failureOf } from './support.js';
import { bootTenantApp, CLS } from './tenant-app.js';

const apps = new HandlerApps();
const failureCodeOf = (error: unknown): unknown => (error as StepFailedError).failure.code;

describe("the job's timeout in a handler with steps", () => {
  it('applies to each step, and to the code between two steps, separately', async () => {
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        for (const name of ['a', 'b', 'c', 'd']) {
          await ctx.step(name, () => sleep(400).then(() => did(name)));
          await sleep(300);
        }
      },
      { policy: { timeout: '1s', maxRetries: 0 } },
    );
    const job = await start();
    await job.result();
    expect([done, await outcomesOf(scheduler, job.id)]).toEqual([['a', 'b', 'c', 'd'], ['succeeded']]);
  });

  it('ends code that hangs after a step', async () => {
    const { start, scheduler } = await bootFlow(
      apps,
      (ctx) => ctx.step('a', () => sleep(100)).then(() => aborted(ctx.signal)),
      { policy: { timeout: 500, maxRetries: 0 } },
    );
    expect(await failureOf(scheduler, await start())).toContain('JOB_TIMEOUT');
  });

  it('does not end a step that has a longer timeout of its own', async () => {
    const { start } = await bootFlow(
      apps,
      (ctx) => ctx.step('long', () => sleep(1_500).then(() => ctx.signal.aborted), { timeout: '1m' }),
      { policy: { timeout: 500, maxRetries: 0 } },
    );
    expect(await (await start()).result()).toBe(false);
    if (isVirtualTime()) expect(apps.lines(/TIMEOUT_NEAR/)).toEqual([]);
  });

  it("uses the retries of the step that hangs, and none of the job's", async () => {
    const { start, scheduler, done } = await bootFlow(
      apps,
      (ctx, did) =>
        ctx.step('hang', (step) => (did(`attempt ${step.attempt}`), aborted(step.signal)), { maxRetries: 1 }),
      { policy: { timeout: 300, maxRetries: 3 } },
    );
    expect(await failureOf(scheduler, await start())).toMatch(/STEP_TIMEOUT: Step "hang"[^]*STEP_FAILED/);
    expect(done).toEqual(['attempt 1', 'attempt 2']);
  });
});

describe('a step that times out', () => {
  it('discards the result of a function that ends quietly on the abort', async () => {
    const { start } = await bootFlow(apps, (ctx) =>
      ctx.step(
        'stream',
        ({ attempt, signal }) => (attempt === 1 ? aborted(signal).then(() => '5 tokens') : '50 tokens'),
        {
          timeout: 100,
        },
      ),
    );
    expect(await (await start()).result()).toBe('50 tokens');
  });

  it('aborts ctx.signal inside the step, and leaves the signal of the job and of other steps alone', async () => {
    const { start } = await bootFlow(apps, async (ctx) => {
      const stopped = deferred();
      let reason: unknown;
      const hang = async (): Promise<void> => {
        await aborted(ctx.signal);
        reason = ctx.signal.reason.reason;
        stopped.resolve();
      };
      const [code, other] = await Promise.all([
        ctx.step('hang', hang, { timeout: 100, maxRetries: 0 }).catch(failureCodeOf),
        ctx.step('other', ({ signal }) => stopped.promise.then(() => signal.aborted), { timeout: '1m' }),
      ]);
      return { code, reason, other, job: ctx.signal.aborted };
    });
    expect(await (await start()).result()).toEqual({
      code: 'STEP_TIMEOUT',
      reason: 'timeout',
      other: false,
      job: false,
    });
  });

  it('shows the end of its attempt as ctx.deadline', async () => {
    const { start } = await bootFlow(apps, async (ctx) => [
      await ctx.step('a', () => Math.round((ctx.deadline!.getTime() - nowMs()) / 60_000), { timeout: '5m' }),
      ctx.deadline,
    ]);
    expect(await (await start()).result()).toEqual([5, null]);
  });

  it('can neither enqueue a child nor cancel the job afterwards', async () => {
    const tried = deferred();
    const { start, done } = await bootFlow(apps, async (ctx, did) => {
      const late = async (): Promise<void> => {
        await aborted(ctx.signal);
        did(String(await ctx.enqueue(Child, 1).catch(codeOf)));
        tried.resolve();
        ctx.cancel('too slow');
      };
      await ctx.step('late', late, { timeout: 100, maxRetries: 0 }).catch(() => tried.promise);
      return ctx.step('next', () => 'went on');
    });
    expect([await (await start()).result(), done]).toEqual(['went on', ['JOB_ABORTED']]);
  });

  it('lets the job go on, but keeps its slot and counts as hung while it ignores its signal', async () => {
    const ended = deferred();
    let jobSignal!: AbortSignal;
    const { start, app } = await bootFlow(apps, (ctx) => {
      jobSignal = ctx.signal;
      return ctx.step<unknown>('deaf', ({ attempt }) => (attempt === 1 ? ended.promise : 'done'), {
        timeout: 100,
      });
    });
    const running = (): number => app.get(RatchetMonitor).snapshot().running;
    expect(await (await start()).result()).toBe('done');
    expect([running(), jobSignal.aborted]).toEqual([1, true]);
    if (isVirtualTime()) await until(() => apps.lines(/step "deaf" is still running/).length > 0, 8_000);
    ended.resolve();
    await until(() => running() === 0);
  }, 20_000);

  it('is not retried under a limit while its function is still running', async () => {
    const ended = deferred();
    const { start, scheduler, done } = await bootFlow(
      apps,
      (ctx, did) =>
        ctx.step(
          'deaf',
          ({ attempt }) => (attempt === 1 ? ended.promise.then(() => did('first')) : did('second')),
          {
            timeout: 100,
          },
        ),
      { policy: { concurrency: 1 } },
    );
    const job = await start();
    await until(async () => (await outcomesOf(scheduler, job.id)).includes('waited'));
    await sleep(300);
    ended.resolve();
    await job.result();
    expect(done).toEqual(['first', 'second']);
  });

  it('has ended before its compensation starts', async () => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) =>
      ctx.step('charge', () => sleep(700).then(() => did('charge')), {
        timeout: 100,
        maxRetries: 0,
        compensateAlways: () => did('refund'),
      }),
    );
    await failureOf(scheduler, await start());
    expect(done).toEqual(['charge', 'refund']);
  });
});

describe('a compensation', () => {
  it('has its own clock in each attempt', async () => {
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        for (const name of ['a', 'b', 'c'])
          await ctx.step(name, () => 1, {
            compensate: (_, { attempt, signal }) =>
              name === 'b' && attempt === 1
                ? aborted(signal)
                : sleep(300).then(() => did(`${name} ${attempt}`)),
          });
        throw new UnrecoverableError('no stock');
      },
      { policy: { timeout: 700, maxRetries: 1 } },
    );
    expect(await failureOf(scheduler, await start())).not.toContain('UNDO_FAILED');
    expect(done).toEqual(['c 1', 'b 2', 'a 1']);
  });
});

describe('a step whose function ends quietly at a shutdown', () => {
  it('runs again on the next node', async () => {
    const began = deferred();
    const handler = (ctx: JobContext) =>
      ctx.step('stream', ({ signal }) =>
        ctx.execution > 1 ? 'whole' : (began.resolve(), aborted(signal).then(() => 'part')),
      );
    const first = await bootFlow(apps, handler, { options: { drainTimeout: 50 } });
    const { id } = await first.start();
    await began.promise;
    await first.app.close();
    const { scheduler } = await bootFlow(apps, handler);
    expect(await scheduler.handle(id).result()).toBe('whole');
  });
});

describeWithTransactions('a step that times out in a transaction', () => {
  it('rolls back its own transaction, and commits the retry', async () => {
    const data = await apps.testStore.appData();
    const ended = deferred();
    const { start } = await bootFlow(
      apps,
      (ctx) =>
        ctx.step(
          'write',
          async ({ transaction, attempt }) => {
            await data.write(transaction, `attempt ${attempt}`);
            if (attempt === 1) await ended.promise;
          },
          { transactional: true, timeout: '1s' },
        ),
      { options: { handlerTransactions: data.handlerTransactions } },
    );
    await (await start()).result();
    ended.resolve();
    expect(await data.committed()).toEqual(['attempt 2']);
  });

  it('rolls back the transaction around the handler, and continues in a new one', async () => {
    const app = await bootTenantApp(apps, CLS, (ctx, { insert }) =>
      ctx.step(
        'write',
        async ({ attempt, signal }) => {
          await insert(`attempt ${attempt}`);
          if (attempt === 1) await aborted(signal);
        },
        { timeout: '1s' },
      ),
    );
    await (await app.startWrapped()).result();
    expect(await app.rows()).toEqual(['attempt 2']);
  });
});
