/**
 * The outbox holds a bucket's outcomes that are not written to the database yet, and the latest progress of the running
 * jobs. `RunningJobs` and the bucket add outcomes, and the recorder takes them out in batches.
 * An outcome may be removed only after the database has recorded the outcome or reported the claim as lost. This file
 * uses no clock and no database.
 */

import type { ClaimedJob, ClaimRef, ProgressReport, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { faultDelayMs, retryDelayMs, type RetryPace } from '../../support/timing/retry.js';
import { Suspects } from './slots.js';

/**
 * With this many unrecorded outcomes, the bucket starts no more jobs, because a crash would make all of those jobs run
 * again.
 */
export const MAX_UNRECORDED = 4_000;
const MAX_UNRECORDED_BYTES = 16_000_000;
const MAX_BACKING_OFF = 100;
const MAX_PARKED = 1_000;

/** A batch carries at most this many bytes of results, errors and progress, unless a single item is larger. */
export const MAX_BATCH_BYTES = 1_000_000;
/** After an outcome was skipped this often because its job's row was locked, a separate request waits for that lock. */
export const SKIPS_BEFORE_WAITING = 5;
/**
 * If a request has waited in vain for locked job rows, later requests skip locked rows instead of waiting, for this
 * long.
 */
const WAIT_AGAIN_MS = 30_000;
/**
 * The backoff for writing the outcome of a job whose row is locked. It applies while requests may not wait for locks.
 */
const LOCKED_BACKOFF: RetryPace = { firstMs: 20, maxMs: 1_000, jitter: 0 };
/**
 * If writing an outcome in a request of its own fails with a possibly temporary error, the write is tried this many
 * times. After that, the outcome counts as impossible to record.
 */
const TRIES_ALONE = 5;
/**
 * How long the write of an outcome is retried if the error might affect all outcomes. Examples are a lock on the whole
 * history table and a broken trigger.
 */
const GENERAL_ERROR_RETRY_MS = 5 * 60_000;
/**
 * If the database rejects a job's outcome, the node tries to record a failure instead: first with the database's error
 * message, and then without it. If both tries are rejected too, the outcome is set aside (parked) and retried once a
 * minute.
 */
const REFUSALS_BEFORE_PARKING = 2;
/** An outcome that the database keeps rejecting is set aside (parked), and tried again at this interval. */
export const PARKED_MS = 60_000;

const UNRECORDABLE = 'The outcome could not be recorded';

/** The fields of a job that are kept after the handler has ended. The payload may be large, so it is left out. */
export type JobFacts = Pick<
  ClaimedJob,
  | 'id'
  | 'name'
  | 'lane'
  | 'claimSeq'
  | 'executions'
  | 'failures'
  | 'crashes'
  | 'started'
  | 'metadata'
  | 'permits'
  | 'parentId'
  | 'businessKey'
>;

function factsOf(job: JobFacts): JobFacts {
  return {
    id: job.id,
    name: job.name,
    lane: job.lane,
    claimSeq: job.claimSeq,
    executions: job.executions,
    failures: job.failures,
    crashes: job.crashes,
    started: job.started,
    metadata: job.metadata,
    permits: job.permits,
    parentId: job.parentId,
    businessKey: job.businessKey,
  };
}

export interface Outcome {
  readonly job: JobFacts;
  settlement: Settlement;
  /** When the handler was called, or `undefined` if it was never called. */
  readonly beganMs: number | undefined;
  /** How long the execution took, or `undefined` if the job was released or never started. */
  readonly tookMs: number | undefined;
  readonly bytes: number;
  /**
   * What the node knows about the write of this outcome:
   *
   * - `none`: The outcome has not been written.
   * - `unknown`: A reply was lost, so the outcome must be looked up before it is sent again.
   * - `looked_up`: The lookup did not find the outcome, but the earlier request may still commit.
   * - `answered`: The database has recorded the outcome, or reported that its claim was lost.
   */
  commit: 'none' | 'unknown' | 'looked_up' | 'answered';
  skips: number;
  refused: Refusals | undefined;
  /**
   * A result that the handler returned too late, for example after a timeout. It is stored after this outcome has been
   * recorded.
   */
  late: LateOutcome | undefined;
  /** True while the handler is still running although the outcome is decided, as after a timeout. */
  isHandlerRunning: boolean;
  /**
   * True if the outcome was sent while the handler was still running. The job may then still count against its limits.
   */
  mayKeepPermits: boolean;
  /** For a failure, runs work in the handler's async context, so that the app's logger can add the tenant. */
  inHandlersContext?: ((work: () => void) => void) | undefined;
}

interface Refusals {
  /** The total number of successful writes at the moment when a write that contained this outcome first failed. */
  readonly since: number;
  /** How often the outcome was sent on its own and failed with an error that may be temporary. */
  tries: number;
  firstTryMs: number | undefined;
  /**
   * How often the outcome was sent on its own and failed because of a problem of the database server, such as a full
   * disk. This count only sets the backoff.
   */
  serverFaults: number;
  /** How often the outcome, or the failure that replaced it, was rejected permanently. */
  count: number;
}

export interface Batch {
  /**
   * A `split` batch is one half of a batch of outcomes whose write failed, or a single outcome that is retried on its
   * own. A `locked` batch holds outcomes that were repeatedly skipped because their job rows were locked, so its
   * request waits for the locks.
   */
  readonly kind: 'usual' | 'split' | 'locked';
  /** A batch has at most one outcome for each job, because the reply identifies outcomes by job id. */
  readonly outcomes: readonly Outcome[];
  readonly progress: readonly ProgressReport[];
}

/**
 * Nearly all outcomes are written with the next batch. There are two exceptions:
 *
 * - *Skipped*: Another transaction has locked the job's row. The outcome is sent again. After five skips, it is sent in
 *   a separate request that waits for the lock.
 * - *Rejected*: A batch failed because of one of its outcomes. The batch is halved until that outcome is alone. If the
 *   error may be temporary, the outcome is retried with a backoff. After that it is replaced by a failure that gives
 *   the reason. If the database rejects the failure too, the outcome is *parked* and tried once a minute.
 *
 * While the server lacks resources, an outcome is retried without limit and is never replaced by a failure.
 */
export class Outbox {
  #fresh: Outcome[] = [];
  /** Batches of outcomes that each need a request of their own. They are sent before any new outcomes. */
  readonly #separate: Batch[] = [];
  readonly #sent = new Set<Batch>();
  /** Outcomes of locked jobs, each with the time of its next try. */
  readonly #locked = new Map<Outcome, number>();
  /**
   * Outcomes that were sent on their own and failed with a possibly temporary error, each with the time of its next
   * try.
   */
  readonly #backingOff = new Map<Outcome, number>();
  /**
   * Outcomes that the database has rejected even after they were replaced by a plain failure, each with the time of its
   * next try.
   */
  readonly #parked = new Map<Outcome, number>();
  /** Outcomes that have been in `#parked` at least once and are still not recorded. */
  readonly #stuck = new Set<Outcome>();
  readonly #progress = new Map<string, ProgressReport>();
  /**
   * For each kind of outcome, the sequence number of the last successful write that contained that kind. The map is
   * only updated while some outcome is being retried separately.
   */
  readonly #passedAt = new Map<string, number>();
  #passed = 0;
  #size = 0;
  #bytes = 0;
  #suspects = 0;
  #waitAgainMs = 0;
  #lastFlush = false;

  get size(): number {
    return this.#size;
  }

  get parked(): number {
    return this.#parked.size;
  }

  get hasStuck(): boolean {
    return this.#stuck.size > 0;
  }

  /**
   * True if the outbox has the outcome of a suspect (a job that was running in repeated crashes). Until that outcome is
   * recorded, another crash would still count against the job.
   */
  get hasSuspect(): boolean {
    return this.#suspects > 0;
  }

  get isLastFlush(): boolean {
    return this.#lastFlush;
  }

  /** The number of further jobs that may start before the outbox is full. */
  get capacity(): number {
    const isFull =
      this.#bytes >= MAX_UNRECORDED_BYTES ||
      this.#backingOff.size >= MAX_BACKING_OFF ||
      this.#stuck.size >= MAX_PARKED;
    return isFull ? 0 : Math.max(0, MAX_UNRECORDED - this.#size);
  }

  /**
   * The new outcomes, if the outbox holds nothing else. Otherwise the list is empty, because retries and progress
   * reports must not be delayed.
   */
  get onlyFresh(): readonly Outcome[] {
    return this.#fresh.length === this.#size && this.#progress.size === 0 ? this.#fresh : [];
  }

  claims(): JobFacts[] {
    const batches = [...this.#separate, ...this.#sent].flatMap(({ outcomes }) => outcomes);
    return [
      ...this.#fresh,
      ...batches,
      ...this.#locked.keys(),
      ...this.#backingOff.keys(),
      ...this.#parked.keys(),
    ].map(({ job }) => job);
  }

  add(claimed: JobFacts, settlement: Settlement, beganMs?: number, tookMs?: number): Outcome {
    const job = factsOf(claimed);
    const { result = '', error = '', progress = '', successor } = settlement;
    const bytes = result.length + error.length + progress.length + (successor?.job.payload.length ?? 0);
    const outcome: Outcome = {
      job,
      settlement,
      beganMs,
      tookMs,
      bytes,
      commit: 'none',
      skips: 0,
      refused: undefined,
      late: undefined,
      isHandlerRunning: false,
      mayKeepPermits: false,
    };
    this.#fresh.push(outcome);
    this.#size += 1;
    if (Suspects.is(job)) this.#suspects += 1;
    this.#bytes += bytes;
    // Drop the job's unsent progress report, because the outcome carries the latest progress.
    if (this.#progress.size > 0) this.#progress.delete(job.id);
    return outcome;
  }

  /**
   * Queues a progress report, and replaces an unsent report of the same job. Progress is only for display, so losing a
   * report does no harm.
   */
  report(progress: ProgressReport): void {
    this.#progress.set(progress.id, progress);
  }

  /**
   * Returns the next batch to send. The caller must then remove or requeue each of its outcomes, and finally call
   * `endBatch`.
   */
  take(nowMs: number): Batch | undefined {
    this.#requeueDue(nowMs);
    const batch = this.#separate.shift() ?? this.#takeUsualBatch();
    if (batch) this.#sent.add(batch);
    return batch;
  }

  endBatch(batch: Batch): void {
    this.#sent.delete(batch);
  }

  /** Returns the earliest time at which a delayed outcome is due for another try, or `Infinity` if there is none. */
  dueAtMs(): number {
    return Math.min(...this.#locked.values(), ...this.#backingOff.values(), ...this.#parked.values());
  }

  /** Removes an outcome that the database has recorded, or whose claim the database has reported as lost. */
  remove(outcome: Outcome): void {
    outcome.commit = 'answered';
    this.#size -= 1;
    if (!outcome.refused || !this.#stuck.delete(outcome)) this.#discount(outcome);
  }

  /** Notes that a request with these outcomes succeeded. This shows that outcomes of their kind can be written. */
  passed(outcomes: readonly Outcome[]): void {
    if (this.#separate.length === 0 && this.#backingOff.size === 0) return;
    this.#passed += 1;
    for (const { settlement } of outcomes) this.#passedAt.set(kindOf(settlement), this.#passed);
  }

  /** Requeues outcomes that the database skipped because another transaction had locked their jobs. */
  skipped(outcomes: readonly Outcome[], nowMs: number): void {
    if (outcomes.length === 0) return;
    const locked: Outcome[] = [];
    // Only one request at a time may wait for locks, because each such request blocks a connection for seconds.
    const mayWait =
      nowMs >= this.#waitAgainMs && ![...this.#separate, ...this.#sent].some(({ kind }) => kind === 'locked');
    for (const outcome of outcomes) {
      outcome.skips += 1;
      if (outcome.skips < SKIPS_BEFORE_WAITING) this.#fresh.push(outcome);
      else if (mayWait) locked.push(outcome);
      else
        this.#locked.set(
          outcome,
          nowMs + retryDelayMs(LOCKED_BACKOFF, outcome.skips - SKIPS_BEFORE_WAITING + 1),
        );
    }
    if (locked.length > 0) this.#separate.push({ kind: 'locked', outcomes: locked, progress: [] });
  }

  noteLockTimeout(nowMs: number): void {
    this.#waitAgainMs = nowMs + WAIT_AGAIN_MS;
  }

  /** Requeues a batch whose failure was not caused by any of its outcomes. */
  putBack({ kind, outcomes, progress }: Batch): void {
    if (kind === 'split') this.#sendSeparately(outcomes);
    else this.#fresh = [...outcomes, ...this.#fresh];
    for (const report of progress) if (!this.#progress.has(report.id)) this.report(report);
  }

  /** Splits a failed batch into two halves that are sent separately, to find the outcome that the database rejects. */
  halve(outcomes: readonly Outcome[]): void {
    for (const outcome of outcomes) this.#refusalsOf(outcome);
    const middle = Math.ceil(outcomes.length / 2);
    this.#sendSeparately(outcomes.slice(middle));
    this.#sendSeparately(outcomes.slice(0, middle));
  }

  /**
   * Schedules another try for an outcome that was sent on its own and failed with a possibly temporary error. Returns
   * false if the outcome has no tries left.
   *
   * If the error might affect all outcomes (`mayBeGeneral`), the tries go on for `GENERAL_ERROR_RETRY_MS`. That
   * extension ends once another outcome of the same kind has been recorded.
   */
  backOff(outcome: Outcome, mayBeGeneral: boolean, nowMs: number): boolean {
    const refused = this.#refusalsOf(outcome);
    refused.tries += 1;
    refused.firstTryMs ??= nowMs;
    const isOwn = !mayBeGeneral || (this.#passedAt.get(kindOf(outcome.settlement)) ?? 0) > refused.since;
    if (refused.tries >= TRIES_ALONE && (isOwn || nowMs - refused.firstTryMs >= GENERAL_ERROR_RETRY_MS))
      return false;
    this.#backOffUntil(outcome, nowMs + faultDelayMs(refused.tries));
    return true;
  }

  /**
   * Schedules another try for an outcome that failed because of a problem of the database server, such as a full disk.
   * These tries have no limit.
   */
  waitForServer(outcome: Outcome, nowMs: number): void {
    const refused = this.#refusalsOf(outcome);
    refused.serverFaults += 1;
    // Reset the tries, so that the time of the outage does not count against the outcome if another error follows.
    refused.tries = 0;
    refused.firstTryMs = undefined;
    this.#backOffUntil(outcome, nowMs + faultDelayMs(refused.serverFaults));
  }

  /**
   * Replaces an outcome that cannot be recorded with a failure of the job. If the database has rejected that failure
   * too, the outcome is parked: set aside and retried once a minute. If the bucket is closing, the job is released
   * instead. Returns true if the outcome was parked for the first time.
   */
  giveUp(outcome: Outcome, reason: string, nowMs: number): boolean {
    const { id, claimSeq } = outcome.job;
    const count = (this.#refusalsOf(outcome).count += 1);
    if (count <= REFUSALS_BEFORE_PARKING) {
      outcome.settlement = {
        id,
        claimSeq,
        outcome: 'failed',
        error: count === 1 ? `${UNRECORDABLE}: ${reason}` : `${UNRECORDABLE}.`,
      };
    } else if (this.#lastFlush && outcome.settlement.outcome !== 'released')
      outcome.settlement = releaseUnrecordable(outcome.job);
    else return this.#park(outcome, nowMs);
    this.#sendSeparately([outcome]);
    return false;
  }

  /**
   * Begins the last flush of outcomes before the bucket is removed. From now on, requests wait for locked job rows. If
   * the database rejects an outcome, its job is released, so that it can run again elsewhere.
   */
  beginLastFlush(): void {
    this.#lastFlush = true;
    for (const outcome of this.#parked.keys()) outcome.settlement = releaseUnrecordable(outcome.job);
    this.#requeueDue(Infinity);
  }

  #takeUsualBatch(): Batch | undefined {
    if (this.#fresh.length + this.#progress.size === 0) return undefined;
    const ids = new Set<string>();
    let bytes = 0;
    const fits = (id: string, more: number): boolean => {
      if (ids.has(id) || (bytes > 0 && bytes + more > MAX_BATCH_BYTES)) return false;
      ids.add(id);
      bytes += more;
      return true;
    };
    const end = this.#fresh.findIndex((outcome) => !fits(outcome.job.id, outcome.bytes));
    const outcomes = this.#fresh.splice(0, end < 0 ? Infinity : end);
    const progress = [...this.#progress.values()].filter(({ id, value }) => fits(id, value.length));
    for (const { id } of progress) this.#progress.delete(id);
    return { kind: 'usual', outcomes, progress };
  }

  #requeueDue(nowMs: number): void {
    for (const waiting of [this.#locked, this.#backingOff, this.#parked]) {
      for (const [outcome, untilMs] of waiting) {
        if (untilMs > nowMs) continue;
        waiting.delete(outcome);
        if (waiting === this.#locked) this.#fresh.push(outcome);
        else this.#separate.push({ kind: 'split', outcomes: [outcome], progress: [] });
      }
    }
  }

  #backOffUntil(outcome: Outcome, untilMs: number): void {
    if (this.#lastFlush && this.#refusalsOf(outcome).count === 0)
      outcome.settlement = releaseUnrecordable(outcome.job);
    this.#backingOff.set(outcome, untilMs);
  }

  #park(outcome: Outcome, nowMs: number): boolean {
    this.#parked.set(outcome, nowMs + PARKED_MS);
    if (this.#stuck.has(outcome)) return false;
    this.#stuck.add(outcome);
    // The job's result was dropped, so the outcome no longer counts towards the byte limit. A node also runs only one
    // job with repeated crashes at a time. This outcome may never be recorded, so it must not block the next such job.
    this.#discount(outcome);
    return true;
  }

  #discount({ job, bytes }: Outcome): void {
    this.#bytes -= bytes;
    if (Suspects.is(job)) this.#suspects -= 1;
  }

  #sendSeparately(outcomes: readonly Outcome[]): void {
    if (outcomes.length > 0) this.#separate.unshift({ kind: 'split', outcomes, progress: [] });
  }

  #refusalsOf(outcome: Outcome): Refusals {
    return (outcome.refused ??= {
      since: this.#passed,
      tries: 0,
      firstTryMs: undefined,
      serverFaults: 0,
      count: 0,
    });
  }
}

/** Returns the kind of an outcome. Outcomes of the same kind are written to the same tables. */
function kindOf({ outcome, drop }: Settlement): string {
  return drop ? 'dropped' : outcome;
}

function releaseUnrecordable({ id, claimSeq }: ClaimRef): Settlement {
  return { id, claimSeq, outcome: 'released', error: `${UNRECORDABLE}, so the job was released.` };
}
