/** The port for what a job remembers and waits for: its records, signals and batches. */
import type { BatchCounts, BatchProgress } from '../jobs/batches.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { StepInfo, StepKind, StepState } from '../jobs/steps.js';
import type { ClaimRef } from './exchange.js';

/** The names of Ratchet's own records that a store writes or reads. */
export const NOTES = {
  /** The undo has begun: `{ canceled: true }`, or `{ error }`. Written with whatever begins it. */
  undo: '@undo',
  /** It is complete. */
  undone: '@undone',
  /** The job came back from the dead letter. Written by the redrive; the next execution takes it away. */
  redriven: '@redriven',
} as const;

/** The name for {@link StepStore.noteWithin} that makes the commit of the app's transaction fail. */
export const STOPPED = '@stopped';

/** What the names of the waits begin with in which a step sits out its backoff. */
export const RETRY_WAIT = '@retry ';

/** The signal under which the end of a batch is waited for; the key is its id. */
export const BATCH_END = '@batch';

/** One record of a job. Once it is not `open`, only a write with more `tries` changes it. */
export interface StepRecord {
  readonly name: string;
  /** Rises in the order in which records begin; a step gets a new one when it fails for good. Those that a store writes have 0. */
  readonly no: number;
  readonly kind: StepKind;
  readonly state: StepState;
  /** JSON text. */
  readonly value?: string | undefined;
  readonly error?: string | undefined;
  /** Attempts that have ended without a result, and those of them that were failures, not outages. */
  readonly tries: number;
  readonly failures: number;
  readonly compensates: boolean;
  /** The position of its result or failure among the answers that the handler got. Records of older releases have none. */
  readonly answerNo?: number | undefined;
  /** The step ran inside a transaction of the app. The record counts only if its {@link StepStore.noteWithin} is committed. */
  readonly needsCommit?: boolean | undefined;
  /** The step may have changed rows in that transaction. */
  readonly wroteRows?: boolean | undefined;
  /** Set by a load: when the record ended, in a unit of the store. */
  readonly endedAt?: number | undefined;
  /** Set by a load: the record needs a commit, and that commit has not happened. */
  readonly isRolledBack?: boolean | undefined;
  /** The size of a result that is not in `value`, and has to be fetched with {@link StepStore.loadResults}. */
  readonly unloadedBytes?: number | undefined;
  /** Set in a write: how long the step has run. */
  readonly tookMs?: number | undefined;
}

/** Some of the records of a job, in the order of their names. */
export interface RecordPage {
  readonly records: readonly StepRecord[];
  /** The `after` of the next page. It is undefined on the last page. */
  readonly next: string | undefined;
}

/** One of the things that an open wait waits for: a signal of a key, a time, or the end of a batch. */
export interface WaitBranch {
  readonly step: string;
  readonly branch: string;
  readonly signal?: string;
  readonly key?: string;
  /** Signals count from so long before the job's enqueue. */
  readonly sinceMs?: number;
  /** From the first write of this branch. */
  readonly delayMs?: number;
  readonly until?: Date;
}

/** What one job writes at once, while its claim stands. It also marks the job with `STEPS_MARK`. May be repeated. */
export interface StepWrite extends ClaimRef {
  readonly records: readonly StepRecord[];
  readonly waits?: readonly WaitBranch[];
  /** Records that go, with their branches. None of them is in `records`. */
  readonly forget?: readonly string[];
  /** Open waits whose branches go. Their records stay, for people. */
  readonly unawait?: readonly string[];
  /** Whether a cancel or a final failure has to be followed by an undo. Left out: as it was. Never ends an undo that has begun. */
  readonly undo?: 'owed' | 'none' | undefined;
  /** The job has got further: its failures and crashes are forgotten. */
  readonly advances?: boolean;
  /** The names of recorded steps that have got a compensation since they were recorded. */
  readonly compensable?: readonly string[];
  /** Marks the job with `HASHED_KEYS_MARK` instead, for ever. */
  readonly hashesKeys?: boolean;
}

