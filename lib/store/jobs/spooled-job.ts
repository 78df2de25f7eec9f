/** Declares the input of `JobRecords.restore`, and the receipt that makes a restore safe to repeat. */
import type { NewJob } from './new-job.js';

/**
 * A job from the spool. It has a `runAt`, and no business key, `debounce`, parent or batch. It is only ordered if it has an
 * `orderKey`. The store's `restore` must treat a job that was recently discarded as saved.
 */
export interface SpooledJob extends NewJob {
  /** The time of the `enqueue` call, which becomes the job's creation time unless it is in the future. */
  readonly acceptedAt: Date;
  /**
   * Tells the enqueue calls of an entry apart, if it has several. The insert of a call is atomic, so one saved job proves
   * that its call was saved, but says nothing about the other calls.
   */
  readonly call?: number;
}

/**
 * An ordinary insert writes no receipt, because that would cost a row for every job. So `restore` looks for the job itself, in
 * case its insert has committed without a reply. A job that keeps its history can be found for at least this long, which is
 * both the shortest retention and the life of a discard's note.
 */
export const MIN_TRACE_MS = 3_600_000;
/** In a spare instance, each entry is a job whose name consists of this prefix and the name of the main instance. */
export const ENTRY_JOB_PREFIX = 'ratchet.spool.';
export const RECEIPT_MS = 30 * 86_400_000;
/** A receipt is an idempotency key that consists of this prefix and the job's id. */
export const RECEIPT_PREFIX = 'ratchet:spool:';

/** True if `restore` can tell whether an insert of these jobs has committed, by their history or their idempotency keys. */
export function leavesTrace(jobs: readonly NewJob[]): boolean {
  return jobs.every(
    ({ mayDropHistory, idempotencyKey }) =>
      !mayDropHistory || (idempotencyKey?.expiresInMs ?? 0) >= MIN_TRACE_MS,
  );
}
