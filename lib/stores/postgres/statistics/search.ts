/**
 * Lists and counts the jobs that match any filter, for the PostgreSQL statistics store. The work for one call must stay
 * bounded. Most filters have no index, because every index slows down every job. If an index narrows the search to a
 * few rows, those rows are read. Otherwise a list scans a limited range of ids, and a count uses a sample.
 */
import { defined } from '../../../support/collections/defined.js';
import { ACTS_ON, type JobAction, type JobStatus } from '../../../jobs/job-status.js';
import type { JobQuery, PageRequest } from '../../../store/jobs/job-control.js';
import type { JobCount, SearchedJobs } from '../../../store/operations/statistics-store.js';
import { actedOn } from '../control/many-jobs.js';
import { decodeJob } from '../query/by-id.js';
import {
  ALIASES,
  conditionOn,
  findJobs,
  type JobTable,
  Parameters,
  tablesOf,
  tableOf,
} from '../query/find-jobs.js';
import { isAtWait } from '../query/live-status.js';
import { withWaitingFor } from '../query/waiting-jobs.js';
import type { RunQuery, PostgresSession } from '../session.js';
import { ALL_RANKS } from '../sql/statements.js';
import { ERROR_READ_BUDGET, IS_ESTIMATED, type ReadBudget, survey, DEFAULT_READ_BUDGET } from './sample.js';
import { WAITING, PAUSED, SUSPECT, PENDING, STATUS } from '../sql/job-codes.js';

const DAY_MS = 86_400_000;
/**
 * If an index narrows the search to at most this many rows, all of those rows are fetched instead of scanning in id
 * order.
 */
const FEW_ROWS = 5_000;

/** How far the clock of the process that created a job id may be ahead of the database's clock. */
const CLOCK_SKEW_MS = 60_000;

/**
 * Returns one page of matching jobs. If the filter has an upper time bound and none of the newest jobs match, the
 * search jumps to that time. This works because a job id starts with the time of the enqueue.
 */
export async function searchJobs(
  ask: RunQuery,
  session: PostgresSession,
  query: JobQuery,
  page: PageRequest,
): Promise<SearchedJobs> {
  const found = await searchWindow(ask, session, query, page);
  const until = query.created?.until ?? query.ended?.until;
  if (!until || found.before === undefined || found.jobs.length > 0) return found;
  const time = (until.getTime() + CLOCK_SKEW_MS).toString(16).padStart(12, '0');
  const before = `${time.slice(0, 8)}-${time.slice(8)}-0000-0000-000000000000`;
  return before < found.before ? searchWindow(ask, session, query, { ...page, before }) : found;
}

async function searchWindow(
  ask: RunQuery,
  session: PostgresSession,
  query: JobQuery,
  page: PageRequest,
): Promise<SearchedJobs> {
  const { schema, offsetMs } = session;
  const parameters = new Parameters(schema, offsetMs);
  const windows: string[] = [];
  for (const table of tablesOf(query)) {
    const few = await fewRows(ask, session, table, query, parameters);
    windows.push(windowOf(few ?? tableOf(schema, table), table, query, page, parameters));
  }
  if (windows.length === 0) return { jobs: [], before: undefined, partial: false };
  // Read all tables in one statement, so that a job that ends during the search is found exactly once.
  const text = `select u.id::text, hit::text, edge::text from (${windows.join(' union all ')}) u order by u.id desc`;
  const rows = await ask({ text }, parameters.values);
  // Each table is scanned from its newest id downwards, and `edge` marks where a scan stopped. The tables may stop at
  // different ids. Drop the matches below the highest `edge`, because not all tables were scanned that far.
  const edge = rows.find((row) => row['edge'] === 'true')?.['id'] as string | undefined;
  const hits = rows
    .filter((row) => row['hit'] === 'true')
    .map((row) => row['id'] as string)
    .filter((id) => id >= (edge ?? ''));
  const ids = hits.slice(0, page.limit);
  const shown = ids.length > 0 ? findJobs(schema, { ids }, page, 'brief', offsetMs) : undefined;
  const found = shown ? await ask({ text: shown.text }, shown.parameters) : [];
  const brief = found.map((row) => ({ ...decodeJob(row), payload: undefined }));
  const jobs = await withWaitingFor(session, brief, ask);
  if (Number(found[0]?.['found']) > jobs.length) return { jobs, before: jobs.at(-1)?.id, partial: false };
  if (hits.length > ids.length) return { jobs, before: ids.at(-1), partial: false };
  return { jobs, before: edge, partial: edge !== undefined && ids.length < page.limit };
}

