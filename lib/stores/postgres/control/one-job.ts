/**
 * Cancels or redrives a single job for `postgresJobRecords`. The bulk actions in many-jobs.ts use the same CTEs, so an
 * action has the same effect on one job as on many.
 */
import type { RowHolder } from '../../../errors/control-errors.js';
import { withTenant } from '../../../jobs/values/job-extras.js';
import { isUuid } from '../../../support/input/values.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import type { Canceled, ControlledJob, Redriven } from '../../../store/jobs/job-control.js';
import { notedKeyQueues } from '../insert/insert-jobs.js';
import { KEPT, KEPT_FOR_REDRIVE, tenantIn, SUPERSEDED_MARK_SQL, withOwnKey } from '../sql/job-columns.js';
import { statusOf } from '../query/by-id.js';
import type { PostgresSession } from '../session.js';
import { notedCancels } from '../steps/batches.js';
import { notedUndo } from '../steps/records.js';
import {
  columnsOf,
  isAmong,
  KEY_LOCK_TIMEOUT,
  type MakeStatement,
  quoteLiteral,
  type Row,
  storeClock,
} from '../sql/statements.js';
import { hasUnfinishedUndo } from '../sql/step-facts.js';
import { SUPERSEDED } from '../../../jobs/rules/features.js';
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import { notedSuperseded } from './workflows.js';
import { STATUS, UNDO } from '../sql/job-codes.js';

/**
 * Returns the CTEs that cancel live jobs and move them to the history.
 *
 * A running job loses its claim. Its execution is closed under the old claim number, the job gets the next number, and
 * its node gets a row in `notice`. The job keeps its limit permits until that node releases them. The exception is a
 * node without a `permitGraceMs`, such as that of the test kit.
 *
 * A job that needs an undo stays live, and becomes due immediately so that the undo can run. A job whose undo has
 * already started is not changed. With `abandon`, both kinds are canceled like any other job.
 *
 * The CTEs read `clock (now)` and `taken`, which must contain whole, locked rows. The result is the CTE `changed`, in
 * which `claim_seq` is set for the jobs that were running. With `isInterrupt`, `taken` also has the id of each job's
 * `successor`, and every running job counts as started, so that its execution shows when the handler has ended. A job
 * for which `isFirstChild` is true always counts so.
 */
export function canceling(schema: string, { abandon = false, isInterrupt = false } = {}): string {
  const owes = abandon ? 'null::smallint' : 'g.undo';
  // If a node claimed the job in advance, the job has no stored start time. Only its recorded steps show that it has
  // started.
  const firstStep = `case when g.version > ${HASHED_KEYS_MARK} then (select min(s.began_at) from ${schema}.step s where s.job_id = g.id and s.no >= 0) end`;
  const assumedStart = isInterrupt
    ? 'c.now'
    : `case when g.parent_id is not null and right(g.id::text, 8) = '00000001' then c.now end`;
  const error = isInterrupt ? `'superseded by ' || o.successor` : 'o.last_error';
  const cause = isInterrupt
    ? `(select json_build_object('canceled', true, 'supersededBy', o.successor) from owned o where o.id = u.id)`
    : `'{"canceled":true}'::json`;
  return `
gone as (delete from ${schema}.job j using taken g where j.id = any (array[g.id]) and ${owes} is null),
owned as materialized (
  select g.*, ${owes} as owes, c.now, b.node_id, b.node_epoch, w.began, g.executions + (g.begun_at is null and w.began is not null)::int as counted
    from taken g cross join clock c cross join lateral (select case when g.status = ${STATUS.running} then coalesce(g.begun_at, ${firstStep}, ${assumedStart}) end as began) w
    left join ${schema}.bucket b on b.id = g.bucket
   where ${owes} is distinct from 2
),
undoing as (
  update ${schema}.job j
     set status = ${STATUS.pending}, pause_requested = false, bucket = null, begun_at = null, claim_seq = j.claim_seq + (o.status = ${STATUS.running})::int,
         scheduled_at = least(j.scheduled_at, o.now), undo = ${UNDO.begun}, failures = 0, crashes = 0, outage_since = null, executions = o.counted,
         waits = case when j.waits then false else j.waits end, last_error = ${error}
    from owned o where j.id = any (array[o.id]) and o.owes = 1
  returning j.id
),
${notedUndo(schema, 'undoing', cause, '(select now from clock)')},
${notedCancels(schema, '(select id, parent_id from owned where owes is null)')},
history as (
  insert into ${schema}.job_history (${KEPT}, outcome, scheduled_at, claim_seq, node, begun_at, ended_at,
         executions, failures, crashes, progress, error)
  select ${withOwnKey('o', columnsOf('o', KEPT))}, 'canceled', o.scheduled_at, o.claim_seq + (o.status = ${STATUS.running})::int, o.node_id, o.began, o.now,
         o.counted, o.failures, o.crashes, o.progress, ${error}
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
   where o.status = ${STATUS.running} and o.turns is not null and (n.profile ->> 'permitGraceMs')::float8 > 0
  on conflict do nothing
),
changed as (
  select o.id, o.name, o.lane, o.priority, case when o.status = ${STATUS.running} then o.claim_seq end as claim_seq, o.node_id as node, o.line,
         o.owes = 1 as is_undoing, ${tenantIn('o')} as tenant
    from owned o
)`;
}

