/**
 * Retries inserts that run outside a transaction, and converts store errors into the errors that `enqueue` throws.
 * `Intake` and `SaveBuffer` call this file.
 * After a lost reply, the job ids are looked up before anything is sent again, so that a retry does not duplicate a
 * job.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { isKeyUnavailable } from '../../../errors/encryption-error.js';
import { type Inserted, type NewJob, repeatKeyOf } from '../../../store/jobs/new-job.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import {
  faultKindOf,
  isKeyLocked,
  isLockTimeout,
  isStatementMissing,
  StoreError,
} from '../../../store/faults/store-fault.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { inTime, realTime, sleep } from '../../../support/timing/clock.js';
import { spread } from '../../../support/timing/retry.js';

/** The delays between the attempts of an insert. After about half a second in total, the caller gets the error. */
const RETRY_DELAYS_MS = [0, 20, 80, 400];

/** The delay between further attempts of an insert that retries without limit, once `RETRY_DELAYS_MS` is used up. */
const LONG_DELAY_MS = 1_000;
/** The random fraction of a delay. This keeps processes that lost the same database from all retrying at once. */
const JITTER = 0.2;

/**
 * An insert is not retried after taking this long, for example because of a lock or connect timeout. The caller
 * has already waited long enough.
 */
const MAX_RETRY_TIME_MS = 1_500;

/**
 * If an insert gets no reply within this time, it counts as in doubt: the jobs may or may not be saved. The store's own
 * timeouts are shorter. This deadline is for connections from the app's pool, whose driver may wait forever.
 */
const DEADLINE_MS = 60_000;

/** The number of job ids that are looked up in parallel after a lost reply. */
const PARALLEL_LOOKUPS = 4;
/**
 * When the reply to an insert is lost, jobs with idempotency keys are normally looked up one by one. If there are more
 * of them than this, and every unconfirmed job has such a key, the jobs are simply inserted again.
 */
const MAX_LOOKUPS = 100;

/** The receipt of a debounced call is an idempotency key that consists of this prefix and the id of the call's job. */
const RECEIPT_PREFIX = 'ratchet:call:';
/** A receipt must outlast the retries and their deadline. It is short, because each debounced call writes one. */
const RECEIPT_MS = 10 * 60_000;

/** The jobs that were handed to the spool. Such a job can exist although its own insert did not commit. */
export const offeredToSpool = new WeakSet<NewJob>();

/** Makes an insert retry until the database and the data key are available again, however long the outage lasts. */
export interface UnlimitedRetry {
  /** Aborting this signal ends the retries. Jobs that are not confirmed by then are either unsaved or in doubt. */
  readonly signal: AbortSignal;
  /** Called for each failed attempt that will be retried. Must not throw. */
  readonly failed: (error: unknown) => void;
}

/**
 * Inserts jobs outside a transaction, and retries after temporary errors. An insert that was rolled back or never
 * reached the database is sent again. After a lost reply, a lookup of the job ids shows what was committed. So a
 * confirmed enqueue is not lost, and an enqueue is repeated only in the cases that `#insertMissing` lists.
 *
 * This class never splits a group of jobs (`InsertBatcher` does that), and never retries inside the app's transaction.
 */
export class InsertRetry {
  constructor(
    private readonly store: Pick<JobRecords, 'insert' | 'get'>,
    private readonly logger: EngineLogger,
    private readonly deadlineMs = DEADLINE_MS,
  ) {}

