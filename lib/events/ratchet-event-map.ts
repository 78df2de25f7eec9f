/**
 * Declares the public events and their data. `ratchet-events.ts` builds these events from the engine's internal events.
 * Event names have the form `<thing>.<what happened>`.
 */

/**
 * Maps the name of each event of {@link RatchetEvents} to its data. An event reports what **this process** did. Events
 * are never sent to other processes.
 */
export interface RatchetEventMap {
  /**
   * This process enqueued a job, and has seen its commit.
   *
   * In a TypeORM transaction, the event is emitted at the commit, for the jobs that were not rolled back. There are two
   * exceptions:
   *
   * - The event is missing if only raw SQL commits, if the reply to the commit is lost, or if the `subscribers` array of
   *   your `DataSource` is frozen.
   * - The event can be emitted for a job that raw SQL has rolled back. This happens if you do not await the rollback, or if
   *   you create the savepoint directly on the pg client.
   */
  'job.enqueued': JobEnqueuedEvent;
  /** A job with `durability: 'buffered'` could not be saved, or it is unknown whether the job was saved. */
  'job.unsaved': JobUnsavedEvent;
  /** A job was stored in the spool. The process that restores the job emits `job.enqueued`. */
  'job.spooled': JobEvent;
  /**
   * This node has claimed a job and is about to call its handler.
   *
   * Each execution emits this event, also when a workflow continues after a wait. One event with the outcome follows, unless
   * the process dies, or shuts down during a database outage.
   *
   * `job.released` and `job.failed` can arrive without this event. So count running jobs with `RatchetMonitor`, and not with
   * events.
   */
  'job.started': JobStartedEvent;
  /** A job succeeded, and its success has been recorded. */
  'job.succeeded': JobSucceededEvent;
  /** An execution failed, and the job will be retried. */
  'job.retrying': JobRetryingEvent;
  /**
   * A job failed permanently and is in the dead letter.
   *
   * If a crash caused this, the node that rescued the job emits the event. Other crashes emit no event.
   */
  'job.failed': JobFailedEvent;
  /**
   * A job was postponed by `ctx.snooze()`, or by an error that says that a service is down.
   *
   * This does not use a retry.
   */
  'job.snoozed': JobSnoozedEvent;
  /**
   * A job was suspended by a call such as `ctx.sleep()`.
   *
   * The job uses no slot until it continues.
   */
  'job.waiting': JobWaitingEvent;
  /**
   * This node put an unfinished job back in the queue.
   *
   * This does not use a retry. See `reason`.
   */
  'job.released': JobReleasedEvent;
  /** A running job was canceled, or this node lost its claim. The outcome of that execution is discarded. */
  'job.lost': JobLostEvent;
  /**
   * A job failed permanently or was canceled, and its steps are being undone. `job.failed` or `job.canceled` follows.
   *
   * This event comes from the process that canceled the job, ran the failed execution, or rescued the crashed job. The node
   * that undoes the steps emits the final event.
   */
  'job.undoing': JobUndoingEvent;
  /** This process canceled or replaced a job, or finished undoing a canceled job. */
  'job.canceled': JobCanceledEvent;
  /**
   * The result of a step, a compensation or `ctx.all` has been recorded. A replayed step emits no event.
   *
   * A wait emits no step event.
   */
  'step.succeeded': StepSucceededEvent;
  /** A step failed permanently. A failed attempt that will be retried emits no event. */
  'step.failed': StepFailedEvent;
  /**
   * The due jobs of a lane cannot start on this node, because no slot has become free for 5 minutes. See
   * docs/troubleshooting.md#handlers-that-hang.
   */
  'lane.blocked': LaneBlockedEvent;
  /** This process changed a limit through `RatchetLimits`. A call that changes nothing emits no event. */
  'limit.changed': LimitChangedEvent;
  /** This process put a limit on hold, with `RatchetLimits.hold` or `ctx.limit().hold()`. */
  'limit.held': LimitHeldEvent;
  /** A failure on this node opened the circuit breaker of a limit, or a failed trial job kept the breaker open. */
  'breaker.opened': BreakerOpenedEvent;
  /**
   * A trial job on this node ran without a failure, and closed a circuit breaker.
   *
   * `RatchetLimits.resume` emits `limit.changed`.
   */
  'breaker.closed': BreakerEvent;
  /**
   * This node created the job for an occurrence of a recurring schedule, or started a run of a schedule with scope
   * `node`.
   */
  'schedule.fired': ScheduleFiredEvent;
  /** This node found planned runs of a recurring schedule that were missed and will not be made up. */
  'schedule.missed': ScheduleMissedEvent;
  /**
   * A run of a recurring schedule was due, but this node skipped it.
   *
   * See `reason`.
   */
  'schedule.skipped': ScheduleSkippedEvent;
  /**
   * This node began to run overdue jobs as a fallback, because no live node serves their lane or their priority. See
   * docs/lanes.md#fallback.
   */
  'fallback.opened': FallbackEvent;
  /**
   * This node stopped running a lane's jobs as a fallback, because a live node serves them again or no jobs are left.
   *
   * The event is not emitted if the node shuts down, or if you drain the fallback bucket yourself.
   */
  'fallback.retired': FallbackEvent;
  /** A person performed an action, such as a cancel, in the dashboard that this process serves. */
  'operator.acted': OperatorActedEvent;
}

