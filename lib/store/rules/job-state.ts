/**
 * The part of a job that changes, and the pieces that the rules of this folder share. A rule is a pure function from a state to the next.
 * A store reads the state, calls a rule, and writes the result if the job is still unchanged. PostgreSQL has the same rules in SQL, and
 * `test/store/rules/` checks that the two agree.
 */
import type { JobStatus, TerminalJobStatus } from '../../jobs/job-status.js';
import type { JobTurns } from '../../jobs/turns.js';
import type { ExecutionView } from '../job-control.js';
import type { NewJob } from '../new-job.js';

export interface JobState {
  /** Time alone can make a job `waiting`, so that status is not stored. See {@link statusAt}. */
  readonly status: Exclude<JobStatus, 'waiting'>;
  readonly lane: string;
  readonly scheduledAt: Date;
  /** The fence. It rises with each claim, and whenever a claim is taken from its worker. */
  readonly claimSeq: number;
  /** The bucket of a running job. */
  readonly bucketId?: string | undefined;
  /** The node that runs the job, or on which it ended. */
  readonly node?: string | undefined;
  /** A job that was claimed ahead is running without this time, until its outcome says when it started. */
  readonly begunAt?: Date | undefined;
  readonly endedAt?: Date | undefined;
  readonly pauseRequested: boolean;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  /** The result and the progress are JSON text. */
  readonly result?: string | undefined;
  readonly progress?: string | undefined;
  readonly error?: string | undefined;
  /** When an outcome first reported the current outage. */
  readonly outageSince?: Date | undefined;
  readonly limits?: JobTurns | undefined;
  /** The mark that claims add to the version: 0 until the job records a step, then `STEPS_MARK` or `HASHED_KEYS_MARK`. */
  readonly versionMark: number;
  /** The job has left at a wait, and `scheduledAt` is its first timer. */
  readonly waits: boolean;
  /** Something that the job waits for arrived while the job was running. */
  readonly woken: boolean;
  /** `owed`: a failure or cancel must first undo the job's steps. `begun`: the job's executions now do that. */
  readonly undo?: 'owed' | 'begun' | undefined;
}

/** The part of a job that stays as it was enqueued. */
export interface EnqueuedJob extends Omit<NewJob, 'lane' | 'limits' | 'delayMs' | 'runAt'> {
  readonly createdAt: Date;
}

/** What a rule has decided. A store writes all of it together. */
export interface JobChange {
  readonly state: JobState;
  /** The execution that has ended. */
  readonly execution?: Execution | undefined;
  /** The undo begins, and this JSON text is the value of the step note `NOTES.undo`. */
  readonly undoCause?: string;
}

export type Execution = Omit<ExecutionView, 'jobId' | 'lateOutcome' | 'lateError' | 'lateAt'>;

export function newJobState({ lane, runAt, delayMs, limits }: NewJob, now: Date): JobState {
  return {
    status: 'pending',
    lane,
    scheduledAt: dueAt({ runAt, delayMs }, now),
    claimSeq: 0,
    pauseRequested: false,
    executions: 0,
    failures: 0,
    crashes: 0,
    limits,
    versionMark: 0,
    waits: false,
    woken: false,
  };
}

export function isLive({ status }: JobState): boolean {
  return status === 'pending' || status === 'running' || status === 'paused';
}

/** Whether a claim is still held. Every write of a worker must pass this check. */
export function isHeld(job: JobState, claimSeq: string): boolean {
  return job.status === 'running' && String(job.claimSeq) === claimSeq;
}

/** Whether the job has left at a wait that has not ended. */
export function isAtWait(job: JobState, now: Date): boolean {
  return job.waits && job.status !== 'running' && job.scheduledAt > now;
}

/** Returns the status that users see. A pending job is `waiting` while it is at a wait, or is due and has limits. */
export function statusAt(job: JobState, now: Date): JobStatus {
  if (job.status !== 'pending') return job.status;
  return isAtWait(job, now) || (job.limits && job.scheduledAt <= now) ? 'waiting' : 'pending';
}

export function dueAt({ runAt, delayMs }: { runAt?: Date | undefined; delayMs: number }, now: Date): Date {
  return new Date(runAt?.getTime() ?? now.getTime() + delayMs);
}

/** Takes a job from its worker. It can be claimed again, unless a pause was requested while it ran. */
export function released(job: JobState): JobState {
  const status = job.pauseRequested ? 'paused' : 'pending';
  return { ...job, status, pauseRequested: false, bucketId: undefined, node: undefined, begunAt: undefined };
}

/** Keeps a job live, so that its next execution undoes its steps. The undo has retries of its own. */
export function undoing(job: JobState): JobState {
  return { ...released(job), undo: 'begun', failures: 0, crashes: 0 };
}

export function ended(job: JobState, status: TerminalJobStatus, now: Date): JobState {
  return {
    ...job,
    status,
    endedAt: now,
    bucketId: undefined,
    pauseRequested: false,
    outageSince: undefined,
    // The dead letter keeps the limits for a redrive.
    limits: status === 'failed' ? job.limits : undefined,
    waits: false,
    woken: false,
    undo: undefined,
  };
}

/** Describes the execution under the job's current claim. */
export function executionOf(
  { claimSeq, executions: number, node, begunAt: beganAt }: JobState,
  outcome: Execution['outcome'],
  endedAt: Date | undefined,
  error?: string,
): Execution {
  return { claimSeq: String(claimSeq), number, node, outcome, error, beganAt, endedAt };
}

/** Counts the execution of a job that was claimed ahead, once it is known when it started. */
export function started(job: JobState, begunAt: Date | undefined): JobState {
  return job.begunAt || !begunAt ? job : { ...job, begunAt, executions: job.executions + 1 };
}
