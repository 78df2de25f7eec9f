/**
 * Counts the jobs of each status that match a filter, for the tabs of the dashboard's job list. Each status is counted
 * separately, so that a small status stays exact while a huge one is estimated. All viewers share the results.
 */
import { type JobStatus, LIVE_STATUSES, TERMINAL_STATUSES } from '../../jobs/job-status.js';
import type { JobCount } from '../../store/operations/statistics-store.js';
import type { Clock } from '../../support/timing/clock.js';
import { readFilterText } from '../operator/filter-text.js';
import { QueryCache } from './query-cache.js';
import type { RatchetStatistics } from './ratchet-statistics.js';

export class StatusCounts {
  readonly #cache: QueryCache;

  constructor(
    private readonly statistics: RatchetStatistics,
    clock: Clock,
  ) {
    this.#cache = new QueryCache(clock);
  }

  /**
   * @param text - A filter in the form that `readFilterText` accepts. Its `status` is ignored.
   * @throws `INVALID_JOB_FILTER`
   */
  async of(text: Readonly<Record<string, readonly string[]>>): Promise<Record<JobStatus, JobCount>> {
    const filter = readFilterText(text);
    // The key is built from the text, because a time such as `2h` gives a different filter on every request.
    const key = JSON.stringify({ ...text, status: undefined });
    const counts: Partial<Record<JobStatus, JobCount>> = {};
    // The queries run one after the other, so that they use only one of the app's connections.
    for (const status of [...LIVE_STATUSES, ...TERMINAL_STATUSES]) {
      // The history does not store limits, so a filter by limit matches none of its jobs, and `count` rejects it.
      const isNone = filter.limit !== undefined && (status === 'succeeded' || status === 'canceled');
      counts[status] = isNone
        ? { count: 0, estimated: false }
        : await this.#cache.get(status + key, () => this.statistics.count({ ...filter, status }));
    }
    return counts as Record<JobStatus, JobCount>;
  }

  refresh(): void {
    this.#cache.clear();
  }
}
