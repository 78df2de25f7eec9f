/**
 * Declares the maintenance work that only a specific store needs, such as creating partitions for the coming days. The
 * code in `worker/maintenance/` runs these tasks without knowing what they do. This file also declares `Repair`, which
 * the worker runs to remove the cause of a failed write.
 */
import type { RatchetSnapshot } from '../../events/ratchet-monitor.js';
import type { RetentionRequest, RetentionResult } from './upkeep.js';

/** The periodic maintenance of a store. Each worker gets its own instance. */
export interface StoreUpkeep {
  readonly tasks: readonly UpkeepTask[];
  /** Logs the result of this store's `jobs.retain`, and replaces the engine's default log line. */
  logRetention?(result: RetentionResult, request: RetentionRequest): void;
  /** Returns the store's fields for `RatchetMonitor.snapshot()`. Must not query the database. */
  report?(): Pick<RatchetSnapshot, 'partitions'>;
}

/**
 * A maintenance task that runs at startup and then periodically, on one node at a time. The task must stay correct even
 * if two nodes run it at the same time.
 */
export interface UpkeepTask {
  /**
   * The name of the task's lease, which also appears in the log when the task fails. Nodes of all releases must use the
   * same name.
   */
  readonly name: string;
  /** The interval between two runs. */
  readonly everyMs: number;
  /**
   * How long the node keeps the lease after a successful run, so that other nodes skip their runs. Must be less than
   * `everyMs`.
   */
  readonly keepMs?: number;
  /**
   * Runs the task once. It should stop early when `signal` aborts, which means that the lease is lost or the node is
   * stopping.
   */
  readonly work: (signal: AbortSignal) => Promise<void>;
}

/** Removes the cause of an error, so that the failed request can be sent again. */
export interface Repair {
  /** The name that appears in the log if the repair fails. */
  readonly name: string;
  /**
   * Runs the repair. The worker passes `'minimal'` when a running job has to wait for the repair. The store should then
   * repair only what the failed write needs.
   */
  run(extent?: 'minimal'): Promise<unknown>;
}
