/**
 * The bookkeeping of `ResultWaiter`: which callers wait for which job (`AwaitedJobs`), which ids to poll the database
 * for next (`PollPlanner`), and which waits have been announced to the cluster (`AwaitAnnouncer`).
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { ratchetError } from '../../errors/catalogue.js';
import { JobCanceledError, JobFailedError } from '../../errors/result-errors.js';
import type { JobArrival } from '../../store/transactions/transaction-end.js';
import { cancelReasonOf } from '../../jobs/values/cancel-reason.js';
import { guardedResult, whyNotKept } from '../../jobs/values/result-codec.js';
import type { EndedJob } from '../../store/jobs/job-control.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';
import type { KnownJob } from './lane-waits.js';

/**
 * A caller that waits for a job, through `result()` or `watch()`. The wait finishes when `end`, `miss`, `abandon` or
 * `fail` is called.
 */
export interface Awaiter {
  /** True if a missing job may still appear, for example because its transaction is open or its insert is buffered. */
  readonly expectsArrival: boolean;
  /**
   * Called when the job has ended.
   *
   * @param shared - True if another awaiter has received the same `job` object.
   */
  end(job: EndedJob, shared: boolean): void;
  /** Called when the job does not exist. */
  miss(id: string, wasDiscarded: boolean): void;
  /** Called when the application shuts down. */
  abandon(id: string): void;
  /** Called when the wait times out or its signal is aborted. */
  fail(reason: unknown): void;
}

/** A pending call of `result()`. */
export class ResultCall implements Awaiter {
  constructor(
    /** Is set if the result type of the job handle came from a job definition. The job must then have this name. */
    private readonly known: KnownJob | undefined,
    private readonly within: JobArrival | undefined,
    private readonly resolve: (result: unknown) => void,
    readonly fail: (reason: unknown) => void,
  ) {}

  get expectsArrival(): boolean {
    return this.within?.isOver === false;
  }

  end(job: EndedJob, shared: boolean): void {
    const name = this.known?.name;
    const reason = whyNotKept(job.result);
    // Guards change the value, which later callers and watchers still have to copy.
    const isCopied = shared || job.resultGaps !== undefined;
    if (name !== undefined && name !== job.name)
      this.fail(ratchetError('RESULT_OF_OTHER_JOB', job.id, job.name, name));
    else if (job.unreadable) this.fail(job.unreadable);
    else if (job.status !== 'succeeded') this.fail(errorOf(job));
    else if (reason !== undefined) this.fail(ratchetError('RESULT_NOT_KEPT', job.id, job.name, reason));
    else this.resolve(guardedResult(isCopied ? { ...job, result: structuredClone(job.result) } : job));
  }

  miss(id: string, wasDiscarded: boolean): void {
    if (this.known?.dropsHistory && !wasDiscarded)
      this.fail(ratchetError('RESULT_OF_DROPPED_JOB', id, this.known.name));
    else this.fail(ratchetError('JOB_NOT_FOUND', id));
  }

  abandon(id: string): void {
    this.fail(ratchetError('RESULT_ABANDONED', id));
  }
}

/** Tracks the awaiters of each job. Each awaiter is stored with a function that removes its timers and listeners. */
export class AwaitedJobs {
  readonly #byId = new Map<string, Map<Awaiter, () => void>>();

  get size(): number {
    return this.#byId.size;
  }

  has(id: string): boolean {
    return this.#byId.has(id);
  }

