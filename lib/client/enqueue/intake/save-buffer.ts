/**
 * Implements `durability: 'buffered'` for `Intake`. `SaveBuffer` keeps jobs in memory until the insert commits.
 * A buffered job must never be lost silently, so `UnsavedReport` reports every job that could not be saved.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { Outstanding } from '../../../support/collections/renewed-map.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { tenantInText, withTenant } from '../../../jobs/values/job-extras.js';
import { describeError, errorMessage } from '../../../errors/describe-error.js';
import { isKeyUnavailable } from '../../../errors/encryption-error.js';
import { counted } from '../../../errors/wording.js';
import type { EngineEvents } from '../../../events/engine-events.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import { faultKindOf } from '../../../store/faults/store-fault.js';
import { Alarm, realTime } from '../../../support/timing/clock.js';
import type { Spool } from '../spool/spool.js';
import { Backlog, type BacklogLimits, InsertBatcher } from './insert-batcher.js';
import { enqueueError, type InsertRetry } from './insert-retry.js';

const UNBOUNDED: BacklogLimits = { jobs: Infinity, bytes: Infinity };

/** The buffers that hold jobs. They share one listener for the exit, because Node reports many listeners as a leak. */
const filledBuffers = new Set<SaveBuffer>();
const reportExit = (): void => filledBuffers.forEach((buffer) => buffer.report.exited(buffer.jobs));

/** The result of a call whose jobs were accepted into the buffer. */
export interface Buffered {
  /** Resolves when the jobs are committed, or a drain has spooled them. An ignored rejection does not cause an `unhandledRejection`. */
  readonly saved: Promise<void>;
  /** True once a drain has put the jobs into the spool instead of the database. */
  readonly isSpooled?: boolean;
}

interface Caller {
  readonly jobs: readonly NewJob[];
  readonly enter: () => void;
  readonly rejectCall: (error: unknown) => void;
}

/**
 * Accepts buffered jobs immediately and saves them in call order, with one combined insert at a time. The inserts are
 * retried for as long as the database is unreachable, or the data key is unavailable.
 *
 * A job takes up space in the buffer until it is committed or rejected. When the buffer is full, further calls wait in
 * order. The waiting calls may hold as many jobs and bytes as the buffer itself. Any further call is rejected
 * immediately.
 */
export class SaveBuffer {
  readonly #batcher: InsertBatcher;
  readonly #taken: Backlog;
  readonly #waiting: Backlog;
  readonly #callers: Caller[] = [];
  readonly #outstanding = new Outstanding();
  #stop = new AbortController();
  #isClosed = false;

  constructor(
    private readonly inserts: Pick<InsertRetry, 'insert'>,
    /** Called after each commit. Must not throw. */
    committed: (jobs: readonly NewJob[], inserted: readonly Inserted[]) => void,
    limits: BacklogLimits,
    readonly report: UnsavedReport,
    private readonly spool?: Spool,
  ) {
    this.#taken = new Backlog(limits);
    this.#waiting = new Backlog(limits);
    this.#batcher = new InsertBatcher(
      { insert: (jobs) => this.#insert(jobs) },
      (jobs, inserted) => {
        report.noteSuccess();
        committed(jobs, inserted);
      },
      { waiting: new Backlog(UNBOUNDED), inFlight: 1 },
    );
  }

  /** The number of jobs that are not saved yet, including the jobs of calls that wait for space in the buffer. */
  get jobs(): number {
    return this.#taken.jobs + this.#waiting.jobs;
  }

