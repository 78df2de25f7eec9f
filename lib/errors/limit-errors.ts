/**
 * The errors of cluster-wide limits, which are thrown where limits are defined, declared or changed, and where jobs are
 * enqueued.
 */
import { RatchetError } from './ratchet-error.js';
import { nearest, showValue, withFullStop, wrongValue } from './wording.js';

const MAX_NAMED_LIMITS = 20;

/**
 * An argument of `defineLimit`, `RatchetLimits` or `ctx.limit` is invalid.
 *
 * Nothing was changed.
 */
export class InvalidLimitError extends RatchetError {
  override readonly code = 'INVALID_LIMIT';

  constructor(
    /** The call that failed, such as `defineLimit("stripe")` or `RatchetLimits.set`. */
    readonly call: string,
    /** The path of the invalid argument or option. */
    readonly path: string,
    readonly value: unknown,
    /**
     * The part of the message that says which values are valid (such as "a string") or which rule was broken (such as
     * "cannot be combined with …").
     */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_LIMIT: ${call}: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/** The `key` function of a limit or of `debounce` threw, or returned no key. See docs/limits-reference.md#options. */
export class InvalidLimitKeyError extends RatchetError {
  override readonly code = 'INVALID_LIMIT_KEY';

  constructor(
    readonly jobName: string,
    readonly limit: string,
    /** Completes the sentence "The key function of the limit X …". */
    problem: string,
    options?: { cause?: unknown },
  ) {
    const [subject, fix] =
      limit === `${jobName}#debounce`
        ? ['The function debounce.key', 'Fix the payload or the function.']
        : [
            `The key function of the limit ${showValue(limit)}`,
            'Fix the payload or the function, or enqueue the job with a limitKey.',
          ];
    super(
      `INVALID_LIMIT_KEY: Job ${showValue(jobName)}: ${subject} ${withFullStop(problem)} ${fix}`,
      options,
    );
  }

  /**
   * Creates the error for a `key` function that returned an invalid key.
   * @param allowed - The valid keys, as a noun phrase that follows "must return".
   */
  static returned(jobName: string, limit: string, value: unknown, allowed: string): InvalidLimitKeyError {
    return new InvalidLimitKeyError(
      jobName,
      limit,
      `must return ${allowed}, but it returned ${showValue(value)}`,
    );
  }

  /** Creates the error for a `key` function that threw. */
  static threw(jobName: string, limit: string, message: string, cause: unknown): InvalidLimitKeyError {
    return new InvalidLimitKeyError(jobName, limit, `threw an error: ${message.slice(0, 300)}`, { cause });
  }
}

/** No worker has declared a limit with this name, or the job that called `ctx.limit` does not have that limit. */
export class LimitNotFoundError extends RatchetError {
  override readonly code = 'LIMIT_NOT_FOUND';

  /** @param jobName - The name of the job, if the limit was looked up among the limits of one job. */
  constructor(
    readonly limit: string,
    readonly known: readonly string[],
    jobName?: string,
  ) {
    const near = nearest(limit, known);
    const listed = known.slice(0, MAX_NAMED_LIMITS).map((name) => showValue(name));
    const [what, fix] =
      jobName === undefined
        ? [
            'No worker has declared a limit',
            'A limit is declared when a worker starts with a handler that uses the limit.',
          ]
        : [
            `Job ${showValue(jobName)} has no limit`,
            'Add the limit to the option limits of defineJob or @Recurring, or use RatchetLimits.hold.',
          ];
    super(
      `LIMIT_NOT_FOUND: ${what} named ${showValue(limit)}. ` +
        (near
          ? `Did you mean ${showValue(near)}?`
          : `${listed.length > 0 ? `Known limits: ${listed.join(', ')}. ` : ''}${fix}`),
    );
  }
}

/** Two handlers of one app use limits that have the same name but different settings. */
export class DuplicateLimitError extends RatchetError {
  override readonly code = 'DUPLICATE_LIMIT';

  constructor(limit: string, first: string, second: string) {
    super(
      `DUPLICATE_LIMIT: ${second} and ${first} both use a limit named ${showValue(limit)}, but with different ` +
        'settings. Share one defineLimit() between them, or rename one of the limits. ' +
        'The concurrency and rateLimit options of a job create a limit with the name of that job.',
    );
  }
}

/**
 * The `store` or custom `jobStore` does not support limits, circuit breakers or values for single keys. See
 * docs/stores.md.
 */
export class LimitsUnsupportedError extends RatchetError {
  override readonly code = 'LIMITS_UNSUPPORTED';

  /**
   * @param who - The name of the job, handler or service that uses limits. The message starts with this name.
   * @param feature - What the store lacks, if it supports limits in general.
   */
  constructor(who: string, feature?: string) {
    super(
      feature
        ? `LIMITS_UNSUPPORTED: ${who}: This app's store does not support ${feature}. Use another store.`
        : `LIMITS_UNSUPPORTED: ${who}: Cluster-wide limits need a store with limits, but this app's store or jobStore ` +
            'has none. Use another store, or leave out concurrency, rateLimit, limits and limitKey.',
    );
  }
}
