/**
 * Declares the node stats, such as event loop lag and hung handlers, which only the node itself knows. `worker/node/`
 * sends them with each heartbeat, so that `explain` and `diagnose` can use them in any process.
 */
import type { EncryptionStatus } from '../../events/encryption-status.js';
import type { LaneBlockedEvent } from '../../events/ratchet-event-map.js';
import type { HungHandlers, StuckJob } from '../../events/ratchet-monitor.js';

/**
 * The stats that a node sends with each heartbeat. Nodes of other releases read and write this format, so new fields
 * must be optional.
 */
export interface NodeVitals {
  /** The node's wall clock, in milliseconds since 1970. */
  readonly clockMs: number;
  /**
   * How long each prefetched job has been running, keyed by `id/claimSeq`. The database has no start time for these
   * jobs, because they were claimed before a slot was free.
   */
  readonly runningMs: Readonly<Record<string, number>>;
  /** The jobs that have a slot, but whose handlers are waiting for a transaction. Each entry is `id/claimSeq`. */
  readonly awaitingTransaction?: readonly string[] | undefined;
  /** The node's handlers that have the option `chunk`. Their jobs count as running while their chunks are gathered. */
  readonly chunks?:
    | readonly { readonly name: string; readonly size: number; readonly waitMs: number }[]
    | undefined;
  /** The lane of each running call of those handlers. A call uses one slot, however many jobs it has. */
  readonly chunkCalls?: readonly string[] | undefined;
  /**
   * The handlers that are still running although their `ctx.signal` was aborted, however recently. They still occupy
   * slots, which the database does not show.
   */
  readonly aborted: readonly HungHandlers[];
  /** The handlers that have ignored their aborted signal for long enough to be reported as hung. */
  readonly hung: readonly HungHandlers[];
  /** Some of the running jobs that may hang. */
  readonly stuck?: readonly StuckJob[] | undefined;
  /** The lanes that have due jobs, but whose slots have all been occupied for a long time. */
  readonly blocked: readonly LaneBlockedEvent[];
  /** The longest time for which the event loop was blocked within the last minute. */
  readonly lagMs: number;
  /** The names of the operations that are currently failing and being retried. */
  readonly faults: readonly string[];
  /** The reason why the transactions of handlers and steps cannot begin or commit. */
  readonly transactionFault?: string | undefined;
  /** Absent if the node lacks the option `encryption`. */
  readonly encryption?: EncryptionStatus | undefined;
  /** How long the node has been waiting for its app to boot. Only set if the boot is slow. */
  readonly bootingMs?: number | undefined;
  /** The reason why the node's coordinator is down. */
  readonly coordinatorFault?: string | undefined;
  /** The broker that carries the node's wakeups. Absent if the database carries them. */
  readonly broker?: string | undefined;
  /** True if the node reaches the database through a connection pooler. */
  readonly pooled?: boolean | undefined;
  /** The load of the node's connection pool. Only set if callers have been waiting for connections continuously. */
  readonly exhaustedPool?: PoolLoad | undefined;
  /** The number of transactional handlers that the pool allows to run at the same time, and the size of the pool. */
  readonly transactional?: { readonly atOnce: number; readonly poolSize: number } | undefined;
  /** True if SIGTERM would end the process without draining its jobs. */
  readonly diesOnSignal: boolean;
}

export interface PoolLoad {
  readonly size: number;
  /** The number of callers that are waiting for a connection. */
  readonly waiting: number;
}
