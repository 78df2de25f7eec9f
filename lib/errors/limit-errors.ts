/** Errors of limits for the whole cluster. */
import { RatchetError } from './ratchet-error.js';
import { nearest, showValue, wrongValue } from './wording.js';

const MOST_NAMED = 20;

/** `defineLimit`, `RatchetLimits` or `ctx.limit` was given something that no limit can have. Nothing was changed. */
export class InvalidLimitError extends RatchetError {
  override readonly code = 'INVALID_LIMIT';

  constructor(
    /** `defineLimit("stripe")`, `RatchetLimits.set`. */
    readonly call: string,
    readonly path: string,
    readonly value: unknown,
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_LIMIT: ${call}: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/** The `key` function of a limit gave no key for a payload. */
export class InvalidLimitKeyError extends RatchetError {
  override readonly code = 'INVALID_LIMIT_KEY';

  constructor(
    readonly jobName: string,
    readonly limit: string,
    problem: string,
    options?: { cause?: unknown },
  ) {
    super(
      `INVALID_LIMIT_KEY: ${showValue(jobName)}: the key function of the limit ${showValue(limit)} ${problem}; ` +
        'mend the payload or the function, or enqueue with a limitKey',
      options,
    );
  }

  static returned(jobName: string, limit: string, value: unknown, allowed: string): InvalidLimitKeyError {
    return new InvalidLimitKeyError(jobName, limit, `returned ${showValue(value)} (allowed: ${allowed})`);
  }

  static threw(jobName: string, limit: string, message: string, cause: unknown): InvalidLimitKeyError {
    return new InvalidLimitKeyError(jobName, limit, `threw: ${message.slice(0, 300)}`, { cause });
  }
}

/** No limit has that name. */
export class LimitNotFoundError extends RatchetError {
  override readonly code = 'LIMIT_NOT_FOUND';

  /** @param jobName - of the job that asked for one of its own. */
  constructor(
    readonly limit: string,
    readonly known: readonly string[],
    jobName?: string,
  ) {
    const near = nearest(limit, known);
    const listed = known.slice(0, MOST_NAMED).map((name) => showValue(name));
    const [what, mend] =
      jobName === undefined
        ? [
            'no worker has declared a limit',
            'a limit is known once a worker with a handler under it has started',
          ]
        : [
            `the job ${showValue(jobName)} has no limit`,
            'add it to the limits of its definition, or use RatchetLimits.hold',
          ];
    super(
      `LIMIT_NOT_FOUND: ${what} ${showValue(limit)}; ` +
        (near
          ? `did you mean ${showValue(near)}?`
          : `${listed.length > 0 ? `there is: ${listed.join(', ')}; ` : ''}${mend}`),
    );
  }
}

/** Two handlers of one app have limits of one name that say different things. */
export class DuplicateLimitError extends RatchetError {
  override readonly code = 'DUPLICATE_LIMIT';

  constructor(limit: string, first: string, second: string) {
    super(
      `DUPLICATE_LIMIT: ${second}: its limit ${showValue(limit)} differs from the one of that name of ${first}; ` +
        "share one defineLimit() or rename one (a job's own concurrency and rateLimit have the name of the job)",
    );
  }
}

/** The app's store, or its own `jobStore`, has no limits. */
export class LimitsUnsupportedError extends RatchetError {
  override readonly code = 'LIMITS_UNSUPPORTED';

  constructor(who: string) {
    super(
      `LIMITS_UNSUPPORTED: ${who}: limits for the whole cluster need a store with limits, but this app's store or jobStore has none. ` +
        'Use another store, or leave out concurrency, rateLimit, limits and limitKey.',
    );
  }
}
