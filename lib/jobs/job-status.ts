/**
 * Declares the statuses of a job, and which actions apply in each status. The client and the stores share these lists.
 * The rules by which a status changes are in `store/rules/`.
 */

/**
 * The statuses of a job that has not ended. Do not reorder them: the index is the value of the `status` column in the
 * `job` table.
 */
export const LIVE_STATUSES = ['pending', 'running', 'paused', 'waiting'] as const;
/** The statuses of a job that has ended. */
export const TERMINAL_STATUSES = ['succeeded', 'failed', 'canceled'] as const;

export type LiveJobStatus = (typeof LIVE_STATUSES)[number];
export type TerminalJobStatus = (typeof TERMINAL_STATUSES)[number];
/** The status of a job. A job has ended if its status is `succeeded`, `failed` or `canceled`. */
export type JobStatus = LiveJobStatus | TerminalJobStatus;

/**
 * How one execution ended. `succeeded`, `failed`, `canceled` and `undone` end the job. After the other outcomes, the
 * job runs again.
 */
export type ExecutionOutcome =
  | 'succeeded'
  | 'failed'
  | 'retried'
  | 'snoozed'
  | 'released'
  | 'crashed'
  | 'canceled'
  /**
   * Only for jobs with steps. `waited` means that the job was suspended, for example to sleep or to wait for a signal.
   * `undone` means that a canceled job has finished running the compensations of its steps.
   */
  | 'waited'
  | 'undone';

/** The actions that you can perform on an existing job. */
export type JobAction = 'cancel' | 'pause' | 'resume' | 'redrive' | 'reschedule' | 'move';

/** The statuses that each action applies to. An action does not change a job in any other status. */
export const ACTS_ON: Readonly<Record<JobAction, readonly JobStatus[]>> = {
  cancel: LIVE_STATUSES,
  /** A running job is only marked for pausing, and is paused when its execution ends. */
  pause: ['pending', 'waiting', 'running'],
  /** For a running job, `resume` cancels an earlier `pause` that has not taken effect yet. */
  resume: ['paused', 'running'],
  redrive: ['failed'],
  reschedule: ['pending', 'waiting', 'paused'],
  move: ['pending', 'waiting', 'paused'],
};

/** Returns the statuses that an action applies to. `discard` is not a `JobAction`, because a store has a method of its own for it. */
export function statusesFor(action: JobAction | 'discard'): readonly JobStatus[] {
  return action === 'discard' ? TERMINAL_STATUSES : ACTS_ON[action];
}

/** True if a filter selects `pending` but not `waiting` jobs, which is often a mistake. */
export function leavesOutWaiting(statuses: readonly JobStatus[] = []): boolean {
  return statuses.includes('pending') && !statuses.includes('waiting');
}

/**
 * When a schedule's unfinished jobs are counted, counting stops at this number. With `overlap: 'allow'` and no worker,
 * such jobs pile up without limit.
 */
export const MAX_LIVE_COUNTED = 1_000;
