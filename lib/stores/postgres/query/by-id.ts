/**
 * Reads jobs by id for `postgresJobRecords`: a whole job, its executions, its status, or how jobs ended. The queries
 * run on the app's connections. The queries return JSON strings, so that the app's own `pg` type parsers cannot change
 * the values.
 */
import { idTime, isUuid } from '../../../support/input/values.js';
import type { ExecutionOutcome, JobStatus, TerminalJobStatus } from '../../../jobs/job-status.js';
import { isoText } from '../../../jobs/values/json-writer.js';
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { EndedAnswer, EndedJob, ExecutionView, JobView } from '../../../store/jobs/job-control.js';
import {
  ERROR_HEAD_LENGTH,
  type LiveJob,
  type WatchedAnswer,
  type WatchMarks,
} from '../../../store/jobs/watched-jobs.js';
import type { ShownAttributes } from '../../../jobs/definition/job-attributes.js';
import { wallClockMs } from '../../../support/timing/clock.js';
import { restoreOrders } from '../key-order/stored-orders.js';
import { inOrder } from '../key-order/value-order.js';
import { ATTRIBUTE_COLUMNS, SHOWN } from '../sql/job-columns.js';
import { orderIn } from '../sql/stored-extras.js';
import { discardedKey } from '../sql/derived-ids.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, estimatedBytes } from '../sql/statements.js';
import { askedAt, isHeldWorkflow, liveStatus, viewStatus } from './live-status.js';
import { withWaitingFor } from './waiting-jobs.js';

const DAY_MS = 86_400_000;
/** The lower time bound for a search that covers all of the history. */
const EVER = '-infinity';
/** The upper time bound for a search that has no latest end time. */
const NEVER = 'infinity';

/**
 * Looks up a job by id. A job cannot end before it was created, so the first lookup skips history partitions that are
 * more than a day older than the job. The creation time comes from the job's UUIDv7, and is wrong if the enqueuing node
 * had a wrong clock. So if the first lookup finds nothing, all partitions are searched.
 */
export async function findById<T>(
  id: string,
  offsetMs: number,
  lookUp: (notEndedBefore: string) => Promise<T>,
  found: (answer: T) => boolean,
): Promise<T> {
  const bound = notEndedBefore(id, offsetMs);
  const answer = await lookUp(bound);
  return bound === EVER || found(answer) ? answer : lookUp(EVER);
}

function notEndedBefore(id: string, offsetMs: number): string {
  const madeAt = idTime(id);
  if (madeAt === undefined) return EVER;
  const bound = madeAt - DAY_MS + Math.min(0, offsetMs);
  // An id that only looks like a UUIDv7 can contain a time in the far future. Such a time is not used as a bound.
  return bound > wallClockMs() + DAY_MS ? EVER : isoText(new Date(bound));
}

/**
 * Reads the job `$1` as a JSON string, which the app's `pg` type parsers leave unchanged. `$2` and `$4` are the earliest
 * and latest end times to search, which skips old and future partitions. `$3` is the clock offset.
 */
const selectJob: MakeStatement = (schema) => ({
  text: `
select to_json(v)::text as row from (
  select ${SHOWN}, ${viewStatus(schema, 'jobs', askedAt('$3'))} as status,
         payload, result, error, progress, scheduled_at, begun_at, ended_at, node, executions, failures, crashes, claim_seq::text as claim_seq,
         pause_requested, undoing,
         case when error is not null then (select ${isHeldWorkflow('j')} from ${schema}.job j where j.id = $1::uuid) end as held
    from ${schema}.jobs where id = $1::uuid and (ended_at is null or ended_at >= $2::timestamptz and ended_at < $4::timestamptz)
) v`,
});

export async function getJob(session: PostgresSession, id: string): Promise<JobView | undefined> {
  if (!isUuid(id)) return undefined;
  const row = await findRow(session, selectJob, id);
  return row && (await withWaitingFor(session, [decodeJob(row)]))[0];
}

/**
 * Reads the executions of the job `$1` that did not end before `$2`. `$3` is the number of latest executions that are
 * needed, or null for all. A job that snoozes can have any number of executions. The view also has a row for a job that
 * went from the spool to the dead letter without a claim, and that row is left out.
 */
