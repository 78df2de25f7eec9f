import { sleep, SystemClock } from '../../lib/support/timing/clock.js';

/** This clock follows virtual time, if a test runs on it. */
const clock = new SystemClock();
const MIN_PAUSE_MS = 10;
let maxPauseMs = MIN_PAUSE_MS;

/** Lets the pause after a query grow to a tenth of the wait so far. Queries in long waits would otherwise take CPU time from the other files. */
export function slowDownLongPolls(): void {
  maxPauseMs = 100;
}

/** Polls until a condition holds. Use it for changes in the database that emit no event. */
export function until(holds: () => boolean | Promise<boolean>, limitMs?: number): Promise<void>;
/** Polls until `find` returns a truthy value, and returns that value. */
export function until<T>(find: () => T | Promise<T>, limitMs?: number): Promise<NonNullable<T>>;
export async function until(holds: () => unknown, limitMs = 25_000): Promise<unknown> {
  const beganMs = clock.monotonicMs();
  for (;;) {
    const answer = holds();
    const found = await answer;
    if (found) return found;
    const waitedMs = clock.monotonicMs() - beganMs;
    if (waitedMs > limitMs) throw new Error(`never came true: ${holds.toString()}`);
    const isQuery = answer !== found;
    await sleep(clock, Math.max(MIN_PAUSE_MS, isQuery ? Math.min(maxPauseMs, waitedMs / 10) : 0));
  }
}
