/**
 * The errors of cluster-wide limits, which are thrown where limits are defined, declared or changed, and where jobs are
 * enqueued.
 */
import { RatchetError } from './ratchet-error.js';
import { nearest, showValue, wrongValue } from './wording.js';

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
