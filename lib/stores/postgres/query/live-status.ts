/**
 * The status that people see of a live job. A job with limits is stored as waiting from its enqueue on, so that no plain claim takes it;
 * but until it is due it shows, and is found, as `pending`. A job that has left at a wait is stored like one that is due later; until a
 * signal, a batch or its timer makes it due it shows as `waiting`.
 */
import { LIVE_STATUSES } from '../../../jobs/job-status.js';
import { STATUS } from '../job-codes.js';

/** The store's time for a question; `offset` is a parameter. Unlike `storeClock` it is the same for all rows, and can bound an index scan. */
export const askedAt = (offset: string): string =>
  `(statement_timestamp() + ${offset}::float8 * interval '1 millisecond')`;

/** The live job `j` has left at a wait that has not ended, and is not paused. Never null. */
export const isAtWait = (j: string, now: string): string =>
  `(${j}.waits is true and ${j}.status in (${STATUS.pending}, ${STATUS.waiting}) and ${j}.scheduled_at > ${now})`;

/** Of a row `j` that is stored as waiting: no limit holds it back yet. Never null. */
const awaitsItsTime = (j: string, now: string): string =>
  `(${j}.line is not null and ${j}.scheduled_at > ${now})`;

/** The live job `j` waits for a limit. */
export const isWaiting = (j: string, now: string): string =>
  `(${j}.status = ${STATUS.waiting} and not ${awaitsItsTime(j, now)})`;

const NAMES = `(array[${LIVE_STATUSES.map((status) => `'${status}'`).join(', ')}])`;

/** The status of the live job `j`, as text. */
export const liveStatus = (j: string, now: string): string =>
  `case when ${isAtWait(j, now)} then 'waiting' when ${j}.status = ${STATUS.waiting} and ${awaitsItsTime(j, now)} then 'pending'
        else ${NAMES}[${j}.status + 1] end`;

/** The status of the row `v` of the view `jobs`, which knows neither lines nor the store's clock. */
export const viewStatus = (schema: string, v: string, now: string): string =>
  `case when ${v}.status = 'waiting' or (${v}.status = 'pending' and ${v}.executions > 0 and ${v}.scheduled_at > ${now})
        then (select ${liveStatus('w', now)} from ${schema}.job w where w.id = ${v}.id) else ${v}.status end`;
