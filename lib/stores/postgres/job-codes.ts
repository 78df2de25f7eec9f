/**
 * Names the numeric codes in the columns of the table `job`, for all SQL of the PostgreSQL store. The codes are stored
 * in rows, and appear in migrations and indexes, so they must never change.
 */
import type { LiveJobStatus } from '../../jobs/job-status.js';
import type { LimitOrder } from '../../jobs/limits.js';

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

/** The values of the column `line_order`. Each number is the index of that order in `LINE_ORDERS`. */
export const LINE_ORDER = { none: 0, kept: 1, held: 2 } satisfies Record<LimitOrder, number>;
