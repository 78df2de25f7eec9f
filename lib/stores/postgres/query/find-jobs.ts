/**
 * Builds the queries for `find` and `count`. Bulk actions and statistics use the same conditions. The SQL contains only
 * the conditions in the filter, and PostgreSQL plans it for the actual values, unless `keptFor` says that they do not
 * matter.
 */
import { isUuid } from '../../../support/input/values.js';
import { LIVE_STATUSES, type LiveJobStatus } from '../../../jobs/job-status.js';
import { childId, MAX_BATCH_JOBS } from '../../../jobs/definition/batches.js';
import { EXTRAS_KEY } from '../../../jobs/values/job-extras.js';
import { isoText } from '../../../jobs/values/json-writer.js';
import { withSupersededKeys } from '../../../jobs/rules/superseded-keys.js';
import { scopedKey } from '../../../jobs/rules/tenants.js';
import type { FoundJobs, JobQuery, PageRequest, TimeRange } from '../../../store/jobs/job-control.js';
import { bareKeyIn, SHOWN, tenantIn } from '../sql/job-columns.js';
import { permitText } from '../sql/stored-permits.js';
import type { PostgresSession } from '../session.js';
import { columnsOf, estimatedBytes, type Row, type SetUp } from '../sql/statements.js';
import { withoutMark } from '../sql/version-marks.js';
import { decodeJob } from './by-id.js';
import { groupedLine, headline, isInErrorGroups } from './error-text.js';
import { askedAt, isAtWait, isHeldWorkflow, isWaiting, liveStatus } from './live-status.js';
import { withWaitingFor } from './waiting-jobs.js';
import { WAITING, SUSPECT, PENDING, UNDO } from '../sql/job-codes.js';

/** The three tables in which a job can be. Each table has its own indexes, so each is queried separately. */
export type JobTable = 'live' | 'history' | 'dead';

/** The SQL alias of each table. The conditions in this file refer to the tables by these aliases. */
export const ALIASES: Readonly<Record<JobTable, string>> = { live: 'j', history: 'h', dead: 'd' };

export const TABLES: Readonly<Record<JobTable, string>> = {
  live: 'job',
  history: 'job_history',
  dead: 'dead_letter',
};

/** Returns the qualified name of a table followed by its alias, such as `"ratchet".job j`. */
export const tableOf = (schema: string, table: JobTable): string =>
  `${schema}.${TABLES[table]} ${ALIASES[table]}`;

const IN_HISTORY = ['succeeded', 'canceled'] as const;

/**
 * A job cannot end before it was created, so a filter on the earliest creation time also gives the earliest end time.
 * This margin is subtracted from that time, in case the database's clock was set back.
 */
const MARGIN = `interval '1 day'`;

/** Collects the parameters of a query while its SQL is built. A value that is used several times is sent once. */
export class Parameters {
  readonly values: unknown[] = [];
  readonly #known = new Map<unknown, string>();

  /**
   * @param schema - The quoted name of the schema, for conditions that read another table.
   * @param offsetMs - How far a test has moved the store's clock from the database's clock. Queries need the current
   * time to decide whether a job is shown as `pending` or `waiting`.
   */
  constructor(
    readonly schema: string,
    private readonly offsetMs = 0,
  ) {}

  /** Returns SQL for the store's current time. */
  now(): string {
    return askedAt(this.add(this.offsetMs, 'float8'));
  }

  /** Adds a value, and returns its placeholder with a cast, such as `$1::text`. */
  add(value: string | number | readonly unknown[], type: string): string {
    const key = typeof value === 'object' ? value : `${type} ${String(value)}`;
    const known = this.#known.get(key) ?? `$${String(this.values.push(value))}::${type}`;
    this.#known.set(key, known);
    return known;
  }
}

