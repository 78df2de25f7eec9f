/**
 * Decides which signals count for a wait, and when a batch stops or ends. PostgreSQL has the same rules in `stores/postgres/steps/`.
 * The worker then chooses among what has arrived (`worker/steps/match-waits.ts`), in the same way for every store.
 */
import type { BatchCounts } from '../../jobs/batches.js';
import type { BatchState, Moment, NewBatch, SentSignal, SourceSignals, StepRecord } from '../step-store.js';

/** An unclosed batch without a live parent counts as abandoned after this long without a new job. */
const ABANDONED_AFTER_MS = 3_600_000;

/** Whether a write changes a record. A write may be repeated or late, so only a later attempt replaces a record that has ended. */
export function replacesRecord(written: StepRecord, known: StepRecord): boolean {
  return written.tries > known.tries || (known.state === 'open' && written.tries === known.tries);
}

export interface StoredSignal extends SentSignal {
  /** When the first signal with this identity was sent. */
  readonly first: Moment;
}

/**
 * Returns the first `max` signals that a job can still take. A repeat does not count if its original was sent too early.
 *
 * @param sent - the signals of one name and key, the earliest first.
 * @param isInTime - whether something was sent late enough for the wait.
 * @param taken - the identities of the signals that have ended waits of the job.
 */
export function signalsToTake(
  sent: readonly StoredSignal[],
  isInTime: (moment: Moment) => boolean,
  taken: ReadonlySet<string>,
  max: number,
): SourceSignals {
  const signals = sent
    .slice(sent.findLastIndex((signal) => !isInTime(signal)) + 1)
    .filter(({ identity, first }) => isInTime(first) && !taken.has(identity))
    .slice(0, max)
    .map(({ ref, identity, at, rank }) => ({ ref, identity, at, rank }));
  return { signals, isCut: signals.length === max };
}

export interface StoredBatch extends NewBatch {
  /** The number of its jobs that were enqueued. */
  readonly sent: number;
  readonly sentAt: Date;
  /** It takes no more jobs. */
  readonly isClosed?: boolean;
  /** All of its payloads were sent. Otherwise it can never succeed. */
  readonly isWhole?: boolean;
  /** It has failed, and its live jobs are to be canceled. */
  readonly isStopped?: boolean;
  readonly end?: { readonly at: Date; readonly counts: BatchCounts } | undefined;
}

/** The jobs of a batch that have not succeeded. Those that have succeeded may have kept no history. */
export interface BatchJobs {
  readonly live: number;
  readonly failed: number;
  readonly canceled: number;
}

export function batchAfterClose(batch: StoredBatch, how: 'sent' | 'stopped'): StoredBatch {
  if (batch.end) return batch;
  return { ...batch, isClosed: true, ...(how === 'sent' ? { isWhole: true } : { isStopped: true }) };
}

/** Stops a batch that has too many failures or was abandoned, and ends a closed batch that has no live job. */
export function batchAfterCheck(
  batch: StoredBatch,
  jobs: BatchJobs,
  isParentLive: boolean,
  now: Date,
): StoredBatch {
  if (batch.end) return batch;
  const isAbandoned =
    !batch.isClosed && !isParentLive && now.getTime() - batch.sentAt.getTime() > ABANDONED_AFTER_MS;
  const isDone = batch.isClosed && jobs.live === 0;
  const mustStop = !isDone && (isAbandoned || (batch.failsFast && hasTooManyFailures(batch, jobs)));
  const next = mustStop ? batchAfterClose(batch, 'stopped') : batch;
  return next.isClosed && jobs.live === 0
    ? { ...next, end: { at: now, counts: countBatch(batch, jobs) } }
    : next;
}

/** One of its jobs was redriven. A batch that had ended no longer fails fast, because the jobs that it canceled would stop it again. */
export function batchAfterRedrive(batch: StoredBatch): StoredBatch {
  return batch.end && batch.isWhole
    ? { ...batch, end: undefined, isStopped: false, failsFast: false }
    : batch;
}

export function countBatch({ sent: total }: StoredBatch, { live, failed, canceled }: BatchJobs): BatchCounts {
  return { total, succeeded: total - live - failed - canceled, failed, canceled };
}

export function batchStateOf(batch: StoredBatch): BatchState {
  const { id, name, parentId, sent, isClosed, isStopped, end } = batch;
  const state = { id, name, parentId, sent, counts: end?.counts };
  if (end)
    return { ...state, status: isStopped || hasTooManyFailures(batch, end.counts) ? 'failed' : 'succeeded' };
  return { ...state, status: isStopped ? 'stopping' : isClosed ? 'running' : 'sending' };
}

function hasTooManyFailures({ maxFailures = Infinity }: NewBatch, jobs: Omit<BatchJobs, 'live'>): boolean {
  return jobs.failed + jobs.canceled > maxFailures;
}
