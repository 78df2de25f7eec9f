/**
 * Defines the result that is stored for a job that has called `ctx.continue`. The result names the successor, so that
 * `result()` can follow the chain, and `get` can show the way.
 */

const KEY = 'ratchet:continuedAs';

export function continuedResult(successorId: string): object {
  return { [KEY]: successorId };
}

/** Returns the id of the successor, if this is the result of a job that has continued. */
export function successorIn(result: unknown): string | undefined {
  if (typeof result !== 'object' || result === null || !Object.hasOwn(result, KEY)) return undefined;
  const id = (result as Record<string, unknown>)[KEY];
  return typeof id === 'string' ? id : undefined;
}
