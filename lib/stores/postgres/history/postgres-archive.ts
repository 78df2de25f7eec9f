/**
 * Implements `ArchiveStore` for PostgreSQL. postgres-store.ts creates the class, and retention reads the state. Pages
 * are read on the app's connections, so that a large page cannot delay a rescue on the service connection.
 */
import {
  type ArchivePage,
  type ArchiveProgress,
  type ArchiveSource,
  type ArchiveSpan,
  type ArchiveState,
  type ArchiveStore,
  NOTHING_ARCHIVED,
} from '../../../store/upkeep/archive-store.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import type { RetentionRequest } from '../../../store/upkeep/upkeep.js';
import { KEPT, SHOWN } from '../sql/job-columns.js';
import { decodeJob } from '../query/by-id.js';
import type { PostgresSession, RunQuery } from '../session.js';
import { columnsOf, estimatedBytes, FIRST_ID, type MakeStatement, storeClock } from '../sql/statements.js';
import { withoutMark } from '../sql/version-marks.js';
import { findExpiredDays, spanOf } from './expired-days.js';

/**
 * A day is archived no sooner than this after its end. A statement that read the clock just before midnight may still
 * be waiting for a lock, and has not touched the day's partition yet.
 */
const DAY_MARGIN_MS = 10 * 60_000;

/** The approximate maximum size of the values in one page. A page always has at least one job. */
const MAX_PAGE_BYTES = 8_000_000;

export class PostgresArchive implements ArchiveStore {
  constructor(private readonly session: PostgresSession) {}

  state(): Promise<ArchiveState | undefined> {
    return readArchiveState(this.session, this.session.byApp());
  }

  async turnOn(): Promise<void> {
    await this.session.service(insertState, [this.session.offsetMs, asciiJson(NOTHING_ARCHIVED)]);
  }

  async turnOff(): Promise<void> {
    await this.session.app(deleteState);
  }

  async takeOver(runId: string): Promise<ArchiveProgress | undefined> {
    const [row] = await this.session.service(updateRun, [runId]);
    return row && (JSON.parse(row['progress'] as string) as ArchiveProgress);
  }

  async save(runId: string, progress: ArchiveProgress): Promise<boolean> {
    const { session } = this;
    return (await session.service(updateProgress, [session.offsetMs, runId, asciiJson(progress)])).length > 0;
  }

  async nextSpan(
    source: ArchiveSource,
    fromMs: number,
    request: RetentionRequest,
  ): Promise<ArchiveSpan | undefined> {
    const { session } = this;
    const nowMs = (await session.now()).getTime();
    if (source === 'deadLetter') {
      const untilMs = Math.floor(nowMs - request.deadLetterMs);
      return untilMs > fromMs ? { fromMs, untilMs } : undefined;
    }
    const { history } = await findExpiredDays(session, request);
    const partition = history.find((expired) => spanOf(expired).untilMs > fromMs);
    if (!partition || spanOf(partition).untilMs + DAY_MARGIN_MS > nowMs) return undefined;
    const [writer] = await session.service(selectWriter, [`${session.schema}.${partition.name}`]);
    if (!writer) return spanOf(partition);
    throw new StoreError(
      'unavailable',
      `STORE_FAULT: An open transaction (${writer['who'] as string}) has written to ${partition.name}, ` +
        'so that day cannot be archived until the transaction ends.',
      undefined,
    );
  }

  async page(source: ArchiveSource, span: ArchiveSpan, limit: number, cursor?: string): Promise<ArchivePage> {
    const { session } = this;
    const [from, until] = [span.fromMs, span.untilMs].map((ms) => new Date(ms).toISOString());
    const [afterId, afterTime] = cursor?.split(' ') ?? [FIRST_ID, from];
    // The transaction forces index scans. On a table without statistics, each page could otherwise sort the whole day.
    const rows = await session.indexed(PAGE_OF[source], [from, until, afterId, afterTime, limit]);
    const last = rows.at(-1);
    const isLast = rows.length < limit && Number(last?.['found'] ?? 0) === rows.length;
    return {
      jobs: rows.map((row) => ({
        ...decodeJob(row),
        ...(row['missing_field'] !== null && { payload: undefined }),
      })),
      cursor: isLast ? undefined : (last?.['cursor'] as string),
    };
  }
}

