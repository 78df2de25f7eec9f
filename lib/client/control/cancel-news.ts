/** Tells this process and the cluster about canceled jobs, after the commit. `JobControl` and the intake call this file. */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import { replacedText } from '../../jobs/values/cancel-reason.js';
import { withTenant } from '../../jobs/values/job-extras.js';
import type { ControlledJob } from '../../store/jobs/job-control.js';
import type { Inserted } from '../../store/jobs/new-job.js';
import { LIMITS_LANE } from '../../store/limits/limit-store.js';
import { defined } from '../../support/collections/defined.js';

/** A job that was just canceled. `claimSeq` is set if the job was running, and identifies the job's claim. */
export type CanceledJob = Pick<ControlledJob, 'id' | 'name' | 'lane' | 'undoing' | 'tenant' | 'claimSeq'>;

type Messages = Pick<ClusterMessages, 'newWork' | 'signal'>;

export function announceCancel(
  messages: Messages,
  events: EngineEvents,
  job: CanceledJob,
  reason?: string,
): void {
  const { id: jobId, name, lane, claimSeq, undoing, tenant } = job;
  const event = withTenant({ jobId, name, lane, ...defined({ reason }) }, tenant);
  // If the job's handler runs in this process, it is aborted immediately. Another node learns of the cancel from a
  // coordinator message, or from a notice that it reads from the database.
  if (claimSeq !== undefined) messages.signal({ kind: 'cancel', jobId, claimSeq });
  // The canceled job stays live until its compensations have run. The node that finishes them reports the job's end.
  if (undoing) {
    events.emit('undoing', { ...event, cause: 'canceled' });
    messages.newWork(lane, rankOf('normal'), { behind: true });
  } else if (events.hasListeners('job_canceled'))
    events.emit('job_canceled', { ...event, running: claimSeq !== undefined });
}

/** Announces what `onConflict: 'interrupt'` has done in an insert. */
export function announceInterrupts(
  messages: Messages,
  events: EngineEvents,
  inserted: readonly Inserted[],
): void {
  if (!inserted.some((result) => 'waitsFor' in result)) return;
  for (const result of inserted)
    if (result.outcome === 'created' && result.interrupted)
      announceCancel(messages, events, result.interrupted, replacedText(result.id));
  // The successors and the undos are reserved jobs, for which a node without limits does not usually look.
  for (const lane of [FEATURE_LIMIT, LIMITS_LANE]) messages.newWork(lane, rankOf('normal'));
}
