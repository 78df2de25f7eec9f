/**
 * Implements `StatisticsStore` and `TallyStore` for PostgreSQL. postgres-store.ts creates this class, and the SQL is in
 * this folder. Queries use the app's connections, so they also work in a process without a worker.
 */
import type { JobAction } from '../../../jobs/job-status.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { JobQuery, PageRequest } from '../../../store/jobs/job-control.js';
import type { DeclaredLimit } from '../../../store/limits/limit-store.js';
import {
  type BacklogView,
  type DeadLetterSummary,
  type JobCount,
  type LaneTally,
  type ListedPayload,
  type SearchedJobs,
  type SeriesPoint,
  type SeriesRequest,
  StatisticsStore,
  type TallyStore,
} from '../../../store/operations/statistics-store.js';
import { type Failures, summaryOf } from '../../../store/rules/error-groups.js';
import { timeLimitSql } from '../connections/driver.js';
import { type PostgresSession, retryStalePlan, type RunQuery } from '../session.js';
import { payloadInOrder } from '../key-order/stored-orders.js';
import {
  KEY_LOCK_TIMEOUT,
  type MakeStatement,
  parseRows,
  quoteLiteral,
  requireUnlocked,
  reviveTimes,
  type Row,
  type SetUp,
} from '../sql/statements.js';
import { readBacklog } from './backlog.js';
import { selectDeadLetter, selectDeadLetterOfTenant } from './dead-letter.js';
import { selectJobNames, selectSmallPayloads } from './list-details.js';
import { estimateCount, searchJobs } from './search.js';
import { addTallies, forgetTallies, selectSeries } from './tallies.js';

/**
 * The PostgreSQL settings for statistics queries, which are only cheap if they use index scans and stop early. Even an
 * index scan is slow if a long transaction keeps dead rows from being vacuumed, so the queries also get a timeout.
 */
const SETTINGS = {
  enable_seqscan: 'off',
  enable_bitmapscan: 'off',
  jit: 'off',
  max_parallel_workers_per_gather: '0',
  lock_timeout: KEY_LOCK_TIMEOUT,
};

const BOUNDS = {
  text: `select ${Object.entries(SETTINGS)
    .map(([name, value]) => `set_config('${name}', '${value}', true)`)
    .join(', ')}, ${timeLimitSql('10s')}`,
  values: [],
};

/** Returns a row if this connection may write to the table `tally`. A standby or a read-only role gets no row. */
const selectMayWrite: MakeStatement = (schema) => ({
  text: `select 1 from unnest('{insert,update}'::text[]) as needed
          having bool_and(has_table_privilege(${quoteLiteral(`${schema}.tally`)}, needed)) and current_setting('transaction_read_only') = 'off'`,
});

const requireTalliesUnlocked = requireUnlocked('tally');

export class PostgresStatisticsStore extends StatisticsStore implements TallyStore {
  /** @param declared - Returns the limits that the handlers of this process declare, if there are any. */
  constructor(
    private readonly session: PostgresSession,
    private readonly declared?: () => readonly DeclaredLimit[],
  ) {
    super();
  }

  override async backlog(): Promise<readonly BacklogView[]> {
    const { streams: backlog } = await this.#bounded(
      (runQuery) => readBacklog(runQuery, this.session, this.declared),
      'plan',
    );
    // Saving the sample is optional. If that fails, the result is still correct, and the backlog chart only has a gap.
    await this.#saveSampleIfAllowed(backlog).catch(() => undefined);
    return backlog;
  }

  override async series({
    tallyStepMs,
    stepMs,
    points,
    lane,
  }: SeriesRequest): Promise<readonly SeriesPoint[]> {
    const rows = await this.#read(selectSeries, [
      this.session.offsetMs,
      tallyStepMs,
      stepMs,
      points,
      lane ?? null,
    ]);
    return parseRows<SeriesPoint>(rows).map((point) => ({ ...point, at: new Date(point.at) }));
  }

  override async deadLetter(tenant?: string): Promise<DeadLetterSummary> {
    const [row] = await (tenant === undefined
      ? this.#read(selectDeadLetter, [])
      : this.#read(selectDeadLetterOfTenant, [tenant]));
    const read = JSON.parse(row?.['row'] as string, reviveTimes) as {
      failures: Failures[];
      estimated: boolean;
    };
    return summaryOf(read.failures, read.estimated);
  }

  override search(query: JobQuery, page: PageRequest): Promise<SearchedJobs> {
    return this.#bounded((runQuery) => searchJobs(runQuery, this.session, query, page));
  }

  override count(query: JobQuery, action?: JobAction): Promise<JobCount> {
    return this.#bounded((runQuery) => estimateCount(runQuery, this.session, query, action));
  }

  override async payloads(ids: readonly string[], maxBytes: number): Promise<readonly ListedPayload[]> {
    const rows = await this.#read(selectSmallPayloads, [ids, maxBytes]);
    return rows.map(({ id, name, payload, payload_order: order }) => ({
      id: id as string,
      ...(typeof payload === 'string'
        ? { payload: payloadInOrder(name as string, JSON.parse(payload), order) }
        : { isTooLarge: true }),
    }));
  }

  override async jobNames(limit: number): Promise<readonly string[]> {
    return (await this.#read(selectJobNames, [limit])).map(({ name }) => name as string);
  }

  async add(tallies: readonly LaneTally[]): Promise<{ readonly sampled: boolean }> {
    const [row] = await this.#add(this.session.byService, tallies, false);
    return { sampled: row?.['sampled'] === 'true' };
  }

  async sample(): Promise<boolean> {
    const { streams: backlog } = await readBacklog(this.session.byService, this.session);
    await this.#saveSample(this.session.byService, backlog);
    return backlog.some(({ due }) => due > 0);
  }

  async forget(): Promise<void> {
    await this.session.service(forgetTallies, [this.session.offsetMs]);
  }

  /**
   * Saves the current size of the backlog for the backlog chart, if this connection may write. No transaction is used,
   * because all nodes write the same rows. A process that stalled before its commit would keep those rows locked.
   */
  async #saveSampleIfAllowed(backlog: readonly BacklogView[]): Promise<void> {
    const allowed = await this.session.app(selectMayWrite);
    if (allowed.length > 0) await this.#saveSample(this.session.byApp(), backlog);
  }

  async #saveSample(runQuery: RunQuery, backlog: readonly BacklogView[]): Promise<void> {
    const waiting = backlog.filter(({ due }) => due > 0);
    await this.#add(runQuery, waiting, true);
  }

  async #add(
    runQuery: RunQuery,
    rows: readonly (LaneTally | BacklogView)[],
    isSample: boolean,
  ): Promise<Row[]> {
    await runQuery(this.session.statement(requireTalliesUnlocked), []);
    return runQuery(this.session.statement(addTallies), [this.session.offsetMs, jsonText(rows), isSample]);
  }

  #read(make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.session.withSetUp({ settings: BOUNDS, keeps: 'statement' }, make, parameters);
  }

  #bounded<T>(work: (runQuery: RunQuery) => Promise<T>, keeps?: SetUp['keeps']): Promise<T> {
    return retryStalePlan(() =>
      this.session.transaction((inside) => work(this.session.byApp(inside)), { settings: BOUNDS, keeps }),
    );
  }
}
