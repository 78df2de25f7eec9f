/**
 * Turns the queued runs of schedules (waiting occurrences) into jobs. When a schedule has no live job any more, its
 * oldest queued run becomes a job. The PostgreSQL schedule store calls this file.
 */
import { describeError } from '../../../errors/describe-error.js';
import { brokenScheduleLine } from '../../../store/rules/occurrences.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import {
  type FiredJob,
  MAX_WAITING_OCCURRENCES,
  type OnHeld,
} from '../../../store/schedules/schedule-store.js';
import { faultKindOf, mayBeOneRow } from '../../../store/faults/store-fault.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { type PostgresSession, retryOnRollback } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { promotableSchedules } from '../sql/next-due.js';
import {
  decodeFiredJob,
  decodeHeld,
  isKeyRace,
  keyHeldBy,
  occurrenceJobs,
  SELECT_JOBS,
  selectOther,
} from './occurrence-jobs.js';
import { markParameters, markSchedule } from './write.js';

/**
 * Selects up to `$1` schedules whose previous job has ended, and whose next run is queued and could become a job now.
 */
const selectPromotable: MakeStatement = (schema) => ({
  text: `
select s.id, s.revision::text as revision from (${promotableSchedules(schema)} limit $1::int) p
  join ${schema}.schedule s on s.id = any (array[p.schedule_id])`,
});

/**
 * Turns the oldest waiting occurrence into a job, for each schedule without a live job. If an unrelated job holds the
 * schedule's business key, all waiting occurrences of the schedule are skipped instead.
 *
 * A schedule is left out if another session has locked its row, or has changed the row since the snapshot. The result
 * then contains a row with the tag `held`, so that the caller tries again.
 *
 * Parameters: `$1` clock offset, `$2` maximum number of schedules, `$3` schedule ids to restrict the statement to, or
 * null.
 */
export const promote: MakeStatement = (schema) => ({
  name: 'ratchet-schedules-promote',
  text: `
with clock as materialized (select ${storeClock('$1')} as now),
seen as materialized (
  select s.id, s.revision, s.job_seq, ${keyHeldBy(schema)} as held_by, s.extras ->> 'tenant' as tenant
    from (select p.schedule_id from (${promotableSchedules(schema)}) p
           where $3::text[] is null or p.schedule_id = any ($3::text[]) limit $2::int) p
   cross join lateral (select * from ${schema}.schedule where id = p.schedule_id limit 1) s
),
locked as materialized (
  select n.id, n.tenant, n.held_by from seen n join ${schema}.schedule s on s.id = any (array[n.id])
   where s.revision = n.revision and s.job_seq = n.job_seq
     for update of s skip locked
),
oldest as materialized (
  select l.id, o.due_at from locked l cross join lateral (
    select due_at from ${schema}.occurrence where schedule_id = l.id and outcome = 'waiting' order by due_at limit 1
  ) o where l.held_by is null
),
kept_off as materialized (
  select l.id, l.tenant, l.held_by, o.due_at from locked l cross join lateral (
    select due_at from ${schema}.occurrence where schedule_id = l.id and outcome = 'waiting' order by due_at limit ${String(MAX_WAITING_OCCURRENCES)}
  ) o where l.held_by is not null
),
skipped as (
  update ${schema}.occurrence o set outcome = 'skipped', held_by = x.held_by, job_id = null, payload = null, decided_at = c.now
    from kept_off x cross join clock c where o.schedule_id = any (array[x.id]) and o.due_at = any (array[x.due_at])
  returning o.schedule_id, o.due_at, o.held_by, o.missed, x.tenant
),
made as (
  update ${schema}.occurrence o set outcome = 'enqueued', decided_at = c.now
    from oldest x cross join clock c where o.schedule_id = x.id and o.due_at = x.due_at
  returning o.schedule_id, o.due_at, o.job_id, o.missed, o.delay_ms, o.payload, o.tags, o.extras, o.key_orders
),${occurrenceJobs(schema, 'select m.*, null::timestamptz as previous from made m')},
advanced as (
  update ${schema}.schedule s set last_at = greatest(s.last_at, m.due_at), job_seq = s.job_seq + 1, untold = s.untold + m.untold
    from (
      select schedule_id, due_at, 0 as untold from made
      union all select schedule_id, null, sum(missed) from skipped group by schedule_id
    ) m where s.id = any (array[m.schedule_id])
)
${SELECT_JOBS}
union all ${selectOther("'skipped'", 'k.schedule_id', 'k.due_at', 'k.held_by', 'k.tenant')} from skipped k
union all ${selectOther("'held'", 'null')} where (select count(*) from locked) < (select count(*) from seen)`,
});

