/**
 * Declares the optional part of a store for step records, waits, signals and batches. `worker/steps/` writes the
 * records and waits, and `client/` sends signals and batches. Every write of a worker counts only while the job's claim
 * is held.
 */
import type { BatchCounts, BatchProgress } from '../jobs/batches.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { StepInfo, StepKind, StepState } from '../jobs/steps.js';
import type { ClaimRef } from './exchange.js';

/** The names of Ratchet's internal records that a store itself writes or reads. */
export const NOTES = {
  /**
   * Records that the undo has started, with the value `{ canceled: true }` or `{ error }`. The write that starts the
   * undo also stores this record.
   */
  undo: '@undo',
  /** Records that the undo is complete. */
  undone: '@undone',
  /**
   * Records that the job was redriven from the dead letter. The redrive writes this record, and the next execution
   * deletes it.
   */
  redriven: '@redriven',
} as const;

/** Passing this step name to {@link StepStore.noteWithin} makes the commit of the app's transaction fail. */
export const STOPPED = '@stopped';

/** The name prefix of the internal waits in which a failed step waits for its next attempt. */
export const RETRY_WAIT = '@retry ';

/** The name of the internal signal for the end of a batch. The signal's key is the batch id. */
export const BATCH_END = '@batch';

/**
 * The stored state of one step or wait of a job. Once `state` is no longer `open`, only a write with a higher `tries`
 * changes the record.
 */
export interface StepRecord {
  readonly name: string;
  /**
   * A sequence number that increases in the order in which records begin. A step gets a new number when it fails
   * permanently. Records that the store itself writes have the number 0.
   */
  readonly no: number;
  readonly kind: StepKind;
  readonly state: StepState;
  /** The result as JSON text. */
  readonly value?: string | undefined;
  readonly error?: string | undefined;
  /**
   * The number of attempts that ended without a result. `failures` counts those attempts that were real failures, and
   * not outages of a service.
   */
  readonly tries: number;
  readonly failures: number;
  /** True if the step has a compensation. */
  readonly compensates: boolean;
  /**
   * The position of this result or failure in the order in which the handler received them. Records from older releases
   * have no position.
   */
  readonly answerNo?: number | undefined;
  /**
   * True if the step ran inside a transaction of the app. The record then counts only if that transaction was
   * committed, together with the write of {@link StepStore.noteWithin}.
   */
  readonly needsCommit?: boolean | undefined;
  /** True if the step may have changed rows in the app's transaction. */
  readonly wroteRows?: boolean | undefined;
  /**
   * When the record ended, in a time unit that the store chooses. The store sets this field when it loads the record.
   */
  readonly endedAt?: number | undefined;
  /**
   * True if the record has `needsCommit`, but the commit has not happened. The store sets this field when it loads the
   * record.
   */
  readonly isRolledBack?: boolean | undefined;
  /**
   * The size of a large result that was left out of `value`. The engine fetches such a result with
   * {@link StepStore.loadResults}.
   */
  readonly unloadedBytes?: number | undefined;
  /** How long the step ran. The engine sets this field when it writes the record. */
  readonly tookMs?: number | undefined;
}

/** One page of a job's records, sorted by name. */
export interface RecordPage {
  readonly records: readonly StepRecord[];
  /** The value to pass as `after` for the next page. Undefined on the last page. */
  readonly next: string | undefined;
}

/** One event that can end an open wait: a signal with a key, a time, or the end of a batch. */
export interface WaitBranch {
  readonly step: string;
  readonly branch: string;
  readonly signal?: string;
  readonly key?: string;
  /** Signals also count if they were sent up to this many milliseconds before the job was enqueued. */
  readonly sinceMs?: number;
  /** The length of the timer, counted from the first time that the timer is written to the store. */
  readonly delayMs?: number;
  readonly until?: Date;
}

/**
 * One atomic write of a job's records and waits, which applies only while the claim is held. The write may be repeated.
 * It also adds `STEPS_MARK` to the job's stored version, so that nodes without support for steps do not claim the job.
 */
export interface StepWrite extends ClaimRef {
  readonly records: readonly StepRecord[];
  readonly waits?: readonly WaitBranch[];
  /**
   * The names of the step and wait records to delete, together with the signals and timers that they wait for. None of
   * these names appears in `records`.
   */
  readonly forget?: readonly string[];
  /**
   * The names of open waits that must stop waiting for their signals and timers. Their records are kept for display.
   */
  readonly unawait?: readonly string[];
  /**
   * Sets whether a cancel or a permanent failure must be followed by an undo. If absent, the setting stays unchanged.
   * This field never stops an undo that has already started.
   */
  readonly undo?: 'owed' | 'none' | undefined;
  /** True if the job has made progress, so the store resets its counts of failures and crashes. */
  readonly advances?: boolean;
  /** The names of recorded steps that have been given a compensation since they were recorded. */
  readonly compensable?: readonly string[];
  /**
   * If true, the store permanently marks the job's version with `HASHED_KEYS_MARK` instead of `STEPS_MARK`. Nodes
   * without support for hashed idempotency keys then do not claim the job.
   */
  readonly hashesKeys?: boolean;
}

