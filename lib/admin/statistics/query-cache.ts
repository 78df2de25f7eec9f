/**
 * Caches the result of a query for a time that is proportional to how long the query took. Statistics of a small queue
 * therefore stay fresh, and polling a huge queue takes a fixed share of the database's time, however many clients poll.
 * Used by `RatchetStatistics`, the dashboard's API and the backlog metrics.
 */
import type { Clock } from '../../support/timing/clock.js';

/**
 * A result is cached for this many times the duration of its query, so each query uses about 1/500 of the database's
 * time.
 */
const COST_FACTOR = 500;
const MAX_CACHE_MS = 30_000;
/**
 * The duration of a query's first run is capped at this value when the cache time is calculated. The first run is
 * unusually slow, because it has to connect and the database's caches are cold.
 */
const FIRST_COST_MS = 2;
const MAX_ENTRIES = 100;

interface CacheEntry {
  readonly result: Promise<unknown>;
  untilMs: number;
  costMs: number;
}

export class QueryCache {
  readonly #entries = new Map<string, CacheEntry>();

  constructor(private readonly clock: Pick<Clock, 'monotonicMs'>) {}

  /**
   * Returns the cached result for a key, or runs the query. A failure is not cached, and reaches only the callers that
   * are already waiting.
   */
  get<T>(key: string, query: () => Promise<T>): Promise<T> {
    const startedMs = this.clock.monotonicMs();
    const last = this.#entries.get(key);
    if (last && startedMs < last.untilMs) return last.result as Promise<T>;
    if (!last && this.#entries.size >= MAX_ENTRIES) this.clear();
    const result = query();
    const entry = {
      result,
      untilMs: startedMs + MAX_CACHE_MS,
      costMs: last?.costMs ?? FIRST_COST_MS,
    };
    this.#entries.set(key, entry);
    result.then(
      () => {
        const nowMs = this.clock.monotonicMs();
        // Base the cache time on the faster of the query's last two runs, so that a single slow run does not keep old
        // data in the cache for long.
        const costMs = Math.min(entry.costMs, nowMs - startedMs);
        entry.untilMs = nowMs + Math.min(costMs * COST_FACTOR, MAX_CACHE_MS);
        entry.costMs = nowMs - startedMs;
      },
      () => (entry.untilMs = -Infinity),
    );
    return result;
  }

  clear(): void {
    this.#entries.clear();
  }
}
