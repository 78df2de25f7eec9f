/**
 * Lets all who ask the same question share one answer, for a time that grows with what it cost. So a small queue's figures are
 * fresh, and watching a huge one takes a fixed share of the database's time, however many watch.
 */
import type { Clock } from '../../support/timing/clock.js';

/** A question keeps the database busy for one part in so many. */
const COST_FACTOR = 500;
const LONGEST_MS = 30_000;
/** The first answer also paid for a connection and for cold caches. */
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

  /** A failure is shared only by those who already wait for it. */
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
        // The lower of the last two: one slow answer must not freeze a page.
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
