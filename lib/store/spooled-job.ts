/** Declares the input of `JobRecords.restore`, and the receipt that makes a restore safe to repeat. */
import type { NewJob } from './new-job.js';

/** A job from the spool. It has a `runAt`, and no business key, `debounce`, ordered limit, parent or batch. */
export interface SpooledJob extends NewJob {
  /** The time of the `enqueue` call, which becomes the job's creation time unless it is in the future. */
  readonly acceptedAt: Date;
}

export const RECEIPT_MS = 30 * 86_400_000;
/** A receipt is an idempotency key that consists of this prefix and the job's id. */
export const RECEIPT_PREFIX = 'ratchet:spool:';
