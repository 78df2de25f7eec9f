/** Creates the two forms of the error `INVALID_LIMIT_KEY`, for the `key` function of a limit or of `debounce`. */
import { ratchetError } from './catalogue.js';
import type { RatchetError } from './ratchet-error.js';
import { showComputed } from './wording.js';

/**
 * Creates the error for a `key` function that returned an invalid key.
 * @param allowed - The valid keys, as a noun phrase that follows "must return".
 */
export function invalidKeyError(
  jobName: string,
  limit: string,
  value: unknown,
  allowed: string,
): RatchetError {
  const problem = `must return ${allowed}, but it returned ${showComputed(value)}`;
  return ratchetError('INVALID_LIMIT_KEY', jobName, limit, problem);
}

/** Creates the error for a `key` function that threw. */
export function keyFunctionError(
  jobName: string,
  limit: string,
  message: string,
  cause: unknown,
): RatchetError {
  const problem = `threw an error: ${message.slice(0, 300)}`;
  return ratchetError('INVALID_LIMIT_KEY', jobName, limit, problem, { cause });
}