export async function readArchiveState(
  session: PostgresSession,
  run: RunQuery,
): Promise<ArchiveState | undefined> {
  const [row] = await run(session.statement(selectState), []);
  if (!row) return undefined;
  const progress = JSON.parse(row['progress'] as string) as ArchiveProgress;
  return { progress, savedAt: new Date(Number(row['saved_ms'])) };
}

function asciiJson(progress: ArchiveProgress): string {
  const escape = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(progress).replace(/[^ -~]/g, escape);
}

const selectState: MakeStatement = (schema) => ({
  text: `select progress, (extract(epoch from saved_at) * 1000)::text as saved_ms from ${schema}.archive`,
});

const insertState: MakeStatement = (schema) => ({
  text: `insert into ${schema}.archive (progress, saved_at) values ($2, ${storeClock('$1')}) on conflict do nothing`,
});

const deleteState: MakeStatement = (schema) => ({ text: `delete from ${schema}.archive` });

const updateRun: MakeStatement = (schema) => ({
  text: `update ${schema}.archive set run_id = $1 returning progress`,
});

const updateProgress: MakeStatement = (schema) => ({
  text: `update ${schema}.archive set progress = $3, saved_at = ${storeClock('$1')} where run_id = $2 returning 1`,
});

/**
 * Finds an open transaction that has written to the partition `$1`. The app can end a job inside its own transaction,
 * by replacing the job, and the history row then appears only at the commit.
 */
const selectWriter: MakeStatement = () => ({
  text: `
select coalesce('session ' || pid, 'prepared') as who from pg_locks
 where relation = to_regclass($1::text) and mode = 'RowExclusiveLock'
   and database = (select oid from pg_database where datname = current_database()) limit 1`,
});

const OUTCOME = 'scheduled_at, begun_at, ended_at, node, executions, failures, crashes';
const LARGE = ['payload', 'result', 'error', 'progress', 'metadata', 'tags'];

/**
 * Builds the query for one page of the jobs that ended from `$1` until `$2`. The page starts after the job with the id
 * `$3` and the end time `$4`, and has at most `$5` jobs.
 *
 * `indexed` is the column of the table's index. Its values are not unique, so `tieBreaker` completes the order. The
 * inner query orders only by the index, so that no plan has to sort more than a page and its ties.
 */
const selectPage =
  (
    table: string,
    outcome: string,
    indexed: 'id' | 'ended_at',
    tieBreaker: 'id' | 'ended_at',
  ): MakeStatement =>
  (schema) => {
    const after = { id: '$3::uuid', ended_at: '$4::timestamptz' };
    const order = `${indexed}, ${tieBreaker}`;
    const unchanged = `${SHOWN.replace(' version,', '')}, ${OUTCOME}, status, result, error, progress`;
    return {
      text: `
with page as materialized (
  select * from (
    select ${KEPT}, ${OUTCOME}, claim_seq, error, progress, ${outcome} from ${schema}.${table}
     where ended_at >= $1::timestamptz and ended_at < $2::timestamptz and ${indexed} >= ${after[indexed]}
       and (${indexed} > ${after[indexed]} or ${tieBreaker} > ${after[tieBreaker]})
     order by ${indexed} fetch first ($5::int) rows with ties
  ) t order by ${order} limit $5::int
),
whole as materialized (
  select ${columnsOf('g', unchanged)}, g.claim_seq::text as claim_seq, ${withoutMark(schema, 'g')} as version, false as pause_requested,
         coalesce(g.payload, (select p.payload from ${schema}.job_payload p where p.job_id = g.id)) as payload
    from page g
),
with_sizes as materialized (
  select w.*, row_number() over earlier as row_no, count(*) over () as found,
         sum(${LARGE.map((column) => estimatedBytes(`w.${column}`)).join(' + ')}) over earlier as bytes
    from whole w window earlier as (order by ${order} rows unbounded preceding)
)
select to_json(v)::text as row, v.found::text as found, case when v.payload is null then 'payload' end as missing_field,
       v.id || ' ' || (to_json(v.ended_at) #>> '{}') as cursor
  from with_sizes v where v.bytes <= ${MAX_PAGE_BYTES} or v.row_no = 1 order by v.row_no`,
    };
  };

export const PAGE_OF: Readonly<Record<ArchiveSource, MakeStatement>> = {
  history: selectPage('job_history', 'outcome as status, result', 'id', 'ended_at'),
  deadLetter: selectPage('dead_letter', `'failed' as status, null::jsonb as result`, 'ended_at', 'id'),
};
