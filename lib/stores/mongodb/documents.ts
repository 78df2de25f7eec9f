/**
 * Declares the documents that several parts of the MongoDB store share. This is the stored format, so a released field
 * keeps its name and meaning. A field whose value is `undefined` is absent, because partial indexes depend on that.
 * Users' text is only ever a value, and never the name of a field.
 */
import type { ScheduleHold } from '../../store/rules/dormancy.js';
import type { PlainAttributes } from '../../jobs/definition/job-attributes.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type {
  BeatVitals,
  BucketKind,
  BucketStatus,
  NodeRef,
  NodeRegistration,
} from '../../store/nodes/membership.js';
import type { EnqueuedJob, JobState } from '../../store/rules/job-state.js';
import type { ExecutionWithLate } from '../../store/rules/views.js';
import type { LimitFields } from './limits/job-fields.js';
import type { StepFields } from './steps/step-fields.js';

/** The fields of a job that can be large. Most reads leave them out. */
export type LargeField = 'payload' | 'metadata' | 'result' | 'closed' | 'stepLog' | 'branches';

/** A job, from its enqueue until retention deletes it. It contains its `JobState`, so the shared rules accept it as it is. */
export interface JobDocument extends JobState, JobInput, DerivedFields, StepFields, LimitFields {
  readonly _id: string;
  /** Every write of the job sets a new value from `newRevision`, so that another writer can tell that the job has changed. */
  readonly revision: string;
  /** Identifies the request that claimed the running job. */
  readonly claimToken?: string | undefined;
  /**
   * The latest closed executions, oldest first. The collection `execution` has the older ones. The execution with which
   * a job succeeded is not stored, because the job's own fields describe it.
   */
  readonly closed?: readonly ClosedExecution[] | undefined;
  /** The length of `closed`. */
  readonly closedCount?: number | undefined;
  /** When the oldest execution in `closed` ended that retention may delete. */
  readonly closedSince?: Date | undefined;
  /**
   * A later job of the same `debounce` key supersedes this job if it succeeds from this time on. That is the end of the
   * first execution, or the creation of a job that was paused or rescheduled before.
   */
  readonly supersedableFrom?: Date | undefined;
  /**
   * Set if later calls can overtake this debounced job, so that a late run does not prove a late commit. That holds for a job
   * that has a delay, got its key at a claim, or was redriven without `supersedableFrom`.
   */
  readonly mayRunLate?: true | undefined;
  /** Set if a later job of the same `debounce` key has succeeded, and was then deleted. */
  readonly isSuperseded?: true | undefined;
  /** The id of that job. Absent if an older release has set `isSuperseded`. */
  readonly supersededBy?: string | undefined;
  /** When the last call was merged into this debounced job. Only a job that was created since then has a newer payload. */
  readonly mergedAt?: Date | undefined;
  /** The `debounceNo` at the job's pause or at `mergedAt`. The two numbers differ once an older release has merged a call. */
  readonly checkedNo?: number | undefined;
  /** The error group of a failed job, without the codes in its error. See jobs/error-group.ts. */
  readonly errorGroup?: string | undefined;
  /** Set by the cancel of a running job, until the heartbeat of the job's node has fetched it. */
  readonly notice?:
    | { readonly nodeId: string; readonly bucketId: string; readonly claimSeq: string }
    | undefined;
}

/** A job without its large fields. */
export type JobHead = Omit<JobDocument, LargeField>;

/** The attributes that the enqueue has set. */
interface JobInput extends Pick<
  EnqueuedJob,
  | 'name'
  | 'version'
  | 'payload'
  | 'createdAt'
  | keyof PlainAttributes
  | 'backoff'
  | 'timeoutMs'
  | 'businessKey'
  | 'idempotencyKey'
  | 'metadata'
  | 'trace'
  | 'limitKey'
  | 'batch'
> {
  /** The size of the payload and the metadata. Absent if they are small. */
  readonly bytes?: number | undefined;
  /** Absent if the job has no tags. */
  readonly tags?: readonly string[] | undefined;
  /** The id of the parent job, or else of the batch. */
  readonly parentId?: string | undefined;
  /** Repeats the tenant in the job's metadata, for the index. */
  readonly tenant?: string | undefined;
  /** The business key of a tenant's job as the app gave it, whether or not the job is `perTenant`. */
  readonly bareKey?: string | undefined;
  /** The schedule that created the job. */
  readonly scheduleId?: string | undefined;
  /** Set if the job was paused because of its schedule. */
  readonly scheduleHold?: ScheduleHold | undefined;
  /** Set if the job is debounced. `debounceNo` rises with each call for that key, so the last job has the highest number. */
  readonly debounceKey?: string | undefined;
  readonly debounceNo?: number | undefined;
  /** The `debounce` key of a tenant's live job, without its scope. An older release leaves this field when it ends the job. */
  readonly heldDebounceKeys?: readonly string[] | undefined;
}

