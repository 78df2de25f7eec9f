import { describe, expect, it } from '@jest/globals';
import { currentJob, type JobContext, type StepFailedError, UnrecoverableError } from 'nestjs-ratchet';
import { redactErrorText } from '../../../lib/errors/secret-text.js';
import { inOwnContext } from '../../../lib/support/timing/clock.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { HAS_TRANSACTIONS, itWithTransactions } from '../../support/test-store.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();

describe('a step', () => {
  it('runs once, and returns the same JSON result in each replay', async () => {
    const seen: unknown[] = [];
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      seen.push(
        await ctx.step('a', () => ({ z: did('a'), at: new Date(0) })),
        await ctx.step('b', () => void did('b')),
      );
      if (ctx.execution < 3) throw new Error('after the steps');
    });
    const job = await start();
    await job.result();
    expect(done).toEqual(['a', 'b']);
    expect(JSON.stringify(seen)).toBe(
      JSON.stringify(
        Array(3)
          .fill([{ z: 'a', at: '1970-01-01T00:00:00.000Z' }, undefined])
          .flat(),
      ),
    );
    expect(await scheduler.steps(job.id)).toMatchObject([
      { name: 'a', state: 'succeeded' },
      { name: 'b', value: undefined },
    ]);
    expect(await scheduler.get(job.id)).toMatchObject({ version: 1 });
  });

  it('is retried within the execution under one idempotency key, without using a retry of the job', async () => {
    const keys = new Set<string>();
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.step(
        'flaky',
        ({ attempt, idempotencyKey }) => (
          keys.add(idempotencyKey),
          attempt < 3 ? Promise.reject(new Error('no')) : attempt
        ),
      ),
    );
    const job = await start();
    expect(await job.result()).toBe(3);
    expect([...keys]).toEqual([`${job.id}:flaky`]);
    expect(await scheduler.get(job.id)).toMatchObject({ executions: 1, failures: 0 });
  });

  it('frees its slot and uses no retry when its error has a retryAfter of more than a second', async () => {
    let calls = 0;
    const run = () =>
      ++calls === 1 ? Promise.reject(Object.assign(new Error('429'), { retryAfter: 1_100 })) : calls;
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.step('call', run, { maxRetries: 0 }));
    const job = await start();
    expect(await job.result()).toBe(2);
    expect((await scheduler.executions(job.id)).map(({ outcome }) => outcome)).toEqual([
      'waited',
      'succeeded',
    ]);
  });

  it('is retried early when the job is rescheduled, but a reschedule does not end a sleep', async () => {
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      const call = () => (did('call') && done.length === 1 ? Promise.reject(new Error('down')) : 1);
      await ctx.step('call', call, { backoff: { type: 'fixed', delay: '1h' } });
      await ctx.sleep('long', '1h');
      did('after the sleep');
    });
    const job = await start();
    await hasLeft(scheduler, job, 1);
    expect(await scheduler.reschedule(job.id, { delay: 0 })).toBe(true);
    await hasLeft(scheduler, job, 2);
    expect(await scheduler.reschedule(job.id, { delay: 0 })).toBe(false);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'waiting', executions: 2 });
    expect(done).toEqual(['call', 'call']);
  });

  it("suspends the job for short retries that would otherwise use up the job's timeout", async () => {
    const { start, done } = await bootFlow(
      apps,
      (ctx, did) => {
        const call = () => (did('call') && done.length < 4 ? Promise.reject(new Error('down')) : 'up');
        return ctx.step('call', call, { maxRetries: 3, backoff: { type: 'fixed', delay: 900 } });
      },
      { policy: { timeout: '2s', maxRetries: 0 } },
    );
    expect(await (await start()).result()).toBe('up');
  });

  it('rejects ctx.snooze inside its function, because the step would then count as done', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.step('poll', () => ctx.snooze('1s')));
    expect(await failureOf(scheduler, await start())).toMatch(/ctx\.snooze.*"poll".*retryAfter/);
  });

  it('gets the abort signal and currentJob() of its job, even when called from another async context', async () => {
    const { start } = await bootFlow(apps, (ctx) =>
      inOwnContext(() =>
        ctx.step('look', (step) => [{ ...step }.signal === ctx.signal, currentJob() === ctx]),
      ),
    );
    expect(await (await start()).result()).toEqual([true, true]);
  });

  it('is listed with its result only when it is among the last N steps, with { results: N }', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      for (const name of ['a', 'b', 'c']) await ctx.step(name, () => name);
    });
    const job = await start();
    await job.result();
    const values = async (results?: number) =>
      (await scheduler.steps(job.id, { results })).map(({ value }) => value);
    expect(await values()).toEqual(['a', 'b', 'c']);
    expect(await values(1)).toEqual([undefined, undefined, 'c']);
  });

  it('records its final failure, so the handler catches the same error in each replay', async () => {
    const { start, done } = await bootFlow(apps, async (ctx, did) => {
      const run = () => Promise.reject(Object.assign(new RangeError(did('declined')), { code: 'CARD' }));
      const failure = await ctx
        .step('charge', run, { maxRetries: 1 })
        .catch((error: unknown) => (error as StepFailedError).failure);
      await ctx.sleep('pause', 1);
      if (ctx.execution === 1) throw new Error('once more');
      return failure;
    });
    expect(await (await start()).result()).toMatchObject({
      name: 'RangeError',
      message: 'declined',
      code: 'CARD',
    });
    expect(done).toEqual(['declined', 'declined']);
  });

  it("gives a failed job the step's own error and stack first, and then the name of the step", async () => {
    function chargeCard(): never {
      throw new UnrecoverableError('card declined');
    }
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.step('password:reset', chargeCard));
    const job = await start();
    const lines = (await failureOf(scheduler, job))!.split('\n');
    expect([lines[0], lines[1], lines.at(-1)]).toEqual([
      '[UNRECOVERABLE] UnrecoverableError: card declined',
      expect.stringMatching(/at chargeCard .*steps\.spec\.ts/),
      'StepFailedError: STEP_FAILED: step "password:reset" failed after 1 attempt: UnrecoverableError: card declined',
    ]);
    expect(redactErrorText(lines.join('\n')).split('\n').at(-1)).toBe(lines.at(-1));
    const summary = /step "password:reset" failed with .*UnrecoverableError: card declined/;
    expect((await scheduler.explain(job.id)).sentence).toMatch(summary);
    await expect(job.result()).rejects.toThrow(summary);
  });

  it("keeps the app's frames and the name of the step in the error of a job whose step threw a long message", async () => {
    function chargeCard(): never {
      throw new UnrecoverableError('declined '.repeat(1_600));
    }
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.step('charge', chargeCard));
    expect(await failureOf(scheduler, await start())).toMatch(
      /declined …\n +at chargeCard [^]*\nStepFailedError: STEP_FAILED: step "charge" failed .*declined declined/,
    );
  });

  it.each<[string, (step: Promise<unknown>) => Promise<unknown>]>([
    ['Promise.any', (step) => Promise.any([step])],
    [
      'another error',
      (step) => step.catch((cause: unknown) => Promise.reject(new UnrecoverableError('no', { cause }))),
    ],
  ])("keeps the app's frames of a step whose error is wrapped by %s", async (_, wrap) => {
    function chargeCard(): never {
      throw new UnrecoverableError('card declined');
    }
    const { start, scheduler } = await bootFlow(apps, (ctx) => wrap(ctx.step('charge', chargeCard)), {
      policy: { maxRetries: 0 },
    });
    expect(await failureOf(scheduler, await start())).toMatch(
      /step "charge" failed .*card declined\n +at chargeCard /,
    );
  });

  it('fails the job when its error leaves the handler, and a redrive continues after the last finished step', async () => {
    let isMended = false;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('a', () => did('a'));
      try {
        await ctx.step('b', () => (isMended ? did('b') : Promise.reject(new UnrecoverableError('broken'))));
      } catch (cause) {
        await ctx.step('tell', () => did('tell'));
        throw cause;
      }
      await ctx.step('c', () => did('c'));
    });
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain(
      'STEP_FAILED: step "b" failed after 1 attempt: UnrecoverableError: broken',
    );
    isMended = true;
    await scheduler.redrive(job.id);
    await scheduler.handle(job.id).result();
    expect(done).toEqual(['a', 'tell', 'b', 'c']);
  });

  it('resets the failure count of the job when it succeeds', async () => {
    const { start } = await bootFlow(
      apps,
      async (ctx) => {
        for (const no of [1, 2, 3]) {
          await ctx.step(`step ${no}`, () => no);
          if (ctx.execution === no) throw new Error('one failure after each step');
        }
      },
      { policy: { maxRetries: 1 } },
    );
    await (await start()).result();
    expect(apps.lines(/failed permanently/)).toEqual([]);
  });

  it('runs in parallel with a wait, and the job is suspended only after all running steps have ended', async () => {
    const slow = deferred();
    const { start, done, scheduler } = await bootFlow(apps, (ctx, did) =>
      Promise.all([
        ctx.waitForSignal('answer', Answered.for('k')),
        ctx.step('quick', () => slow.resolve()),
        ctx.step('slow', () => slow.promise.then(() => did('slow'))),
      ]),
    );
    const job = await start();
    await hasLeft(scheduler, job);
    expect(done).toEqual(['slow']);
    await scheduler.signal(Answered, { by: 'me' }, { key: 'k' });
    expect(await job.result()).toEqual([{ by: 'me' }, null, 'slow']);
    expect(done).toEqual(['slow']);
  });

  it.each([
    [
      'a repeated name',
      (ctx: JobContext) => ctx.step('a', () => 1).then(() => ctx.step('a', () => 2)),
      '"a" cannot be used twice in one job',
    ],
    [
      'a step with the name of its ctx.changed',
      (ctx: JobContext) => ctx.changed('a').then(() => ctx.step('a', () => 2)),
      'but ctx.changed("a") has used it before ctx.step("a"). Give the call of ctx.step another name.',
    ],
    [
      'a wait inside a step',
      (ctx: JobContext) => ctx.step('a', () => ctx.sleep('b', 1)),
      'cannot be used inside the step "a"',
    ],
    [
      'a result that is too large',
      (ctx: JobContext) => ctx.step('a', () => 'x'.repeat(300_000)),
      'Store the data elsewhere',
    ],
    [
      'a promise instead of a function',
      (ctx: JobContext) => ctx.step('a', Promise.resolve(1) as never),
      'must be a function',
    ],
    [
      'an invalid duration',
      (ctx: JobContext) => ctx.sleep('a', 'soon' as never),
      /time must be .*, but it is the string "soon"/,
    ],
    [
      'a key that is missing',
      (ctx: JobContext) => ctx.waitForSignal('a', Answered.for(undefined)),
      /key must be .*, but it is undefined/,
    ],
  ])('fails the job without a retry, and the error says how to fix it, for %s', async (_, handler, words) => {
    const { start, scheduler } = await bootFlow(apps, handler);
    const job = await start();
    expect(await failureOf(scheduler, job)).toMatch(words);
    expect(await scheduler.get(job.id)).toMatchObject({ executions: 1 });
  });
});