  ids(): string[] {
    return [...this.#byId.keys()];
  }

  of(id: string): Awaiter[] {
    return [...(this.#byId.get(id)?.keys() ?? [])];
  }

  add(id: string, awaiter: Awaiter, stop: () => void): void {
    const all = this.#byId.get(id);
    if (all) all.set(awaiter, stop);
    else this.#byId.set(id, new Map([[awaiter, stop]]));
  }

  /** Removes an awaiter, together with its timers and listeners. */
  remove(id: string, awaiter: Awaiter): void {
    const all = this.#byId.get(id);
    const stop = all?.get(awaiter);
    // The awaiter may already be removed, because both the database's reply and a timeout can end a wait.
    if (!all?.delete(awaiter)) return;
    if (all.size === 0) this.#byId.delete(id);
    stop?.();
  }
}

function errorOf({ id, name, status, error, executions, failures, crashes }: EndedJob): unknown {
  if (status === 'canceled') return new JobCanceledError(id, name, cancelReasonOf(error));
  const facts = { jobId: id, jobName: name, executions, failures, crashes };
  return new JobFailedError({ ...facts, error: error ?? '' });
}

/** The maximum number of ids in one poll. */
export const MAX_IDS_PER_POLL = 5_000;
/** The minimum time between the starts of two polls, which allows at most 20 polls per second. */
const MIN_GAP_MS = 50;
const FIRST_INTERVAL_MS = 50;
const MAX_INTERVAL_MS = 1_000;
/** The longest poll interval while a job is watched. It is well below the 1 s between two progress reports of a job. */
const MAX_WATCHED_INTERVAL_MS = 250;

/** One database query for the state of awaited jobs. */
export interface Poll {
  readonly ids: readonly string[];
  /**
   * The number of urgent job ids, which come first in `ids`. A job is urgent if a caller has just started to wait for
   * it, or if it was reported as ended.
   */
  readonly urgentCount: number;
  /** True if the store must search all of its jobs, because an earlier, cheaper search did not find these ids. */
  readonly everywhere: boolean;
  /** True for a poll outside the usual schedule, whose caller needs the current counts of every watched batch. */
  readonly isCatchUp?: boolean;
}

/**
 * Decides which awaited ids to poll the database for, and when. This class does no I/O and has no timers.
 *
 * - A round polls every awaited id, in chunks. The interval between rounds grows from 50 ms to 1 s, or to 250 ms while
 *   a job is watched. It resets when a round finds an ended job or a new wait starts.
 * - Urgent ids are polled first, without waiting for a round. These ids are newly awaited, or their jobs were reported
 *   as ended. Reported ends do not reset the interval, so a node that ends 1000 awaited jobs per second polls mainly
 *   for those jobs.
 * - Missing ids were not found by an earlier poll. A separate poll searches the whole store for them.
 *
 * Polls always start at least 50 ms apart, and each poll is followed by a pause at least as long as the poll took.
 */
export class PollPlanner {
  readonly #awaited = new Set<string>();
  readonly #urgent = new Set<string>();
  readonly #missing = new Set<string>();
  /** The awaited ids that have not been polled yet in the current pass over all ids. */
  #round: string[] = [];
  #roundDueMs = 0;
  #intervalMs = FIRST_INTERVAL_MS;
  #pauseUntilMs = Number.NEGATIVE_INFINITY;
  #pollStartedMs = Number.NEGATIVE_INFINITY;
  #lastEverywhere = false;

  constructor(private readonly isWatching: () => boolean) {}

  add(id: string, nowMs: number): void {
    this.#awaited.add(id);
    this.#urgent.add(id);
    this.#resetInterval(nowMs);
  }

  remove(id: string): void {
    this.#awaited.delete(id);
    this.#urgent.delete(id);
    this.#missing.delete(id);
  }

  /** Marks a job id to be polled as soon as possible, ahead of the regular schedule. */
  markUrgent(id: string): void {
    if (this.#awaited.has(id)) this.#urgent.add(id);
  }

  /** Marks an id as missing, so that a later poll searches the whole store for it. */
  markMissing(id: string): void {
    if (this.#awaited.has(id)) this.#missing.add(id);
  }

  /** Returns the milliseconds until the next poll, or `undefined` if no job is awaited. */
  dueInMs(nowMs: number): number | undefined {
    if (this.#awaited.size === 0) return undefined;
    const urgent = this.#urgent.size > 0 || this.#missing.size > 0 || this.#round.length > 0;
    return Math.max(0, this.#pauseUntilMs - nowMs, urgent ? 0 : this.#roundDueMs - nowMs);
  }

  /** Returns the poll to send now. */
  next(nowMs: number): Poll {
    this.#pollStartedMs = nowMs;
    this.#pauseUntilMs = nowMs + MIN_GAP_MS;
    // Alternate between polls for ids that were not found earlier (`#missing`) and polls for ids that need a quick
    // reply (`#urgent`), so that neither kind can starve the other.
    const everywhere = this.#missing.size > 0 && (!this.#lastEverywhere || this.#urgent.size === 0);
    this.#lastEverywhere = everywhere;
    if (everywhere) return { ids: take(this.#missing, MAX_IDS_PER_POLL), urgentCount: 0, everywhere };
    const hurried = take(this.#urgent, MAX_IDS_PER_POLL);
    return { ids: this.#fillFromRound(hurried, nowMs), urgentCount: hurried.length, everywhere };
  }

  /**
   * Records that a poll succeeded.
   *
   * @param ended - The ids of the polled jobs that have ended.
   */
  succeeded({ ids, urgentCount: hurried }: Poll, ended: readonly string[], nowMs: number): void {
    const urgentIds = new Set(ids.slice(0, hurried));
    if (ended.some((id) => !urgentIds.has(id))) this.#resetInterval(nowMs);
    this.#pauseUntilMs = Math.max(this.#pollStartedMs + MIN_GAP_MS, nowMs + (nowMs - this.#pollStartedMs));
  }

  /** Records that a poll failed. Its ids are polled again after at least `delayMs`. */
  failed({ ids, everywhere }: Poll, nowMs: number, delayMs: number): void {
    for (const id of ids) {
      if (everywhere) this.markMissing(id);
      else this.markUrgent(id);
    }
    this.#pauseUntilMs = Math.max(this.#pollStartedMs + MIN_GAP_MS, nowMs + delayMs);
  }

  #resetInterval(nowMs: number): void {
    this.#intervalMs = FIRST_INTERVAL_MS;
    this.#roundDueMs = Math.min(this.#roundDueMs, nowMs + FIRST_INTERVAL_MS);
  }

  /**
   * Returns the job ids for the next poll. The urgent ids (`hurried`) come first. The remaining space is filled from
   * the regular pass over all awaited ids, and a new pass starts if one is due.
   */
  #fillFromRound(hurried: readonly string[], nowMs: number): string[] {
    const ids = [...hurried];
    if (this.#round.length === 0 && nowMs >= this.#roundDueMs) this.#startRound(nowMs);
    const known = new Set(hurried);
    while (ids.length < MAX_IDS_PER_POLL) {
      const id = this.#round.pop();
      if (id === undefined) break;
      if (this.#awaited.has(id) && !known.has(id)) ids.push(id);
    }
    return ids;
  }

  #startRound(nowMs: number): void {
    this.#round = [...this.#awaited];
    this.#roundDueMs = nowMs + this.#intervalMs;
    this.#intervalMs = Math.min(
      this.isWatching() ? MAX_WATCHED_INTERVAL_MS : MAX_INTERVAL_MS,
      this.#intervalMs * 2,
    );
  }
}

function take(ids: Set<string>, maxCount: number): string[] {
  const taken: string[] = [];
  for (const id of ids) {
    if (taken.length === maxCount) break;
    taken.push(id);
    ids.delete(id);
  }
  return taken;
}

/**
 * Other nodes are asked to report a job's end only after a caller has waited this long. Jobs that end sooner are found
 * by polling.
 */
const ANNOUNCE_AFTER_MS = 200;
/**
 * While more than this many jobs are awaited, other nodes are not asked to report their ends, because the messages
 * would flood the cluster. The jobs are still polled every second.
 */
const MAX_ANNOUNCED_JOBS = 100;

/**
 * Announces to the cluster that this process has been waiting for a job for a while. The node that records the job's
 * end then sends a notification. Each job is announced once, and nothing is announced while many jobs are awaited.
 */
export class AwaitAnnouncer {
  /** The awaited jobs that other nodes have not been told about yet, with the start time of each wait, oldest first. */
  readonly #unannounced = new Map<string, number>();
  readonly #announced = new Set<string>();
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly messages: Pick<ClusterMessages, 'signal'>,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  add(jobId: string): void {
    if (this.#announced.has(jobId) || this.#unannounced.has(jobId)) return;
    this.#unannounced.set(jobId, this.clock.monotonicMs());
    this.#arm();
  }

  remove(jobId: string): void {
    this.#announced.delete(jobId);
    this.#unannounced.delete(jobId);
    this.#arm();
  }

  get #isQuiet(): boolean {
    return this.#unannounced.size === 0 || this.#unannounced.size + this.#announced.size > MAX_ANNOUNCED_JOBS;
  }

  #arm(): void {
    if (this.#isQuiet) {
      this.#alarm.clear();
      return;
    }
    if (this.#alarm.isSet) return;
    const [sinceMs = 0] = this.#unannounced.values();
    const dueInMs = Math.max(0, sinceMs + ANNOUNCE_AFTER_MS - this.clock.monotonicMs());
    this.#alarm.set(dueInMs, () => this.#announce());
  }

  #announce(): void {
    const nowMs = this.clock.monotonicMs();
    for (const [jobId, sinceMs] of this.#unannounced) {
      if (nowMs - sinceMs < ANNOUNCE_AFTER_MS) break;
      this.#unannounced.delete(jobId);
      this.#announced.add(jobId);
      this.messages.signal({ kind: 'awaited', jobId });
    }
    this.#arm();
  }
}