/**
 * Builds a query that scans a limited range of ids in one table, newest first, and stops when the page is full. It
 * returns rows `(id, hit, edge)`. `hit` marks a match, and `edge` marks the last row of the range, if the scan gets
 * that far. With a tenant, the range has only that tenant's jobs.
 */
function windowOf(
  source: string,
  table: JobTable,
  query: JobQuery,
  { limit, before }: PageRequest,
  parameters: Parameters,
): string {
  const id = `${ALIASES[table]}.id`;
  const { rows } = readBudgetOf(query);
  return `(
  select * from (
    select ${id}, (${conditionOn(table, query, parameters)}) as hit,
           row_number() over (order by ${id} desc rows unbounded preceding) = ${rows} as edge
      from ${source}
     where ${conditionOn(table, { tenant: query.tenant, ...(table === 'history' && daysOf(query)) }, parameters)}
           ${before === undefined ? '' : `and ${id} < ${parameters.add(before, 'uuid')}`}
     order by ${id} desc limit ${rows}
  ) w where hit or edge limit ${limit + 1})`;
}

/**
 * Widens the query's time range to whole days, for a scan of the history. Whole days let the planner skip partitions.
 * With a finer filter, rejected rows would not count towards the scan's LIMIT, so the scan could read any number of
 * rows.
 */
function daysOf({ ended, created }: JobQuery): JobQuery {
  const day = (time: Date | undefined, later: number): Date | undefined =>
    time && new Date((Math.floor(time.getTime() / DAY_MS) + later) * DAY_MS);
  const lastMoment = ended?.until && new Date(ended.until.getTime() - 1);
  return {
    ended: defined({ from: day(ended?.from, 0) ?? day(created?.from, -1), until: day(lastMoment, 1) }),
  };
}

export async function estimateCount(
  ask: RunQuery,
  session: PostgresSession,
  asked: JobQuery,
  action: JobAction | undefined,
): Promise<JobCount> {
  const query = action ? { ...asked, statuses: asked.statuses ?? ACTS_ON[action] } : asked;
  const total = { count: 0, estimated: false };
  const tables = tablesOf(query);
  const { rows, pages } = readBudgetOf(query);
  const budget = { rows: Math.ceil(rows / tables.length), pages: Math.ceil(pages / tables.length) };
  for (const table of tables) {
    const parameters = new Parameters(session.schema, session.offsetMs);
    const hit = `${conditionOn(table, query, parameters)} and ${action ? actedOn(action) : 'true'}`;
    const few = await fewRows(ask, session, table, query, parameters);
    const text = few
      ? `select count(*)::text as count from ${few} where ${hit}`
      : `with ${survey(session.schema, table, `(${hit}) as hit`, budget)}
         select coalesce(sum(weight), 0)::text as count, ${IS_ESTIMATED}::text as estimated from surveyed where hit`;
    const [row] = await ask({ text }, parameters.values);
    total.count += Number(row?.['count']);
    total.estimated ||= row?.['estimated'] === 'true';
  }
  return total;
}

function readBudgetOf({ errorGroups }: JobQuery): ReadBudget {
  return errorGroups ? ERROR_READ_BUDGET : DEFAULT_READ_BUDGET;
}

/**
 * Tries to narrow the search to a few rows with an index. Returns SQL for a FROM clause that selects those rows under
 * the table's alias, or `undefined` if no index narrows the search enough.
 */
