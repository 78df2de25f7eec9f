/**
 * Stores the jobs of an enqueue in the spool while the database is away. `Intake` calls this class if the app has the
 * option `spool`. An insert that was given up may still commit later. The store's receipts make that harmless.
 */
import { setImmediate } from 'node:timers/promises';
import type { EntryCipher } from '../../../encryption/entry-cipher.js';
import { ratchetError } from '../../../errors/catalogue.js';
import { tenantInText, withTenant } from '../../../jobs/values/job-extras.js';
import { describeError, errorMessage } from '../../../errors/describe-error.js';
import type { EngineEvents } from '../../../events/engine-events.js';
import type { SpoolStatus } from '../../../events/ratchet-monitor.js';
import { currentJob } from '../../../jobs/current-job.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import { hasStatedKey, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import { leavesTrace, RECEIPT_MS } from '../../../store/jobs/spooled-job.js';
import { faultKindOf, isKeyLocked, isLockTimeout, isUnanswered } from '../../../store/faults/store-fault.js';
import { defined } from '../../../support/collections/defined.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { inOwnContext, inTime, realTime, within } from '../../../support/timing/clock.js';
import { KEY_WAIT_PACE } from '../intake/insert-batcher.js';
import { offeredToSpool } from '../intake/insert-retry.js';
import { DrainQueue, type PutOutcome } from './drain-queue.js';
import { OutageWatch } from './outage-watch.js';
import { datedJobs, writeEntry } from './spool-entry.js';

export interface SpoolSettings {
  readonly put: (entry: string, ids: readonly string[], name: string) => unknown;
  readonly afterMs: number;
  readonly timeoutMs: number;
}

export interface SpoolParts {
  readonly instance: string;
  readonly settings: SpoolSettings;
  readonly store: Pick<JobRecords, 'now' | 'restore' | 'restoredIds'>;
  readonly cipher: EntryCipher;
  readonly events: EngineEvents;
  readonly logger: EngineLogger;
}

/** A failed `put` is reported for this time. Only another `put` could show that the spool still fails. */
const PROBLEM_MS = 30_000;
/** `explain` knows this many of the jobs that this process has spooled. */
const MAX_REMEMBERED_IDS = 10_000;
/** The wait grows by `spool.after` for this many jobs, because a large insert is slow even on a healthy database. */
const JOBS_PER_WAIT = 10_000;

export class Spool {
  readonly #outage: OutageWatch;
  /** The buffered calls that are not saved yet. Each function starts the timeout of its call. */
  readonly #waitingForDrain = new Set<() => void>();
  readonly #drainQueue = new DrainQueue((calls) => this.#put(calls, true));
  readonly #spooled = new WeakSet<NewJob>();
  readonly #spooledIds = new Set<string>();
  /** For each job name, the last job that was given to the spool. The next entry names that job, to keep the order. */
  readonly #lastByName = new Map<string, { readonly id: string; readonly putAtMs: number } | undefined>();
  #isDraining = false;
  #problem: string | undefined;
  #problemAtMs = 0;
  /** When the database last answered an insert by saying that a key is locked. */
  #keyLockedAtMs = -Infinity;

  constructor(private readonly parts: SpoolParts) {
    const { store, settings, logger } = parts;
    this.#outage = new OutageWatch(store, settings.afterMs, logger, () => (this.#problem = undefined));
  }

  /** Reads the database's clock now, because an entry needs that reading during an outage. */
  async onModuleInit(): Promise<void> {
    await this.#outage.check();
  }

  hasSpooled(id: string): boolean {
    return this.#spooledIds.has(id);
  }

