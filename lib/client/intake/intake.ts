import { performance } from 'node:perf_hooks';
import { setImmediate } from 'node:timers';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { defined } from '../../support/collections/defined.js';
import { Outstanding } from '../../support/collections/renewed-map.js';
import { priorityOf } from '../../jobs/priority.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { JobEnqueuedEvent } from '../../events/ratchet-event-map.js';
import { allOrNothing, type Inserted, type NewJob } from '../../store/new-job.js';
import { realTime, within } from '../../support/timing/clock.js';
import type { JobRecords } from '../../store/job-records.js';
import { accepted, type Accepted, Backlog, type BacklogLimits, Gathering, KeyedTurns } from './gathering.js';
import { enqueueError, InsertRetry } from './insert-retry.js';
import type { JoinedCall, Transactions } from '../../store/transactions.js';
import { type Buffered, SaveBuffer, UnsavedReport } from './save-buffer.js';
import type { TransactionEnd } from '../../store/transaction-end.js';

/** What became of one job; written into a caller's transaction, it is not there before that has committed, if it does. */
export type Submitted = Accepted & { readonly within?: TransactionEnd };

/** The worker of this process, which may take new jobs as its own claims: they are *born claimed*, and need no wakeup. */
export interface JobTaker {
  /**
   * For jobs without keys, outside transactions. Resolves with whether they are committed; `undefined` is a no at once. Rejects only
   * when the commit is unknown.
   */
  insertClaimed(jobs: readonly NewJob[]): Promise<boolean> | undefined;
}

export interface IntakeOptions {
  readonly store: Pick<JobRecords, 'insert' | 'get'>;
  readonly messages: ClusterMessages;
  /** Told of every commit that is heard of. */
  readonly events: EngineEvents;
  readonly transactions: Transactions;
  /** The module option `transaction`. */
  readonly ambient?: () => unknown;
  /** How many jobs with keys may wait. */
  readonly limits?: BacklogLimits;
  /** `note` hears of each job whose lane is not among the `served`. It must not throw. */
  readonly lanes?: { readonly served: ReadonlySet<string>; note(lane: string): void };
  /** What `durability: 'buffered'` may keep in memory. */
  readonly buffer: BacklogLimits;
  /** Hears of buffered jobs that are not saved. */
  readonly logger?: LineLogger;
}

/** What a close waits for buffered jobs, in milliseconds; the drain has had its time for them. */
const LAST_FLUSH_MS = 1_000;
const SILENT: LineLogger = { log: () => undefined, warn: () => undefined, error: () => undefined };

/**
 * The way in for every new job, whoever enqueues it: into the caller's transaction, into a gathered insert, or by a
 * statement of its own when it has a key. Tells the engine after the commit.
 *
 * It checks nothing of a job (the scheduler did) and decides nothing about keys (the store does).
 */
export class Intake {
  /** Schedules join them too. */
  readonly transactions: Transactions;
  readonly #store: IntakeOptions['store'];
  readonly #messages: ClusterMessages;
  readonly #events: EngineEvents;
  readonly #lanes: IntakeOptions['lanes'];
  readonly #ambient: IntakeOptions['ambient'];
  readonly #inserts: InsertRetry;
  readonly #gathering: Gathering;
  readonly #report: UnsavedReport;
  readonly #buffer: SaveBuffer;
  readonly #keyed = new KeyedTurns();
  /** For their keys and a slot. */
  readonly #waiting: Backlog;
  readonly #outstanding = new Outstanding();
  #taker: JobTaker | undefined;

  constructor({ store, messages, events, transactions, ambient, limits, ...options }: IntakeOptions) {
    this.#store = store;
    this.#messages = messages;
    this.#events = events;
    this.#lanes = options.lanes;
    this.#waiting = new Backlog(limits);
    this.#inserts = new InsertRetry(store);
    const committed = this.#committed.bind(this);
    this.#gathering = new Gathering({ insert: (jobs) => this.#insertUnkeyed(jobs) }, committed);
    this.#report = new UnsavedReport(options.logger ?? SILENT, events);
    this.#buffer = new SaveBuffer(this.#inserts, committed, options.buffer, this.#report);
    this.#ambient = ambient;
    this.transactions = transactions;
  }

  /**
   * Resolves when the job is committed, or written into the caller's transaction.
   *
   * @param making - the job, while it is still being checked: the transaction that counts is the one of the call, and the
   *   checks may last longer than that.
   * @param transaction - of any client; without it the module's ambient one is asked.
   */
  async submit(making: Promise<NewJob>, transaction?: unknown): Promise<Submitted> {
    const joined = this.#find(transaction, making);
    const [inserted] = joined
      ? await this.#join(joined, async () => [await making])
      : await this.#commit([await making], true);
    if (!inserted) throw new TypeError('The job store gave no answer for a job.');
    return inserted;
  }

  /** All or nothing; the answers are in the order of the jobs. */
  async submitMany(making: Promise<readonly NewJob[]>, transaction?: unknown): Promise<readonly Submitted[]> {
    const joined = this.#find(transaction, making);
    return joined ? await this.#join(joined, () => making) : await this.#commit(await making, false);
  }

