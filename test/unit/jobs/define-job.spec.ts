import { describe, expect, it } from '@jest/globals';
import { z } from 'zod';
import { defineJob, differingKey, makeDefinition } from '../../../lib/jobs/definition/define-job.js';
import { resultType } from '../../../lib/jobs/definition/job-definition.js';

describe('defineJob', () => {
  it('fills in lane, priority, version and history, and leaves the rest to the engine', () => {
    expect(defineJob('ping')).toEqual({
      name: 'ping',
      version: 1,
      lane: 'default',
      priority: 'normal',
      maxRetries: undefined,
      backoff: undefined,
      timeoutMs: undefined,
      history: 'keep',
      schema: undefined,
      upcast: undefined,
    });
  });

  it('keeps the given options, and converts durations to milliseconds', () => {
    const job = defineJob('x', {
      lane: 'mail',
      priority: 'high',
      maxRetries: 0,
      timeout: '2m',
      backoff: { type: 'none' },
      version: 3,
    });
    expect(job).toMatchObject({
      lane: 'mail',
      priority: 'high',
      maxRetries: 0,
      timeoutMs: 120_000,
      version: 3,
    });
    expect(job.backoff).toMatchObject({ type: 'none' });
  });

  it('returns a frozen definition', () => {
    const job = defineJob('x', { backoff: {} });
    expect(Object.isFrozen(job)).toBe(true);
    expect(Object.isFrozen(job.backoff)).toBe(true);
  });

  it('suggests the right key for a misspelt key', () => {
    for (const key of ['maxRetires', 'MaxRetries', 'maxRetrys', 'maxRerties']) {
      expect(() => makeDefinition('x', { [key]: 3 })).toThrow(
        `INVALID_JOB_DEFINITION: Job "x": ${key} is not a known key. Did you mean maxRetries?`,
      );
    }
    expect(() => makeDefinition('x', { backoff: { dealy: 3 } })).toThrow(
      'backoff.dealy is not a known key. Did you mean delay?',
    );
  });

  it('accepts resultType(), which has no effect at runtime', () => {
    expect(makeDefinition('x', { result: resultType<string>() })).toEqual(makeDefinition('x'));
  });

  it('rejects an upcast without a version, and explains why', () => {
    expect(() => defineJob('x', { upcast: (stored) => stored })).toThrow(
      'upcast needs a version above 1. Version 1 has no older payloads, so upcast would never be called.',
    );
  });

  it('accepts a schema that is a function', () => {
    const schema = Object.assign(() => undefined, {
      '~standard': { version: 1, vendor: 'x', validate: () => ({ value: 1 }) },
    });
    expect(makeDefinition('x', { schema }).schema).toBe(schema);
  });

  it('names the job when reading its policy throws', () => {
    const policy = {
      get lane(): string {
        throw new Error('trap');
      },
    };
    expect(() => defineJob('x', policy)).toThrow(
      expect.objectContaining({
        code: 'INVALID_JOB_DEFINITION',
        key: 'policy',
        message: expect.stringContaining(
          'Job "x": policy cannot be read, because reading it threw an error: trap',
        ),
      }),
    );
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    expect(() => defineJob('x', proxy)).toThrow(expect.objectContaining({ code: 'INVALID_JOB_DEFINITION' }));
  });

  it.each([
    ['', {}, 'name'],
    ['x'.repeat(201), {}, 'name'],
    ['a\0b', {}, 'name'],
    ['a\ud800', {}, 'name'],
    ['invoice#failed', {}, 'name'],
    ['invoice#recurring', {}, 'name'],
    [undefined, {}, 'name'],
    [7, {}, 'name'],
    ['x', null, 'policy'],
    ['x', [], 'policy'],
    ['x', 'mail', 'policy'],
    ['x', { lane: '' }, 'lane'],
    ['x', { lane: 'a\0' }, 'lane'],
    ['x', { priority: 'urgent' }, 'priority'],
    ['x', { priority: 3 }, 'priority'],
    ['x', { maxRetries: -1 }, 'maxRetries'],
    ['x', { maxRetries: 1.5 }, 'maxRetries'],
    ['x', { maxRetries: Infinity }, 'maxRetries'],
    ['x', { timeout: '10 months' }, 'timeout'],
    ['x', { timeout: 0 }, 'timeout'],
    ['x', { backoff: { delay: 'soon' } }, 'backoff.delay'],
    ['x', { history: 'none' }, 'history'],
    ['x', { version: 0 }, 'version'],
    ['x', { schema: {} }, 'schema'],
    ['x', { schema: { parse: () => 1 } }, 'schema'],
    ['x', { upcast: 'v1' }, 'upcast'],
    ['x', { upcast: () => 1 }, 'upcast'],
    ['x', { upcast: () => 1, version: 1 }, 'upcast'],
    ['x', { result: z.string() }, 'result'],
    ['x', { result: 'string' }, 'result'],
    ['x', { retries: 3 }, 'retries'],
  ])('rejects (%j, %j) and names the key', (name, policy, key) => {
    expect(() => makeDefinition(name, policy)).toThrow(
      expect.objectContaining({
        code: 'INVALID_JOB_DEFINITION',
        key,
        message: expect.stringMatching(
          / must be .+, but it is | cannot end in | needs a version above 1| is not a known key\. The known keys are /,
        ),
      }),
    );
  });
});

describe('differingKey', () => {
  const policy = { lane: 'mail', backoff: { delay: 5 }, timeout: 10 } as const;

  it('compares definitions by their values, not by identity', () => {
    expect(
      differingKey(defineJob('x', policy), defineJob('x', { ...policy, timeout: '10ms' })),
    ).toBeUndefined();
  });

  it.each([
    [{ lane: 'other' }, 'lane'],
    [{ backoff: { delay: 6 } }, 'backoff'],
    [{ backoff: undefined }, 'backoff'],
    [{ timeout: 11 }, 'timeoutMs'],
    [{ schema: z.unknown() }, 'schema'],
    [{ version: 2 }, 'version'],
  ])('returns the key that differs: %j', (other, key) => {
    const [one, two] = [defineJob('x', policy), makeDefinition('x', { ...policy, ...other })];
    expect(differingKey(one, two)).toBe(key);
  });
});