/**
 * The delays before each retry while a schedule is locked. The lock is usually held by a node that is firing the
 * schedule, which takes some tens of milliseconds. A schedule that is still locked after the last retry is left for the
 * next call.
 */
const RETRY_DELAYS_MS = [20, 80, 200];
/**
 * The maximum number of broken schedules that one call logs. More lines would be noise, and users can see each
 * schedule's error (`fault`) when they list the schedules.
 */
const MAX_LOG_LINES = 5;

/**
 * Turns the queued runs of schedules into jobs. If the database rejects the data of such a job, the schedule is marked
 * as broken. Otherwise the insert would be retried for ever, and the user would never see the problem.
 */
export class Promotion {
  readonly #logger = loggerOf('RatchetStore');

  constructor(private readonly session: PostgresSession) {}

  async promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]> {
    const jobs: FiredJob[] = [];
    for (let attempt = 0; ; attempt += 1) {
      const { promoted, held } = await this.#send(limit - jobs.length, null, onHeld);
      jobs.push(...promoted);
      const waitMs = RETRY_DELAYS_MS[attempt];
      if (!held || waitMs === undefined || jobs.length >= limit) return jobs;
      await sleep(realTime, waitMs);
    }
  }

  async #send(
    limit: number,
    only: readonly string[] | null,
    onHeld: OnHeld | undefined,
  ): Promise<{ readonly promoted: readonly FiredJob[]; readonly held: boolean }> {
    const { session } = this;
    try {
      const rows = await retryOnRollback(() => session.service(promote, [session.offsetMs, limit, only]));
      for (const skipped of rows.flatMap((row) => decodeHeld(row) ?? [])) onHeld?.(skipped);
      return {
        promoted: rows.filter((row) => row['tag'] === 'job').map(decodeFiredJob),
        held: rows.some((row) => row['tag'] === 'held'),
      };
    } catch (error) {
      if (only || !(mayBeOneRow(error) || isKeyRace(error))) throw error;
      return { promoted: await this.#oneByOne(limit, onHeld), held: false };
    }
  }

  async #oneByOne(limit: number, onHeld: OnHeld | undefined): Promise<FiredJob[]> {
    const { session } = this;
    const jobs: FiredJob[] = [];
    let broken = 0;
    const refusals: unknown[] = [];
    for (const row of await session.service(selectPromotable, [limit])) {
      const id = row['id'] as string;
      try {
        jobs.push(...(await this.#send(1, [id], onHeld)).promoted);
      } catch (error) {
        if (isKeyRace(error)) continue;
        if (!mayBeOneRow(error)) return jobs;
        // Mark the schedule as broken only if the job's data is invalid (`bad_row`). Other errors may be temporary: a
        // database trigger that rejects the job now may accept it later.
        if (faultKindOf(error) !== 'bad_row') {
          refusals.push(error);
          continue;
        }
        const fault = `A waiting occurrence could not be turned into a job: ${describeError(error).message}`;
        const mark = { kind: 'broken', fault } as const;
        const marked = await session.service(
          markSchedule,
          markParameters(id, row['revision'] as string, mark, session.offsetMs),
        );
        if (marked.length > 0 && (broken += 1) <= MAX_LOG_LINES)
          this.#logger.error(brokenScheduleLine(id, fault));
      }
    }
    if (jobs.length === 0 && refusals.length > 0) throw refusals[0];
    return jobs;
  }
}
