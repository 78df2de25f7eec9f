/**
 * Lets the insert of a single job send the job's wakeup too, which saves a round trip before the job can start.
 * ../insert/insert-one.ts calls this outside the app's transactions. The wakeup must never make an insert fail.
 *
 * PostgreSQL commits notifying transactions one at a time, and an insert waits for the disk during its commit. So in
 * each database, only one insert notifies at a time: the insert that gets an advisory lock. No insert waits for that
 * lock. The other inserts commit in parallel, and their wakeups are sent afterwards.
 */
import { hasStatedKey, isDueAtOnce, type NewJob } from '../../../store/jobs/new-job.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { withReceiptFence } from '../sql/receipt-fence.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement, Row } from '../sql/statements.js';

/**
 * The SQLSTATEs with which the wakeup can fail: the notification queue is full, the role may not notify, the server
 * does not support notifications (two codes), or its encoding cannot store the node id.
 */
const NOTIFY_ERRORS = new Set(['54000', '42501', '0A000', '42883', '22P05']);

/**
 * Returns a statement that calls the function `insert_job` and notifies. `$4` is the channel, `$5` the id of the
 * sending node, and `$6` the message. The column `announced` is null if the wakeup must still be sent.
 */
export function withWakeup(schema: string, callInsert: string): string {
  return `select result,
       case when starts_with(result, 'created') is not true then null
            when not exists (select from ${schema}.node where id <> $5) then ''
            when pg_try_advisory_xact_lock(hashtext('nestjs-ratchet wakeups'), 0) then pg_notify($4, $6)::text end as announced
  from ${callInsert} as result`;
}

/**
 * Sends a statement from {@link withWakeup}. Returns `undefined` if nothing was written, and the job must be inserted
 * without its wakeup.
 */
export async function insertWithWakeup(
  session: PostgresSession,
  job: NewJob,
  statement: MakeStatement,
  parameters: readonly unknown[],
): Promise<Row[] | undefined> {
  // A job with an `orderKey` needs a second wakeup, for the nodes that do not look for jobs with limits yet.
  const wakeup = isDueAtOnce(job) && !hasStatedKey(job) ? session.wakeupOf?.(job) : undefined;
  if (!wakeup) return undefined;
  const given = [...parameters, ...wakeup];
  const [make, values] = job.mayBeSpooled ? withReceiptFence([job], statement, given) : [statement, given];
  try {
    return await session.app(make, values);
  } catch (error) {
    if (!(error instanceof StoreError && NOTIFY_ERRORS.has(error.sourceCode ?? ''))) throw error;
    session.wakeupOf = undefined;
    return undefined;
  }
}
