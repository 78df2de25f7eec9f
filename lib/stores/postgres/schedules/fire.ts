/**
 * Fires due schedules for the PostgreSQL schedule store. One statement writes the occurrences, their jobs and the next
 * due time, so an occurrence can never become two jobs.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import {
  type Firing,
  type FiringOutcome,
  MAX_WAITING_OCCURRENCES,
} from '../../../store/schedules/schedule-store.js';
import { inHalves, mayBeOneRow } from '../../../store/faults/store-fault.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { type PostgresSession, retryOnRollback } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { hasLiveJob, isSwitchedOff, MAKES_JOBS } from '../sql/next-due.js';
import {
  dateOf,
  decodeFiredJob,
  decodeHeld,
  isKeyRace,
  keyHeldBy,
  occurrenceJobs,
  SELECT_JOBS,
  selectOther,
} from './occurrence-jobs.js';

/**
 * Fires schedules. `$1` is the clock offset, and `$2` holds the firings as JSON, sorted by id.
 *
 * - `seen` reads the schedules and their live jobs from the statement's snapshot, without a lock.
 * - `locked` locks those schedules, and skips the rows that another session has locked. It also skips a schedule whose
 *   `job_seq` or `revision` has changed since the snapshot, because the snapshot would not show the job from that
 *   change.
 * - A job is created only if the row of its occurrence is new. So one due time never gets two jobs, even if the caller
 *   is out of date.
 * - If the schedule's priority is disabled in its lane, all occurrences are skipped, and the result gives that reason.
 * - Occurrences are also skipped while an unrelated job holds the schedule's business key.
 * - Only the first run of a firing can find the schedule idle. For later runs, the first run makes the schedule busy.
 * - Rows are looked up by subqueries with a limit, or by `any (array[…])` as in settle.ts. Both forms fix the join
 *   order. Otherwise a plan that was made for an empty table would scan all schedules for each firing.
 */
export const fire: MakeStatement = (schema) => ({
  name: 'ratchet-schedules-fire',
  text: `
with clock as materialized (select ${storeClock('$1')} as now),
seen as materialized (
  select f.*, s.job_seq, s.off, s.held_by, ${hasLiveJob(schema, 'f.id')} as live,
         (select count(*) from (
            select from ${schema}.occurrence o where o.schedule_id = f.id and o.outcome = 'waiting' limit ${String(MAX_WAITING_OCCURRENCES)}
          ) w) as waiting
    from json_to_recordset($2::json) as f (id text, revision bigint, next_at timestamptz, advance_to timestamptz, untold bigint,
         runs json, missed json)
   cross join lateral (
     select s.job_seq, ${isSwitchedOff(schema)} as off, ${keyHeldBy(schema)} as held_by
       from ${schema}.schedule s
      where s.id = f.id and s.revision = f.revision and date_trunc('milliseconds', s.next_at) = f.next_at and ${MAKES_JOBS} limit 1
   ) s
),
locked as materialized (
  select n.* from seen n join ${schema}.schedule s on s.id = any (array[n.id])
   where s.revision = n.revision and s.job_seq = n.job_seq
     for update of s skip locked
),
made as (
  insert into ${schema}.occurrence (schedule_id, due_at, through_at, count, outcome, missed, delay_ms, job_id, held_by, decided_at)
  select x.id, x.at, x.through, x.count, x.outcome, x.missed, x.delay_ms, case when x.outcome <> 'skipped' then x.job_id end,
         case when x.outcome = 'skipped' then x.held_by end, c.now
    from clock c cross join (
      select l.id, r.at, r.at as through, 1 as count, r.missed, r.delay_ms, r.job_id, case when not l.off then l.held_by end as held_by,
             case when l.off or (l.held_by is not null and r.if_busy <> 'run') then 'skipped'
                  when r.if_busy = 'run' or (r.place = 1 and not l.live and l.waiting = 0) then 'enqueued'
                  when r.if_busy = 'wait' and l.waiting + r.waits <= ${String(MAX_WAITING_OCCURRENCES)} then 'waiting'
                  when r.if_busy = 'follow' and r.place > 1 and not l.live and l.waiting = 0 then 'waiting'
                  else 'skipped' end as outcome
        from locked l
       cross join lateral json_to_recordset(l.runs) as r (at timestamptz, job_id uuid, delay_ms bigint, missed bigint, if_busy text,
             place integer, waits integer)
      union all
      select l.id, m.at, m.through, m.count, 0, 0, null, null, 'missed'
        from locked l cross join lateral json_to_recordset(l.missed) as m (at timestamptz, through timestamptz, count bigint)
    ) x
  on conflict do nothing
  returning schedule_id, due_at, outcome, job_id, missed, delay_ms, held_by
),${occurrenceJobs(
    schema,
    `select m.schedule_id, m.due_at, m.job_id, m.missed, m.delay_ms, null::jsonb as payload,
            null::text[] as tags, null::jsonb as extras, null::jsonb as key_orders,
            lag(m.due_at) over (partition by m.schedule_id order by m.due_at) as previous
       from made m where m.outcome = 'enqueued'`,
  )},
turned as materialized (
  select x.id, max(x.advance_to) as advance_to, max(x.newest) as newest, sum(x.untold) as untold, bool_or(x.told) as told
    from (
      select l.id, l.advance_to, null::timestamptz as newest, l.untold, false as told from locked l
      union all
      select m.schedule_id, null, case m.outcome when 'enqueued' then m.due_at end, 0, true
        from made m where m.outcome in ('enqueued', 'waiting')
    ) x group by x.id
),
advanced as (
  update ${schema}.schedule s
     set next_at = t.advance_to, last_at = greatest(s.last_at, t.newest), job_seq = s.job_seq + 1,
         untold = case when t.told then 0 else s.untold + t.untold end
    from turned t where s.id = any (array[t.id])
)
${SELECT_JOBS}
union all ${selectOther("case when l.off then 'off' else 'fired' end", 'l.id')} from locked l
union all ${selectOther('m.outcome', 'm.schedule_id', 'm.due_at', 'm.held_by')} from made m where m.outcome in ('skipped', 'waiting')`,
});

