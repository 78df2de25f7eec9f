/**
 * Declares `ClusterCoordinator`, which carries wakeups and signals between nodes, and the types of those messages.
 * `cluster/cluster-messages.ts` is its main caller. Any message may be lost, so correctness must never depend on one.
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';

/** Optional details of a wakeup. Times are relative, so the clocks of different nodes are never compared. */
export interface WakeupHint {
  /** The number of milliseconds until the job is due. */
  readonly dueInMs?: number;
  /**
   * True if the new job has an earlier position in the queue than jobs that are already claimed. Nodes must then search
   * the lane again from an earlier position.
   */
  readonly behind?: boolean;
  /**
   * A random integer from 0 to 2^31 - 1, from which the nodes compute which node claims first. The ticket is set if the
   * wakeup only announces jobs that were just enqueued and are due, usually only a few. Without a ticket, every node
   * claims at once.
   */
  readonly ticket?: number;
  /**
   * True if a job that the `ticket` announces has limits. The first node then asks for jobs with limits at once, which saves a
   * round trip.
   */
  readonly hasLimits?: boolean;
}

/**
 * Announces that a lane has work, or will have work soon. Several wakeups may be merged into one, which gets the
 * highest priority and the earliest due time. It has `behind` and `hasLimits` if any of the original wakeups had them.
 * It keeps a `ticket` only if all of the original wakeups had one.
 */
export interface Wakeup extends WakeupHint {
  readonly lane: string;
  readonly priority: PriorityRank;
  /** The sender's node id. Two processes can have the same id for a short time. */
  readonly source: string;
}

/**
 * A message about one job. The kinds are:
 * - `cancel`: the job was canceled, so its node should abort the execution.
 * - `awaited`: a caller has been waiting for the job's result for a while.
 * - `ended`: a job that was announced as `awaited` has ended.
 */
export interface ClusterSignal {
  readonly kind: 'cancel' | 'awaited' | 'ended';
  /** The sender's node id, for diagnostics only. */
  readonly source: string;
  readonly jobId: string;
  readonly claimSeq?: string;
}

/**
 * Announces whether a node has free slots in a lane. The nodes use these announcements to decide which node claims
 * first after a wakeup.
 */
export interface Availability {
  /** The sender's node id. */
  readonly source: string;
  readonly lane: string;
  /** Nodes with the same group can run the same jobs of the lane. */
  readonly group: string;
  readonly hasFreeSlots: boolean;
}

/** The connection state of a coordinator. */
export interface CoordinatorHealth {
  /**
   * - `connected`: messages from other processes arrive. For a process that only enqueues, it means that the process
   *   can send messages to the broker.
   * - `connecting`: the first connection has not been established yet.
   * - `down`: the connection is lost, so nodes find new work by polling.
   * - `none`: the coordinator has no connection, or does not report its state.
   */
  readonly state: 'none' | 'connected' | 'connecting' | 'down';
  /** When the current state began. */
  readonly since?: Date;
  /** A human-readable reason why the coordinator is down. */
  readonly detail?: string;
  /**
   * A human-readable name of the broker, such as `Redis at cache:6379`. Absent if the database carries the messages.
   */
  readonly broker?: string;
}

/**
 * Carries wakeups and signals between nodes. These messages are only hints: a lost message delays a job, but never
 * loses it. No method may throw, and correctness must never depend on a message.
 *
 * After a lost message, a node finds a new job with its next poll, and a cancel with its next heartbeat.
 *
 * If the node that was chosen for a new job is slow or gone, another node takes the job. The metric
 * `ratchet_wakeups_taken_over_total` counts that, and rises slowly even in a healthy cluster. If the metric counts a large share
 * of your jobs while nodes have free slots, look for handlers that block the event loop.
 *
 * To write your own coordinator, extend {@link BroadcastCoordinator}, and test it with `describeCoordinatorContract`
 * from `nestjs-ratchet/testing`. If you extend this class directly, implement `announceAvailability` and
 * `registerAvailabilityListener`, and pass on the `ticket` and `hasLimits` of each wakeup. Otherwise every node queries
 * the database after every wakeup.
 */
export abstract class ClusterCoordinator {
  /**
   * Sends a wakeup to the other nodes in the background. Any process may call this method after it has committed new
   * jobs. Must return immediately.
   */
  abstract notifyNewWork(priority: PriorityRank, source: string, lane: string, hint?: WakeupHint): void;
  /**
   * Registers a listener for the wakeups of other processes, and returns a function that removes the listener. The
   * listener never receives this process's own wakeups. Listeners must not throw, but a coordinator has to catch their
   * errors anyway.
   */
  abstract registerWakeupListener(listener: (wakeup: Wakeup) => void): () => void;
  /** Sends a signal about one job to the other nodes in the background. Must return immediately. */
  abstract publish(signal: ClusterSignal): void;
  /** Registers a listener for the signals of other processes. The rules of {@link registerWakeupListener} apply. */
  abstract registerSignalListener(listener: (signal: ClusterSignal) => void): () => void;
  /**
   * Closes everything that the coordinator opened. Must finish in bounded time even if the broker is unreachable, and
   * may be called more than once.
   */
  abstract close(): Promise<void>;

  /**
   * Sends this node's availability to the other nodes in the background. Must return immediately. If a coordinator
   * lacks this method, every node claims after every wakeup.
   */
  announceAvailability?(availability: Availability): void;
  /** Registers a listener for the availability of other nodes. The rules of {@link registerWakeupListener} apply. */
  registerAvailabilityListener?(listener: (availability: Availability) => void): () => void;

  /**
   * Registers a listener that is called after a reconnect, when messages may have been missed. Ratchet then checks the
   * database for new work. A coordinator that cannot detect a reconnect can keep the default, which never calls the
   * listener, because nodes also poll.
   */
  // oxlint-disable-next-line no-unused-vars -- named for those who override it
  registerCatchUpListener(listener: () => void): () => void {
    return () => {};
  }

  /**
   * Returns the current connection state. Must not throw, and must not send a request. While the state is `connected`,
   * idle nodes rely on wakeups and poll only once a minute. So report `connected` only while messages are known to
   * arrive.
   *
   * @defaultValue `none`
   */
  health(): CoordinatorHealth {
    return { state: 'none' };
  }
}

/** A coordinator that sends no messages. Use it with a single node, or when polling is fast enough. */
export class NoCoordinator extends ClusterCoordinator {
  override notifyNewWork(): void {}
  override registerWakeupListener(): () => void {
    return () => {};
  }
  override publish(): void {}
  override registerSignalListener(): () => void {
    return () => {};
  }
  override close(): Promise<void> {
    return Promise.resolve();
  }
}
