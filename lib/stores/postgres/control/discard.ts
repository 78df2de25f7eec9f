/**
 * Deletes ended jobs with everything that is stored about them, one page at a time, for `JobRecords.discard`.
 * A job and its rows in other tables are deleted in one transaction, while the job's row is locked. So a redrive gets
 * either the whole job or none, and a crash leaves no data behind. No statement waits for the lock of a job.
 */
import { childId, MAX_BATCH_JOBS } from '../../../jobs/definition/batches.js';
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import type { TerminalJobStatus } from '../../../jobs/job-status.js';
import { RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';
import type { ControlCursor, DiscardStep, JobQuery } from '../../../store/jobs/job-control.js';
import { isStillNeeded, type JobUses, keptAmong, type UsedJob } from '../../../store/rules/discard.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { DISCARD_NOTE_MS } from '../../../store/jobs/watched-jobs.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { eraseLeftovers } from '../history/leftovers.js';
import { batchOf, discardedKey } from '../sql/derived-ids.js';
import { ALIASES, conditionOn, type JobTable, Parameters, tablesOf, tableOf } from '../query/find-jobs.js';
import { ownTransaction, type PostgresSession, retryStalePlan } from '../session.js';
import { idsTagged, type MakeStatement, parseRows, storeClock } from '../sql/statements.js';
import { notedCancels } from '../steps/batches.js';
import { matching, MAX_LOCK_WAIT_MS, sourceOf } from './many-jobs.js';

/** The tables in which a job can have many rows. */
const DETAIL_TABLES = ['execution', 'step', 'job_log', 'stream'];
const PARTITIONED_TABLES = ['job_history', 'execution'];
/** A transaction takes no more jobs once they have this many rows in one of `DETAIL_TABLES`. */
export const MAX_DETAIL_ROWS = 10_000;
/** The delay before locked jobs are tried again. */
const LOCK_POLL_MS = 50;

const ENDED_TABLES: readonly JobTable[] = ['history', 'dead'];

/** The result of one transaction, for the jobs that were given to it. A job that no longer matches is not listed. */
interface Round {
  /** The jobs that match the query, whether or not they could be locked. */
  readonly matched: readonly string[];
  /** The deleted jobs that match the query. This can include failure jobs from a later page. */
  readonly deleted: readonly string[];
  /** All deleted jobs, including the failure jobs that do not match the query. */
  readonly gone: readonly string[];
  readonly needed: readonly string[];
  /** The jobs that another transaction has locked, or whose failure job it has locked. */
  readonly locked: readonly string[];
  /** The jobs that did not fit into the transaction. */
  readonly postponed: readonly string[];
  readonly isLimited: boolean;
}

/**
 * Runs one step of a discard: finds the next page of matching jobs, and deletes those that are no longer needed. Jobs
 * that stay locked for two seconds count as matched, but not as deleted.
 */
export async function discardStep(
  session: PostgresSession,
  query: JobQuery,
  cursor: ControlCursor | undefined,
  signal?: AbortSignal,
): Promise<DiscardStep> {
  if (endedTablesOf(query).length === 0) return { matched: 0, deleted: 0, leftOut: 0, next: undefined };
  const { ids, next } = await findPage(session, query, cursor);
  const matched = new Set(query.ids ? [] : ids);
  const deleted = new Set<string>();
  let needed: string[] = [];
  let left = ids;
  let isLimited = false;
  let waitedMs = 0;
  let failure: DiscardStep['failure'];
  try {
    while (left.length > 0) {
      const round = await deleteSome(session, query, left);
      for (const id of round.matched) matched.add(id);
      for (const id of round.deleted) deleted.add(id);
      isLimited ||= round.isLimited;
      needed.push(...round.needed);
      left = [...round.locked, ...round.postponed];
      if (round.gone.length > 0) {
        // A node may have saved log lines while the transaction was open. `appendLogs` deletes any later lines itself.
        await session.planned(deleteLogLines, [round.gone]);
        // The jobs of a batch are no longer needed if their failed parent has just been deleted.
        [left, needed] = [[...left, ...needed], []];
      } else if (round.locked.length > 0) {
        if (waitedMs >= MAX_LOCK_WAIT_MS) left = round.postponed;
        else await sleep(realTime, LOCK_POLL_MS);
        waitedMs += LOCK_POLL_MS;
      }
    }
    if (!next && query.tags?.length) await eraseLeftovers(session, signal);
  } catch (cause) {
    if (deleted.size === 0) throw cause;
    failure = { cause };
  }
  return {
    matched: matched.union(deleted).size,
    deleted: deleted.size,
    leftOut: needed.length,
    next,
    ...(isLimited && { limited: true }),
    ...(failure && { failure }),
  };
}

/** Returns those of the jobs that a discard of all of them would keep. */
export async function keptByDiscard(session: PostgresSession, ids: readonly string[]): Promise<string[]> {
  const rows = await retryStalePlan(() => session.planned(selectFacts, [ids]));
  return keptAmong(parseRows<JobFacts>(rows).map(usesOf));
}

/**
 * Runs one transaction. It is repeated once if retention drops a partition at the same moment. Its statements find their
 * rows by id, so their plans are kept. A plan for given ids would weigh each id for each partition.
 */
function deleteSome(session: PostgresSession, query: JobQuery, ids: readonly string[]): Promise<Round> {
  return retryStalePlan(() =>
    ownTransaction(
      session,
      (inside) => new DiscardTransaction(session, inside, query).deleteSome(ids),
      'plan',
    ),
  );
}

/**
 * Scans the history and the dead letter from the same id, and keeps the part that both scans have covered. So jobs
 * are handled in the order of their ids, and a failed parent comes before the jobs of its batches. The ids of a query
 * need no scan, because the transaction checks the query for each job.
 */
async function findPage(
  session: PostgresSession,
  query: JobQuery,
  cursor: ControlCursor | undefined,
): Promise<{ readonly ids: readonly string[]; readonly next: ControlCursor | undefined }> {
  const source = sourceOf(query, cursor?.after);
  if ('ids' in source)
    return { ids: source.ids, next: source.next ? { after: source.next, asOf: '' } : undefined };
  const parameters = new Parameters(session.schema, session.offsetMs);
  const start = cursor
    ? parameters.add(cursor.asOf, 'timestamptz')
    : storeClock(parameters.add(session.offsetMs, 'float8'));
  const scans = endedTablesOf(query).map((table) => {
    // Jobs that end after the action has started are ignored, because otherwise the action might never finish.
    const cutoff = ` and ${ALIASES[table]}.ended_at <= (select as_of from clock)`;
    const condition = conditionOn(table, query, parameters) + cutoff;
    const relation = tableOf(session.schema, table);
    const { matched, last } = matching(table, relation, query, source, condition, parameters);
    return `(with matched as materialized (${matched})
  select 'matched', id::text from matched union all select 'last', (${last})::text)`;
  });
  const text = `
with clock as materialized (select ${start} as as_of)
select 'start' as tag, to_char(as_of at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') as id from clock
union all ${scans.join('\nunion all ')}`;
  const rows = await session.indexed({ text }, parameters.values);
  const [asOf = ''] = idsTagged(rows, 'start');
  const [after] = idsTagged(rows, 'last').filter(Boolean).sort();
  const isDone = after === undefined || (query.batchId && after > childId(query.batchId, MAX_BATCH_JOBS - 1));
  return {
    ids: idsTagged(rows, 'matched').filter((id) => after === undefined || id <= after),
    next: isDone ? undefined : { after, asOf },
  };
}

function endedTablesOf(query: JobQuery): JobTable[] {
  return tablesOf(query).filter((table) => table !== 'live');
}

/** The facts about a locked job that decide whether it can be deleted. */
interface JobFacts extends Pick<JobUses, 'isInOpenBatch'> {
  readonly id: string;
  readonly status: TerminalJobStatus;
  readonly parentId: string | null;
  readonly batchParent: JobUses['batchParent'] | null;
  readonly failureJobs: readonly FailureJob[];
}

interface FailureJob {
  readonly id: string;
  readonly isLive: boolean;
}

/** Sends the statements of one transaction. */
class DiscardTransaction {
  constructor(
    private readonly session: PostgresSession,
    private readonly inside: StoreTransaction,
    private readonly query: JobQuery,
  ) {}

  /** Deletes the first of the jobs, as many as fit into one short transaction. */
  async deleteSome(given: readonly string[]): Promise<Round> {
    const { session, inside, query } = this;
    // The first job always fits.
    const [fitting] = given.length > 1 ? await session.app(selectLastFitting, [given], inside) : [];
    const last = (fitting?.['id'] ?? null) as string | null;
    const ids = given.filter((id) => last === null || id <= last);
    const { taken, skipped } = await this.#lock(ids, query);
    // The facts are read by a later statement than the locks, so that they include the job's latest failure.
    const jobs =
      taken.size > 0 ? parseRows<JobFacts>(await session.app(selectFacts, [[...taken]], inside)) : [];
    const unneeded = jobs.filter((job) => !isNeeded(job));
    const failureJobsOf = (some: readonly JobFacts[]): string[] =>
      some.flatMap(({ failureJobs }) => failureJobs.map(({ id }) => id));
    const takenFailureJobs = (await this.#lock(failureJobsOf(unneeded), {})).taken;
    const isComplete = (job: JobFacts): boolean =>
      job.failureJobs.every(({ id }) => takenFailureJobs.has(id));
    const complete = unneeded.filter(isComplete);
    const matchingFailureJobs = (await this.#lock(failureJobsOf(complete), query)).taken;
    const gone = [...complete.map(({ id }) => id), ...failureJobsOf(complete)];
    const [deletion] = gone.length > 0 ? await session.app(deleteJobs, [gone, session.offsetMs], inside) : [];
    return {
      matched: [...taken, ...skipped],
      deleted: [...complete.map(({ id }) => id), ...matchingFailureJobs],
      gone,
      needed: jobs.filter(isNeeded).map(({ id }) => id),
      locked: [...skipped, ...unneeded.filter((job) => !isComplete(job)).map(({ id }) => id)],
      postponed: given.filter((id) => last !== null && id > last),
      isLimited: deletion?.['is_limited'] === 'true',
    };
  }

  /** Locks those of the jobs that have ended and match the query. `skipped` lists the jobs that are locked by others. */
  async #lock(
    ids: readonly string[],
    query: JobQuery,
  ): Promise<{ readonly taken: ReadonlySet<string>; readonly skipped: readonly string[] }> {
    const tables = endedTablesOf(query);
    if (ids.length === 0) return { taken: new Set(), skipped: [] };
    const { schema, offsetMs } = this.session;
    const parameters = new Parameters(schema, offsetMs);
    const parts = tables.map((table) => {
      const id = `${ALIASES[table]}.id`;
      const pruning = table === 'history' ? ` and ${inUsedPartitions(`${schema}.job_history`)}` : '';
      const found = `select ${id} from ${tableOf(schema, table)}
   where ${id} = any (${parameters.add(ids, 'uuid[]')}) and (${conditionOn(table, query, parameters)}) is true${pruning}`;
      return `(with taken as materialized (${found} for update skip locked)
  select 'taken' as tag, id::text as id from taken union all select 'found', id::text from (${found}) f)`;
    });
    const rows = await this.session.app({ text: parts.join('\nunion all ') }, parameters.values, this.inside);
    const taken = new Set(idsTagged(rows, 'taken'));
    return { taken, skipped: idsTagged(rows, 'found').filter((id) => !taken.has(id)) };
  }
}

function isNeeded(job: JobFacts): boolean {
  return isStillNeeded(job.status, usesOf(job));
}

function usesOf({ parentId, batchParent, failureJobs, ...job }: JobFacts): UsedJob {
  const hasLiveFailureJob = failureJobs.some(({ isLive }) => isLive);
  return {
    ...job,
    parentId: parentId ?? undefined,
    batchParent: batchParent ?? undefined,
    hasLiveFailureJob,
  };
}

/**
 * Returns a SQL condition that every row of a partitioned table meets, but that lets PostgreSQL skip the partitions of
 * the coming days if they are empty. Otherwise each id would be looked up in each of those partitions.
 */
function inUsedPartitions(table: string): string {
  const tomorrow = `date_trunc('day', now() + interval '24 hours', 'UTC')`;
  return `ended_at < (select case when exists (select from ${table} where ended_at >= ${tomorrow}) then 'infinity' else ${tomorrow} end)`;
}

/** Returns SQL for the rows of a table that belong to the jobs `$1`. */
function rowsOfJobs(schema: string, name: string): string {
  const table = `${schema}.${name}`;
  const rows = `${table} where ${name === 'job_history' ? 'id' : 'job_id'} = any ($1::uuid[])`;
  return PARTITIONED_TABLES.includes(name) ? `${rows} and ${inUsedPartitions(table)}` : rows;
}

/** Returns the id of the last of the jobs `$1` that fits into one transaction, or null if all of them fit. */
const selectLastFitting: MakeStatement = (schema) => ({
  text: `select least(${DETAIL_TABLES.map(
    (table) =>
      `(select job_id from ${rowsOfJobs(schema, table)} order by job_id offset ${MAX_DETAIL_ROWS} limit 1)`,
  ).join(',\n  ')})::text as id`,
});

/** Returns SQL for the lowest id that was created at a time, which is given in whole milliseconds since 1970. */
const firstIdAt = (ms: string): string => `rpad(lpad(to_hex(${ms}), 12, '0'), 32, '0')::uuid`;

const msOf = (time: string): string => `floor(extract(epoch from ${time}) * 1000)::bigint`;

/**
 * Selects the `JobFacts` of the ended jobs `$1`.
 *
 * No index leads from a job to its failure jobs, because every job would pay for that index. But the id of a failure
 * job starts with the time of the failure, so only the ids of those moments are searched. A job that was redriven can
 * have failed several times, and its executions say when. If retention has deleted the first executions of such a
 * job, the time that they covered is searched as a whole. Overlapping spans are merged, so that no row is read twice.
 */
const selectFacts: MakeStatement = (schema) => {
  const columns = 'id, name, parent_id, created_at, ended_at, executions, failures';
  const failureJobsIn = (table: JobTable): string => {
    const job = ALIASES[table];
    return `select ${job}.id, ${job}.parent_id, ${job}.name, ${String(table === 'live')} as is_live from ${tableOf(schema, table)}
     where ${job}.id >= s.first and ${job}.id < s.next and ${job}.parent_id is not null and ${job}.name like '%${FAILURE_SUFFIX}'`;
  };
  return {
    text: `
with ended as materialized (
  select ${columns}, outcome as status from ${rowsOfJobs(schema, 'job_history')}
  union all
  select ${columns}, 'failed' from ${schema}.dead_letter where id = any ($1::uuid[])
),
executed as materialized (
  select job_id, number, outcome, ended_at from ${rowsOfJobs(schema, 'execution')}
),
failing (since, until) as (
  select ended_at, ended_at from ended where status = 'failed'
  union all
  select ended_at, ended_at from executed where outcome in ('failed', 'crashed')
  union all
  select e.created_at, coalesce(min(x.ended_at), e.ended_at) from ended e left join executed x on x.job_id = e.id
   where e.executions > e.failures + (e.status = 'succeeded')::int and e.name in (select job_name from ${schema}.failure_handler)
   group by e.id, e.created_at, e.ended_at having coalesce(min(x.number), 2) > 1
),
spans as materialized (
  select ${firstIdAt('lower(span)')} as first, ${firstIdAt('upper(span)')} as next
    from unnest((select range_agg(int8range(${msOf('least(since, until)')}, ${msOf('until')} + 2)) from failing)) as span
),
failure_jobs as materialized (
  select f.parent_id, f.name, json_agg(json_build_object('id', f.id, 'isLive', f.is_live)) as jobs
    from spans s cross join lateral (
    ${(['live', ...ENDED_TABLES] as const).map(failureJobsIn).join('\n    union all\n    ')} offset 0) f
   where f.parent_id = any ($1::uuid[]) group by f.parent_id, f.name
)
select json_build_object(
         'id', e.id, 'status', e.status, 'failureJobs', coalesce(f.jobs, '[]'),
         'parentId', b.parent_id, 'isInOpenBatch', b.id is not null and b.ended_at is null,
         'batchParent', coalesce((select 'live' from ${schema}.job p where p.id = b.parent_id),
                                 (select 'failed' from ${schema}.dead_letter p where p.id = b.parent_id)))::text as row
  from ended e left join failure_jobs f on f.parent_id = e.id and f.name = e.name || '${FAILURE_SUFFIX}'
  left join lateral (select * from ${schema}.batch where e.parent_id is not null and id = ${batchOf('e.id')} limit 1) b on true`,
  };
};

/**
 * Deletes the ended jobs `$1` with their rows in other tables. `$2` is the clock offset. Triggers delete the rows of
 * `step_commit`, and release an ordered queue that a failed job has blocked.
 *
 * - A failed job of a batch counts as canceled from now on. See `isStillNeeded`.
 * - A run of a schedule that was triggered with its own payload and had to wait keeps a copy of that payload, and
 *   of the tags and the context.
 */
const deleteJobs: MakeStatement = (schema) => ({
  text: `
with history as (delete from ${rowsOfJobs(schema, 'job_history')} returning id, ended_at, metadata ->> '${RECURRENCE_KEYS.schedule}' as schedule_id),
failed as (
  delete from ${schema}.dead_letter where id = any ($1::uuid[])
  returning id, ended_at, metadata ->> '${RECURRENCE_KEYS.schedule}' as schedule_id, parent_id, line_order
),
${[...DETAIL_TABLES, 'job_payload', 'step_wait']
  .map((table) => `no_${table} as (delete from ${rowsOfJobs(schema, table)}),`)
  .join('\n')}
${notedCancels(schema, 'failed')},
noted as (
  insert into ${schema}.discarded_job (key, at)
  select ${discardedKey('g.id')}, c.now from (select id, ended_at from history union all select id, ended_at from failed) g,
         (select ${storeClock('$2')} as now) c
   where g.ended_at > c.now - interval '${DISCARD_NOTE_MS} milliseconds'
  on conflict do nothing
),
no_triggered_payload as (
  update ${schema}.occurrence set payload = null, tags = null, extras = null
   where schedule_id = any (array(select schedule_id from history where schedule_id is not null
                                  union select schedule_id from failed where schedule_id is not null))
     and triggered and job_id = any ($1::uuid[])
)
select exists (select from failed where line_order is not null)::text as is_limited`,
});

const deleteLogLines: MakeStatement = (schema) => ({
  text: `delete from ${schema}.job_log where job_id = any ($1::uuid[])`,
});