  /**
   * Resolves when the jobs are in the buffer, from where they are saved together, all or nothing. They have no keys.
   *
   * @throws IntakeFullError, EnqueueAbandonedError
   */
  async submitBuffered(making: Promise<readonly NewJob[]>): Promise<Buffered> {
    return await this.#buffer.add(this.#noted(await making));
  }

  /**
   * For what is written beside jobs: in the caller's transaction or the ambient one, else by itself.
   *
   * @param afterCommit - must not throw. After the commit of a transaction it is not called for certain.
   */
  async within<T>(
    transaction: unknown,
    work: (inside: unknown) => Promise<T>,
    afterCommit?: () => void,
  ): Promise<T> {
    const joined = this.#find(transaction, Promise.resolve());
    if (!joined) return await this.#outstanding.add(work(undefined)).finally(afterCommit);
    return await joined.inTurn(async () => {
      try {
        await joined.requireOpen();
        if (afterCommit) joined.afterCommit(afterCommit);
        return await this.#outstanding.add(work(joined.transaction));
      } catch (error) {
        joined.doubt?.();
        throw error;
      }
    });
  }

  /** For a call that writes several times: returns the `transaction` to give each time. See {@link Transactions.pin}. */
  pin(transaction: unknown): unknown {
    if (!this.transactions.pin) return transaction;
    const handle = transaction ?? this.ambientTransaction();
    return handle === undefined ? undefined : this.transactions.pin(handle);
  }

  offerTo(taker: JobTaker): void {
    this.#taker = taker;
  }

  /** Whether a plain call would join a transaction of its own accord now. */
  inTransaction(): boolean {
    return this.ambientTransaction() !== undefined;
  }