/** Returns the tables that can contain jobs which match the query. */
export function tablesOf({ statuses, ended, errorGroups, limit }: JobQuery): JobTable[] {
  const asked = (some: readonly string[]): boolean =>
    statuses === undefined || statuses.some((status) => some.includes(status));
  if (errorGroups) return asked(['failed']) ? ['dead'] : [];
  const tables: JobTable[] = [];
  if (!bounded(ended) && asked(LIVE_STATUSES)) tables.push('live');
  if (limit === undefined && asked(IN_HISTORY)) tables.push('history');
  if (asked(['failed'])) tables.push('dead');
  return tables;
}

/**
 * Translates the query into an SQL condition on one table. Only the filters that are set become SQL, so that the
 * planner sees which index applies. Ids, tenants and business keys have indexes, and a bound on `ended_at` skips partitions of
 * the history.
 */
export function conditionOn(table: JobTable, query: JobQuery, parameters: Parameters): string {
  const column = (name: string): string => `${ALIASES[table]}.${name}`;
  const conditions: string[] = [];
  const anyOf = (name: string, values: readonly (string | number)[] | undefined, type: string): void => {
    const [only] = values ?? [];
    if (values?.length === 1 && only !== undefined) {
      // Use `=` for a single value, because an index can then return the matching rows in id order.
      conditions.push(`${column(name)} = ${parameters.add(only, type)}`);
    } else if (values) conditions.push(`${column(name)} = any (${parameters.add(values, `${type}[]`)})`);
  };
  const within = (name: string, range: TimeRange | undefined): void => {
    if (range?.from) conditions.push(`${column(name)} >= ${time(range.from, parameters)}`);
    if (range?.until) conditions.push(`${column(name)} < ${time(range.until, parameters)}`);
  };
  anyOf('id', query.ids?.filter(isUuid), 'uuid');
  statusCondition(table, query, parameters, conditions);
  if (query.started === false) conditions.push(`${column('executions')} = 0`);
  if (query.tenant !== undefined)
    conditions.push(`${tenantIn(ALIASES[table])} = ${parameters.add(query.tenant, 'text')}`);
  if (query.held) conditions.push(table === 'live' ? isHeldWorkflow('j') : 'false');
  if (query.heldText && table === 'live')
    conditions.push(`strpos(j.last_error, ${parameters.add(query.heldText, 'text')}) > 0`);
  anyOf('name', query.names, 'text');
  if (query.version !== undefined)
    conditions.push(
      `${withoutMark(parameters.schema, ALIASES[table])} = ${parameters.add(query.version, 'int')}`,
    );
  if (table !== 'live') anyOf('node', query.nodes, 'text');
  else if (query.nodes) {
    const buckets = `select b.id from ${parameters.schema}.bucket b where b.node_id = any (${parameters.add(query.nodes, 'text[]')})`;
    conditions.push(`j.bucket = any (array(${buckets}))`);
  }
  anyOf('lane', query.lanes, 'text');
  anyOf('priority', query.priorities, 'smallint');
  const byTags = query.tags?.length ? [`${column('tags')} @> ${parameters.add(query.tags, 'text[]')}`] : [];
  if (query.untagged) {
    const named = conditionOn(table, query.untagged, parameters);
    byTags.push(`${named} and ${column('metadata')} #> '{${EXTRAS_KEY},inheritedTags}' is null`);
  }
  if (byTags.length > 0) conditions.push(`(${byTags.join(' or ')})`);
  if (query.businessKeys) conditions.push(`${column('business_key')} is not null`);
  const { businessKeys, tenant } = query;
  const keys = businessKeys && table === 'live' ? withSupersededKeys(businessKeys) : businessKeys;
  if (tenant !== undefined)
    anyOf(
      'business_key',
      keys?.flatMap((key) => [key, scopedKey(tenant, key)]),
      'text',
    );
  else if (keys && query.hasScopedKeys) {
    const [key, wanted] = [column('business_key'), parameters.add(keys, 'text[]')];
    // The partial indexes on bare keys apply only if the query repeats their conditions.
    const isIndexed =
      table === 'live'
        ? `${tenantIn(ALIASES.live)} is not null`
        : String.raw`starts_with(${key}, E'\x1ftenant\x1f')`;
    // The planner ignores the statistics of a partial index. It would expect one match in 200 rows, and read the table in
    // id order. Each repetition of the comparison divides that estimate by 200.
    const isWanted = ` and ${bareKeyIn(key)} = any (${wanted})`.repeat(3);
    conditions.push(`(${key} = any (${wanted}) or ${isIndexed}${isWanted})`);
  } else anyOf('business_key', keys, 'text');
  if (query.parentId !== undefined) {
    conditions.push(
      isUuid(query.parentId) ? `${column('parent_id')} = ${parameters.add(query.parentId, 'uuid')}` : 'false',
    );
  }
  if (query.batchId !== undefined) {
    const last = childId(query.batchId, MAX_BATCH_JOBS - 1);
    conditions.push(
      `${column('id')} > ${parameters.add(query.batchId, 'uuid')} and ${column('id')} <= ${parameters.add(last, 'uuid')}`,
    );
  }
  within('created_at', query.created);
  within('scheduled_at', query.scheduled);
  if (table !== 'live') within('ended_at', query.ended);
  if (table === 'history' && query.created?.from) {
    conditions.push(`h.ended_at >= ${time(query.created.from, parameters)} - ${MARGIN}`);
  }
  if (table === 'dead' && query.errorGroups) {
    conditions.push(
      isInErrorGroups('d.name', groupedLine('d.error'), parameters.add(query.errorGroups, 'text[]')),
    );
  }
  if (query.limit !== undefined) {
    const permit = parameters.add(permitText(query.limit, query.limitKey ?? ''), 'text');
    conditions.push(
      `${column('line')} is not null`,
      query.limitKey === undefined
        ? `exists (select from unnest(${column('turns')}) as turn where starts_with(turn, ${permit}))`
        : // The key of a `perTenant` limit is stored behind its tenant.
          `exists (select from unnest(${column('turns')} || ${column('rate_turns')}) as turn
                    where ${permit} = case when strpos(turn, chr(31)) = 0 then turn else regexp_replace(turn, E'\\t\\037tenant\\037[^\\037]*\\037', E'\\t') end)`,
    );
  }
  return conditions.length === 0 ? 'true' : conditions.join(' and ');
}

