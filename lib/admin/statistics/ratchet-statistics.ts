/**
 * The public service for statistics and job lists of the whole cluster. Apps, the dashboard, the command line and the
 * metrics use it. Every call must stay cheap enough to poll, however many jobs there are.
 */
import { accept } from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import type { InstanceRoute } from '../../jobs/rules/instance-route.js';
import type { FindOptions, JobFilter } from '../../jobs/job-filter.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import { ACTS_ON, type JobAction } from '../../jobs/job-status.js';
import { type JobPriority, priorityOf } from '../../jobs/definition/priority.js';
import {
  cursorAfter,
  readActionFilter,
  readArgument,
  readFilter,
  readPage,
} from '../../client/job-arguments.js';
import { type JobInfo, jobInfo } from '../../client/job-info.js';
import {
  BACKLOG_SAMPLE_MS,
  type BacklogView,
  type DeadLetterSummary,
  type JobCount,
  type ListedPayload,
  MAX_SHOWN_MESSAGES,
  type SeriesPoint,
  type StatisticsStore,
  TALLY_SLOTS,
  TALLY_STEPS_MS,
} from '../../store/operations/statistics-store.js';
import { inAnyScope, type JobQuery } from '../../store/jobs/job-control.js';
import type { Clock } from '../../support/timing/clock.js';
import { QueryCache } from './query-cache.js';

/** The counts of live jobs for one lane and priority. */
export interface BacklogInfo extends Omit<BacklogView, 'priority'> {
  readonly priority: JobPriority;
}

/** The options of `RatchetStatistics.series`. */
export interface SeriesOptions {
  /**
   * How far back the series goes, from `'5m'` to `'24h'`.
   *
   * @defaultValue `'1h'`
   */
  readonly window?: Duration | undefined;
  /**
   * Limits the series to one lane.
   *
   * @defaultValue all lanes together
   */
  readonly lane?: string | undefined;
}

/** A time series, as returned by `RatchetStatistics.series`. */
export interface Series {
  /** The time that each point covers, in milliseconds. */
  readonly stepMs: number;
  /** At most 120 points, oldest first and without gaps. The last point covers a period that has not ended yet. */
  readonly points: readonly SeriesPoint[];
}

/** One page of results from `RatchetStatistics.search`. */
export interface SearchPage {
  /**
   * The jobs, newest first. They have no payload, result, progress or metadata, and only the first line of their error.
   */
  readonly jobs: readonly JobInfo[];
  /** Pass this cursor to `search` to continue with older jobs. It is `undefined` when all jobs have been searched. */
  readonly cursor: string | undefined;
  /** True if the search stopped before the page was full. Older jobs may still match, even if this page is empty. */
  readonly partial: boolean;
}

/** Absent if the app has no tenants. */
export interface StatisticsTenants {
  readonly callerTenant: () => string | undefined;
  readonly storeOf: (tenant: string) => StatisticsStore;
}

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const MAX_POINTS = 120;
const MAX_NAMES = 2_000;
const ACTIONS = Object.keys(ACTS_ON) as JobAction[];

/**
 * Statistics for the whole cluster that are safe to poll. Each call reads a bounded amount of data, even with millions
 * of jobs. The results of `backlog`, `series` and `deadLetter` are cached, for a few seconds on a small queue and up to
 * 30 s on a large one.
 *
 * In a tenant's context, `search`, `count` and `deadLetter` cover only that tenant's jobs. `backlog` and `series` describe
 * lanes, and cover all tenants together.
 *
 * @example
 * ```ts
 * const [largest] = (await statistics.deadLetter()).groups;
 * if (largest) await scheduler.redrive({ errorGroup: largest.errorGroup });
 * ```
 *
 * @hideconstructor
 */
export class RatchetStatistics {
  readonly #store: StatisticsStore;
  #cache: QueryCache;
  readonly #clock: Clock;
  readonly #route: InstanceRoute | undefined;
  readonly #tenants: StatisticsTenants | undefined;

