import { realTime } from '../../timing/clock.js';
import { listedDelayMs, retry } from '../../timing/retry.js';
import { faultKindOf } from '../store-fault.js';

/** Waits between the attempts, in milliseconds, before the jitter. */
const RETRY_DELAYS_MS = [5, 20, 80, 200];

/** Runs a statement again that was rolled back for certain: a deadlock, a conflict of serialization. Rejects with the last one. */
export function retriedRollback<T>(work: () => Promise<T>): Promise<T> {
  return retry(work, {
    clock: realTime,
    delayMs: (error, failures) =>
      faultKindOf(error) === 'rolled_back' ? listedDelayMs(RETRY_DELAYS_MS, failures) : undefined,
  });
}
