/**
 * The course of one execution that has steps: when new work may start, and how the execution ends. It knows nothing about what steps do.
 *
 * - Catching up: new work waits until the handler has asked for everything that is recorded. If it never does, its code has changed.
 * - Running: the execution does not end while work is *busy*, whatever the handler does.
 * - Ending: the first end counts. Nothing new starts, and the calls that have no answer are rejected or parked (handler-calls.ts).
 * - Over: nothing is busy, and a handler whose calls were rejected has had time to clean up. `onEnd` has been called.
 */
import { setImmediate } from 'node:timers';
import type { RenewedMap } from '../../support/collections/renewed-map.js';
import { describeError } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import { StepsChangedError } from '../../errors/step-errors.js';
import type { ClaimedJob, ClaimRef } from '../../store/exchange.js';
import type { StepRecord, StepWrite } from '../../store/step-store.js';
import { isOutage } from '../../store/store-fault.js';
import { Alarm, inOwnContext, realTime, Waiters } from '../../support/timing/clock.js';
import { Answers } from './answers.js';
import { ExecutionEndedError } from './errors.js';
import { type AnyCall, HandlerCalls } from './handler-calls.js';
import { HeldUpTime } from './held-up-time.js';
import { type Journal, LOST } from './journal.js';
import { Records } from './records.js';
import type { SurroundingTransactions } from './surrounding-transactions.js';

export type HandlerEnd = { readonly result: unknown } | { readonly error: unknown };

/** How an execution with steps ends. */
export type ReplayEnd =
  | HandlerEnd
  /** The job leaves its handler at a wait or a long retry. */
  | { readonly left: 'waiting' }
  /** The claim is lost, or the node does not know what was written. The job is released, and the next replay reads the truth. */
  | { readonly left: 'lost' }
  /** The job is released between two steps. This does not count as an attempt. */
  | { readonly left: 'released'; readonly why: string }
  /** The database or the app's pool was out of reach. The job comes back later, and this does not count as an attempt. */
  | { readonly left: 'outage'; readonly cause: unknown }
  /** The undo is complete. */
  | { readonly left: 'canceled' }
  /** The job fails permanently, without a further undo. */
  | { readonly left: 'failed'; readonly text: string };

/** Thrown inside work whose execution is ending, so that the work stops. It never reaches a handler. */
export class Halt extends Error {}

/**
 * - `new` work waits until the replay has caught up, and does not start once the execution is ending.
 * - A `rerun` of a step that was rolled back does not wait, because the handler needs its result to reach the later records.
 * - `own` work of the engine always starts at once.
 */
export type WorkKind = 'new' | 'rerun' | 'own';

export type Write = Omit<StepWrite, keyof ClaimRef>;

export interface ReplayParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly node: {
    readonly journal: Pick<Journal, 'write'>;
    readonly surrounding: Pick<SurroundingTransactions, 'spoil'>;
    /** How long the replay waits for the handler to ask for a recorded step, as in a parallel branch that does something else first. */
    readonly graceMs: number;
    /** The executions of this node that have busy work. */
    readonly busy: RenewedMap<Replay, true>;
  };
  readonly log: { warn(line: string): void };
  readonly context: { abort(reason: Error): void };
  /** The time until the timeout of the job. */
  readonly timeLeftMs: () => number;
  readonly onAdvance: () => void;
  /** Called once. */
  readonly onEnd: (end: ReplayEnd) => void;
}

export class Replay {
  records = new Records([]);
  readonly answers = new Answers(() => this.advance());
  readonly calls = new HandlerCalls(
    () => this.advance(),
    (transaction) => this.parts.node.surrounding.spoil(transaction, this.parts.job),
  );
  readonly heldUp = new HeldUpTime();
  /** Set by the first wait of the execution (open-waits.ts). */
  waits: { readonly size: number; advance(): void; close(): void } | undefined;
  /** Rises with everything that makes a check of the waits out of date. */
  changes = 0;
  /** The execution ends only after a `running` handler has ended or was parked. The undo waits for its handler by itself. */
  handler: 'running' | 'not awaited' = 'not awaited';
  #busyCount = 0;
  #rerunCount = 0;
  /** These wait for the replay to catch up: new work, calls of `ctx.changed`, and the end of a handler that has returned. */
  #waitingWorkCount = 0;
  #questions: ((hasCaughtUp: boolean) => void)[] = [];
  #returned: HandlerEnd | undefined;
  #caughtUp: Waiters | undefined;
  #idle: Waiters | undefined;
  #progress: Waiters | undefined;
  #stall: Alarm | undefined;
  #cleanupTime: Alarm | undefined;
  #isAborted = false;
  /** A drain lets the running steps finish, and only then aborts the signal. */
  #abortWhenIdle: Error | undefined;
  #end: ReplayEnd | undefined;
  #hasEnded = false;