async function fewRows(
  ask: RunQuery,
  session: PostgresSession,
  table: JobTable,
  query: JobQuery,
  parameters: Parameters,
): Promise<string | undefined> {
  const { schema, offsetMs } = session;
  const select = (columns: string, ranges: readonly string[]): string =>
    ranges
      .map((range) => `select ${columns} from ${tableOf(schema, table)} where ${range}`)
      .join(' union all ');
  // Jobs that wait for a signal, a batch or a timer look like delayed jobs in the index on due times. So they are found
  // through the table `step_wait` instead.
  const { ids, businessKeys, tenant, statuses = [] } = query;
  const byWaits =
    table === 'live' &&
    !ids &&
    !(businessKeys ?? tenant) &&
    statuses.includes('waiting') &&
    !statuses.includes('pending');
  if (!ids) {
    const probed = new Parameters(schema, offsetMs);
    const ranges = select('1', indexRanges(table, query, probed));
    if (ranges === '') return undefined;
    const waits = byWaits ? ` union all select 1 from ${schema}.step_wait` : '';
    const beyond = await ask({ text: `${ranges}${waits} offset ${FEW_ROWS} limit 1` }, probed.values);
    // Another index may still narrow the search among the jobs of a large tenant.
    if (beyond.length > 0)
      return tenant && fewRows(ask, session, table, { ...query, tenant: undefined }, parameters);
  }
  const ranges = indexRanges(table, query, parameters);
  if (byWaits) {
    ranges.push(`j.id = any (array(select w.job_id from ${schema}.step_wait w))
      and (${isAtWait('j', parameters.now())} and not (${ranges.join(' or ')})) is true`);
  }
  return `(${select('*', ranges)} offset 0) ${ALIASES[table]}`;
}

/**
 * Returns conditions that can each use an index, or an empty list if no index helps. The conditions do not overlap.
 * Together they cover all matches, except jobs that wait for a signal, a batch or a timer.
 */
function indexRanges(table: JobTable, query: JobQuery, parameters: Parameters): string[] {
  const { ids, businessKeys, ended, statuses, lanes, priorities } = query;
  const on = (part: JobQuery): string => conditionOn(table, part, parameters);
  if (ids) return [on({ ids })];
  if (businessKeys) return [on({ businessKeys, tenant: query.tenant, hasScopedKeys: query.hasScopedKeys })];
  if (query.tenant !== undefined) return [on({ tenant: query.tenant })];
  if (table === 'dead' && ended) return [on({ ended })];
  const wants = (status: JobStatus): boolean => statuses?.includes(status) ?? true;
  // A job with limits is never stored as pending, so a filter by limit can skip the indexes of pending jobs.
  const wantsPlain = wants('pending') && query.limit === undefined;
  if (table !== 'live' || (wantsPlain && !lanes)) return [];
  const inLanes = on(defined({ lanes }));
  return [
    ...(wantsPlain
      ? [`${PENDING} and ${on(defined({ lanes, priorities }))}`, `${SUSPECT} and ${inLanes}`]
      : []),
    ...(wants('pending') || wants('waiting') ? [rangeOfWaiting(query, parameters)] : []),
    ...(wants('paused') ? [`${PAUSED} and ${inLanes}`] : []),
    // There are few running jobs, because their number is bounded by the capacity of the nodes.
    ...(wants('running') ? [`j.status = ${STATUS.running} and ${inLanes}`] : []),
  ];
}

/**
 * Returns the index condition for jobs with limits. Users see these jobs as pending until they are due. The index is
 * sorted by lane, priority and due time. So a condition on the due time only helps if the filter also names lanes.
 */
function rangeOfWaiting(
  { statuses, lanes, priorities = ALL_RANKS }: JobQuery,
  parameters: Parameters,
): string {
  if (!lanes) return WAITING;
  const streams = `${WAITING} and ${conditionOn('live', { lanes, priorities }, parameters)}`;
  // A due job can be pending too, if it is only reserved for the nodes that know a feature.
  return statuses?.includes('pending') === false
    ? `${streams} and j.scheduled_at <= ${parameters.now()}`
    : streams;
}
