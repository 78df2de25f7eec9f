/**
 * Declares `RatchetMonitor` and the types that it returns. Applications, the metrics and the dashboard read it.
 * `worker/node/snapshot.ts` builds the snapshot.
 */

import type { EncryptionStatus } from './encryption-status.js';
import type { LaneBlockedEvent } from './ratchet-event-map.js';

/** A job that has run for an hour without a timeout or progress, or has made its schedule skip 3 runs in a row. */
export interface StuckJob {
  readonly jobId: string;
  readonly name: string;
  readonly lane: string;
  /** How long the job has been running, in milliseconds. 0 if `status` is set. */
  readonly runningMs: number;
  /** The status of the job. Only set by a node that fires the job's schedule, and need not be running the job. */
  readonly status?: string;
  /** The id of the schedule, if the job has made the schedule skip runs. */
  readonly schedule?: string;
}

/**
 * A job that a node has held, because the node's code does not fit the job's recorded steps.
 *
 * @inline
 */
export interface ChangedSteps {
  readonly jobId: string;
  readonly name: string;
  /** The recorded step that the handler did not reach. */
  readonly step: string;
}

/** The state of the spool in one process. */
export interface SpoolStatus {
  /** True while new jobs go to the spool, because the database is unavailable. */
  readonly active: boolean;
  /** The error of the last `put`, if that call failed during this outage and within the last 30 seconds. */
  readonly problem?: string;
}

/** The functions from which a {@link RatchetMonitor} gets its data. */
export interface MonitorSources {
  snapshot(): RatchetSnapshot;
  nodes(): Promise<NodeInfo[]>;
}

/**
 * Reports the state of Ratchet in this process, and lists the nodes of the cluster. Inject it for health checks,
 * metrics and dashboards.
 *
 * @example
 * ```ts
 * const { state, heartbeat, lanes } = monitor.snapshot();
 * for (const { id, status } of await monitor.nodes()) console.log(id, status);
 * ```
 *
 * @hideconstructor
 */
export class RatchetMonitor {
  readonly #sources: MonitorSources;

  constructor(sources: MonitorSources) {
    this.#sources = sources;
  }

  /** Returns the current state of Ratchet in this process. Reads only memory, and never throws. */
  snapshot(): RatchetSnapshot {
    return this.#sources.snapshot();
  }

  /**
   * Returns the nodes of the cluster, sorted by id. This queries the database, so do not call it in a liveness or
   * readiness probe.
   *
   * @throws StoreError if the database query fails.
   */
  nodes(): Promise<NodeInfo[]> {
    return this.#sources.nodes();
  }
}

/** The activity of this node in one lane, summed over the node's buckets in that lane. */
export interface LaneSnapshot {
  readonly lane: string;
  /**
   * The status of the lane's active bucket. If no bucket is active, this is the status of a bucket that is finishing
   * its jobs. Undefined if the lane has neither.
   */
  readonly bucket?: 'active' | 'completing' | 'ready_to_drain' | 'lost' | 'draining' | 'ready_to_delete';
  /** How the lane's bucket polls the database for jobs that it was not notified of. Undefined if there is no bucket. */
  readonly poll?: {
    /**
     * The polling mode.
     *
     * - `burst`: there was work a moment ago, so the bucket polls often.
     * - `idle`: there was no recent work, so the bucket polls less and less often.
     * - `deep_idle`: there was no work for a long time, so the bucket relies on wakeups.
     * - `saturated`: all slots are in use, so the bucket does not poll.
     * - `held`: the bucket may not claim jobs, because the node is stopping or its heartbeats are not acknowledged.
     */
    readonly state: 'burst' | 'idle' | 'deep_idle' | 'saturated' | 'held';
    /** The longest time until the next poll, in milliseconds. Undefined while the bucket does not poll. */
    readonly waitMs?: number | undefined;
  };
  /**
   * The number of jobs that may run at once in this lane. These slots are part of the node's
   * {@link RatchetSnapshot.slots}.
   */
  readonly slots: number;
  /** The number of executions whose handlers have not returned yet. */
  readonly running: number;
  /** The number of finished executions whose outcomes have not been written to the database yet. */
  readonly waiting: number;
}

