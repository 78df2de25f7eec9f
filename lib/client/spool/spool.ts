/**
 * Stores the jobs of an enqueue in the spool while the database is away. `Intake` calls this class if the app has the
 * option `spool`. An insert that was given up may still commit later. The store's receipts make that harmless.
 */
import { performance } from 'node:perf_hooks';
import { setImmediate } from 'node:timers/promises';
import type { EntryCipher } from '../../encryption/entry-cipher.js';
import { describeError } from '../../errors/describe-error.js';
import { NotSpooledError, SpoolUnavailableError } from '../../errors/spool-error.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { SpoolStatus } from '../../events/ratchet-monitor.js';
import { currentJob } from '../../jobs/current-job.js';
import type { JobRecords } from '../../store/job-records.js';
import type { NewJob } from '../../store/new-job.js';
import { faultKindOf, isLockTimeout, isUnanswered } from '../../store/store-fault.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Alarm, inOwnContext, inTime, realTime, within } from '../../support/timing/clock.js';
import { offeredToSpool } from '../intake/insert-retry.js';
import { writeEntry } from './spool-entry.js';

export interface SpoolSettings {
  readonly put: (entry: string, id: string) => unknown;
  readonly afterMs: number;
  readonly timeoutMs: number;
}

export interface SpoolParts {
  readonly settings: SpoolSettings;
  readonly store: Pick<JobRecords, 'now'>;
  readonly cipher: EntryCipher;
  readonly events: EngineEvents;
  readonly logger: LineLogger;
}

const PROBE_GAP_MS = 500;
/** A large insert takes time even on a healthy database, so `after` is granted once more for this many jobs. */
const JOBS_PER_WAIT = 10_000;

export class Spool {
  readonly #probe = new Alarm(realTime, { background: true });
  /** The buffered calls that are not saved yet. Each function starts the timeout of its call. */
  readonly #waitingForDrain = new Set<() => void>();
  #isActive = false;
  #isDraining = false;
  readonly #closing = new AbortController();
  #problem: string | undefined;

  constructor(private readonly parts: SpoolParts) {}

