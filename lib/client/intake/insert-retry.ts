import { performance } from 'node:perf_hooks';
import { EnqueueConflictError, EnqueueInDoubtError } from '../../errors/enqueue-errors.js';
import type { Inserted, NewJob } from '../../store/new-job.js';
import type { JobRecords } from '../../store/job-records.js';
import { faultKindOf, isLockTimeout, StoreError } from '../../store/store-fault.js';
import { inTime, realTime, sleep } from '../../support/timing/clock.js';
import { spread } from '../../support/timing/retry.js';

/** Waits between the attempts of one insert, in milliseconds: about half a second in all, then the caller is told. */
const RETRY_DELAYS_MS = [0, 20, 80, 400];

/** Between the attempts of one that does not give up, once those are used up. */
const LONG_DELAY_MS = 1_000;
/** Part of a wait that is random: processes that lost one database do not come back as one. */
const JITTER = 0.2;

/** An insert that waited this long (a lock timeout, a connect timeout) has waited for its caller: it is not tried again. */
const PATIENCE_MS = 1_500;

/**
 * After so much silence the caller is told that nobody knows, in milliseconds. Longer than a store waits for a connection and
 * a reply of its own; it counts where the connections are the app's, whose driver may wait for ever.
 */
const DEADLINE_MS = 60_000;

/** How many ids are looked up at once after a lost reply. */
const LOOKUPS_AT_ONCE = 4;
const LOOKUPS_AT_MOST = 100;

/** An insert that waits for the database, however long it is away. */
export interface Persistence {
  /** Its abort ends the waiting: what is not committed by then is not, or nobody knows. */
  readonly signal: AbortSignal;
  /** Told of each attempt that failed, and will be followed by another. Must not throw. */
  readonly failed: (error: unknown) => void;
}

/**
 * Inserts outside a transaction, through the faults that pass: what was rolled back or refused is sent again, and after a
 * lost reply the ids tell what was committed, so that an enqueue is never doubled and an acknowledged one never lost.
 *
 * It never splits a group (that is {@link Gathering}'s work) and never retries inside somebody else's transaction.
 */
export class InsertRetry {
  constructor(
    private readonly store: Pick<JobRecords, 'insert' | 'get'>,
    private readonly deadlineMs = DEADLINE_MS,
  ) {}

  /**
   * All or nothing, as {@link JobStore.insert}. Rejects with the store's last error; `unknown` when an attempt may have been
   * committed.
   *
   * @param lost - of an attempt that somebody else has made, and whose reply was lost.
   */
  async insert(
    jobs: readonly NewJob[],
    persistence?: Persistence,
    lost?: { readonly error: unknown },
  ): Promise<readonly Inserted[]> {
    const startedAt = performance.now();
    /** Of the first attempt that may have been committed: what the later ones say does not take that back. */
    let doubt = lost;
    let clash = false;
    for (let attempt = 0; ; attempt += 1) {
      try {
        const work = doubt ? this.#insertMissing(jobs, clash) : this.store.insert(jobs);
        return await this.#inTime(work, persistence?.signal);
      } catch (error) {
        const kind = faultKindOf(error);
        if (kind === 'unknown') doubt ??= { error };
        // In doubt, a bad row may be our own id: the lost attempt was committed after the look. After the second look it is not.
        const passes =
          kind === 'rolled_back' ||
          kind === 'unavailable' ||
          kind === 'unknown' ||
          (doubt !== undefined && kind === 'bad_row' && !(persistence && clash));
        clash = kind === 'bad_row' || (clash && kind !== 'unknown');
        const told = doubt && kind !== 'bad_row' ? doubt.error : error;
        const delay = passes ? delayAfter(attempt, performance.now() - startedAt, persistence) : undefined;
        if (delay === undefined) throw told;
        persistence?.failed(error);
        if (delay > 0) await sleep(realTime, delay, persistence?.signal);
        if (persistence?.signal.aborted) throw told;
      }
    }
  }

