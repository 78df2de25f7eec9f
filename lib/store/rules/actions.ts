/**
 * Decides how a cancel, pause, resume, reschedule, move or redrive changes a job. The memory store calls these rules.
 * PostgreSQL has the same rules as SQL in `control/one-job.ts` and `control/many-jobs.ts`, so change both together.
 */
import { ACTS_ON } from '../../jobs/job-status.js';
import { type ControlAction, isMoved } from '../jobs/job-control.js';
import { RETRY_WAIT, type WaitBranch } from '../steps/step-store.js';
import {
  dueAt,
  ended,
  executionOf,
  isAtWait,
  type JobChange,
  type JobState,
  released,
  started,
  undoing,
} from './job-state.js';

/**
 * True if the action applies to the job. A running job can be paused only while it has no pause request, and can be
 * resumed only while it has a pause request.
 */
export function isControllable(job: JobState, action: ControlAction['kind']): boolean {
  if (!ACTS_ON[action].includes(job.status)) return false;
  if (job.status !== 'running') return true;
  return action === 'pause' ? !job.pauseRequested : action !== 'resume' || job.pauseRequested;
}

/**
 * Returns the change that an action makes to a job, or `undefined` if the action does not apply. Before a redrive, the
 * store must check that no live job holds the business key.
 *
 * @param firstStepAt - When the job's first step began. A node may claim a job in advance and start it without telling
 * the store. This time is then the only evidence that the job has started.
 * @param branches - The branches of the job's waits. Only a reschedule needs them.
 */
export function afterAction(
  job: JobState,
  action: ControlAction,
  now: Date,
  firstStepAt?: Date,
  branches: readonly Timer[] = [],
): JobChange | undefined {
  if (!isControllable(job, action.kind)) return undefined;
  const isRunning = job.status === 'running';
  // A resume sets the time too, because an older release may have paused the job.
  const marked = { ...job, pausedAt: job.pausedAt ?? now };
  switch (action.kind) {
    case 'cancel':
      return afterCancel(
        isRunning ? started(job, firstStepAt) : job,
        action.abandon ? undefined : job.undo,
        now,
      );
    case 'pause':
      return { state: isRunning ? { ...marked, pauseRequested: true } : { ...marked, status: 'paused' } };
    case 'resume':
      return { state: isRunning ? { ...marked, pauseRequested: false } : { ...marked, status: 'pending' } };
    case 'reschedule':
      return afterReschedule(job, dueAt(action, now), now, branches);
    case 'move': {
      const { lane = job.lane, priority = job.priority } = action;
      return isMoved(job, action) ? undefined : { state: { ...job, lane, priority } };
    }
    case 'redrive': {
      const fresh = { scheduledAt: now, firstDueAt: undefined, endedAt: undefined, failures: 0, crashes: 0 };
      return { state: { ...released(job), ...fresh, pausedAt: undefined, claimSeq: job.claimSeq + 1 } };
    }
  }
}

type Timer = Pick<WaitBranch, 'step' | 'until'>;

const isRetry = ({ step }: Timer): boolean => step.startsWith(RETRY_WAIT);

/** Returns the branches of a job's waits after a reschedule, which moves the retries of steps and no other timer. */
export function withRetriesAt<Branch extends Timer>(branches: readonly Branch[], until: Date): Branch[] {
  return branches.map((branch) => (isRetry(branch) ? { ...branch, until } : branch));
}

/** True if the job only sleeps or waits, so that it has no due time to move. */
export function ignoresReschedule(job: JobState, now: Date, branches: readonly Timer[]): boolean {
  return isAtWait(job, now) && !branches.some(isRetry);
}

function afterReschedule(
  job: JobState,
  due: Date,
  now: Date,
  branches: readonly Timer[],
): JobChange | undefined {
  if (ignoresReschedule(job, now, branches)) return undefined;
  if (isAtWait(job, now)) {
    const timers = withRetriesAt(branches, due).flatMap(({ until }) => until ?? []);
    return { state: { ...job, scheduledAt: timers.reduce((first, next) => (next < first ? next : first)) } };
  }
  // The due time is also the job's position, so a due job must neither fall behind later jobs nor pass earlier ones.
  const scheduledAt = due > now ? due : job.scheduledAt < now ? job.scheduledAt : now;
  return { state: { ...job, scheduledAt, waits: false } };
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