function statusCondition(
  table: JobTable,
  { statuses }: JobQuery,
  parameters: Parameters,
  conditions: string[],
): void {
  if (!statuses || table === 'dead') return;
  if (table === 'history') {
    const outcomes = IN_HISTORY.filter((status) => statuses.includes(status));
    if (outcomes.length < IN_HISTORY.length) {
      conditions.push(`h.outcome = any (${parameters.add(outcomes, 'text[]')})`);
    }
    return;
  }
  const live = statuses.filter((status): status is LiveJobStatus =>
    (LIVE_STATUSES as readonly string[]).includes(status),
  );
  const isPending = live.includes('pending');
  const storedAs = (some: readonly LiveJobStatus[]): string =>
    `j.status = any (${parameters.add(
      some.map((status) => LIVE_STATUSES.indexOf(status)),
      'smallint[]',
    )})`;
  if (!isPending && live.includes('waiting')) {
    const now = parameters.now();
    const others = live.filter((status) => status !== 'waiting');
    // Each alternative of the OR below matches one partial index. PostgreSQL can then find the matching jobs without
    // scanning all due jobs.
    const arms = [
      `${WAITING} and (${isWaiting('j', now)} or j.waits is true)`,
      ...[PENDING, SUSPECT].map((jobs) => `${jobs} and j.scheduled_at > ${now} and j.waits is true`),
      ...(others.length > 0 ? [storedAs(others)] : []),
    ];
    conditions.push(`(${arms.join(' or ')})`);
    return;
  }
  const stored = new Set<LiveJobStatus>(isPending ? [...live, 'waiting'] : live);
  if (stored.size < LIVE_STATUSES.length) conditions.push(storedAs([...stored]));
  if (isPending && !live.includes('waiting')) {
    conditions.push(`not ${isWaiting('j', parameters.now())}`, `not ${isAtWait('j', parameters.now())}`);
  }
}

