import { PassThrough } from 'node:stream';
import { runInNewContext } from 'node:vm';
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { z } from 'zod';
import { UnrecoverableError } from '../../../lib/errors/execution-errors.js';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { type JobContext } from '../../../lib/jobs/definition/job-context.js';
import { type JobDefinition } from '../../../lib/jobs/definition/job-definition.js';
import { RetryPolicy } from '../../../lib/jobs/definition/retry-policy.js';
import { currentJob } from '../../../lib/jobs/current-job.js';
import { settled } from '../../support/fake-clock.js';
import { ExecutorFixture } from './executor-fixture.js';

const CLAIM = { id: '0190b6a4-0000-7000-8000-000000000001', claimSeq: '9' };
let warn: jest.SpiedFunction<Logger['warn']>;

beforeEach(() => {
  warn = jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => undefined);
  jest.spyOn(Logger.prototype, 'debug').mockImplementation(() => undefined);
});
afterEach(() => {
  jest.restoreAllMocks();
});

describe('a handler that returns', () => {
  it('is settled as succeeded, with its result', async () => {
    const { settlement, ended } = new ExecutorFixture(async () => ({ number: 7 })).start();
    expect(await settlement).toEqual({ ...CLAIM, outcome: 'succeeded', result: '{"number":7}' });
    expect(await ended).toBeUndefined();
  });

  it('can be synchronous and return nothing', async () => {
    const { settlement } = new ExecutorFixture(() => undefined).start();
    expect(await settlement).toEqual({ ...CLAIM, outcome: 'succeeded' });
  });

  it('receives the details of its job in the context', async () => {
    let seen: JobContext | undefined;
    const fixture = new ExecutorFixture((_payload, ctx) => void (seen = ctx));
    await fixture.start({
      executions: 3,
      failures: 1,
      priority: 4,
      tags: ['eu'],
      metadata: { t: 1 },
      businessKey: 'k',
      timeoutMs: 5_000,
    }).ended;
    expect(seen).toMatchObject({
      jobId: CLAIM.id,
      name: 'work',
      payload: { n: 1 },
      execution: 3,
      failures: 1,
      claimSeq: '9',
      lane: 'default',
      priority: 'critical',
      tags: ['eu'],
      metadata: { t: 1 },
      businessKey: 'k',
      scheduledFor: new Date(0),
      deadline: new Date(Date.UTC(2030, 0, 1, 0, 0, 5)),
    });
    expect(seen?.signal.aborted).toBe(false);
  });

  it('can read its job with currentJob() in nested async calls, while outside code cannot', async () => {
    const deep = async (): Promise<string | undefined> => {
      await settled();
      return currentJob()?.jobId;
    };
    const { settlement } = new ExecutorFixture(deep).start();
    expect((await settlement).result).toBe(JSON.stringify(CLAIM.id));
    expect(currentJob()).toBeUndefined();
  });

  it("has no result stored with history: 'drop'", async () => {
    const definition: JobDefinition = defineJob('work', { history: 'drop' });
    const { settlement } = new ExecutorFixture(() => 'kept nowhere', { definition }).start();
    expect(await settlement).toEqual({ ...CLAIM, outcome: 'succeeded', drop: true });
  });

  it.each<[string, () => unknown, string | undefined]>([
    ['a thenable', () => ({ then: (resolve: (value: unknown) => void) => resolve('later') }), '"later"'],
    ['NUL and half a surrogate pair', () => 'a\0b\ud800', '"ab\uFFFD"'],
    ['a bigint', () => 5n, '"5"'],
    ['a Map', () => new Map([['a', 1]]), '[["a",1]]'],
    ['a function', () => () => 1, 'null'],
  ])('succeeds when the result is %s', async (_what, body, result) => {
    const { settlement } = new ExecutorFixture(body).start();
    const settled = await settlement;
    expect([settled.outcome, settled.result?.trimStart()]).toEqual(['succeeded', result]);
  });

  it.each<[string, () => unknown]>([
    ['much data', () => 'x'.repeat(5_000)],
    ['a stream', () => new PassThrough()],
    [
      'a revoked proxy',
      () => {
        const { proxy, revoke } = Proxy.revocable({}, {});
        revoke();
        return [proxy];
      },
    ],
  ])(
    'succeeds when the result is %s, and stores no more JSON than limits.resultBytes',
    async (_what, body) => {
      const { settlement } = new ExecutorFixture(body).start();
      const { outcome, result } = await settlement;
      expect(outcome).toBe('succeeded');
      expect(Buffer.byteLength(result?.trimStart() ?? '')).toBeLessThanOrEqual(1_000);
    },
  );
});

