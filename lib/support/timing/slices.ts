/**
 * Splits CPU-heavy work on a list into short time slices, so that the app's requests and timers can run in between.
 * lib/admin and the PostgreSQL store use this for long lists of records.
 */
import { setImmediate } from 'node:timers/promises';
import { realTime } from './clock.js';

const SLICE_MS = 5;

/** Works like `items.map(change)`, but yields to the event loop between two items after every `SLICE_MS` of work. */
export async function mapInSlices<T, R>(items: readonly T[], change: (item: T) => R): Promise<R[]> {
  const changed: R[] = [];
  let sliceEndMs = realTime.monotonicMs() + SLICE_MS;
  for (const item of items) {
    changed.push(change(item));
    if (realTime.monotonicMs() < sliceEndMs) continue;
    await setImmediate();
    sliceEndMs = realTime.monotonicMs() + SLICE_MS;
  }
  return changed;
}
