/**
 * Declares the part of a store that saves step results, signals, batches of child jobs, and what each job is
 * waiting for. The code in `worker/steps/` saves the steps, and `client/` sends signals and batches. A worker's write
 * takes effect only while the worker still holds its claim on the job.
 */
import type { ResolvedBackoff } from '../../jobs/definition/backoff.js';
import type { BatchCounts, BatchProgress } from '../../jobs/definition/batches.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { StepInfo, StepKind, StepState } from '../../jobs/definition/steps.js';
import type { Chain } from '../../jobs/values/job-extras.js';
import type { ClaimRef } from '../queue/claim-ref.js';
import type { StreamEntry } from '../streams/stream-entry.js';
import type { InboxChange, InboxesToCheck, InboxSignal, UnheldInbox } from './inbox.js';

/** The names of internal entries that are saved among a job's steps. A store writes or reads these entries itself. */
export const NOTES = {
  /**
   * Notes that the job has started to run its compensations. The value gives the cause: `{ canceled: true }` or
   * `{ error }`. The store saves this entry in the same write that starts the compensations.
   */
  undo: '@undo',
  /** Notes that all compensations of a failed job have run, so that a redrive starts over. */
  undone: '@undone',
  /**
   * Notes that all compensations of a canceled job have run. The job can still reach the dead letter, if its node crashes before
   * the outcome is recorded. A redrive must then end the job as canceled, so this note does not let the job start over.
   */
  undoneForCancel: '@undone for cancel',
  /**
   * Records that the job was redriven from the dead letter. The redrive writes this record, and the next execution
   * deletes it.
   */
  redriven: '@redriven',
  /** Lists the failed steps whose errors the handler did not catch. Only the worker writes this entry. */
  escaped: '@escaped',
} as const;

/** {@link StepStore.load} returns the records of a job only if their values have at most this size together. */
export const MAX_SMALL_JOB_BYTES = 64_000;

/** Passing this step name to {@link StepStore.noteWithin} makes the commit of the app's transaction fail. */
export const STOPPED = '@stopped';

/**
 * When a failed step waits for its next attempt, that delay is stored as a wait. The name of such a wait starts with
 * this prefix.
 */
export const RETRY_WAIT = '@retry ';

/** While an attempt of a step runs for more than a moment, the job has an open note with this prefix and the step's name. */
export const RUNNING = '@running ';

/** A note with this prefix and a claim number says that a step of that execution has ignored its timeout, and may still run. */
export const ABANDONED = '@abandoned ';

/** The note which says that the handler of a job with `atMostOnce` has been started. */
export const STARTED = '@started';

/** A step with `atMostOnce` has a note with this prefix and its name. So has a batch whose jobs do such work, at any depth. */
export const ONCE = '@once ';

/** The notes that list a handler's calls to Ratchet outside its steps have this prefix, and then a number. */
export const ENQUEUED = '@enqueued ';

/** The notes that identify the payloads of a `ctx.all` have this prefix, and then an index and the name of that call. */
export const SENT = '@sent ';

/** The record with the result of a `ctx.call` has this prefix, and then the id of the call's batch. */
export const CALL_RESULT = '@result ';

/** The note that lists the former names of a renamed step has this prefix, and then the step's new name. */
export const FORMERLY = '@formerly ';

/** The name of the note that stores what a job must remember across redrives. */
export const ROUND = '@round';

/** The name of the internal signal for the end of a batch. The signal's key is the batch id. */
export const BATCH_END = '@batch';

/**
 * The stored state of one step or wait of a job. Once `state` is no longer `open`, only a write with a higher `tries`
 * changes the record.
 */
export interface StepRecord {
  readonly name: string;
  /**
   * A sequence number that gives the order in which the job's steps and waits began. A step gets a new number when it
   * fails permanently. Internal entries that the store writes itself have the number 0. The records that a fork has copied
   * have negative numbers.
   */
  readonly no: number;
  readonly kind: StepKind;
  readonly state: StepState;
  /** The result as JSON text. */
  readonly value?: string | undefined;
  readonly error?: string | undefined;
  /**
   * The number of attempts of this step that did not succeed. The field `failures` is the same count without the
   * attempts that failed because a service was down.
   */
  readonly tries: number;
  readonly failures: number;
  /** True if the step has a compensation. */
  readonly compensates: boolean;
  /**
   * Numbers the results and errors of a job's steps, in the order in which the handler received them. Absent if an
   * older release saved the step.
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
  /** True if encryption covers `value` even in a job with `encrypted: false`. A store ignores this field. */
  readonly isSecret?: boolean | undefined;
}