/** The activity of this node in one of its buckets. */
export interface BucketSnapshot {
  readonly id: string;
  readonly lane: string;
  /** The only priority that this bucket claims. Undefined if the bucket claims jobs of all priorities. */
  readonly priority?: 'lowest' | 'low' | 'normal' | 'high' | 'critical';
  /** A `fallback` bucket is opened for due jobs that no other bucket in the cluster serves. */
  readonly kind: 'standard' | 'fallback';
  /**
   * The status of the bucket. `lost` means that the bucket was taken away from this node while its jobs are still
   * running.
   */
  readonly status: NonNullable<LaneSnapshot['bucket']>;
  /** The number of executions whose handlers have not returned yet. */
  readonly running: number;
  /** The number of jobs that the bucket has claimed in advance, and that still wait for a free slot. */
  readonly buffered: number;
  /** The number of finished executions whose outcomes have not been written to the database yet. */
  readonly waiting: number;
  /** How the bucket polls the database for jobs that it was not notified of. */
  readonly poll: NonNullable<LaneSnapshot['poll']>;
}

/** The state of the heartbeats with which this node shows that it is alive. */
export interface HeartbeatSnapshot {
  /**
   * True if a heartbeat was acknowledged within the grace period. While this is false, the node claims no jobs, and
   * other nodes may take over its jobs.
   */
  readonly held: boolean;
  /**
   * The time since the last acknowledged heartbeat was sent, in milliseconds. Undefined until the first is
   * acknowledged.
   */
  readonly acknowledgedAgeMs?: number;
  /** The module option `heartbeat.grace`, in milliseconds. */
  readonly graceMs: number;
  /** The number of nodes in the cluster at the last heartbeat, including this node. */
  readonly nodes: number;
}

/** The lag of the event loop, measured by how late a timer of Ratchet fires. */
export interface EventLoopSnapshot {
  /** The time by which the timer is currently overdue, in milliseconds. */
  readonly overdueMs: number;
  /** The longest time for which the event loop was blocked in the last minute, in milliseconds. */
  readonly worstMs: number;
  /** The module option `heartbeat.stallLimit`, in milliseconds. */
  readonly stallLimitMs: number;
}

/** A database statement that failed. */
export interface FaultSnapshot {
  /** The operation that the node was performing. */
  readonly where: string;
  /** The kind of error, as a {@link StoreFaultKind}. */
  readonly kind: string;
  /** The time since the failure, in milliseconds. */
  readonly ageMs: number;
}

/** The handlers in one lane that are still running, and still hold their slots, although `ctx.signal` was aborted. */
export interface HungHandlers {
  readonly lane: string;
  readonly count: number;
  /** The names of the jobs whose handlers hang. */
  readonly handlers: readonly string[];
  /** The names in `handlers` whose jobs the node does not take, because they hold too many slots. Absent if there are none. */
  readonly stopped?: readonly string[];
  /** The id of the job that has been hanging the longest since its `ctx.signal` was aborted. */
  readonly exampleId: string;
  /** The time since the job in `exampleId` was aborted, in milliseconds. */
  readonly sinceMs: number;
}