  #inTime<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    const late = (): StoreError => {
      const when = signal?.aborted ? 'before the application stopped' : `within ${this.deadlineMs} ms`;
      return new StoreError('unknown', `STORE_FAULT: no reply ${when}`, 'ETIMEDOUT');
    };
    return inTime(realTime, this.deadlineMs, work, late, signal);
  }

  async #insertMissing(jobs: readonly NewJob[], clash: boolean): Promise<readonly Inserted[]> {
    const missing = await this.#missing(jobs, clash);
    if (missing.length === 0) return jobs.map(({ id }) => ({ outcome: 'created', id }));
    // An idempotent repeat leaves no row of its own and is asked again, which is harmless. With `history: 'drop'` a job may
    // have run already and left no trace: it is then inserted again, which at-least-once allows.
    const answers = await this.store.insert(missing);
    const inserted = new Map(missing.map(({ id }, index) => [id, own(id, answers[index])]));
    // What was left out only because a job met its own key was committed with that one.
    const refused = [...inserted.values()].some(
      ({ outcome }) => outcome === 'held' || outcome === 'disabled',
    );
    return jobs.map(({ id }) => {
      const answer = inserted.get(id);
      return answer && (refused || answer.outcome !== 'left_out') ? answer : { outcome: 'created', id };
    });
  }

  /**
   * One call is one transaction, so one of its jobs tells of all that can only have been created together: the last, which has
   * had the least time to run and to leave no trace. After a clash with an id of ours each is looked up.
   */
  async #missing(jobs: readonly NewJob[], clash: boolean): Promise<readonly NewJob[]> {
    if (clash) return await this.#eachMissing(jobs);
    const witness = jobs.filter(isCertain).at(-1);
    if (witness && !(await this.store.get(witness.id))) return jobs;
    const doubtful = jobs.filter((job) => !isCertain(job));
    // Their keys know them again, so they are asked again together.
    if (doubtful.length > LOOKUPS_AT_MOST && doubtful.every(hasMemory)) return doubtful;
    return await this.#eachMissing(doubtful);
  }

  async #eachMissing(jobs: readonly NewJob[]): Promise<NewJob[]> {
    const missing = new Set<NewJob>();
    const left = jobs.values();
    const look = async (): Promise<void> => {
      for (const job of left) if (!(await this.store.get(job.id))) missing.add(job);
    };
    await Promise.all(Array.from({ length: LOOKUPS_AT_ONCE }, look));
    return jobs.filter((job) => missing.has(job));
  }
}

/** Undefined: that was the last one. */
function delayAfter(
  attempt: number,
  sinceMs: number,
  persistence: Persistence | undefined,
): number | undefined {
  const delay = RETRY_DELAYS_MS[attempt];
  if (!persistence) return sinceMs > PATIENCE_MS ? undefined : delay;
  if (persistence.signal.aborted) return undefined;
  return spread(delay ?? LONG_DELAY_MS, JITTER);
}

/** Whether the job was created if its call was committed at all: no key may have answered with another one. */
function isCertain({ idempotencyKey, onConflict }: NewJob): boolean {
  return idempotencyKey === undefined && onConflict !== 'return';
}

function hasMemory({ idempotencyKey }: NewJob): boolean {
  return idempotencyKey !== undefined;
}

/** A key that is held by the very job that we were inserting says that the lost attempt was committed. */
function own(id: string, answer: Inserted | undefined): Inserted {
  const mine =
    (answer?.outcome === 'existing' && answer.id === id) ||
    (answer?.outcome === 'held' && answer.holder === id);
  return answer && !mine ? answer : { outcome: 'created', id };
}

/**
 * What the caller of an enqueue is told of a store's error. Another transaction stood in the way: named, and worth trying
 * again (the whole transaction, if it was the caller's). Everything else goes through as it is.
 *
 * @param ids - of the jobs, when they were to be committed by us.
 */
export function enqueueError(error: unknown, ids: readonly string[]): unknown {
  const kind = faultKindOf(error);
  if (kind === 'rolled_back' || isLockTimeout(error)) {
    return new EnqueueConflictError({ cause: error });
  }
  return kind === 'unknown' && ids.length > 0 ? new EnqueueInDoubtError(ids, { cause: error }) : error;
}