/** A request to check the open waits of one job. */
export interface WaitCheck extends ClaimRef {
  /**
   * The store reads one signal for each {@link WaitBranch} that waits for a signal, plus this many extra signals for
   * each signal name and key. If `undefined`, no signals are read.
   */
  readonly signalsAhead: number | undefined;
}

/** A point in time by the store's clock. `rank` orders events that have the same time. */
export interface Moment {
  readonly at: number;
  readonly rank: number;
}

/**
 * The state of one branch of an open wait. A branch is one event that can end the wait: a signal, a timer or the end of
 * a batch.
 */
export interface OpenBranch {
  readonly step: string;
  readonly branch: string;
  /** When the branch's timer expired or its batch ended. Absent if neither has happened. */
  readonly came?: Moment | undefined;
  /** The milliseconds until the branch's timer expires. Only set while the timer is running. */
  readonly dueInMs?: number | undefined;
  /**
   * Identifies the signals that this branch waits for, if any. Branches that wait for the same signals have the same
   * value.
   */
  readonly source?: string | undefined;
}

export interface SentSignal extends Moment {
  /** A reference by which {@link StepStore.endWaits} finds the signal. */
  readonly ref: string;
  /** Repeats of the same signal have the same identity, and a job receives only one of them. */
  readonly identity: string;
}

/** The signals with one name and key that the job has not received yet, earliest first. */
export interface SourceSignals {
  readonly signals: readonly SentSignal[];
  /** True if there may be later signals with this name and key that were not read. */
  readonly isCut: boolean;
}

export interface OpenWaitsState {
  readonly branches: readonly OpenBranch[];
  /** The available signals, keyed by {@link OpenBranch.source}. A source without signals is left out. */
  readonly sources: ReadonlyMap<string, SourceSignals>;
}

/** Ends the open wait named `step`. `branch` names the signal, timer or batch that ends it. */
export interface WaitEnding {
  readonly step: string;
  readonly branch: string;
  readonly signalRef?: string | undefined;
  readonly answerNo?: number | undefined;
}

export interface WaitEndings extends ClaimRef {
  readonly endings: readonly WaitEnding[];
}

/** The jobs for which a request was not carried out. The request succeeded for every job that is in neither list. */
export interface Unserved {
  /** The ids of the jobs whose claim is no longer held. */
  readonly lost: readonly string[];
  /** The ids of the jobs that another session had locked. The engine sends the request for these jobs again. */
  readonly skipped: readonly string[];
}

export interface NewSignal {
  readonly name: string;
  readonly key: string;
  readonly id: string;
  /** The payload as JSON text. */
  readonly payload: string;
}

/** The result of {@link StepStore.wake}. */
export interface Woken {
  /**
   * The lanes and priorities in which jobs became due. `behind` is true if the jobs sort before other jobs that were
   * already due.
   */
  readonly streams: readonly {
    readonly lane: string;
    readonly priority: PriorityRank;
    readonly behind: boolean;
  }[];
  /**
   * When to call `wake` again. `now` means that one call could not wake all jobs, and `soon` means that another session
   * had locked a job.
   */
  readonly again: 'now' | 'soon' | undefined;
}

export interface NewBatch {
  readonly id: string;
  readonly name: string;
  readonly parentId: string | undefined;
  /** The number of jobs that may fail or be canceled before the batch fails. Undefined allows any number. */
  readonly maxFailures: number | undefined;
  /** If true, the remaining jobs are canceled as soon as `maxFailures` is exceeded. */
  readonly failsFast: boolean;
}

export interface BatchState extends Omit<BatchProgress, keyof BatchCounts | 'live'> {
  /** The number of jobs that have been enqueued in the batch. */
  readonly sent: number;
  /** The final counts. Undefined until the batch has ended. */
  readonly counts: BatchCounts | undefined;
}

export interface CheckedBatches {
  /** The ids of the batches that this check has ended. The jobs that wait for these batches must be woken. */
  readonly ended: readonly string[];
  /** The ids of the batches whose live jobs must be canceled. */
  readonly stopping: readonly string[];
  /** The id of the last batch that was checked, if more batches may follow. */
  readonly next: string | undefined;
}

/**
 * Stores step records, waits, signals and batches.
 *
 * A job must never keep waiting for something that has already happened, so the order of calls matters. The worker
 * writes a wait, then checks it, and only then suspends the job. A sender commits a signal, and then calls `wake`. If
 * `wake` finds the job still running, it flags the job, and recording the outcome then makes the job due immediately.
 */
