/** The numbers in the columns of the table `job`. They are stored, and migrations and indexes name them, so they never change. */
import type { LiveJobStatus } from '../../jobs/job-status.js';
import type { LimitOrder } from '../../jobs/limits.js';

/** The column `status`. Each number is the index in `LIVE_STATUSES`. */
export const STATUS = { pending: 0, running: 1, paused: 2, waiting: 3 } satisfies Record<
  LiveJobStatus,
  number
>;

/** The column `undo`. It is null for a job that has nothing to undo. */
export const UNDO = { owed: 1, begun: 2 };

/** The column `line_order`. Each number is the index in `LINE_ORDERS`. */
export const LINE_ORDER = { none: 0, kept: 1, held: 2 } satisfies Record<LimitOrder, number>;
