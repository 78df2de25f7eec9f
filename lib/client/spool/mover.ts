/**
 * Implements `spool: { instance }`: each entry is a job of the spare instance, whose handler restores the entry.
 * nest/spool-providers.ts connects the two instances. An outage must never use up the retries of that job.
 */
import { describeError, propertyOf } from '../../errors/describe-error.js';
import { UnrecoverableError } from '../../errors/execution-errors.js';
import { makeDefinition } from '../../jobs/define-job.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import type { JobContext, JobDefinition } from '../../jobs/job-definition.js';
import { rankOf } from '../../jobs/priority.js';
import type { NewJob } from '../../store/new-job.js';
import { mayBeOneRow } from '../../store/store-fault.js';
import { realTime, sleep, within } from '../../support/timing/clock.js';

/** A restore that takes longer is tried again later, so that a silent database does not hold the spare's drain. */
const MAX_RESTORE_MS = 5_000;
/** A failed move keeps its slot for this time. Otherwise an outage would cycle the whole backlog through the spare. */
const PAUSE_MS = 2_000;
const REFUSALS: readonly unknown[] = ['SPOOL_ENTRY_INVALID', 'PRIORITY_DISABLED'];

export function moverDefinition(main: string, spare: string): JobDefinition {
  return makeDefinition(`ratchet.spool.${main}`, {
    instance: spare,
    lane: 'spool',
    history: 'drop',
    timeout: '1m',
    maxRetries: 20,
    backoff: { delay: '1s', maxDelay: '1h' },
  });
}

/** The job has the id of the first spooled job, so that an operator finds the entry by the id of the handle. */
export function moverJob({ name, version, lane }: JobDefinition, entry: string, id: string): NewJob {
  const payload = JSON.stringify({ entry });
  return {
    id,
    name,
    version,
    lane,
    payload,
    priority: rankOf('normal'),
    delayMs: 0,
    tags: [],
    mayDropHistory: true,
  };
}

export function moverHandler(
  definition: JobDefinition,
  restore: (entry: unknown) => Promise<void>,
): RegisteredHandler {
  const invoke = async (payload: unknown, context: JobContext): Promise<void> => {
    const restoring = restore(propertyOf(payload, 'entry'));
    try {
      if (await within(realTime, MAX_RESTORE_MS, restoring)) return await restoring;
    } catch (error) {
      const { code, message } = describeError(error);
      if (REFUSALS.includes(code) || mayBeOneRow(error))
        throw new UnrecoverableError(message, { cause: error });
      if (propertyOf(error, 'retryable') !== true && code !== 'STORE_CLOSED') throw error;
      await sleep(realTime, PAUSE_MS, context.signal);
    }
    context.snooze(100);
  };
  return { definition, owner: 'RatchetSpool.move', invoke };
}
