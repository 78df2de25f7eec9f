/**
 * Finds out whether a job waits for a permit that has just become free. A worker asks this after nearly every job with a limit,
 * so the statement is prepared, takes no lock, and limits the number of key queues that it reads.
 */
import type { Permit } from '../../../jobs/rules/permits.js';
import { MAX_WAITING_READ } from '../../../store/rules/admission.js';
import { askedAt } from '../query/live-status.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';
import { orderedQueueId, permitText } from '../sql/stored-permits.js';

/** `$1` is the clock offset, `$2` the permits, and `$3` the ids of their ordered queues. */
export const selectHasWaitingJobs: MakeStatement = (schema) => ({
  name: 'ratchet-has-waiting-jobs',
  text: `select ${schema}.has_waiting_jobs(${askedAt('$1')}, $2::text[], $3::uuid[], ${MAX_WAITING_READ}) as found`,
});

export async function hasWaitingJobs(
  session: PostgresSession,
  permits: readonly Pick<Permit, 'limit' | 'key'>[],
): Promise<boolean> {
  const parameters = [
    session.offsetMs,
    permits.map(({ limit, key }) => permitText(limit, key)),
    permits.map(({ limit, key }) => orderedQueueId(limit, key)),
  ];
  // The connection for background work can be busy for seconds, and the next job may depend on this reply.
  const [row] = await session.record(selectHasWaitingJobs, parameters);
  return row?.['found'] === true;
}
