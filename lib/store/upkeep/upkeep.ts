/**
 * Declares the requests and replies for a worker's periodic checks. The checks delete expired data (`JobRecords`) and
 * find lanes that no node serves. They also open a fallback bucket if no other bucket would claim certain due jobs
 * (`NodeRegistry`).
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { BucketRef, NodeRef } from '../nodes/membership.js';

/** A lane that has due jobs, but that no running node serves. */
export interface UnservedLane {
  readonly lane: string;
  /** The number of due jobs in the lane. A store may stop counting once it has reached 1,000. */
  readonly due: number;
  /** How long the oldest job has been due. */
  readonly oldestMs: number;
  /** Up to 10 names of the due jobs. */
  readonly names: readonly string[];
}

/**
 * Says how long a store keeps the history, executions and dead letters. Durations are in milliseconds.
 *
 * The store also keeps each expired job that has a `need` (see `KeptFacts`), with its payload, logs and steps. The age of
 * signals counts back from the enqueue of the oldest live or failed job, which may wait for any signal.
 */
export interface RetentionRequest {
  readonly historyMs: number;
  /**
   * The maximum size of the history in bytes, including indexes but excluding payloads that are stored in a separate
   * table. Above this size, the oldest days are deleted regardless of their age, but never the current day. By default
   * there is no maximum.
   */
  readonly historyBytes?: number;
  readonly executionMs: number;
  readonly deadLetterMs: number;
}

export interface RetentionReport {
  readonly partitionsDropped: readonly string[];
  /** The dropped partitions that had not expired yet, but were dropped because the history exceeded `historyBytes`. */
  readonly droppedForSize: readonly string[];
  readonly deadLettersDeleted: number;
  readonly payloadsDeleted: number;
  readonly idempotencyKeysDeleted: number;
  /** The SQL statements that the database role is not allowed to run, and that an operator should run instead. */
  readonly refused: readonly string[];
  /**
   * The parts of the cleanup that failed, and that the next run tries again. All other parts were completed. Absent if
   * nothing failed.
   */
  readonly failed?: readonly { readonly what: string; readonly error: unknown }[];
}

/** The fields of the retention report that every store must return. */
export type RetentionResult = Pick<
  RetentionReport,
  'deadLettersDeleted' | 'payloadsDeleted' | 'idempotencyKeysDeleted' | 'failed'
>;

/** The handlers of a node, which decide which jobs it can run. */
interface Runnable {
  readonly handlers: readonly { readonly name: string; readonly version: number }[];
}

/** Asks for lanes and priorities that have due jobs, but that no bucket serves. */
export interface StarvingRequest extends Runnable {
  readonly node: NodeRef;
  /** Only jobs that have been due for longer than this are counted, by the database's clock. */
  readonly afterMs: number;
  /** The ids of the fallback buckets that the requesting node already knows it owns. */
  readonly known: readonly string[];
}

/** Due jobs of one lane and priority that no bucket serves, and that the requesting node could run. */
export interface StarvingStream {
  readonly lane: string;
  readonly priority: PriorityRank;
  /**
   * The number of jobs that have been due for longer than the request's `afterMs`. A store may stop counting once it
   * has reached 1,000.
   */
  readonly due: number;
  /** How long the oldest job has been due. */
  readonly oldestMs: number;
  /** Up to 10 names of the due jobs. */
  readonly names: readonly string[];
}

export interface StarvingAnswer {
  readonly streams: readonly StarvingStream[];
  /** The lanes in which live nodes serve at least one priority. */
  readonly served: readonly string[];
}

export interface FallbackRequest {
  readonly node: NodeRef;
  readonly lane: string;
  /**
   * The ids of the fallback buckets that the node knows it owns. The node may own one more, if the reply that reported
   * its creation was lost. If that bucket is in the requested lane, the store returns it again.
   */
  readonly known: readonly string[];
}

export interface FallbackNeedRequest extends Runnable {
  readonly bucket: BucketRef;
}

/**
 * Says whether a fallback bucket is still needed:
 * - `starving`: the node can run pending jobs that no other bucket serves.
 * - `served`: the node can run pending jobs, but standard buckets serve all of them again.
 * - `idle`: no job that the node can run is pending.
 */
export type FallbackNeed = 'starving' | 'served' | 'idle';
