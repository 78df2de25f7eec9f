/**
 * Declares the requests and replies of `NodeRegistry`: registering nodes, sending heartbeats and rescuing the jobs of
 * dead nodes. The worker is the main caller.
 */

import type { PriorityRank } from '../../jobs/definition/priority.js';

/**
 * Identifies one run of a node. The epoch increases with each registration, and is never reused. The id alone is not
 * enough, because a pod that restarts under its old name is a different process.
 */
export interface NodeRef {
  readonly id: string;
  readonly epoch: string;
}

/** The description that a node sends when it registers. */
export interface NodeRegistration {
  readonly id: string;
  readonly host: string;
  readonly pid: number;
  readonly version: string;
  readonly lanes: readonly string[];
  readonly handlers: readonly string[];
  /** A string that is unique to this process. It distinguishes processes even if they have the same host and pid. */
  readonly process?: string;
  /**
   * The jobs for which the node has a failure handler. A failure handler runs as a separate job named `<name>#failed`,
   * and `lane` is the lane of that job.
   */
  readonly failureHandlers?: readonly DeclaredFailureHandler[];
  /** The ids of the node's `@Recurring` schedules. A schedule that no live node declares is dormant. */
  readonly schedules?: readonly string[];
  /** The priorities that the node has disabled, by lane. */
  readonly disabled?: Readonly<Record<string, readonly PriorityRank[]>>;
  /**
   * True if an operator had drained the node before it was declared dead. The node then stays drained when it registers
   * again.
   */
  readonly cordoned?: boolean;
  /**
   * How long this node may go without a heartbeat before it counts as dead. Another node with a shorter grace period
   * must use this value when it checks this node. If absent, the other node uses its own grace period.
   */
  readonly graceMs?: number;
  /**
   * The features of the node (jobs/rules/features.ts). A store must reject the
   * registration if an active feature is missing here. See `NodeRegistry.activateFeatures`.
   */
  readonly features?: readonly string[];
  /** Details for `explain`. */
  readonly profile?: NodeProfile;
}

/** The state of a feature that every node must have once it is active. */
export interface FeatureState {
  readonly name: string;
  /** True if nodes without the feature can no longer register. */
  readonly isActive: boolean;
  /** The sorted ids of the registered nodes that lack the feature. */
  readonly lackedBy: readonly string[];
}

/**
 * Says whether there are reserved jobs, which only nodes with certain features may run.
 *
 * - `likely`: such jobs are waiting or running, a feature in use is lacked by some node, or a process has tried to
 *   activate a feature within the last minute.
 * - `none`: none of that is the case.
 * - `unused`: in addition, no process has ever asked for a feature.
 */
export type Reservations = 'likely' | 'none' | 'unused';

/** Describes which jobs a node can run, and how many at the same time. */
export interface NodeProfile {
  /** The versions of the node's handlers, in the same order as `handlers` in the registration. */
  readonly versions: readonly number[];
  /** The `expiresIn` of the node's job definitions in milliseconds, by job name. Absent if none has the option. */
  readonly expiresInMs?: Readonly<Record<string, number>>;
  /** The names of the jobs whose handlers have the option `chunk`. Such a job uses no slot of its own. */
  readonly chunked?: readonly string[];
  /**
   * Set until the node has saved its `@Recurring` schedules. Such a node neither wakes a schedule nor makes one dormant, so
   * that a schedule never wakes with the settings of earlier code.
   */
  readonly hasUnsavedSchedules?: true;
  /** The names of the jobs that have `encrypted: false`. Absent without the option `encryption`. */
  readonly plainNames?: readonly string[];
  /** The settings that a job gets at its enqueue, in the order of `handlers`. */
  readonly placements?: readonly (readonly [lane: string, priority: PriorityRank, perTenant: boolean])[];
  /** The module option `context.tenant`. */
  readonly tenantField?: string;
  /** The sorted names of the instances in this instance's group. Absent without a group. */
  readonly groupMembers?: readonly string[];
  /** The node's settings for its schedules with the scope `cluster`. Absent without schedules. */
  readonly schedules?: readonly {
    readonly id: string;
    readonly expression: string;
    readonly timeZone: string;
    readonly enabled: boolean;
    /** Set if `enabled` comes from the module option `overrides`. */
    readonly isConfigured?: true;
    /** `from` and `until` in milliseconds since 1970. They are included because they depend on the time zone. */
    readonly fromMs?: number;
    readonly untilMs?: number;
    /** The `startedAt` of the process's first registration. Absent during that registration, and on a node of 0.4.0. */
    readonly bootedAtMs?: number;
  }[];
  /** Always set. Without it, `explain` of 0.4.0 would say that the node cannot continue a job's steps. */
  readonly steps?: true;
  /** Always set, for the same reason as `steps`. */
  readonly hashedKeys?: true;
  /** A job that is canceled on this node keeps its permits until the node releases them, for at most this long. */
  readonly permitGraceMs?: number;
  /** The module option `priorityBoost`. The migrations recognize a release before 0.4.0 by the lack of this field. */
  readonly priorityBoostMs: number;
  /** The node's retention periods, after which only needed data is kept. A node of 0.4.0 may lack this field. */
  readonly keepsNeededAfter?: { readonly historyMs: number; readonly deadLetterMs: number };
  readonly slots: number;
  readonly lanes: readonly {
    readonly lane: string;
    readonly concurrency: number;
    readonly reserved: number;
  }[];
}

