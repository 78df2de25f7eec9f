/**
 * Checks a job's expiry before its handler is called. `HandlerCall` calls this only for a job that has
 * metadata, or whose definition has `expiresIn`. The age of a job is measured by the database's clock.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { roundedDuration } from '../../store/findings/words.js';

/**
 * Returns the error that fails the job if it is too old to start, and otherwise undefined.
 *
 * @param sinceClaimMs - How long the job has waited on this node.
 */
export function expiryOf(
  job: ClaimedJob,
  handler: RegisteredHandler,
  sinceClaimMs: number,
): Error | undefined {
  const expiresInMs = expiresInMsOf(job, handler);
  if (ageAtClaimMs(job) + sinceClaimMs <= expiresInMs) return undefined;
  // After a redrive, the last error is from before the job's time began again.
  const lastError = job.firstDueAt && job.lastError?.split('\n', 1).join();
  return ratchetError('JOB_EXPIRED', job.name, roundedDuration(expiresInMs), lastError);
}

/** Returns how long after its claim the job expires. That is `Infinity` for a job that never expires. */
export function timeToExpiryMs(job: ClaimedJob, handler: RegisteredHandler): number {
  return expiresInMsOf(job, handler) - ageAtClaimMs(job);
}

function expiresInMsOf(job: ClaimedJob, { failureOf, definition }: RegisteredHandler): number {
  // The job of a failure handler inherits the metadata of the failed job, but must run however late it is.
  return failureOf ? Infinity : (extrasOf(job.metadata)?.expiresInMs ?? definition.expiresInMs ?? Infinity);
}

function ageAtClaimMs({ scheduledAt, firstDueAt = scheduledAt, waitedMs }: ClaimedJob): number {
  return scheduledAt.getTime() - firstDueAt.getTime() + waitedMs;
}