const selectExecutions: MakeStatement = (schema) => ({
  text: `
select to_json(v)::text as row from (
  select job_id, claim_seq::text as claim_seq, number, node, outcome, error, began_at, ended_at, late_outcome, late_error,
         late_at
    from ${schema}.executions where job_id = $1::uuid and (ended_at is null or ended_at >= $2::timestamptz)
     and claim_seq >= coalesce((select e.claim_seq from ${schema}.execution e
                                 where $3::int is not null and e.job_id = $1::uuid and e.ended_at >= $2::timestamptz
                                 order by e.claim_seq desc offset $3::int limit 1), 0)
     and (number > 0 or claim_seq > 0)
   order by executions.claim_seq, ended_at nulls last
) v`,
});

export async function executionsOf(
  session: PostgresSession,
  id: string,
  last?: number,
): Promise<readonly ExecutionView[]> {
  if (!isUuid(id)) return [];
  return findById(
    id,
    session.offsetMs,
    async (bound) =>
      (await session.planned(selectExecutions, [id, bound, last ?? null])).map(decodeExecution),
    // Skipping old history partitions can only hide the oldest executions. So the list is complete if it starts with
    // execution 1, or has as many executions as were requested.
    (found) => found[0]?.number === 1 || found.length >= (last ?? Infinity),
  );
}

const selectStatus: MakeStatement = (schema) => ({
  text: `
select ${viewStatus(schema, 'jobs', askedAt('$3'))} as status
  from ${schema}.jobs where id = $1::uuid and (ended_at is null or ended_at >= $2::timestamptz and ended_at < $4::timestamptz)`,
});

export async function statusOf(session: PostgresSession, id: string): Promise<JobStatus | undefined> {
  return (await findRow(session, selectStatus, id))?.['status'] as JobStatus | undefined;
}

async function findRow(session: PostgresSession, make: MakeStatement, id: string): Promise<Row | undefined> {
  const { offsetMs } = session;
  const lookUp = async (since: string) =>
    (await session.planned(make, [id, since, offsetMs, since === EVER ? NEVER : tomorrow(offsetMs)]))[0];
  return findById(id, offsetMs, lookUp, Boolean);
}

type Json = Record<string, unknown>;

const optional = <T>(value: unknown): T | undefined => (value === null ? undefined : (value as T));
const date = (value: unknown): Date | undefined => (value === null ? undefined : new Date(value as string));

export function decodeJob(row: Row): JobView {
  const v = JSON.parse(row['row'] as string) as Json;
  return restoreOrders<JobView>({
    id: v['id'] as string,
    name: v['name'] as string,
    version: v['version'] as number,
    status: v['status'] as JobStatus,
    lane: v['lane'] as string,
    priority: v['priority'] as PriorityRank,
    payload: v['payload'],
    result: optional(v['result']),
    error: optional(v['error']),
    progress: optional(v['progress']),
    scheduledAt: new Date(v['scheduled_at'] as string),
    createdAt: new Date(v['created_at'] as string),
    begunAt: date(v['begun_at']),
    endedAt: date(v['ended_at']),
    node: optional(v['node']),
    executions: v['executions'] as number,
    failures: v['failures'] as number,
    crashes: v['crashes'] as number,
    claimSeq: v['claim_seq'] as string,
    ...decodeAttributes(v),
    pauseRequested: v['pause_requested'] as boolean,
    ...(typeof v['tenant'] === 'string' && { tenant: v['tenant'] }),
    ...(v['undoing'] === true && { undoing: true }),
    ...(v['held'] === true && { held: true }),
  });
}

function decodeAttributes(v: Json): ShownAttributes {
  const shown = ATTRIBUTE_COLUMNS.filter(({ isShown }) => isShown);
  const attributes = Object.fromEntries(shown.map(({ name, column }) => [name, v[column] ?? undefined]));
  return { ...attributes, tags: v['tags'] ?? [] } as ShownAttributes;
}

function decodeExecution(row: Row): ExecutionView {
  const v = JSON.parse(row['row'] as string) as Json;
  return {
    jobId: v['job_id'] as string,
    claimSeq: v['claim_seq'] as string,
    number: v['number'] as number,
    node: optional(v['node']),
    outcome: v['outcome'] as ExecutionOutcome | 'running',
    error: optional(v['error']),
    beganAt: date(v['began_at']),
    endedAt: date(v['ended_at']),
    lateOutcome: optional(v['late_outcome']),
    lateError: optional(v['late_error']),
    lateAt: date(v['late_at']),
  };
}

