/**
 * The catalogue of {@link RatchetEvents}: every event with what it carries, in this file only. Names are `<thing>.<past
 * tense>`. An event says what **this process** did; none is sent to other processes.
 */
export interface RatchetEventMap {
  /** This process enqueued a job, and its commit was heard of. */
  'job.enqueued': JobEnqueuedEvent;
  /** A job of `durability: 'buffered'` could not be saved: it is not there, or nobody can say whether it is. */
  'job.unsaved': JobUnsavedEvent;
  /** This node claimed a job and begins to run it. */
  'job.started': JobStartedEvent;
  /** The success is recorded. */
  'job.succeeded': JobSucceededEvent;
  /** The failure is recorded; the job is tried again. */
  'job.retrying': JobRetryingEvent;
  /** The failure is recorded; the job is in the dead letter. Also told by the node that buries a job of a node that stopped. */
  'job.failed': JobFailedEvent;
  /** The job was given back until later, uncharged: by `ctx.snooze()`, or for an error that says that a service is down. */
  'job.snoozed': JobSnoozedEvent;
  /** The job has left at a wait of its steps, and holds no slot until that is over. */
  'job.waiting': JobWaitingEvent;
  /** The job has failed for good, or was canceled, and its steps are undone now. `job.failed` or `job.canceled` follows. */
  'job.undoing': JobUndoingEvent;
  /** The job was given back unfinished, uncharged; `reason` says why. */
  'job.released': JobReleasedEvent;
  /** An execution of this node no longer owns its job: what it still says is discarded. */
  'job.lost': JobLostEvent;
  /** This process canceled a job, or completed the undo of one that was canceled. */
  'job.canceled': JobCanceledEvent;
  /** The result of a step, a compensation or a `ctx.all` is recorded. A replay tells nothing. */
  'step.succeeded': StepSucceededEvent;
  /** Its last failure is recorded. Attempts that are followed by another tell nothing. */
  'step.failed': StepFailedEvent;
  /** Due jobs of a lane cannot start on this node: no slot has come free for 5 minutes. */
  'lane.blocked': LaneBlockedEvent;
  /** This process changed a limit, with `RatchetLimits`. A call that changed nothing tells nothing. */
  'limit.changed': LimitChangedEvent;
  /** This process put a hold on a limit, with `RatchetLimits.hold` or `ctx.limit().hold()`. */
  'limit.held': LimitHeldEvent;
  /** This node made a job of an occurrence of a recurring schedule, or, with scope `node`, runs one. */
  'schedule.fired': ScheduleFiredEvent;
  /** This node found occurrences that nobody had seen to in time, and that have no run of their own. */
  'schedule.missed': ScheduleMissedEvent;
  /** This node found an occurrence due that does not run; `reason` says why. */
  'schedule.skipped': ScheduleSkippedEvent;
  /** This node made a fallback bucket: jobs were due for long, and no live node serves their lane, or their priority in it. */
  'fallback.opened': FallbackEvent;
  /** That bucket is needed no more: a live node serves its jobs again, or none is left. */
  'fallback.retired': FallbackEvent;
  /** A person acted through the dashboard of this process. */
  'operator.acted': OperatorActedEvent;
}

/** The name of an event of {@link RatchetEvents}. */
export type RatchetEventName = keyof RatchetEventMap;

/** An event of `events$`: its name as `type`, beside what it carries. */
export type RatchetEvent = {
  [N in RatchetEventName]: { readonly type: N } & RatchetEventMap[N];
}[RatchetEventName];

/** Which occurrence. */
export interface OccurrenceEvent {
  readonly scheduleId: string;
  /** The planned time. */
  readonly scheduledFor: Date;
}

export interface ScheduleFiredEvent extends OccurrenceEvent {
  /** Of the job that it is now; absent with scope `node`, which makes none. */
  readonly jobId?: string;
  /** As `ctx.missed`: how many were missed since the run before it and have no run of their own. */
  readonly missed: number;
}

export interface ScheduleMissedEvent extends OccurrenceEvent {
  /** Of several, the last; `scheduledFor` is the first. */
  readonly through: Date;
  readonly count: number;
}

export interface ScheduleSkippedEvent extends OccurrenceEvent {
  /**
   * `overlap`: a job of the schedule is live. `queue_full`: too many occurrences wait already. `priority_disabled`: every node that
   * serves the lane has switched the priority off. `key_held`: another job has the business key of the schedule.
   */
  readonly reason: 'overlap' | 'queue_full' | 'priority_disabled' | 'key_held';
  /** With `key_held`: the id of that job. */
  readonly heldBy?: string;
}

/** Which fallback bucket. */
export interface FallbackEvent {
  /** Its id. */
  readonly bucket: string;
  readonly lane: string;
}

export interface LimitChangedEvent {
  /** Its name. */
  readonly limit: string;
  /** The method of `RatchetLimits` that was called. */
  readonly change: 'pause' | 'resume' | 'set' | 'clear' | 'unblock';
  /** With `unblock` or `resume`: the key whose jobs go on. Absent if the call named no key. */
  readonly key?: string;
}