/**
 * Builds the parameters for firing schedules. The schedules are sorted by id, because all statements must lock them in
 * the same order.
 */
export function fireParameters(firings: readonly Firing[], offsetMs: number): unknown[] {
  const inOrder = [...firings].sort((a, b) => (a.id < b.id ? -1 : 1));
  return [offsetMs, jsonText(inOrder.map(firingRow))];
}

function firingRow({ id, revision, nextAt, advanceTo, runs, missed }: Firing): object {
  let waits = 0;
  return {
    id,
    revision,
    next_at: nextAt,
    advance_to: advanceTo,
    untold: missed.reduce((sum, { count }) => sum + count, 0),
    runs: runs.map(({ at, jobId, delayMs, ifBusy, missed: untold }, index) => ({
      at,
      job_id: jobId,
      delay_ms: Math.round(delayMs),
      missed: untold,
      if_busy: ifBusy,
      place: index + 1,
      waits: ifBusy === 'wait' ? (waits += 1) : waits,
    })),
    missed: missed.map(({ from, to, count }) => ({ at: from, through: to, count })),
  };
}

/** Returns one outcome for each of `firings`, in the same order. */
function decodeFired(firings: readonly Firing[], rows: readonly Row[]): FiringOutcome[] {
  const jobs = Map.groupBy(
    rows.filter(({ tag }) => tag === 'job').map(decodeFiredJob),
    (job) => job.scheduleId,
  );
  const others = Map.groupBy(
    rows.filter(({ tag }) => tag !== 'job'),
    ({ id }) => id,
  );
  return firings.map(({ id }) => {
    const own = others.get(id);
    if (!own) return { id, outcome: 'superseded' };
    const datesOf = (wanted: string): Date[] =>
      own.filter((row) => row['tag'] === wanted && !decodeHeld(row)).map(dateOf);
    const fired = {
      id,
      outcome: 'fired' as const,
      jobs: (jobs.get(id) ?? []).sort((a, b) => a.at.getTime() - b.at.getTime()),
      skipped: datesOf('skipped'),
      waiting: datesOf('waiting'),
    };
    const held = own.flatMap((row) => decodeHeld(row) ?? []);
    if (held.length > 0) return { ...fired, held };
    return own.some(({ tag }) => tag === 'off') ? { ...fired, skipped: [], refused: fired.skipped } : fired;
  });
}

/** The maximum number of schedule runs (occurrences) that one statement writes, unless a single schedule has more. */
const MAX_OCCURRENCES = 2_000;

/**
 * Fires schedules in as few statements as possible. If one row makes a statement fail, the list is halved until that
 * row is alone. So a bad schedule only delays the others by a few milliseconds. A schedule stays due if another
 * transaction is taking its business key at this moment.
 *
 * If the database becomes unavailable after some firings were committed, the remaining firings get the outcome
 * `failed`. Throwing would hide the committed firings from the caller.
 */
export async function fireSchedules(
  session: PostgresSession,
  firings: readonly Firing[],
): Promise<readonly FiringOutcome[]> {
  const outcomes = new Map<Firing, FiringOutcome>();
  const first = new Map(firings.map((firing) => [firing.id, firing] as const).reverse());
  const occurrencesOf = ({ runs, missed }: Firing): number => runs.length + missed.length;
  const parts = splitBySize([...first.values()].reverse(), occurrencesOf, MAX_OCCURRENCES);
  const fail = (firing: Firing, error: unknown): void => {
    if (!isKeyRace(error)) outcomes.set(firing, { id: firing.id, outcome: 'failed', error });
  };
  const isOfOne = (error: unknown): boolean => isKeyRace(error) || mayBeOneRow(error);
  const firePart = async (part: readonly Firing[]): Promise<void> => {
    try {
      const rows = await retryOnRollback(() => session.service(fire, fireParameters(part, session.offsetMs)));
      const fired = decodeFired(part, rows);
      part.forEach((firing, index) => outcomes.set(firing, fired[index] as FiringOutcome));
    } catch (error) {
      if (isOfOne(error) || ![...outcomes.values()].some(({ outcome }) => outcome === 'fired')) throw error;
      for (const firing of part) fail(firing, error);
    }
  };
  for (const part of parts) await inHalves(part, firePart, fail, isOfOne);
  return firings.map((firing) => outcomes.get(firing) ?? { id: firing.id, outcome: 'superseded' });
}
