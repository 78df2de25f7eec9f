import { realTime } from '../../timing/clock.js';
import { listedDelayMs, retry } from '../../timing/retry.js';
import { faultKindOf, type StoreFaultKind } from '../store-fault.js';

/** Waits between the attempts, in milliseconds, before the jitter. */
const RETRY_DELAYS_MS = [20, 200];

/** What waited this long already (a lock timeout, a connect timeout) is not tried again: the caller has other things to do. */
const PATIENCE_MS = 1_500;

/** Also after a lost reply: whoever took, renewed or released a lease may do so again. */
const PASSING: ReadonlySet<StoreFaultKind> = new Set(['rolled_back', 'unavailable', 'unknown']);

/** Runs one statement about a lease, through faults that pass. Rejects with the last one. */
export function retriedLease<T>(work: () => Promise<T>, random: () => number = Math.random): Promise<T> {
  const startedMs = realTime.monotonicMs();
  return retry(work, {
    clock: realTime,
    delayMs: (error, failures) => {
      const spent = realTime.monotonicMs() - startedMs > PATIENCE_MS;
      if (spent || !PASSING.has(faultKindOf(error))) return undefined;
      return listedDelayMs(RETRY_DELAYS_MS, failures, random);
    },
  });
}
