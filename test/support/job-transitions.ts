/** The table of how a job may move between its statuses. Specs check the stores against it. */
import { type JobStatus } from '../../lib/jobs/job-status.js';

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