  /** The transaction that the module option `transaction` finds for the calling code. */
  ambientTransaction(): unknown {
    if (!this.#ambient) return undefined;
    const handle = this.#ambient();
    return this.transactions.isOpen(handle) ? handle : undefined;
  }

  /** Jobs of `durability: 'buffered'` that are not saved yet. */
  get buffered(): number {
    return this.#buffer.jobs;
  }

  /** Resolves when everything that was submitted so far has its answer. Never rejects. */
  async flush(): Promise<void> {
    await Promise.all([Promise.allSettled(this.#outstanding), this.#buffer.flush()]);
  }

  /** Buffered jobs that are not saved yet never will be: they are refused, and said to be. */
  abandon(): void {
    this.#buffer.abandon();
    // The refusals arrive within this turn.
    setImmediate(() => this.#report.tell());
  }

  /**
   * Flushes, and takes its listeners out of the app's clients. Idempotent. Buffered jobs that are not saved soon (a handler that
   * outlived the drain may have made some while the database is away) are refused, and so are those that come later.
   */
  async close(): Promise<void> {
    await Promise.all([Promise.allSettled(this.#outstanding), this.#closeBuffer()]);
    this.#report.tell();
    await this.transactions.close();
  }

  async #closeBuffer(): Promise<void> {
    await within(realTime, LAST_FLUSH_MS, this.#buffer.flush());
    this.#buffer.close();
    // What was refused says so.
    await this.#buffer.flush();
  }

  /** Called before anything is awaited. */
  #find(given: unknown, making: Promise<unknown>): JoinedCall | undefined {
    // Awaited later, or never when this throws.
    making.catch(() => undefined);
    const handle = given ?? this.ambientTransaction();
    return handle === undefined ? undefined : this.transactions.join(handle);
  }

  async #commit(jobs: readonly NewJob[], gathered: boolean): Promise<readonly Accepted[]> {
    try {
      return await this.#outstanding.add(this.#insert(this.#noted(jobs), gathered));
    } catch (error) {
      throw enqueueError(
        error,
        jobs.map(({ id }) => id),
      );
    }
  }

  async #insert(jobs: readonly NewJob[], gathered: boolean): Promise<readonly Accepted[]> {
    const [first] = jobs;
    const keys = keysOf(jobs);
    if (gathered && first && keys.length === 0) return await this.#gathering.add([first]);
    const insert = (): Promise<readonly Inserted[]> => this.#inserts.insert(jobs);
    const inserted = await (keys.length > 0 ? this.#inTurn(keys, jobs, insert) : this.#insertUnkeyed(jobs));
    this.#committed(jobs, inserted);
    return accepted(jobs, inserted);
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

  async #inTurn<T>(keys: readonly string[], jobs: readonly NewJob[], work: () => Promise<T>): Promise<T> {
    this.#waiting.enter(jobs);
    try {
      return await this.#keyed.run(keys, work);
    } finally {
      this.#waiting.leave(jobs);
    }
  }

  #join(joined: JoinedCall, making: () => Promise<readonly NewJob[]>): Promise<readonly Submitted[]> {
    return joined.inTurn(async () => {
      const jobs = this.#noted(await making());
      let inserted: readonly Inserted[];
      try {
        await joined.requireOpen();
        inserted = await this.#outstanding.add(this.#write(jobs, joined));
      } catch (error) {
        joined.doubt?.();
        throw enqueueError(error, []);
      }
      // A refusal has written nothing, and the transaction goes on.
      return accepted(jobs, inserted).map((one) => ({ ...one, within: joined.end }));
    });
  }

  async #write(jobs: readonly NewJob[], joined: JoinedCall): Promise<readonly Inserted[]> {
    let committed = (): void => undefined;
    const startedAt = performance.now();
    // Before the insert: who sends COMMIT as text does not wait for us.
    joined.afterCommit(() => committed());
    const inserted = await this.#store.insert(jobs, joined.transaction);
    committed = () => this.#committed(jobs, inserted, performance.now() - startedAt);
    // A wakeup too many costs one look at an empty queue; an event or a count too many would be untrue.
    const [created] =
      joined.follow && (this.#events.meter || isHeard(this.#events)) ? pending(jobs, inserted) : [];
    if (created) await joined.follow?.(created.id);
    return inserted;
  }

  /** Cannot throw. */
  #committed(jobs: readonly NewJob[], inserted: readonly Inserted[], sinceInsertMs = 0): void {
    wakeLanes(this.#messages, pending(jobs, inserted), sinceInsertMs);
    announce(this.#events, jobs, inserted);
  }

  #noted(jobs: readonly NewJob[]): readonly NewJob[] {
    const lanes = this.#lanes;
    if (lanes) for (const { lane } of jobs) if (!lanes.served.has(lane)) lanes.note(lane);
    return jobs;
  }
}

function keysOf(jobs: readonly NewJob[]): string[] {
  const keys = new Set<string>();
  for (const { businessKey, idempotencyKey } of jobs) {
    if (businessKey !== undefined) keys.add(`b${businessKey}`);
    if (idempotencyKey) keys.add(`i${idempotencyKey.key}`);
  }
  return [...keys];
}

/** Those that were created, and wait for a claim. */
function pending(jobs: readonly NewJob[], inserted: readonly Inserted[]): NewJob[] {
  return jobs.filter((_, index) => inserted[index]?.outcome === 'created' && !('claimed' in inserted[index]));
}

/** Tells of the jobs that one commit brought, and of those that they took the place of. To be called after the commit. Cannot throw. */
export function announce(
  events: EngineEvents,
  jobs: readonly NewJob[],
  inserted: readonly Inserted[],
  nowMs = Date.now(),
): void {
  const heard = isHeard(events);
  if (!heard && !events.meter) return;
  // A store may answer for each job as if it had come alone.
  allOrNothing(inserted).forEach((answer, index) => {
    const job = jobs[index];
    if (!job || answer.outcome !== 'created') return;
    events.meter?.enqueued(job);
    if (!heard) return;
    if (answer.replaced !== undefined) {
      events.emit('withdrawn', { jobId: answer.replaced, running: false });
    }
    events.emit('enqueued', enqueuedEvent(job, nowMs));
  });
}

function isHeard(events: EngineEvents): boolean {
  return events.heard('enqueued') || events.heard('withdrawn');
}

function enqueuedEvent(job: NewJob, nowMs: number): JobEnqueuedEvent {
  const { id, name, lane, priority, delayMs, runAt, parent } = job;
  const dueAt = runAt ?? (delayMs > 0 ? new Date(nowMs + delayMs) : undefined);
  return defined({ jobId: id, name, lane, priority: priorityOf(priority), dueAt, parentId: parent?.id });
}

/**
 * A commit this long after its insert may be passed already: a claim has gone beyond the job's due time, and a floor may stand there.
 */
const LATE_COMMIT_MS = 100;

/**
 * An absolute due time is judged by this process's clock, which may be wrong. Within this distance the wakeup says nothing
 * of time, and whoever it wakes asks the database.
 */
const CLOCK_DOUBT_MS = 3_600_000;

/** Sends the wakeups that one commit is worth: one for each stream that got a job, with the earliest due time. */
export function wakeLanes(messages: ClusterMessages, jobs: readonly NewJob[], sinceInsertMs = 0): void {
  const streams = new Map<string, { readonly job: NewJob; dueInMs: number; behind: boolean }>();
  for (const job of jobs) {
    const distance = job.runAt ? job.runAt.getTime() - Date.now() : job.delayMs - sinceInsertMs;
    const dueInMs = distance > (job.runAt ? CLOCK_DOUBT_MS : 0) ? distance : 0;
    const key = `${job.priority}${job.lane}`;
    const stream = streams.get(key) ?? { job, dueInMs, behind: false };
    stream.dueInMs = Math.min(stream.dueInMs, dueInMs);
    stream.behind ||= dueInMs === 0 && (job.runAt !== undefined || sinceInsertMs > LATE_COMMIT_MS);
    streams.set(key, stream);
  }
  for (const { job, dueInMs, behind } of streams.values())
    messages.newWork(job.lane, job.priority, behind ? { behind } : dueInMs > 0 ? { dueInMs } : {});
}