const time = (date: Date, parameters: Parameters): string => parameters.add(isoText(date), 'timestamptz');

const bounded = (range: TimeRange | undefined): boolean =>
  range?.from !== undefined || range?.until !== undefined;

/** The SQL of a dynamically built query, with the values of its parameters. */
export interface ComposedQuery {
  readonly text: string;
  readonly parameters: readonly unknown[];
}

/** The columns that a page of jobs returns exactly as they are stored. */
const AS_STORED = `${SHOWN}, progress, scheduled_at, begun_at, executions, failures, crashes`;

const IN_BRIEF = AS_STORED.replaceAll(/, (metadata|progress|version)\b/g, '');

/** The columns that have the same name in all three job tables. */
const SHARED = `${AS_STORED}, payload, claim_seq`;

/** The columns whose source differs between the three job tables. `OTHERS_OF` has their expressions for each table. */
const OTHERS = 'status, result, error, ended_at, node, pause_requested, bucket, undoing, held';
const OTHERS_OF: Readonly<Record<JobTable, (parameters: Parameters) => string>> = {
  live: (
    parameters,
  ) => `${liveStatus('j', parameters.now())}, null::jsonb, j.last_error, null::timestamptz, null::text,
          j.pause_requested, j.bucket, j.undo = ${UNDO.begun}, ${isHeldWorkflow('j')}`,
  history: () => `h.outcome, h.result, h.error, h.ended_at, h.node, false, null::uuid, false, false`,
  dead: () => `'failed', null::jsonb, d.error, d.ended_at, d.node, false, null::uuid, false, false`,
};

/**
 * The approximate maximum number of bytes that payloads, results and other large values may add to one page of jobs,
 * measured as they are stored. The first job of a page is always included, regardless of its size.
 */
const MAX_PAGE_BYTES = 8_000_000;
const LARGE = ['payload', 'result', 'error', 'progress', 'metadata', 'tags'];

/**
 * Builds the query for one page of jobs, ordered by id with the newest first. Returns `undefined` if no job can match.
 *
 * Each table supplies its own page in order from its index on the id, and these pages are merged. Payloads and nodes
 * are looked up only for the rows of the final page. The view `jobs` is not used, because the planner would then join
 * every payload first.
 *
 * The query looks for one row more than the page size, so the column `found` shows whether more jobs follow. The page
 * ends early if its large values would exceed `MAX_PAGE_BYTES`, and values beyond that point are never fetched. A
 * `brief` page has no payloads, results, progress or metadata, and only the first line of each error.
 */