  /**
   * Inserts all of the jobs or none, like `JobRecords.insert`. Rejects with the store's last error, or with an error of
   * kind `unknown` if an attempt may have committed.
   *
   * @param lost - Pass this if you have already tried to insert these jobs and got no reply. It holds the error of that
   * attempt.
   */
  async insert(
    given: readonly NewJob[],
    unlimited?: UnlimitedRetry,
    lost?: { readonly error: unknown },
  ): Promise<readonly Inserted[]> {
    const jobs = given.some(({ debounce }) => debounce) ? given.map(withReceipt) : given;
    const startedAt = realTime.monotonicMs();
    /**
     * Holds the error of the first insert attempt that got no reply. That attempt may have saved the jobs, even if all
     * later attempts fail.
     */
    let lostReply = lost;
    let clash = false;
    for (let attempt = 0; ; attempt += 1) {
      try {
        const work = lostReply ? this.#insertMissing(jobs, clash) : this.store.insert(jobs);
        return await this.#withDeadline(work, unlimited?.signal);
      } catch (error) {
        // `KeyedInsertQueue` repeats such an insert, and frees its slot meanwhile.
        if (isKeyLocked(error) && !lostReply) throw error;
        const kind = faultKindOf(error);
        if (kind === 'unknown') {
          lostReply ??= { error };
          // The lost attempt itself may still hold the keys, so the next attempts must wait for them in the database.
          for (const job of jobs)
            if (job.keyWaitedMs !== undefined) Object.assign(job, { keyWaitedMs: undefined });
        }
        // After a lost reply, a `bad_row` error may only mean a duplicate id. This happens if the earlier insert
        // committed just after we looked for its jobs. So look for the jobs again and retry. If `bad_row` persists, the
        // row really is invalid.
        const isTemporary =
          kind === 'rolled_back' ||
          kind === 'unavailable' ||
          kind === 'unknown' ||
          (unlimited !== undefined && isKeyUnavailable(error)) ||
          (lostReply !== undefined && kind === 'bad_row' && !(unlimited && clash));
        const errorToThrow = lostReply && !(clash && kind === 'bad_row') ? lostReply.error : error;
        clash = kind === 'bad_row' || (clash && kind !== 'unknown');
        const delay = isTemporary
          ? delayAfter(attempt, realTime.monotonicMs() - startedAt, unlimited)
          : undefined;
        if (delay === undefined) throw errorToThrow;
        unlimited?.failed(error);
        if (delay > 0) await sleep(realTime, delay, unlimited?.signal);
        if (unlimited?.signal.aborted) throw errorToThrow;
      }
    }
  }

  #withDeadline<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    const late = (): StoreError => {
      const when = signal?.aborted ? 'before the application stopped' : `within ${this.deadlineMs} ms`;
      return new StoreError('unknown', `STORE_FAULT: The database did not reply ${when}.`, 'ETIMEDOUT');
    };
    return inTime(realTime, this.deadlineMs, work, late, signal);
  }

  async #insertMissing(jobs: readonly NewJob[], clash: boolean): Promise<readonly Inserted[]> {
    const missing = await this.#findMissing(jobs, clash);
    if (missing.length === 0) return jobs.map(({ id }) => ({ outcome: 'created', id }));
    // A job can look missing although the earlier attempt, whose reply was lost, did commit. Inserting it again is
    // acceptable in each possible case:
    // - The job repeats an idempotency key, and so has no row of its own. The key prevents a duplicate.
    // - The job has `history: 'drop'`, and has already run and been deleted. At-least-once delivery allows a second
    //   run, and a warning says so.
    // - The job is debounced and was merged into a waiting job. Its receipt prevents a second merge or job.
    for (const job of missing)
      if (job.mayDropHistory && !repeatKeyOf(job))
        this.logger.warn('JOB_SENT_AGAIN', { id: job.id, jobName: job.name });
    const answers = await this.store.insert(missing);
    const inserted = new Map(missing.map((job, index) => [job.id, recognizeOwnWrite(job, answers[index])]));
    // The store skips a job (`left_out`) when another job of the same insert is rejected. In a retry, the rejection may
    // only mean that the first attempt did commit, and so saved both jobs. Report `left_out` only if a job was rejected
    // for a real reason.
    const refused = [...inserted.values()].some(
      ({ outcome }) => outcome === 'held' || outcome === 'disabled',
    );
    return jobs.map(({ id }) => {
      const answer = inserted.get(id);
      return answer && (refused || answer.outcome !== 'left_out') ? answer : { outcome: 'created', id };
    });
  }

  /**
   * Returns the jobs that must be sent again after the reply to an insert was lost. An insert is atomic, so looking up
   * one job shows whether the insert committed. That job must be one that cannot have been skipped as a duplicate. The
   * last such job is chosen, because it is the least likely to have run and been deleted already. After a duplicate id
   * error (`clash`), every job is looked up.
   */
  async #findMissing(jobs: readonly NewJob[], clash: boolean): Promise<readonly NewJob[]> {
    if (clash) return await this.#lookUpEach(jobs);
    const sample = jobs.filter(isAlwaysCreated).at(-1);
    if (sample && !(await this.store.get(sample.id))) return jobs;
    if (sample && offeredToSpool.has(sample)) return await this.#lookUpEach(jobs);
    const uncertain = jobs.filter((job) => !isAlwaysCreated(job));
    // Idempotency keys prevent duplicates, so sending these jobs again is safe, and cheaper than one lookup per job.
    if (uncertain.length > MAX_LOOKUPS && uncertain.every(repeatKeyOf)) return uncertain;
    return await this.#lookUpEach(uncertain);
  }

  async #lookUpEach(jobs: readonly NewJob[]): Promise<NewJob[]> {
    const missing = new Set<NewJob>();
    const left = jobs.values();
    const lookUp = async (): Promise<void> => {
      for (const job of left) if (!(await this.store.get(job.id))) missing.add(job);
    };
    await Promise.all(Array.from({ length: PARALLEL_LOOKUPS }, lookUp));
    return jobs.filter((job) => missing.has(job));
  }
}

