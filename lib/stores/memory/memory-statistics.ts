/**
 * Implements `StatisticsStore` and `TallyStore` for the memory store. Workers add their job counters here, and
 * `RatchetStatistics` reads the backlog, time series and dead-letter summary. All numbers are exact.
 */
import type { JobAction } from '../../jobs/job-status.js';
import { tenantOf, withTenant } from '../../jobs/values/job-extras.js';
import { type JobQuery, ofTenant, type PageRequest } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { DeclaredLimit } from '../../store/limits/limit-store.js';
import { errorGroupOf, headlineOf, summaryOf } from '../../store/rules/error-groups.js';
import { isAtWait } from '../../store/rules/job-state.js';
import { seriesPointOf, sumOfCounters } from '../../store/rules/tallies.js';
import {
  BACKLOG_SAMPLE_MS,
  type BacklogView,
  type DeadLetterSummary,
  type JobCount,
  type LaneTally,
  type ListedPayload,
  type SearchedJobs,
  type SeriesPoint,
  type SeriesRequest,
  StatisticsStore,
  TALLY_SLOTS,
  TALLY_STEPS_MS,
  type TallyStore,
} from '../../store/operations/statistics-store.js';
import { defined } from '../../support/collections/defined.js';
import { ageMs } from './cluster-table.js';
import { matchingJobs } from './job-queries.js';
import type { MemoryData, MemorySession, CounterInterval } from './memory-session.js';

const OMITTED_FIELDS = { payload: undefined, result: undefined, progress: undefined, metadata: undefined };

export class MemoryStatistics extends StatisticsStore implements TallyStore {
  constructor(
    private readonly session: MemorySession,
    private readonly jobs: JobRecords,
  ) {
    super();
  }

