import { afterEach, describe, expect, it, jest } from '@jest/globals';

const LONGEST_TIMEOUT_MS = 2 ** 31 - 1;

/** SystemClock takes its timers from `node:timers`, which Jest's fake timers leave alone. These call the global ones, real or fake. */
jest.unstable_mockModule('node:timers', () => ({
  setTimeout: (callback: () => void, ms: number) => setTimeout(callback, ms),
  clearTimeout: (handle: NodeJS.Timeout) => clearTimeout(handle),
}));
const { SystemClock } = await import('../../../lib/support/timing/clock.js');

describe('a SystemClock timer that is longer than the maximum delay of setTimeout', () => {
  afterEach(() => void jest.useRealTimers());

  it('does not fire immediately, as a plain setTimeout would', async () => {
    const ring = jest.fn();
    const cancel = new SystemClock().timer(LONGEST_TIMEOUT_MS + 5_000, ring);
    // Node rings a timeout that overflows after 1 ms, which is before this one.
    await new Promise((resolve) => setTimeout(resolve, 10));
    cancel();
    expect(ring).not.toHaveBeenCalled();
  });

  it('fires once, exactly when its time is up', () => {
    jest.useFakeTimers();
    const ring = jest.fn();
    new SystemClock().timer(2 * LONGEST_TIMEOUT_MS + 5_000, ring);
    jest.advanceTimersByTime(2 * LONGEST_TIMEOUT_MS + 4_999);
    expect(ring).not.toHaveBeenCalled();
    jest.advanceTimersByTime(1);
    expect(ring).toHaveBeenCalledTimes(1);
    expect(jest.getTimerCount()).toBe(0);
  });

  it('can be canceled after its first timeout has passed', () => {
    jest.useFakeTimers();
    const ring = jest.fn();
    const cancel = new SystemClock().timer(LONGEST_TIMEOUT_MS + 5_000, ring);
    jest.advanceTimersByTime(LONGEST_TIMEOUT_MS + 1_000);
    cancel();
    jest.runAllTimers();
    expect(ring).not.toHaveBeenCalled();
  });
});
