/**
 * SQL fragments that read the state of limits, for listings, statistics and explanations. No fragment writes anything.
 * In the SQL, a `line` is the queue of jobs that wait for the same permits. A `turn` names a permit: the limit's name,
 * a tab, and a key.
 */
import type { ShownBudget } from '../../../store/limits/budget-use.js';
import { usedCost } from '../../../store/rules/budgets.js';
import {
  breakerPermitOf,
  hasActiveTrial,
  blocksKeyQueue,
  isForDebounce,
  keptPermits,
  positionOf,
  isInKeyQueue,
} from './permit-sql.js';
import { STATUS } from './job-codes.js';

export const limitOfPermit = (permit: string): string => `split_part(${permit}, E'\\t', 1)`;

/**
 * Returns SQL for the name of the permit that all jobs of a limit share. It is the limit's name and a tab, with no key
 * after it.
 */
export const sharedPermit = (name: string): string => `(${name} || E'\\t')`;

/** Returns SQL for a number that was set for the key of the permit `permit`, or null. */
export const ofKey = (
  schema: string,
  permit: string,
  column: 'concurrency' | 'rate_max' | 'rate_ms',
): string => `(select own.${column} from ${schema}.limit_key own where own.turn = ${permit})`;

/**
 * Returns SQL for the effective concurrency of the row `r` of `limit_rule`. A value that was set at run time overrides
 * the value that the code declares.
 */
export const concurrencyOf = (r: string): string =>
  `coalesce(${r}.concurrency, (${r}.declared ->> 'concurrency')::int)`;
export const rateMaxOf = (r: string): string =>
  `coalesce(${r}.rate_max, (${r}.declared #>> '{rateLimit,max}')::int)`;
export const rateMsOf = (r: string): string =>
  `coalesce(${r}.rate_ms, (${r}.declared #>> '{rateLimit,durationMs}')::float8)`;

/** Returns SQL for the effective concurrency of the permit `permit`, whose limit has the row `r` of `limit_rule`. */
export const concurrencyOfKey = (schema: string, r: string, permit: string): string =>
  `case when ${isForDebounce(permit)} then 1 else coalesce(${ofKey(schema, permit, 'concurrency')}, ${concurrencyOf(r)}) end`;

/**
 * Returns SQL for the name under which a job's limit key is put on hold. That is the name of the job's permit for the
 * rate limit. If all jobs share one rate limit, the name of its concurrency permit is used instead.
 */
export const holdPermitOf = (permit: string, ratePermit: string): string =>
  `case when right(${ratePermit}, 1) = E'\\t' then ${permit} else ${ratePermit} end`;

/**
 * Returns SQL for the time until which a limit key is on hold. Both a hold on the key and a hold on the whole limit
 * count. The value is null if there is no hold.
 */
export const heldUntil = (schema: string, permit: string, now: string): string => `
  (select max(h.until) from ${schema}.limit_hold h
    where h.turn = any (array[${permit}, ${sharedPermit(limitOfPermit(permit))}]) and h.until > ${now})`;

/**
 * Returns two SQL columns for one key of the limit `r`. `"heldUntil"` is when the hold on the key ends. `"nextFreeAt"`
 * is when both the hold and the rate limit allow the next job to start.
 */
export function freeTimes(
  schema: string,
  r: string,
  [permit, ratePermit]: readonly [string, string],
  now: string,
  max: string = rateMaxOf(r),
): string {
  const held = heldUntil(schema, holdPermitOf(permit, ratePermit), now);
  const rate = `coalesce(${ofKey(schema, ratePermit, 'rate_max')}, ${max}), coalesce(${ofKey(schema, ratePermit, 'rate_ms')}, ${rateMsOf(r)})`;
  return `${held} as "heldUntil",
  greatest(${held}, (select free_at from ${schema}.rate_room(${ratePermit}, ${rate}, ${now}))) as "nextFreeAt"`;
}

/** SQL condition: the rate of the row `r` of `limit_rule` has a cost. */
export const hasCostRule = (r: string): string => `${r}.declared -> 'hasCost' is not null`;

