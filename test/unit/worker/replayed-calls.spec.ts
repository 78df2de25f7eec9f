/** Checks that replays and undos neither repeat nor lose work. */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  type JobContext,
  type JobPolicy,
  type JobScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { MemorySteps } from '../../../lib/stores/memory/steps/memory-steps.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { sleep, useVirtualTime } from '../../support/time.js';
import { testKey } from '../../support/encryption-key.js';

useVirtualTime();
const apps = new HandlerApps();
afterEach(() => void jest.restoreAllMocks());

const Mail = defineJob<unknown>('mail');
const fail = (): Promise<string> => Promise.reject(new UnrecoverableError('no'));
const nothing = (): void => undefined;
type Handler = (ctx: JobContext, scheduler: JobScheduler) => Promise<unknown>;

async function run(handler: Handler, policy?: JobPolicy, options?: Options) {
  const Flow = defineJob('flow', { backoff: { type: 'none' }, ...policy });
  const flow = (_: unknown, ctx: JobContext): Promise<unknown> => handler(ctx, scheduler);
  const { scheduler } = await apps.boot({ flow: [Flow, flow], mail: [Mail, nothing] }, options);
  const { id } = await scheduler.enqueue(Flow);
  const end = () => scheduler.handle(id).result().catch(String);
  const mails = () => scheduler.count({ name: 'mail' });
  return { scheduler, id, mails, result: await end(), redrive: () => scheduler.redrive(id).then(end) };
}

describe('ctx.enqueue outside a step', () => {
  it('gives each replay the same handles, whatever the order of calls and keys', async () => {
    const seen = new Set<string>();
    const { mails, scheduler, id } = await run(async (ctx) => {
      const isFirst = ctx.execution === 1;
      if (isFirst) await ctx.enqueue(Mail, 'moved');
      const one = await ctx.enqueue(Mail, isFirst ? { a: 1, b: 2 } : { b: 2, a: 1 });
      seen.add(JSON.stringify([one, await ctx.enqueue(Mail, { a: 1, b: 2 })]));
      if (!isFirst) await ctx.enqueue(Mail, 'moved');
      await ctx.sleep('one', '1s');
      await ctx.enqueue(Mail, { a: 1, b: 2 });
      await ctx.sleep('two', '1s');
    });
    expect([await mails(), seen.size]).toEqual([4, 1]);
    expect((await scheduler.steps(id)).map(({ name }) => name)).toEqual(['one', 'two']);
  });

  it.each<[string, number, Handler]>([
    [
      'many large calls beside a wait',
      120,
      (ctx) =>
        Promise.all([
          ...Array.from({ length: 120 }, (_, n) => ctx.enqueue(Mail, 'x'.repeat(10_000 + (n % 7)))),
          ctx.sleep('s', '1s'),
        ]),
    ],
    [
      'a payload that changes',
      1,
      async (ctx) => {
        await ctx.enqueue(Mail, ctx.execution);
        for (const name of 'ab') await ctx.sleep(name, '1s');
      },
    ],
    [
      'a new call that equals a skipped call',
      2,
      async (ctx) => {
        if (ctx.execution === 1) await ctx.enqueue(Mail, 1);
        await ctx.sleep('s', '1s');
        await ctx.enqueue(Mail, 1);
      },
    ],
    [
      'a snooze loop beside a wait that lost a race',
      3,
      async (ctx) => {
        await Promise.race([ctx.sleep('s', '1h'), ctx.step('a', nothing)]);
        await ctx.enqueue(Mail, 1);
        if (ctx.execution < 3) ctx.snooze('1s');
      },
    ],
    [
      'a retry beside a wait that lost a race',
      2,
      async (ctx) => {
        await Promise.race([ctx.sleep('s', '1h'), ctx.step('a', nothing)]);
        await ctx.enqueue(Mail, 1);
        if (ctx.execution === 1) throw new Error('once');
      },
    ],
    [
      'a replay with a further key for an equal payload',
      2,
      async (ctx) => {
        if (ctx.execution > 1) await ctx.enqueue(Mail, 1, { idempotencyKey: 'new' });
        await ctx.enqueue(Mail, 1, { idempotencyKey: 'old' });
        await ctx.sleep('s', '1s');
      },
    ],
    [
      'an undo, with the same call in a step and its compensation',
      3,
      async (ctx) => {
        const send = async () => {
          await ctx.enqueue(Mail, 1);
        };
        await ctx.step('a', send, { compensate: send });
        await send().then(fail);
      },
    ],
  ])('%s: creates %i jobs', async (_, count, handler) => {
    expect(await (await run(handler)).mails()).toBe(count);
  });

  it('enqueues anew in a retry after the last step, and then replays the newer handle', async () => {
    const ids: string[] = [];
    await run(async (ctx) => {
      await ctx.step('a', nothing);
      ids.push((await ctx.enqueue(Mail, 1)).id);
      if (ctx.execution === 1) throw new Error('once');
      await ctx.sleep('s', '1s');
    });
    expect(ids.map((id) => ids.indexOf(id))).toEqual([0, 1, 1]);
  });

  it.each([
    ['keeps', undefined, 1],
    ['after an undo forgets', nothing, 2],
  ])('a redrive %s the matches', async (_, compensate, count) => {
    const { mails, redrive } = await run(async (ctx) => {
      await ctx.step('a', nothing, { compensate });
      await ctx.enqueue(Mail, 1);
      await ctx.step('b', fail);
    });
    await redrive();
    expect(await mails()).toBe(count);
  });

  it('writes no record for a job without steps', async () => {
    const write = jest.spyOn(MemorySteps.prototype, 'write');
    await run((ctx) => ctx.enqueue(Mail, 1));
    expect(write).not.toHaveBeenCalled();
  });

  it.each([true, false])('hides the hash in a plain parent if the app encrypts: %s', async (encrypts) => {
    const write = jest.spyOn(MemorySteps.prototype, 'write');
    const options = encrypts ? { encryption: { keys: { first: testKey() } } } : {};
    const { mails } = await run(
      (ctx) => ctx.enqueue(Mail, 1).then(() => ctx.sleep('s', '1s')),
      { encrypted: false },
      options,
    );
    expect(await mails()).toBe(1);
    expect(JSON.stringify(write.mock.calls).includes('\\"hash\\"')).toBe(!encrypts);
  });
});