/**
 * Identifies the answered records of a job up to `lastAnswerNo`. A record is answered if it has ended, has an `answerNo`
 * and is not rolled back. `digest` must change if such a record is added, deleted or changed in any way, also if the
 * database loses a commit and the step then gets another result.
 */
export interface RecordsFingerprint {
  readonly lastAnswerNo: number;
  readonly digest: string;
}

/** One page of a job's records, sorted by name. */
export interface RecordPage {
  readonly records: readonly StepRecord[];
  /** The fingerprint of all answered records of the job. The engine reads it from the first page, and caches nothing without it. */
  readonly fingerprint?: RecordsFingerprint | undefined;
  /** True if the given fingerprint still matches. The records that it identifies are then left out. */
  readonly omitsKnown?: boolean | undefined;
  /** The value to pass as `after` for the next page. Undefined on the last page. */
  readonly next: string | undefined;
}

/** The data that a fork copies from the original job, besides the result of `JobRecords.get`. */
export interface ForkSource {
  /** All records of the job. Only those for which `isReadForFork` is true need their value. */
  readonly records: readonly StepRecord[];
  /** The options of the job's enqueue that `get` does not return. */
  readonly backoff?: ResolvedBackoff | undefined;
  readonly timeoutMs?: number | undefined;
  readonly limitKey?: string | undefined;
}

/**
 * The records with which a fork starts. The store writes them in the commit of the job, and adds `STEPS_MARK` to the job's
 * version. Every signal that the original has received also counts as received by the fork.
 */
export interface CopiedSteps {
  readonly originalId: string;
  /**
   * The ended records to copy. A copy keeps the stored value and the times, and has no compensation. If the original no
   * longer has one of these records with this number, the insert must fail with `originalChanged`.
   */
  readonly records: readonly Pick<StepRecord, 'name' | 'no'>[];
  /** This is subtracted from the number of each copied record. */
  readonly noShift: number;
  /** Further records, which are written as they are. */
  readonly added: readonly StepRecord[];
  /** The entries with which the fork's stream starts. */
  readonly stream?: readonly StreamEntry[] | undefined;
}

/** No tenant can have this name, so a signal of this sender reaches no `perTenant` wait. A store need not index it. */
export const OPERATOR = '\u001foperator';

/**
 * The tenant of a signal or of a wait. A signal reaches each wait with its name and key, unless the two have different
 * tenants and at least one of the two is `perTenant`. Only signals that reach the wait count as repeats of each other.
 */
export interface SignalScope {
  /** The tenant that has sent the signal, or the tenant of the waiting job. */
  readonly tenant?: string | undefined;
  readonly perTenant?: boolean | undefined;
}

/**
 * One event that a suspended job is waiting for: a signal with a key, a point in time, or the end of a batch of child
 * jobs.
 */
