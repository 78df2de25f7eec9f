/**
 * Builds the CTEs that record the outcomes of executions. exchange.ts combines these CTEs into a single statement. The
 * rules must match store/rules/outcomes.ts.
 *
 * - Job rows are locked with SKIP LOCKED, and the CTE `unrecorded` lists the jobs that were not updated. If the worker
 *   still holds such a job's claim, the row was only locked, and the worker sends the outcome again.
 *   Otherwise the claim is lost.
 * - Rows are looked up with `id = any (array[…])` instead of `=`, which rules out a merge join. On a table that was
 *   analyzed while empty, the planner would choose that join and read the whole primary key with all its dead entries.
 * - A job that was prefetched into a node's buffer has no start time (`begun_at`). Its outcome says in `ran_us` how
 *   long ago the handler started. If such a job is released without `ran_us`, it never started, so no execution is
 *   counted or stored.
 */

import type { Settlement } from '../../../store/queue/exchange.js';
import {
  columnsWithMetadata,
  GIVEN,
  KEPT,
  KEPT_FOR_REDRIVE,
  LIMIT_COLUMNS,
  withOwnKey,
} from '../sql/job-columns.js';
import { hasCosts } from '../sql/permit-sql.js';
import { withExtra, withOutputOrders } from '../sql/stored-extras.js';
import { PERMIT_COLUMNS_TYPED } from '../sql/stored-permits.js';
import { columnsOf } from '../sql/statements.js';
import { notedCancels } from '../steps/batches.js';
import { notedUndo } from '../steps/records.js';
import { takenKey } from '../steps/waits.js';
import { failureJobs } from '../sql/failure-jobs.js';
import { NEVER_DUE, STATUS, UNDO } from '../sql/job-codes.js';

/** The numbers that represent outcomes in the parameter `@kinds`. */
export const KIND: Record<Settlement['outcome'], number> = {
  succeeded: 0,
  failed: 1,
  retried: 2,
  snoozed: 3,
  released: 4,
};
/** The value in `@kinds` for a progress report without an outcome. */
export const PROGRESS = 5;
/** The value in `@kinds` for a job that is released in order to wait for its limits. */
export const TO_WAIT = 6;
/** The values in the parameter `@kinds` for the special outcomes of jobs with steps (`Settlement.steps`). */
export const STEPS_KIND: Record<NonNullable<Settlement['steps']>, number> = {
  waits: 7,
  canceled: 8,
  final: 9,
};
/**
 * The outcome code for a job that failed permanently, but must still run the compensations of its steps. The SQL
 * statement itself assigns this code.
 */
const TO_UNDO = 10;
/** The value in `@kinds` for a job whose handler called `ctx.cancel`. */
export const CANCELED_BY_HANDLER = 11;
/** The SQL statement assigns this code instead of `CANCELED_BY_HANDLER` if the job has compensations to run. */
const TO_UNDO_CANCELED = 12;

/**
 * Returns the SQL condition that the job `j` is still running under the claim `seq`. `is not distinct from` keeps the
 * planner from using an index for the bucket or the status. Otherwise a plan that was made while the table was nearly
 * empty would use the bucket's index, and take quadratic time under load.
 */
const fence = (seq: string): string =>
  `j.claim_seq = ${seq} and j.status is not distinct from ${STATUS.running} and j.bucket is not distinct from @bucket::uuid`;

/** The columns of the live job `j` that executions may have changed, and that are copied when the job ends. */
const STATE = 'j.scheduled_at, j.claim_seq, j.failures, j.crashes';

/**
 * Returns the CTEs that record outcomes when all of them are successes (the fast path). One pass over the primary key
 * finds all job rows, without a join. Each row then looks up its position in the sorted ids (`width_bucket` is a binary
 * search), and reads the other array parameters at that position. A row that another transaction has changed since the
 * statement began is skipped, because its ctid no longer matches.
 */
export function succeedPart(schema: string, now: string): string {
  const position = 'width_bucket(j.id, @ids::uuid[])';
  const isHeld = `j.id = any (@ids::uuid[]) and ${fence(`(@seqs::bigint[])[${position}]`)}`;
  return `ended as (
  delete from ${schema}.job j where j.ctid = any (array(select j.ctid from ${schema}.job j where ${isHeld} for update skip locked))
  returning ${position} as no, ${columnsOf('j', KEPT)}, ${STATE}, j.begun_at, j.executions, j.progress,
            @ordersOf::jsonb -> ${position} -> 0 as orders
),
succeeded as not materialized (
  select ${columnsWithMetadata('j', KEPT, withOutputOrders('j.metadata', 'j.orders'))}, ${STATE},
         coalesce(j.begun_at, (select ${now}) - (@took::bigint[])[no] * interval '1 microsecond') as begun_at,
         j.executions + (j.begun_at is null)::int as executions, (@drops::boolean[])[no] as dropped,
         @resultOf::jsonb -> no -> 0 as result, coalesce(@progressOf::jsonb -> no -> 0, j.progress) as progress
    from ended j
),
${toHistory(schema, now)},
${unrecorded(schema, 'ended')}`;
}