/** The columns of the CTE `changed c` that `decodeControlled` reads. */
export const CHANGED_COLUMNS = `c.id::text as id, c.name, c.lane, c.priority::text as priority, c.claim_seq::text as claim_seq,
       c.line::text as line, c.is_undoing::text as undoing, c.tenant`;

/**
 * Cancels the job `$2`. `$1` is the clock offset. If the row is locked, the statement waits up to `KEY_LOCK_TIMEOUT`.
 */
const cancelOne: MakeStatement = (schema) => ({
  text: `
with clock as materialized (
  select ${storeClock('$1')} as now, set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)
),
taken as materialized (select j.* from ${schema}.job j cross join clock where j.id = $2::uuid for update of j),${canceling(schema)}
select c.lane, c.name, (c.claim_seq is not null)::text as running, c.claim_seq::text as claim_seq, c.node, c.line::text as line,
       c.is_undoing::text as undoing, c.tenant
  from changed c`,
});

/** The arguments of `twin_holder` and `lock_twins` for the dead letter `d`. */
const TAKER = `d.name, d.business_key, ${tenantIn('d')}`;

/**
 * Returns the CTEs that redrive jobs by moving rows from the dead letter back to the live table, due immediately and
 * with the next claim number.
 *
 * Only rows that were really inserted are deleted from the dead letter. So a job stays there while a live job holds its
 * business key. The dead letter row is also the only record of the last failed execution. That record is copied to the
 * table `execution`, unless the partition for its day has already been dropped.
 *
 * The CTEs read `clock (now)` and `taken`, which must contain locked rows of the dead letter. The result is the CTE
 * `changed`. Rows are inserted in business key order, as in an enqueue, so that a redrive and an enqueue cannot
 * deadlock. The sort comes before `lock_twins`, so that this function sees the rows that the statement has inserted so far.
 */
export function redriving(schema: string): string {
  const partition = `to_regclass(${quoteLiteral(`${schema}.execution_`)} || to_char(d.ended_at at time zone 'UTC', 'YYYYMMDD'))`;
  // The rule is that of `isUndoneWithoutKey`.
  const leavesKey = `E'${FEATURE_LIMIT}\\t${SUPERSEDED}' = any (d.turns) and ${hasUnfinishedUndo(schema, 'd.id')}`;
  const key = `case when ${leavesKey} then d.business_key || ${SUPERSEDED_MARK_SQL} else d.business_key end`;
  return `
revived as (
  insert into ${schema}.job (${KEPT_FOR_REDRIVE}, scheduled_at, claim_seq, executions, progress, last_error, status)
  select ${columnsOf('d', KEPT_FOR_REDRIVE).replace('d.business_key', () => key)}, (select now from clock), d.claim_seq + 1, d.executions, d.progress, d.error,
         case when d.line is null then ${STATUS.pending} else ${STATUS.waiting} end
    from (select * from taken order by business_key, id offset 0) d
   where case when d.business_key is null or ${leavesKey} then true else ${schema}.lock_twins(${TAKER}, false) end
  on conflict do nothing
  returning id, name, version, lane, priority, line, ${tenantIn('job')} as tenant
),
${notedKeyQueues(schema, 'revived')},
${notedSuperseded(schema, 'revived')},
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at, late_outcome,
         late_error, late_at)
  select d.id, d.claim_seq, d.executions, d.node, d.outcome, d.error, d.begun_at, d.ended_at, d.late_outcome,
         d.late_error, d.late_at
    from taken d
   where ${isAmong('d.id', 'revived')} and d.outcome <> 'crashed'
     and exists (select from pg_inherits i where i.inhrelid = ${partition} and not i.inhdetachpending)
),
gone as (delete from ${schema}.dead_letter d using revived r where d.id = any (array[r.id])),
changed as (select r.*, null::bigint as claim_seq, false as is_undoing from revived r)`;
}

