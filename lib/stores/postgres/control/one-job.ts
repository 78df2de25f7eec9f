/** Cancel and redrive of one job. Bulk actions use the same CTEs. */
import type { RowHolder } from '../../../errors/control-errors.js';
import { isUuid } from '../../../support/input/values.js';
import type { PriorityRank } from '../../../jobs/priority.js';
import { HASHED_KEYS_MARK } from '../../../jobs/steps.js';
import type { Canceled, Redriven } from '../../../store/job-control.js';
import { begunAt } from '../exchange/start-marks.js';
import { notedLines } from '../insert/insert-jobs.js';
import { selectHolders } from '../insert/keys.js';
import { KEPT, KEPT_FOR_REDRIVE } from '../job-columns.js';
import { statusOf } from '../query/by-id.js';
import type { PostgresSession } from '../session.js';
import { notedCancels } from '../steps/batches.js';
import { notedUndo } from '../steps/records.js';
import {
  columnsOf,
  KEY_LOCK_TIMEOUT,
  type MakeStatement,
  quoteLiteral,
  type Row,
  storeClock,
} from '../sql.js';
import { notedSuperseded } from './workflows.js';
import { STATUS, UNDO } from '../job-codes.js';

/**
 * CTEs that move live rows to history as canceled. A running one loses its claim: the execution is closed under that claim,
 * the row moves on under the next, and its owner finds a notice. It keeps its permits until the owner releases them, unless
 * the owner is of an older release, which would never do that.
 *
 * One that is owed an undo stays live for that, due now; one whose undo has begun is left alone. With `abandon` both end as the others.
 *
 * They read `clock (now)` and `taken`, whole rows that are locked; and make `changed`, with the claim of those that were running.
 */
export function canceling(schema: string, { abandon = false } = {}): string {
  const owes = abandon ? 'null::smallint' : 'g.undo';
  // Of one that was claimed ahead only its steps tell that it has begun.
  const firstStep = `case when g.version > ${HASHED_KEYS_MARK} then (select min(s.began_at) from ${schema}.step s where s.job_id = g.id) end`;
  return `
gone as (delete from ${schema}.job j using taken g where j.id = any (array[g.id]) and ${owes} is null),
owned as materialized (
  select g.*, ${owes} as owes, c.now, b.node_id, b.node_epoch, w.began, g.executions + (g.begun_at is null and w.began is not null)::int as counted
    from taken g cross join clock c cross join lateral (select case when g.status = ${STATUS.running} then coalesce(${begunAt(schema, 'g')}, ${firstStep}) end as began) w
    left join ${schema}.bucket b on b.id = g.bucket
   where ${owes} is distinct from 2
),
undoing as (
  update ${schema}.job j
     set status = ${STATUS.pending}, pause_requested = false, bucket = null, begun_at = null, claim_seq = j.claim_seq + (o.status = ${STATUS.running})::int,
         scheduled_at = least(j.scheduled_at, o.now), undo = ${UNDO.begun}, failures = 0, crashes = 0, executions = o.counted,
         waits = case when j.waits then false else j.waits end
    from owned o where j.id = any (array[o.id]) and o.owes = 1
  returning j.id
),
${notedUndo(schema, 'undoing', `'{"canceled":true}'::json`, '(select now from clock)')},
${notedCancels(schema, '(select id, parent_id from owned where owes is null)')},
history as (
  insert into ${schema}.job_history (${KEPT}, outcome, scheduled_at, claim_seq, node, begun_at, ended_at,
         executions, failures, crashes, progress, error)
  select ${columnsOf('o', KEPT)}, 'canceled', o.scheduled_at, o.claim_seq + (o.status = ${STATUS.running})::int, o.node_id, o.began, o.now,
         o.counted, o.failures, o.crashes, o.progress, o.last_error
    from owned o where o.owes is null
),
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, began_at, ended_at)
  select o.id, o.claim_seq, o.counted, o.node_id, 'canceled', o.began, o.now from owned o where o.began is not null
),
noticed as (
  insert into ${schema}.notice (node_id, node_epoch, job_id, claim_seq, reason, created_at)
  select o.node_id, o.node_epoch, o.id, o.claim_seq, 'canceled', o.now from owned o
   where o.status = ${STATUS.running} and o.node_id is not null
  on conflict do nothing
),
kept as (
  insert into ${schema}.kept_permit (job_id, claim_seq, bucket, turns, rate_turns, until)
  select o.id, o.claim_seq, o.bucket, o.turns, o.rate_turns, o.now + (n.profile ->> 'permitGraceMs')::float8 * interval '1 millisecond'
    from owned o join ${schema}.node n on n.id = o.node_id and n.epoch = o.node_epoch
   where o.status = ${STATUS.running} and o.turns is not null and n.profile ->> 'process' = n.process and (n.profile ->> 'permitGraceMs')::float8 > 0
  on conflict do nothing
),
changed as (
  select o.id, o.name, o.lane, o.priority, case when o.status = ${STATUS.running} then o.claim_seq end as claim_seq, o.node_id as node, o.line,
         o.owes = 1 as is_undoing
    from owned o
)`;
}

/** `$1` offset, `$2` id. Waits a moment for whoever holds the row. */
const cancelOne: MakeStatement = (schema) => ({
  text: `
with clock as materialized (
  select ${storeClock('$1')} as now, set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)
),
taken as materialized (select j.* from ${schema}.job j cross join clock where j.id = $2::uuid for update of j),${canceling(schema)}
select c.lane, c.name, (c.claim_seq is not null)::text as running, c.claim_seq::text as claim_seq, c.node, c.line::text as line,
       c.is_undoing::text as undoing
  from changed c`,
});

