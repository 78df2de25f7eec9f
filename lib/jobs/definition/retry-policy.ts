/**
 * Declares `RetryPolicy`, which apps can replace, and its default implementation. The worker calls the policy after
 * each failure.
 */
import { describeError } from '../../errors/describe-error.js';
import { chance } from '../../support/randomness.js';
import { nextBackoffMs, type ResolvedBackoff } from './backoff.js';

/** The details of a failure that a retry policy receives. */
export interface FailedExecution {
  /** The name of the job. */
  readonly name: string;
  /** The error that caused the failure. */
  readonly error: unknown;
  /** The number of failures so far, including this failure. */
  readonly failures: number;
  readonly maxRetries: number;
  readonly backoff: ResolvedBackoff;
}

/** Decides whether and when a job is retried after a failure. */
export abstract class RetryPolicy {
  /** Returns the delay before the retry in milliseconds, or `undefined` to move the job to the dead letter. */
  abstract nextDelayMs(execution: FailedExecution): number | undefined;
}

/**
 * Retries a job with its backoff until `maxRetries` is used up. An `UnrecoverableError` is never retried.
 *
 * @example
 * // Pass this class as the module option `retryPolicy`, and a TypeError is never retried.
 * export class NoRetriesForBugs extends DefaultRetryPolicy {
 *   override nextDelayMs(execution: FailedExecution) {
 *     return execution.error instanceof TypeError ? undefined : super.nextDelayMs(execution);
 *   }
 * }
 */
export class DefaultRetryPolicy extends RetryPolicy {
  constructor(private readonly random: () => number = () => chance.random()) {
    super();
  }

  override nextDelayMs({ error, failures, maxRetries, backoff }: FailedExecution): number | undefined {
    if (failures > maxRetries || isUnrecoverable(error)) return undefined;
    return nextBackoffMs(backoff, failures, this.random());
  }
}

/**
 * True if the error must not be retried. The function checks the error's code and name instead of its class. That way,
 * it also recognizes an `UnrecoverableError` from another library or from a second copy of this package.
 */
export function isUnrecoverable(error: unknown): boolean {
  const { code, name } = describeError(error);
  return code === 'UNRECOVERABLE' || code === 'LAZY_VALUE' || name === 'UnrecoverableError';
}
