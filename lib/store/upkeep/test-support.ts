/** Declares the part of a store that `manualRatchet` uses to clean up after a test. No other code calls it. */
import type { ClaimedJob } from '../queue/exchange.js';
import type { NodeRef } from '../nodes/membership.js';
import type { NewSignal } from '../steps/step-store.js';

/**
 * Lets the tester of `manualRatchet` clean up after a test.
 *
 * In these methods, "the future" means later than the store's time without the offset of `travel`. Only time travel can
 * write such times.
 */
export interface TestSupport {
  /**
   * Creates whatever the store needs to record outcomes at its current time. The tester calls this method before the
   * first claim, and after each `travel`.
   */
  prepare?(): Promise<unknown>;
  /**
   * Deletes the data that one test has left behind, or with `'all'`, the data of all tests. Schedules and the settings
   * of limits are kept.
   */
  erase(traces: Partial<TestTraces> | 'all'): Promise<void>;
  /**
   * Keeps a job counted against its limits for another `forMs` after its execution has ended. This has the same effect
   * as `keepPermitsMs` in a settlement. A second call changes nothing.
   */
  keepPermits(job: ClaimedJob, bucketId: string, forMs: number): Promise<void>;
  /** Resets the send time of the given signals to the present, if a test sent them after moving the clock forward. */
  rewindSignals(signals: readonly SignalRef[]): Promise<void>;
  /**
   * Marks schedules as in use by a `manualRatchet` tester. The call also counts as a heartbeat of the tester's node. If
   * another live node has one of these schedules, that node is returned.
   *
   * The store can tell a tester's node from a real node, because a tester registers without `graceMs`.
   */
  holdSchedules(
    node: NodeRef,
    ids: readonly string[],
  ): Promise<{ readonly nodeId: string; readonly scheduleId: string } | undefined>;
  /**
   * Restores the given schedules after a test has moved the clock forward. This deletes their occurrences and live jobs
   * with a future creation time, corrects `lastAt`, and resets `nextAt` to the given time. A schedule is skipped if a
   * running test has marked it as in use with `holdSchedules`.
   *
   * The live jobs in `ownJobIds` are deleted even for skipped schedules. A job that a live node is running is never
   * deleted.
   */
  rewindSchedules(
    schedules: readonly { readonly id: string; readonly nextAt: Date | undefined }[],
    ownJobIds: readonly string[],
  ): Promise<void>;
}

/** Lists the data that a test has created, so that the store can delete it. */
export interface TestTraces {
  /**
   * The jobs to delete. Their descendants, keys, executions, logs, steps and batches are deleted too, as are any limit
   * permits that they still hold.
   */
  readonly jobIds: readonly string[];
  readonly signals: readonly SignalRef[];
  readonly inboxes: readonly string[];
  readonly batchIds: readonly string[];
  /**
   * The keys of limits to reset. The store forgets the job starts that count against each key's rate limit, and any
   * hold on the key.
   */
  readonly limitKeys: readonly { readonly limit: string; readonly key: string }[];
}

export type SignalRef = Omit<NewSignal, 'payload'>;
