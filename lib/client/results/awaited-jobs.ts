/**
 * The books of the `ResultWaiter`: who waits for which job, which ids to ask the database for next, and which waits the
 * cluster has been told of.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { JobNotFoundError } from '../../errors/control-errors.js';
import {
  JobCanceledError,
  JobFailedError,
  ResultAbandonedError,
  ResultNotKeptError,
  ResultOfOtherJobError,
} from '../../errors/result-errors.js';
import type { JobArrival } from '../../store/transaction-end.js';
import { whyNotKept } from '../../jobs/payload-codec.js';
import type { EndedJob } from '../../store/job-control.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';

/** A call of `result()`, or a subscription to `watch()`. It is told one of four ends. */
export interface Awaiter {
  /** A job that is not there may still come: a transaction is open, or it waits in the buffer. */
  readonly expectsArrival: boolean;
  /** @param shared - another has been given the same object. */
  end(job: EndedJob, shared: boolean): void;
  /** There is no such job. */
  miss(id: string): void;
  /** The application closes. */
  abandon(id: string): void;
  /** Its timeout or its signal. */
  fail(reason: unknown): void;
}

/** One call of `result()` that has not been answered. */
export class ResultCall implements Awaiter {
  constructor(
    /** Of the definition that the handle has its type from, if there is one. */
    private readonly name: string | undefined,
    private readonly within: JobArrival | undefined,
    private readonly resolve: (result: unknown) => void,
    readonly fail: (reason: unknown) => void,
  ) {}

  get expectsArrival(): boolean {
    return this.within?.isOver === false;
  }

  end(job: EndedJob, shared: boolean): void {
    const { name } = this;
    const reason = whyNotKept(job.result);
    if (name !== undefined && name !== job.name) this.fail(new ResultOfOtherJobError(job.id, job.name, name));
    else if (job.status !== 'succeeded') this.fail(errorOf(job));
    else if (reason !== undefined) this.fail(new ResultNotKeptError(job.id, job.name, reason));
    else this.resolve(shared ? structuredClone(job.result) : job.result);
  }

  miss(id: string): void {
    this.fail(new JobNotFoundError(id));
  }

  abandon(id: string): void {
    this.fail(new ResultAbandonedError(id));
  }
}

/** Who waits for which job, each with the function that gives up its timers and listeners. Several may wait for one. */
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

  /** It waits no more. */
  remove(id: string, awaiter: Awaiter): void {
    const all = this.#byId.get(id);
    const stop = all?.get(awaiter);
    // The database's answer and a timeout may both have come.
    if (!all?.delete(awaiter)) return;
    if (all.size === 0) this.#byId.delete(id);
    stop?.();
  }
}

function errorOf({ id, name, status, error, executions, failures, crashes }: EndedJob): unknown {
  if (status === 'canceled') return new JobCanceledError(id, name);
  const facts = { jobId: id, jobName: name, executions, failures, crashes };
  return new JobFailedError({ ...facts, error: error ?? '' });
}

/** Ids that one statement asks for, at most. */
const MOST_IDS = 5_000;
/** Between the beginnings of two statements: at most 20 a second. */
const LEAST_GAP_MS = 50;
const FIRST_INTERVAL_MS = 50;
const LONGEST_INTERVAL_MS = 1_000;
/** Well below the second between two reports of progress. */
const WATCHED_INTERVAL_MS = 250;

/** One statement. */
export interface Question {
  readonly ids: readonly string[];
  /** So many of the ids, the first ones, are new or were told to have ended. */
  readonly hurried: number;
  /** A second look at ids that were not found where they ought to be. */
  readonly everywhere: boolean;
}

/**
 * What to ask the database for, and when, while ids are awaited; no I/O, no timers.
 *
 * - *Rounds*: every awaited id is asked for, in slices. The interval between rounds rises from 50 ms to a second while nothing
 *   ends, and begins anew when something did, or somebody begins to wait. While a job is watched it rises to 250 ms only.
 * - *Hurried* ids go first, at once and without the rest: those that are new, or of which it was heard that they ended. Ends
 *   that were told do not make the rounds quicker: a node that runs a thousand awaited jobs a second asks for those.
 * - *Doubtful* ids were not found. A question of its own looks for them everywhere.
 *
 * Whatever happens, statements begin at least 50 ms apart, and the database gets as long a rest as it was busy.
 */
export class Questions {
  readonly #awaited = new Set<string>();
  readonly #hurried = new Set<string>();
  readonly #doubtful = new Set<string>();
  /** What is left of a round. */
  #round: string[] = [];
  #roundDueMs = 0;
  #intervalMs = FIRST_INTERVAL_MS;
  #restUntilMs = Number.NEGATIVE_INFINITY;
  #askedMs = Number.NEGATIVE_INFINITY;
  #lastEverywhere = false;

  constructor(private readonly isWatching: () => boolean) {}

  add(id: string, nowMs: number): void {
    this.#awaited.add(id);
    this.#hurried.add(id);
    this.#quicken(nowMs);
  }

  remove(id: string): void {
    this.#awaited.delete(id);
    this.#hurried.delete(id);
    this.#doubtful.delete(id);
  }