/** The name of an event of {@link RatchetEvents}. */
export type RatchetEventName = keyof RatchetEventMap;

/** An event as `events$` emits it: the event's data, plus its name in `type`. */
export type RatchetEvent = {
  [N in RatchetEventName]: { readonly type: N } & RatchetEventMap[N];
}[RatchetEventName];

/** The fields that identify an occurrence of a recurring schedule. */
export interface OccurrenceEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  readonly scheduleId: string;
  /** The tenant that is stored with the schedule, if any. */
  readonly tenant?: string;
  /** The time for which the occurrence was planned. */
  readonly scheduledFor: Date;
}

/** The data of `schedule.fired`. */
export interface ScheduleFiredEvent extends OccurrenceEvent {
  /** The id of the job that was created. Absent for a schedule with scope `node`, which creates no jobs. */
  readonly jobId?: string;
  /** The number of occurrences since the previous run that were missed and will not run. Equal to `ctx.missed`. */
  readonly missed: number;
}

/** The data of `schedule.missed`. */
export interface ScheduleMissedEvent extends OccurrenceEvent {
  /** The planned time of the last missed occurrence. `scheduledFor` is the time of the first. */
  readonly through: Date;
  /** The number of missed occurrences. */
  readonly count: number;
}

/** The data of `schedule.skipped`. */
export interface ScheduleSkippedEvent extends OccurrenceEvent {
  /**
   * Why the occurrence was skipped.
   *
   * - `overlap`: an earlier job of the schedule has not ended yet.
   * - `queue_full`: too many occurrences are already queued.
   * - `priority_disabled`: the job's priority is turned off on every node that serves its lane.
   * - `key_held`: another job holds the business key of the schedule.
   */
  readonly reason: 'overlap' | 'queue_full' | 'priority_disabled' | 'key_held';
  /** The id of the job that holds the business key. Present only if `reason` is `key_held`. */
  readonly heldBy?: string;
}

/** The data of `fallback.opened` and `fallback.retired`. */
export interface FallbackEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  /** The id of the fallback bucket. */
  readonly bucket: string;
  readonly lane: string;
}

/** The data of `limit.changed`. */
export interface LimitChangedEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  /** The name of the limit. */
  readonly limit: string;
  /** The method of `RatchetLimits` that was called. */
  readonly change: 'pause' | 'resume' | 'set' | 'clear' | 'unblock';
  /** The tenant, if the limit is `perTenant`. */
  readonly tenant?: string;
  /** The key that was passed to the method. Absent if the call had no key. */
  readonly key?: string;
}

/** The data of `limit.held`. */
export interface LimitHeldEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  /** The name of the limit. */
  readonly limit: string;
  /**
   * The limit key, such as a customer id, whose jobs may not start for now. Absent if the hold applies to all jobs of
   * the limit.
   */
  readonly key?: string;
  /** The tenant, if the limit is `perTenant`. */
  readonly tenant?: string;
  /** The requested length of the hold, in milliseconds. A longer hold may already be in effect. */
  readonly forMs: number;
}