/** A question about the open waits of a job. */
export interface WaitCheck extends ClaimRef {
  /** How many signals to read for each source, beyond one for each branch. Undefined reads no signals. */
  readonly signalsAhead: number | undefined;
}

/** When something happened, by the store's clock. `rank` orders what happened at the same time. */
export interface Moment {
  readonly at: number;
  readonly rank: number;
}

/** The state of one branch of an open wait. */
export interface OpenBranch {
  readonly step: string;
  readonly branch: string;
  /** Set when its timer has expired or its batch has ended. */
  readonly came?: Moment | undefined;
  /** Set while its timer runs. */
  readonly dueInMs?: number | undefined;
  /** Set for a signal. Branches that wait for the same signals have the same source. */
  readonly source?: string | undefined;
}

export interface SentSignal extends Moment {
  /** How {@link StepStore.endWaits} finds the signal. */
  readonly ref: string;
  /** The repeats of a signal have the same identity, and a job takes only one of them. */
  readonly identity: string;
}

/** The signals of one source that the job has not taken yet, the earliest first. */
export interface SourceSignals {
  readonly signals: readonly SentSignal[];
  /** The source may have later signals that were not read. */
  readonly isCut: boolean;
}

export interface OpenWaitsState {
  readonly branches: readonly OpenBranch[];
  /** By source. A source without signals is left out. */
  readonly sources: ReadonlyMap<string, SourceSignals>;
}

/** Ends the open wait `step` with one of its branches. */
export interface WaitEnding {
  readonly step: string;
  readonly branch: string;
  readonly signalRef?: string | undefined;
  readonly answerNo?: number | undefined;
}

export interface WaitEndings extends ClaimRef {
  readonly endings: readonly WaitEnding[];
}

/** A job that is in neither list, nor in the answer otherwise, was served. */
export interface Unserved {
  /** Ids whose claim stands no more. */
  readonly lost: readonly string[];
  /** Somebody holds their rows: ask again. */
  readonly skipped: readonly string[];
}

export interface NewSignal {
  readonly name: string;
  readonly key: string;
  readonly id: string;
  /** JSON text. */
  readonly payload: string;
}

export interface Woken {
  /** Where jobs became due; `behind`: before others that were due already. */
  readonly streams: readonly {
    readonly lane: string;
    readonly priority: PriorityRank;
    readonly behind: boolean;
  }[];
  /** `now`: there was more than one call takes. `soon`: somebody held a job's row. */
  readonly again: 'now' | 'soon' | undefined;
}

export interface NewBatch {
  readonly id: string;
  readonly name: string;
  readonly parentId: string | undefined;
  /** So many of its jobs may fail or be canceled. Undefined: any number. */
  readonly maxFailures: number | undefined;
  /** With one more its other jobs are canceled. */
  readonly failsFast: boolean;
}

export interface BatchState extends Omit<BatchProgress, keyof BatchCounts | 'live'> {
  /** Jobs that are enqueued. */
  readonly sent: number;
  /** Once it has ended. */
  readonly counts: BatchCounts | undefined;
}

export interface CheckedBatches {
  /** They have ended by this check; whoever waits for them is to be woken. */
  readonly ended: readonly string[];
  /** Their live jobs are to be canceled. */
  readonly stopping: readonly string[];
  /** The last id that was looked at, when there may be more after it. */
  readonly next: string | undefined;
}

/**
 * No job may wait for what has happened. So the order counts: a wait is written, then looked at, then the job leaves; a signal is
 * committed, then woken for. A wake that finds its job still running marks it, and its settlement then makes it due at once.
 */
