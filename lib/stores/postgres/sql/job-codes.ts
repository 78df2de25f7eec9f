/**
 * Names the numeric codes in the columns of the table `job`, and the conditions on them, for all SQL of the
 * PostgreSQL store. The codes are stored in rows, and appear in migrations and indexes, so they must never change.
 */
import type { LiveJobStatus } from '../../../jobs/job-status.js';
import type { LimitOrder } from '../../../jobs/definition/limits.js';

/** The values of the column `status`. Each number is the index of that status in `LIVE_STATUSES`. */
export const STATUS = { pending: 0, running: 1, paused: 2, waiting: 3 } satisfies Record<
  LiveJobStatus,
  number
>;

/**
 * The values of the column `undo`. `owed` means that the job has steps to compensate if it fails or is canceled.
 * `begun` means that the compensations have started. The column is null if there is nothing to compensate.
 */
export const UNDO = { owed: 1, begun: 2 };

/** The values of the column `line_order`. Each number is the index of that order in `QUEUE_ORDERS`. */
export const QUEUE_ORDER = { none: 0, kept: 1, held: 2 } satisfies Record<LimitOrder, number>;

/**
 * A SQL condition for pending jobs, on the alias `j`. This condition and the three below it each match one partial
 * index, whose first column is the lane. Pending jobs that have crashed repeatedly are matched by `SUSPECT` instead.
 */
export const PENDING = `j.status = ${STATUS.pending} and j.crashes < 2`;

export const SUSPECT = `j.status = ${STATUS.pending} and j.crashes >= 2`;

export const PAUSED = `j.status = ${STATUS.paused}`;

/**
 * Matches the jobs with limits, whether or not they are due. Their index has the same columns as the index for
 * `PENDING`.
 */
export const WAITING = `j.status = ${STATUS.waiting}`;

/**
 * The due time of a suspended job that waits without a timeout, for example for a signal. A JavaScript `Date` cannot
 * represent `infinity`, so a date in the far future is used instead.
 */
export const NEVER_DUE = `'9999-01-01Z'`;

/**
 * The values of the column `inbox.state`. The job of a `new` signal has yet to be woken. A signal that is set `aside`
 * starts no job, and waits for the next job of its key.
 */
export const INBOX = { new: 0, known: 1, aside: 2, read: 3 } as const;
