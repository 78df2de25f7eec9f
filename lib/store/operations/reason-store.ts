/**
 * Declares the part of a store that reads the state of jobs and nodes for `explain` and `diagnose`.
 * `diagnosis/` turns that data into explanations and findings.
 */
import type { RowHolder } from '../../errors/control-errors.js';
import type { BatchProgress } from '../../jobs/definition/batches.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { ArchiveState } from '../upkeep/archive-store.js';
import type { ExecutionView, JobView, WaitingForLimit } from '../jobs/job-control.js';
import type { FindingDraft } from '../findings/finding.js';
import type { BacklogView } from './statistics-store.js';
import type { BucketKind, BucketStatus, NodeProfile } from '../nodes/membership.js';
import type { NodeVitals } from '../nodes/node-vitals.js';
import type { WaitCycle } from '../steps/wait-graph.js';

export { MAX_COUNTED } from '../findings/words.js';

/**
 * Reads the state of jobs and nodes for `explain` and `diagnose`. Every read must do a bounded amount of work and
 * change nothing, and any read may reject. All times use the store's clock.
 */
export abstract class ReasonStore {
  /** Returns the data that `explain` needs about one job, or `undefined` if the job does not exist. */
  abstract job(id: string): Promise<JobFacts | undefined>;
  /** The checks for `diagnose`. */
  abstract readonly examination: Examination;
}

/** What the client reads of a `ReasonStore`. The test kit and the scheduler of one tenant have no cluster to examine. */
export interface ReasonSource extends Pick<ReasonStore, 'job'> {
  readonly examination: Examination | undefined;
}

/**
 * The queries that `diagnose` runs. Each subject, such as the schema or the server, has its own method, so that one
 * failed query does not prevent the others.
 */
export interface Examination {
  /**
   * Checks whether the tables are up to date. If this method returns any finding, `diagnose` does not check nodes and
   * jobs.
   */
  schema(): Promise<readonly FindingDraft[]>;
  /** Checks the database server. Must work without Ratchet's tables. */
  server(): Promise<readonly FindingDraft[]>;
  nodes(): Promise<NodesFacts>;
  jobs(): Promise<JobsFacts>;
  /**
   * Counts the jobs that were stored unencrypted in the last hour and after the first data key, among the newest
   * `MAX_CHECKED_FOR_PLAIN` jobs. A job counts if its payload is not a string that starts with `ENVELOPE_PREFIX`. A job
   * whose payload is `null` counts if it has unencrypted metadata and belongs to no schedule.
   *
   * @param needsNoKey - Unless this is true, a store without a data key reads no job.
   */
  plainJobs(needsNoKey: boolean): Promise<readonly JobCount[]>;
  /** Reads what is still needed among the jobs that ended, and the signals that were sent, before these times. */
  kept(before: ExpiryTimes): Promise<KeptFacts>;
}

/**
 * A store may stop after 1,000 failed jobs, 1,000 other jobs and 1,000 signals.
 *
 * @inline
 */
export interface KeptFacts {
  /**
   * - `undo`: the job has failed, and has compensations that have not run.
   * - `order`: the job has failed, and blocks its key because of `onFailure: 'hold'`.
   * - `result`: the job's batch is open, or its parent has steps and is live or has failed.
   */
  readonly jobs: readonly { readonly id: string; readonly need: 'undo' | 'order' | 'result' }[];
  readonly signals: number;
  /** The oldest job that is live or has failed. */
  readonly oldestJob?: { readonly id: string; readonly createdAt: Date } | undefined;
}

/** @inline */
export type ExpiryTimes = Readonly<Record<'history' | 'deadLetter' | 'signals', Date>>;

export type JobCount = JobsFacts['failed'][number];

export const MAX_CHECKED_FOR_PLAIN = 5_000;
/** These two numbers bound the search for `JobsFacts.owedUndos`. */
export const MAX_CHECKED_FAILURES = 5_000;
export const MAX_CHECKED_WORKFLOWS = 200;
/** This number bounds the search for `JobsFacts.heldJobs`. */
export const MAX_CHECKED_DELAYED = 20_000;
/** This number bounds the search for `StepFacts.earlySignal`. */
export const MAX_CHECKED_SIGNALS = 20;

