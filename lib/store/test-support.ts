/**
 * The optional part of a store that `manualRatchet` uses to clean up after a test. No other code calls it. Each method is optional too.
 * Without them the tester still runs jobs, but `clear()` can only cancel them, and time travel leaves its traces for the next test.
 *
 * "The future" means later than the store's time without the offset of `travel`, so only time travel can have written it.
 */
import type { ClaimedJob } from './exchange.js';
import type { NodeRef } from './membership.js';
import type { NewSignal } from './step-store.js';

export interface TestSupport {
  /** Creates what the store needs to record outcomes at its present time. It is called before the first claim, and after each `travel`. */
  prepare?(): Promise<unknown>;
  /** Deletes what a test has left, or what all tests have left. Schedules and the settings of limits stay. */
  erase?(traces: Partial<TestTraces> | 'all'): Promise<void>;
  /** Lets a claim that has just ended keep its permits, as `keepPermitsMs` of a settlement does. A second call changes nothing. */
  keepPermits?(job: ClaimedJob, bucketId: string, forMs: number): Promise<void>;
  /** Moves those of the signals that lie in the future to the present. */
  rewindSignals?(signals: readonly SignalRef[]): Promise<void>;
  /**
   * Sets the schedules that a tester's node uses, and counts as its heartbeat. A tester's node is one without a `graceMs`. Returns
   * another live node that has one of these schedules.
   */
  holdSchedules?(
    node: NodeRef,
    ids: readonly string[],
  ): Promise<{ readonly nodeId: string; readonly scheduleId: string } | undefined>;
  /**
   * Undoes time travel for those of the schedules that no live tester holds. It deletes the occurrences and live jobs that were made in
   * the future, corrects `lastAt`, and moves `nextAt` back to the given time. For all of the schedules, it also deletes the live jobs that
   * are among `ownJobIds`. It never deletes a job that a live node runs.
   */
  rewindSchedules?(
    schedules: readonly { readonly id: string; readonly nextAt: Date | undefined }[],
    ownJobIds: readonly string[],
  ): Promise<void>;
}

export interface TestTraces {
  /** These jobs go with their descendants, keys, executions, logs, steps, batches and kept permits. */
  readonly jobIds: readonly string[];
  readonly signals: readonly SignalRef[];
  readonly batchIds: readonly string[];
  /** The counted starts and the holds of these keys go. */
  readonly limitKeys: readonly { readonly limit: string; readonly key: string }[];
}

export type SignalRef = Omit<NewSignal, 'payload'>;