export interface WaitBranch extends SignalScope {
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
 * One atomic change to the saved steps and waits of a job. It applies only while the node still holds its claim, and is
 * safe to repeat. It also adds `STEPS_MARK` to the job's stored version, so that nodes without support for steps do not
 * claim the job.
 */
export interface StepWrite extends ClaimRef {
  readonly records: readonly StepRecord[];
  /** A branch that is already stored only takes over `tenant` and `perTenant`. */
  readonly waits?: readonly WaitBranch[];
  /**
   * The names of the step and wait records to delete, together with the signals and timers that they wait for. None of
   * these names appears in `records`.
   */
  readonly forget?: readonly string[];
  /**
   * The names of the waits whose signals and timers must no longer wake the job. The waits stay stored, so that they
   * can still be displayed.
   */
  readonly unawait?: readonly string[];
  /**
   * Sets whether the job must run its compensations if it is canceled or fails permanently. If absent, the setting
   * stays unchanged. This field never stops compensations that have already started.
   */
  readonly undo?: 'owed' | 'none' | undefined;
  /** True if the job has made progress, so the store resets its counts of failures and crashes. */
  readonly advances?: boolean;
  /** The names of steps that were saved without a compensation, but for which the handler now provides one. */
  readonly compensable?: readonly string[];
}

/** Asks whether any signal, timer or batch that one job is waiting for is ready. */
export interface WaitCheck extends ClaimRef {
  /**
   * The number of extra signals to read for each signal name and key. The store first reads one signal for each
   * {@link WaitBranch} that needs one, and then this many more. If `undefined`, no signals are read at all.
   */
  readonly signalsAhead: number | undefined;
  /**
   * The inbox of the job's business key. Each branch for a signal is then listed twice: the second time with the `source`
   * `IN_INBOX` plus the signal's name, which has the inbox's unread signals of that name.
   */
  readonly inbox?: string | undefined;
  /**
   * Set for a successor (see `Settlement.successor`). Signals then count from the start of the chain instead of the job's
   * enqueue, and the job does not get those that an earlier job of the chain has received.
   */
  readonly chain?: Chain | undefined;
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

/**
 * Tells the store to mark the wait named `step` as finished. `branch` says what the job received: which signal, timer
 * or batch.
 */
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

export interface NewSignal extends SignalScope {
  readonly name: string;
  readonly key: string;
  readonly id: string;
  /** The payload as JSON text. */
  readonly payload: string;
}

/** The result of {@link StepStore.wake}. */
export interface Woken {
  /**
   * The lanes and priorities in which jobs became due. `behind` is true if the woken jobs have an earlier position in
   * the queue than jobs that were already due.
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

export interface CheckedInboxes extends Woken {
  readonly unheld: readonly UnheldInbox[];
  /** The value to pass as `after`, if more inboxes may follow. */
  readonly next: string | undefined;
}

export interface NewBatch {
  readonly id: string;
  readonly name: string;
  readonly parentId: string | undefined;
  /** The number of jobs that may fail or be canceled before the batch fails. Undefined allows any number. */
  readonly maxFailures: number | undefined;
  /** If true, the remaining jobs are canceled as soon as `maxFailures` is exceeded. */
  readonly failsFast: boolean;
  readonly tenant?: string | undefined;
}

export interface BatchState extends Omit<BatchProgress, keyof BatchCounts | 'live'> {
  /** The number of jobs that have been enqueued in the batch. */
  readonly sent: number;
  readonly tenant?: string | undefined;
  /** The final counts. Undefined until the batch has ended. */
  readonly counts: BatchCounts | undefined;
}

export interface CheckedBatches {
  /**
   * The ids of the batches that this `checkBatches` call marked as ended. The jobs that wait for these batches must be
   * woken.
   */
  readonly ended: readonly string[];
  /** The ids of the batches whose live jobs must be canceled. */
  readonly stopping: readonly string[];
  /** The id of the last batch that was checked, if more batches may follow. */
  readonly next: string | undefined;
}

/**
 * Stores step results, signals, batches of child jobs, and what each job is waiting for.
 *
 * A job must never keep waiting for something that has already happened, so the order of calls matters. The worker
 * first saves what the job waits for, then checks whether that has happened, and only then suspends the job. The sender
 * of a signal commits the signal, and then calls `wake`. If the job is still running at that moment, `wake` sets a flag
 * on it. A job with that flag becomes due again as soon as it is suspended.
 */
export abstract class StepStore<Tx = unknown> {
  /**
   * Returns the saved steps and waits of each job, keyed by job id. Jobs whose claim was lost are left out. The read
   * must be a separate statement that runs after the claim. If a job has too much data, the store returns `'large'` for
   * it, and the engine calls {@link StepStore.loadPage} instead.
   */
  abstract load(claims: readonly ClaimRef[]): Promise<ReadonlyMap<string, readonly StepRecord[] | 'large'>>;
  /**
   * Returns one page of a job's saved steps and waits, and leaves out large results. Returns `undefined` if the claim
   * is lost. This query must not delay recording the outcomes of other jobs.
   *
   * @param known - The fingerprint of an earlier load, whose records the node has cached.
   */
  abstract loadPage(
    claim: ClaimRef,
    after: string | undefined,
    known?: RecordsFingerprint,
  ): Promise<RecordPage | undefined>;
  /**
   * Returns the results of the named steps, if they have succeeded. Returns `undefined` if the claim is lost. This
   * query must not delay recording the outcomes of other jobs.
   */
  abstract loadResults(
    claim: ClaimRef,
    names: readonly string[],
  ): Promise<ReadonlyMap<string, string | undefined> | undefined>;
  /** Rejects if the store cannot store this step name. */
  abstract requireStorable(jobName: string, step: string): Promise<void>;
  /**
   * Saves the steps and waits of several jobs. Each job appears at most once in `writes`. The store must preserve the
   * JSON values exactly.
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
   * Notes that a step runs in the app's transaction, by writing inside that transaction. The call may be repeated, and
   * must not lock anything that other sessions need. Returns a counter of the transaction's writes, including this
   * write. Returns `undefined` if the store cannot count writes.
   */
  abstract noteWithin(transaction: Tx, claim: ClaimRef, step: string): Promise<number | undefined>;
  /**
   * For each job, returns the awaited signals that have arrived and the timers that have expired, keyed by job id. Jobs
   * whose claims are lost are left out. This method changes nothing.
   */
  abstract checkWaits(checks: readonly WaitCheck[]): Promise<ReadonlyMap<string, OpenWaitsState>>;
  /**
   * Marks the given waits as finished, and saves `{ key, value }` as the result of each. Returns those results, keyed
   * by job id and wait name. If a signal no longer exists, the job keeps waiting. Each job appears at most once in
   * `jobs`, and the call may be repeated.
   *
   * A signal of an inbox becomes read in the same commit, unless another wait has read it. The job then also becomes the
   * `jobId` of the newest unread signal, which is no longer set aside.
   */
  abstract endWaits(
    jobs: readonly WaitEndings[],
  ): Promise<Unserved & { readonly values: ReadonlyMap<string, ReadonlyMap<string, string>> }>;
  /**
   * Lists the steps of a live or ended job for display, in the order in which they began. If `results` is 10, for
   * example, only the last 10 steps need to include their result.
   */
  abstract steps(jobId: string, results?: number): Promise<readonly StepInfo[]>;
  /** Reads what a fork needs of a live or ended job. Returns `undefined` if the job does not exist. */
  abstract forkSource(jobId: string): Promise<ForkSource | undefined>;