export abstract class StepStore<Tx = unknown> {
  /**
   * The records of the jobs whose claims are still held, by id. It must be a later statement than their claim. A job with many or large
   * records is answered with `'large'`, and is read with {@link StepStore.loadPage}.
   */
  abstract load(claims: readonly ClaimRef[]): Promise<ReadonlyMap<string, readonly StepRecord[] | 'large'>>;
  /** Leaves large results out. It must not delay the outcomes of other jobs. Undefined: the claim is lost. */
  abstract loadPage(claim: ClaimRef, after: string | undefined): Promise<RecordPage | undefined>;
  /** The values of those named records that have succeeded. It must not delay the outcomes of other jobs. Undefined: the claim is lost. */
  abstract loadResults(
    claim: ClaimRef,
    names: readonly string[],
  ): Promise<ReadonlyMap<string, string | undefined> | undefined>;
  /** Rejects for the name of a step that it cannot store. */
  abstract requireStorable(jobName: string, step: string): Promise<void>;
  /** Each job once. Values stay what they are, as JSON. */
  abstract write(writes: readonly StepWrite[]): Promise<Unserved>;
  /** As the last statement of a transaction of the application. False: the claim stands no more. */
  abstract writeWithin(transaction: Tx, write: StepWrite): Promise<boolean>;
  /** The transaction of this {@link StepStore.writeWithin} has committed. A store can look for the records after a failover. */
  noteCommitted?(write: StepWrite): void;
  /** Tells whether a transaction of the app may write. Rejects when one of its statements has failed. */
  abstract isWritable(transaction: Tx): Promise<boolean>;
  /**
   * Notes in the app's transaction that the step runs there, and locks nothing that others need. It may be repeated. Returns a counter of the
   * transaction's writes, which this call itself raises by one, or `undefined` if the store cannot count them.
   */
  abstract noteWithin(transaction: Tx, claim: ClaimRef, step: string): Promise<number | undefined>;
  /** What has arrived for the open waits of the jobs whose claims are still held, by id. It changes nothing. */
  abstract checkWaits(checks: readonly WaitCheck[]): Promise<ReadonlyMap<string, OpenWaitsState>>;
  /**
   * Records `{ key, value }` for waits, and returns these values by job and wait. A wait whose signal no longer exists stays open. Each job
   * is given once. It may be repeated.
   */
  abstract endWaits(
    jobs: readonly WaitEndings[],
  ): Promise<Unserved & { readonly values: ReadonlyMap<string, ReadonlyMap<string, string>> }>;
  /** For people, in the order in which they began; of a live job or an ended one. Only the last `results` steps need have their result. */
  abstract steps(jobId: string, results?: number): Promise<readonly StepInfo[]>;

  /** An insert and nothing else. {@link StepStore.wake} must follow its commit, or the sweep does. */
  abstract signal(signal: NewSignal, transaction?: Tx): Promise<void>;
  /** Makes the jobs due that wait for signals, or for ends of batches, that were committed and not woken for. Waits for nobody. */
  abstract wake(): Promise<Woken>;
  /** Whether a job has come to a wait for that signal. */
  abstract isAwaited(signal: Pick<NewSignal, 'name' | 'key'>): Promise<boolean>;
  /** Whether any job waits, or any batch is open. */
  abstract isInUse(): Promise<boolean>;

  /** Makes it unless it is there, and says how it stands. Its jobs enter by `JobStore.insert`, with `NewJob.batch`. */
  abstract openBatch(batch: NewBatch, transaction?: Tx): Promise<BatchState>;
  /** No more jobs come. `stopped`: and it fails, and those that live are to be canceled. Nothing for one that has ended. */
  abstract closeBatch(id: string, how: 'sent' | 'stopped', transaction?: Tx): Promise<void>;
  /** Ends those that are closed and have no live job, and stops those with too many failures: the given ones, or a page of the open ones. */
  abstract checkBatches(
    which: { readonly ids: readonly string[] } | { readonly after: string | undefined },
  ): Promise<CheckedBatches>;
  abstract batch(id: string): Promise<BatchState | undefined>;
  abstract batchProgress(id: string): Promise<BatchProgress | undefined>;
}