describe('a transactional step', () => {
  it('fails its job at once and undoes nothing when the module is not set up for transactions', async () => {
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
      await ctx.step('reserve', () => did('reserve'), { transactional: true });
    });
    const code = HAS_TRANSACTIONS ? 'TRANSACTIONAL_NEEDS_DATA_SOURCE' : 'STORE_UNSUPPORTED';
    expect(await failureOf(scheduler, await start())).toMatch(new RegExp(`^\\S+ ${code}: .*step "reserve"`));
    expect(done).toEqual(['charge']);
  });

  itWithTransactions(
    'commits its rows together with its step record, and rolls them back when an attempt fails',
    async () => {
      const data = await apps.testStore.appData();
      const { start } = await bootFlow(
        apps,
        async (ctx) => {
          await ctx.step(
            'reserve',
            async ({ transaction, attempt }) => {
              await data.write(transaction, `attempt ${attempt}`);
              if (attempt === 1) throw new Error('after the insert');
              return attempt;
            },
            {
              transactional: true,
              compensate: (_, { transaction }) => data.write(transaction, 'undo'),
            },
          );
          throw ctx.execution === 1 ? new Error('once more') : new UnrecoverableError('no');
        },
        { options: { handlerTransactions: data.handlerTransactions } },
      );
      await expect((await start()).result()).rejects.toThrow('JOB_FAILED');
      expect(await data.committed()).toEqual(['attempt 2', 'undo']);
    },
  );
});