describe('a handler that fails', () => {
  it('is retried after its backoff', async () => {
    const { settlement, ended } = new ExecutorFixture(async () => Promise.reject(new Error('down'))).start();
    const { error, ...rest } = await settlement;
    expect(rest).toEqual({ ...CLAIM, outcome: 'retried', delayMs: 10_000 });
    expect(error).toContain('Error: down');
    expect(await ended).toBeUndefined();
  });

  it('is retried maxRetries times, and no more', async () => {
    const fixture = new ExecutorFixture(() => {
      throw new Error('down');
    });
    const outcomes = [0, 1, 2, 3].map(
      async (failures) => (await fixture.start({ failures }).settlement).outcome,
    );
    expect(await Promise.all(outcomes)).toEqual(['retried', 'retried', 'retried', 'failed']);
  });

  it('uses the retry options of the job first, then of its definition, then of the module', async () => {
    const body = (): never => {
      throw new Error('down');
    };
    const outcome = async (fixture: ExecutorFixture, given: object): Promise<unknown> =>
      (await fixture.start(given).settlement).outcome;
    const once: JobDefinition = defineJob('work', { maxRetries: 1 });
    expect(await outcome(new ExecutorFixture(body, { definition: once }), { failures: 1 })).toBe('failed');
    expect(
      await outcome(new ExecutorFixture(body, { definition: once }), { failures: 1, maxRetries: 2 }),
    ).toBe('retried');
    expect(await outcome(new ExecutorFixture(body, { definition: once }), { maxRetries: 0 })).toBe('failed');
    const none = { type: 'none', delayMs: 0, maxDelayMs: 0, jitter: 0 } as const;
    expect((await new ExecutorFixture(body).start({ backoff: none }).settlement).delayMs).toBe(0);
  });

  it.each([
    ['the class', new UnrecoverableError('closed')],
    ['an error of another copy, by its code', Object.assign(new Error('closed'), { code: 'UNRECOVERABLE' })],
    [
      'an error of another library, by its name',
      Object.assign(new Error('closed'), { name: 'UnrecoverableError' }),
    ],
  ])('is dead-lettered immediately when the error is unrecoverable: %s', async (_what, error) => {
    const { settlement } = new ExecutorFixture(() => {
      throw error;
    }).start();
    expect(await settlement).toMatchObject({ outcome: 'failed', error: expect.stringContaining('closed') });
  });

  const traps = Object.defineProperties(new Error(), {
    stack: {
      get() {
        throw new Error('trap');
      },
    },
    message: {
      get() {
        throw new Error('trap');
      },
    },
  });
  it.each<[string, unknown]>([
    ['null', null],
    ['undefined', undefined],
    ['a text with NUL', 'a string with NUL'],
    ['an error with NUL and half a surrogate pair', new Error('a\0b\ud800')],
    ['a message of five megabytes', new Error('x'.repeat(5_000_000))],
    ['getters that throw', traps],
    ['an error of another realm', runInNewContext('new Error("far")')],
    ['a symbol', Symbol('s')],
    ['a function', () => 1],
  ])('is retried with a storable error message when it throws %s', async (_what, thrown) => {
    for (const body of [
      () => {
        throw thrown;
      },
      async () => {
        await settled();
        throw thrown;
      },
    ]) {
      const { outcome, error } = await new ExecutorFixture(body).start().settlement;
      expect(outcome).toBe('retried');
      expect(error!.length).toBeGreaterThan(0);
      expect(error).not.toMatch(/[\0\p{Cs}]/u);
      expect(Buffer.byteLength(error!)).toBeLessThanOrEqual(2_000);
    }
  });

  it('is not called, and the job is retried, when the payload does not match the schema', async () => {
    const definition: JobDefinition = defineJob('work', { schema: z.object({ n: z.string() }) });
    let called = false;
    const { settlement } = new ExecutorFixture(() => void (called = true), { definition }).start();
    expect(await settlement).toMatchObject({
      outcome: 'retried',
      error: expect.stringContaining('payload.n'),
    });
    expect(called).toBe(false);
  });

  it('is not retried when a custom RetryPolicy returns undefined', async () => {
    class Never extends RetryPolicy {
      override nextDelayMs(): undefined {}
    }
    const { settlement } = new ExecutorFixture(
      () => {
        throw 1;
      },
      { retryPolicy: new Never() },
    ).start();
    expect((await settlement).outcome).toBe('failed');
  });

  it.each([
    [
      'throws',
      () => {
        throw new Error('bad policy');
      },
    ],
    ['returns NaN', () => Number.NaN],
    ['returns a negative number', () => -1],
    ['returns a number that is too large', () => Number.MAX_VALUE],
    ['returns a string', () => '10s' as unknown as number],
  ])('uses the default policy when the custom RetryPolicy %s', async (_what, nextDelayMs) => {
    const { settlement } = new ExecutorFixture(
      () => {
        throw 1;
      },
      { retryPolicy: { nextDelayMs } },
    ).start();
    const { outcome, delayMs } = await settlement;
    expect(outcome).toBe('retried');
    expect(delayMs).toBe(10_000);
    expect(warn).toHaveBeenCalledWith(expect.stringContaining('RetryPolicy'));
  });

  it('has its outcome recorded even when the logger throws', async () => {
    warn.mockImplementation(() => {
      throw new Error('logger');
    });
    const { settlement } = new ExecutorFixture(() => {
      throw new UnrecoverableError('x');
    }).start();
    expect((await settlement).outcome).toBe('failed');
  });
});