  override backlog(): Promise<readonly BacklogView[]> {
    return this.session.run((now) => this.#sample(now, this.session.context.declaredLimits()));
  }

  override series({ tallyStepMs, stepMs, points, lane }: SeriesRequest): Promise<readonly SeriesPoint[]> {
    return this.session.run((now) => {
      const all = [...this.session.data.tallies.values()].filter((step) => step.stepMs === tallyStepMs);
      return Array.from({ length: points }, (_, index) => {
        const fromMs = (Math.floor(now.getTime() / stepMs) - points + 1 + index) * stepMs;
        const steps = all.filter(({ atMs }) => atMs >= fromMs && atMs < fromMs + stepMs);
        const counters = steps.flatMap(({ lanes }) =>
          [...lanes.values()].filter((tally) => lane === undefined || tally.lane === lane),
        );
        const samples = steps.flatMap(({ backlogs }) =>
          backlogs.size > 0 ? (backlogs.get(lane ?? '') ?? 0) : [],
        );
        return seriesPointOf(fromMs, counters, samples);
      });
    });
  }

  override deadLetter(tenant?: string): Promise<DeadLetterSummary> {
    return this.session.run((now) => {
      const jobs = matchingJobs(this.session.data.jobs, ofTenant(tenant, { statuses: ['failed'] }), now);
      const failures = Array.from(jobs, ({ id, job: { name }, state: { error, endedAt = now } }) => ({
        name,
        errorGroup: errorGroupOf(name, error),
        error: headlineOf(error),
        exampleId: id,
        count: 1,
        firstAt: new Date(endedAt),
        lastAt: new Date(endedAt),
      }));
      return summaryOf(failures, false);
    });
  }

  override async search(query: JobQuery, page: PageRequest): Promise<SearchedJobs> {
    const { jobs, more } = await this.jobs.find(query, page);
    return {
      jobs: jobs.map((job) => ({
        ...withTenant(job, tenantOf(job.metadata)),
        ...OMITTED_FIELDS,
        error: job.error && headlineOf(job.error),
      })),
      before: more ? jobs.at(-1)?.id : undefined,
      partial: false,
    };
  }

  override async count(query: JobQuery, action?: JobAction): Promise<JobCount> {
    const count = await (action ? this.jobs.countControllable(action, query) : this.jobs.count(query));
    return { count, estimated: false };
  }

  override payloads(ids: readonly string[], maxBytes: number): Promise<readonly ListedPayload[]> {
    return this.session.run((now) =>
      [...matchingJobs(this.session.data.jobs, { ids }, now)].flatMap(({ id, job }): ListedPayload[] => {
        if (Buffer.byteLength(job.payload) > maxBytes) return [{ id, isTooLarge: true }];
        return [{ id, payload: JSON.parse(job.payload) }];
      }),
    );
  }

  override jobNames(limit: number): Promise<readonly string[]> {
    return this.session.run((now) => {
      const names = new Set<string>();
      for (const { job } of matchingJobs(this.session.data.jobs, {}, now)) names.add(job.name);
      return [...names].slice(0, limit);
    });
  }

  add(tallies: readonly LaneTally[]): Promise<{ readonly sampled: boolean }> {
    return this.session.run((now) => {
      for (const { lanes } of this.#currentIntervals(now))
        for (const tally of tallies)
          lanes.set(tally.lane, { ...tally, ...sumOfCounters([tally, lanes.get(tally.lane) ?? {}]) });
      const isRecent = ({ stepMs, atMs }: CounterInterval): boolean =>
        stepMs === TALLY_STEPS_MS[0] && atMs > now.getTime() - BACKLOG_SAMPLE_MS && atMs <= now.getTime();
      return {
        sampled: [...this.session.data.tallies.values()].some(
          (step) => isRecent(step) && step.backlogs.size > 0,
        ),
      };
    });
  }

  sample(): Promise<boolean> {
    return this.session.run((now) => this.#sample(now).some(({ due }) => due > 0));
  }

  async forget(): Promise<void> {
    await this.session.run((now) => this.#currentIntervals(now));
  }

  #sample(now: Date, own?: readonly DeclaredLimit[]): BacklogView[] {
    const backlog = countBacklog(this.session.data, now, own);
    const dueByLane = new Map([['', 0]]);
    for (const { lane, due } of backlog)
      for (const name of [lane, '']) dueByLane.set(name, (dueByLane.get(name) ?? 0) + due);
    for (const { backlogs } of this.#currentIntervals(now))
      for (const [lane, due] of dueByLane) backlogs.set(lane, Math.max(due, backlogs.get(lane) ?? 0));
    return backlog;
  }

  /**
   * Job counters are kept in time intervals of several lengths. Returns the current interval of each length, and
   * creates it if necessary. Also deletes the intervals that are too old for any time series.
   */
  #currentIntervals(now: Date): CounterInterval[] {
    const { tallies } = this.session.data;
    for (const [key, { stepMs, atMs }] of tallies)
      if (atMs < now.getTime() - stepMs * TALLY_SLOTS) tallies.delete(key);
    return TALLY_STEPS_MS.map((stepMs) => {
      const atMs = Math.floor(now.getTime() / stepMs) * stepMs;
      const step = tallies.get(`${stepMs} ${atMs}`) ?? {
        stepMs,
        atMs,
        lanes: new Map(),
        backlogs: new Map(),
      };
      tallies.set(`${stepMs} ${atMs}`, step);
      return step;
    });
  }
}

/**
 * Counts the live jobs for each lane and priority, split by state: due, delayed, waiting, running or paused.
 *
 * @param own - The limits declared by the handlers of this process, as a fallback for limits that no worker has
 * declared yet.
 */
export function countBacklog(
  { jobs, limits }: MemoryData,
  now: Date,
  own?: readonly DeclaredLimit[],
): BacklogView[] {
  const startable = new Set(limits.startable(now, own));
  const none = { due: 0, heldByLimit: 0, atWait: 0, delayed: 0, running: 0, paused: 0, oldestDueMs: 0 };
  const streams = new Map<string, typeof none & Pick<BacklogView, 'lane' | 'priority'>>();
  for (const job of jobs.live) {
    const { state, priority } = job;
    const { lane, status, scheduledAt } = state;
    const stream = streams.get(`${priority}${lane}`) ?? { ...none, lane, priority };
    streams.set(`${priority}${lane}`, stream);
    if (status === 'running' || status === 'paused') stream[status] += 1;
    else if (scheduledAt > now) stream[isAtWait(state, now) ? 'atWait' : 'delayed'] += 1;
    else if (state.limits && !startable.has(job)) stream.heldByLimit += 1;
    else
      Object.assign(stream, {
        due: stream.due + 1,
        oldestDueMs: Math.max(stream.oldestDueMs, ageMs(scheduledAt, now)),
      });
  }
  return [...streams.values()]
    .sort((one, other) => one.lane.localeCompare(other.lane) || other.priority - one.priority)
    .map(({ oldestDueMs, ...stream }) => ({
      ...stream,
      waiting: stream.heldByLimit + stream.atWait,
      ...defined({ oldestDueMs: stream.due > 0 ? oldestDueMs : undefined }),
      estimated: false,
    }));
}
