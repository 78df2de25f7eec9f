/** Statistics in PostgreSQL. Questions go by the application's connections, so a process without a worker can ask them. */
import type { JobAction } from '../../jobs/job-status.js';
import { jsonText } from '../../jobs/json-writer.js';
import type { JobQuery, PageRequest } from '../../store/job-control.js';
import type { DeclaredLimit } from '../../store/limit-store.js';
import {
  type BacklogView,
  type DeadLetterSummary,
  type JobCount,
  type LaneTally,
  type SearchedJobs,
  type SeriesPoint,
  type SeriesRequest,
  StatisticsStore,
  type TallyStore,
} from '../../store/statistics-store.js';
import { type Ask, isStalePlan, type PostgresSession } from './session.js';
import {
  KEY_LOCK_TIMEOUT,
  type MakeStatement,
  parseRows,
  quoteLiteral,
  requireUnlocked,
  type Row,
} from './sql.js';
import { readBacklog } from './statistics/backlog.js';
import { decodeDeadLetter, selectDeadLetter } from './statistics/dead-letter.js';
import { estimateCount, searchJobs } from './statistics/search.js';
import { addTallies, forgetTallies, selectSeries } from './statistics/tallies.js';

/**
 * The bounds rest on plans that go by the indexes and stop early. The timeout is for what no plan bounds: dead rows that a long
 * transaction pins.
 */
const SETTINGS = {
  enable_seqscan: 'off',
  enable_bitmapscan: 'off',
  jit: 'off',
  max_parallel_workers_per_gather: '0',
  lock_timeout: KEY_LOCK_TIMEOUT,
  statement_timeout: '10s',
};

const setBounds: MakeStatement = () => ({
  text: `select ${Object.entries(SETTINGS)
    .map(([name, value]) => `set_config('${name}', '${value}', true)`)
    .join(', ')}`,
});

/** A row comes back unless this is a standby, or a role that only reads. */
const selectMayWrite: MakeStatement = (schema) => ({
  text: `select 1 from unnest('{insert,update}'::text[]) as needed
          having bool_and(has_table_privilege(${quoteLiteral(`${schema}.tally`)}, needed)) and current_setting('transaction_read_only') = 'off'`,
});

const requireTalliesUnlocked = requireUnlocked('tally');

export class PostgresStatisticsStore extends StatisticsStore implements TallyStore {
  /** @param declared - the limits of this process's handlers, if it has any. */
  constructor(
    private readonly session: PostgresSession,
    private readonly declared?: () => readonly DeclaredLimit[],
  ) {
    super();
  }

  override async backlog(): Promise<readonly BacklogView[]> {
    const { streams: backlog } = await this.#bounded((ask) => readBacklog(ask, this.session, this.declared));
    // The answer is good without it, and the chart shows the gap.
    await this.#keepIfAllowed(backlog).catch(() => undefined);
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

  override async deadLetter(): Promise<DeadLetterSummary> {
    const [row] = await this.#read(selectDeadLetter, []);
    return decodeDeadLetter(row?.['row'] as string);
  }

  override search(query: JobQuery, page: PageRequest): Promise<SearchedJobs> {
    return this.#bounded((ask) => searchJobs(ask, this.session, query, page));
  }

  override count(query: JobQuery, action?: JobAction): Promise<JobCount> {
    return this.#bounded((ask) => estimateCount(ask, this.session, query, action));
  }

  async add(tallies: readonly LaneTally[]): Promise<{ readonly sampled: boolean }> {
    const [row] = await this.#add(this.session.byService, tallies, false);
    return { sampled: row?.['sampled'] === 'true' };
  }

  async sample(): Promise<boolean> {
    const { streams: backlog } = await readBacklog(this.session.byService, this.session);
    await this.#keep(this.session.byService, backlog);
    return backlog.some(({ due }) => due > 0);
  }

  async forget(): Promise<void> {
    await this.session.service(forgetTallies, [this.session.offsetMs]);
  }

  /** Not in a transaction: a viewer that stalled before its commit would hold rows that every node writes. */
  async #keepIfAllowed(backlog: readonly BacklogView[]): Promise<void> {
    const allowed = await this.session.app(selectMayWrite);
    if (allowed.length > 0) await this.#keep(this.session.byApp(), backlog);
  }

  async #keep(ask: Ask, backlog: readonly BacklogView[]): Promise<void> {
    const waiting = backlog.filter(({ due }) => due > 0);
    await this.#add(ask, waiting, true);
  }

  async #add(ask: Ask, rows: readonly (LaneTally | BacklogView)[], isSample: boolean): Promise<Row[]> {
    await ask(this.session.statement(requireTalliesUnlocked), []);
    return ask(this.session.statement(addTallies), [this.session.offsetMs, jsonText(rows), isSample]);
  }

  #read(make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.#bounded((ask) => ask(this.session.statement(make), parameters));
  }

  #bounded<T>(work: (ask: Ask) => Promise<T>): Promise<T> {
    const attempt = (): Promise<T> =>
      this.session.transaction(async (inside) => {
        await this.session.app(setBounds, [], inside);
        return work(this.session.byApp(inside));
      });
    return attempt().catch((error: unknown) => {
      if (!isStalePlan(error)) throw error;
      return attempt();
    });
  }
}
