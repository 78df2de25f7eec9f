/** The statuses of a job, and the actions that apply in each. `store/rules/` has the rules by which a status changes. */

/** What a live job is doing. Index = the `status` column of the live table. */
export const LIVE_STATUSES = ['pending', 'running', 'paused', 'waiting'] as const;
/** How a job ended. */
export const TERMINAL_STATUSES = ['succeeded', 'failed', 'canceled'] as const;

export type LiveJobStatus = (typeof LIVE_STATUSES)[number];
export type TerminalJobStatus = (typeof TERMINAL_STATUSES)[number];
export type JobStatus = LiveJobStatus | TerminalJobStatus;

/** How one execution ended. Only the first, `failed` and `canceled` end the job. */
export type ExecutionOutcome =
  | 'succeeded'
  | 'failed'
  | 'retried'
  | 'snoozed'
  | 'released'
  | 'crashed'
  | 'canceled'
  /** Of jobs with steps: it has left at a wait; it has undone a job that was canceled. */
  | 'waited'
  | 'undone';

/** What people do to jobs that are there. */
export type JobAction = 'cancel' | 'pause' | 'resume' | 'redrive' | 'reschedule';

/** The statuses that each action acts on; jobs in any other it leaves alone. */
export const ACTS_ON: Readonly<Record<JobAction, readonly JobStatus[]>> = {
  cancel: LIVE_STATUSES,
  /** A running job is only marked, and is paused when its execution ends. */
  pause: ['pending', 'waiting', 'running'],
  /** This also removes the mark of a running job. */
  resume: ['paused', 'running'],
  redrive: ['failed'],
  reschedule: ['pending', 'waiting', 'paused'],
};

/** So many live jobs of a schedule are counted at most: with `overlap: 'allow'` and no worker there is no end to them. */
export const MOST_LIVE_COUNTED = 1_000;