describe('calls whose payloads change in each replay', () => {
  type Send = (to: string, options?: { businessKey: string }) => Promise<unknown>;
  type Flow = (ctx: JobContext, send: Send) => Promise<unknown>;

  /** Returns the recipients of all mails that the workflow has enqueued. */
  async function recipientsOf(flow: Flow, options?: Options): Promise<string> {
    let calls = 0;
    const { scheduler, result } = await run(
      async (ctx, own) => {
        // The recipient is stored as a number, because a word would tell the calls apart.
        await flow(ctx, (to, keys) => own.enqueue(Mail, { to: to.charCodeAt(0), call: (calls += 1) }, keys));
        return 'done';
      },
      {},
      options,
    );
    expect(result).toBe('done');
    const { jobs } = await scheduler.find({ name: 'mail' });
    return jobs
      .map(({ payload }) => String.fromCharCode((payload as { to: number }).to))
      .sort()
      .join('');
  }

  async function sleepTwice(ctx: JobContext, prefix = ''): Promise<void> {
    for (const name of 'xy') await ctx.sleep(prefix + name, '1s');
  }

  it.each<[string, string, Flow]>([
    [
      'each round of a loop',
      'abc',
      async (ctx, send) => {
        for (const to of 'abc') await send(to).then(() => ctx.sleep(to, '1s'));
      },
    ],
    [
      'parallel branches that make two calls each',
      'aabbcc',
      (ctx, send) =>
        Promise.all(
          ['a', 'b', 'c'].map(async (to) => {
            await ctx.step(to, nothing);
            await send(to);
            await send(to);
            await sleepTwice(ctx, to);
          }),
        ),
    ],
    [
      'a branch that is slower than the replay of the steps beside it',
      'a',
      (ctx, send) =>
        Promise.all([
          sleep(300).then(() => send('a')),
          ctx.step('slow', () => sleep(500)).then(() => sleepTwice(ctx)),
        ]),
    ],
    [
      'a call that a deploy has removed from a branch',
      'ab',
      async (ctx, send) => {
        await Promise.all([ctx.step('s', nothing), ctx.execution === 1 && send('a')]);
        await sleepTwice(ctx);
        await send('b');
      },
    ],
    [
      'a further call between the same steps, where the first call cannot be told',
      'aab',
      async (ctx, send) => {
        if (ctx.execution > 1) await send('b');
        await send('a');
        await sleepTwice(ctx);
      },
    ],
    [
      'one call in place of two',
      'abc',
      async (ctx, send) => {
        for (const to of ctx.execution === 1 ? 'ab' : 'c') await send(to);
        await sleepTwice(ctx);
      },
    ],
    [
      'another call between other steps',
      'ab',
      async (ctx, send) => {
        if (ctx.execution === 1) await send('a');
        await ctx.step('s', nothing);
        if (ctx.execution > 1) await send('b');
        await sleepTwice(ctx);
      },
    ],
    [
      'another call with another key',
      'ab',
      async (ctx, send) => {
        const to = ctx.execution === 1 ? 'a' : 'b';
        await send(to, { businessKey: to });
        await sleepTwice(ctx);
      },
    ],
    [
      'a step that is retried later',
      'a',
      async (ctx, send) => {
        await send('a');
        const flaky = (): unknown => (ctx.execution < 3 ? Promise.reject(new Error('later')) : 1);
        await ctx.step('s', flaky, { backoff: { type: 'fixed', delay: '5s' } });
      },
    ],
    [
      'a replay that throws before it has reached its last step',
      'a',
      async (ctx, send) => {
        await send('a');
        if (ctx.execution === 2) throw new Error('once');
        await sleepTwice(ctx);
      },
    ],
    [
      'a call that found its business key taken',
      'a',
      async (ctx, send) => {
        const keys = { businessKey: 'k' };
        const both = await Promise.allSettled([send('a', keys), send('b', keys)]);
        expect(both[1]).toMatchObject({ reason: { code: 'BUSINESS_KEY_HELD', businessKey: 'k' } });
        await sleepTwice(ctx);
      },
    ],
  ])('%s: sends the mails %s', async (_, recipients, flow) => {
    expect(await recipientsOf(flow)).toBe(recipients);
  });

  it('ends although the number of calls differs in every replay', async () => {
    const recipients = await recipientsOf(async (ctx, send) => {
      for (const to of 'ab') {
        for (let count = 0; count < ctx.execution; count += 1) await send(to);
        await ctx.step(to, nothing);
      }
      await ctx.sleep('s', '1s');
    });
    expect(recipients).toBe('aaaabbbb');
  });

  it('sends only the new mail of a list that has moved on', async () => {
    const { mails } = await run(async (ctx, scheduler) => {
      for (const to of ctx.execution === 1 ? 'ab' : 'bc') await scheduler.enqueue(Mail, to);
      await sleepTwice(ctx);
    });
    expect(await mails()).toBe(3);
  });

  it("does not take an earlier round for the latest one, if the payload has the day's date", async () => {
    const { mails } = await run(async (ctx, scheduler) => {
      for (const name of 'abc') {
        await scheduler.enqueue(Mail, { day: Math.floor(ctx.execution / 2) });
        await ctx.sleep(name, '1s');
      }
    });
    expect(await mails()).toBe(3);
  });

  it('keeps the calls before the step at which a redrive starts over', async () => {
    const { mails, redrive } = await run(async (ctx, scheduler) => {
      await scheduler.enqueue(Mail, ctx.execution);
      await ctx.step('a', nothing, { compensate: nothing });
      await ctx.step('b', fail);
    });
    await redrive();
    expect(await mails()).toBe(1);
  });

  it('fails at its next wait if it has made more calls than can be recorded', async () => {
    const { result, mails } = await run(async (ctx, scheduler) => {
      const options = { lane: 'unserved' };
      await Promise.all(Array.from({ length: 10_001 }, () => scheduler.enqueue(Mail, 1, options)));
      await ctx.sleep('s', '1s');
    });
    expect(result).toContain('Make the calls inside ctx.step, or use ctx.all');
    expect(await mails()).toBe(10_001);
  });
});

