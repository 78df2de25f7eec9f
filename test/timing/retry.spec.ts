import { describe, expect, it, jest } from '@jest/globals';
import { faultDelayMs, listedDelayMs, retry, retryDelayMs, spread } from '../../lib/support/timing/retry.js';
import { FakeClock, settled } from '../support/fake-clock.js';

describe('delays', () => {
  it('double up to their limit, less what chance takes off', () => {
    const pace = { firstMs: 100, maxMs: 500, jitter: 0.25 };
    expect([1, 2, 3, 4, 5_000].map((n) => retryDelayMs(pace, n, () => 1))).toEqual([100, 200, 400, 500, 500]);
    expect(retryDelayMs(pace, 2, () => 0)).toBe(150);
  });

  it('let work resume within five seconds after any outage', () => {
    expect(faultDelayMs(5_000, () => 1)).toBeLessThan(5_000);
  });

  it('follow a list until it is used up', () => {
    expect([1, 2, 3].map((n) => listedDelayMs([20, 200], n, () => 1))).toEqual([20, 200, undefined]);
    expect(listedDelayMs([20], 1, () => 0)).toBe(10);
  });

  it('spread to both sides', () => {
    expect([0, 0.5, 1].map((chance) => spread(100, 0.2, () => chance))).toEqual([80, 100, 120]);
  });
});

describe('retry', () => {
  it('waits as it is told between the tries, until one resolves', async () => {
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

  it('gives up with the last error', async () => {
    let tries = 0;
    const answer = retry(() => Promise.reject(new Error(`try ${++tries}`)), {
      clock: new FakeClock(),
      delayMs: (_, failures) => (failures < 3 ? 0 : undefined),
    });
    await expect(answer).rejects.toThrow('try 3');
  });

  it('throws the reason of an abort in place of the next try', async () => {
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
