/**
 * `Intake` saves newly enqueued jobs to the store. `JobScheduler`, `ctx.enqueue`, batches and signals all call it.
 * Events and wakeups are sent only after the commit, with one wakeup for each lane and priority that got a job.
 */
import { setImmediate } from 'node:timers';
import { types } from 'node:util';
import { type ClusterMessages, forOneNode } from '../../../cluster/cluster-messages.js';
import { replacedText } from '../../../jobs/values/cancel-reason.js';
import { tenantInText, withTenant } from '../../../jobs/values/job-extras.js';
import { defined } from '../../../support/collections/defined.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { Outstanding } from '../../../support/collections/renewed-map.js';
import { priorityOf, rankOf } from '../../../jobs/definition/priority.js';
import type { EngineEvents } from '../../../events/engine-events.js';
import type { JobEnqueuedEvent } from '../../../events/ratchet-event-map.js';
import { OwnTransaction } from '../../../jobs/own-transaction.js';
import { TransactionCallback } from '../../../jobs/transaction-callback.js';
import { orderLaneOf } from '../../../jobs/rules/permits.js';
import { FEW_JOBS } from '../../../store/queue/exchange.js';
import { LIMITS_LANE } from '../../../store/limits/limit-store.js';
import {
  allOrNothing,
  debounceKeyOf,
  hasStatedKey,
  type Inserted,
  isDueAtOnce,
  mergeGroupOf,
  type NewJob,
} from '../../../store/jobs/new-job.js';
import { realTime, wallClockMs, within } from '../../../support/timing/clock.js';
import type { MaybePromise } from '../../../support/timing/maybe-promise.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import { innermost, type JoiningCall, type JoiningWrite, TransactionChoice } from '../transaction-choice.js';
import { announceInterrupts } from '../../control/cancel-news.js';
import { explainNotSpooled, type Spool } from '../spool/spool.js';
import {
  requireAccepted,
  type Accepted,
  Backlog,
  type BacklogLimits,
  InsertBatcher,
  KeyedInsertQueue,
} from './insert-batcher.js';
import { warnOfEndlessDebounce } from './endless-debounce.js';
import { enqueueError, InsertRetry } from './insert-retry.js';
import { refuseKeyConflicts } from './key-conflicts.js';
import type { JoinedCall, Transactions } from '../../../store/transactions/transactions.js';
import { type Buffered, SaveBuffer, UnsavedReport } from './save-buffer.js';
import type { TransactionEnd } from '../../../store/transactions/transaction-end.js';

/**
 * The insert result of a job. `within` is set if the job was written in the caller's transaction. Such a job exists
 * only if and when that transaction commits.
 */
export type Submitted = Accepted & { readonly within?: TransactionEnd; readonly isSpooled?: true };

/** The worker of this process, which can claim new jobs as part of their insert. Such jobs need no wakeup. */
export interface JobTaker {
  /**
   * Tries to insert the jobs as already claimed by this worker. Call it only outside transactions, and only for jobs
   * without a business key or idempotency key.
   * Returns `undefined` if the worker declines immediately. Otherwise resolves to true if the jobs were committed and
   * false if not. Rejects only if the result is unknown.
   */
  insertClaimed(jobs: readonly NewJob[]): Promise<boolean> | undefined;
}

export interface IntakeOptions {
  readonly store: Pick<JobRecords, 'insert' | 'get'>;
  readonly messages: ClusterMessages;
  /** Receives the events and metrics for new jobs after the jobs are committed. */
  readonly events: EngineEvents;
  readonly transactions: Transactions;
  /** The module option `transaction`, or the store's default for it. Returns the transaction of the calling code, if any. */
  readonly ambient?: (() => unknown) | undefined;
  /** True if a call for which `ambient` finds nothing joins the callback of the app's database client around it. */
  readonly joinsCallbacks?: boolean;
  /** Limits the backlog of jobs that have a business key or idempotency key and are waiting to be inserted. */
  readonly limits?: BacklogLimits;
  /**
   * Reports jobs for lanes that this process does not serve. `note` is called for each new job whose lane is not in
   * `served`, and must not throw.
   */
  readonly lanes?: { readonly served: ReadonlySet<string>; note(lane: string): void };
  /** Caps the jobs and bytes that `durability: 'buffered'` may keep in memory. */
  readonly buffer: BacklogLimits;
  /** Takes the jobs that the database cannot take, if the app has the option `spool`. */
  readonly spool?: Spool | null;
}

