/**
 * SQL fragments for the status that users see for a live job. All queries that show or filter by status use these
 * fragments. The shown status differs from the stored status in two cases:
 *
 * - A job with limits is stored as waiting as soon as it is enqueued, so that ordinary claims skip it. The job is shown
 *   as `pending` until it is due. A job that is only reserved for the nodes that know a feature stays `pending`.
 * - A suspended job, such as one that sleeps, is stored like a job that is due later. The job is shown as `waiting`
 *   until its signal arrives, its child jobs finish or its timer expires.
 */
import { HELD_PREFIX } from '../../../errors/step-errors.js';
import { LIVE_STATUSES } from '../../../jobs/job-status.js';
import { STATUS } from '../sql/job-codes.js';
import { isForFeature } from '../sql/permit-sql.js';

/**
 * Returns SQL for the store's time at the start of the statement. `offset` is the placeholder of the clock offset.
 * Unlike `storeClock`, the value is the same for all rows, and can therefore bound an index scan.
 */
export const askedAt = (offset: string): string =>
  `(statement_timestamp() + ${offset}::float8 * interval '1 millisecond')`;

/**
 * Returns an SQL condition that is true if the live job `j` is still waiting for a signal, a batch or a timer, and is
 * not paused. The condition is never null.
 */
export const isAtWait = (j: string, now: string): string =>
  `(${j}.waits is true and ${j}.status in (${STATUS.pending}, ${STATUS.waiting}) and ${j}.scheduled_at > ${now})`;

/**
 * Returns an SQL condition that is true if no limit is delaying the job `j`, because the job is not due yet or is only
 * reserved. Use this for a job that is stored as waiting. The condition is never null.
 */
const isFreeOfLimits = (j: string, now: string): string =>
  `(${j}.line is not null and (${j}.scheduled_at > ${now} or ${isForFeature(`${j}.turns[1]`)} is true))`;

/** Returns an SQL condition that is true if the live job `j` waits for a limit. */
export const isWaiting = (j: string, now: string): string =>
  `(${j}.status = ${STATUS.waiting} and not ${isFreeOfLimits(j, now)})`;

const NAMES = `(array[${LIVE_STATUSES.map((status) => `'${status}'`).join(', ')}])`;

/** Returns SQL for the status that users see for the live job `j`, as a string. */
export const liveStatus = (j: string, now: string): string =>
  `case when ${isAtWait(j, now)} then 'waiting' when ${j}.status = ${STATUS.waiting} and ${isFreeOfLimits(j, now)} then 'pending'
        else ${NAMES}[${j}.status + 1] end`;

/**
 * Returns SQL for the status that users see for the row `v` of the view `jobs`. The view cannot tell whether a job
 * waits for a limit, and does not know the store's clock. Where the view's status may be wrong, the status is read from
 * the table of live jobs instead.
 */
export const viewStatus = (schema: string, v: string, now: string): string =>
  `case when ${v}.status = 'waiting' or (${v}.status = 'pending' and ${v}.executions > 0 and ${v}.scheduled_at > ${now})
        then (select ${liveStatus('w', now)} from ${schema}.job w where w.id = ${v}.id) else ${v}.status end`;

/** Returns an SQL condition that is true if the live job `j` is held, like `isHeldWorkflow` in store/rules/job-state.ts. */
export const isHeldWorkflow = (j: string): string =>
  `(${j}.outage_since is not null and ${j}.status in (${STATUS.pending}, ${STATUS.waiting}) and starts_with(${j}.last_error, '${HELD_PREFIX}'))`;
