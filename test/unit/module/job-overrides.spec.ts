import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobOverride, type JobPolicy, type RatchetOptionsInput } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { permitsOf } from '../../../lib/jobs/rules/permits.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { HandlerApps } from '../../support/handler-app.js';
import { sleep, useVirtualTime } from '../../support/time.js';

const read = (overrides: RatchetOptionsInput['overrides']) =>
  resolveOptions({ store: memoryStore(), backoff: { jitter: 0 }, overrides }).overrides.jobs;
const apply = (policy: JobPolicy, job: JobOverride) =>
  read({ jobs: { job } }).apply(defineJob('job', policy));
const key = (): string => 'key';
const rateLimit = { max: 5, duration: '1s' } as const;
const breaker = { failures: 2, window: '1m', hold: '1m' } as const;

describe('the option overrides.jobs', () => {
  it.each<[JobPolicy, JobOverride, JobPolicy]>([
    [{}, { maxRetries: '2', timeout: '2 min' }, { maxRetries: 2, timeout: '2m' }],
    [{ maxRetries: 4 }, { maxRetries: '0' }, { maxRetries: 0 }],
    [{}, { backoff: { delay: '2h' } }, { backoff: { delay: '2h', jitter: 0 } }],
    [
      { backoff: { factor: 3, delay: 5 } },
      { backoff: { type: 'fixed' } },
      { backoff: { type: 'fixed', delay: 5 } },
    ],
    [{ backoff: { delay: 5 } }, { backoff: { maxDelay: '9ms' } }, { backoff: { delay: 5, maxDelay: 9 } }],
    [
      { rateLimit: { ...rateLimit, key } },
      { rateLimit: { max: '9' } },
      { rateLimit: { ...rateLimit, max: 9, key } },
    ],
    [{ concurrency: 5 }, { concurrency: { limit: '1' } }, { concurrency: { limit: 1, ordered: false } }],
    [{ perTenant: true }, { concurrency: '3' }, { perTenant: true, concurrency: 3 }],
    [{ breaker }, { breaker: { failures: '7' } }, { breaker: { ...breaker, failures: 7 } }],
  ])('merges %j and %j', (policy, override, expected) => {
    expect(apply(policy, override)).toEqual(defineJob('job', expected));
  });

  it('trims a lane, and rejects a blank lane', () => {
    for (const lane of ['mail ', 'mail\r']) expect(apply({}, { lane }).lane).toBe('mail');
    expect(() => apply({}, { lane: ' ' })).toThrow('overrides.jobs.job.lane');
  });

  it.each<JobPolicy>([
    { concurrency: { limit: 1, key, onFailure: 'hold' }, perTenant: true },
    { concurrency: { limit: 5, key }, rateLimit },
    { breaker: { ...breaker, key } },
  ])('keeps the keys and the order of %j', (policy) => {
    expect(permitsOf(apply(policy, { concurrency: 1, rateLimit }), {})).toEqual(
      permitsOf(defineJob('job', policy), {}),
    );
  });

  it.each<[JobPolicy, JobOverride, RegExp]>([
    [{ concurrency: 1 }, { concurrency: '5' }, /jobs.job.concurrency.* must be 1/],
    [{}, { rateLimit: { max: 5 } }, /jobs.job.rateLimit.duration.* must be set too/],
    [{}, { timeout: '' }, /jobs.job.timeout.* environment variable/],
    [{}, { priority: 'hgih' }, /jobs.job.priority.* Did you mean 'high'/],
    [{ backoff: { type: 'fixed' } }, { backoff: { factor: '3' } }, /jobs.job.backoff.factor/],
    [{ backoff: { type: 'none' } }, { backoff: { delay: '1s' } }, /jobs.job.backoff.type/],
  ])('rejects %j with %j', (policy, override, message) => {
    expect(() => apply(policy, override)).toThrow(message);
  });

  it('rejects numbers for one limit in both maps', () => {
    expect(() => read({ jobs: { job: { concurrency: 2 } }, limits: { job: { rateLimit } } })).toThrow(
      /overrides.limits.job.* overrides.jobs.job/,
    );
  });

  it('rejects a priority for a failure handler', () => {
    expect(() => read({ jobs: { 'job#failed': { priority: 'high' } } })).toThrow(
      'overrides.jobs.job#failed.priority',
    );
  });

  it('overrides nothing with variables that are not set', () => {
    const unset = process.env['NOT_SET'];
    const job = {
      priority: unset,
      backoff: { type: unset },
      maxRetries: unset,
      rateLimit: { max: unset },
    };
    expect(read({ jobs: { job, other: undefined } }).isEmpty).toBe(true);
  });

  it('treats __proto__ and constructor as ordinary names', () => {
    const overrides = read({ jobs: { ['__proto__']: { lane: 'odd' } } });
    expect(['__proto__', 'constructor'].map((name) => overrides.apply(defineJob(name)).lane)).toEqual([
      'odd',
      'default',
    ]);
  });
});

describe('two workers with overrides for one limit', () => {
  useVirtualTime();
  const apps = new HandlerApps();

  it.each([
    [2, 0],
    [undefined, 1],
  ])(
    'with the concurrencies 2 and %s log %i warnings',
    async (other, count) => {
      const job = [defineJob('job', { concurrency: 5, rateLimit, breaker }), key] as const;
      for (const concurrency of [2, other]) {
        await apps.boot({ job }, { overrides: { jobs: { job: { concurrency } } } });
        await sleep(10_000);
      }
      await sleep(300_000);
      expect(apps.lines(/"job" has a concurrency of 2 .* on another node/)).toHaveLength(count);
    },
    400_000,
  );
});