/** The attributes of a job that decide which nodes can run it. */
export type Work = Pick<JobView, 'name' | 'version' | 'lane' | 'priority'> & {
  /** True if the job has recorded steps. */
  readonly hasSteps?: boolean;
  /**
   * The job's version as it is stored. This field is only set if that version may include `HASHED_KEYS_MARK`.
   */
  readonly hashedVersion?: number;
  /** The features that the job is reserved for. Only nodes with all of these features claim the job. */
  readonly features?: readonly string[];
};

/** The facts that `explain` needs about one job. */
export interface JobFacts {
  readonly now: Date;
  readonly job: Work &
    Pick<JobView, 'id' | 'status' | 'error' | 'node' | 'claimSeq' | 'pauseRequested'> &
    Pick<JobView, 'scheduledAt' | 'begunAt' | 'endedAt' | 'executions' | 'failures' | 'crashes'> &
    Pick<JobView, 'waitingFor' | 'undoing'>;
  /** The `debounce` key of a live job, unless it is an unchecked `orderKey`. The key is empty if all calls share one job. */
  readonly debounceKey?: string | undefined;
  /** Only set for a live debounced job. True if another job of its key is pending or paused. */
  readonly sharesDebounceKey?: boolean | undefined;
  /** The id of the job's schedule, if that schedule has paused the job because it is dormant. */
  readonly dormantSchedule?: string | undefined;
  /** For a fork, the original and the first step that ran again. */
  readonly forkedFrom?: { readonly id: string; readonly step: string } | undefined;
  /** True if the job has finished an undo that had compensations to run. */
  readonly isUndone?: boolean | undefined;
  /** True if the job has failed, and has compensations that have not run. */
  readonly owesUndo?: boolean | undefined;
  /**
   * Details of the job's steps. Only set if the job is suspended, as in `ctx.sleep`, or if its steps are being undone.
   */
  readonly steps?: StepFacts | undefined;
  /** A cycle of jobs that wait for each other. The job is part of the cycle, or waits for a job in it. */
  readonly cycle?: WaitCycle | undefined;
  /** The last execution of a pending job. A `snoozed` execution has an error only if a service was down. */
  readonly lastExecution?:
    | (Pick<ExecutionView, 'outcome' | 'node'> & { readonly error?: string | undefined })
    | undefined;
  /** When the job was first snoozed because of the current outage of a service. */
  readonly outageAt?: Date;
  /** When the job was first due, if a retry, a snooze or a crash has moved its due time since. */
  readonly firstDueAt?: Date;
  readonly tenant?: string | undefined;
  /** The `expiresIn` of the enqueue call. */
  readonly expiresInMs?: number;
  /** True if the job is `running`, but the process that claimed it is no longer registered or has lost the bucket. */
  readonly orphaned?: boolean;
  /** The database session that keeps the row of this due job locked. */
  readonly holder?: RowHolder | undefined;
  /** Advice on how to make the session `holder` release its lock, for this kind of database. */
  readonly holderAdvice?: string | undefined;
  /**
   * The number of due jobs that are ahead of this job in its lane. Overdue jobs gain priority as on the lane's nodes.
   * Jobs with limits are not counted. Counting stops at 1,000.
   */
  readonly ahead?: number;
  readonly cluster: ClusterFacts;
}

export interface StepFacts {
  /** The stored records of the steps that are listed in the job's `waitingFor` field. */
  readonly records: readonly {
    readonly name: string;
    readonly beganAt: Date;
    readonly error?: string | undefined;
    readonly failures: number;
    /** For a wait for signals, the time from which a signal counts. Signals that were sent earlier are ignored. */
    readonly countsFromAt?: Date;
  }[];
  /** A signal that a wait ignores, because the signal was sent too early. A store may stop after 20 awaited signals. */
  readonly earlySignal?:
    | { readonly step: string; readonly signal: string; readonly key: string; readonly sentAt: Date }
    | undefined;
  /** Set while the job's steps are being undone. `error` is absent if the job was canceled rather than failed. */
  readonly undo?: { readonly beganAt: Date; readonly error?: string };
  /** The first batch of child jobs that the job is waiting for. All counts except `total` stop at 1,000. */
  readonly batch?: Pick<BatchProgress, 'id' | 'name' | 'total' | 'live' | 'failed' | 'canceled'> & {
    /** The id of the batch's first live job. */
    readonly exampleId?: string;
  };
}