  constructor(private readonly parts: ReplayParts) {}

  /** Nothing new starts. */
  get isEnding(): boolean {
    return this.#end !== undefined || this.#isAborted;
  }

  /** Nobody waits for the database on behalf of this execution. */
  readonly isOver = (): boolean => this.#isAborted || this.#hasEnded;

  /** The handler is still repeating what an earlier execution has done. */
  get isCatchingUp(): boolean {
    return this.records.firstUnmet !== undefined || this.answers.hasRecorded;
  }

  get busyCount(): number {
    return this.#busyCount;
  }

  /** Only an open wait can make the handler go on. */
  get isIdle(): boolean {
    return (
      this.#busyCount === 0 && !this.answers.isFlowing && (!this.answers.isHolding || this.#rerunCount > 0)
    );
  }

  /** A wait that ends is a new answer, so it has to follow the recorded ones. */
  get mayEndWaits(): boolean {
    return this.records.firstUnmet === undefined || this.#rerunCount > 0 || this.records.isUndoing;
  }

  /** The grace, shortened so that waiting for the handler does not make the job time out. */
  get patienceMs(): number {
    return Math.min(this.parts.node.graceMs, this.parts.timeLeftMs() / 2);
  }

  /** Ends the execution past its handler. The pending calls of the handler reject with `reason`, or with an error that describes the end. */
  end(end: ReplayEnd, reason?: Error): void {
    const isLost = 'left' in end && end.left === 'lost';
    if (!this.isEnding) {
      const isWaiting = 'left' in end && end.left === 'waiting';
      const rejected = isWaiting || this.records.isUndoing ? 'calls in a transaction' : 'all calls';
      this.calls.stop(rejected, () => reason ?? reasonOf(end, this.parts.job));
    }
    // A lost claim replaces an earlier end, because nothing else can be recorded.
    if (!this.#end || isLost) this.#end = end;
    if (reason && describeError(reason).code === 'JOB_ABORTED') this.#abortWhenIdle ??= reason;
    this.answers.close();
    this.#stopWaiting();
  }

  /** Ends the execution for an error of the engine's own work. */
  fail(error: unknown): void {
    this.end(isOutage(error) ? { left: 'outage', cause: error } : { error });
  }

  /** The job was canceled, has timed out, has lost its claim, or its node shuts down. */
  abort(reason: Error): void {
    if (!this.#isAborted) this.calls.stop('all calls', () => reason);
    this.#isAborted = true;
    this.answers.close();
    this.#stopWaiting();
  }

  /** The database has said that the claim is lost. The steps that run beside this one are aborted, because nothing of them can be recorded. */
  lose(): never {
    const { job, context } = this.parts;
    const reason = new RatchetAbort('lost', job.name, job.id);
    this.end({ left: 'lost' }, reason);
    this.abort(reason);
    context.abort(reason);
    throw new Halt();
  }

  /**
   * The call will get no answer. As a rule its promise settles when the other steps have ended too. Otherwise the handler would end its
   * transaction under a step that still writes. After an abort, which a step may ignore for long, a call outside of a transaction does not wait.
   */
  halt(call: AnyCall): void {
    const waitsForOthers = !this.#isAborted || call.kind.transaction !== undefined;
    if (!waitsForOthers || !this.isEnding || this.#hasEnded) this.calls.halt(call);
    else this.advance();
  }

  /** Fails the job, because its handler no longer fits the recorded `step`. */
  changed(step: string, how: string, waitedMs?: number): void {
    const { message } = new StepsChangedError(this.parts.owner, step, how, waitedMs);
    this.end({ left: 'failed', text: `StepsChangedError: ${message}` });
  }

  /** @param isComplete - the handler should have asked for every record. A branch that it no longer awaits may still be on its way. */
  handlerEnded(end: HandlerEnd, isComplete: boolean): void {
    this.handler = 'not awaited';
    if (isComplete && !this.isEnding && this.records.firstUnmet !== undefined) this.#returned = end;
    else if (!this.#end && !this.calls.hasRejected) this.#endByHandler(end);
    this.advance();
  }

  /** Earlier executions of the job on this node whose steps still run after a cancel or a timeout. Each promise resolves when they have ended. */
  stragglers(): Promise<void>[] {
    const { node, job } = this.parts;
    return [...node.busy.keys()]
      .filter((other) => other !== this && other.parts.job.id === job.id)
      .map((other) => (other.#idle ??= new Waiters()).wait());
  }

  /** Resolves when the handler has asked for a step, has got its answers, or has ended. */
  whenChanged(): Promise<void> {
    return (this.#progress ??= new Waiters()).wait();
  }

  /** The handler has asked for a name. */
  meet(name: string): StepRecord | undefined {
    const record = this.records.meet(name);
    this.#progress?.tell();
    if (!record) return undefined;
    this.#stall?.clear();
    // The caller gives the recorded answer, or starts the work, within this turn.
    void Promise.resolve().then(() => this.#met());
    return record;
  }

  /** Resolves with whether the handler asks for all of its records, although the caller does not go on. A patient caller waits for the grace. */
  async catchesUp(isPatient: boolean): Promise<boolean> {
    if (!isPatient) await new Promise(setImmediate);
    const hasCaughtUp = this.records.firstUnmet === undefined;
    if (hasCaughtUp || !isPatient || this.isEnding) return hasCaughtUp;
    return new Promise((resolve) => {
      this.#questions.push(resolve);
      this.advance();
    });
  }

  /** Runs work that the execution does not end before. The work starts within this call when it has nothing to wait for. */
  async busy<T>(work: () => Promise<T>, kind: WorkKind = 'new'): Promise<T> {
    const { busy } = this.parts.node;
    this.#busyCount += 1;
    busy.set(this, true);
    this.changes += 1;
    try {
      if (kind === 'new' && this.records.firstUnmet !== undefined && !this.isEnding) await this.#catchUp();
      if (kind !== 'own' && this.isEnding) throw new Halt();
      return await work();
    } finally {
      this.#busyCount -= 1;
      if (this.#busyCount === 0) {
        busy.delete(this);
        this.#idle?.tell();
      }
      this.advance();
    }
  }

  /** Runs all attempts of a step that was rolled back. The handler is not expected to reach its later records in that time. */
  async rerun<T>(work: () => Promise<T>): Promise<T> {
    this.#rerunCount += 1;
    try {
      return await work();
    } finally {
      this.#rerunCount -= 1;
    }
  }

  /** Must be called inside busy work. @throws Halt, and what the database refuses. */
  write(write: Write): Promise<void> {
    const { job, node } = this.parts;
    return node.journal
      .write({ id: job.id, claimSeq: job.claimSeq, write }, this.isOver)
      .then((answer) => (answer === LOST ? this.lose() : this.written(write)));
  }

  written({ records, forget = [], advances }: Write): void {
    for (const name of forget) this.records.forget(name);
    for (const record of records) this.records.putWritten(record);
    if (advances) this.parts.onAdvance();
  }

  /** Gives an ended record its place among the answers. The caller must pass that number to `answers.give` or `answers.drop`. */
  numbered(record: StepRecord): StepRecord {
    // What followed a rolled back step was built on the order of that time, including the idempotency keys that other systems have seen.
    const keepsPlace = record.isRolledBack && record.answerNo !== undefined;
    return {
      ...record,
      isRolledBack: false,
      answerNo: keepsPlace ? record.answerNo : this.answers.reserve(),
    };
  }

  /** Writes a record that the handler gets as an answer, and returns it with its number. */
  async writeAnswer(record: StepRecord, rest: Omit<Write, 'records'> = {}): Promise<StepRecord> {
    const numbered = this.numbered(record);
    try {
      await this.write({ ...rest, records: [numbered] });
    } catch (error) {
      this.answers.drop(numbered.answerNo);
      throw error;
    }
    return numbered;
  }

  /** Is called after every change, and decides what follows. */
  advance(): void {
    this.#progress?.tell();
    if (this.#hasEnded) return;
    if (this.isEnding) return this.#finish();
    this.#watchForStall();
    this.waits?.advance();
  }

  async #catchUp(): Promise<void> {
    this.#waitingWorkCount += 1;
    this.#watchForStall();
    await (this.#caughtUp ??= new Waiters()).wait();
    this.#waitingWorkCount -= 1;
  }

  #met(): void {
    if (this.records.firstUnmet === undefined && !this.isEnding) {
      if (this.#returned) this.#endByHandler(this.#returned);
      this.#caughtUp?.tell();
      for (const answer of this.#questions.splice(0)) answer(true);
    }
    this.advance();
  }

  /** Steps that still run give their answers. After an error, the next call of their branch rejects, so that the branch can clean up. */
  #endByHandler(end: HandlerEnd): void {
    if (!this.#isAborted) {
      const rejected = 'error' in end ? 'steps' : 'calls in a transaction';
      this.calls.stop(rejected, () => new ExecutionEndedError(this.parts.job.name, 'its handler has ended'));
    }
    this.#end = end;
    this.#stopWaiting();
  }

  #stopWaiting(): void {
    this.heldUp.set(false);
    this.#stall?.clear();
    this.#caughtUp?.tell();
    for (const answer of this.#questions.splice(0)) answer(false);
    this.advance();
  }

  #watchForStall(): void {
    const holdsBack = this.#questions.length > 0 || this.answers.isHolding;
    const waitsForHandler = this.#waitingWorkCount > 0 || this.#returned || this.waits?.size;
    const isBehind = waitsForHandler && this.records.firstUnmet !== undefined && !this.records.isUndoing;
    const isStalled = (holdsBack || isBehind) && this.#rerunCount === 0 && !this.answers.isFlowing;
    this.heldUp.set(holdsBack && isStalled === true);
    if (!isStalled) return this.#stall?.clear();
    (this.#stall ??= new Alarm(realTime)).setIfSooner(this.parts.node.graceMs, () => this.#stalled());
  }

  /** The handler has not asked for its next record in time. Whatever may be holding it up gives way, the most harmless thing first. */
  #stalled(): void {
    const { firstUnmet } = this.records;
    const { node, log } = this.parts;
    if (this.#questions.length > 0) for (const answer of this.#questions.splice(0)) answer(false);
    else if (this.answers.isHolding) {
      log.warn(
        'The handler did not ask for its recorded steps in their recorded order, so this replay answers them in the order in which it asks. ' +
          'This is expected after a deploy that reorders steps. Otherwise, move the slow work between two steps into a step.',
      );
      this.answers.giveUpOrder();
    } else if (firstUnmet !== undefined && !this.answers.isFlowing && this.#rerunCount === 0) {
      const how = this.#returned ? 'has returned without coming to' : 'no longer comes to';
      this.changed(firstUnmet, how, this.#returned ? undefined : node.graceMs);
    }
    this.advance();
  }

  #finish(): void {
    if (this.#busyCount > 0 || this.answers.isFlowing) return;
    if (this.#abortWhenIdle) this.parts.context.abort(this.#abortWhenIdle);
    this.answers.close();
    this.waits?.close();
    this.calls.haltAll();
    if (this.#awaitsHandler()) return;
    this.#hasEnded = true;
    this.#cleanupTime?.clear();
    const end = this.#end ?? { left: 'lost' };
    void Promise.resolve().then(() => inOwnContext(() => this.parts.onEnd(end)));
  }

  /** An aborted handler keeps its slot until it ends, as a handler without steps does. Any other handler gets a limited time to clean up. */
  #awaitsHandler(): boolean {
    const { calls } = this;
    if (this.handler !== 'running' || calls.isExhausted) return false;
    if (!this.#end) return true;
    if (!calls.hasRejected && !calls.isHalting) return false;
    (this.#cleanupTime ??= new Alarm(realTime)).setIfSooner(this.patienceMs, () => {
      this.handler = 'not awaited';
      this.advance();
    });
    return true;
  }
}

function reasonOf(end: ReplayEnd, { name }: ClaimedJob): Error {
  if (!('left' in end)) return new ExecutionEndedError(name, 'it has failed');
  const why = {
    lost: 'a record of its steps may not have been written',
    waiting: 'the job has to wait',
    released: 'the job was released',
    outage: 'the database is out of reach',
    canceled: 'the job was canceled',
    failed: 'the job has failed',
  };
  return new ExecutionEndedError(name, why[end.left]);
}
