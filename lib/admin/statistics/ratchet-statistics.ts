/** What apps, the dashboard and the command line inject for figures and lists of the whole cluster. */
import { accept } from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import type { FindOptions, JobFilter } from '../../jobs/job-filter.js';
import { JOB_RULES } from '../../jobs/job-rules.js';
import { ACTS_ON, type JobAction } from '../../jobs/job-status.js';
import { type JobPriority, priorityOf } from '../../jobs/priority.js';
import {
  cursorBehind,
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
  type SeriesPoint,
  type StatisticsStore,
  TALLY_SLOTS,
  TALLY_STEPS_MS,
} from '../../store/statistics-store.js';
import type { Clock } from '../../support/timing/clock.js';
import { SharedAnswers } from './shared-answers.js';

/** The live jobs of one priority of a lane. */
export interface BacklogInfo extends Omit<BacklogView, 'priority'> {
  readonly priority: JobPriority;
}

export interface SeriesOptions {
  /** How far back, from `'5m'` to `'24h'`. @defaultValue `'1h'` */
  readonly window?: Duration | undefined;
  /** @defaultValue all lanes together */
  readonly lane?: string | undefined;
}

export interface Series {
  readonly stepMs: number;
  /** At most 120, oldest first, without gaps. The last step is not over yet. */
  readonly points: readonly SeriesPoint[];
}

/** One page of `search`. */
export interface SearchPage {
  /** Newest first. They have no payload, result, progress or metadata, and only the first line of an error. */
  readonly jobs: readonly JobInfo[];
  /** Goes on with older jobs; `undefined` when all have been looked at. */
  readonly cursor: string | undefined;
  /** The search stopped before the page was full. Older jobs may match, even if this page is empty. */
  readonly partial: boolean;
}

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const MOST_POINTS = 120;
const ACTIONS = Object.keys(ACTS_ON) as JobAction[];

/**
 * Figures of the whole cluster that are safe to poll: no call reads more because there are millions of jobs. Callers share the
 * answers of `backlog`, `series` and `deadLetter`, for seconds on a small queue and up to 30 s on a large one.
 *
 * @example
 * ```ts
 * const [largest] = (await statistics.deadLetter()).groups;
 * if (largest) await scheduler.redrive({ errorGroup: largest.errorGroup });
 * ```
 */
export class RatchetStatistics {
  readonly #store: StatisticsStore;
  readonly #shared: SharedAnswers;

  constructor(store: StatisticsStore, clock: Clock) {
    this.#store = store;
    this.#shared = new SharedAnswers(clock);
  }

  /** One entry for each lane and priority that has live jobs: by lane, then the most urgent first. */
  async backlog(): Promise<readonly BacklogInfo[]> {
    const backlog = await this.#shared.get('backlog', () => this.#store.backlog());
    return backlog.map((each) => ({ ...each, priority: priorityOf(each.priority) }));
  }

  /**
   * Outcomes, waits, durations and backlog over time. Nodes report every 5 s; one that crashes loses its last counts.
   *
   * @throws InvalidJobFilterError
   */
  async series(options?: SeriesOptions): Promise<Series> {
    const { window: windowMs = HOUR_MS, lane } = readArgument('series', 'options', options, (input) =>
      input.orEmpty().fields({
        window: accept.durationIn(5 * MINUTE_MS, 24 * HOUR_MS, `a duration from '5m' to '24h'`),
        lane: JOB_RULES.lane,
      }),
    );
    const tallyStepMs = Math.min(...TALLY_STEPS_MS.filter((step) => step * TALLY_SLOTS >= windowMs));
    const stepMs = tallyStepMs * Math.ceil(windowMs / tallyStepMs / MOST_POINTS);
    const points = await this.#shared.get(`series ${windowMs} ${lane ?? ''}`, () =>
      this.#store.series({ tallyStepMs, stepMs, points: Math.ceil(windowMs / stepMs), lane }),
    );
    return { stepMs, points: withBacklogBetweenSamples(points, stepMs) };
  }

  /** The failed jobs, grouped by name and error. */
  async deadLetter(): Promise<DeadLetterSummary> {
    return await this.#shared.get('dead letter', () => this.#store.deadLetter());
  }

  /**
   * As `JobScheduler.find`, for lists. Where few jobs match, it stops after some thousand and says `partial`.
   *
   * @throws InvalidJobFilterError
   */
  async search(filter?: JobFilter, options?: FindOptions): Promise<SearchPage> {
    const { jobs, before, partial } = await this.#store.search(
      readFilter('search', filter),
      readPage('search', options),
    );
    return { jobs: jobs.map(jobInfo), cursor: before && cursorBehind(before), partial };
  }

  /**
   * As `JobScheduler.count`, or with an action as its preview, but estimated where there are too many jobs to read.
   *
   * @throws InvalidJobFilterError
   */
  async count(filter?: JobFilter, action?: JobAction): Promise<JobCount> {
    if (action === undefined) return await this.#store.count(readFilter('count', filter));
    readArgument('count', 'action', action, accept.oneOf(ACTIONS));
    return await this.#store.count(readActionFilter(action, action, filter), action);
  }

  /** Forgets the shared answers, so that the next calls show a change that you have just made. */
  refresh(): void {
    this.#shared.clear();
  }
}

/** Steps may be shorter than the time between samples. A sample stands until the next one is overdue. */
function withBacklogBetweenSamples(points: readonly SeriesPoint[], stepMs: number): SeriesPoint[] {
  let backlog: number | undefined;
  let ageMs = Infinity;
  return points.map((point) => {
    ageMs = point.backlog === undefined ? ageMs + stepMs : 0;
    backlog = point.backlog ?? backlog;
    return ageMs <= 2 * BACKLOG_SAMPLE_MS ? { ...point, backlog } : point;
  });
}