export interface ClusterFacts {
  readonly nodes: readonly NodeFacts[];
  readonly pausedLanes: readonly { readonly lane: string; readonly pausedAt: Date }[];
  /** For each job name being examined, the last node that had a handler for it and has since left the cluster. */
  readonly lastHandlers: readonly (Departure & { readonly name: string })[];
}

/** A node that has left the cluster, and when it was last seen. */
export interface Departure {
  readonly node: string;
  readonly seenAt: Date;
}

export interface NodeFacts {
  readonly id: string;
  readonly state: 'running' | 'draining';
  readonly drainedAt?: Date | undefined;
  readonly heartbeatAt: Date;
  readonly startedAt?: Date;
  readonly graceMs?: number;
  /** True if the node's last heartbeat is older than the grace period. */
  readonly silent: boolean;
  readonly lanes: readonly string[];
  readonly handlers: readonly string[];
  readonly disabled?: Readonly<Record<string, readonly PriorityRank[]>>;
  readonly buckets: readonly BucketFacts[];
  /** The ids of the node's `@Recurring` schedules. */
  readonly schedules?: readonly string[];
  /** The features that the node has registered with. */
  readonly features?: readonly string[];
  /** `profile` is absent for a node of the test kit, and `vitals` and `vitalsAt` until a node has sent its stats. */
  readonly profile?: NodeProfile;
  readonly vitals?: NodeVitals | undefined;
  /** When the node collected its stats (`vitals`). */
  readonly vitalsAt?: Date;
  /** Advice on what the store needs in order to deliver wakeups between nodes. */
  readonly coordinatorAdvice?: string;
}

export interface BucketFacts {
  readonly lane: string;
  readonly priority?: PriorityRank;
  readonly kind: BucketKind;
  readonly status: BucketStatus;
  /**
   * The number of jobs that the bucket has claimed, without the jobs of the handlers in the node's `profile.chunked`.
   * Counting stops at the node's number of slots. A store only needs to set this if one of the jobs being examined is due
   * in the bucket's lane.
   */
  readonly claimed?: number;
  /** The number of claimed jobs that were running in two or more crashes. */
  readonly suspects?: number;
}

/** A feature counts as in use for this long after a process has last tried to activate it. */
export const FEATURE_WANTED_MS = 5 * 60_000;

/** The facts that `diagnose` needs about nodes. */
export interface NodesFacts {
  readonly now: Date;
  readonly cluster: ClusterFacts;
  /** The nodes that stopped within the last hour without finishing a drain, most recent first. */
  readonly crashed: readonly (Departure & { readonly draining: boolean })[];
  /** When a node last found that the database had lost commits, if that was within the last hour. */
  readonly lostCommitsAt?: Date;
  /** The features that are in use but not active, sorted by name. */
  readonly wantedFeatures?: readonly string[];
  /** The result of `ArchiveStore.state`. */
  readonly archive?: ArchiveState | undefined;
  readonly lostBuckets: readonly { readonly id: string; readonly lane: string; readonly node: string }[];
}

/**
 * `diagnose` reports a lane whose due jobs have had no free slot for this long. Busy and hung handlers look the same at
 * first, and both are worth reporting.
 */
export const NO_SLOT_MS = 10_000;

