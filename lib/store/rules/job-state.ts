/**
 * Declares the mutable state of a job, and the helpers that the rules in this folder share. Each rule is a pure
 * function from one state to the next. The memory store reads the state, calls a rule, and writes the result if the job
 * is still unchanged. PostgreSQL has the same rules in SQL, and `test/postgres/store/rules/` checks that the two agree.
 */
import { HELD_PREFIX } from '../../errors/step-errors.js';
import { STEPS_MARK } from '../../jobs/definition/steps.js';
import { FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import type { JobStatus, TerminalJobStatus } from '../../jobs/job-status.js';
import type { JobPermits } from '../../jobs/rules/permits.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { ExecutionView } from '../jobs/job-control.js';
import type { NewJob } from '../jobs/new-job.js';

export interface JobState {
  /** `waiting` is not stored, because a job can enter that status just by becoming due. `statusAt` derives it. */
  readonly status: Exclude<JobStatus, 'waiting'>;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly scheduledAt: Date;
  /** When the job was first due. Only set once a retry, a snooze or a crash has moved `scheduledAt`. */
  readonly firstDueAt?: Date | undefined;
  /**
   * The claim number. A worker's write is accepted only if it carries the current number. The number increases with
   * each claim, and whenever the job is taken away from its worker.
   */
  readonly claimSeq: number;
  /** The bucket of a running job. */
  readonly bucketId?: string | undefined;
  /** The node that is running the job, or on which the job ended. */
  readonly node?: string | undefined;
  /**
   * When the current execution started. If a node claimed the job in advance, the job is `running` but this time is not
   * set. The node then reports the start time together with the outcome.
   */
  readonly begunAt?: Date | undefined;
  readonly endedAt?: Date | undefined;
  readonly pauseRequested: boolean;
  /** When a live job was first paused since its enqueue or its last redrive. */
  readonly pausedAt?: Date | undefined;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  /** `result` and `progress` are JSON text. */
  readonly result?: string | undefined;
  readonly progress?: string | undefined;
  readonly error?: string | undefined;
  /** When the job first reported that a service it needs is unavailable. The time refers to the current outage. */
  readonly outageSince?: Date | undefined;
  readonly limits?: JobPermits | undefined;
  /**
   * A large number that is added to the job's version, so that nodes with an older Ratchet release do not claim a job
   * with steps. It is 0 until the job records a step, and then `STEPS_MARK` or `HASHED_KEYS_MARK`.
   */
  readonly versionMark: number;
  /**
   * True if the job's handler is suspended, for example in a sleep or until a signal arrives. `scheduledAt` is then the
   * time at which the job's earliest timer fires.
   */
  readonly waits: boolean;
  /** True if a signal or another event that the job waits for arrived while the job was still running. */
  readonly woken: boolean;
  /**
   * `owed` means that a failure or cancel must first undo the job's steps. `begun` means that the undo is in progress.
   */
  readonly undo?: 'owed' | 'begun' | undefined;
}

/** The attributes of a job that never change after the enqueue. */
export interface EnqueuedJob extends Omit<NewJob, 'lane' | 'priority' | 'limits' | 'delayMs' | 'runAt'> {
  readonly createdAt: Date;
}

/** The result of a rule. A store must write all parts of it atomically. */
export interface JobChange {
  readonly state: JobState;
  /** The execution that this change ends. */
  readonly execution?: Execution | undefined;
  /**
   * Set if this change starts undoing the job's steps. The value is the reason, as JSON text. The store saves it in the
   * step record named `NOTES.undo`.
   */
  readonly undoCause?: string;
}

export type Execution = Omit<ExecutionView, 'jobId' | 'lateOutcome' | 'lateError' | 'lateAt'>;

export function newJobState({ lane, priority, runAt, delayMs, limits, fork }: NewJob, now: Date): JobState {
  return {
    status: 'pending',
    lane,
    priority,
    scheduledAt: dueAt({ runAt, delayMs }, now),
    claimSeq: 0,
    pauseRequested: false,
    executions: 0,
    failures: 0,
    crashes: 0,
    limits,
    versionMark: fork ? STEPS_MARK : 0,
    waits: false,
    woken: false,
  };
}

export function isLive({ status }: JobState): boolean {
  return status === 'pending' || status === 'running' || status === 'paused';
}

/** True if the claim is still held. Every write of a worker must pass this check. */
export function isHeld(job: JobState, claimSeq: string): boolean {
  return job.status === 'running' && String(job.claimSeq) === claimSeq;
}

/** True if the job's handler is still suspended, for example in a sleep or until a signal arrives. */
export function isAtWait(job: JobState, now: Date): boolean {
  return job.waits && job.status !== 'running' && job.scheduledAt > now;
}

/**
 * Returns the status that users see. A pending job is shown as `waiting` in two cases: its handler is suspended (for
 * example until a signal arrives), or the job is due but needs a permit from a limit.
 */
export function statusAt(job: JobState, now: Date): JobStatus {
  if (job.status !== 'pending') return job.status;
  // A job that is only reserved for the nodes that know a feature has no limit that users could see.
  const hasLimits = job.limits !== undefined && job.limits.turns[0]?.limit !== FEATURE_LIMIT;
  return isAtWait(job, now) || (hasLimits && job.scheduledAt <= now) ? 'waiting' : 'pending';
}

/** True if the job is postponed, because its handler does not fit its recorded steps. */
export function isHeldWorkflow({
  status,
  outageSince,
  error,
}: Pick<JobState, 'status' | 'outageSince' | 'error'>): boolean {
  return status === 'pending' && outageSince !== undefined && error?.startsWith(HELD_PREFIX) === true;
}

export function dueAt({ runAt, delayMs }: { runAt?: Date | undefined; delayMs: number }, now: Date): Date {
  return new Date(runAt?.getTime() ?? now.getTime() + delayMs);
}

/**
 * Returns the state of a job after it is taken from its worker. The job is pending again, or paused if a pause was
 * requested while it ran.
 */
export function released(job: JobState): JobState {
  const status = job.pauseRequested ? 'paused' : 'pending';
  return { ...job, status, pauseRequested: false, bucketId: undefined, node: undefined, begunAt: undefined };
}

/**
 * Returns the state of a job that stays live so that its next execution can undo its steps. The counters and the
 * outage are reset, because the undo gets its own retries.
 */
export function undoing(job: JobState): JobState {
  return { ...released(job), undo: 'begun', failures: 0, crashes: 0, outageSince: undefined };
}

export function ended(job: JobState, status: TerminalJobStatus, now: Date): JobState {
  return {
    ...job,
    status,
    endedAt: now,
    bucketId: undefined,
    pauseRequested: false,
    pausedAt: undefined,
    outageSince: undefined,
    // A failed job keeps its limits, because it needs them again after a redrive.
    limits: status === 'failed' ? job.limits : undefined,
    waits: false,
    woken: false,
    undo: undefined,
  };
}

/** Builds the execution record for the job's current claim. */
export function executionOf(
  { claimSeq, executions: number, node, begunAt: beganAt }: JobState,
  outcome: Execution['outcome'],
  endedAt: Date | undefined,
  error?: string,
): Execution {
  return { claimSeq: String(claimSeq), number, node, outcome, error, beganAt, endedAt };
}

/**
 * Records the start time and counts the execution. Does nothing if the job has already started. Also does nothing if
 * `begunAt` is undefined, which happens when a node claims the job in advance.
 */
export function started(job: JobState, begunAt: Date | undefined): JobState {
  return job.begunAt || !begunAt ? job : { ...job, begunAt, executions: job.executions + 1 };
}
