/** Declares the optional part of a store that `manualRatchet` uses to clean up after a test. No other code calls it. */
import type { ClaimedJob } from './exchange.js';
import type { NodeRef } from './membership.js';
import type { NewSignal } from './step-store.js';

/**
 * Lets the tester of `manualRatchet` clean up after a test. Every method is optional. Without them the tester still
 * runs jobs, but `clear()` can only cancel jobs, and data written during time travel remains for the next test.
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
  erase?(traces: Partial<TestTraces> | 'all'): Promise<void>;
  /**
   * Lets a claim that has just ended keep its permits for `forMs`, like `keepPermitsMs` in a settlement. A second call
   * changes nothing.
   */
  keepPermits?(job: ClaimedJob, bucketId: string, forMs: number): Promise<void>;
  /** Changes the send time of the given signals to the present, if time travel has put it in the future. */
  rewindSignals?(signals: readonly SignalRef[]): Promise<void>;
  /**
   * Registers the schedules that a `manualRatchet` tester uses, and counts as a heartbeat of the tester's node. The
   * store can recognize such a node because it registered without `graceMs`. Returns another live node that has one of
   * these schedules, if there is one.
   */
  holdSchedules?(
    node: NodeRef,
    ids: readonly string[],
  ): Promise<{ readonly nodeId: string; readonly scheduleId: string } | undefined>;
  /**
   * Reverts the effects of time travel on the given schedules. It deletes the occurrences and live jobs that were
   * created in the future, corrects `lastAt`, and resets `nextAt` to the given time. Schedules that a live tester has
   * registered with `holdSchedules` are not reverted.
   *
   * For all given schedules, it also deletes the live jobs listed in `ownJobIds`. It never deletes a job that a live
   * node is running.
   */
  rewindSchedules?(
    schedules: readonly { readonly id: string; readonly nextAt: Date | undefined }[],
    ownJobIds: readonly string[],
  ): Promise<void>;
}

/** Lists the data that a test has created, so that the store can delete it. */
export interface TestTraces {
  /** The jobs to delete, together with their descendants, keys, executions, logs, steps, batches and kept permits. */
  readonly jobIds: readonly string[];
  readonly signals: readonly SignalRef[];
  readonly batchIds: readonly string[];
  /** The limit keys whose counted starts and holds must be deleted. */
  readonly limitKeys: readonly { readonly limit: string; readonly key: string }[];
}

export type SignalRef = Omit<NewSignal, 'payload'>;