/**
 * Redrives the job `$2`. `$1` is the clock offset. If the row or its business key is locked, the statement waits up to
 * `KEY_LOCK_TIMEOUT`.
 */
const redriveOne: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now, set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)),
taken as materialized (
  select d.* from ${schema}.dead_letter d cross join clock where d.id = $2::uuid for update of d
),${redriving(schema)}
select d.lane, d.priority::text as priority, d.line::text as line, d.business_key, ${schema}.twin_holder(${TAKER})::text as twin, (exists (select from changed))::text as revived from taken d`,
});

/**
 * Finds the session whose open transaction has locked, changed or deleted the row of the job `$1`. The row's `xmax` is
 * the id of that transaction, and every open transaction holds a lock on its own id in `pg_locks`. A row lock that
 * several transactions share has no single transaction id, so the query cannot find such a lock.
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

/**
 * Cancels a job. If a worker is recording the job's outcome at the same moment, the cancel waits for that write. So the
 * job ends exactly once, either with its outcome or as canceled.
 */
export async function cancel(session: PostgresSession, id: string): Promise<Canceled> {
  if (!isUuid(id)) return { outcome: 'not_found' };
  const [row] = await session.planned(cancelOne, [session.offsetMs, id]);
  if (!row) {
    const status = await statusOf(session, id);
    return status ? { outcome: 'ended', status } : { outcome: 'not_found' };
  }
  const job = { lane: row['lane'] as string, name: row['name'] as string, ...flagsOf(row) };
  if (row['running'] !== 'true') return { outcome: 'canceled', ...job };
  const node = (row['node'] as string | null) ?? undefined;
  return { outcome: 'canceled_running', ...job, claimSeq: row['claim_seq'] as string, node };
}

/** Reads the optional fields of a changed job from a row with the columns `line`, `undoing` and `tenant`. */
export function flagsOf({
  line,
  undoing,
  tenant,
}: Row): Pick<ControlledJob, 'limited' | 'undoing' | 'tenant'> {
  return withTenant(
    {
      ...(line !== null && { limited: true as const }),
      ...(undoing === 'true' && { undoing: true as const }),
    },
    tenant as string | null,
  );
}

const selectKeyHolder: MakeStatement = (schema) => ({
  text: `select id::text as id from ${schema}.job where business_key = $1`,
});

/** Moves a job from the dead letter back to the live table, so that it runs again. */
export async function redrive(session: PostgresSession, id: string): Promise<Redriven> {
  if (!isUuid(id)) return { outcome: 'not_found' };
  const [row] = await session.planned(redriveOne, [session.offsetMs, id]);
  if (!row) {
    const status = await statusOf(session, id);
    return status ? { outcome: 'not_failed', status } : { outcome: 'not_found' };
  }
  if (row['revived'] === 'true') {
    return {
      outcome: 'redriven',
      lane: row['lane'] as string,
      priority: Number(row['priority']) as PriorityRank,
      ...(row['line'] !== null && { limited: true }),
    };
  }
  const businessKey = row['business_key'] as string;
  const [holder] = await session.app(selectKeyHolder, [businessKey]);
  return {
    outcome: 'held',
    holder: (holder?.['id'] ?? row['twin'] ?? undefined) as string | undefined,
    businessKey,
  };
}

/** Returns the database session that has locked the job's row, or `undefined` if no such session is found. */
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
