/**
 * Spaces out the replays of workflows that this node holds. `Replay` asks for each hold. Jobs that a signal or a deploy has
 * woken together would otherwise be due together again and again, as a backlog in front of the other jobs of their limit.
 */
import { HOLD_PACE } from '../../jobs/rules/outage.js';
import { realTime } from '../../support/timing/clock.js';

/** A replay must take much less than this gap, even on a busy MongoDB. Otherwise the replays form a backlog. */
const GAP_MS = 50;

export class HoldSpacing {
  #freeFromMs = -Infinity;

  /** Returns `delayMs`, plus the time that puts this replay after the replay of the previous hold. */
  extend(delayMs: number): number {
    const nowMs = realTime.monotonicMs();
    const extraMs = Math.max(0, Math.floor(this.#freeFromMs - nowMs));
    this.#freeFromMs = nowMs + extraMs + GAP_MS;
    return Math.min(delayMs + extraMs, HOLD_PACE.maxMs);
  }
}
