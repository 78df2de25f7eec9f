/**
 * Checks a job's expiry and stored context before its handler is called. `Execution` calls this only for a job that has
 * metadata, or whose definition has `expiresIn`. The age of a job is measured by the database's clock.
 */
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { extrasOf } from '../../jobs/job-extras.js';
import type { ClaimedJob } from '../../store/exchange.js';
import { roundedDuration } from '../../store/findings/words.js';
import { JobExpiredError } from './errors.js';
import type { ExecutionLog, ExecutionSettings } from './outcome.js';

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
  return new JobExpiredError(job.name, roundedDuration(expiresInMs), lastError);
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

const warnedNodes = new WeakSet<ExecutionSettings>();

/** Warns once if a job was enqueued with a context that this node cannot restore. */
export function warnOfUnusedContext(job: ClaimedJob, settings: ExecutionSettings, log: ExecutionLog): void {
  if (settings.context || extrasOf(job.metadata)?.context === undefined || warnedNodes.has(settings)) return;
  warnedNodes.add(settings);
  log.warn(
    'The job was enqueued with a context, but runs without it, because this node does not set the module option ' +
      'context. Set the option in every process. This warning is logged only once.',
  );
}
