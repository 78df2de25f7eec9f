/**
 * Catches the unhandled promise rejections of handlers, so that they do not end the process. The error of a step fails
 * its job, and any other error is logged. `RatchetRuntime` turns this on while a worker runs. A rejection from outside a job must behave as it would without Ratchet.
 */
import { setImmediate } from 'node:timers';
import { describeError, errorMessage, errorText } from '../../errors/describe-error.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import type { StepsAwareContext } from '../../jobs/handler-registry.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import { currentJob } from '../../jobs/current-job.js';
import { logAbout } from './outcome.js';

/** The logger must not throw, because an error inside an `unhandledRejection` listener ends the process. */
type RejectionLogger = Pick<LineLogger, 'error'>;

const watchers = new Set<RejectionLogger>();
/** The rejected promises that will fail their jobs, unless some code handles them in time. */
const taken = new WeakSet<Promise<unknown>>();

/**
 * Starts to log the unhandled rejections of job handlers, and names the job in each log line. By default, Node would
 * end the process. Rejections of other code keep that default, or go to the app's own listeners.
 *
 * All workers of the process share one listener. Returns a function that stops the watching.
 */
export function watchRejections(logger: RejectionLogger): () => void {
  if (watchers.size === 0) process.on('unhandledRejection', onRejection);
  watchers.add(logger);
  return () => {
    if (!watchers.delete(logger) || watchers.size > 0) return;
    process.off('unhandledRejection', onRejection);
    process.off('rejectionHandled', onHandled);
  };
}

function onRejection(reason: unknown, promise: Promise<unknown>): void {
  // Node runs this listener in the async context in which the promise was created, so `currentJob()` finds the
  // promise's job.
  const job = currentJob();
  if (job) take(job, reason, promise);
  else if (process.listenerCount('unhandledRejection') === 1) rejectByDefault(promise);
}

function take(job: JobContext, reason: unknown, promise: Promise<unknown>): void {
  const isTaken = (job as Partial<StepsAwareContext>).takeRejection?.(reason, () => !taken.has(promise));
  if (!isTaken) return report(job, reason);
  taken.add(promise);
  // The listener turns off Node's warning about rejections that are handled late, so it is added only when needed.
  process.off('rejectionHandled', onHandled).on('rejectionHandled', onHandled);
}

function onHandled(promise: Promise<unknown>): void {
  taken.delete(promise);
}

function report(job: JobContext, reason: unknown): void {
  // When an execution ends, steps that the handler has not awaited reject with these codes. That is not a bug in the
  // handler.
  if (['EXECUTION_ENDED', 'JOB_ABORTED'].includes(describeError(reason).code ?? '')) return;
  const [logger] = watchers;
  logAbout({ id: job.jobId, name: job.name, executions: job.execution, tenant: job.tenant }, () =>
    logger?.error(
      `Job "${job.name}" (${job.jobId}): A promise that the handler did not await was rejected. ` +
        'This does not change the outcome of the job. Await the promise, or catch its error. ' +
        `Cause: ${errorMessage(reason)}`,
      errorText(reason),
    ),
  );
}

/**
 * Applies Node's default behaviour to a rejection, which is to end the process or follow `--unhandled-rejections`. Any
 * listener turns that default off. So this function removes Ratchet's listener for one tick, and passes the rejection
 * on to a new promise.
 */
function rejectByDefault(promise: Promise<unknown>): void {
  process.off('unhandledRejection', onRejection);
  setImmediate(() => {
    if (watchers.size > 0) process.on('unhandledRejection', onRejection);
  });
  void promise.then();
}