export interface LimitHeldEvent {
  /** Its name. */
  readonly limit: string;
  /** Absent: all of its jobs are held. */
  readonly key?: string;
  /** For how many milliseconds. A longer hold may stand already. */
  readonly forMs: number;
}

/** Who did what by hand. */
export interface OperatorActedEvent {
  /** As the dashboard's guard named them; on the command line, the user of the system and of the database. */
  readonly actor: string;
  readonly via: 'cli' | 'dashboard';
  /** `cancel`, `redrive`, `pause_lane`, `drain_node`, … */
  readonly kind: string;
  /** What came of it. */
  readonly sentence: string;
}

/** Which job. */
export interface JobEvent {
  readonly jobId: string;
  /** Of its definition. */
  readonly name: string;
  readonly lane: string;
}

/** Which execution of a job. */
export interface ExecutionEvent extends JobEvent {
  /** The node that ran it: this process, but for a `job.failed` of a node that stopped. */
  readonly node: string;
  /** The claim: with `jobId` it names one execution for ever. */
  readonly claimSeq: string;
  /** The number of this execution of the job, from 1. */
  readonly execution: number;
}

export interface JobEnqueuedEvent extends JobEvent {
  readonly priority: 'lowest' | 'low' | 'normal' | 'high' | 'critical';
  /** When it may run; absent: at once. Of a `delay` by this process's clock; the database goes by its own. */
  readonly dueAt?: Date;
  /** The job that enqueued it with `ctx.enqueue`. */
  readonly parentId?: string;
}

export interface JobUnsavedEvent extends JobEvent {
  /** The message of what `saved` rejects with. */
  readonly error: string;
}

export interface JobStartedEvent extends ExecutionEvent {
  /** Milliseconds between its due time and its claim, both by the database's clock. */
  readonly waitedMs: number;
}

export interface JobSucceededEvent extends ExecutionEvent {
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

export interface JobRetryingEvent extends ExecutionEvent {
  /** As it is stored: name, message and stack, cut to `limits.errorBytes`. */
  readonly error: string;
  /** Failures so far, or since its last recorded step, this one included. */
  readonly failures: number;
  /** Milliseconds until it is due again. */
  readonly delayMs: number;
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

export interface JobFailedEvent extends ExecutionEvent {
  /** As it is stored: name, message and stack, cut to `limits.errorBytes`. */
  readonly error: string;
  /** Failures so far, or since its last recorded step, this one included. */
  readonly failures: number;
  /** How often a node died while it ran the job. */
  readonly crashes: number;
  /** How long the execution took, in milliseconds; absent when its node stopped. */
  readonly durationMs?: number;
}

export interface JobSnoozedEvent extends ExecutionEvent {
  /** The error that said that a service is down, as it is stored; absent after `ctx.snooze()`. */
  readonly error?: string;
  /** Milliseconds until it is due again. */
  readonly delayMs: number;
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

export interface JobWaitingEvent extends ExecutionEvent {
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

export interface JobUndoingEvent extends JobEvent {
  readonly cause: 'failed' | 'canceled';
  /** With `failed`: the job's error, as it is stored. */
  readonly error?: string;
}

/** Which step of a job. */
export interface StepEvent extends JobEvent {
  /** Its name; `@undo <name>` for its compensation. */
  readonly step: string;
}

export interface StepSucceededEvent extends StepEvent {
  /** Milliseconds from the begin of its last attempt until it was recorded; 0 for `ctx.all`. */
  readonly durationMs: number;
}

export interface StepFailedEvent extends StepSucceededEvent {
  /** As it is stored; absent for `ctx.all`, whose jobs have the errors. */
  readonly error?: string;
}

export interface JobReleasedEvent extends ExecutionEvent {
  /**
   * `shutdown`: it had not finished when the node stopped. `unbegun`: it only waited in a buffer, and was given back: the node stopped,
   * its slots stayed taken, it or its lane was paused, or its bucket drained by hand. `unrecordable`: it had finished, and the database
   * refused to record the outcome until the node stopped; or the last statement of its transaction met what is not its doing.
   */
  readonly reason: 'shutdown' | 'unbegun' | 'unrecordable';
}

export interface JobLostEvent extends ExecutionEvent {
  /**
   * `canceled`: somebody canceled the job, and the node was told. `claim`: the database says that the claim no longer stands:
   * the job was canceled, or taken over because this node seemed dead.
   */
  readonly reason: 'canceled' | 'claim';
}

export interface LaneBlockedEvent {
  readonly lane: string;
  /** Names of the jobs that hold the slots. */
  readonly handlers: readonly string[];
  /** How many slots they hold. */
  readonly running: number;
  /** Of these, the ones that were canceled or timed out, and ignore their signal. */
  readonly aborted: number;
  /** Milliseconds since the last of them began. */
  readonly sinceMs: number;
}

export interface JobCanceledEvent {
  readonly jobId: string;
  /** Unknown for a job that an enqueue with `onConflict: 'replace'` took the place of. */
  readonly name?: string;
  readonly lane?: string;
  /** It was running: its node tells `job.lost`. */
  readonly running: boolean;
}
