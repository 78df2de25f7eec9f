/**
 * Checks a job's expiry and stored context before its handler is called. `Execution` calls this only for a job that has
 * metadata, or whose definition has `expiresIn`. The age of a job is measured by the database's clock.
 */
import { JobExpiredError } from '../../errors/execution-errors.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { extrasOf } from '../../jobs/job-extras.js';
import type { ClaimedJob } from '../../store/exchange.js';
import { roundedDuration } from '../../store/findings/words.js';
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
  // The job of a failure handler inherits the metadata of the failed job, but must run however late it is.
  if (handler.failureOf) return undefined;
  const expiresInMs = extrasOf(job.metadata)?.expiresInMs ?? handler.definition.expiresInMs;
  if (expiresInMs === undefined) return undefined;
  const { scheduledAt, firstDueAt = scheduledAt } = job;
  const ageMs = scheduledAt.getTime() - firstDueAt.getTime() + job.waitedMs + sinceClaimMs;
  if (ageMs <= expiresInMs) return undefined;
  // After a redrive, the last error is from before the job's time began again.
  const lastError = job.firstDueAt && job.lastError?.split('\n', 1).join();
  return new JobExpiredError(job.name, roundedDuration(expiresInMs), lastError);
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