/**
 * Returns the CTEs that record outcomes of every kind, and progress. The CTE `given_back` makes retried, snoozed and
 * released jobs pending again, or paused if a pause was requested while they ran.
 */
export function settlePart(
  schema: string,
  {
    wait,
    failing,
    limits,
    steps,
    keeping,
    continuing,
  }: { wait: boolean; failing: boolean } & Partial<
    Record<'limits' | 'steps' | 'keeping' | 'continuing', boolean>
  >,
  now: string,
): string {
  return `sent as materialized (
  select s.* from unnest(@ids::uuid[], @seqs::bigint[], @kinds::smallint[], @results::text[], @errors::text[], @delays::bigint[],
                         @drops::boolean[], @progress::text[], @ran::bigint[], @outages::boolean[], @orders::jsonb[])
    as s (id, seq, kind, result, error, delay_ms, dropped, progress, ran_us, outage, orders)
),
locked as materialized (
  select s.id, s.seq, s.result, s.delay_ms, s.dropped, s.progress, s.outage,
         ${withOutputOrders('j.metadata', 's.orders')} as metadata,
         case when s.kind = ${KIND.failed} and j.undo = ${UNDO.owed} then ${TO_UNDO} when s.kind = ${STEPS_KIND.final} then ${KIND.failed}
              when s.kind = ${CANCELED_BY_HANDLER} and j.undo = ${UNDO.owed} then ${TO_UNDO_CANCELED} else s.kind end as kind,
         case when s.kind = ${KIND.failed} and j.undo = ${UNDO.begun} then 'undo failed: ' || s.error else s.error end as error,
         coalesce(j.begun_at, ${now} - s.ran_us * interval '1 microsecond') as begun_at,
         (j.begun_at is null and s.ran_us is not null)::int as counts
    from sent s join ${schema}.job j on j.id = any (array[s.id])
   where ${fence('s.seq')}
     for update of j${wait ? '' : ' skip locked'}
),
ended as (
  delete from ${schema}.job j using locked l
   where j.id = any (array[l.id]) and l.kind in (${KIND.succeeded}, ${KIND.failed}, ${STEPS_KIND.canceled}, ${CANCELED_BY_HANDLER})
  returning ${withOwnKey('j', columnsWithMetadata('j', KEPT_FOR_REDRIVE, 'l.metadata'))}, ${STATE}, l.begun_at, j.executions + l.counts as executions,
            coalesce(l.progress::jsonb, j.progress) as progress, l.kind, l.result, l.error, l.dropped, j.pause_requested
),
succeeded as not materialized (select * from ended where kind = ${KIND.succeeded}),
${toHistory(schema, now)},
${failing ? deadLetteredJobs(schema, now) : ''}${limits ? sentToWait(schema) : ''}${keeping ? keepingPermits(schema, now) : ''}${continuing ? successors(schema, now) : ''}${steps ? waitingAndUndoneJobs(schema, now) : ''}given_back as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, begun_at = null,
         waits = case when j.waits then false else j.waits end,
         scheduled_at = case when l.delay_ms is null then j.scheduled_at
                             else ${now} + l.delay_ms * interval '1 millisecond' end,
         first_due_at = coalesce(j.first_due_at, case when l.delay_ms is not null then j.scheduled_at end),
         failures = j.failures + case l.kind when ${KIND.retried} then 1 else 0 end,
         claim_seq = j.claim_seq + case l.kind when ${KIND.released} then 1 else 0 end,
         last_error = case when l.kind = ${KIND.retried} or l.outage then l.error else j.last_error end,
         outage_since = case when l.outage then coalesce(j.outage_since, ${now}) when l.kind = ${KIND.released} then j.outage_since end,
         progress = coalesce(l.progress::jsonb, j.progress), metadata = l.metadata, executions = j.executions + l.counts
    from locked l
   where j.id = any (array[l.id]) and l.kind in (${KIND.retried}, ${KIND.snoozed}, ${KIND.released})
  returning j.id, l.seq, j.executions, l.kind, l.error, l.begun_at
),
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at)
  select g.id, g.seq, g.executions, @node::text,
         case g.kind when ${KIND.retried} then 'retried' when ${KIND.snoozed} then 'snoozed' else 'released' end,
         g.error, g.begun_at, ${now}
    from given_back g where g.begun_at is not null
),
progressed as (
  update ${schema}.job j set progress = l.progress::jsonb, metadata = l.metadata from locked l where j.id = any (array[l.id]) and l.kind = ${PROGRESS}
),
${unrecorded(schema, 'locked')}`;
}