/** Returns SQL for the budget of a rate permit of the limit `r` as JSON, or null if that rate has no cost. `budgetFrom` reads the value. */
export function budgetOf(schema: string, r: string, ratePermit: string, now: string): string {
  const inMs = (time: string): string => `date_part('epoch', ${time}) * 1000`;
  return `case when ${hasCostRule(r)} then (
    select json_build_object('max', n.max, 'durationMs', n.ms, 'nowMs', ${inMs(now)},
             'entries', (select coalesce(json_agg(json_build_object('slotMs', e.slot_ms, 'atMs', ${inMs('e.at')}, 'cost', e.cost, 'unconfirmed', e.buckets)), '[]')
                           from ${schema}.limit_cost e where e.turn = ${ratePermit}),
             'waiter', (select json_build_object('jobId', w.job_id, 'cost', w.cost, 'priority', w.priority, 'sinceMs', ${inMs('w.since')})
                          from ${schema}.current_waiter(${ratePermit}, n.max, ${now}) w where w.job_id is not null))
      from (select coalesce(${ofKey(schema, ratePermit, 'rate_max')}, ${rateMaxOf(r)}) as max,
                   coalesce(${ofKey(schema, ratePermit, 'rate_ms')}, ${rateMsOf(r)}) as ms) n) end`;
}

export type StoredBudget = Omit<ShownBudget, 'used'> & { readonly nowMs: number };

export function budgetFrom({ nowMs, ...budget }: StoredBudget): ShownBudget {
  return { ...budget, used: usedCost(budget.entries, budget.durationMs, nowMs) };
}

/** Returns SQL for the scope of the breaker that the row `r` of `limit_rule` declares, or null. */
export const breakerScopeOf = (r: string): string => `(${r}.declared #>> '{breaker,scope}')`;

/**
 * Returns a query for the open breaker that applies to a job's permit, with the columns `key` and `"trialId"`. The query
 * has no row if the breaker is closed.
 */
export const openBreakerOf = (
  schema: string,
  scope: string,
  [permit, ratePermit]: readonly [string, string],
  now: string,
): string => `
  select substr(b.turn, strpos(b.turn, E'\\t') + 1) as key, case when ${hasActiveTrial('b', now)} then b.trial_job end as "trialId"
    from ${schema}.limit_breaker b where b.is_open and b.turn = ${breakerPermitOf(scope, permit, ratePermit)}`;

/**
 * Returns a query for the first jobs in one queue (`line`) of jobs that wait for the same permits. It reads up to
 * `maxJobs` jobs from the index. `where` can refer to a job as `q`.
 */
export const frontOf = (
  schema: string,
  queueId: string,
  maxJobs: string | number,
  where = 'true',
): string => `
  select q.id, q.status, q.line, q.scheduled_at, q.turns, q.rate_turns, ${positionOf('q')} as place from ${schema}.job q
   where q.line = ${queueId} and ${isInKeyQueue('q')} and ${where} order by q.line, ${positionOf('q')}, q.id limit ${maxJobs}`;

/**
 * Returns SQL for the id of the job that blocks an ordered queue, or null. That is a job that failed under
 * `onFailure: 'hold'`, or else the first job of the queue if it is paused.
 */
export const blockerOf = (schema: string, queueId: string): string => `coalesce(
  (select d.id from ${schema}.dead_letter d where d.line = ${queueId} and ${blocksKeyQueue('d')} order by d.line limit 1),
  (select f.id from (${frontOf(schema, queueId, 1)}) f where f.status = ${STATUS.paused}))`;

/**
 * Returns a query for the jobs that hold permits, with the columns `(id, turns, rate_turns, kept_until)`. The result is
 * small, because its size is bounded by the capacity of the nodes. `kept_until` is set for a handler that keeps its
 * permits after a timeout or a cancel.
 */
export const permitHolders = (schema: string, now: string): string => `
  (select j.id, j.turns, j.rate_turns, null::timestamptz as kept_until from ${schema}.job j
    where j.status = ${STATUS.running} and j.line is not null order by j.bucket)
  union all
  select k.job_id, k.turns, k.rate_turns, k.until from (${keptPermits(now, `${schema}.`)}) k`;
