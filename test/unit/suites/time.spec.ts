import { beforeAll, describe, expect, it } from '@jest/globals';
import { isVirtualTime, nowMs, sleep, tookMs, useRealTime, useVirtualTime } from '../../support/time.js';
import { until } from '../../support/until.js';

const START_MS = Date.UTC(2030, 0, 1);

describe('a test on virtual time', () => {
  useVirtualTime();

  it.each([1, 2])('starts at the same date as every other test (%i)', async () => {
    expect([isVirtualTime(), nowMs()]).toEqual([true, START_MS]);
    await sleep(20_000);
    expect(nowMs()).toBe(START_MS + 20_000);
  });

  it.failing('fails when it waits longer than the usual timeout', () => sleep(31_000));

  it('can wait for a day if its timeout allows that', async () => {
    expect(await tookMs(sleep(86_400_000))).toBeCloseTo(86_400_000);
  }, 86_401_000);

  it('is told which condition never came true', async () => {
    await expect(until(() => nowMs() < 0)).rejects.toThrow(/never came true.* < 0/);
  });

  it('can abort a sleep', async () => {
    const controller = new AbortController();
    const sleeping = sleep(10_000, { signal: controller.signal });
    controller.abort(new Error('enough'));
    await expect(sleeping).rejects.toThrow('enough');
  });

  describe('after a beforeAll', () => {
    beforeAll(() => sleep(5_000));

    it('continues the time of that hook', () => {
      expect(nowMs()).toBe(START_MS + 5_000);
    });
  });

  describe('with useRealTime', () => {
    useRealTime();

    it('runs on the time of the system', () => {
      const beforeMs = Date.now();
      expect(isVirtualTime()).toBe(false);
      expect(nowMs()).toBeGreaterThanOrEqual(beforeMs);
      expect(nowMs()).toBeLessThanOrEqual(Date.now());
    });
  });
});

it('a test outside test/behaviour runs on real time by default', () => {
  expect(isVirtualTime()).toBe(false);
});
