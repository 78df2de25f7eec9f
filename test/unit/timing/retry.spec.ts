import { describe, expect, it, jest } from '@jest/globals';
import {
  faultDelayMs,
  listedDelayMs,
  retry,
  retryDelayMs,
  spread,
} from '../../../lib/support/timing/retry.js';
import { FakeClock, settled } from '../../support/fake-clock.js';

describe('retry delays', () => {
  it('retryDelayMs doubles up to the maximum, and subtracts the jitter', () => {
    const pace = { firstMs: 100, maxMs: 500, jitter: 0.25 };
    expect([1, 2, 3, 4, 5_000].map((n) => retryDelayMs(pace, n, () => 1))).toEqual([100, 200, 400, 500, 500]);
    expect(retryDelayMs(pace, 2, () => 0)).toBe(150);
  });

  it('faultDelayMs stays below five seconds, however long the outage lasts', () => {
    expect(faultDelayMs(5_000, () => 1)).toBeLessThan(5_000);
  });

  it('listedDelayMs follows its list, and returns undefined after the last entry', () => {
    expect([1, 2, 3].map((n) => listedDelayMs([20, 200], n, () => 1))).toEqual([20, 200, undefined]);
    expect(listedDelayMs([20], 1, () => 0)).toBe(10);
  });

  it('spread varies a delay in both directions', () => {
    expect([0, 0.5, 1].map((chance) => spread(100, 0.2, () => chance))).toEqual([80, 100, 120]);
  });
});

describe('retry', () => {
  it('waits for delayMs between attempts, until an attempt succeeds', async () => {
    const clock = new FakeClock();
    const tries: number[] = [];
    const step = async (): Promise<string> => {
      if (tries.push(clock.monotonicMs()) < 3) throw new Error('away');
      return 'done';
    };
    const answer = retry(step, { clock, delayMs: (_, failures) => failures * 10 });
    for (let tick = 0; tick < 3; tick += 1) {
      await settled();
      clock.advance(10);
    }
    expect(await answer).toBe('done');
    expect(tries).toEqual([0, 10, 30]);
  });

  it('rejects with the last error when delayMs returns undefined', async () => {
    let tries = 0;
    const answer = retry(() => Promise.reject(new Error(`try ${++tries}`)), {
      clock: new FakeClock(),
      delayMs: (_, failures) => (failures < 3 ? 0 : undefined),
    });
    await expect(answer).rejects.toThrow('try 3');
  });

  it('rejects with the abort reason instead of trying again', async () => {
    const clock = new FakeClock();
    const stop = new AbortController();
    const step = jest.fn(() => Promise.reject(new Error('away')));
    const answer = retry(step, { clock, delayMs: () => 10, signal: stop.signal });
    await settled();
    stop.abort(new Error('closed'));
    await expect(answer).rejects.toThrow('closed');
    expect(step).toHaveBeenCalledTimes(1);
    expect(clock.pending).toBe(0);
  });
});
