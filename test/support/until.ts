import { sleep, SystemClock } from '../../lib/support/timing/clock.js';

/** This clock follows virtual time, if a test runs on it. */
const clock = new SystemClock();

type Found<T> = T extends boolean ? void : NonNullable<T>;

/** Polls until `holds` returns a truthy value, and returns that value. Use it for changes in the database that emit no event. */
export async function until<T>(holds: () => T | Promise<T>, limitMs = 25_000): Promise<Found<T>> {
  const end = clock.monotonicMs() + limitMs;
  for (;;) {
    const found = await holds();
    if (found) return found as Found<T>;
    if (clock.monotonicMs() > end) throw new Error(`never came true: ${holds.toString()}`);
    await sleep(clock, 10);
  }
}
