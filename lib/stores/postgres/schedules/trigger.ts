/**
 * Creates an occurrence on request, outside the schedule's regular times. The PostgreSQL schedule store calls this file
 * for `RecurringScheduler.trigger`.
 */
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import {
  MAX_WAITING_OCCURRENCES,
  type OccurrenceOutcome,
  type TriggerRequest,
} from '../../../store/schedules/schedule-store.js';
import { isLockTimeout, StoreError } from '../../../store/faults/store-fault.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { writeInside } from '../callers-transaction.js';
import { nodesThatDisable } from '../cluster/lanes.js';
import { ordersOfTrigger } from '../key-order/schedule-orders.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { hasLiveJob, isSwitchedOff } from '../sql/next-due.js';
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
 * A manually triggered run is due now, but two runs of a schedule cannot have the same due time. If the current
 * millisecond is taken, the following ones are tried, up to this many in total.
 */
const MAX_DUE_TIMES_TRIED = 1_000;

/**
 * Creates a manually triggered run (an occurrence) of a schedule. Its due time is the first millisecond from now that
 * no other run has. Times that a regular run could need are avoided too: those a whole number of seconds away from the
 * schedule's next due time.
 *
 * In two cases nothing is created:
 *
 * - The schedule was fired or changed while the statement waited for its lock. Only the row `seen` is returned. The
 *   caller must send the statement again, so that it sees the change.
 * - The schedule's priority is disabled in its lane. The row `off` is returned.
 *
 * Parameters: `$1` clock offset, `$2` schedule id, `$3` job id, `$4` what to do if the schedule is busy (null uses its
 * `overlap`), `$5` payload or null, `$6` the orders of the keys in the run's own values.
 */
const triggerText = (schema: string, tags: string, extras: string): string => `
with clock as materialized (
  select date_trunc('milliseconds', ${storeClock('$1')}) as now
),
seen as materialized (
  select s.id, s.revision, s.job_seq, s.lane, s.priority, ${isSwitchedOff(schema)} as off, date_trunc('milliseconds', coalesce(s.next_at, s.dormant_next_at)) as planned_at, ${hasLiveJob(schema, 's.id')} as live,
         coalesce($4::text, case s.overlap when 'allow' then 'run' when 'queue' then 'wait' else 'skip' end) as if_busy,
         ${keyHeldBy(schema)} as held_by,
         (select count(*) from (
            select from ${schema}.occurrence o where o.schedule_id = s.id and o.outcome = 'waiting' limit ${String(MAX_WAITING_OCCURRENCES)}
          ) w) as waiting
    from clock cross join ${schema}.schedule s where s.id = $2::text and s.removed_at is null
),
locked as materialized (
  select n.* from seen n join ${schema}.schedule s on s.id = n.id
   where s.revision = n.revision and s.job_seq = n.job_seq and not n.off
     for update of s
),
made as (
  insert into ${schema}.occurrence (schedule_id, due_at, through_at, outcome, triggered, job_id, payload, held_by, decided_at,
         tags, extras, key_orders)
  select x.id, x.at, x.at, x.outcome, true, case when x.outcome <> 'skipped' then $3::uuid end,
         case when x.outcome = 'waiting' then $5::jsonb end, case when x.outcome = 'skipped' then x.held_by end, x.now,
         ${tags}::text[], ${extras}::jsonb, case when x.outcome = 'waiting' then nullif($6::jsonb, '{}') end
    from (
      select l.id, free.at, c.now, l.held_by,
             case when l.held_by is not null and l.if_busy <> 'run' then 'skipped'
                  when l.if_busy = 'run' or (not l.live and l.waiting = 0) then 'enqueued'
                  when l.if_busy = 'wait' and l.waiting < ${String(MAX_WAITING_OCCURRENCES)} then 'waiting' else 'skipped' end as outcome
        from clock c cross join locked l cross join lateral (
          select c.now + k * interval '1 millisecond' as at from generate_series(0, ${String(MAX_DUE_TIMES_TRIED - 1)}) k
           where not exists (select from ${schema}.occurrence o
                              where o.schedule_id = l.id and o.due_at = c.now + k * interval '1 millisecond')
             and coalesce(mod(extract(epoch from c.now + k * interval '1 millisecond' - l.planned_at), 1) <> 0, true) limit 1
        ) free
    ) x
  on conflict do nothing
  returning schedule_id, due_at, outcome, job_id, held_by
),${occurrenceJobs(
  schema,
  `select m.schedule_id, m.due_at, m.job_id, 0 as missed, 0 as delay_ms, $5::jsonb as payload,
            ${tags}::text[] as tags, ${extras}::jsonb as extras, $6::jsonb as key_orders, null::timestamptz as previous
       from made m where m.outcome = 'enqueued'`,
  { waitsForKey: true },
)},
advanced as (
  update ${schema}.schedule s
     set job_seq = s.job_seq + 1, last_at = greatest(s.last_at, case m.outcome when 'enqueued' then m.due_at end)
    from made m where s.id = m.schedule_id
)
${SELECT_JOBS}
union all ${selectOther("'seen'", 'n.id')} from seen n
union all
select 'off', n.id, (${nodesThatDisable(schema, 'n.lane', 'n.priority')})::text, n.lane, null, n.priority::text, null, null from seen n where n.off
union all ${selectOther('m.outcome', 'm.schedule_id', 'm.due_at', 'm.held_by')} from made m where m.outcome in ('skipped', 'waiting')`;