/** The data of `breaker.closed`. */
export interface BreakerEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  /** The name of the limit. */
  readonly limit: string;
  /** The limit key that the breaker belongs to. Absent if all jobs of the limit share the breaker. */
  readonly key?: string;
  /** The tenant, if the limit is `perTenant`. */
  readonly tenant?: string;
  /** The job whose failure or success changed the breaker. */
  readonly jobId: string;
}

/** The data of `breaker.opened`. */
export interface BreakerOpenedEvent extends BreakerEvent {
  /** The milliseconds until a trial job may start. */
  readonly forMs: number;
  /** True if the breaker was already open, and its trial job failed. */
  readonly afterTrial: boolean;
}

/** An action that a person performed in the dashboard or on the command line. This is the data of `operator.acted`. */
export interface OperatorActedEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  /**
   * Who performed the action. In the dashboard, this is the name that the guard returned. On the command line, it is
   * the operating system user and the database user.
   */
  readonly actor: string;
  readonly via: 'cli' | 'dashboard';
  /** The kind of action, such as `cancel`, `redrive`, `pause_lane` or `drain_node`. */
  readonly kind: string;
  /** A sentence that describes the result of the action. */
  readonly sentence: string;
}

/** The fields that identify a job in an event. */
export interface JobEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  readonly jobId: string;
  /** The name of the job's definition. */
  readonly name: string;
  readonly lane: string;
  /** The job's tenant. Absent if the job has none. */
  readonly tenant?: string;
}

/** The fields that identify one execution of a job in an event. */
export interface ExecutionEvent extends JobEvent {
  /**
   * The id of the node that ran the execution. This is the current process, except in a `job.failed` event after a
   * crash, where it is the node that crashed.
   */
  readonly node: string;
  /**
   * A number that increases each time a node claims the job. Together with `jobId`, it uniquely identifies the
   * execution.
   */
  readonly claimSeq: string;
  /** The number of this execution. The first execution of a job is 1. */
  readonly execution: number;
}

/** The data of `job.enqueued`. */
export interface JobEnqueuedEvent extends JobEvent {
  readonly priority: 'lowest' | 'low' | 'normal' | 'high' | 'critical';
  /**
   * The time at which the job is due. Absent if the job is due immediately. For a `delay`, this time comes from the
   * clock of this process, so it can differ from the due time in the database.
   */
  readonly dueAt?: Date;
  /** The id of the parent job, if this job was enqueued with `ctx.enqueue`. */
  readonly parentId?: string;
}

/** The data of `job.unsaved`. */
export interface JobUnsavedEvent extends JobEvent {
  /** The message of the error with which the handle's `saved` promise rejects. */
  readonly error: string;
}

/** The data of `job.started`. */
export interface JobStartedEvent extends ExecutionEvent {
  /**
   * The time from when the job was due until it was claimed, in milliseconds. Both times come from the database's
   * clock.
   */
  readonly waitedMs: number;
}

