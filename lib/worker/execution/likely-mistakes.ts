/**
 * Warns about values that are valid, but probably do not mean what their author intended. The executor calls this file.
 * Each warning is logged once for each definition, and never changes how the job runs.
 */
import type { JobDefinition } from '../../jobs/job-definition.js';
import { hasMethod } from '../../jobs/lazy-values.js';
import type { Outage } from '../../jobs/outage.js';
import { recurrenceOf, RECURRING_SUFFIX } from '../../jobs/recurrence.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { type LineLogger, neverThrowing } from '../../support/logging/line-logger.js';
import { wallClockMs } from '../../support/timing/clock.js';

type Log = Pick<LineLogger, 'warn'>;

const PROCESS_STARTED_AT_MS = wallClockMs();
const ONCE = 'This warning is logged once for each job name.';
const warned = {
  version: new WeakSet<JobDefinition>(),
  retryAfter: new WeakSet<JobDefinition>(),
  retries: new WeakSet<JobDefinition>(),
  promises: new WeakSet<JobDefinition>(),
};

/**
 * Warns if `upcast` may get a payload that already has the current format. A job does not record whether its version
 * was stated, so the sign is a job of the default version that is newer than this process.
 */
export function warnOfDefaultVersion(job: ClaimedJob, definition: JobDefinition, log: Log): void {
  if (job.version !== 1 || warned.version.has(definition)) return;
  if (job.createdAt.getTime() < PROCESS_STARTED_AT_MS || recurrenceOf(job.metadata)) return;
  warned.version.add(definition);
  log.warn(
    'This new job has version 1, so its payload goes through upcast. SQL, and enqueueNamed without the handler, ' +
      `use version 1 by default. If the payload has the current format, pass the option version: ${definition.version}. ` +
      `If the payload has the format of version 1, as during a rolling deploy, you need not act. ${ONCE}`,
  );
}

export function warnOfShortRetryAfter(outage: Outage | undefined, definition: JobDefinition, log: Log): void {
  if (outage?.likelySeconds === undefined || warned.retryAfter.has(definition)) return;
  warned.retryAfter.add(definition);
  const value = outage.likelySeconds;
  log.warn(
    `The error has retryAfter: ${value}, which means milliseconds, so the job may run again too early. ` +
      `For seconds, write retryAfter: '${value}s'. For milliseconds, write retryAfterMs: ${value}. ${ONCE}`,
  );
}

/** Never throws, because the result can be any value, such as a revoked proxy. */
export const warnOfUnawaitedItems = neverThrowing((result: unknown, definition: JobDefinition, log: Log) => {
  if (!Array.isArray(result) || warned.promises.has(definition)) return;
  if (!result.some((item) => hasMethod(item, 'then'))) return;
  warned.promises.add(definition);
  log.warn(
    'The handler returned an array of promises, which Ratchet does not await. So the job succeeds even if ' +
      `that work fails or never runs. Wrap the array in Promise.all(). ${ONCE}`,
  );
});

/** A schedule that was created without `recurring.retries` has stored a 0, which looks the same as a deliberate 0. */
export function warnOfZeroRetries(job: ClaimedJob, definition: JobDefinition, log: Log): void {
  if (job.maxRetries !== 0 || definition.maxRetries !== undefined || warned.retries.has(definition)) return;
  const run = recurrenceOf(job.metadata);
  if (!run || job.name.endsWith(RECURRING_SUFFIX)) return;
  warned.retries.add(definition);
  log.warn(
    `The schedule "${run.scheduleId}" has stored maxRetries: 0, so recurring.retries does not apply to its jobs. ` +
      `If you did not choose that value, create the schedule again with ifExists: 'replace'. ${ONCE}`,
  );
}
