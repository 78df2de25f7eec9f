/**
 * The SQL expressions for key queues and permits that the store's statements share with the functions in ../schema/.
 * Both must agree. For example, PostgreSQL uses a partial index only if a statement repeats the index's condition.
 */
import { RATE_COST } from '../../../jobs/rules/costs.js';
import { DEBOUNCE_SUFFIX, FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import { TRIAL_REPORT_MS } from '../../../store/rules/breaker.js';
import { QUEUE_ORDER, STATUS } from './job-codes.js';

/** Sorts the live jobs `j` of a key queue, as `key_queue_position` and the index `job_line` do. */
export const positionOf = (j: string): string =>
  `(case when ${j}.line_order = ${QUEUE_ORDER.none} then ${j}.scheduled_at when ${j}.executions = 0 then greatest(${j}.scheduled_at, ${j}.created_at) else ${j}.created_at end)`;

/** SQL condition: the live job `j` waits in a key queue, or is paused and blocks that queue. See `is_in_key_queue`. */
export const isInKeyQueue = (j: string): string =>
  `${j}.line is not null and (${j}.status = ${STATUS.waiting} or (${j}.status = ${STATUS.paused} and ${j}.line_order = ${QUEUE_ORDER.held}))`;

/** SQL condition: the failed job `d` blocks its key queue. */
export const blocksKeyQueue = (d: string): string =>
  `${d}.line_order = ${QUEUE_ORDER.held} and ${d}.unblocked is null`;

/** SQL condition: the permit belongs to the limit `name`. The condition can use an index. */
export const isOfLimit = (permit: string, name: string): string =>
  `${permit} >= ${name} || E'\\t' and ${permit} < ${name} || E'\\n'`;

/** SQL condition: the permit belongs to the hidden limit of a debounced job. */
export const isForDebounce = (permit: string): string =>
  `(split_part(${permit}, E'\\t', 1) collate "C" like '%${DEBOUNCE_SUFFIX}')`;

/** SQL for the start of every permit that reserves a job for the nodes that know a feature. */
export const RESERVED_PREFIX = `E'${FEATURE_LIMIT}\\t'`;

/** SQL condition: the permit reserves a job. */
export const isForFeature = (permit: string): string => `starts_with(${permit}, ${RESERVED_PREFIX})`;

/** SQL condition: the job `j` has a rate with a cost. */
export const hasCosts = (j: string): string => `(${RESERVED_PREFIX} || '${RATE_COST}') = any (${j}.turns)`;

/** SQL for the `turn` of the breaker that applies to a job's permit. Null if `scope` is null. */
export const breakerPermitOf = (scope: string, permit: string, ratePermit: string): string =>
  `case ${scope} when 'all' then split_part(${permit}, E'\\t', 1) || E'\\t' when 'key' then ${permit} when 'rateKey' then ${ratePermit} end`;

/** SQL condition: the breaker `b` has a trial that is running, or whose report may still arrive. */
export const hasActiveTrial = (b: string, now: string): string =>
  `${b}.trial_job is not null and coalesce(${b}.trial_ended_at > ${now} - interval '${TRIAL_REPORT_MS} milliseconds', true)`;

/**
 * Selects the permits (as rows `k`) of handlers that are still running after a timeout or cancel. A permit counts only
 * while the bucket that claimed the job is in use, so the permits of a dead node become free.
 */
export const keptPermits = (now: string, schemaPrefix = ''): string => `
  select k.* from ${schemaPrefix}kept_permit k
   where k.until > ${now} and (select b.status in ('active', 'completing') from ${schemaPrefix}bucket b where b.id = k.bucket)
   order by k.job_id`;
