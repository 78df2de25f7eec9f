/**
 * Decides which signals a waiting job can receive, and when a batch of jobs stops or ends. The memory store and the
 * MongoDB store call these rules, and PostgreSQL has the same rules in `stores/postgres/steps/`. For every store, `worker/steps/match-waits.ts`
 * then picks among the signals and timers that have arrived.
 */
import type { BatchCounts, BatchProgress } from '../../jobs/definition/batches.js';
import type {
  BatchState,
  Moment,
  NewBatch,
  SentSignal,
  SignalScope,
  SourceSignals,
  StepRecord,
  WaitBranch,
} from '../steps/step-store.js';

/**
 * A batch counts as abandoned after it has received no new job for this long. This applies only while the batch still
 * accepts jobs and has no live parent job.
 */
const ABANDONED_AFTER_MS = 3_600_000;

/**
 * True if the `written` step record replaces the stored one. A write may be repeated or arrive late, so once a step has
 * ended, only a later attempt replaces its record.
 */
export function replacesRecord(written: StepRecord, known: StepRecord): boolean {
  return written.tries > known.tries || (known.state === 'open' && written.tries === known.tries);
}

/** Sorts the branches of one wait: signals first, and then timers by their time. Ties are sorted by branch name. */
export function compareBranches(one: WaitBranch, other: WaitBranch): number {
  return Number(one.until ?? 0) - Number(other.until ?? 0) || (one.branch < other.branch ? -1 : 1);
}

/** The rule of `SignalScope`. PostgreSQL and MongoDB have the same rule as a filter. */
export function reaches(signal: SignalScope, { tenant, perTenant }: SignalScope): boolean {
  return !(signal.perTenant || perTenant) || !signal.tenant || !tenant || signal.tenant === tenant;
}

export interface StoredSignal extends SentSignal, SignalScope {
  /** When this signal was first sent. For a repeated signal, this is the time of the original. */
  readonly first: Moment;
}

/**
 * Returns the first `max` signals that a job can still receive. If a signal was sent more than once, its first send
 * time must be recent enough too.
 *
 * @param sent - The signals of one name and key, earliest first.
 * @param isInTime - Returns true if a signal sent at that moment is recent enough for the waiting job.
 * @param taken - The identities of the signals that the job has already received.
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
  /** The number of jobs that have been enqueued in the batch. */
  readonly sent: number;
  readonly sentAt: Date;
  /** True if the batch accepts no more jobs. */
  readonly isClosed?: boolean;
  /** True if all jobs of the batch were enqueued. Otherwise the batch can never succeed. */
  readonly isWhole?: boolean;
  /** True if the batch has failed, and its live jobs must be canceled. */
  readonly isStopped?: boolean;
  readonly end?: { readonly at: Date; readonly counts: BatchCounts } | undefined;
}

/**
 * Counts the jobs of a batch that have not succeeded. Succeeded jobs cannot be counted directly, because they may keep
 * no history.
 */
export interface BatchJobs {
  readonly live: number;
  readonly failed: number;
  readonly canceled: number;
}

export function batchAfterClose(batch: StoredBatch, how: 'sent' | 'stopped'): StoredBatch {
  if (batch.end) return batch;
  return { ...batch, isClosed: true, ...(how === 'sent' ? { isWhole: true } : { isStopped: true }) };
}

/** `undoing` means that the undo of the batch's parent has begun, and that the parent's record of the batch is open. */
export type BatchParent = 'live' | 'undoing' | undefined;

/**
 * Returns the next state of a batch of jobs. The batch is stopped if it has too many failures or was abandoned. It ends
 * once it accepts no more jobs and all of its jobs have ended.
 *
 * The parent's undo would stop the batch too. But that undo needs a slot, and may be queued behind all jobs of the batch.
 */
export function batchAfterCheck(
  batch: StoredBatch,
  jobs: BatchJobs,
  parent: BatchParent,
  now: Date,
): StoredBatch {
  if (batch.end) return batch;
  const isAbandoned =
    !batch.isClosed && !parent && now.getTime() - batch.sentAt.getTime() > ABANDONED_AFTER_MS;
  const isDone = batch.isClosed && jobs.live === 0;
  const mustStop =
    !isDone && (isAbandoned || parent === 'undoing' || (batch.failsFast && hasTooManyFailures(batch, jobs)));
  const next = mustStop ? batchAfterClose(batch, 'stopped') : batch;
  return next.isClosed && jobs.live === 0
    ? { ...next, end: { at: now, counts: countBatch(batch, jobs) } }
    : next;
}

/**
 * Reopens an ended batch after one of its jobs was redriven. `failsFast` is turned off, because the jobs that were
 * canceled earlier would otherwise stop the batch again at once.
 */
export function batchAfterRedrive(batch: StoredBatch): StoredBatch {
  return batch.end && batch.isWhole
    ? { ...batch, end: undefined, isStopped: false, failsFast: false }
    : batch;
}

export function countBatch({ sent: total }: StoredBatch, { live, failed, canceled }: BatchJobs): BatchCounts {
  return { total, succeeded: total - live - failed - canceled, failed, canceled };
}

export function batchStateOf(batch: StoredBatch): BatchState {
  const { id, name, parentId, sent, isClosed, isStopped, end, tenant } = batch;
  const state = { id, name, parentId, sent, counts: end?.counts, ...(tenant && { tenant }) };
  if (end)
    return { ...state, status: isStopped || hasTooManyFailures(batch, end.counts) ? 'failed' : 'succeeded' };
  return { ...state, status: isStopped ? 'stopping' : isClosed ? 'running' : 'sending' };
}

export function batchProgressOf(batch: StoredBatch, jobs: BatchJobs): BatchProgress {
  const { id, name, status, parentId, counts } = batchStateOf(batch);
  return { id, name, status, parentId, live: counts ? 0 : jobs.live, ...(counts ?? countBatch(batch, jobs)) };
}

function hasTooManyFailures({ maxFailures = Infinity }: NewBatch, jobs: Omit<BatchJobs, 'live'>): boolean {
  return jobs.failed + jobs.canceled > maxFailures;
}