  constructor(store: StatisticsStore, clock: Clock, route?: InstanceRoute, tenants?: StatisticsTenants) {
    this.#route = route;
    this.#store = store;
    this.#clock = clock;
    this.#cache = new QueryCache(clock);
    this.#tenants = tenants;
  }

  /** Returns statistics that ignore the caller's tenant, and cover the jobs of all tenants. */
  forAllTenants(): RatchetStatistics {
    if (!this.#tenants) return this;
    const tenants = { ...this.#tenants, callerTenant: () => undefined };
    const all = new RatchetStatistics(this.#store, this.#clock, this.#route, tenants);
    all.#cache = this.#cache;
    return all;
  }

  /**
   * Returns one entry for each lane and priority that has live jobs, sorted by lane and then with the most urgent
   * priority first.
   *
   * - `running` is always exact. So is a lane with fewer than 500 jobs, unless the result has dozens of entries.
   * - The cost of the call grows with the number of lanes, and with the first few thousand keys of limits.
   * - A job that its limits would let start counts as `due`, although its status stays `waiting`.
   * - If several lanes or priorities share a limit, its free capacity is counted once: first for the highest priority, then
   *   for the oldest jobs, and last for paused lanes.
   * - Until a worker has saved a limit's concurrency and rate, a process without the handler considers only the order of the
   *   jobs.
   */
  async backlog(): Promise<readonly BacklogInfo[]> {
    const backlog = await this.#cache.get('backlog', () => this.#store.backlog());
    return backlog.map((each) => ({ ...each, priority: priorityOf(each.priority) }));
  }

  /**
   * Returns outcomes, wait times, durations and the backlog over time. Nodes report their counts every 5 s, so a node
   * that crashes loses its most recent counts.
   *
   * An outage of the database loses counts too. The outcomes include those of jobs with `history: 'drop'`.
   * `RatchetTestingModule` has no series.
   *
   * @throws `INVALID_JOB_FILTER`
   */
  async series(options?: SeriesOptions): Promise<Series> {
    const { window: windowMs = HOUR_MS, lane } = readArgument('series', 'options', options, (input) =>
      input.orEmpty().fields({
        window: accept.durationIn(5 * MINUTE_MS, 24 * HOUR_MS, `a duration from '5m' to '24h'`),
        lane: JOB_RULES.lane,
      }),
    );
    const tallyStepMs = Math.min(...TALLY_STEPS_MS.filter((step) => step * TALLY_SLOTS >= windowMs));
    const stepMs = tallyStepMs * Math.ceil(windowMs / tallyStepMs / MAX_POINTS);
    const points = await this.#cache.get(`series ${windowMs} ${lane ?? ''}`, () =>
      this.#store.series({ tallyStepMs, stepMs, points: Math.ceil(windowMs / stepMs), lane }),
    );
    return { stepMs, points: withBacklogBetweenSamples(points, stepMs) };
  }

  /**
   * Returns a summary of the failed jobs, grouped by job name and error.
   *
   * Errors are compared by the start of their first line, without the words that contain a digit or `@`. These codes still
   * keep errors apart:
   *
   * - A number with a label, such as `status code 503`, `HTTP 429`, `exit code 137`, `SQLSTATE 40P01` or `code=7`.
   * - An HTTP status at the start of the message, or as in `returned 503` and `POST /charges 503`.
   * - A well-known code, such as `E11000` or `ORA-00942`.
   * - The error's `code` or `status`, or the code of its cause. These are stored in front of the error, as in `[23505]`,
   *   `[status 503]` or `[cause ECONNREFUSED]`.
   *
   * Beyond the 2 000 newest failed jobs, only a sample may be read. The filter `errorGroup` still selects the whole group.
   * In a tenant's context, the tenant's newest 10 000 failed jobs are read, and the result is not cached.
   *
   * If a group has several `messages`, the dashboard and `jobs --errors` show them, also in the preview of an action on the
   * group. A preview counts among the newest 5 000 matching jobs at most.
   */
  async deadLetter(): Promise<DeadLetterSummary> {
    const store = this.#callersStore();
    // The summaries of many tenants would push the other results out of the cache.
    if (store !== this.#store) return await readDeadLetter(store);
    return await this.#cache.get('dead letter', () => readDeadLetter(store));
  }

  /**
   * Finds jobs like `JobScheduler.find`, but returns the shorter form that lists need. If few jobs match, the search
   * stops after reading a few thousand jobs and sets `partial`.
   *
   * These filters reach old jobs quickly:
   *
   * - `id` or `businessKey`.
   * - `lane`, with the `status` of jobs that have not ended.
   * - `limit`, with such a status, if at most 5 000 jobs in total are running, are paused or have limits.
   * - `created.until` or `ended.until`. These can miss jobs from a machine whose clock was more than a minute ahead.
   *
   * @throws `INVALID_JOB_FILTER`
   */
  async search(filter?: JobFilter, options?: FindOptions): Promise<SearchPage> {
    const { jobs, before, partial } = await this.#callersStore().search(
      this.#withKeysOfTenants(readFilter('search', filter, this.#route)),
      readPage('search', options),
    );
    return { jobs: jobs.map(jobInfo), cursor: before && cursorAfter(before), partial };
  }

  /**
   * Counts jobs like `JobScheduler.count`, but returns an estimate if there are too many jobs to read. With `action`,
   * only the jobs that this action would apply to are counted.
   *
   * @throws `INVALID_JOB_FILTER`
   */
  async count(filter?: JobFilter, action?: JobAction): Promise<JobCount> {
    if (action !== undefined) readArgument('count', 'action', action, accept.oneOf(ACTIONS));
    const query = action
      ? readActionFilter(action, action, filter, this.#route)
      : readFilter('count', filter, this.#route);
    return await this.#callersStore().count(this.#withKeysOfTenants(query), action);
  }

  /** @internal Returns the small payloads of these jobs, not yet redacted, for the dashboard's list. */
  async payloads(ids: readonly string[], maxBytes: number): Promise<readonly ListedPayload[]> {
    return await this.#store.payloads(ids, maxBytes);
  }

  /** @internal Returns the names of stored jobs, which the dashboard suggests. */
  async jobNames(): Promise<readonly string[]> {
    return await this.#store.jobNames(MAX_NAMES);
  }

  /** Clears the cached results, so that the next calls show a change that you have just made. */
  refresh(): void {
    this.#cache.clear();
  }

  #callersStore(): StatisticsStore {
    const tenant = this.#tenants?.callerTenant();
    return this.#tenants && tenant !== undefined ? this.#tenants.storeOf(tenant) : this.#store;
  }

  #withKeysOfTenants(query: JobQuery): JobQuery {
    return this.#tenants ? inAnyScope(query) : query;
  }
}

async function readDeadLetter(store: StatisticsStore): Promise<DeadLetterSummary> {
  const summary = await store.deadLetter();
  const groups = summary.groups.map((group) => ({
    ...group,
    messages: group.messages.slice(0, MAX_SHOWN_MESSAGES),
  }));
  return { ...summary, groups };
}

/**
 * Fills the gaps in the backlog values of a time series. If the points are closer together than the measurements of the
 * backlog, some points have no value. Such a point reuses the last value, unless that value is more than two measuring
 * intervals old.
 */
function withBacklogBetweenSamples(points: readonly SeriesPoint[], stepMs: number): SeriesPoint[] {
  let backlog: number | undefined;
  let ageMs = Infinity;
  return points.map((point) => {
    ageMs = point.backlog === undefined ? ageMs + stepMs : 0;
    backlog = point.backlog ?? backlog;
    return ageMs <= 2 * BACKLOG_SAMPLE_MS ? { ...point, backlog } : point;
  });
}
