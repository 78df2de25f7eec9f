/**
 * Implements `StatisticsStore` and `TallyStore` for MongoDB. `RatchetStatistics`, the metrics and the dashboard read the
 * numbers, and workers add their counters. The work of each call is bounded, however long the history is.
 */
import { ACTS_ON, type JobAction } from '../../../jobs/job-status.js';
import { withTenant } from '../../../jobs/values/job-extras.js';
import { narrowedTo, type JobQuery, type PageRequest } from '../../../store/jobs/job-control.js';
import { headlineOf } from '../../../store/rules/error-groups.js';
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
import type { Database } from '../database.js';
import { HEAD, VIEW } from '../jobs/job-document.js';
import { allOf, controllableFilterOf, filterOf, idPrefixAt, lowerCase } from '../jobs/job-filter.js';
import { viewsOf } from '../jobs/job-views.js';
import { type Scanned, scanPastHistory } from '../jobs/scan-jobs.js';
import { readBacklog } from './backlog.js';
import { estimateCount, readJobNames, summarizeDeadLetter } from './survey.js';
import { addTallies, forgetTallies, isRecentlySampled, readSeries, saveBacklog } from './tallies.js';

/** How far the clock of the process that created a job id may be ahead of the server's clock. */
const CLOCK_SKEW_MS = 60_000;

export class MongoStatistics extends StatisticsStore implements TallyStore {
  constructor(private readonly database: Database) {
    super();
  }

  override backlog(): Promise<readonly BacklogView[]> {
    const { database } = this;
    return database.request('app', async () => {
      const backlog = await readBacklog(database, database.context.declaredLimits());
      // A user that may only read cannot save the sample. The backlog chart then has a gap.
      await saveBacklog(database, backlog).catch(() => undefined);
      return backlog;
    });
  }

  override series(request: SeriesRequest): Promise<readonly SeriesPoint[]> {
    return this.database.request('app', () => readSeries(this.database, request));
  }

  override deadLetter(tenant?: string): Promise<DeadLetterSummary> {
    return this.database.request('app', () => summarizeDeadLetter(this.database, tenant));
  }

  override search(query: JobQuery, page: PageRequest): Promise<SearchedJobs> {
    const { database } = this;
    return database.request('app', async () => {
      const { now } = database;
      const { ids, next } = await this.#searchIds(query, page, now);
      const jobs = await database.jobs
        .find(allOf({ _id: { $in: ids } }, filterOf(query, now)), {
          projection: { ...HEAD, ...VIEW, progress: 0 },
          sort: { _id: -1 },
          hint: '_id_',
          batchSize: ids.length + 1,
        })
        .toArray();
      const views = await viewsOf(database, jobs, now);
      return {
        jobs: views.map((view, index) => ({
          ...withTenant(view, jobs[index]?.tenant),
          error: view.error && headlineOf(view.error),
        })),
        before: next,
        partial: next !== undefined && ids.length < page.limit,
      };
    });
  }

  override count(given: JobQuery, action?: JobAction): Promise<JobCount> {
    const { database } = this;
    const query = action ? narrowedTo(ACTS_ON[action], given) : given;
    return database.request('app', () => {
      const { now } = database;
      return estimateCount(
        database,
        query,
        action ? controllableFilterOf(action, query, now) : filterOf(query, now),
      );
    });
  }

  override payloads(ids: readonly string[], maxBytes: number): Promise<readonly ListedPayload[]> {
    const payload = { $cond: [{ $lte: [{ $strLenBytes: '$payload' }, maxBytes] }, '$payload', '$$REMOVE'] };
    return this.database.request('app', async () => {
      const jobs = await this.database.jobs
        .find<{ _id: string; payload?: string }>(
          { _id: { $in: lowerCase(ids) } },
          { projection: { payload } },
        )
        .toArray();
      return jobs.map(({ _id: id, payload: text }): ListedPayload =>
        text === undefined ? { id, isTooLarge: true } : { id, payload: JSON.parse(text) },
      );
    });
  }

  override jobNames(limit: number): Promise<readonly string[]> {
    return this.database.request('app', () => readJobNames(this.database, limit));
  }

  add(tallies: readonly LaneTally[]): Promise<{ readonly sampled: boolean }> {
    return this.database.request('service', async () => {
      // The read comes first, so that its failure cannot make the worker add the same counters again.
      const sampled = await isRecentlySampled(this.database);
      await addTallies(this.database, tallies);
      return { sampled };
    });
  }

  sample(): Promise<boolean> {
    return this.database.request('service', async () => {
      const backlog = await readBacklog(this.database);
      await saveBacklog(this.database, backlog);
      return backlog.some(({ due }) => due > 0);
    });
  }

  forget(): Promise<void> {
    return this.database.request('service', () => forgetTallies(this.database));
  }

  /**
   * If the query has an upper time bound and none of the newest jobs match, the search jumps to that time. This works
   * because a job id starts with the time of the enqueue.
   */
  async #searchIds(query: JobQuery, { limit, before }: PageRequest, now: Date): Promise<Scanned> {
    const scan = { query, filter: filterOf(query, now), order: -1, cursor: before, limit } as const;
    const found = await scanPastHistory(this.database, scan);
    const until = query.created?.until ?? query.ended?.until;
    if (!until || found.next === undefined || found.ids.length > 0) return found;
    const cursor = `${idPrefixAt(until.getTime() + CLOCK_SKEW_MS)}-0000-0000-000000000000`;
    return cursor < found.next ? scanPastHistory(this.database, { ...scan, cursor }) : found;
  }
}