/**
 * How long `close()` waits for buffered jobs to be saved. This is short, because the shutdown has already waited for
 * these jobs while the node drained.
 */
const LAST_FLUSH_MS = 1_000;

/**
 * Saves new jobs in one of three ways: in the caller's transaction, in an insert that is shared with other calls, or in
 * a separate insert if a job has a key. After the commit, the intake emits the events and wakes the lanes.
 *
 * The intake does not validate jobs (`JobMaker` does that), and does not resolve key conflicts (the store does that).
 */
export class Intake {
  /** Public because changes to schedules also join the caller's transaction. */
  readonly transactions: Transactions;
  readonly #store: IntakeOptions['store'];
  readonly #messages: ClusterMessages;
  readonly #events: EngineEvents;
  readonly #lanes: IntakeOptions['lanes'];
  readonly #ambient: IntakeOptions['ambient'];
  readonly #choice: TransactionChoice;
  readonly #inserts: InsertRetry;
  readonly #batcher: InsertBatcher;
  readonly #report: UnsavedReport;
  readonly #buffer: SaveBuffer;
  readonly #logger: EngineLogger;
  readonly #keyed = new KeyedInsertQueue();
  /** Counts the jobs with a business key or idempotency key whose insert is queued or in progress in `#keyed`. */
  readonly #waiting: Backlog;
  /** Has an entry for each `enqueueMany` that lets later calls pass while it waits for a locked key. */
  readonly #passable = new Set<Map<string | undefined, NewJob>>();
  readonly #outstanding = new Outstanding();
  readonly #spool: Spool | undefined;
  readonly #dependents: Pick<Intake, 'flush'>[] = [];
  #taker: JobTaker | undefined;

  constructor({ store, messages, events, transactions, ambient, limits, ...options }: IntakeOptions) {
    this.#store = store;
    this.#messages = messages;
    this.#events = events;
    this.#lanes = options.lanes;
    this.#waiting = new Backlog(limits);
    this.#logger = events.logger.named('RatchetIntake');
    this.#inserts = new InsertRetry(options.spool?.withoutSpooledJobs(store) ?? store, this.#logger);
    const committed = this.#afterCommit.bind(this);
    this.#batcher = new InsertBatcher({ insert: (jobs) => this.#insertUnkeyed(jobs) }, committed);
    this.#report = new UnsavedReport(this.#logger, events);
    this.#spool = options.spool ?? undefined;
    this.#buffer = new SaveBuffer(this.#inserts, committed, options.buffer, this.#report, this.#spool);
    this.#ambient = ambient;
    this.#choice = new TransactionChoice(
      {
        ambient: () => this.#ambientTransaction(),
        callback: () => (options.joinsCallbacks ? this.#surroundingCallback() : undefined),
        probe: (handle) => this.within(handle, () => Promise.resolve()),
      },
      events,
    );
    this.transactions = transactions;
  }

  /**
   * Resolves when the job is committed, or written into the caller's transaction.
   *
   * @param validating - The job, or a promise of it if validation is still running. The transaction is determined at
   * the time of the call, because validation may finish after the caller has left that transaction.
   * @param transaction - A transaction of any supported client, or `false` for none. Defaults to the transaction from
   * the module option `transaction`.
   */
  async submit(validating: MaybePromise<NewJob>, transaction?: unknown): Promise<Submitted> {
    const joined = types.isPromise(validating)
      ? this.#joinTransaction(transaction, validating)
      : this.#joinTransaction(transaction, undefined, validating);
    const [inserted] = joined
      ? await this.#join(joined, async () => [await validating])
      : await this.#commit([await validating], true);
    if (!inserted) throw new TypeError('The job store returned no result for an inserted job.');
    return inserted;
  }

