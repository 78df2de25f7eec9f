import { sleep, SystemClock } from '../../lib/support/timing/clock.js';

/** This clock follows virtual time, if a test runs on it. */
const clock = new SystemClock();

/** Polls until a condition holds. Use it for changes in the database that emit no event. */
export function until(holds: () => boolean | Promise<boolean>, limitMs?: number): Promise<void>;
/** Polls until `find` returns a truthy value, and returns that value. */
export function until<T>(find: () => T | Promise<T>, limitMs?: number): Promise<NonNullable<T>>;
export async function until(holds: () => unknown, limitMs = 25_000): Promise<unknown> {
  const end = clock.monotonicMs() + limitMs;
  for (;;) {
    const found = await holds();
    if (found) return found;
    if (clock.monotonicMs() > end) throw new Error(`never came true: ${holds.toString()}`);
    await sleep(clock, 10);
  }
}