/**
 * The kind of a bucket. A `fallback` bucket is opened for due jobs that no other bucket serves. Each lane has at most
 * one in the whole cluster.
 */
export type BucketKind = 'standard' | 'fallback';

/**
 * Identifies a bucket and its owner. The epoch increases when the bucket is taken from its owner, which invalidates
 * older references.
 */
export interface BucketRef {
  readonly id: string;
  readonly epoch: number;
  readonly lane: string;
  /** The only priority that the bucket claims. Absent if the bucket claims all priorities. */
  readonly priority?: PriorityRank;
  /** The kind of the bucket. The default is `standard`. */
  readonly kind?: BucketKind;
  readonly node: NodeRef;
}

export type BucketStatus =
  | 'active'
  | 'completing'
  | 'ready_to_drain'
  | 'lost'
  | 'draining'
  | 'ready_to_delete';

/** Tells a node that one of its running jobs was canceled. The node receives notices in the reply to a heartbeat. */
export interface Notice {
  readonly jobId: string;
  readonly claimSeq: string;
  readonly reason: 'canceled';
}

/** A heartbeat, which tells the store that a node is alive. */
export interface BeatRequest {
  readonly node: NodeRef;
  /** A node counts as dead when its last heartbeat is older than this. */
  readonly graceMs: number;
  /** The number of executions that are running on the node, for display in the list of nodes. */
  readonly running: number;
  /** The longest delay of the node's event loop since the previous heartbeat. */
  readonly lagMs: number;
  /** Node stats for `explain` and `diagnose`. */
  readonly vitals?: BeatVitals | undefined;
}

/** The stats that a node sends with a heartbeat, because no other process can know them. */
export interface BeatVitals {
  /** The stats as JSON text that contains only ASCII characters. */
  readonly text: string;
  /** When the stats were collected, as a `performance.now()` value. */
  readonly takenMs: number;
}

/** The store's reply to a heartbeat. */
export interface BeatAnswer {
  /**
   * False if the node is no longer registered under this epoch. The node was declared dead, and its jobs are being
   * rescued.
   */
  readonly alive: boolean;
  /** The number of registered nodes, including this one. */
  readonly nodes: number;
  /** True if a rescue is needed, because a node has exceeded its grace period or a bucket has no live owner. */
  readonly lost: boolean;
  /**
   * The notices about canceled jobs that are running on this node. The heartbeat deletes them, so each notice is
   * delivered only once.
   */
  readonly notices: readonly Notice[];
  /**
   * The milliseconds until the next recurring schedule in the cluster is due, or `undefined` if none will be due. The
   * value is also 0 if a schedule's previous job has ended and its next run is already queued.
   */
  readonly scheduleInMs: number | undefined;
  /** True if an operator has drained this node, so it must not have any buckets. */
  readonly cordoned?: boolean;
}