/**
 * The approximate maximum size of the job results and errors that one query returns, measured as they are stored. At
 * least one job is always returned, regardless of its size.
 */
const MAX_REPLY_BYTES = 2_000_000;

/**
 * Builds the query that reports how the jobs `$1` ended. `$2` and `$3` are the earliest and latest end times to search.
 * All tables are read in one snapshot, so a job that ends or is redriven at that moment appears as either live or
 * ended.
 *
 * The live table is checked one id at a time. With many ids, the planner would run a join as a scan of all live jobs,
 * because the app's connections do not force index scans. Live jobs need no further work. For ended jobs, large values
 * are fetched only if they fit into the reply, and the remaining jobs are reported as `postponed`.
 */
const endedText = (schema: string, progress: 'progress' | 'null::jsonb'): string => `
with gone as materialized (
  select a.id, a.place from unnest($1::uuid[]) with ordinality as a (id, place)
   where (select true from ${schema}.job j where j.id = a.id) is null
),
found as materialized (
  select g.id, g.place, e.*, e.result is not null as kept from gone g left join lateral (
    select h.name, h.outcome as status, h.result, h.error, h.executions, h.failures, h.crashes, ${progress} as progress,
           ${orderIn('h.metadata', 'resultOrder')} as result_order, ${orderIn('h.metadata', 'resultGaps')} as result_gaps,
           ${progressOrder('h', progress)} as progress_order
      from ${schema}.job_history h
     where h.id = g.id and h.ended_at >= $2::timestamptz and h.ended_at < $3::timestamptz
    union all
    select d.name, 'failed', null, d.error, d.executions, d.failures, d.crashes, ${progress}, null, null, ${progressOrder('d', progress)}
      from ${schema}.dead_letter d where d.id = g.id
     limit 1
  ) e on true
),
weighed as materialized (
  select f.*, sum(${estimatedBytes('result')} + ${estimatedBytes('error')} + ${estimatedBytes('progress')})
                over (order by place rows unbounded preceding) as bytes,
         count(name) over (order by place rows unbounded preceding) as number
    from found f
)
select w.id::text as id,
       case when w.name is null then 'absent' when w.bytes > ${MAX_REPLY_BYTES} and w.number > 1 then 'postponed' end as lack,
       case when w.name is not null and (w.bytes <= ${MAX_REPLY_BYTES} or w.number = 1) then to_json(w)::text end as row
  from weighed w`;

/** Returns SQL for the order of the keys in `progress`. The metadata is only read for a job that has progress. */
const progressOrder = (row: string, progress: string): string =>
  `case when ${progress} is not null then ${orderIn(`${row}.metadata`, 'progressOrder')} end`;

export const selectEnded: MakeStatement = (schema) => ({ text: endedText(schema, 'null::jsonb') });

/**
 * Reports the ended jobs like `selectEnded`, and also the live jobs in `$4` that have changed. An unchanged job returns
 * no row. `$6` is the clock offset.
 *
 * `$5` has the change marker (`mark`) that the caller last saw for each job. A marker consists of the job's status and
 * the id of the transaction that wrote its row. The status is included because it can change without a write, as time
 * passes. The ids of the job's open batches are included too. Only a job that can be undone can have an open batch, so
 * other jobs skip that lookup. The same goes for the open records of a job with steps.
 * `offset 0` makes the planner look up one id at a time.
 */
const selectWatched: MakeStatement = (schema) => ({
  text: `${endedText(schema, 'progress')}
union all
select a.id::text, 'live', to_json(l)::text from unnest($4::uuid[], $5::text[]) as a (id, mark), lateral (
  select j.id, j.name, s.status, j.progress, ${progressOrder('j', 'j.progress')} as "progressOrder", j.failures,
         left(j.last_error, ${ERROR_HEAD_LENGTH}) as error, concat(j.xmin, s.status, s.batches, hashtextextended(s.records::text, 0)) as mark,
         s.batches as "openBatchIds", s.records as "openRecords"
    from ${schema}.job j, lateral (
      select ${liveStatus('j', askedAt('$6'))} as status, case when j.undo is not null then (
        select array_agg(b.id order by b.id) from ${schema}.batch b where b.parent_id = j.id and b.ended_at is null) end as batches,
        case when j.version > ${HASHED_KEYS_MARK} then (
        select json_agg(json_strip_nulls(json_build_object('name', r.name, 'kind', r.kind, 'value', case when r.kind = 'batch' then r.value::text end))
                        order by r.began_at, r.no)
          from ${schema}.step r where r.job_id = j.id and r.state = 'open') end as records offset 0) s
   where j.id = a.id and concat(j.xmin, s.status, s.batches, hashtextextended(s.records::text, 0)) is distinct from a.mark offset 0
) l`,
});

