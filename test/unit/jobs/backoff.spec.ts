import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import {
  DEFAULT_BACKOFF,
  nextBackoffMs,
  readBackoff,
  type ResolvedBackoff,
} from '../../../lib/jobs/definition/backoff.js';
import { optionRefusal } from '../../../lib/support/input/option-section.js';
import { Input } from '../../../lib/support/input/reader.js';

const backoffs = fc
  .record({
    type: fc.constantFrom('none', 'fixed', 'exponential'),
    delayMs: fc.integer({ min: 0, max: 1e9 }),
    extraMs: fc.integer({ min: 0, max: 1e12 }),
    jitter: fc.double({ min: 0, max: 1, noNaN: true }),
  })
  .map(({ type, delayMs, extraMs, jitter }): ResolvedBackoff => ({
    type: type,
    delayMs,
    maxDelayMs: delayMs + extraMs,
    jitter,
  }));
const failures = fc.integer({ min: 1, max: 1_000_000 });
const random = fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true });

describe('nextBackoffMs', () => {
  it('is a whole number between 0 and maxDelay', async () => {
    await fc.assert(
      fc.property(backoffs, failures, random, (backoff, count, chance) => {
        const ms = nextBackoffMs(backoff, count, chance);
        expect(Number.isInteger(ms)).toBe(true);
        expect(ms).toBeGreaterThanOrEqual(0);
        expect(ms).toBeLessThanOrEqual(backoff.maxDelayMs);
      }),
    );
  });

  it('never decreases with more failures when there is no jitter', async () => {
    await fc.assert(
      fc.property(backoffs, failures, (backoff, count) => {
        const still = { ...backoff, jitter: 0 };
        expect(nextBackoffMs(still, count + 1)).toBeGreaterThanOrEqual(nextBackoffMs(still, count));
      }),
    );
  });

  it('differs from the base delay by no more than the jitter', async () => {
    await fc.assert(
      fc.property(backoffs, failures, random, (backoff, count, chance) => {
        const wait = nextBackoffMs({ ...backoff, jitter: 0 }, count);
        const off = Math.abs(nextBackoffMs(backoff, count, chance) - wait);
        expect(off).toBeLessThanOrEqual(wait * backoff.jitter + 1);
      }),
    );
  });

  it("doubles for 'exponential', is constant for 'fixed', and is 0 for 'none'", () => {
    const backoff = { delayMs: 1_000, maxDelayMs: 5_000, jitter: 0 };
    const waits = (type: ResolvedBackoff['type']): number[] =>
      [1, 2, 3, 4, 5].map((n) => nextBackoffMs({ ...backoff, type }, n));
    expect(waits('exponential')).toEqual([1_000, 2_000, 4_000, 5_000, 5_000]);
    expect(waits('fixed')).toEqual([1_000, 1_000, 1_000, 1_000, 1_000]);
    expect(waits('none')).toEqual([0, 0, 0, 0, 0]);
  });
});

describe('readBackoff', () => {
  const read = (value: unknown): ResolvedBackoff => readBackoff(new Input(value, 'backoff', optionRefusal));

  it('fills in the defaults', () => {
    expect(read({})).toEqual(DEFAULT_BACKOFF);
    expect(read({ type: 'fixed', delay: '10s' })).toEqual({
      type: 'fixed',
      delayMs: 10_000,
      maxDelayMs: 3_600_000,
      jitter: 0.2,
    });
  });

  it('does not cap a delay that is longer than the default cap', () => {
    expect(read({ delay: '2h' })).toMatchObject({ delayMs: 7_200_000, maxDelayMs: 7_200_000 });
  });

  it.each([
    [null, 'backoff'],
    [[], 'backoff'],
    ['fixed', 'backoff'],
    [{ type: 'linear' }, 'backoff.type'],
    [{ delay: '10sek' }, 'backoff.delay'],
    [{ delay: -1 }, 'backoff.delay'],
    [{ delay: Number.NaN }, 'backoff.delay'],
    [{ maxDelay: 'never' }, 'backoff.maxDelay'],
    [{ delay: '2s', maxDelay: '1s' }, 'backoff.maxDelay'],
    [{ jitter: 1.5 }, 'backoff.jitter'],
    [{ jitter: Number.NaN }, 'backoff.jitter'],
    [{ factor: 0 }, 'backoff.factor'],
    [{ growth: 2 }, 'backoff.growth'],
  ])('rejects %j and names the key', (value, key) => {
    expect(() => read(value)).toThrow(`: ${key} `);
  });
});
