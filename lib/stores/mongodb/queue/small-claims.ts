/**
 * Decides for `JobClaimer` when a claim takes the oldest job before it reads anything. That saves a command if exactly
 * one job is due, and costs a command otherwise. So a claim only does it while each wakeup brings a single job.
 */
import { type ExchangeAnswer, type ExchangeRequest, FEW_JOBS } from '../../../store/queue/exchange.js';

const MIN_STREAK = 4;
const MAX_STREAK = 256;

export class SmallClaims {
  /** How many small claims in a row have claimed exactly one job. */
  #streak = 0;
  #neededStreak = MIN_STREAK;

  expectsOne(request: ExchangeRequest): boolean {
    return this.#streak >= this.#neededStreak && isSmall(request);
  }

  noteResult(request: ExchangeRequest, answer: Pick<ExchangeAnswer, 'claimed' | 'paused'>): void {
    const { length } = answer.claimed;
    // A poll between two wakeups says nothing about the next wakeup, unless the poll finds several jobs or a pause.
    if (!isSmall(request) && length <= 1 && !answer.paused) return;
    if (length === 1) {
      this.#streak += 1;
      return;
    }
    // A streak that has ended before it saved a command must not repeat for ever, as it would under a periodic load.
    if (this.#streak === this.#neededStreak) this.#neededStreak = Math.min(2 * this.#streak, MAX_STREAK);
    else if (this.#streak > this.#neededStreak) this.#neededStreak = MIN_STREAK;
    this.#streak = 0;
  }
}

/**
 * With fewer free slots, the oldest job would often have to be released for more urgent jobs. With cursors, or without
 * `readAll`, the start of the index has many entries to skip.
 */
function isSmall({ expectsFew, want, wantAhead, readAll, cursors }: ExchangeRequest): boolean {
  const readsFromStart = readAll === true && Object.keys(cursors).length === 0;
  return expectsFew === true && want > FEW_JOBS && !wantAhead && readsFromStart;
}
