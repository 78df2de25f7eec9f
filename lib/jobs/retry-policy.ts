/** The port that decides what follows a failure, and its default. */
import { describeError } from '../errors/describe-error.js';
import { nextBackoffMs, type ResolvedBackoff } from './backoff.js';

/** What a retry policy may look at. */
export interface FailedExecution {
  readonly name: string;
  readonly error: unknown;
  /** Failures so far, this one included. */
  readonly failures: number;
  readonly maxRetries: number;
  readonly backoff: ResolvedBackoff;
}

/** Decides what follows a failure: milliseconds until the next execution, or `undefined` for none (dead letter). */
export abstract class RetryPolicy {
  abstract nextDelayMs(execution: FailedExecution): number | undefined;
}

/** Retries with the job's backoff until `maxRetries` is used up; never what is unrecoverable. */
export class DefaultRetryPolicy extends RetryPolicy {
  constructor(private readonly random: () => number = Math.random) {
    super();
  }

  override nextDelayMs({ error, failures, maxRetries, backoff }: FailedExecution): number | undefined {
    if (failures > maxRetries || isUnrecoverable(error)) return undefined;
    return nextBackoffMs(backoff, failures, this.random());
  }
}

/** By code or name, so that a second copy of the package, or another library's error of that name, counts too. */
export function isUnrecoverable(error: unknown): boolean {
  const { code, name } = describeError(error);
  return code === 'UNRECOVERABLE' || code === 'LAZY_VALUE' || name === 'UnrecoverableError';
}
