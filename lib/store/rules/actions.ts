/** The rules for what people do to jobs. PostgreSQL has them in `control/one-job.ts` and `control/many-jobs.ts`. */
import { ACTS_ON } from '../../jobs/job-status.js';
import type { ControlAction } from '../job-control.js';
import {
  dueAt,
  ended,
  executionOf,
  type JobChange,
  type JobState,
  released,
  started,
  undoing,
} from './job-state.js';

/** Whether an action applies to a job. A running job can be marked for a pause once, and only then resumed. */
export function isControllable(job: JobState, action: ControlAction['kind']): boolean {
  if (!ACTS_ON[action].includes(job.status)) return false;
  if (job.status !== 'running') return true;
  return action === 'pause' ? !job.pauseRequested : action !== 'resume' || job.pauseRequested;
}

/**
 * Decides what an action makes of a job, or returns `undefined` if it leaves the job alone. Before a redrive, the store must check that
 * no live job holds the business key.
 *
 * @param firstStepAt - is when the job's first step began. For a job that was claimed ahead, only that shows that it has started.
 */
export function afterAction(
  job: JobState,
  action: ControlAction,
  now: Date,
  firstStepAt?: Date,
): JobChange | undefined {
  if (!isControllable(job, action.kind)) return undefined;
  const isRunning = job.status === 'running';
  switch (action.kind) {
    case 'cancel':
      return afterCancel(
        isRunning ? started(job, firstStepAt) : job,
        action.abandon ? undefined : job.undo,
        now,
      );
    case 'pause':
      return { state: isRunning ? { ...job, pauseRequested: true } : { ...job, status: 'paused' } };
    case 'resume':
      return { state: isRunning ? { ...job, pauseRequested: false } : { ...job, status: 'pending' } };
    case 'reschedule':
      return { state: { ...job, scheduledAt: dueAt(action, now) } };
    case 'redrive': {
      const fresh = { scheduledAt: now, endedAt: undefined, failures: 0, crashes: 0 };
      return { state: { ...released(job), ...fresh, claimSeq: job.claimSeq + 1 } };
    }
  }
}

function afterCancel(job: JobState, undo: JobState['undo'], now: Date): JobChange | undefined {
  if (undo === 'begun') return undefined;
  const execution = job.begunAt && executionOf(job, 'canceled', now);
  const fenced = { ...job, claimSeq: job.claimSeq + (job.status === 'running' ? 1 : 0) };
  if (!undo) return { state: ended(fenced, 'canceled', now), execution };
  const scheduledAt = job.scheduledAt < now ? job.scheduledAt : now;
  const state: JobState = { ...undoing(fenced), status: 'pending', scheduledAt, waits: false };
  return { state, execution, undoCause: '{"canceled":true}' };
}