/** The fields that only exist for indexes. `derivedFields` computes them from the job's state. */
export interface DerivedFields {
  /**
   * Set while the job is live and not running. A normal claim takes `plain` jobs, and `suspect` jobs, which were running
   * in two or more crashes. Only an admission takes `limited` jobs.
   */
  readonly queue?: QueueKind | undefined;
  /** The business key while the job is live. It has a unique index. */
  readonly heldKey?: string | undefined;
  /** The `scheduleId` while the job is live. */
  readonly liveScheduleId?: string | undefined;
}

export type QueueKind = 'plain' | 'suspect' | 'limited' | 'paused';

export interface ClosedExecution extends ExecutionWithLate {
  /** True if the job began to undo its steps when this execution ended. */
  readonly beganUndo?: true | undefined;
}

/**
 * An execution that no longer fitted into its job, or whose late outcome arrived while the job was running. The id consists
 * of the job's id and the claim number.
 */
export interface ExecutionDocument extends ClosedExecution {
  readonly _id: string;
  readonly jobId: string;
}

export interface NodeDocument extends Omit<NodeRegistration, 'id' | 'disabled' | 'profile' | 'cordoned'> {
  readonly _id: string;
  readonly epoch: string;
  /** The epoch as a number, for comparisons. */
  readonly epochNumber: number;
  /** Absent for a node of 0.4.0, which does not know `lastsWhileLive`. */
  readonly keepsHeldKeys?: true;
  /** A copy of the profile's field, so that the dormancy of schedules needs no profiles. */
  readonly hasUnsavedSchedules?: boolean;
  /** The node's `NodeProfile` as JSON text, because it has job names as keys. */
  readonly profile?: string | undefined;
  readonly disabled: readonly { readonly lane: string; readonly priorities: readonly PriorityRank[] }[];
  readonly state: 'running' | 'draining';
  readonly startedAt: Date;
  readonly heartbeatAt: Date;
  /** When an operator drained the node. */
  readonly drainedAt?: Date | undefined;
  readonly running: number;
  readonly lagMs: number;
  readonly vitals?: { readonly text: BeatVitals['text']; readonly takenAt: Date } | undefined;
}

export interface BucketDocument {
  readonly _id: string;
  /** Increases when the bucket is taken from its owner. */
  readonly epoch: number;
  readonly node: NodeRef;
  readonly lane: string;
  readonly priority?: PriorityRank | undefined;
  readonly kind: BucketKind;
  readonly status: BucketStatus;
  readonly createdAt: Date;
  readonly statusAt: Date;
  /** The node that is rescuing the bucket. On a `lost` bucket, the node whose rescue has left jobs behind. */
  readonly drainer?: NodeRef | undefined;
}

/** The settings of a lane. A lane without settings has no document. */
export interface LaneDocument {
  readonly _id: string;
  readonly pausedAt?: Date | undefined;
}

/** Says that the failures of the job with the name `_id` have a handler, whose jobs run in `lane`. */
export interface FailureHandlerDocument {
  readonly _id: string;
  readonly lane: string;
  readonly seenAt: Date;
}

/** An idempotency key, or a receipt of the spool. It may have expired without having been deleted yet. */
export interface KeyDocument {
  readonly _id: string;
  readonly jobId: string;
  /** The job name of the call that took the key. Absent if an older release has written the document. */
  readonly name?: string | undefined;
  readonly tenant?: string | undefined;
  /** The key without its scope. Only a key in a tenant's scope has this field. */
  readonly bareKey?: string;
  readonly expiresAt: Date;
  /** True if the key stays taken after `expiresAt`, while its job is live. Absent if an older release has written the document. */
  readonly lastsWhileLive?: boolean | undefined;
  /** The end of the key's period, if history/held-keys.ts has moved `expiresAt`. */
  readonly periodEndsAt?: Date;
  /** The notice of a job that was discarded before the heartbeat of its node had fetched the notice. */
  readonly notice?: JobDocument['notice'];
}
