import { setTimeout } from 'node:timers/promises';

/** Looks again and again, for what happens in the server and tells nobody. */
export async function until(holds: () => boolean | Promise<boolean>, limitMs = 25_000): Promise<void> {
  const end = performance.now() + limitMs;
  while (!(await holds())) {
    if (performance.now() > end) throw new Error(`never came true: ${holds.toString()}`);
    await setTimeout(10);
  }
}
