import { describe, expect, it, jest } from '@jest/globals';
import { LocalSteps } from '../../../lib/worker/limits/local-steps.js';
import { monotonicMs, sleep, useVirtualTime } from '../../support/time.js';
import { testLogger } from '../../support/test-logger.js';

const HOLD_MS = 30_000;
const HOUR_MS = 3_600_000;

describe('a step that has closed a circuit breaker', () => {
  useVirtualTime();

  function closeWithReserve(failedBefore: string[] = []) {
    const warn = jest.fn();
    const steps = new LocalSteps(testLogger({ warn }));
    const order = { jobName: 'order', breakers: [{ limit: 'api', key: 'a' }], beganMs: monotonicMs() };
    steps.failed(order, failedBefore);
    steps.closed(order, ['reserve'], HOLD_MS);
    return {
      warn,
      closeAgain: () => steps.closed(order, ['reserve'], HOLD_MS),
      failOtherJob: (key: string) =>
        steps.failed({ jobName: 'mail', breakers: [{ limit: 'api', key }], beganMs: monotonicMs() }, []),
      fail: (step: string, beganMs = monotonicMs()) => steps.failed({ ...order, beganMs }, [step]),
      isDoubted: (step: string) => steps.mayBeLocal('order', step, HOLD_MS),
    };
  }

  it('is judged only by an execution that began after the breaker had closed', () => {
    const { warn, fail, isDoubted } = closeWithReserve();
    fail('charge', monotonicMs() - 1_000);
    expect([isDoubted('reserve'), warn.mock.calls.length]).toEqual([false, 0]);
    fail('charge');
    expect([isDoubted('reserve'), warn.mock.calls.length]).toEqual([true, 1]);
  });

  it('is disproved by a job of another name only under the same breaker', () => {
    const { failOtherJob, isDoubted } = closeWithReserve();
    failOtherJob('b');
    expect(isDoubted('reserve')).toBe(false);
    failOtherJob('a');
    expect(isDoubted('reserve')).toBe(true);
  });

  it('is disproved by jobs of another name only at its second mistake, if the step has failed before', () => {
    const { warn, closeAgain, failOtherJob, isDoubted } = closeWithReserve(['reserve']);
    failOtherJob('a');
    failOtherJob('a');
    expect([isDoubted('reserve'), warn.mock.calls.length]).toEqual([false, 0]);
    closeAgain();
    failOtherJob('a');
    expect([isDoubted('reserve'), warn.mock.calls.length]).toEqual([true, 1]);
  });

  it(
    'counts again after an hour plus the hold without a failure',
    async () => {
      const { fail, isDoubted } = closeWithReserve();
      fail('charge');
      await sleep(HOUR_MS);
      expect(isDoubted('reserve')).toBe(true);
      await sleep(HOLD_MS + 1);
      expect(isDoubted('reserve')).toBe(false);
    },
    2 * HOUR_MS,
  );

  it('leaves the decision to the 100 steps that have failed last, once it is disproved', () => {
    const { fail, isDoubted } = closeWithReserve();
    for (let no = 0; no <= 100; no += 1) fail(`charge ${no}`);
    expect(['charge 0', 'charge 1', 'charge 100'].map(isDoubted)).toEqual([true, false, false]);
  });
});
