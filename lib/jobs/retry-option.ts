/** The option `retry`: `maxRetries` and `backoff` as Nest's own packages spell them. It is read here, and nothing else knows it. */
import { defined } from '../support/collections/defined.js';
import { accept, type Input, isPlainObject, type RulesFor } from '../support/input/reader.js';
import { parseBoolean, parseInteger } from '../support/input/values.js';
import type { Backoff, ResolvedBackoff } from './backoff.js';
import { JOB_LIMITS, JOB_RULES } from './job-rules.js';

/** How often a job is attempted, and the wait in between. */
export interface RetryOptions {
  /** Attempts in all, **the first one included**: `attempts: 3` is `maxRetries: 2`. Crashes and snoozes are not counted. */
  attempts?: number | undefined;
  /** The wait before each further attempt. */
  backoff?: Backoff | undefined;
}

/** For options that have `maxRetries` and `backoff`. */
export interface WithRetry {
  /**
   * Another way to say `maxRetries` and `backoff`, which **counts the first attempt**. A number is `{ attempts }`, and `false`
   * is one attempt.
   *
   * @example
   * retry: { attempts: 5, backoff: { delay: '10s' } } // the first attempt and 4 retries
   */
  retry?: RetryOptions | number | false | undefined;
}

interface Retries {
  maxRetries?: number;
  backoff?: ResolvedBackoff;
}

const MOST_ATTEMPTS = JOB_LIMITS.maxRetries + 1;

const RETRY_RULES = {
  attempts: accept.integer(
    1,
    MOST_ATTEMPTS,
    `an integer from 1 to ${MOST_ATTEMPTS}; the first attempt counts`,
  ),
  backoff: JOB_RULES.backoff,
} satisfies RulesFor<RetryOptions>;

/** The rule of `retry`. It gives only keys that its neighbours leave out, so the result can be spread over theirs. */
export function readRetry(input: Input): Retries {
  const { attempts, backoff } = readAnyForm(input);
  const retries = defined({ maxRetries: attempts && attempts - 1, backoff });
  const twice = Object.keys(retries).find((key) => input.beside(key) !== undefined);
  return twice ? input.refuse(`retry or ${twice}, not both`) : retries;
}

function readAnyForm(input: Input): { attempts?: number; backoff?: ResolvedBackoff } {
  const { value } = input.parsedBy(parseInteger).parsedBy(parseBoolean);
  if (value === false) return { attempts: 1 };
  if (typeof value === 'number') return { attempts: RETRY_RULES.attempts(input) };
  if (isPlainObject(input.value) && input.value['retryIf'] !== undefined) {
    input.at('retryIf').refuse('nothing; throw an UnrecoverableError, or give the module a retryPolicy');
  }
  return input.fields(RETRY_RULES, { allowed: '{ attempts, backoff }, a number of attempts, or false' });
}
