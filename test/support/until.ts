import { setTimeout } from 'node:timers/promises';

/** Polls until a condition holds. Use it for changes in the database that emit no event. */
export async function until(holds: () => boolean | Promise<boolean>, limitMs = 25_000): Promise<void> {
  const end = performance.now() + limitMs;
  while (!(await holds())) {
    if (performance.now() > end) throw new Error(`never came true: ${holds.toString()}`);
    await setTimeout(10);
  }
}
