/** Work that only one kind of store needs, such as making room for the coming days. The nodes run it without knowing what it does. */
import type { RatchetSnapshot } from '../events/ratchet-monitor.js';
import type { RetentionRequest, RetentionResult } from './upkeep.js';

/** Each worker has its own. */
export interface StoreUpkeep {
  readonly tasks: readonly UpkeepTask[];
  /** Logs what `jobs.retain` of the same store has returned, in place of the engine's line. */
  logRetention?(result: RetentionResult, request: RetentionRequest): void;
  /** Returns the store's fields of `RatchetMonitor.snapshot()`, without asking the database. */
  report?(): Pick<RatchetSnapshot, 'partitions'>;
}

/** One node of the cluster runs it at a time, at start and then periodically. It must stay correct if two nodes run it at once. */
export interface UpkeepTask {
  /** Names its lease and its faults. Nodes of all versions must use the same name. */
  readonly name: string;
  readonly everyMs: number;
  /** The lease is kept for so long after a successful round, so that other nodes skip theirs. It must be less than `everyMs`. */
  readonly keepMs?: number;
  /** Ends early when the signal aborts, which means that the lease is lost or the node stops. */
  readonly work: (signal: AbortSignal) => Promise<void>;
}

/** Removes the cause of a fault, so that the failed request can be sent again. */
export interface Repair {
  /** Names the repair in the log if it fails. */
  readonly name: string;
  /** With `minimal`, a handler is waiting, so the store does only what the failed write needs. */
  run(extent?: 'minimal'): Promise<unknown>;
}