/** The state of Ratchet in this process, as plain values. {@link RatchetMonitor.snapshot} returns it. */
export interface RatchetSnapshot {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string;
  readonly state: 'idle' | 'starting' | 'running' | 'draining' | 'drained' | 'closed';
  /** The reason why the node failed to start. Present only if waiting does not help, as with a wrong password. */
  readonly startFault?: string;
  /**
   * How long the app has been running without its database, in milliseconds. Present only with
   * `startup.onDatabaseDown: 'continue'`, until the database has been migrated and checked.
   */
  readonly waitingForDatabaseMs?: number;
  /** True if the module option `readiness.requireDatabase` is false. Absent otherwise. */
  readonly isReadyInOutage?: boolean;
  /** Why `encryption.keys` cannot unwrap the current data key. Absent if they can. */
  readonly keyFault?: string;
  /** The module option `worker`. */
  readonly worker: boolean | 'drain';
  readonly node: {
    readonly id: string;
    /**
     * Distinguishes processes that register under the same node id, for example after a restart. Undefined until the
     * node is registered.
     */
    readonly epoch?: string;
  };
  /** The number of executions, in all lanes, whose handlers have not returned yet. */
  readonly running: number;
  /** The number of jobs that may run at once, in all lanes together. Undefined if this process runs no node. */
  readonly slots?: number;
  readonly lanes: readonly LaneSnapshot[];
  readonly buckets: readonly BucketSnapshot[];
  /** The lanes that have due jobs, but whose slots are all held by long or deadlocked handlers. Absent if there are none. */
  readonly blocked?: readonly LaneBlockedEvent[];
  /** The handlers that have ignored a timeout or a cancel for 5 seconds or more. Absent if there are none. */
  readonly hung?: readonly HungHandlers[];
  /** True if hung handlers have held every slot for `heartbeat.stallLimit`. Absent otherwise. */
  readonly isHung?: boolean;
  /** The running jobs that may hang. Absent if there are none. */
  readonly stuck?: readonly StuckJob[];
  /** One job of each name that this node has held because of changed steps, until the last of them is due. Absent if there are none. */
  readonly changedSteps?: readonly ChangedSteps[];
  /** The state of encryption in this process. Absent without the module option `encryption`. */
  readonly encryption?: EncryptionStatus;
  /** The state of the spool in this process. Absent without the module option `spool`. */
  readonly spool?: SpoolStatus;
  /** The state of the heartbeats. Undefined until the node is registered, and always with `worker: false`. */
  readonly heartbeat?: HeartbeatSnapshot;
  /** The lag of the event loop. Undefined until the node is registered, and always with `worker: false`. */
  readonly eventLoop?: EventLoopSnapshot;
  /** The state of the coordinator, as {@link ClusterCoordinator.health} reports it. */
  readonly coordinator: {
    readonly state: 'none' | 'connected' | 'connecting' | 'down';
    readonly since?: Date;
    readonly detail?: string;
    readonly broker?: string;
  };
  /** The database errors that this node has met. */
  readonly faults: {
    /** The operations that are currently failing and being retried. */
    readonly standing: readonly string[];
    /** The most recent error, however old. The problem may have been fixed long ago. */
    readonly last?: FaultSnapshot;
    /** The reason why the transactions of handlers and steps cannot start or commit. Absent while transactions work. */
    readonly transactions?: string;
  };
  /**
   * The job history is stored in daily table partitions, which are created in advance. `daysAhead` says for how many
   * more days partitions exist, and `ageMs` how long ago this node checked that. Only one node of the cluster checks
   * each hour, so other nodes may not have this field.
   */
  readonly partitions?: { readonly daysAhead: number; readonly ageMs: number };
}

/** A node of the cluster, as recorded in the database. {@link RatchetMonitor.nodes} returns these. */
export interface NodeInfo {
  readonly id: string;
  /** Identifies this registration of the node id. A process that restarts under the same id gets a new epoch. */
  readonly epoch: string;
  readonly host: string;
  readonly pid: number;
  /** The version of nestjs-ratchet that the node runs. */
  readonly version: string;
  readonly lanes: readonly string[];
  readonly handlers: readonly string[];
  /** The ids of the recurring schedules that the node declares with decorators. */
  readonly schedules: readonly string[];
  /**
   * `draining` means that the node is finishing its running jobs. `stale` means that the node has sent no heartbeat for
   * longer than the grace period, so other nodes will declare it dead.
   */
  readonly status: 'alive' | 'draining' | 'stale';
  /**
   * The time at which the node was drained with {@link RatchetBuckets.drainNode}. Such a node is alive, but has no
   * buckets. Absent if the node is not drained.
   */
  readonly drainedAt?: Date;
  readonly startedAt: Date;
  readonly heartbeatAt: Date;
  /** The time since the node's last heartbeat, in milliseconds, by the database's clock. */
  readonly heartbeatAgeMs: number;
  /** The number of jobs that the node was running at its last heartbeat. */
  readonly running: number;
  /** The longest time for which the node's event loop was blocked before its last heartbeat, in milliseconds. */
  readonly lagMs: number;
}