  /** Saves all of the jobs or none. The results are in the same order as the jobs. */
  async submitMany(
    validating: Promise<readonly NewJob[]>,
    transaction?: unknown,
  ): Promise<readonly Submitted[]> {
    const joined = this.#joinTransaction(transaction, validating);
    return joined ? await this.#join(joined, () => validating) : await this.#commit(await validating, false);
  }

  /**
   * Resolves when the jobs are in the in-memory buffer. The jobs are saved later, all or none. They must not have a
   * business key or an idempotency key.
   *
   * @throws `INTAKE_FULL`, `ENQUEUE_ABANDONED`
   */
  async submitBuffered(validating: Promise<readonly NewJob[]>): Promise<Buffered> {
    return await this.#buffer.add(this.#noteUnservedLanes(await validating));
  }

  /**
   * Runs a write other than a job insert, such as a signal. The write joins the given transaction, or else the
   * transaction from the module option `transaction`. Without either, or with `false`, the write commits separately.
   *
   * @param afterCommit - Must not throw. If the write joined a transaction, this callback is not guaranteed to run.
   * @param options - `followsSavepoints` keeps `afterCommit` from running after a rollback to a savepoint. That can cost a
   * query, so leave it out if the callback only sends a wakeup.
   */
  async within<T>(
    transaction: unknown,
    work: (inside: unknown) => Promise<T>,
    afterCommit?: () => void,
    { followsSavepoints = false } = {},
  ): Promise<T> {
    const joined = this.#joinTransaction(transaction);
    if (!joined) {
      const write = (): Promise<T> => work(undefined);
      const writing = this.#spool?.withoutSpool('a batch or a signal', write) ?? write();
      return await this.#outstanding.add(writing).finally(afterCommit);
    }
    return await joined.serially(async () => {
      try {
        await joined.requireOpen();
        if (afterCommit) joined.afterCommit(afterCommit);
        const result = await this.#outstanding.add(work(joined.transaction));
        if (followsSavepoints) await joined.followWrite?.();
        return result;
      } catch (error) {
        joined.doubt?.();
        throw error;
      }
    });
  }

  /**
   * Returns a handle that is tied to the caller's current transaction. An operation with several writes passes this
   * handle to each write, so that all writes go to the same transaction. See `Transactions.pin`.
   */
  pin(transaction: unknown): unknown {
    if (!this.transactions.pin) return transaction;
    const handle = this.#handleFor(transaction);
    return handle === undefined ? transaction : this.transactions.pin(handle);
  }

  /** Keeps this intake open at shutdown until `other`, which spools into this intake, has no unsaved jobs. */
  closeAfter(other: Pick<Intake, 'flush'>): void {
    this.#dependents.push(other);
  }

  /** Lets the worker of this process claim new jobs as part of their insert. */
  offerTo(taker: JobTaker): void {
    this.#taker = taker;
  }

  /** Runs a call of the app with the transaction that the call must use. `given` is its option `transaction`. */
  choose<T>(call: JoiningCall, given: unknown, write: JoiningWrite<T>): Promise<T> {
    // Outside a handler's transaction and a callback, a new job needs only the ambient transaction, which `#handleFor` finds.
    const hasChoice = call.isAction ?? OwnTransaction.current() ?? TransactionCallback.hasAny;
    return hasChoice ? this.#choice.run(call, given, write) : write(given);
  }

  warnCannotJoin(name: string, fix?: string): void {
    this.#choice.warnCannotJoin(name, fix);
  }

  /** True if an enqueue without a `transaction` option would join a transaction. */
  inTransaction(call?: Pick<JoiningCall, 'isBuffered'>): boolean {
    return this.#choice.wouldJoin(call);
  }