describe('a deploy', () => {
  it('is not assumed when a woken job has a parallel branch that has not reached its recorded step yet', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      const slow = sleep(1).then(() => ctx.step('beside', () => 1));
      if (ctx.execution === 1) await slow;
      await ctx.waitForSignal('answer', Answered);
      return ctx.changed('mail');
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.signal(Answered, { by: 'Ann' });
    expect(await job.result()).toBe(true);
  });

  const old = async (ctx: JobContext): Promise<void> => {
    await ctx.step('a', () => 1);
    await ctx.step('b', () => 2);
    await ctx.waitForSignal('answer', Answered);
  };

  async function deployed(handler: Parameters<typeof bootFlow>[1]) {
    const before = await bootFlow(apps, old);
    const { id } = await before.start();
    await hasLeft(before.scheduler, before.scheduler.handle(id));
    await before.app.close();
    const after = await bootFlow(apps, handler);
    await after.scheduler.signal(Answered, { by: 'me' });
    return { ...after, job: after.scheduler.handle(id) };
  }

  it('that removes a recorded step holds the job before any new step runs', async () => {
    const { job, scheduler, done } = await deployed(async (ctx, did) => {
      await ctx.step('a', () => 1);
      await ctx.step('new', () => did('new'));
    });
    await until(async () => (await scheduler.explain(job.id)).reason === 'steps_changed', 20_000);
    const { error } = (await scheduler.executions(job.id)).at(-1)!;
    expect(error).toMatch(/STEPS_CHANGED: Jobs.flow no longer reaches the recorded step "b".*ctx.changed/);
    expect(error).toMatch(/If ctx.step\("new"\) is new, put it inside.*restore/);
    expect(done).toEqual([]);
  });

  it('can insert a step with ctx.changed, which runs only for jobs that have not passed that point', async () => {
    const { job, start, scheduler, done } = await deployed(async (ctx, did) => {
      await ctx.step('a', () => 1);
      const isNew = await ctx.changed('mail');
      if (isNew) await ctx.step('send mail', () => did('mail'));
      await ctx.step('b', () => 2);
      await ctx.waitForSignal('answer', Answered);
      return isNew;
    });
    expect(await job.result()).toBe(false);
    const fresh = await start();
    await hasLeft(scheduler, fresh);
    await scheduler.signal(Answered, { by: 'me' });
    expect(await fresh.result()).toBe(true);
    expect(done).toEqual(['mail']);
  });
});