/** Returns the delay before the next attempt in milliseconds, or `undefined` if there must be no further attempt. */
function delayAfter(
  attempt: number,
  sinceMs: number,
  unlimited: UnlimitedRetry | undefined,
): number | undefined {
  const delay = RETRY_DELAYS_MS[attempt];
  if (!unlimited) return sinceMs > MAX_RETRY_TIME_MS ? undefined : delay;
  if (unlimited.signal.aborted) return undefined;
  return spread(delay ?? LONG_DELAY_MS, JITTER);
}

/**
 * True if a committed insert always creates this job. With an idempotency key, `onConflict: 'return'` or `debounce`,
 * the store may return an existing job instead.
 */
function isAlwaysCreated({ idempotencyKey, onConflict, debounce }: NewJob): boolean {
  return idempotencyKey === undefined && onConflict !== 'return' && !debounce;
}

/** Adds a receipt to a debounced job, unless its idempotency key already makes a repeated insert harmless. */
function withReceipt(job: NewJob): NewJob {
  if (!job.debounce || job.idempotencyKey) return job;
  return { ...job, receipt: { key: RECEIPT_PREFIX + job.id, expiresInMs: RECEIPT_MS } };
}

/**
 * Corrects the result of a retried insert. If the job conflicts only with its own row, the first attempt did commit and
 * only its reply was lost. The result is then changed to `created`. A job that finds its own receipt was merged by
 * the first attempt, and that merge still needs its wakeup and its metric.
 */
function recognizeOwnWrite({ id, receipt }: NewJob, answer: Inserted | undefined): Inserted {
  const isOwnJob =
    (answer?.outcome === 'existing' && answer.id === id) ||
    (answer?.outcome === 'held' && answer.holder === id);
  if (!answer || isOwnJob) return { outcome: 'created', id };
  return receipt && answer.outcome === 'existing' ? { mergedDueInMs: 0, ...answer } : answer;
}

/**
 * Converts a store error into the error that the caller of an enqueue gets. A deadlock or lock timeout becomes
 * `ENQUEUE_CONFLICT`, which is worth retrying (the whole transaction, if the caller passed a transaction). A lost
 * reply becomes `ENQUEUE_IN_DOUBT`. Other errors are returned unchanged.
 *
 * @param jobs - The jobs, if Ratchet does the commit. Empty for jobs in the caller's transaction.
 */
export function enqueueError(error: unknown, jobs: readonly NewJob[]): unknown {
  const kind = faultKindOf(error);
  if ((kind === 'rolled_back' && !isStatementMissing(error)) || isLockTimeout(error)) {
    return ratchetError('ENQUEUE_CONFLICT', { cause: error });
  }
  if (kind !== 'unknown' || jobs.length === 0) return error;
  const ids = jobs.map(({ id }) => id);
  return ratchetError('ENQUEUE_IN_DOUBT', ids, { cause: error }, adviceInDoubt(jobs));
}

/** Returns advice for the jobs that `get` may not find although they were saved. */
function adviceInDoubt(jobs: readonly NewJob[]): string | undefined {
  if (jobs.some(({ debounce }) => debounce))
    return (
      'A debounced call may have been merged into a waiting job, which has another id. When the database is back, ' +
      'repeat the call with the current payload. At worst, the job then runs once more.'
    );
  if (!jobs.some(({ mayDropHistory }) => mayDropHistory)) return undefined;
  return (
    "Check with get(id) when the database is back, but a job with history: 'drop' is not found after it has " +
    'succeeded. An enqueue that has an idempotencyKey can be repeated safely.'
  );
}