/**
 * Returns the CTE for jobs that turned out to have limits only after they were claimed. Each job is released with the
 * status `waiting` and the list of permits that it needs (`turns`). The handler was never called, so the job's
 * execution count is lowered again.
 */
function sentToWait(schema: string): string {
  return `sent_to_wait as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} when t.line is null then ${STATUS.pending} else ${STATUS.waiting} end, pause_requested = false, bucket = null, begun_at = null,
         claim_seq = j.claim_seq + 1, executions = j.executions - (j.begun_at is not null)::int,
         line = t.line, line_order = t.line_order, turns = t.turns, rate_turns = t.rate_turns,
         metadata = case when t.costs is not null then ${withExtra('j.metadata', 'costs', 't.costs')} else j.metadata end,
         scheduled_at = j.scheduled_at + case when j.executions = (j.begun_at is not null)::int then t.delay_ms else 0 end * interval '1 millisecond'
    from locked l cross join lateral jsonb_to_record(@turns::jsonb -> l.id::text) as t (${PERMIT_COLUMNS_TYPED}, delay_ms float8, costs jsonb)
   where j.id = any (array[l.id]) and l.kind = ${TO_WAIT}
),
`;
}

/**
 * Returns the CTE for handlers that keep running after their claim ends, for example after a timeout. Such a handler
 * must still count against its limits, so its permits move to the table `kept_permit`. The same statement ends the
 * claim, so the permits never appear to be free in between.
 */
function keepingPermits(schema: string, now: string): string {
  return `kept as (
  insert into ${schema}.kept_permit (job_id, claim_seq, bucket, turns, rate_turns, until)
  select j.id, l.seq, @bucket::uuid, j.turns, j.rate_turns, ${now} + k.ms * interval '1 millisecond'
    from unnest(@ids::uuid[], @keepMs::float8[]) as k (id, ms) join locked l on l.id = k.id join ${schema}.job j on j.id = any (array[l.id])
   where k.ms is not null and j.turns is not null
  on conflict do nothing
),
`;
}

/**
 * Returns the CTEs for two outcomes: a job suspends itself to wait (for example for a signal), or a job ends as canceled,
 * after its compensations or after `ctx.cancel`. If the awaited event arrived before the job suspended, the job has the
 * flag `woken`, and becomes due again immediately.
 */
function waitingAndUndoneJobs(schema: string, now: string): string {
  return `waiting as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, begun_at = null,
         waits = true, woken = null, outage_since = null,
         scheduled_at = case when j.woken then ${now}
                             else coalesce((select min(w.until) from ${schema}.step_wait w where w.job_id = j.id), ${NEVER_DUE}) end,
         progress = coalesce(l.progress::jsonb, j.progress), executions = j.executions + l.counts,
         metadata = case when j.failures + j.crashes > 0 and ${hasCosts('j')}
                         then ${withExtra('c.metadata', 'waitedIn', 'j.executions + l.counts')} else c.metadata end
    from locked l cross join lateral (
           select case when @carried::jsonb -> l.id::text is null then l.metadata
                       else ${withExtra('l.metadata', 'carried', '@carried::jsonb -> l.id::text')} end as metadata offset 0) c
   where j.id = any (array[l.id]) and l.kind = ${STEPS_KIND.waits}
  returning j.id, l.seq, j.executions, l.begun_at
),
undone as not materialized (select * from ended where kind in (${STEPS_KIND.canceled}, ${CANCELED_BY_HANDLER})),
undone_to_history as (
  insert into ${schema}.job_history (${KEPT}, outcome, scheduled_at, claim_seq, node, begun_at, ended_at, executions, failures, crashes, progress, error)
  select ${columnsOf('e', KEPT)}, 'canceled', e.scheduled_at, e.claim_seq, @node::text, e.begun_at, ${now}, e.executions, e.failures, e.crashes, e.progress, e.error
    from undone e
),
${notedCancels(schema, 'undone')},
left_closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at)
  select id, seq, executions, @node::text, 'waited', null, begun_at, ${now} from waiting
  union all
  select id, claim_seq, executions, @node::text, case kind when ${CANCELED_BY_HANDLER} then 'canceled' else 'undone' end,
         case kind when ${CANCELED_BY_HANDLER} then error end, begun_at, ${now} from undone
),
`;
}

/**
 * Returns the CTEs that insert the successors of the jobs that have called `ctx.continue`. A successor is inserted after its
 * job was deleted, so it can take the business key. An insert of another session waits for this commit, and then finds the
 * successor.
 */
