/**
 * What has ended in a bucket and is not durable yet, and the last progress of what runs. An outcome leaves only by an answer of the
 * database: recorded, or lost to a newer claim. Nearly all go with the next batch, and that is it. The others:
 *
 * - *Skipped*: somebody has locked its job. It travels again; after five times it goes apart, in a request that waits.
 * - *Refused*: its batch failed for one of its outcomes, and is halved until that outcome stands alone. If the fault may pass, the outcome
 *   *rests* between further tries. Then it becomes a failure that says why. If even that is refused it is *parked*, and tried every minute.
 *   An outcome for which the server lacks resources rests for as long as that lasts, and never becomes a failure.
 *
 * It knows no clock and no database.
 */

import type { ClaimedJob, ClaimRef, ProgressReport, Settlement } from '../store/exchange.js';
import type { LateOutcome } from '../store/job-queue.js';
import { faultDelayMs, retryDelayMs, type RetryPace } from '../support/timing/retry.js';
import { Suspects } from './slots.js';

/** With so much in hand nothing more starts in the bucket: a crash would make it all run again. */
export const MOST_UNRECORDED = 4_000;
const MOST_UNRECORDED_BYTES = 16_000_000;
const MOST_RESTING = 100;
const MOST_PARKED = 1_000;

/** A batch carries at most so much of results, errors and progress, unless a single one is larger. */
export const MOST_SENT_BYTES = 1_000_000;
export const SKIPS_BEFORE_WAITING = 5;
/** A wait for locked jobs that was in vain is not repeated before this; meanwhile they are tried at this pace. */
const WAIT_AGAIN_MS = 30_000;
const WHILE_HELD: RetryPace = { firstMs: 20, mostMs: 1_000, jitter: 0 };
/** How often an outcome is sent alone, and refused by a fault that may pass, before it counts as unrecordable. */
const TRIES_ALONE = 5;
/** How long it is tried while the fault may be everybody's: a lock on all history, or a broken rule of the database. */
const WITHOUT_PROOF_MS = 5 * 60_000;
/** With the result, then without it, then without the reason. */
const REFUSALS_BEFORE_PARKING = 2;
export const PARKED_MS = 60_000;

const UNRECORDABLE = 'the outcome could not be recorded';

/** What is kept of a job after its handler: not its payload, which may be large. */
export type JobFacts = Pick<
  ClaimedJob,
  | 'id'
  | 'name'
  | 'lane'
  | 'claimSeq'
  | 'executions'
  | 'failures'
  | 'crashes'
  | 'begun'
  | 'metadata'
  | 'turns'
  | 'parentId'
>;

export interface Outcome {
  readonly job: JobFacts;
  settlement: Settlement;
  /** When its handler was called, if it was, and how long it took, if it was let finish. */
  readonly beganMs: number | undefined;
  readonly tookMs: number | undefined;
  readonly bytes: number;
  /** `unknown`: a reply was lost, so it is looked up before it is sent again. `looked_up`: it was not there, but may still arrive. */
  commit: 'none' | 'unknown' | 'looked_up' | 'answered';
  skips: number;
  refused: Refusals | undefined;
  /** What the handler said after this was decided: noted once there is a closed execution to take it. */
  late: LateOutcome | undefined;
  /** Its handler has not ended yet, as after a timeout. */
  isHandlerRunning: boolean;
  /** It was sent while its handler was running, so the database may have kept its permits. */
  mayKeepPermits: boolean;
}

interface Refusals {
  /** How many batches had passed when it was first in one that failed. */
  readonly since: number;
  /** Alone, by faults that may pass. */
  tries: number;
  firstTryMs: number | undefined;
  /** Alone, by faults of the server. These only set the pace. */
  serverFaults: number;
  /** Alone, for good. */
  count: number;
}

export interface Batch {
  /** `split`: a part of one that failed for one of its outcomes. `locked`: skipped too often. */
  readonly kind: 'usual' | 'split' | 'locked';
  /** Each job once, because answers are by job id. */
  readonly outcomes: readonly Outcome[];
  readonly progress: readonly ProgressReport[];
}

export class Outbox {
  #fresh: Outcome[] = [];
  /** They go first, each by itself. */
  readonly #apart: Batch[] = [];
  readonly #sent = new Set<Batch>();
  /** Out of the way until a time. */
  readonly #held = new Map<Outcome, number>();
  readonly #resting = new Map<Outcome, number>();
  readonly #parked = new Map<Outcome, number>();
  /** Parked at some time, and still here. */
  readonly #stuck = new Set<Outcome>();
  readonly #progress = new Map<string, ProgressReport>();
  /** The last batch that passed with an outcome of each sort. Kept up only while some outcome is refused. */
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