/**
 * CTEs that bring rows of the dead letter back to pending, due now, under the next claim. The delete reads from the insert:
 * while a live job holds the business key nothing moves. The failed execution, which the dead letter row *was*, becomes a closed
 * row, unless the partition of its day is gone already.
 *
 * They read `clock (now)` and `taken`, locked rows of the dead letter; and make `changed`. Rows enter in the order of their
 * keys, as those of an enqueue do, so that the two cannot wait for each other.
 */
export function redriving(schema: string): string {
  const partition = `to_regclass(${quoteLiteral(`${schema}.execution_`)} || to_char(d.ended_at at time zone 'UTC', 'YYYYMMDD'))`;
  return `
revived as (
  insert into ${schema}.job (${KEPT_FOR_REDRIVE}, scheduled_at, claim_seq, executions, progress, last_error, status)
  select ${columnsOf('d', KEPT_FOR_REDRIVE)}, c.now, d.claim_seq + 1, d.executions, d.progress, d.error,
         case when d.line is null then ${STATUS.pending} else ${STATUS.waiting} end
    from taken d cross join clock c
   order by d.business_key, d.id
  on conflict (business_key) where business_key is not null do nothing
  returning id, name, version, lane, priority, line
),
${notedLines(schema, 'revived')},
${notedSuperseded(schema, 'revived')},
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at, late_outcome,
         late_error, late_at)
  select d.id, d.claim_seq, d.executions, d.node, d.outcome, d.error, d.begun_at, d.ended_at, d.late_outcome,
         d.late_error, d.late_at
    from taken d join revived r on r.id = d.id
   where d.outcome <> 'crashed'
     and exists (select from pg_inherits i where i.inhrelid = ${partition} and not i.inhdetachpending)
),
gone as (delete from ${schema}.dead_letter d using revived r where d.id = any (array[r.id])),
changed as (select r.*, null::bigint as claim_seq, false as is_undoing from revived r)`;
}

/** `$1` offset, `$2` id. Waits a moment for whoever holds the row or the key. */
const redriveOne: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now, set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)),
taken as materialized (
  select d.* from ${schema}.dead_letter d cross join clock where d.id = $2::uuid for update of d
),${redriving(schema)}
select d.lane, d.priority::text as priority, d.business_key, (exists (select from changed))::text as revived from taken d`,
});

/**
 * `$1` id: the session whose transaction has locked, changed or deleted the row of a job and has not ended. A transaction holds a
 * lock on its own number as long as it lasts; a lock that several share has no such number and is not found.
 */
const selectRowHolder: MakeStatement = (schema) => ({
  text: `
select a.pid::text as pid, coalesce(a.application_name, '') as application, a.state,
       (extract(epoch from clock_timestamp() - a.xact_start) * 1000)::text as open_ms
  from (select j.xmax as holder from ${schema}.job j where j.id = $1::uuid
         union all
        select d.xmax from ${schema}.dead_letter d where d.id = $1::uuid) r
  join pg_locks l on l.locktype = 'transactionid' and l.transactionid = r.holder and l.granted and l.mode = 'ExclusiveLock'
  join pg_stat_activity a on a.pid = l.pid
 limit 1`,
});

/** Cancels a job. Waits for a settle in flight, so that exactly one of the two ends the job. */
export async function cancel(session: PostgresSession, id: string): Promise<Canceled> {
  if (!isUuid(id)) return { outcome: 'not_found' };
  const [row] = await session.app(cancelOne, [session.offsetMs, id]);
  if (!row) {
    const status = await statusOf(session, id);
    return status ? { outcome: 'ended', status } : { outcome: 'not_found' };
  }
  const job = { lane: row['lane'] as string, name: row['name'] as string, ...marksOf(row) };
  if (row['running'] !== 'true') return { outcome: 'canceled', ...job };
  const node = (row['node'] as string | null) ?? undefined;
  return { outcome: 'canceled_running', ...job, claimSeq: row['claim_seq'] as string, node };
}

/** Of a row with the columns `line` and `undoing`. */
export function marksOf({ line, undoing }: Row): { readonly limited?: true; readonly undoing?: true } {
  return { ...(line !== null && { limited: true }), ...(undoing === 'true' && { undoing: true }) };
}

/** Brings a job back from the dead letter. */
export async function redrive(session: PostgresSession, id: string): Promise<Redriven> {
  if (!isUuid(id)) return { outcome: 'not_found' };
  const [row] = await session.app(redriveOne, [session.offsetMs, id]);
  if (!row) {
    const status = await statusOf(session, id);
    return status ? { outcome: 'not_failed', status } : { outcome: 'not_found' };
  }
  if (row['revived'] === 'true') {
    return {
      outcome: 'redriven',
      lane: row['lane'] as string,
      priority: Number(row['priority']) as PriorityRank,
    };
  }
  const businessKey = row['business_key'] as string;
  const [holder] = await session.app(selectHolders, [[businessKey]]);
  return { outcome: 'held', holder: holder?.['id'] as string | undefined, businessKey };
}

/** Who keeps the row of a job locked. */
export async function holderOf(session: PostgresSession, id: string): Promise<RowHolder | undefined> {
  if (!isUuid(id)) return undefined;
  const [row] = await session.app(selectRowHolder, [id]);
  if (!row) return undefined;
  const state = row['state'] as string | null;
  const openMs = row['open_ms'] as string | null;
  return {
    pid: Number(row['pid']),
    application: row['application'] as string,
    ...(state === null ? {} : { state }),
    ...(openMs === null ? {} : { openForMs: Math.round(Number(openMs)) }),
  };
}