export function findJobs(
  schema: string,
  query: JobQuery,
  page: PageRequest,
  form: 'whole' | 'brief' = 'whole',
  offsetMs = 0,
): ComposedQuery | undefined {
  const tables = tablesOf(query);
  if (tables.length === 0) return undefined;
  const parameters = new Parameters(schema, offsetMs);
  const limit = parameters.add(page.limit + 1, 'bigint');
  const before = page.before === undefined ? undefined : parameters.add(page.before, 'uuid');
  // The planner has no statistics about tenants. If it sees a limit above the few rows that it expects, it sorts all jobs
  // of a huge tenant. A subquery hides the limit, and the planner then reads the tenant's index in order.
  const tableLimit = query.tenant === undefined ? limit : `(select ${limit})`;
  const branches = tables.map((table) => {
    const alias = ALIASES[table];
    return `(select ${columnsOf(alias, SHARED)}, ${OTHERS_OF[table](parameters)}
     from ${tableOf(schema, table)}
    where ${conditionOn(table, query, parameters)}${before ? ` and ${alias}.id < ${before}` : ''}
    order by ${alias}.id desc limit ${tableLimit})`;
  });
  const maxJobs = parameters.add(page.limit, 'bigint');
  const large =
    form === 'brief'
      ? `null::jsonb as metadata, null::jsonb as progress, null::jsonb as result, ${headline('g.error')} as error, null::jsonb as payload,
         ${tenantIn('g')} as tenant`
      : `g.metadata, g.progress, g.result, g.error,
         coalesce(g.payload, (select p.payload from ${schema}.job_payload p where p.job_id = g.id)) as payload`;
  return {
    parameters: parameters.values,
    text: `
with page as materialized (
  select * from (
    ${branches.join('\n    union all\n    ')}
  ) u (${SHARED}, ${OTHERS})
  order by id desc limit ${limit}
),
whole as materialized (
  select ${columnsOf('g', IN_BRIEF)}, g.status, g.ended_at, g.pause_requested, g.undoing, g.held, g.claim_seq::text as claim_seq,
         ${withoutMark(schema, 'g')} as version, ${large},
         coalesce(g.node, (select b.node_id from ${schema}.bucket b where b.id = g.bucket)) as node
    from page g
),
weighed as materialized (
  select w.*, row_number() over newest as place, count(*) over () as found,
         sum(${LARGE.map((column) => estimatedBytes(`w.${column}`)).join(' + ')}) over newest as bytes
    from whole w window newest as (order by w.id desc rows unbounded preceding)
)
select to_json(v)::text as row, v.found::text as found
  from weighed v
 where v.place <= ${maxJobs} and (v.bytes <= ${MAX_PAGE_BYTES} or v.place = 1)
 order by v.id desc`,
  };
}

export async function findPage(
  session: PostgresSession,
  query: JobQuery,
  page: PageRequest,
): Promise<FoundJobs> {
  const composed = findJobs(session.schema, query, page, 'whole', session.offsetMs);
  if (!composed) return { jobs: [], more: false };
  const rows = await readMatches(session, query, composed);
  const jobs = await withWaitingFor(session, rows.map(decodeJob));
  return { jobs, more: Number(rows[0]?.['found'] ?? 0) > rows.length };
}

/** Counts the jobs that match the query, without reading any payload. */
export async function countJobs(session: PostgresSession, query: JobQuery): Promise<number> {
  const tables = tablesOf(query);
  if (tables.length === 0) return 0;
  const parameters = new Parameters(session.schema, session.offsetMs);
  const counts = tables.map(
    (table) =>
      `(select count(*) from ${tableOf(session.schema, table)} where ${conditionOn(table, query, parameters)})`,
  );
  const text = `select (${counts.join(' + ')})::text as count`;
  const [row] = await readMatches(session, query, { text, parameters: parameters.values });
  return Number(row?.['count']);
}

/** Sends the SQL of a filter. Only ids and business keys are certain to be found without a scan. */
export function readMatches(
  session: PostgresSession,
  query: JobQuery,
  { text, parameters }: ComposedQuery,
): Promise<Row[]> {
  if (keptFor(query)) return session.planned({ text }, parameters);
  return (query.ids ?? query.businessKeys)
    ? session.read({ text }, parameters)
    : session.scan({ text }, parameters);
}

/** The conditions that an action on a single job adds to its id. They give only a few different SQL texts. */
const CONDITIONS_BY_ID: ReadonlySet<string> = new Set(['ids', 'tenant', 'statuses']);

/** Returns `plan` if the query looks up one job by its id, because the plan then does not depend on any value. */
export function keptFor(query: JobQuery): SetUp['keeps'] {
  const isById = Object.entries(query).every(
    ([name, value]) => value === undefined || CONDITIONS_BY_ID.has(name),
  );
  return query.ids?.length === 1 && isById ? 'plan' : undefined;
}