  /**
   * Returns a store whose `insert` leaves out the jobs that are in the spool. Their inserts are still queued or retried,
   * and a job that such an insert saves before its move could run twice if it drops its history.
   */
  withoutSpooledJobs(store: Pick<JobRecords, 'insert' | 'get'>): Pick<JobRecords, 'insert' | 'get'> {
    const send = (jobs: readonly NewJob[]): Promise<readonly Inserted[]> =>
      store.insert(jobs).catch((error: unknown) => {
        if (isKeyLocked(error)) this.#keyLockedAtMs = realTime.monotonicMs();
        throw error;
      });
    return {
      get: (id) => store.get(id),
      insert: async (jobs) => {
        const sent = jobs.filter((job) => !this.#spooled.has(job));
        if (sent.length === jobs.length) return await send(jobs);
        const results = sent.length > 0 ? await send(sent) : [];
        const byJob = new Map(sent.map((job, index) => [job, results[index]]));
        return jobs.map((job): Inserted => byJob.get(job) ?? { outcome: 'existing', id: job.id });
      },
    };
  }

  status(): SpoolStatus {
    const isFailing = this.#outage.isAway && realTime.monotonicMs() - this.#problemAtMs < PROBLEM_MS;
    return defined({ active: this.#outage.isAway, problem: isFailing ? this.#problem : undefined });
  }

  /** Returns the result of `insert`, or undefined if the jobs are in the spool. */
  async save<T>(jobs: readonly NewJob[], insert: () => Promise<T>): Promise<T | undefined> {
    const obstacle = whyNotSpoolable(jobs);
    if (obstacle !== undefined) return await this.withoutSpool(obstacle, insert);
    if (this.#outage.isClosed) return await insert();
    for (const job of jobs) Object.assign(job, { mayBeSpooled: true });
    const isTraceable = leavesTrace(jobs);
    let wasOffered = this.#outage.isAway;
    if (wasOffered) {
      if ((await this.#put([jobs], false)) === 'stored') return undefined;
      // The spool may have stored the entry anyway, and its move could not see a job that was inserted now.
      if (!isTraceable) throw this.#unavailable(undefined);
    }
    const inserting = insert();
    if (!wasOffered && (await this.#detectOutage(jobs, inserting))) {
      const isInDoubt = !(await hasFailedCleanly(inserting, !isTraceable));
      wasOffered = isTraceable || !isInDoubt;
      if (wasOffered && (await this.#put([jobs], isInDoubt)) === 'stored') return undefined;
    }
    // Without the spool's help, the call waits for the database as it would without the option.
    try {
      const inserted = await inserting;
      this.#outage.noteSaved();
      if (wasOffered) await this.#writeReceipts(jobs);
      return inserted;
    } catch (error) {
      if (wasOffered && faultKindOf(error) === 'bad_row' && (await this.#wasRestored(jobs))) return undefined;
      throw isCleanOutage(error) ? this.#unavailable(error) : error;
    }
  }

  /**
   * Runs a write that cannot be spooled. During a known outage, a probe goes first. So the caller does not wait for the
   * timeout of a silent database, and is not rejected when the database has just come back.
   */
  async withoutSpool<T>(what: string, write: () => Promise<T>): Promise<T> {
    if (this.#outage.isAway && !currentJob() && !(await this.#outage.check()) && this.status().active)
      throw notSpooled(what);
    return await write().catch((error: unknown) => {
      throw explainNotSpooled(error, what);
    });
  }

  /** Waits for the insert of buffered jobs, and spools them if a drain cannot save them. Resolves to true if it did. */
  async saveBuffered(jobs: readonly NewJob[], insert: () => Promise<unknown>): Promise<boolean> {
    if (whyNotSpoolable(jobs) !== undefined) return await insert().then(() => false);
    for (const job of jobs) Object.assign(job, { mayBeSpooled: true });
    const inserting = insert();
    if (!this.#isDraining) {
      let wake = (): void => undefined;
      await new Promise<void>((resolve) => {
        this.#waitingForDrain.add((wake = () => resolve()));
        inserting.then(wake, wake);
      });
      this.#waitingForDrain.delete(wake);
    }
    let isSaved = false;
    inserting.then(
      () => (isSaved = true),
      () => undefined,
    );
    const isLost = this.#isDraining && (await this.#detectOutage(jobs, inserting, this.#outage.isAway));
    // No caller can repeat these jobs, so they are spooled even if their move could not find an earlier insert.
    const outcome = isLost ? await this.#drainQueue.add({ jobs, isSaved: () => isSaved }) : 'skipped';
    if (outcome === 'stored') return true;
    await inserting.catch((error: unknown) => {
      // That error says that the jobs do not exist, but a `put` that failed may have stored them.
      throw outcome !== 'skipped' && describeError(error).code === 'ENQUEUE_ABANDONED'
        ? this.#unavailable(error)
        : error;
    });
    return false;
  }

  beginDrain(): void {
    this.#isDraining = true;
    for (const wake of this.#waitingForDrain) wake();
  }

  close(): void {
    this.#outage.close();
  }

  /** True if the database is unreachable, or stays silent. Later calls then skip the database. */
  async #detectOutage(
    jobs: readonly NewJob[],
    inserting: Promise<unknown>,
    skipsWait = false,
  ): Promise<boolean> {
    let isLost = true as boolean;
    const answered = inserting.then(
      () => (isLost = false),
      (error: unknown) => (isLost = isAway(error) || describeError(error).code === 'ENQUEUE_ABANDONED'),
    );
    const waitMs = skipsWait ? 0 : this.parts.settings.afterMs * (1 + jobs.length / JOBS_PER_WAIT);
    const hasKey = jobs.some(({ idempotencyKey }) => idempotencyKey);
    let leftMs = waitMs;
    while (!(await within(realTime, leftMs, answered))) {
      // After a blocked event loop, the timer fires before the reply is read.
      await setImmediate();
      // A call that waits for a locked key gets replies. Its silence begins with the attempt after the last reply.
      leftMs = this.#keyLockedAtMs + KEY_WAIT_PACE.maxMs + waitMs - realTime.monotonicMs();
      if (!hasKey || leftMs <= 0) break;
    }
    if (isLost) this.#outage.noteLost();
    return isLost;
  }

  /**
   * Writes the receipts for jobs that were inserted after a failed `put`, because that `put` may have stored its entry
   * anyway. A restore finds the saved jobs, and then writes only their receipts. Never rejects.
   */
  async #writeReceipts(jobs: readonly NewJob[]): Promise<void> {
    const { store, settings } = this.parts;
    const dated = datedJobs(jobs, this.#outage.origin()).map((job) => ({ ...job, mayBeSpooled: undefined }));
    await within(realTime, settings.afterMs, store.restore(dated));
  }

  /** True if a `put` that failed has stored its entry anyway, and the entry has been moved. */
  async #wasRestored([first]: readonly NewJob[]): Promise<boolean> {
    const owners = await this.parts.store.restoredIds([first?.id ?? '']).catch(() => undefined);
    return (owners?.size ?? 0) > 0;
  }

  #unavailable(cause: unknown): Error {
    return ratchetError(
      'SPOOL_UNAVAILABLE',
      'Neither the database nor the spool has confirmed the enqueue. The job may still run, because ' +
        'the spool may have stored it. With an idempotencyKey, you can repeat the call safely. ' +
        `The spool's error was: ${this.#problem ?? 'unknown'}`,
      cause === undefined ? undefined : { cause },
    );
  }

  /** Writes the jobs of the calls, which all have the same name, as one entry. Never rejects. */
  async #put(calls: readonly (readonly NewJob[])[], isInDoubt: boolean): Promise<PutOutcome> {
    const jobs = calls.flat();
    const { instance, settings, cipher, events, logger } = this.parts;
    for (const job of jobs) offeredToSpool.add(job);
    const origin = this.#outage.origin();
    const ids = jobs.map(({ id }) => id);
    const numbered =
      calls.length > 1 ? calls.flatMap((call, index) => call.map((job) => ({ ...job, call: index }))) : jobs;
    const name = jobs[0]?.name ?? '';
    const previous = this.#lastByName.get(name);
    const last = { id: ids.at(-1) ?? '', putAtMs: realTime.monotonicMs() };
    this.#lastByName.set(name, last);
    // Once its receipt has expired, a restored job would look as if it were still in the spool.
    const previousId = previous && last.putAtMs - previous.putAtMs < RECEIPT_MS ? previous.id : undefined;
    const content = { instance, jobs: numbered, origin, isInDoubt, previousId };
    const put = async (): Promise<unknown> =>
      await settings.put(await writeEntry(content, cipher), ids, name);
    let timeout: Error | undefined;
    const timedOut = (): Error =>
      (timeout = new Error(`The entry was not stored within spool.timeout (${settings.timeoutMs} ms).`));
    try {
      await inOwnContext(() => inTime(realTime, settings.timeoutMs, put(), timedOut));
    } catch (error) {
      if (this.#lastByName.get(name) === last) this.#lastByName.set(name, previous);
      if (this.#problem === undefined)
        logger.error(
          `The spool cannot store jobs, so enqueues depend on the database: ${errorMessage(error)}`,
        );
      this.#problem = errorMessage(error);
      this.#problemAtMs = realTime.monotonicMs();
      return timeout ? 'timed_out' : 'failed';
    }
    this.#problem = undefined;
    for (const job of jobs) this.#spooled.add(job);
    for (const id of ids.slice(-MAX_REMEMBERED_IDS)) this.#spooledIds.add(id);
    for (const oldest of this.#spooledIds) {
      if (this.#spooledIds.size <= MAX_REMEMBERED_IDS) break;
      this.#spooledIds.delete(oldest);
    }
    for (const { id, name, lane, metadata } of jobs)
      events.emit('spooled', withTenant({ jobId: id, name, lane }, tenantInText(metadata)));
    return 'stored';
  }
}

/** Adds to an outage the reason why the spool did not help. Any other error is returned unchanged. */
export function explainNotSpooled(error: unknown, what: string): unknown {
  // Inside a handler the error must stay as it is. A transactional handler that throws it uses up no retry.
  if (currentJob() || !isCleanOutage(error)) return error;
  return notSpooled(what, { cause: error });
}

function notSpooled(what: string, options?: { cause: unknown }): Error {
  return ratchetError(
    'ENQUEUE_NOT_SPOOLED',
    `The database is not available, and ${what} cannot be spooled. Try again later.`,
    options,
  );
}

/** True if the insert has failed, and has certainly saved nothing. Only with `waits` does this wait for the insert. */
async function hasFailedCleanly(inserting: Promise<unknown>, waits: boolean): Promise<boolean> {
  const failed = inserting.then(() => false, isCleanOutage);
  return await (waits ? failed : Promise.race([failed, setImmediate(false)]));
}

function isCleanOutage(error: unknown): boolean {
  return isAway(error) && faultKindOf(error) !== 'unknown';
}

function isAway(error: unknown): boolean {
  return isUnanswered(error) && !isLockTimeout(error);
}

/** Names what makes a call depend on the database's answer, or on its position among other calls. */
function whyNotSpoolable(jobs: readonly NewJob[]): string | undefined {
  for (const job of jobs) {
    const { name, parent, batch, businessKey, debounce, limits } = job;
    if (parent) return `the child job "${name}"`;
    if (batch) return `a batch of the job "${name}"`;
    if (job.fork) return `a fork of the job "${name}"`;
    if (businessKey !== undefined) return `the job "${name}" with a businessKey`;
    if (debounce) return `the debounced job "${name}"`;
    // Without its `orderKey`, such a call would be spooled too, and would keep even less of its order.
    if (limits && limits.order !== 'none' && !hasStatedKey(job))
      return `the job "${name}" with an ordered limit`;
  }
  return undefined;
}