describe('compensateAlways', () => {
  const flowOf = (undone: string[]) => async (ctx: JobContext) => {
    const undo = (name: string) => (result: unknown) => undone.push(`${name} ${String(result)}`);
    await ctx.step('committed', fail, { compensateAlways: undo('committed') }).catch(nothing);
    await ctx.commit('done');
    await ctx.step('a', () => 1, { compensateAlways: undo('a') });
    await ctx.step('b', fail, { compensateAlways: undo('b') }).catch(nothing);
    await ctx.step('c', fail, { compensate: undo('c') });
  };

  it('undoes succeeded and failed steps since the commit, while compensate warns', async () => {
    const undone: string[] = [];
    await run(flowOf(undone));
    expect(undone).toEqual(['b undefined', 'a 1']);
    expect(apps.lines(/use compensateAlways/)).toHaveLength(1);
  });

  it("undoes a step that hangs until the job's timeout, without running that step again", async () => {
    const calls: string[] = [];
    const { redrive } = await run(
      async (ctx) => {
        await ctx.step('stock', nothing, { compensate: () => calls.push('release') });
        await ctx.step(
          'charge',
          ({ signal }) => {
            calls.push('charge');
            return new Promise((_, reject) =>
              signal.addEventListener('abort', () => reject(new Error('aborted'))),
            );
          },
          { compensateAlways: (result) => calls.push(`refund ${String(result)}`) },
        );
      },
      { timeout: '1s', maxRetries: 1 },
    );
    const life = ['charge', 'charge', 'refund undefined', 'release'];
    expect(calls).toEqual(life);
    await redrive();
    expect(calls).toEqual([...life, ...life]);
  });

  it('does the same in a direct call of the handler', async () => {
    const undone: string[] = [];
    const ctx = createJobContext();
    await flowOf(undone)(ctx).catch(() => ctx.undo());
    expect(undone).toEqual(['b undefined', 'a 1']);
  });

  it('undoes a failed step to which a deploy has added it', async () => {
    const compensateAlways = jest.fn();
    await run(async (ctx) => {
      await ctx.step('a', fail, ctx.execution > 1 ? { compensateAlways } : {}).catch(nothing);
      await ctx.sleep('s', '1s').then(fail);
    });
    expect(compensateAlways).toHaveBeenCalledTimes(1);
  });

  it('fails the undo if a deploy has replaced it with compensate', async () => {
    const { result } = await run((ctx) =>
      ctx.step('a', fail, ctx.execution > 1 ? { compensate: nothing } : { compensateAlways: nothing }),
    );
    expect(result).toContain('undo failed');
  });

  it('cannot be combined with compensate', async () => {
    const { result } = await run((ctx) =>
      ctx.step('a', nothing, { compensate: nothing, compensateAlways: nothing }),
    );
    expect(result).toContain('cannot be combined with compensateAlways');
  });
});

it.each([
  [1_000, 0],
  [8_000, 1],
])('a step that ignores a cancel for %i ms causes %i warnings in the undo', async (ms, count) => {
  await run(async (ctx, scheduler) => {
    await ctx.step('a', nothing, { compensate: nothing });
    await ctx.step('b', () => scheduler.cancel(ctx.jobId).then(() => sleep(ms)));
  });
  await sleep(ms);
  expect(apps.lines(/The undo starts although/)).toHaveLength(count);
});