/** The data of `job.succeeded`. */
export interface JobSucceededEvent extends ExecutionEvent {
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

/** The data of `job.retrying`. */
export interface JobRetryingEvent extends ExecutionEvent {
  /** The stored error text: name, message and stack, truncated to `limits.errorBytes`. */
  readonly error: string;
  /**
   * The number of failures so far, including this failure. For a job with steps, only the failures since its last
   * recorded step count.
   */
  readonly failures: number;
  /** The time until the retry is due, in milliseconds. */
  readonly delayMs: number;
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

/** The data of `job.failed`. */
export interface JobFailedEvent extends ExecutionEvent {
  /** The stored error text: name, message and stack, truncated to `limits.errorBytes`. */
  readonly error: string;
  /**
   * The number of failures so far, including this failure. For a job with steps, only the failures since its last
   * recorded step count.
   */
  readonly failures: number;
  /** The number of times that a node died while it was running the job. */
  readonly crashes: number;
  /** How long the execution took, in milliseconds. Absent if the job failed because its node crashed. */
  readonly durationMs?: number;
}

/** The data of `job.snoozed`. */
export interface JobSnoozedEvent extends ExecutionEvent {
  /**
   * If the handler threw an error that reports a service outage, the stored text of that error. Absent if the handler
   * called `ctx.snooze()`.
   */
  readonly error?: string;
  /** The time until the job is due again, in milliseconds. */
  readonly delayMs: number;
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

/** The data of `job.waiting`. */
export interface JobWaitingEvent extends ExecutionEvent {
  /** How long the execution took, in milliseconds. */
  readonly durationMs: number;
}

/** The data of `job.undoing`. */
export interface JobUndoingEvent extends JobEvent {
  readonly cause: 'failed' | 'canceled';
  /** The stored error text of the job. Present only if `cause` is `failed`. */
  readonly error?: string;
  /** The reason that the job's handler passed to `ctx.cancel`, or `superseded by <id>` for an interrupted job. Absent in every other case. */
  readonly reason?: string;
}

/** The fields that identify a step of a job in an event. */
export interface StepEvent extends JobEvent {
  /** The name of the step. The compensation of a step is named `@undo <name>`. */
  readonly step: string;
}

/** The data of `step.succeeded`. */
export interface StepSucceededEvent extends StepEvent {
  /**
   * The time from the start of the step's last attempt until it was recorded, in milliseconds. Always 0 for `ctx.all`.
   */
  readonly durationMs: number;
}

/** The data of `step.failed`. */
export interface StepFailedEvent extends StepSucceededEvent {
  /** The stored error text of the step. Absent for `ctx.all`, where each failed child job has its own error. */
  readonly error?: string;
}

/** The data of `job.released`. */
export interface JobReleasedEvent extends ExecutionEvent {
  /**
   * Why the job was released.
   *
   * - `shutdown`: the job was still running when the node stopped.
   * - `unbegun`: the job was claimed but never started. For example, the node stopped, no slot became free, the job or
   *   its lane was paused, or an operator drained its bucket.
   * - `unrecordable`: the handler finished, but its outcome could not be recorded. Either the database rejected the
   *   outcome until the node stopped, or the last statement of the job's transaction failed for a reason that the job
   *   did not cause.
   */
  readonly reason: 'shutdown' | 'unbegun' | 'unrecordable';
}

/** The data of `job.lost`. */
export interface JobLostEvent extends ExecutionEvent {
  /**
   * How the node learned that it had lost the job.
   *
   * - `canceled`: the node was notified that the job was canceled.
   * - `claim`: the database reported that the claim is no longer valid. The job was canceled, or another node took it
   *   over because this node seemed dead.
   */
  readonly reason: 'canceled' | 'claim';
}

/** The data of `lane.blocked`. */
export interface LaneBlockedEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  readonly lane: string;
  /** The names of the jobs that hold the slots. */
  readonly handlers: readonly string[];
  /** The number of slots that those jobs hold. */
  readonly running: number;
  /** The number of running jobs that were canceled or timed out, but whose handlers ignore `ctx.signal`. */
  readonly aborted: number;
  /** Set if every blocking handler awaits the `result()` of a job in this lane. Lists the names of the awaited jobs. */
  readonly awaited?: readonly string[];
  /** The time since the newest of the blocking jobs started, in milliseconds. */
  readonly sinceMs: number;
}

/** The data of `job.canceled`. */
export interface JobCanceledEvent {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  readonly jobId: string;
  /** The name of the job's definition. Absent if the job was replaced by an enqueue with `onConflict: 'replace'`. */
  readonly name?: string;
  readonly lane?: string;
  /** The job's tenant, if it has one. For a replaced job, this is the tenant of the job that has replaced it. */
  readonly tenant?: string;
  /** True if the job was canceled from outside while it ran. The node that ran the job then emits `job.lost`. */
  readonly running: boolean;
  /** The reason that the handler passed to `ctx.cancel`, or `superseded by <id>` if a later job has replaced this job. Absent in every other case. */
  readonly reason?: string;
}