export abstract class StepStore<Tx = unknown> {
  /**
   * Returns the records of the jobs whose claims are still held, keyed by job id. The read must be a separate statement
   * that runs after the claim. For a job with many or large records, the store returns `'large'`, and the engine calls
   * {@link StepStore.loadPage} instead.
   */
  abstract load(claims: readonly ClaimRef[]): Promise<ReadonlyMap<string, readonly StepRecord[] | 'large'>>;
  /**
   * Returns one page of a job's records without large results, or `undefined` if the claim is lost. Must not delay the
   * outcomes of other jobs.
   */
  abstract loadPage(claim: ClaimRef, after: string | undefined): Promise<RecordPage | undefined>;
  /**
   * Returns the results of the named records that have succeeded, or `undefined` if the claim is lost. Must not delay
   * the outcomes of other jobs.
   */
  abstract loadResults(
    claim: ClaimRef,
    names: readonly string[],
  ): Promise<ReadonlyMap<string, string | undefined> | undefined>;
  /** Rejects if the store cannot store this step name. */
  abstract requireStorable(jobName: string, step: string): Promise<void>;
  /**
   * Writes records and waits. Each job appears at most once in `writes`. The store must preserve the JSON values
   * exactly.
   */
  abstract write(writes: readonly StepWrite[]): Promise<Unserved>;
  /**
   * Writes records as the last statement of a transaction of the app. Returns `false` if the claim is no longer held.
   */
  abstract writeWithin(transaction: Tx, write: StepWrite): Promise<boolean>;
  /**
   * Called after the transaction of a {@link StepStore.writeWithin} has committed, so that the store can check after a
   * failover that the records still exist.
   */
  noteCommitted?(write: StepWrite): void;
  /**
   * Checks whether a transaction of the app may write. Rejects if an earlier statement of the transaction has failed.
   */
  abstract isWritable(transaction: Tx): Promise<boolean>;
  /**
   * Records, inside the app's transaction, that the step runs in that transaction. The call may be repeated, and must
   * not lock anything that other sessions need. Returns a counter of the transaction's writes, which this call itself
   * raises by one, or `undefined` if the store cannot count writes.
   */
  abstract noteWithin(transaction: Tx, claim: ClaimRef, step: string): Promise<number | undefined>;
  /**
   * Returns the signals and timers that have arrived for the open waits, keyed by job id. Jobs whose claims are lost
   * are left out. This method changes nothing.
   */
  abstract checkWaits(checks: readonly WaitCheck[]): Promise<ReadonlyMap<string, OpenWaitsState>>;
  /**
   * Ends waits by recording `{ key, value }` for each, and returns the recorded values keyed by job id and wait name. A
   * wait whose signal no longer exists stays open. Each job appears at most once in `jobs`, and the call may be
   * repeated.
   */
  abstract endWaits(
    jobs: readonly WaitEndings[],
  ): Promise<Unserved & { readonly values: ReadonlyMap<string, ReadonlyMap<string, string>> }>;
  /**
   * Lists the steps of a live or ended job for display, in the order in which they began. With `results`, only that
   * many of the last steps need to include their result.
   */
  abstract steps(jobId: string, results?: number): Promise<readonly StepInfo[]>;

  /**
   * Inserts a signal without waking any job. The engine calls {@link StepStore.wake} after the commit, or else in a
   * periodic sweep.
   */
  abstract signal(signal: NewSignal, transaction?: Tx): Promise<void>;
  /**
   * Wakes each waiting job whose signal has arrived or whose batch has ended, by making the job due. Only events that
   * are committed and not yet processed count. Must not wait for locks.
   */
  abstract wake(): Promise<Woken>;
  /** Returns `true` if a job is currently waiting for this signal. */
  abstract isAwaited(signal: Pick<NewSignal, 'name' | 'key'>): Promise<boolean>;
  /** Returns `true` if any job is at a wait, or any batch is open. */
  abstract isInUse(): Promise<boolean>;

  /**
   * Creates the batch unless it exists, and returns its state. The batch's jobs are inserted separately, by
   * `JobRecords.insert` with `NewJob.batch`.
   */
  abstract openBatch(batch: NewBatch, transaction?: Tx): Promise<BatchState>;
  /**
   * Closes a batch to new jobs. With `stopped`, the batch also fails, and its live jobs must be canceled. Does nothing
   * if the batch has ended.
   */
  abstract closeBatch(id: string, how: 'sent' | 'stopped', transaction?: Tx): Promise<void>;
  /**
   * Ends the batches that are closed and have no live job, and stops the batches with too many failures. Checks either
   * the batches in `ids`, or one page of all open batches.
   */
  abstract checkBatches(
    which: { readonly ids: readonly string[] } | { readonly after: string | undefined },
  ): Promise<CheckedBatches>;
  abstract batch(id: string): Promise<BatchState | undefined>;
  abstract batchProgress(id: string): Promise<BatchProgress | undefined>;
}