/** Selects those of the jobs `$1` that were recently discarded. */
const selectDiscarded: MakeStatement = (schema) => ({
  text: `select a.id::text as id from unnest($1::uuid[]) as a (id)
          where (select true from ${schema}.discarded_job x where x.key = ${discardedKey('a.id')})`,
});

/**
 * Returns how the given jobs ended, in one statement. By default, the search covers only the history partitions from a
 * day before the oldest job was created until tomorrow. With `everywhere`, it covers all partitions.
 */
export async function endedJobs(
  session: PostgresSession,
  ids: readonly string[],
  everywhere: boolean,
): Promise<EndedAnswer> {
  return decodeEnded(await session.planned(selectEnded, endedParameters(session, ids, everywhere)));
}

export async function watchedJobs(
  session: PostgresSession,
  ids: readonly string[],
  everywhere: boolean,
  marks: WatchMarks,
): Promise<WatchedAnswer> {
  const rows = await session.planned(selectWatched, [
    ...endedParameters(session, ids, everywhere),
    [...marks.keys()],
    [...marks.values()].map((mark) => mark ?? ''),
    session.offsetMs,
  ]);
  const answer = decodeEnded(rows.filter(({ lack }) => lack !== 'live'));
  const missing = everywhere ? answer.absent.filter((id) => marks.has(id)) : [];
  const discarded = missing.length > 0 ? await session.planned(selectDiscarded, [missing]) : [];
  return {
    ...answer,
    ...(discarded.length > 0 && { discarded: discarded.map(({ id }) => id as string) }),
    live: rows.filter(({ lack }) => lack === 'live').map(decodeLiveJob),
  };
}

function endedParameters(session: PostgresSession, ids: readonly string[], everywhere: boolean): unknown[] {
  const { since, until } = everywhere ? { since: EVER, until: NEVER } : boundsOf(ids, session.offsetMs);
  return [[...ids], since, until];
}

function decodeLiveJob({ row }: Row): LiveJob {
  const { progressOrder: order, ...job } = JSON.parse(row as string) as LiveJob & { progressOrder: unknown };
  return {
    ...job,
    progress: optional(inOrder(job.progress, order)),
    error: optional(job.error),
    openBatchIds: optional(job.openBatchIds),
    openRecords: optional(job.openRecords),
  };
}

function decodeEnded(rows: readonly Row[]): EndedAnswer {
  const ended: EndedJob[] = [];
  const lacking = { absent: [] as string[], postponed: [] as string[] };
  for (const row of rows) {
    const lack = row['lack'] as keyof typeof lacking | null;
    if (lack) lacking[lack].push(row['id'] as string);
    else ended.push(decodeEndedJob(JSON.parse(row['row'] as string) as Json));
  }
  return { ended, ...lacking };
}

function decodeEndedJob(v: Json): EndedJob {
  const status = v['status'] as TerminalJobStatus;
  return {
    id: v['id'] as string,
    name: v['name'] as string,
    status,
    ...(v['progress'] !== null && { progress: inOrder(v['progress'], v['progress_order']) }),
    // `kept` distinguishes a handler that returned null from a job that has no stored result.
    result: v['kept'] === true ? inOrder(v['result'], v['result_order']) : undefined,
    ...(typeof v['result_gaps'] === 'string' && { resultGaps: v['result_gaps'] }),
    error: (v['error'] as string | null) ?? undefined,
    executions: v['executions'] as number,
    failures: v['failures'] as number,
    crashes: v['crashes'] as number,
  };
}

function boundsOf(ids: readonly string[], offsetMs: number): { since: string; until: string } {
  let oldestMs = wallClockMs();
  for (const id of ids) oldestMs = Math.min(oldestMs, idTime(id) ?? Number.NEGATIVE_INFINITY);
  return {
    since: Number.isFinite(oldestMs) ? isoText(new Date(oldestMs - DAY_MS + Math.min(0, offsetMs))) : EVER,
    until: tomorrow(offsetMs),
  };
}

function tomorrow(offsetMs: number): string {
  return isoText(new Date(wallClockMs() + DAY_MS + Math.max(0, offsetMs)));
}