  /** The outcome of one of the {@link Suspects} is here: until it is recorded, a crash is still charged to that job. */
  get hasSuspect(): boolean {
    return this.#suspects > 0;
  }

  get isLastFlush(): boolean {
    return this.#lastFlush;
  }

  /** How many more executions may start. */
  get room(): number {
    const isFull =
      this.#bytes >= MOST_UNRECORDED_BYTES ||
      this.#resting.size >= MOST_RESTING ||
      this.#stuck.size >= MOST_PARKED;
    return isFull ? 0 : Math.max(0, MOST_UNRECORDED - this.#size);
  }

  claims(): ClaimRef[] {
    const batches = [...this.#apart, ...this.#sent].flatMap(({ outcomes }) => outcomes);
    return [
      ...this.#fresh,
      ...batches,
      ...this.#held.keys(),
      ...this.#resting.keys(),
      ...this.#parked.keys(),
    ].map(({ job }) => job);
  }

  add(
    { id, name, lane, claimSeq, executions, failures, crashes, begun, metadata, turns, parentId }: JobFacts,
    settlement: Settlement,
    beganMs?: number,
    tookMs?: number,
  ): Outcome {
    const job = { id, name, lane, claimSeq, executions, failures, crashes, begun, metadata, turns, parentId };
    const { result = '', error = '', progress = '' } = settlement;
    const bytes = result.length + error.length + progress.length;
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
    // An outcome carries its own.
    if (this.#progress.size > 0) this.#progress.delete(id);
    return outcome;
  }

  /** Losing one costs nothing but a display. */
  report(progress: ProgressReport): void {
    this.#progress.set(progress.id, progress);
  }

  /** What goes next. Each of its outcomes is then removed or put back in some way; it ends with {@link Outbox.landed}. */
  take(nowMs: number): Batch | undefined {
    this.#wake(nowMs);
    const batch = this.#apart.shift() ?? this.#usual();
    if (batch) this.#sent.add(batch);
    return batch;
  }

  landed(batch: Batch): void {
    this.#sent.delete(batch);
  }

  /** When something that is out of the way comes back. */
  dueAtMs(): number {
    return Math.min(...this.#held.values(), ...this.#resting.values(), ...this.#parked.values());
  }

  /** The database has answered for it. */
  remove(outcome: Outcome): void {
    outcome.commit = 'answered';
    this.#size -= 1;
    if (!outcome.refused || !this.#stuck.delete(outcome)) this.#discount(outcome);
  }

  /** A request with these outcomes went through. */
  passed(outcomes: readonly Outcome[]): void {
    if (this.#apart.length === 0 && this.#resting.size === 0) return;
    this.#passed += 1;
    for (const { settlement } of outcomes) this.#passedAt.set(sortOf(settlement), this.#passed);
  }

  /** Somebody had locked their jobs. */
  skipped(outcomes: readonly Outcome[], nowMs: number): void {
    if (outcomes.length === 0) return;
    const locked: Outcome[] = [];
    // One wait at a time: each keeps a connection for seconds.
    const mayWait =
      nowMs >= this.#waitAgainMs && ![...this.#apart, ...this.#sent].some(({ kind }) => kind === 'locked');
    for (const outcome of outcomes) {
      outcome.skips += 1;
      if (outcome.skips < SKIPS_BEFORE_WAITING) this.#fresh.push(outcome);
      else if (mayWait) locked.push(outcome);
      else
        this.#held.set(outcome, nowMs + retryDelayMs(WHILE_HELD, outcome.skips - SKIPS_BEFORE_WAITING + 1));
    }
    if (locked.length > 0) this.#apart.push({ kind: 'locked', outcomes: locked, progress: [] });
  }

  waitedInVain(nowMs: number): void {
    this.#waitAgainMs = nowMs + WAIT_AGAIN_MS;
  }

  /** It failed for no fault of its outcomes. */
  putBack({ kind, outcomes, progress }: Batch): void {
    if (kind === 'split') this.#sendApart(outcomes);
    else this.#fresh = [...outcomes, ...this.#fresh];
    for (const report of progress) if (!this.#progress.has(report.id)) this.report(report);
  }

  /** One of them may be refused: each half travels by itself. */
  halve(outcomes: readonly Outcome[]): void {
    for (const outcome of outcomes) this.#refusalsOf(outcome);
    const middle = Math.ceil(outcomes.length / 2);
    this.#sendApart(outcomes.slice(middle));
    this.#sendApart(outcomes.slice(0, middle));
  }

  /**
   * It was refused alone, by a fault that may pass. False: its tries are used up. A fault that `mayBeGeneral` counts as the outcome's own
   * once an outcome of the same sort has been recorded beside it.
   */
  rest(outcome: Outcome, mayBeGeneral: boolean, nowMs: number): boolean {
    const refused = this.#refusalsOf(outcome);
    refused.tries += 1;
    refused.firstTryMs ??= nowMs;
    const isOwn = !mayBeGeneral || (this.#passedAt.get(sortOf(outcome.settlement)) ?? 0) > refused.since;
    if (refused.tries >= TRIES_ALONE && (isOwn || nowMs - refused.firstTryMs >= WITHOUT_PROOF_MS))
      return false;
    this.#restUntil(outcome, nowMs + faultDelayMs(refused.tries));
    return true;
  }

  /** The outcome failed alone because of the server's state. It is tried again without limit. */
  waitForServer(outcome: Outcome, nowMs: number): void {
    const refused = this.#refusalsOf(outcome);
    refused.serverFaults += 1;
    // The time of the server's trouble must not count against the outcome when another fault follows.
    refused.tries = 0;
    refused.firstTryMs = undefined;
    this.#restUntil(outcome, nowMs + faultDelayMs(refused.serverFaults));
  }

  /** It cannot be recorded as it is: the job fails instead. True when that has been refused too, and it is parked for the first time. */
  giveUp(outcome: Outcome, reason: string, nowMs: number): boolean {
    const { id, claimSeq } = outcome.job;
    const count = (this.#refusalsOf(outcome).count += 1);
    if (count <= REFUSALS_BEFORE_PARKING) {
      outcome.settlement = {
        id,
        claimSeq,
        outcome: 'failed',
        error: count === 1 ? `${UNRECORDABLE}: ${reason}` : UNRECORDABLE,
      };
    } else if (this.#lastFlush && outcome.settlement.outcome !== 'released')
      outcome.settlement = givenBack(outcome.job);
    else return this.#park(outcome, nowMs);
    this.#sendApart([outcome]);
    return false;
  }

  /** The bucket goes: locked jobs are waited for, and a job whose outcome is refused is given back, to run again elsewhere. */
  beginLastFlush(): void {
    this.#lastFlush = true;
    for (const outcome of this.#parked.keys()) outcome.settlement = givenBack(outcome.job);
    this.#wake(Infinity);
  }

  #usual(): Batch | undefined {
    if (this.#fresh.length + this.#progress.size === 0) return undefined;
    const ids = new Set<string>();
    let bytes = 0;
    const fits = (id: string, more: number): boolean => {
      if (ids.has(id) || (bytes > 0 && bytes + more > MOST_SENT_BYTES)) return false;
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

  #wake(nowMs: number): void {
    for (const waiting of [this.#held, this.#resting, this.#parked]) {
      for (const [outcome, untilMs] of waiting) {
        if (untilMs > nowMs) continue;
        waiting.delete(outcome);
        if (waiting === this.#held) this.#fresh.push(outcome);
        else this.#apart.push({ kind: 'split', outcomes: [outcome], progress: [] });
      }
    }
  }

  #restUntil(outcome: Outcome, untilMs: number): void {
    if (this.#lastFlush && this.#refusalsOf(outcome).count === 0) outcome.settlement = givenBack(outcome.job);
    this.#resting.set(outcome, untilMs);
  }

  #park(outcome: Outcome, nowMs: number): boolean {
    this.#parked.set(outcome, nowMs + PARKED_MS);
    if (this.#stuck.has(outcome)) return false;
    this.#stuck.add(outcome);
    // Its result is gone, and nobody can wait for it.
    this.#discount(outcome);
    return true;
  }

  #discount({ job, bytes }: Outcome): void {
    this.#bytes -= bytes;
    if (Suspects.is(job)) this.#suspects -= 1;
  }

  #sendApart(outcomes: readonly Outcome[]): void {
    if (outcomes.length > 0) this.#apart.unshift({ kind: 'split', outcomes, progress: [] });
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

/** Outcomes of one sort are written to the same places. */
function sortOf({ outcome, drop }: Settlement): string {
  return drop ? 'dropped' : outcome;
}

function givenBack({ id, claimSeq }: ClaimRef): Settlement {
  return { id, claimSeq, outcome: 'released', error: `${UNRECORDABLE}; job released` };
}
