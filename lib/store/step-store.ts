/** The port for what a job remembers and waits for: its records, signals and batches. */
import { type BatchCounts, type BatchProgress } from '../jobs/batches.js';
import { type PriorityRank } from '../jobs/priority.js';
import { type StepInfo, type StepKind, type StepState } from '../jobs/steps.js';
import { type ClaimRef, type StoreTransaction } from './job-store.js';

/** The names of Ratchet's own records that a store writes or reads. */
export const NOTES = {
  /** The undo has begun: `{ canceled: true }`, or `{ error }`. Written with whatever begins it. */
  undo: '@undo',
  /** It is complete. */
  undone: '@undone',
  /** The job came back from the dead letter. Written by the redrive; the next execution takes it away. */
  redriven: '@redriven',
} as const;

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
  /** For how long the step has run, for people. */
  readonly tookMs?: number;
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
export abstract class StepStore {
  /** The records of those whose claims stand, by id. It is a later statement than their claim. */
  abstract load(claims: readonly ClaimRef[]): Promise<ReadonlyMap<string, readonly StepRecord[]>>;
  /** Rejects for the name of a step that it cannot store. */
  abstract requireStorable(jobName: string, step: string): Promise<void>;
  /** Each job once. Values stay what they are, as JSON. */
  abstract write(writes: readonly StepWrite[]): Promise<Unserved>;
  /** As the last statement of a transaction of the application. False: the claim stands no more. */
  abstract writeWithin(transaction: StoreTransaction, write: StepWrite): Promise<boolean>;
  /**
   * Ends at most one open wait of each job with what came first, and records `{ key, value }`; a job takes each signal once. Must not be
   * repeated after a lost reply.
   */
  abstract look(
    claims: readonly ClaimRef[],
  ): Promise<
    Unserved & { readonly answers: ReadonlyMap<string, { readonly name: string; readonly value: string }> }
  >;
  /** For people, in the order in which they began; of a live job or an ended one. Only the last `results` steps need have their result. */
  abstract steps(jobId: string, results?: number): Promise<readonly StepInfo[]>;

  /** An insert and nothing else. {@link StepStore.wake} must follow its commit, or the sweep does. */
  abstract signal(signal: NewSignal, transaction?: StoreTransaction): Promise<void>;
  /** Makes the jobs due that wait for signals, or for ends of batches, that were committed and not woken for. Waits for nobody. */
  abstract wake(): Promise<Woken>;
  /** Whether a job has come to a wait for that signal. */
  abstract isAwaited(signal: Pick<NewSignal, 'name' | 'key'>): Promise<boolean>;
  /** Whether any job waits, or any batch is open. */
  abstract isInUse(): Promise<boolean>;

  /** Makes it unless it is there, and says how it stands. Its jobs enter by `JobStore.insert`, with `NewJob.batch`. */
  abstract openBatch(batch: NewBatch, transaction?: StoreTransaction): Promise<BatchState>;
  /** No more jobs come. `stopped`: and it fails, and those that live are to be canceled. Nothing for one that has ended. */
  abstract closeBatch(id: string, how: 'sent' | 'stopped', transaction?: StoreTransaction): Promise<void>;
  /** Ends those that are closed and have no live job, and stops those with too many failures: the given ones, or a page of the open ones. */
  abstract checkBatches(
    which: { readonly ids: readonly string[] } | { readonly after: string | undefined },
  ): Promise<CheckedBatches>;
  abstract batch(id: string): Promise<BatchState | undefined>;
  abstract batchProgress(id: string): Promise<BatchProgress | undefined>;
}