export const trigger: MakeStatement = (schema) => ({ text: triggerText(schema, 'null', 'null') });

/** Like `trigger`, with the tags (`$7`) and extras (`$8`) that were derived from the run's own payload. */
const triggerDerived: MakeStatement = (schema) => ({ text: triggerText(schema, '$7', '$8') });

/**
 * Returns `'again'` if nothing was done and the statement must be sent again, and `undefined` if the schedule does not
 * exist.
 */
function decodeTriggered(rows: readonly Row[]): OccurrenceOutcome | 'again' | undefined {
  const made = rows.find((row) => row['tag'] !== 'seen');
  if (!made) return rows.length > 0 ? 'again' : undefined;
  if (made['tag'] === 'off') {
    return {
      outcome: 'disabled',
      lane: made['lane'] as string,
      priority: Number(made['priority']) as PriorityRank,
      nodes: JSON.parse(made['occurrence'] as string) as string[],
    };
  }
  const held = decodeHeld(made);
  if (held) return { outcome: 'skipped', at: held.at, heldBy: held.heldBy };
  const outcome = made['tag'] as 'job' | 'skipped' | 'waiting';
  return outcome === 'job'
    ? { outcome: 'enqueued', job: decodeFiredJob(made) }
    : { outcome, at: dateOf(made) };
}

/**
 * The maximum number of attempts to trigger a schedule. An attempt is repeated if the schedule was fired or changed at
 * the same moment. If that happens this often, something else is wrong.
 */
const MAX_ATTEMPTS = 10;

/**
 * Creates an occurrence now. Tries again if the schedule was fired or changed, or its business key was taken, while the
 * statement waited for a lock.
 */
export async function triggerOccurrence(
  session: PostgresSession,
  { id, jobId, ifBusy, payload, derived }: TriggerRequest,
  transaction?: StoreTransaction,
): Promise<OccurrenceOutcome | undefined> {
  await session.encoding.require([id], () => [`schedule ${id}`, { payload }], session.byApp(transaction));
  const own = derived ? [[...derived.tags], derived.extras ?? '{}'] : [];
  const statement = derived ? triggerDerived : trigger;
  const orders = ordersOfTrigger({ payload, derived });
  const parameters = [session.offsetMs, id, jobId, ifBusy ?? null, payload ?? null, orders, ...own];
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt += 1) {
    try {
      const rows = transaction
        ? await writeInside(session, statement, parameters, 2, transaction)
        : await session.indexed(statement, parameters);
      const answer = decodeTriggered(rows);
      if (answer !== 'again') return answer;
    } catch (error) {
      // A failed statement aborts the caller's transaction, so no retry is possible there.
      if (transaction || !isKeyRace(error) || isLockTimeout(error)) throw error;
    }
  }
  throw new StoreError(
    'rolled_back',
    `STORE_FAULT: The schedule "${id}" could not be triggered, because it was fired or changed during every attempt. ` +
      'Try again.',
    undefined,
  );
}