/** The facts that `diagnose` needs about jobs. */
export interface JobsFacts {
  readonly now: Date;
  readonly cluster: ClusterFacts;
  /**
   * The jobs at the front of each lane and priority, grouped by name and version. Jobs that no node can run pile up at
   * the front, so they appear here.
   */
  readonly waiting: readonly WaitingJobs[];
  /**
   * A bounded sample of the due and the paused jobs, in which a job's place in its queue does not affect its chance. The
   * jobs that a dormant schedule has paused are left out.
   * Only needed if 1,000 jobs are paused, or if a node is alive and some job has been due for 10 seconds.
   */
  readonly sample?: readonly SampledJobs[];
  /** The backlog of each lane. Only needed if jobs with limits are due, and some job has been due for 10 seconds. */
  readonly backlog?: readonly BacklogView[] | undefined;
  /** The paused limits that have waiting jobs. `count` is the number of those jobs. */
  readonly pausedLimits?: readonly {
    readonly limit: string;
    readonly pausedAt: Date;
    readonly count: number;
    readonly approximate: boolean;
  }[];
  /** The limits that have an open or half-open circuit breaker. */
  readonly openBreakers?: readonly OpenBreaker[];
  /**
   * The `perTenant` limits in which only one setting has keys, so that the other setting stores a bare tenant as its key.
   * Only needed with `openBreakers` or `blockedQueues`.
   */
  readonly partlyKeyedLimits?: readonly string[];
  /** The keys of limits whose jobs are blocked by a failed job, because of `onFailure: 'hold'`. */
  readonly blockedQueues?: readonly (Pick<WaitingForLimit, 'limit' | 'key'> & {
    readonly jobId: string;
    readonly failedAt: Date;
  })[];
  /**
   * The groups of jobs that are deadlocked. An ordered limit runs the jobs of one key in sequence, and a parent job
   * keeps its place in that sequence while it waits for its children. So jobs can wait for each other in a cycle.
   */
  readonly cycles?: readonly WaitCycle[];
  /** Set if the result is incomplete. Lanes whose names sort after this lane were left out. */
  readonly cutAfterLane?: string;
  /** The number of jobs, by name, that moved to the dead letter within the last hour. Counting stops at 1,000. */
  readonly failed: readonly { readonly name: string; readonly count: number }[];
  /**
   * The failed jobs whose compensations have not all run, latest failure first. A store may stop after 5,000 failed jobs,
   * or after 200 failed jobs that have steps and were not undone.
   */
  readonly owedUndos?: readonly { readonly id: string; readonly name: string }[];
  /**
   * The pending jobs that are in an outage, and whose error starts with ``STEPS_CHANGED`: STEPS_CHANGED: `. Such a job
   * is due within an hour. A store may stop after 1,000 of them, or after it has read 5,000 due jobs and 20,000 others.
   */
  readonly heldJobs?: readonly (Pick<JobView, 'id' | 'name' | 'undoing'> & { readonly error: string })[];
  readonly brokenSchedules: readonly { readonly id: string; readonly fault: string }[];
  /** Problems that the store has found in its own storage of jobs. */
  readonly findings?: readonly FindingDraft[];
}

/**
 * `count` jobs of a sample, each of which stands for `weight` jobs. `limited` means due, and with limits.
 *
 * @inline
 */
export interface SampledJobs extends Pick<JobView, 'lane' | 'name'> {
  readonly tenant?: string | undefined;
  readonly state: 'due' | 'limited' | 'paused';
  readonly count: number;
  readonly weight: number;
}

/**
 * The open circuit breakers of one limit.
 *
 * @inline
 */
export interface OpenBreaker {
  readonly limit: string;
  /** The names of the jobs that use the limit. */
  readonly names: readonly string[];
  /** The number of keys whose own breaker is open, or 0 if the breaker of the whole limit is open. */
  readonly openKeys: number;
  /** The busiest of those keys. `openedAt` and `heldUntil` then describe the breaker of this key. */
  readonly key: string | undefined;
  readonly openedAt: Date | undefined;
  readonly heldUntil: Date | undefined;
  /** The number of due jobs that the breakers hold. */
  readonly count: number;
  readonly approximate: boolean;
}

/** A group of pending or waiting jobs that have the same name, version, lane and priority. */
export interface WaitingJobs extends Work {
  readonly count: number;
  /** The id of the job that is due first. `dueAt` is its due time. */
  readonly exampleId: string;
  readonly dueAt: Date;
  /** True if the jobs have limits. If the first job is due, `cause` says what it waits for. */
  readonly limited?: boolean;
  readonly cause?: WaitingForLimit['cause'] | undefined;
}
