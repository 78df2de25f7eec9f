/** Contains what the lock stores of PostgreSQL and MongoDB share: the retries of a lease request, and the stored form of a key. */
import { createHash } from 'node:crypto';
import { realTime } from '../../support/timing/clock.js';
import { listedDelayMs, retry } from '../../support/timing/retry.js';
import { isOutage } from '../faults/store-fault.js';

/** The delays between attempts, before jitter is added. */
const RETRY_DELAYS_MS = [20, 200];

/**
 * Retries stop once all attempts together have taken this long, so that the caller is not held up further. One lock
 * timeout or connect timeout can be enough to reach this limit.
 */
const MAX_RETRY_TIME_MS = 1_500;

/** Runs a lease request, and retries it during a short outage. Rejects with the last error. */
export function withLeaseRetries<T>(work: () => Promise<T>): Promise<T> {
  const startedMs = realTime.monotonicMs();
  return retry(work, {
    clock: realTime,
    delayMs: (error, failures) => {
      const spent = realTime.monotonicMs() - startedMs > MAX_RETRY_TIME_MS;
      // A retry is safe even after a lost reply, because taking, renewing and releasing a lease are idempotent.
      if (spent || !isOutage(error)) return undefined;
      return listedDelayMs(RETRY_DELAYS_MS, failures);
    },
  });
}

/**
 * Returns the form in which a key or owner is stored. Short ASCII strings stay readable. Any other string becomes `#`
 * plus a hash, which fits into the index and into every database encoding.
 */
export function toStoredName(text: string): string {
  return /^(?!#)[ -~]{1,500}$/.test(text)
    ? text
    : `#${createHash('sha256').update(text, 'utf16le').digest('hex')}`;
}
