/**
 * Reads the deprecated option `retry`, which is another form of `maxRetries` and `backoff`. Every
 * options object with `retry` uses `readRetry`, so the rest of the code sees only `maxRetries` and `backoff`.
 */
import { defined } from '../support/collections/defined.js';
import { accept, type Input, isPlainObject, type RulesFor } from '../support/input/reader.js';
import { parseBoolean, parseInteger } from '../support/input/values.js';
import type { Backoff, ResolvedBackoff } from './backoff.js';
import { JOB_LIMITS, JOB_RULES } from './job-rules.js';

/** The value of the deprecated option `retry`: how many times a job is attempted, and the delay between attempts. */
export interface RetryOptions {
  /**
   * The total number of attempts, **including the first**.
   *
   * `attempts: 3` equals `maxRetries: 2`. Crashes and snoozes do not count.
   */
  attempts?: number | undefined;
  /** The delay before each retry, as in the option `backoff`. */
  backoff?: Backoff | undefined;
}

/** Adds the `retry` option to options that have `maxRetries` and `backoff`. */
export interface WithRetry {
  /**
   * A deprecated form of `maxRetries` and `backoff` that **counts the first attempt**.
   *
   * @deprecated Use `maxRetries`, which is one less, and `backoff`. `retry: 5` and `retry: { attempts: 5 }` become
   * `maxRetries: 4`, `retry: false` becomes `maxRetries: 0`, and `retry.backoff` becomes `backoff`.
   */
  retry?: RetryOptions | number | false | undefined;
}

interface Retries {
  maxRetries?: number;
  backoff?: ResolvedBackoff;
}

const MAX_ATTEMPTS = JOB_LIMITS.maxRetries + 1;

const RETRY_RULES = {
  attempts: accept.integer(
    1,
    MAX_ATTEMPTS,
    `an integer from 1 to ${MAX_ATTEMPTS}. The number includes the first attempt.`,
  ),
  backoff: JOB_RULES.backoff,
} satisfies RulesFor<RetryOptions>;

/**
 * Converts `retry` to `maxRetries` and `backoff`. Setting the same thing twice, such as both `retry.attempts` and
 * `maxRetries`, is rejected. So callers can safely spread the result over the other options.
 */
export function readRetry(input: Input): Retries {
  const { attempts, backoff } = readAnyForm(input);
  const retries = defined({ maxRetries: attempts && attempts - 1, backoff });
  const duplicate = Object.keys(retries).find((key) => input.beside(key) !== undefined);
  return duplicate ? input.refuse(`cannot be combined with ${duplicate}. Pass only one of them.`) : retries;
}

function readAnyForm(input: Input): { attempts?: number; backoff?: ResolvedBackoff } {
  const { value } = input.parsedBy(parseInteger).parsedBy(parseBoolean);
  if (value === false) return { attempts: 1 };
  if (typeof value === 'number') return { attempts: RETRY_RULES.attempts(input) };
  if (isPlainObject(input.value) && input.value['retryIf'] !== undefined) {
    input
      .at('retryIf')
      .refuse(
        'is not supported. To prevent a retry, throw an UnrecoverableError, or give the module a retryPolicy.',
      );
  }
  return input.fields(RETRY_RULES, {
    allowed: 'a number of attempts, false, or an object with the keys attempts and backoff',
  });
}