  /** Returns the innermost open transaction that the app has begun around the calling code, if any. */
  surroundingTransaction(): unknown {
    const callback = this.#surroundingCallback();
    try {
      return innermost(callback, this.#ambientTransaction());
    } catch (error) {
      // The module option `transaction` may throw outside a request.
      if (!callback) throw error;
      return callback.handle;
    }
  }

  /** The number of jobs with `durability: 'buffered'` that are not saved yet. */
  get buffered(): number {
    return this.#buffer.jobs;
  }

  /** Called by a drain. Resolves when every job that was submitted so far is saved, spooled or rejected. Never rejects. */
  async flush(): Promise<void> {
    this.#spool?.beginDrain();
    await Promise.all([Promise.allSettled(this.#outstanding), this.#buffer.flush()]);
  }

  /** Gives up on the buffered jobs that are not saved yet. Their promises are rejected, and the loss is logged. */
  abandon(): void {
    this.#buffer.abandon();
    // The rejections are handled in microtasks, so `setImmediate` runs late enough to log all rejected jobs.
    setImmediate(() => this.#report.logNow());
  }

  /**
   * Waits for pending inserts, and then removes Ratchet's listeners from the app's database clients. Safe to call
   * twice.
   * Buffered jobs that are not saved within `LAST_FLUSH_MS` are rejected, as are any that are submitted afterwards.
   * This can happen if a handler keeps running after the drain while the database is unreachable.
   */
  async close(): Promise<void> {
    for (const other of this.#dependents) await other.flush();
    await Promise.all([Promise.allSettled(this.#outstanding), this.#closeBuffer()]);
    this.#spool?.close();
    this.#report.logNow();
    await this.transactions.close();
  }

  /** Returns the results of one call. Throws if a job was rejected for its priority, its tenant or its idempotency key. */
  protected accept(jobs: readonly NewJob[], inserted: readonly Inserted[]): readonly Accepted[] {
    if (inserted.some(({ outcome }) => outcome !== 'created')) refuseKeyConflicts(jobs, inserted);
    return requireAccepted(jobs, inserted);
  }

  /** Returns the open transaction that the module option `transaction` finds for the calling code, if any. */
  #ambientTransaction(): unknown {
    if (!this.#ambient) return undefined;
    const { transactions } = this;
    const found = this.#ambient();
    const handle = OwnTransaction.unlessLeft(
      transactions.continuationOf ? transactions.continuationOf(found) : found,
    );
    return transactions.isOpen(handle) ? handle : undefined;
  }

  #surroundingCallback(): TransactionCallback | undefined {
    const callback = this.transactions.surroundingCallback?.();
    // A savepoint in the transaction of a handler or step follows the rules of `OwnTransaction`.
    if (!callback || callback.handle === OwnTransaction.current()?.handle) return undefined;
    return this.#ambient && callback.isSuspendedBy(this.#ambient) ? undefined : callback;
  }

  async #closeBuffer(): Promise<void> {
    await within(realTime, LAST_FLUSH_MS, this.#buffer.flush());
    this.#buffer.close();
    // Wait until the jobs that `close()` rejected have been reported as unsaved.
    await this.#buffer.flush();
  }

  /**
   * Joins the caller's transaction, if any. Call this before the first `await`, while that transaction is
   * still current.
   *
   * @param job - The only job of the call, if it is already built. The store may insert it while joining.
   */
  #joinTransaction(given: unknown, validating?: Promise<unknown>, job?: NewJob): JoinedCall | undefined {
    // Prevent an unhandled rejection. The promise is awaited later, or never if this method throws.
    validating?.catch(() => undefined);
    const handle = this.#handleFor(given);
    try {
      return handle === undefined ? undefined : this.transactions.join(handle, job);
    } catch (error) {
      throw this.#explained(error);
    }
  }

  /** Returns the handle of the transaction that a call joins, or `undefined` if the call joins none. */
  #handleFor(given: unknown): unknown {
    return given === false ? undefined : (given ?? this.#ambientTransaction());
  }

  #explained(error: unknown): unknown {
    return this.#spool ? explainNotSpooled(error, 'a call in a transaction') : error;
  }

  async #commit(jobs: readonly NewJob[], canBatch: boolean): Promise<readonly Submitted[]> {
    try {
      if (this.#spool) {
        if (jobs.length === 0) return [];
        const insert = (): Promise<readonly Accepted[]> =>
          this.#insert(this.#noteUnservedLanes(jobs), canBatch);
        const inserted = await this.#outstanding.add(this.#spool.save(jobs, insert));
        return inserted ?? jobs.map(({ id }) => ({ outcome: 'created', id, isSpooled: true }));
      }
      return await this.#outstanding.add(this.#insert(this.#noteUnservedLanes(jobs), canBatch));
    } catch (error) {
      throw enqueueError(error, jobs);
    }
  }

  async #insert(jobs: readonly NewJob[], canBatch: boolean): Promise<readonly Accepted[]> {
    const [first] = jobs;
    const keys = keysOf(jobs);
    if (canBatch && first && keys.length === 0) return await this.#batcher.add([first]);
    const inserted = await (keys.length > 0 ? this.#insertKeyed(keys, jobs) : this.#insertUnkeyed(jobs));
    this.#afterCommit(jobs, inserted);
    return this.accept(jobs, inserted);
  }

  async #insertUnkeyed(jobs: readonly NewJob[]): Promise<readonly Inserted[]> {
    try {
      const taking = this.#taker?.insertClaimed(jobs);
      if (taking && (await taking)) return jobs.map(({ id }) => ({ outcome: 'created', id, claimed: true }));
    } catch (error) {
      return this.#inserts.insert(jobs, undefined, { error });
    }
    return this.#inserts.insert(jobs);
  }

  async #insertKeyed(keys: readonly string[], jobs: readonly NewJob[]): Promise<readonly Inserted[]> {
    /** The debounced jobs of later calls that have passed this call, by key. */
    const newer = new Map<string | undefined, NewJob>();
    const insert = async (keyWaitedMs: number): Promise<readonly Inserted[]> => {
      // The spool knows jobs by their identity, so they are not copied.
      for (const job of jobs) Object.assign(job, { keyWaitedMs });
      const sent =
        newer.size > 0 ? jobs.map((job) => withNewerCall(job, newer.get(mergeGroupOf(job)))) : jobs;
      const inserted = await this.#inserts.insert(sent);
      this.#noteOvertaking(sent, inserted);
      return inserted;
    };
    // With `replace` or `interrupt`, a call that was passed would cancel the job of the later call.
    const mayBePassed =
      jobs.length > 1 &&
      jobs.every(({ onConflict }) => onConflict !== 'replace' && onConflict !== 'interrupt');
    const stepAside = (): void => void this.#passable.add(newer);
    this.#waiting.enter(jobs);
    try {
      return await this.#keyed.run(keys, insert, mayBePassed ? stepAside : undefined);
    } finally {
      this.#passable.delete(newer);
      this.#waiting.leave(jobs);
    }
  }

  /** Shows saved debounced jobs to the calls that have stepped aside, so that the last payload still runs last. */
  #noteOvertaking(jobs: readonly NewJob[], inserted: readonly Inserted[]): void {
    if (this.#passable.size === 0 || !jobs[0]?.debounce) return;
    inserted.forEach((result, index) => {
      const job = jobs[index];
      if (!job || (result.outcome !== 'created' && !('mergedDueInMs' in result))) return;
      for (const newer of this.#passable) newer.set(mergeGroupOf(job), job);
    });
  }

  async #join(
    joined: JoinedCall,
    validating: () => Promise<readonly NewJob[]>,
  ): Promise<readonly Submitted[]> {
    try {
      return await joined.serially(async () => {
        const jobs = this.#noteUnservedLanes(await validating());
        let inserted: readonly Inserted[];
        try {
          await joined.requireOpen();
          inserted = await this.#outstanding.add(this.#write(jobs, joined));
        } catch (error) {
          joined.doubt?.();
          throw error;
        }
        // If a job is rejected here, nothing was written, and the caller's transaction remains usable.
        return this.accept(jobs, inserted).map((result) => ({ ...result, within: joined.end }));
      });
    } catch (error) {
      // The store may have sent the insert while joining, so `serially` itself can fail with the insert's error.
      throw this.#explained(enqueueError(error, []));
    }
  }

  async #write(jobs: readonly NewJob[], joined: JoinedCall): Promise<readonly Inserted[]> {
    let committed = (): void => undefined;
    const early = joined.inserted?.();
    const startedAt = (early && jobs[0]?.calledAtMs) ?? realTime.monotonicMs();
    // Register the listener before the insert. A caller that sends a raw COMMIT can finish before the insert returns.
    joined.afterCommit(() => committed());
    const inserted = early ? [early] : await this.#store.insert(jobs, joined.transaction);
    committed = () => this.#afterCommit(jobs, inserted, realTime.monotonicMs() - startedAt);
    // `follow` detects if the insert is undone by a rollback to a savepoint, but costs a query. Call it only if there
    // are event listeners or metrics, which must not report a job that does not exist. A wakeup for such a job is
    // harmless, and costs only one empty poll.
    const [created] =
      joined.follow && (this.#events.meter || hasEnqueueListeners(this.#events))
        ? unclaimedJobs(jobs, inserted)
        : [];
    if (created) await joined.follow?.(created.id);
    return inserted;
  }

  /** Wakes the lanes and emits the events for jobs that were just committed. Never throws. */
  #afterCommit(jobs: readonly NewJob[], inserted: readonly Inserted[], sinceInsertMs = 0): void {
    const isAnnounced = inserted.every((result) => 'announced' in result);
    const messages = isAnnounced ? this.#messages.local : this.#messages;
    wakeLanes(messages, unclaimedJobs(jobs, inserted), sinceInsertMs);
    if (jobs[0]?.debounce) {
      wakeLanes(this.#messages, mergedJobs(jobs, inserted), sinceInsertMs);
      warnOfEndlessDebounce(jobs, inserted, this.#logger);
    }
    // A replaced job may have been the first job of an ordered key, and the next job can be in any lane.
    if (inserted.some((result) => 'replacedLimited' in result))
      this.#messages.newWork(LIMITS_LANE, rankOf('normal'));
    announceInterrupts(this.#messages, this.#events, inserted);
    emitEnqueued(this.#events, jobs, inserted);
  }

  #noteUnservedLanes(jobs: readonly NewJob[]): readonly NewJob[] {
    const lanes = this.#lanes;
    if (lanes) for (const { lane } of jobs) if (!lanes.served.has(lane)) lanes.note(lane);
    return jobs;
  }
}

function keysOf(jobs: readonly NewJob[]): string[] {
  const keys = new Set<string>();
  for (const job of jobs) {
    const { businessKey, idempotencyKey } = job;
    if (job.debounce) keys.add(`d${debounceKeyOf(job)}`);
    if (businessKey !== undefined) keys.add(`b${businessKey}`);
    if (idempotencyKey) keys.add(`i${idempotencyKey.key}`);
  }
  return [...keys];
}

/** Gives a debounced job the payload and the options of a later call for its key, as a merge in call order would. */
function withNewerCall(job: NewJob, other: NewJob | undefined): NewJob {
  if (!other || (other.calledAtMs ?? 0) <= (job.calledAtMs ?? 0)) return job;
  const { id, idempotencyKey, keyCheck, parent, keyWaitedMs } = job;
  return { ...other, id, idempotencyKey, keyCheck, parent, keyWaitedMs };
}

/** Returns the jobs that were created and still need a claim. Jobs that were inserted as claimed are excluded. */
function unclaimedJobs(jobs: readonly NewJob[], inserted: readonly Inserted[]): NewJob[] {
  return jobs.filter((_, index) => inserted[index]?.outcome === 'created' && !('claimed' in inserted[index]));
}

/**
 * Returns the debounced jobs that were merged into a waiting job, each with that job's new delay. The waiting job needs
 * another wakeup, because a node skips it while the merge has it locked.
 */
function mergedJobs(jobs: readonly NewJob[], inserted: readonly Inserted[]): NewJob[] {
  return jobs.flatMap((job, index) => {
    const result = inserted[index];
    const delayMs = result?.outcome === 'existing' ? result.mergedDueInMs : undefined;
    return delayMs === undefined ? [] : [{ ...job, delayMs }];
  });
}

/**
 * Emits the events and metrics for the jobs that a commit created or replaced. Call this
 * after the commit. Never throws.
 */
export function emitEnqueued(
  events: EngineEvents,
  jobs: readonly NewJob[],
  inserted: readonly Inserted[],
  nowMs = wallClockMs(),
): void {
  const hasListeners = hasEnqueueListeners(events);
  if (!hasListeners && !events.meter) return;
  // If one job of an insert is rejected, none of its jobs is saved, but the store may still report `created` for the
  // others. `allOrNothing` corrects those results.
  allOrNothing(inserted).forEach((answer, index) => {
    const job = jobs[index];
    if (job && 'mergedDueInMs' in answer) events.meter?.debounced?.(job);
    if (!job || answer.outcome !== 'created') return;
    events.meter?.enqueued(job);
    if (!hasListeners) return;
    if (answer.replaced !== undefined) {
      events.emit(
        'job_canceled',
        withTenant(
          { jobId: answer.replaced, running: false, reason: replacedText(job.id) },
          tenantInText(job.metadata),
        ),
      );
    }
    events.emit('enqueued', enqueuedEvent(job, nowMs));
  });
}

function hasEnqueueListeners(events: EngineEvents): boolean {
  return events.hasListeners('enqueued') || events.hasListeners('job_canceled');
}

function enqueuedEvent(job: NewJob, nowMs: number): JobEnqueuedEvent {
  const { id, name, lane, priority, delayMs, runAt, parent } = job;
  const dueAt = runAt ?? (delayMs > 0 ? new Date(nowMs + delayMs) : undefined);
  const tenant = job.metadata && tenantInText(job.metadata);
  return defined({
    jobId: id,
    name,
    lane,
    tenant,
    priority: priorityOf(priority),
    dueAt,
    parentId: parent?.id,
  });
}

/**
 * A commit that comes this long after its insert counts as late. Nodes scan for jobs in order of due time, and may have
 * passed the job while it was still invisible. The wakeup for a late commit therefore tells them to scan from an
 * earlier time.
 */
const LATE_COMMIT_MS = 100;

/**
 * The largest error that is expected in this process's clock. If a job's `runAt` is less than this far in the future,
 * the job may already be due. Its wakeup then carries no due time, and the woken node queries the database instead.
 */
const MAX_CLOCK_SKEW_MS = 3_600_000;

/** Sends the wakeups for a commit: one for each lane and priority that got a job, with the earliest due time. */
export function wakeLanes(
  messages: Pick<ClusterMessages, 'newWork'>,
  jobs: readonly NewJob[],
  sinceInsertMs = 0,
): void {
  const forFew = jobs.length <= FEW_JOBS && jobs.every(isDueAtOnce) ? forOneNode(jobs) : {};
  const streams = new Map<string, { readonly job: NewJob; dueInMs: number; behind: boolean }>();
  for (const job of jobs) {
    const distance = job.runAt ? job.runAt.getTime() - wallClockMs() : job.delayMs - sinceInsertMs;
    const dueInMs = distance > (job.runAt ? MAX_CLOCK_SKEW_MS : 0) ? distance : 0;
    const key = `${job.priority}${job.lane}`;
    const stream = streams.get(key) ?? { job, dueInMs, behind: false };
    stream.dueInMs = Math.min(stream.dueInMs, dueInMs);
    stream.behind ||= dueInMs === 0 && (job.runAt !== undefined || sinceInsertMs > LATE_COMMIT_MS);
    streams.set(key, stream);
  }
  for (const { job, dueInMs, behind } of streams.values())
    messages.newWork(
      job.lane,
      job.priority,
      behind ? { behind, ...forFew } : dueInMs > 0 ? { dueInMs } : forFew,
    );
  for (const name of new Set(jobs.filter(hasStatedKey).map((job) => job.name)))
    messages.newWork(orderLaneOf(name), rankOf('normal'));
}
