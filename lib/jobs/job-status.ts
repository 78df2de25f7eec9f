/** The statuses of a job, and the one table of how it moves between them. */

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

/** Everything that moves a job. */
export type JobTransition =
  | 'wait'
  | 'claim'
  | 'succeed'
  | 'fail'
  | 'retry'
  | 'snooze'
  | 'release'
  | 'rescue'
  | 'exhaust'
  | 'cancel'
  | 'pause'
  | 'resume'
  | 'redrive';

/** One line of the table. */
interface TransitionRule {
  readonly from: readonly JobStatus[];
  readonly to: JobStatus;
  /** Where it goes instead when a pause was asked for while it ran. */
  readonly toIfPaused?: JobStatus;
  /** What it is counted as: failures are retried `maxRetries` times, crashes `maxCrashRedeliveries` times. */
  readonly charge: 'none' | 'failure' | 'crash';
  /** From a running job it cuts off the execution under way: `claim_seq` rises, and whatever that one writes is discarded. */
  readonly fences: boolean;
}

/** The one table of how jobs move. Every status change is one of these; there are no others. */
export const TRANSITIONS: Readonly<Record<JobTransition, TransitionRule>> = {
  /** A job with limits, as soon as it is due. */
  wait: { from: ['pending'], to: 'waiting', charge: 'none', fences: false },
  claim: { from: ['pending', 'waiting'], to: 'running', charge: 'none', fences: true },
  succeed: { from: ['running'], to: 'succeeded', charge: 'none', fences: false },
  fail: { from: ['running'], to: 'failed', charge: 'failure', fences: false },
  retry: { from: ['running'], to: 'pending', toIfPaused: 'paused', charge: 'failure', fences: false },
  snooze: { from: ['running'], to: 'pending', toIfPaused: 'paused', charge: 'none', fences: false },
  release: { from: ['running'], to: 'pending', toIfPaused: 'paused', charge: 'none', fences: true },
  /** Its node stopped; it is run again. */
  rescue: { from: ['running'], to: 'pending', toIfPaused: 'paused', charge: 'crash', fences: true },
  /** Its node stopped once too often. */
  exhaust: { from: ['running'], to: 'failed', charge: 'crash', fences: true },
  cancel: { from: ['pending', 'running', 'paused', 'waiting'], to: 'canceled', charge: 'none', fences: true },
  /** A running job is only marked: its status changes when its execution gives it back. */
  pause: { from: ['pending', 'waiting'], to: 'paused', charge: 'none', fences: false },
  resume: { from: ['paused'], to: 'pending', charge: 'none', fences: false },
  redrive: { from: ['failed'], to: 'pending', charge: 'none', fences: true },
};

/** The status after a transition; `undefined` when a job in that status cannot make it. */
export function statusAfter(from: JobStatus, transition: JobTransition): JobStatus | undefined {
  const rule = TRANSITIONS[transition];
  return rule.from.includes(from) ? rule.to : undefined;
}

/** What people do to jobs that are there. */
export type JobAction = 'cancel' | 'pause' | 'resume' | 'redrive' | 'reschedule';

/** Statuses in which a pause is only noted, and counts when the execution gives the job back. */
const MARKED: readonly JobStatus[] = [
  ...new Set(Object.values(TRANSITIONS).flatMap(({ from, toIfPaused }) => (toIfPaused ? from : []))),
];

/** The statuses that each action acts on; jobs in any other it leaves alone. */
export const ACTS_ON: Readonly<Record<JobAction, readonly JobStatus[]>> = {
  cancel: TRANSITIONS.cancel.from,
  pause: [...TRANSITIONS.pause.from, ...MARKED],
  /** Also takes a noted pause back. */
  resume: [...TRANSITIONS.resume.from, ...MARKED],
  redrive: TRANSITIONS.redrive.from,
  /** Whatever still waits: no status changes, only the due time. */
  reschedule: [...TRANSITIONS.claim.from, ...TRANSITIONS.resume.from],
};

/** So many live jobs of a schedule are counted at most: with `overlap: 'allow'` and no worker there is no end to them. */
export const MOST_LIVE_COUNTED = 1_000;