describe('ctx.snooze', () => {
  it.each([
    [60_000, 60_000],
    [-1, 0],
  ])('with a Date that is %i ms ahead, delays the job by %i ms', async (aheadMs, delayMs) => {
    const fixture: ExecutorFixture = new ExecutorFixture((_payload, ctx) =>
      ctx.snooze(new Date(fixture.clock.now().getTime() + aheadMs)),
    );
    expect(await fixture.start().settlement).toEqual({ ...CLAIM, outcome: 'snoozed', delayMs });
  });

  it('delays the job without using a retry, and the last call wins', async () => {
    const fixture = new ExecutorFixture((_payload, ctx) => {
      ctx.snooze('1m');
      ctx.snooze('5m');
      return 'ignored';
    });
    expect(await fixture.start().settlement).toEqual({ ...CLAIM, outcome: 'snoozed', delayMs: 300_000 });
  });

  it('has no effect when the handler throws afterwards', async () => {
    const fixture = new ExecutorFixture((_payload, ctx) => {
      ctx.snooze('1m');
      throw new Error('down');
    });
    expect((await fixture.start().settlement).outcome).toBe('retried');
  });

  it('warns once when it is called after the execution has ended', async () => {
    let context: JobContext | undefined;
    const fixture = new ExecutorFixture((_payload, ctx) => void (context = ctx));
    await fixture.start().ended;
    context?.snooze('1m');
    context?.snooze('1m');
    expect(warn.mock.calls).toEqual([
      [
        expect.stringMatching(
          /^Job "work" \(0190b6a4-.*\): ctx\.snooze\(\) has no effect, because it was called after the execution had ended/,
        ),
      ],
    ]);
  });

  it('rejects a value that is not a duration', async () => {
    const fixture = new ExecutorFixture((_payload, ctx) => ctx.snooze('soon' as '1s'));
    expect((await fixture.start().settlement).error).toMatch(
      /INVALID_SNOOZE: Job "work": The delay of ctx\.snooze must be .*, but it is the string "soon"/,
    );
  });
});

describe('ctx.enqueue', () => {
  it('passes the parent’s claim to the insert as a fence', async () => {
    const Child: JobDefinition = defineJob<unknown>('child');
    const fixture = new ExecutorFixture(async (_payload, ctx) =>
      ctx.enqueue(Child, { a: 1 }, { delay: '1s' }),
    );
    expect((await fixture.start().settlement).result?.trimStart()).toBe('{"id":"child","created":true}');
    expect(fixture.children.calls).toEqual([
      { parent: CLAIM, name: 'child', payload: { a: 1 }, options: { delay: '1s' } },
    ]);
  });
});

describe('a job without a handler', () => {
  it('is snoozed for 30 s without using a retry', async () => {
    const execution = new ExecutorFixture(() => 1).start({ name: 'unknown' });
    expect(await execution.settlement).toEqual({ ...CLAIM, outcome: 'snoozed', delayMs: 30_000 });
    expect(await execution.ended).toBeUndefined();
    expect(() => execution.abort('shutdown')).not.toThrow();
  });
});