  /**
   * Inserts a signal without waking any job. The engine calls {@link StepStore.wake} after the commit, or else in a
   * periodic sweep.
   */
  abstract signal(signal: NewSignal, transaction?: Tx): Promise<void>;
  /**
   * Wakes the waiting jobs whose signal has arrived or whose batch has ended, by making them due. This considers only
   * committed signals and batches that no earlier call has handled. Must not wait for locks.
   */
  abstract wake(): Promise<Woken>;
  /** Returns `true` if a job is currently waiting for this signal. */
  abstract isAwaited(signal: Pick<NewSignal, 'name' | 'key'>): Promise<boolean>;
  /** Like `isAwaited`, but counts only `perTenant` waits: those of `signal.tenant`, or else those of any tenant. */
  abstract isAwaitedPerTenant(signal: Pick<NewSignal, 'name' | 'key' | 'tenant'>): Promise<boolean>;
  /**
   * Returns `true` if any job is waiting for a signal or has yet to be woken, if any inbox needs checks, or if any batch
   * of child jobs is unfinished. A job that only waits for a timer does not count.
   */
  abstract isInUse(): Promise<boolean>;
  /** Deletes all signals that this tenant has sent, also in inboxes, and returns their number. The call may be repeated. */
  abstract removeTenant(tenant: string): Promise<number>;

  /**
   * Appends a signal to an inbox without waking any job, and returns the id of the job that `to` means. For a repeat, that
   * may be the job of the first signal. Returns `undefined` if the signal was not stored for lack of that job.
   */
  abstract post(signal: InboxSignal, transaction?: Tx): Promise<string | undefined>;
  /**
   * Checks the inboxes that have unread signals which are not set aside: the given ones, or one page of all. If the key has
   * a live job of the inbox's name, that job is woken for new signals as by {@link StepStore.wake}. Unless it is being
   * undone, it also becomes the `jobId` of the newest signal. The other inboxes are returned. Must not wait for locks.
   */
  abstract checkInboxes(which: InboxesToCheck): Promise<CheckedInboxes>;
  /** A change with `startedId` resolves to `missed` if its signal is not stored yet, or is locked. */
  abstract changeInbox(change: InboxChange): Promise<'missed' | undefined>;
  abstract countUnread(inbox: string): Promise<number>;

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
   * Checks batches of child jobs. A batch is marked as ended if it accepts no more jobs and all of its jobs have ended.
   * A batch is stopped if it has too many failures, or if its parent's undo has begun and the parent's record of the batch
   * is open. One call checks either the batches in `ids`, or one page of all unfinished batches.
   */
  abstract checkBatches(
    which: { readonly ids: readonly string[] } | { readonly after: string | undefined },
  ): Promise<CheckedBatches>;
  /** Deletes the batches of a tenant that has no jobs left, and returns their number. The call may be repeated. */
  abstract removeBatches(tenant: string): Promise<number>;
  abstract batch(id: string): Promise<BatchState | undefined>;
  abstract batchProgress(id: string): Promise<BatchProgress | undefined>;
  /**
   * Returns `true` if a live or ended job has the note `STARTED`, or a note with the prefix `ONCE`. Only the jobs with an id
   * from `firstId` to `lastId` count, including both.
   */
  abstract hasOnceWork(firstId: string, lastId: string): Promise<boolean>;
}