  /**
   * Resolves when the jobs are in the buffer. The jobs must have no keys and no parent.
   *
   * @throws `INTAKE_FULL` if too many calls already wait for space.
   * @throws `ENQUEUE_ABANDONED` if the application has stopped, or stops while the call waits.
   */
  async add(jobs: readonly NewJob[]): Promise<Buffered> {
    if (jobs.length === 0) return { saved: Promise.resolve() };
    if (this.#isClosed) throw ratchetError('ENQUEUE_ABANDONED');
    if (this.#callers.length === 0 && this.#taken.hasCapacityFor(jobs)) return this.#take(jobs);
    this.#waiting.enter(jobs);
    const admitted = new Promise<Buffered>((resolve, reject) => {
      this.#callers.push({ jobs, enter: () => resolve(this.#take(jobs)), rejectCall: reject });
    });
    return await this.#outstanding.add(admitted);
  }

  /** Resolves when every job that was added so far is saved or rejected. Never rejects. */
  async flush(): Promise<void> {
    // For a call that still waits for space, wait until its jobs have entered the buffer and are saved.
    await Promise.allSettled([...this.#outstanding].map((one) => one.then(savedOf)));
  }

  /** Rejects and reports all jobs that are not saved yet. The buffer still accepts new jobs afterwards. */
  abandon(): void {
    for (const { jobs, rejectCall } of this.#callers.splice(0)) {
      const error = ratchetError('ENQUEUE_ABANDONED');
      this.#waiting.leave(jobs);
      this.report.unsaved(jobs, error);
      rejectCall(error);
    }
    this.#batcher.abandon(() => ratchetError('ENQUEUE_ABANDONED'));
    this.#stop.abort();
    this.#stop = new AbortController();
  }

  /** Rejects all unsaved jobs and all future calls, because after shutdown nothing would wait for their inserts. */
  close(): void {
    this.#isClosed = true;
    this.abandon();
  }

  #take(jobs: readonly NewJob[]): Buffered {
    this.#taken.enter(jobs);
    if (filledBuffers.size === 0) process.on('exit', reportExit);
    filledBuffers.add(this);
    const state = { isSpooled: false };
    return Object.assign(state, { saved: this.#outstanding.add(this.#save(jobs, state)) });
  }

  async #save(jobs: readonly NewJob[], state: { isSpooled: boolean }): Promise<void> {
    try {
      if (this.spool) state.isSpooled = await this.spool.saveBuffered(jobs, () => this.#batcher.add(jobs));
      else await this.#batcher.add(jobs);
    } catch (cause) {
      const error = enqueueError(cause, jobs);
      this.report.unsaved(jobs, error);
      throw error;
    } finally {
      this.#taken.leave(jobs);
      this.#admit();
      if (this.jobs === 0) filledBuffers.delete(this);
      if (filledBuffers.size === 0) process.off('exit', reportExit);
    }
  }

  #admit(): void {
    for (;;) {
      const [next] = this.#callers;
      if (!next || !this.#taken.hasCapacityFor(next.jobs)) return;
      this.#callers.shift();
      this.#waiting.leave(next.jobs);
      next.enter();
    }
  }

  async #insert(jobs: readonly NewJob[]): Promise<readonly Inserted[]> {
    const { inserts, report } = this;
    // A failed insert that is being retried in smaller parts can still get here after the buffer was closed.
    if (this.#isClosed) throw ratchetError('ENQUEUE_ABANDONED');
    const { signal } = this.#stop;
    const failed = (error: unknown): void => {
      // Do not log a deadlock or a serialization failure. The insert is retried immediately.
      if (faultKindOf(error) !== 'rolled_back') report.warnRetrying(this.jobs, error);
    };
    try {
      return await inserts.insert(jobs, { signal, failed });
    } catch (cause) {
      const kind = faultKindOf(cause);
      // Errors of these kinds are normally retried. If the retries were aborted, report the jobs as abandoned instead
      // of throwing the database error.
      const isCutOff =
        signal.aborted && (kind === 'unavailable' || kind === 'rolled_back' || isKeyUnavailable(cause));
      throw isCutOff ? ratchetError('ENQUEUE_ABANDONED', { cause }) : cause;
    }
  }
}

function savedOf(answer: unknown): unknown {
  return (answer as Partial<Buffered> | undefined)?.saved;
}

/** The minimum time between two log lines about unsaved jobs. */
const LOG_INTERVAL_MS = 1_000;
const MAX_NAMES = 5;

/**
 * Reports buffered jobs that could not be saved, because the caller may never check `saved`. Each job gets an event,
 * and at most one log line per second lists the job names and counts. The class also logs periodically while buffered
 * jobs wait for the database, and once when saving works again.
 */
export class UnsavedReport {
  /** The number of unsaved jobs for each job name, since the last log line. */
  readonly #counts = new Map<string, number>();
  #lastError: unknown;
  #loggedAtMs = Number.NEGATIVE_INFINITY;
  readonly #nextLine = new Alarm(realTime, { background: true });

  constructor(
    private readonly logger: EngineLogger,
    private readonly events: EngineEvents,
  ) {}

  /** Reports jobs that were not saved, or for which it is unknown whether the insert was committed. */
  unsaved(jobs: readonly NewJob[], error: unknown): void {
    this.#lastError = error;
    for (const { name } of jobs) this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    if (this.events.hasListeners('unsaved')) {
      const text = describeError(error).message;
      for (const { id, name, lane, metadata } of jobs)
        this.events.emit(
          'unsaved',
          withTenant({ jobId: id, name, lane, error: text }, tenantInText(metadata)),
        );
    }
    if (this.#nextLine.isSet) return;
    const waitMs = this.#loggedAtMs + LOG_INTERVAL_MS - realTime.monotonicMs();
    // Always log from a timer. One failed insert can affect several `enqueue` calls, and they should share one log
    // line.
    this.#nextLine.set(waitMs, () => this.logNow());
  }

  /** Immediately logs the unsaved jobs that have not been logged yet. */
  logNow(): void {
    this.#nextLine.clear();
    if (this.#counts.size === 0) return;
    const names = [...this.#counts].sort(([, one], [, other]) => other - one);
    const count = names.reduce((sum, [, more]) => sum + more, 0);
    const list = names.slice(0, MAX_NAMES).map(([name, more]) => `${name} (${more})`);
    const rest = names.length > MAX_NAMES ? `, and ${counted(names.length - MAX_NAMES, 'other name')}` : '';
    this.#counts.clear();
    this.#loggedAtMs = realTime.monotonicMs();
    this.logger.error(
      `${counted(count, 'buffered job')} could not be saved: ${list.join(', ')}${rest}. ` +
        `Ratchet will not try again. ${count > 1 ? 'Last error' : 'Error'}: ${errorMessage(this.#lastError)}`,
    );
  }

  exited(jobs: number): void {
    this.logger.error(
      `The process is exiting with ${counted(jobs, 'buffered job')} that may not have been saved. ` +
        'Such jobs are lost. Await app.close() or handle.saved before the process exits.',
    );
  }

  /** Warns that an insert failed and will be retried. The warning is throttled. */
  warnRetrying(jobs: number, error: unknown): void {
    this.logger.warn('BUFFERED_JOBS_NOT_SAVED', { count: jobs, them: jobs === 1 ? 'it' : 'them', error });
  }

  /** Called after each committed insert. Logs the recovery if an outage was logged before. */
  noteSuccess(): void {
    if (this.logger.resolved('BUFFERED_JOBS_NOT_SAVED'))
      this.logger.log('Buffered jobs are being saved again.');
  }
}