  status(): SpoolStatus {
    return { active: this.#isActive, ...(this.#problem !== undefined && { problem: this.#problem }) };
  }

  /** Returns the result of `insert`, or undefined if the jobs are in the spool. */
  async save<T>(jobs: readonly NewJob[], insert: () => Promise<T>): Promise<T | undefined> {
    const obstacle = obstacleOf(jobs);
    if (obstacle !== undefined || jobs.length === 0 || this.#closing.signal.aborted) {
      return await insert().catch((error: unknown) => {
        throw obstacle ? explainNotSpooled(error, `a job with ${obstacle}`) : error;
      });
    }
    for (const job of jobs) Object.assign(job, { mayBeSpooled: true });
    const wasActive = this.#isActive;
    if (wasActive && (await this.#put(jobs))) return undefined;
    const inserting = insert();
    const isSpooled = !wasActive && (await this.#isLost(jobs, inserting)) && (await this.#put(jobs));
    if (isSpooled) return undefined;
    // Without a working spool, the call waits for the database as it would without the option.
    return await inserting.catch((error: unknown) => {
      if (!isAway(error) || faultKindOf(error) === 'unknown') throw error;
      throw new SpoolUnavailableError(
        `SPOOL_UNAVAILABLE: Neither the database nor the spool has confirmed the enqueue. The spool's error was: ${this.#problem ?? 'unknown'} ` +
          'The job runs only if the spool stored it anyway. With an idempotencyKey, you can repeat the call safely.',
        { cause: error },
      );
    });
  }

  /** Waits for the insert of buffered jobs, and spools them if a drain cannot save them. Resolves to true if it did. */
  async saveBuffered(jobs: readonly NewJob[], insert: () => Promise<unknown>): Promise<boolean> {
    if (obstacleOf(jobs) !== undefined) return await insert().then(() => false);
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
    if (this.#isDraining && (await this.#isLost(jobs, inserting, this.#isActive)) && (await this.#put(jobs)))
      return true;
    await inserting;
    return false;
  }

  beginDrain(): void {
    this.#isDraining = true;
    for (const wake of this.#waitingForDrain) wake();
  }

  close(): void {
    this.#closing.abort();
    this.#probe.clear();
  }

  /** True if the database is unreachable, or stays silent. Later calls then skip the database. */
  async #isLost(jobs: readonly NewJob[], inserting: Promise<unknown>, skipsWait = false): Promise<boolean> {
    let isLost = true as boolean;
    const answered = inserting.then(
      () => (isLost = false),
      (error: unknown) => (isLost = isAway(error) || describeError(error).code === 'ENQUEUE_ABANDONED'),
    );
    const waitMs = skipsWait ? 0 : this.parts.settings.afterMs * (1 + jobs.length / JOBS_PER_WAIT);
    // After a blocked event loop, the timer fires before the reply is read.
    if (!(await within(realTime, waitMs, answered))) await setImmediate();
    if (isLost && !this.#isActive) {
      this.#isActive = true;
      this.parts.logger.warn(
        'The database is not available, so new jobs go to the spool. They run after they have been restored.',
      );
      this.#planProbe();
    }
    return isLost;
  }

  #planProbe(): void {
    if (this.#closing.signal.aborted) return;
    const succeeded = (): void => {
      this.#isActive = false;
      this.#problem = undefined;
      this.parts.logger.log('The database is available again, so new jobs skip the spool.');
    };
    const probe = async (): Promise<unknown> => await this.parts.store.now();
    const timedOut = (): Error => new Error('The probe got no reply.');
    const timeoutMs = Math.max(this.parts.settings.afterMs, 5_000);
    this.#probe.set(PROBE_GAP_MS, () => {
      inTime(realTime, timeoutMs, probe(), timedOut, this.#closing.signal).then(succeeded, () =>
        this.#planProbe(),
      );
    });
  }

  /** Resolves to true if the entry is stored. Never rejects. */
  async #put(jobs: readonly NewJob[]): Promise<boolean> {
    const { settings, cipher, events, logger } = this.parts;
    for (const job of jobs) offeredToSpool.add(job);
    const originMs = Date.now() - performance.now();
    const acceptedAtMs = ({ calledAtMs = performance.now() }: NewJob): number =>
      Math.floor(originMs + calledAtMs);
    const put = async (): Promise<unknown> =>
      await settings.put(await writeEntry(jobs, acceptedAtMs, cipher), jobs[0]?.id ?? '');
    const timedOut = (): Error => new Error(`spool.put did not finish within ${settings.timeoutMs} ms.`);
    try {
      await inOwnContext(() => inTime(realTime, settings.timeoutMs, put(), timedOut));
    } catch (error) {
      if (this.#problem === undefined)
        logger.error(
          `The spool cannot store jobs, so enqueues depend on the database: ${redactedMessage(error)}`,
        );
      this.#problem = redactedMessage(error);
      return false;
    }
    this.#problem = undefined;
    for (const { id, name, lane } of jobs) events.emit('spooled', { jobId: id, name, lane });
    return true;
  }
}

/** Adds to an outage the reason why the spool did not help. Any other error is returned unchanged. */
export function explainNotSpooled(error: unknown, what: string): unknown {
  // Inside a handler the error must stay as it is, because the worker recognizes an outage by it.
  if (currentJob() || !isAway(error) || faultKindOf(error) === 'unknown') return error;
  return new NotSpooledError(
    `ENQUEUE_NOT_SPOOLED: The database is not available, and ${what} cannot be spooled. Try again later.`,
    { cause: error },
  );
}

function isAway(error: unknown): boolean {
  return isUnanswered(error) && !isLockTimeout(error);
}

/** Names what makes a call depend on the database's answer, or on its position among other calls. */
function obstacleOf(jobs: readonly NewJob[]): string | undefined {
  for (const { parent, batch, businessKey, debounce, limits } of jobs) {
    if (parent) return 'a parent';
    if (batch) return 'a batch';
    if (businessKey !== undefined) return 'a businessKey';
    if (debounce) return 'debounce';
    if (limits && limits.order !== 'none') return 'an ordered limit';
  }
  return undefined;
}