  /** Ask for it at once. */
  hurry(id: string): void {
    if (this.#awaited.has(id)) this.#hurried.add(id);
  }

  /** Ask for it everywhere. */
  doubt(id: string): void {
    if (this.#awaited.has(id)) this.#doubtful.add(id);
  }

  /** Milliseconds until the next question; `undefined` when nothing is awaited. */
  dueInMs(nowMs: number): number | undefined {
    if (this.#awaited.size === 0) return undefined;
    const urgent = this.#hurried.size > 0 || this.#doubtful.size > 0 || this.#round.length > 0;
    return Math.max(0, this.#restUntilMs - nowMs, urgent ? 0 : this.#roundDueMs - nowMs);
  }

  /** The question that is due now. */
  next(nowMs: number): Question {
    this.#askedMs = nowMs;
    this.#restUntilMs = nowMs + LEAST_GAP_MS;
    // In turns: many that are not found must not keep the others waiting, nor the other way round.
    const everywhere = this.#doubtful.size > 0 && (!this.#lastEverywhere || this.#hurried.size === 0);
    this.#lastEverywhere = everywhere;
    if (everywhere) return { ids: take(this.#doubtful, MOST_IDS), hurried: 0, everywhere };
    const hurried = take(this.#hurried, MOST_IDS);
    return { ids: this.#filled(hurried, nowMs), hurried: hurried.length, everywhere };
  }

  /** @param ended - those of its ids whose jobs had ended. */
  answered({ ids, hurried }: Question, ended: readonly string[], nowMs: number): void {
    const told = new Set(ids.slice(0, hurried));
    if (ended.some((id) => !told.has(id))) this.#quicken(nowMs);
    this.#restUntilMs = Math.max(this.#askedMs + LEAST_GAP_MS, nowMs + (nowMs - this.#askedMs));
  }

  /** The question had no answer: ask it again, not before `delayMs`. */
  failed({ ids, everywhere }: Question, nowMs: number, delayMs: number): void {
    for (const id of ids) {
      if (everywhere) this.doubt(id);
      else this.hurry(id);
    }
    this.#restUntilMs = Math.max(this.#askedMs + LEAST_GAP_MS, nowMs + delayMs);
  }

  #quicken(nowMs: number): void {
    this.#intervalMs = FIRST_INTERVAL_MS;
    this.#roundDueMs = Math.min(this.#roundDueMs, nowMs + FIRST_INTERVAL_MS);
  }

  /** With as much of a round as there is room for, if one is due. */
  #filled(hurried: readonly string[], nowMs: number): string[] {
    const ids = [...hurried];
    if (this.#round.length === 0 && nowMs >= this.#roundDueMs) this.#beginRound(nowMs);
    const known = new Set(hurried);
    while (ids.length < MOST_IDS) {
      const id = this.#round.pop();
      if (id === undefined) break;
      if (this.#awaited.has(id) && !known.has(id)) ids.push(id);
    }
    return ids;
  }

  #beginRound(nowMs: number): void {
    this.#round = [...this.#awaited];
    this.#roundDueMs = nowMs + this.#intervalMs;
    this.#intervalMs = Math.min(
      this.isWatching() ? WATCHED_INTERVAL_MS : LONGEST_INTERVAL_MS,
      this.#intervalMs * 2,
    );
  }
}

function take(ids: Set<string>, most: number): string[] {
  const taken: string[] = [];
  for (const id of ids) {
    if (taken.length === most) break;
    taken.push(id);
    ids.delete(id);
  }
  return taken;
}

/** What ends sooner is found by the first questions. */
const PATIENCE_MS = 200;
/** Whoever awaits more than this asks for all of them every second anyhow, and must not flood the cluster. */
const MOST_AWAITED = 100;

/**
 * Tells the cluster, once for each job, that somebody here has awaited it for a while, so that the node that records its end says
 * so. Says nothing while many jobs are awaited at once.
 */
export class AwaitAnnouncer {
  /** Awaited and not told of: since when. Oldest first. */
  readonly #untold = new Map<string, number>();
  readonly #told = new Set<string>();
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly messages: Pick<ClusterMessages, 'signal'>,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  add(jobId: string): void {
    if (this.#told.has(jobId) || this.#untold.has(jobId)) return;
    this.#untold.set(jobId, this.clock.monotonicMs());
    this.#arm();
  }

  remove(jobId: string): void {
    this.#told.delete(jobId);
    this.#untold.delete(jobId);
    this.#arm();
  }

  get #isQuiet(): boolean {
    return this.#untold.size === 0 || this.#untold.size + this.#told.size > MOST_AWAITED;
  }

  #arm(): void {
    if (this.#isQuiet) {
      this.#alarm.clear();
      return;
    }
    if (this.#alarm.isSet) return;
    const [sinceMs = 0] = this.#untold.values();
    const dueInMs = Math.max(0, sinceMs + PATIENCE_MS - this.clock.monotonicMs());
    this.#alarm.set(dueInMs, () => this.#announce());
  }

  #announce(): void {
    const nowMs = this.clock.monotonicMs();
    for (const [jobId, sinceMs] of this.#untold) {
      if (nowMs - sinceMs < PATIENCE_MS) break;
      this.#untold.delete(jobId);
      this.#told.add(jobId);
      this.messages.signal({ kind: 'awaited', jobId });
    }
    this.#arm();
  }
}