function successors(schema: string, now: string): string {
  return `continuing as materialized (
  select e.id, e.pause_requested, @successors::jsonb -> e.id::text as successor from succeeded e where @successors::jsonb -> e.id::text is not null
),
continued as (
  insert into ${schema}.job (${GIVEN}, ${LIMIT_COLUMNS}, id, lane, business_key, status, scheduled_at, created_at, payload)
  select ${columnsOf('n', `${GIVEN}, ${LIMIT_COLUMNS}`)}, n.id, n.lane, n.business_key,
         case when c.pause_requested then ${STATUS.paused} when n.line is null then ${STATUS.pending} else ${STATUS.waiting} end, ${now}, ${now},
         case when c.successor -> 'large' is null then c.successor -> 'payload' end
    from continuing c cross join lateral jsonb_populate_record(null::${schema}.job, c.successor) n
  returning line, name
),
continued_lines as (insert into ${schema}.line_change (line, name) select line, name from continued where line is not null),
continued_payloads as (
  insert into ${schema}.job_payload (job_id, payload)
  select (c.successor ->> 'id')::uuid, c.successor -> 'payload' from continuing c where c.successor -> 'large' is not null
),
continued_signals as (
  insert into ${schema}.signal_taken (chain_id, signal, at)
  select (c.successor ->> 'chain_id')::uuid, ${takenKey('s.took')}, ${now}
    from continuing c join ${schema}.step s on s.job_id = any (array[c.id]) where s.took is not null
      on conflict do nothing
),
`;
}

function toHistory(schema: string, now: string): string {
  return `to_history as (
  insert into ${schema}.job_history (${KEPT}, outcome, scheduled_at, claim_seq, node, begun_at, ended_at,
         executions, failures, crashes, progress, result)
  select ${columnsOf('e', KEPT)}, 'succeeded', e.scheduled_at, e.claim_seq, @node::text, e.begun_at, (select ${now}),
         e.executions, e.failures, e.crashes, e.progress, e.result::jsonb
    from succeeded e where e.dropped is not true
),
dropped_payload as (
  delete from ${schema}.job_payload p using succeeded e where e.dropped and e.payload is null and p.job_id = e.id
)`;
}

/**
 * Returns the CTE that lists the jobs whose outcome was not recorded, and says whether each claim is still held
 * (`isHeld`). If all outcomes were recorded, the CTE costs only a count.
 */
function unrecorded(schema: string, recorded: string): string {
  return `unrecorded as (
  select s.id, (select true from ${schema}.job j where j.id = any (array[s.id]) and ${fence('s.seq')}) is true as "isHeld"
    from unnest(@ids::uuid[], @seqs::bigint[]) as s (id, seq)
   where (select count(*) from ${recorded}) < cardinality(@ids::uuid[]) and s.id not in (select id from ${recorded})
)`;
}

/**
 * Returns the CTEs that move failed jobs to the dead letter, and enqueue the jobs of their failure handlers. A failed
 * job that still has compensations to run stays in the live table instead, and so does such a job after `ctx.cancel`.
 */
function deadLetteredJobs(schema: string, now: string): string {
  return `to_dead_letter as (
  insert into ${schema}.dead_letter (${KEPT_FOR_REDRIVE}, scheduled_at, claim_seq, node, begun_at, ended_at,
         executions, failures, crashes, progress, error)
  select ${columnsOf('e', KEPT_FOR_REDRIVE)}, e.scheduled_at, e.claim_seq, @node::text, e.begun_at, ${now},
         e.executions, e.failures + 1, e.crashes, e.progress, e.error
    from ended e where e.kind = ${KIND.failed}
),
dead_lettered as (
  select ${columnsOf('e', KEPT)}, e.trace, @node::text as node, e.executions, e.failures + 1 as failures, e.crashes, e.error
    from ended e where e.kind = ${KIND.failed}
),${failureJobs(schema, 'dead_lettered', now)},
undoing as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, begun_at = null,
         undo = ${UNDO.begun}, failures = 0, crashes = 0, outage_since = null, last_error = l.error, waits = case when j.waits then false else j.waits end,
         progress = coalesce(l.progress::jsonb, j.progress), metadata = l.metadata, executions = j.executions + l.counts
    from locked l where j.id = any (array[l.id]) and l.kind in (${TO_UNDO}, ${TO_UNDO_CANCELED})
  returning j.id, l.seq, j.executions, l.error, l.begun_at, l.kind = ${TO_UNDO_CANCELED} as is_canceled
),
${notedUndo(schema, 'undoing', `case when u.is_canceled then '{"canceled":true}'::json else json_build_object('error', u.error) end`, now)},
undoing_closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at)
  select id, seq, executions, @node::text, case when is_canceled then 'canceled' else 'failed' end, error, begun_at, ${now} from undoing
),
`;
}