/** One entry in the list of registered nodes. */
export interface NodeView {
  readonly id: string;
  readonly epoch: string;
  readonly host: string;
  readonly pid: number;
  readonly version: string;
  readonly lanes: readonly string[];
  readonly handlers: readonly string[];
  readonly schedules: readonly string[];
  /** The `schedules` of the node's profile. */
  readonly scheduleSettings?: NodeProfile['schedules'];
  readonly state: 'running' | 'draining';
  /** When an operator drained the node. Absent if the node is not drained. */
  readonly drainedAt?: Date;
  readonly startedAt: Date;
  readonly heartbeatAt: Date;
  /** The time since the last heartbeat, by the database's clock. */
  readonly heartbeatAgeMs: number;
  /**
   * The grace period with which the node registered. To decide whether the node is dead, a caller uses this value or
   * its own grace period, whichever is longer.
   */
  readonly graceMs?: number;
  /** The number of running executions at the node's last heartbeat. */
  readonly running: number;
  /** The longest delay of the node's event loop before its last heartbeat. */
  readonly lagMs: number;
}

export interface RescueRequest {
  /** The node that performs the rescue. */
  readonly node: NodeRef;
  readonly maxCrashRedeliveries: number;
  /**
   * If set, the rescue first declares a node dead if its last heartbeat is older than this. If absent, the rescue only
   * covers buckets that already have no owner.
   */
  readonly graceMs?: number;
}

/** A node that was declared dead and removed from the list of nodes. */
export interface DeadNode extends NodeRef {
  readonly host: string;
  readonly pid: number;
  readonly heartbeatAgeMs: number;
}

/**
 * A job that was moved to the dead letter because it was running in more node crashes than `maxCrashRedeliveries`
 * allows.
 */
export interface DeadLetteredJob {
  readonly id: string;
  readonly tenant?: string;
  readonly name: string;
  readonly lane: string;
  /** The claim that was lost in the last crash. */
  readonly claimSeq: string;
  /** The node that had claimed the job, or `null` if that node is unknown. */
  readonly node: string | null;
  readonly error: string;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  /**
   * Set if the job is not in the dead letter yet, because its steps must be undone first. Such a job is counted under
   * `recovered`.
   */
  readonly undoing?: true;
}

export interface RescueReport {
  /** The number of buckets that were rescued. */
  readonly buckets: number;
  /** The number of jobs that are pending again. One crash was counted for each. */
  readonly recovered: number;
  /** The number of jobs that exceeded `maxCrashRedeliveries` and were moved to the dead letter. */
  readonly failed: number;
  /**
   * The number of buffered jobs (claimed ahead) that are pending again. No crash was counted, because they may not have
   * started. Absent if there are none.
   */
  readonly unstarted?: number;
  /** The jobs that exceeded `maxCrashRedeliveries`. Absent if there are none. */
  readonly deadLettered?: readonly DeadLetteredJob[];
}

/** A bucket whose jobs this rescue has recovered. */
export interface DrainedBucket {
  readonly id: string;
  readonly lane: string;
  /** The node that owned the bucket. */
  readonly node: NodeRef;
  /** The bucket's status before this rescue changed it to `lost`. Absent if the bucket was already `lost`. */
  readonly was?: BucketStatus;
  /** The number of jobs that will run again. One crash was counted for each. */
  readonly recovered: number;
  /** The number of jobs that exceeded `maxCrashRedeliveries` and were moved to the dead letter. */
  readonly failed: number;
  /**
   * The number of buffered jobs (claimed ahead) that will run again. No crash was counted, because they may not have
   * started. Absent if there are none.
   */
  readonly unstarted?: number;
  /** The jobs that exceeded `maxCrashRedeliveries`. Absent if there are none. */
  readonly deadLettered?: readonly DeadLetteredJob[];
  /**
   * The ids of the jobs that could not be rescued. If there are any, the bucket is kept, and some node tries again
   * after a few seconds.
   */
  readonly stuck: readonly string[];
}

export interface LostReport {
  readonly dead: readonly DeadNode[];
  readonly drained: readonly DrainedBucket[];
  /** The parts of the rescue that failed. The next rescue tries them again. */
  readonly faults: readonly { readonly what: string; readonly error: unknown }[];
}

/** Says that a failed job with this name gets a job for its failure handler, in this lane. */
export interface DeclaredFailureHandler {
  readonly jobName: string;
  readonly lane: string;
}
