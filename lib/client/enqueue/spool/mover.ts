/**
 * Implements `spool: { instance }`: each entry is a job of the spare instance, whose handler restores the entry.
 * nest/spare-link.ts connects the two instances. An outage must never use up the retries of that job.
 */
import { describeError, propertyOf } from '../../../errors/describe-error.js';
import { UnrecoverableError } from '../../../errors/execution-errors.js';
import { makeDefinition } from '../../../jobs/definition/define-job.js';
import type { RegisteredHandler } from '../../../jobs/handler-registry.js';
import type { JobContext } from '../../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../../jobs/definition/job-definition.js';
import { DEFAULTS } from '../../../settings/defaults.js';
import { ENTRY_JOB_PREFIX } from '../../../store/jobs/spooled-job.js';
import { realTime, sleep, within } from '../../../support/timing/clock.js';

/** A restore that takes longer is tried again later, so that a silent database does not hold the spare's drain. */
const MAX_RESTORE_MS = 5_000;
/** A failed move keeps its slot for this time. Otherwise an outage would cycle the whole backlog through the spare. */
const PAUSE_MS = 1_000;
const SNOOZE_MS = 100;
/** A restore that is overdue keeps further restores from starting for at most this time. */
const MAX_HOLD_MS = 10_000;
const PERMANENT_ERROR_CODES: readonly unknown[] = ['SPOOL_ENTRY_INVALID', 'SPOOL_ENTRY_REFUSED'];

/**
 * The name includes a schema other than the default, so that apps with their own schemas cannot take each other's entries.
 * The concurrency of 1 moves entries with the same `limitKey` in order.
 */
export function moverDefinition(main: string, schema: string, spare: string): JobDefinition {
  const suffix = schema === DEFAULTS.schema ? '' : `:${schema}`;
  return makeDefinition(ENTRY_JOB_PREFIX + main + suffix, {
    instance: spare,
    lane: 'spool',
    concurrency: 1,
    history: 'drop',
    timeout: '1m',
    maxRetries: 20,
    backoff: { delay: '1s', maxDelay: '1h' },
  });
}

export function moverHandler(
  definition: JobDefinition,
  restore: (entry: unknown, entryId: string) => Promise<void>,
): RegisteredHandler {
  // Restores that wait for a silent database must not pile up in the app's connection pool.
  let overdue: Promise<unknown> | undefined;
  const invoke = async (payload: unknown, context: JobContext): Promise<void> => {
    if (overdue && !(await within(realTime, PAUSE_MS, overdue))) return tryLater(context);
    const restoring = restore(propertyOf(payload, 'entry'), context.jobId);
    try {
      if (await within(realTime, MAX_RESTORE_MS, restoring)) return await restoring;
      overdue ??= within(realTime, MAX_HOLD_MS, restoring, true).then(() => (overdue = undefined));
    } catch (error) {
      const { code, message } = describeError(error);
      if (PERMANENT_ERROR_CODES.includes(code)) throw new UnrecoverableError(message, { cause: error });
      if (propertyOf(error, 'retryable') !== true) throw error;
      await sleep(realTime, PAUSE_MS, context.signal);
    }
    tryLater(context);
  };
  return { definition, owner: 'RatchetSpool.move', isBuiltIn: true, invoke };
}

/** A snooze after a cancel or a timeout would log a warning about this handler. */
function tryLater(context: JobContext): void {
  context.signal.throwIfAborted();
  context.snooze(SNOOZE_MS);
}
