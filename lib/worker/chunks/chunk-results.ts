/**
 * Turns the array that the handler of a chunk returns into the outcomes of its jobs. `ChunkCall` creates one object for
 * each call. An entry may be a promise, or come from `Promise.allSettled`. A rejection must never count as a success.
 */
import { types } from 'node:util';
import { propertyOf } from '../../errors/describe-error.js';
import type { ChunkItem } from '../../jobs/definition/chunks.js';
import { type ArrayFinisher, isObjectLiteral } from '../../jobs/values/lazy-values.js';

export class ChunkEntries {
  /** The last array of results. It comes back through the interceptors, and must not be unwrapped a second time. */
  #results: readonly unknown[] | undefined;

  /**
   * @param items - Returns the items in the order of the entries.
   * @param reportedErrors - Returns the errors that the handler has passed to `fail`.
   */
  constructor(
    private readonly items: () => readonly ChunkItem[],
    private readonly reportedErrors: () => ReadonlySet<unknown>,
  ) {}

  /** Waits for all entries, fails the job of each rejected entry, and returns the values of the other entries. */
  readonly finish: ArrayFinisher = (entries, finishEntry) => {
    if (entries === this.#results) return entries;
    const isAllSettled = entries.every(isSettledResult);
    const results = new Array<unknown>(entries.length);
    const errors = new Map<number, unknown>();
    const waits: Promise<unknown>[] = [];
    entries.forEach((entry, index) => {
      try {
        const result = finishEntry(unwrap(entry, isAllSettled));
        if (!types.isPromise(result)) results[index] = result;
        else
          waits.push(
            result.then(
              (value) => void (results[index] = value),
              (error: unknown) => errors.set(index, error),
            ),
          );
      } catch (error) {
        errors.set(index, error);
      }
    });
    const end = (): unknown[] => {
      this.#fail(errors, entries.length);
      return (this.#results = results);
    };
    return waits.length === 0 ? end() : Promise.all(waits).then(end);
  };

  /** @throws the first error that is not reported yet, if the entries do not show which job has failed. */
  #fail(errors: ReadonlyMap<number, unknown>, entryCount: number): void {
    if (errors.size === 0) return;
    const items = this.items();
    if (entryCount === items.length) {
      for (const [index, error] of errors) items[index]?.fail(error);
      return;
    }
    const reported = this.reportedErrors();
    for (const error of errors.values()) if (!reported.has(error)) throw error;
  }
}

/** How deep `rejectionsIn` searches. Groups inside the field of an object need three levels. */
const MAX_DEPTH = 3;

/** Yields the reasons of the results of `Promise.allSettled` inside a value, such as `{ results }` or an array of groups. */
export function* rejectionsIn(value: unknown, depth = 0): Generator {
  if (typeof value !== 'object' || value === null || types.isProxy(value) || depth > MAX_DEPTH) return;
  if (Array.isArray(value) && value.every(isSettledResult)) {
    for (const entry of value) if (entry.status === 'rejected') yield entry.reason;
  } else if (Array.isArray(value) || isObjectLiteral(value)) {
    for (const key of Object.keys(value)) yield* rejectionsIn(propertyOf(value, key), depth + 1);
  }
}

/**
 * Returns the value of an entry of `Promise.allSettled`, or throws its reason. Any other entry is returned as it is. Among
 * other results, `{ status: 'rejected', reason: 'fraud' }` is the app's own data.
 */
function unwrap(entry: unknown, isAllSettled: boolean): unknown {
  if (!isSettledResult(entry)) return entry;
  if (entry.status === 'fulfilled') return isAllSettled ? entry.value : entry;
  if (isAllSettled || typeof entry.reason === 'object') throw entry.reason;
  return entry;
}

function isSettledResult(entry: unknown): entry is PromiseSettledResult<unknown> {
  if (typeof entry !== 'object' || entry === null || types.isProxy(entry)) return false;
  if (!Object.hasOwn(entry, 'status')) return false;
  const status = propertyOf(entry, 'status');
  if (status !== 'fulfilled' && status !== 'rejected') return false;
  return Object.hasOwn(entry, status === 'fulfilled' ? 'value' : 'reason') && Object.keys(entry).length === 2;
}
