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
const LONGEST_MS = 30_000;
/** The first run of a query counts as taking at most this long, because it also includes connecting and cold caches. */
const FIRST_COST_MS = 2;
const MOST_QUESTIONS = 100;

interface Shared {
  readonly answer: Promise<unknown>;
  untilMs: number;
  costMs: number;
}

export class SharedAnswers {
  readonly #shared = new Map<string, Shared>();

  constructor(private readonly clock: Pick<Clock, 'monotonicMs'>) {}

  /**
   * Returns the cached result for a key, or runs the query. A failure is not cached, and reaches only the callers that
   * are already waiting.
   */
  get<T>(question: string, ask: () => Promise<T>): Promise<T> {
    const askedMs = this.clock.monotonicMs();
    const last = this.#shared.get(question);
    if (last && askedMs < last.untilMs) return last.answer as Promise<T>;
    if (!last && this.#shared.size >= MOST_QUESTIONS) this.clear();
    const answer = ask();
    const shared = { answer, untilMs: askedMs + LONGEST_MS, costMs: last?.costMs ?? FIRST_COST_MS };
    this.#shared.set(question, shared);
    answer.then(
      () => {
        const nowMs = this.clock.monotonicMs();
        // Use the shorter of the last two durations, so that one slow query does not keep old data on a page for a long
        // time.
        const costMs = Math.min(shared.costMs, nowMs - askedMs);
        shared.untilMs = nowMs + Math.min(costMs * COST_FACTOR, LONGEST_MS);
        shared.costMs = nowMs - askedMs;
      },
      () => (shared.untilMs = -Infinity),
    );
    return answer;
  }

  clear(): void {
    this.#shared.clear();
  }
}
