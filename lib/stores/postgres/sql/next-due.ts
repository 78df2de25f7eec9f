/**
 * SQL conditions and subqueries about schedules. The statements in this folder and the heartbeat statement share them.
 */
import { RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';

/**
 * SQL condition: the schedule has a live job in any status. `id` is a SQL expression for the schedule id.
 *
 * The subquery uses the index `job_recurring`. It avoids `exists`, which the planner could turn into a join or a hash
 * of all jobs.
 */
export const hasLiveJob = (schema: string, id: string): string =>
  `((select true from ${schema}.job j where j.metadata ->> '${RECURRENCE_KEYS.schedule}' = ${id} limit 1) is not null)`;

/**
 * SQL condition: the schedule `s` may create jobs, because it is not broken, dormant or removed. A paused schedule
 * qualifies too. It may still have queued runs that became due before the pause, or that were triggered manually.
 */
export const MAKES_JOBS = 's.fault is null and s.dormant_at is null and s.removed_at is null';

/** SQL condition: every node that serves the lane of the schedule `s` has disabled the schedule's priority. */
export const isSwitchedOff = (schema: string): string =>
  `exists (select from ${schema}.lane l where l.name = s.lane and l.disabled <> '{}' and s.priority = any (l.disabled))`;

/**
 * Selects the `schedule_id` of each schedule that has a queued run (a waiting occurrence) but no live job, in ascending
 * order. The query jumps from schedule to schedule in the index of queued runs, and stops as soon as the caller has
 * enough rows.
 */
export const promotableSchedules = (schema: string): string => {
  const nextWaiting = (after: string): string =>
    `(select o.schedule_id from ${schema}.occurrence o where o.outcome = 'waiting' ${after} order by o.schedule_id limit 1)`;
  return `
  with recursive waits as (
    ${nextWaiting('')}
    union all
    select ${nextWaiting('and o.schedule_id > w.schedule_id')} from waits w where w.schedule_id is not null
  )
  select w.schedule_id
    from waits w cross join lateral (select from ${schema}.schedule s where s.id = w.schedule_id and ${MAKES_JOBS} limit 1) s
   where not ${hasLiveJob(schema, 'w.schedule_id')}`;
};

/**
 * SQL for the milliseconds from `now` until the next schedule is due. The value is rounded up, so that a timer does not
 * fire early.
 */
export const nextDueInMs = (schema: string, now: string, condition = 'true'): string => `
  (select ceil(greatest(0, extract(epoch from s.next_at - ${now}) * 1000)) from ${schema}.schedule s
    where s.next_at is not null and ${condition} order by s.next_at, s.id limit 1)`;
