/**
 * Controls one execution of a job with steps: when new work may start, and how the execution ends. `JobSteps` creates
 * it. The execution has four phases:
 *
 * - Catching up: New work waits until the handler has reached all its recorded steps. If the handler never does, its
 *   code has changed, and the job is held or fails.
 * - Running: The execution cannot end while work that was passed to `busy` is in progress, even if the handler ends.
 * - Ending: The first reason to end decides the outcome, and no new work starts. The handler's pending `ctx` calls
 *   either reject or never settle (see handler-calls.ts).
 * - Over: No work is in progress, and a handler whose calls were rejected has had time to clean up. `onEnd` is called.
 */
import { setImmediate } from 'node:timers';
import { ratchetError } from '../../errors/catalogue.js';
import type { RenewedMap } from '../../support/collections/renewed-map.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';
import { describeError } from '../../errors/describe-error.js';
import { isKeyUnavailable } from '../../errors/encryption-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import type { StepsChange } from '../../errors/step-errors.js';
import type { ClaimedJob, ClaimRef } from '../../store/queue/exchange.js';
import type { StepRecord, StepWrite } from '../../store/steps/step-store.js';
import { isOutage } from '../../store/faults/store-fault.js';
import { Alarm, inOwnContext, realTime, Waiters } from '../../support/timing/clock.js';
import { Answers } from './answers.js';
import { type AnyCall, HandlerCalls } from './handler-calls.js';
import { HeldUpTime } from './held-up-time.js';
import type { HoldSpacing } from './hold-spacing.js';
import { type Journal, LOST } from './journal.js';
import type { KnownMismatches, Mismatch } from './known-mismatches.js';
import { Records } from './records.js';
import type { StepsContext, StepsOutcome } from './step.js';
import type { SurroundingTransactions } from './surrounding-transactions.js';

export type HandlerEnd = { readonly result: unknown } | { readonly error: unknown };

/** How an execution with steps ends. */
export type ReplayEnd =
  | HandlerEnd
  /** The job is suspended for a sleep, a signal or a long retry delay. It continues later in a new execution. */
  | { readonly left: 'waiting'; readonly isForRetry: boolean }
  /**
   * The claim is lost, or the node does not know which step results were written. The job is released, and the next
   * execution reads the results from the store.
   */
  | { readonly left: 'lost'; readonly isInDoubt?: boolean }
  /** The job is released between two steps. This does not count as an attempt. */
  | { readonly left: 'released'; readonly why: string }
  /**
   * The database or the app's connection pool was unavailable. The job runs again later, and this does not count as an
   * attempt.
   */
  | { readonly left: 'outage'; readonly cause: unknown }
  /** The handler's code does not fit the recorded steps. The job runs again later, and this does not use a retry. */
  | { readonly left: 'held'; readonly change: StepsChange; readonly delayMs: number }
  /** The handler has called `ctx.cancel`. The job's completed steps will be undone in another execution. */
  | { readonly left: 'canceling'; readonly reason: string }
  /** The job was canceled, and its completed steps have been undone. `reason` is that of `ctx.cancel`. */
  | {
      readonly left: 'canceled';
      readonly reason?: string | undefined;
      readonly supersededBy?: string | undefined;
    }
  /**
   * The job fails permanently, and no more of its steps are undone. `cause` is the error for `onError`. It is absent if
   * the hook has already received the error.
   */
  | { readonly left: 'failed'; readonly text: string; readonly cause?: unknown };

/**
 * Returns how an execution ends if a value of its job cannot be decrypted. A missing key delays the job. A changed value
 * sends the job to the dead letter without its compensations, which cannot be found without a replay.
 */
export function endOfUnreadable(cause: Error): ReplayEnd {
  if (isKeyUnavailable(cause)) return { left: 'outage', cause };
  return { left: 'failed', text: `${cause.name}: ${cause.message}`, cause };
}

/** An internal error that stops the engine's work when the execution is ending. A handler never sees this error. */
export class Halt extends Error {}

/**
 * Decides when work that is passed to `Replay.busy` may start.
 *
 * - `new` work waits until the handler has replayed all recorded steps. It does not start if the execution is ending.
 * - A `rerun` repeats a step whose transaction was rolled back. It does not wait, because the handler needs its result
 *   to get to the later recorded steps.
 * - `own` work is Ratchet's internal work, and always starts immediately.
 */
export type WorkKind = 'new' | 'rerun' | 'own';

export type Write = Omit<StepWrite, keyof ClaimRef>;

export interface ReplayParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly node: {
    readonly journal: Pick<Journal, 'write'>;
    readonly surrounding: Pick<SurroundingTransactions, 'failCommit' | 'isOpen'>;
    /**
     * How long the replay waits for the handler to reach a recorded step. A parallel branch may do slow work before its
     * next step.
     */
    readonly graceMs: number;
    readonly mismatches: KnownMismatches;
    readonly holdSpacing: HoldSpacing;
    /** The executions on this node that have work in progress. */
    readonly busy: RenewedMap<Replay, true>;
  };
  readonly log: JobWarnings;
  readonly outcome: Pick<StepsOutcome, 'holdDelayMs'>;
  readonly context: Pick<StepsContext, 'abort' | 'stream'>;
  /** Returns the milliseconds until the job times out. */
  readonly timeLeftMs: () => number;
  /** Called when the job has made progress that resets its failure count. */
  readonly onAdvance: () => void;
  /** Called once, when the execution is over. */
  readonly onEnd: (end: ReplayEnd) => void;
}

/** The pending calls such as `ctx.sleep` and `ctx.waitForSignal` (see open-waits.ts). */
interface PendingWaits {
  readonly size: number;
  advance(): void;
  close(): void;
}

export class Replay {
  readonly answers = new Answers(() => this.advance());
  readonly calls = new HandlerCalls(
    () => this.advance(),
    (transaction) => this.parts.node.surrounding.failCommit(transaction, this.parts.job),
    (transaction) => this.parts.node.surrounding.isOpen(transaction),
  );
  readonly heldUp = new HeldUpTime();
  #records = new Records([]);
  /** Undefined until the handler's first call that waits. */
  #waits: PendingWaits | undefined;
  #changes = 0;
  /**
   * While this is `running`, the execution may wait for the handler before it ends. When the job's steps are being
   * undone, this stays `not awaited`, because the class `Undo` does the waiting.
   */
  #handler: 'running' | 'not awaited' = 'not awaited';
  #busyCount = 0;
  #rerunCount = 0;
  /** The number of new steps and other work that cannot start until the handler has replayed all recorded steps. */
  #waitingWorkCount = 0;
  /** The callbacks of the `ctx.changed` calls that are waiting until the handler has replayed all recorded steps. */
  #pendingChangeChecks: ((hasCaughtUp: boolean) => void)[] = [];
  /** The result of a handler that returned before it had replayed all recorded steps. */
  #returned: HandlerEnd | undefined;
  #caughtUp: Waiters | undefined;
  #idle: Waiters | undefined;
  #progress: Waiters | undefined;
  #stall: Alarm | undefined;
  #cleanupTime: Alarm | undefined;
  #isAborted = false;
  /** True if the execution was aborted, and one of its requests was then given up. */
  #isLostAfterAbort = false;
  /**
   * The reason with which to abort `ctx.signal` once no step is running. A drain lets the running steps finish first.
   */
  #abortWhenIdle: Error | undefined;
  #end: ReplayEnd | undefined;
  #hasEnded = false;
  #hasNewOutcome = false;
  #firstNewCall: { readonly name: string; readonly label: string } | undefined;
  /** Where the replay was stuck when it last stopped waiting for the handler. */
  #mismatch: Mismatch | undefined;
  /** True if the replay has given up the recorded order without waiting for the handler. No new work may follow. */
  #isHasty = false;

  constructor(private readonly parts: ReplayParts) {}

  get records(): Records {
    return this.#records;
  }

  /**
   * A counter that increases whenever the handler starts work or begins to wait. The code that checks whether the job
   * can stop waiting reads the counter before and after, to detect that its result is stale.
   */
  get changes(): number {
    return this.#changes;
  }

  /** Takes the records that earlier executions have saved. */
  loaded(records: readonly StepRecord[]): void {
    this.#records = new Records(records);
  }

  /** Sets whether the execution may wait for the handler before it ends. */
  setHandlerAwaited(isAwaited: boolean): void {
    this.#handler = isAwaited ? 'running' : 'not awaited';
  }

  /** Lets the replay advance and close the handler's waits. */
  attachWaits(waits: PendingWaits): void {
    this.#waits = waits;
  }

  /** Notes a call that has no record, so that `STEPS_CHANGED` can name a step that a deploy has inserted. */
  noteNewCall(name: string, label: string): void {
    this.#firstNewCall ??= { name, label };
  }

  /** Notes a call that comes after the execution has stopped. The call may show that a branch was only slow. */
  noteLateCall(name: string): void {
    const mismatch = this.#mismatch;
    if (mismatch && mismatch.step === name) this.parts.node.mismatches.refute(mismatch);
  }

  /** Returns how long the handler may still take to reach the recorded `step`. */
  graceMsFor(step: string | undefined): number {
    const { graceMs, mismatches } = this.parts.node;
    const isKnown = step !== undefined && mismatches.has(this.#mismatchAt(step));
    return isKnown && this.#pendingChangeChecks.length === 0 ? 0 : graceMs;
  }

  noteWaitStarted(): void {
    this.#changes += 1;
  }

  /** True once the execution has started to end or was aborted. No new steps start after that. */
  get isEnding(): boolean {
    return this.#end !== undefined || this.#isAborted;
  }

  /** True if the execution ends because the job has to wait. */
  get isSuspended(): boolean {
    return this.#end !== undefined && 'left' in this.#end && this.#end.left === 'waiting';
  }

  /** Returns true once the execution was aborted or has ended. Its database requests are then no longer retried. */
  readonly isOver = (): boolean => this.#isAborted || this.#hasEnded;

  /** True while the handler is still repeating what an earlier execution has done. */
  get isCatchingUp(): boolean {
    return this.#records.firstUnreached !== undefined || this.answers.hasRecorded;
  }

  /** Like `isCatchingUp`, but also covers the code from the last recorded result to where the job had stopped. */
  get isRepeating(): boolean {
    const { stoppedAtCall, isUndoing } = this.#records;
    return this.isCatchingUp || ((stoppedAtCall || isUndoing) && !this.#hasNewOutcome);
  }

  /** Notes that the app gets a result or an error that no earlier execution has seen. */
  noteNewOutcome(): void {
    this.#hasNewOutcome = true;
  }

  get busyCount(): number {
    return this.#busyCount;
  }

  /**
   * True if no work is in progress and no result is being delivered. The handler can then continue only when something
   * that it waits for happens, such as a signal or the end of a sleep.
   */
  get isIdle(): boolean {
    return (
      this.#busyCount === 0 && !this.answers.isFlowing && (!this.answers.isHolding || this.#rerunCount > 0)
    );
  }

  /**
   * True if pending calls such as `ctx.sleep` and `ctx.waitForSignal` may resolve now. That gives the handler a new
   * result, so it is normally delayed until the handler has replayed all recorded steps.
   */
  get mayEndWaits(): boolean {
    return this.#records.firstUnreached === undefined || this.#rerunCount > 0 || this.#records.isUndoing;
  }

  /**
   * How long to wait for the handler: `graceMs`, but at most half of the time until the timeout, so that the waiting
   * does not make the job time out.
   */
  get patienceMs(): number {
    return Math.min(this.parts.node.graceMs, this.parts.timeLeftMs() / 2);
  }

  /**
   * Ends the execution without waiting for the handler's result. The handler's pending `ctx` calls reject with
   * `reason`, or by default with the error `EXECUTION_ENDED`. If the job is being suspended, held or undone, only calls
   * inside a transaction reject, and the others never settle.
   */
  end(end: ReplayEnd, reason?: Error): void {
    const isLost = 'left' in end && end.left === 'lost';
    if (!this.isEnding) {
      const isWaiting = 'left' in end && (end.left === 'waiting' || end.left === 'held');
      const rejected = isWaiting || this.#records.isUndoing ? 'calls in a transaction' : 'all calls';
      this.calls.stop(rejected, () => reason ?? reasonOf(end, this.parts.job));
    }
    // A lost claim overrides any earlier reason to end the execution, because no outcome can be recorded without the
    // claim.
    if (!this.#end || isLost) this.#end = end;
    if (reason && describeError(reason).code === 'JOB_ABORTED') this.#abortWhenIdle ??= reason;
    this.answers.close();
    this.#stopWaiting();
  }

  /** Ends the execution because of an error outside a step's function, such as a failure to save a step's result. */
  fail(error: unknown): void {
    this.end(isOutage(error) ? { left: 'outage', cause: error } : { error });
  }

  /**
   * Stops the execution because the job was canceled, timed out or lost its claim, or because the node is shutting
   * down.
   */
  abort(reason: Error): void {
    if (!this.#isAborted) this.calls.stop('all calls', () => reason);
    this.#isAborted = true;
    this.answers.close();
    this.#stopWaiting();
  }

  /**
   * Ends the execution because the database has reported that the claim is lost. Running steps are aborted, because
   * their results can no longer be recorded. Always throws `Halt`.
   */
  lose(): never {
    const { job, context } = this.parts;
    const reason = new RatchetAbort('lost', job.name, job.id);
    if (this.#isAborted && !this.#end) this.#isLostAfterAbort = true;
    this.end({ left: 'lost' }, reason);
    this.abort(reason);
    context.abort(reason);
    throw new Halt();
  }

  /**
   * Handles a `ctx` call that will get no result: its promise either rejects or stays pending for ever. Normally this
   * is delayed until all running steps have ended, because the handler could otherwise end its transaction while a step
   * is still writing. After an abort, a call outside a transaction is not delayed, because a running step may ignore
   * the abort for a long time.
   */
  halt(call: AnyCall): void {
    const waitsForOthers = !this.#isAborted || call.kind.transaction !== undefined;
    if (!waitsForOthers || !this.isEnding || this.#hasEnded) this.calls.halt(call);
    else this.advance();
  }

  /** Holds the job or fails it with `STEPS_CHANGED`, because the handler's code no longer matches the recorded `step`. */
  changed(step: string, how: string, waitedMs?: number): void {
    const cause = ratchetError(
      'STEPS_CHANGED',
      this.parts.owner,
      step,
      how,
      waitedMs,
      this.#firstNewCall?.label,
    );
    const text = `StepsChangedError: ${cause.message}`;
    this.end(this.holdFor(step, how, waitedMs) ?? { left: 'failed', text, cause });
  }

  /** Returns the end that holds the job until its code matches the recorded `step`, or undefined if the job must fail. */
  holdFor(step: string, how: string, waitedMs?: number): ReplayEnd | undefined {
    const { owner, outcome, node } = this.parts;
    const baseMs = outcome.holdDelayMs();
    if (baseMs === undefined) return undefined;
    const delayMs = node.holdSpacing.extend(baseMs);
    if (this.#records.isUndoing || step === this.#records.firstUnreached) {
      // The replay may have been stuck at the same step before it gave up the recorded order.
      if (this.#mismatch?.step === step) node.mismatches.add(this.#mismatch);
      node.mismatches.add((this.#mismatch = this.#mismatchAt(step)));
    }
    return {
      left: 'held',
      change: { owner, step, how, waitedMs, newCall: this.#firstNewCall?.label },
      delayMs,
    };
  }

  /**
   * Called when the handler has returned or thrown.
   *
   * @param isComplete - True if the handler returned normally, and so should have replayed all recorded steps. If some
   * are missing, the execution does not end yet, because code that the handler did not await may still call them.
   */
  handlerEnded(end: HandlerEnd, isComplete: boolean): void {
    this.#handler = 'not awaited';
    if (isComplete && !this.isEnding && this.#records.firstUnreached !== undefined) this.#returned = end;
    else if (!this.#end && !this.calls.hasRejected) this.#endByHandler(end);
    this.advance();
  }

  /**
   * Returns one promise for each earlier execution of this job that still runs steps on this node, for example after a
   * cancel or a timeout. Each promise resolves when those steps have ended.
   */
  earlierExecutions(): Promise<void>[] {
    const { node, job } = this.parts;
    return [...node.busy.keys()]
      .filter((other) => other !== this && other.parts.job.id === job.id)
      .map((other) => (other.#idle ??= new Waiters()).wait());
  }

  /** Resolves at the next change of state, for example when the handler calls a step, receives results, or ends. */
  whenChanged(): Promise<void> {
    return (this.#progress ??= new Waiters()).wait();
  }

  /**
   * Notes that the handler has reached the step or wait with this name. Returns what was recorded for it, if anything.
   */
  markReached(name: string): StepRecord | undefined {
    const record = this.#records.markReached(name);
    this.#progress?.notify();
    if (!record) return undefined;
    this.#stall?.clear();
    if (this.#isHasty && this.#mismatch && this.#records.firstUnreached === undefined) {
      this.parts.node.mismatches.refute(this.#mismatch);
      this.end({ left: 'released', why: 'its replay needs more time to follow the recorded order' });
    }
    // Continue in a microtask, so that the caller can first queue the recorded result or start the step.
    void Promise.resolve().then(() => this.#afterRecordReached());
    return record;
  }

  /**
   * Resolves to true if the handler replays all recorded steps while the caller is waiting for this promise. With
   * `isPatient`, the handler gets `graceMs` for each next step. Otherwise it gets only one tick of the event loop.
   */
  async catchesUp(isPatient: boolean): Promise<boolean> {
    if (!isPatient) await new Promise(setImmediate);
    const hasCaughtUp = this.#records.firstUnreached === undefined;
    if (hasCaughtUp || !isPatient || this.isEnding) return hasCaughtUp;
    return new Promise((resolve) => {
      this.#pendingChangeChecks.push(resolve);
      this.advance();
    });
  }

  /**
   * Runs work that must finish before the execution can end. If the work has nothing to wait for, it starts
   * synchronously.
   */
  async busy<T>(work: () => Promise<T>, kind: WorkKind = 'new'): Promise<T> {
    const { busy } = this.parts.node;
    this.#busyCount += 1;
    busy.set(this, true);
    this.#changes += 1;
    try {
      if (kind === 'new' && this.#records.firstUnreached !== undefined && !this.isEnding)
        await this.#catchUp();
      if (kind !== 'own' && this.isEnding) throw new Halt();
      return await work();
    } finally {
      this.#busyCount -= 1;
      if (this.#busyCount === 0) {
        busy.delete(this);
        this.#idle?.notify();
      }
      this.advance();
    }
  }

  /** Runs work that the handler does not await. If the work fails, the execution ends. */
  inBackground(work: () => Promise<void>): void {
    const fail = (error: unknown): void => (error instanceof Halt ? undefined : this.fail(error));
    void this.busy(() => work().catch(fail), 'own');
  }

  /**
   * Runs a step again, with its retries, because its transaction was rolled back. In the meantime, the handler is not
   * expected to reach the later recorded steps.
   */
  async rerun<T>(work: () => Promise<T>): Promise<T> {
    this.#rerunCount += 1;
    try {
      return await work();
    } finally {
      this.#rerunCount -= 1;
    }
  }

  /**
   * Writes step records to the store, and then updates their copies in memory. Must be called inside `busy`. The values
   * that the job has emitted are stored first, because a replay does not emit the values of a recorded step again.
   *
   * @throws Halt if the claim is lost, or the store's error if the database rejects the write.
   */
  write(write: Write): Promise<void> {
    const { job, node, context } = this.parts;
    const { stream } = context;
    const send = () => node.journal.write({ id: job.id, claimSeq: job.claimSeq, write }, this.isOver);
    if (write.waits?.length) stream?.seal();
    const writing = stream ? stream.flush().then((answer) => answer ?? send()) : send();
    return writing.then((answer) => (answer === LOST ? this.lose() : this.written(write)));
  }

  /** Updates the step records in memory, after the store has committed a write. */
  written({ records, forget = [], advances }: Write): void {
    for (const name of forget) this.#records.forget(name);
    for (const record of records) this.#records.putWritten(record);
    if (advances) this.parts.onAdvance();
  }

  /**
   * Gives the record of a finished step an `answerNo`: its position in the order in which the handler receives results.
   * The caller must pass that number to `answers.give` or `answers.drop`.
   */
  numbered(record: StepRecord): StepRecord {
    // A step that was rolled back keeps its position in the order of results. Later steps depended on that order, and
    // other systems have already seen the idempotency keys of those steps.
    const keepsAnswerNo = record.isRolledBack && record.answerNo !== undefined;
    return {
      ...record,
      isRolledBack: false,
      answerNo: keepsAnswerNo ? record.answerNo : this.answers.reserve(),
    };
  }

  /**
   * Saves a step result that the handler will receive. Returns the saved record, with its position in the order of
   * results (`answerNo`).
   */
  async writeAnswer(record: StepRecord, rest: Partial<Write> = {}): Promise<StepRecord> {
    const numbered = this.numbered(record);
    try {
      await this.write({ ...rest, records: [numbered, ...(rest.records ?? [])] });
    } catch (error) {
      this.answers.drop(numbered.answerNo);
      throw error;
    }
    return numbered;
  }

  /**
   * Does whatever the execution needs next: ends it, checks whether the replay is stuck, or checks whether the handler
   * can stop waiting. Call this after every change of state.
   */
  advance(): void {
    this.#progress?.notify();
    if (this.#hasEnded) return;
    if (this.isEnding) return this.#finish();
    this.#watchForStall();
    this.#waits?.advance();
  }

  async #catchUp(): Promise<void> {
    this.#waitingWorkCount += 1;
    this.#watchForStall();
    await (this.#caughtUp ??= new Waiters()).wait();
    this.#waitingWorkCount -= 1;
  }

  #afterRecordReached(): void {
    if (this.#records.firstUnreached === undefined && !this.isEnding) {
      if (this.#returned) this.#endByHandler(this.#returned);
      this.#caughtUp?.notify();
      for (const answer of this.#pendingChangeChecks.splice(0)) answer(true);
    }
    this.advance();
  }

  /**
   * Ends the execution with the handler's own result or error. Steps that are still running deliver their results. If
   * the handler threw, any of its code that still runs in parallel gets a rejection at its next step, so that it can
   * clean up.
   */
  #endByHandler(end: HandlerEnd): void {
    if (!this.#isAborted) {
      const rejected = 'error' in end ? 'steps' : 'calls in a transaction';
      this.calls.stop(rejected, () =>
        ratchetError('EXECUTION_ENDED', this.parts.job.name, 'its handler has ended'),
      );
    }
    this.#end = end;
    this.#stopWaiting();
  }

  #stopWaiting(): void {
    this.heldUp.set(false);
    this.#stall?.clear();
    this.#caughtUp?.notify();
    for (const answer of this.#pendingChangeChecks.splice(0)) answer(false);
    this.advance();
  }

  #watchForStall(): void {
    const holdsBack = this.#pendingChangeChecks.length > 0 || this.answers.isHolding;
    const waitsForHandler = this.#waitingWorkCount > 0 || this.#returned || this.#waits?.size;
    const isBehind =
      waitsForHandler && this.#records.firstUnreached !== undefined && !this.#records.isUndoing;
    const isStalled = (holdsBack || isBehind) && this.#rerunCount === 0 && !this.answers.isFlowing;
    // A timeout that is shorter than `graceMs` would otherwise hide changed steps, and use up the job's retries.
    this.heldUp.set(isStalled === true);
    if (!isStalled) return this.#stall?.clear();
    const graceMs = this.graceMsFor(this.#records.firstUnreached);
    (this.#stall ??= new Alarm(realTime)).setIfSooner(graceMs, () => this.#stalled(graceMs));
  }

  #mismatchAt(step: string): Mismatch {
    const how = this.#records.isUndoing ? 'undoing' : this.#returned ? 'returned' : 'waiting';
    return { jobName: this.parts.job.name, how, step, newCall: this.#firstNewCall?.name };
  }

  /**
   * Called when the handler has not reached its next recorded step within `graceMs`. Tries the least harmful fix first.
   * If `ctx.changed` calls are pending, they resolve to false. Otherwise results that are held back are delivered out
   * of their recorded order. If neither applies, the steps have changed.
   */
  #stalled(waitedMs: number): void {
    const { firstUnreached: firstUnmet } = this.#records;
    const { node, log } = this.parts;
    // The handler has continued since the alarm was set, and is now stuck at a place that the node does not know.
    if (waitedMs < this.graceMsFor(firstUnmet)) return this.advance();
    if (this.#pendingChangeChecks.length > 0)
      for (const answer of this.#pendingChangeChecks.splice(0)) answer(false);
    else if (this.answers.isHolding) {
      this.#mismatch = firstUnmet === undefined ? undefined : this.#mismatchAt(firstUnmet);
      if (waitedMs < node.graceMs) this.#isHasty = true;
      else log.warn('STEPS_REORDERED');
      this.answers.giveUpOrder();
    } else if (firstUnmet !== undefined && !this.answers.isFlowing && this.#rerunCount === 0) {
      const how = this.#returned ? 'returned without reaching' : 'no longer reaches';
      this.changed(firstUnmet, how, this.#returned ? undefined : node.graceMs);
    }
    this.advance();
  }

  #finish(): void {
    if (this.#busyCount > 0 || this.answers.isFlowing) return;
    if (this.#abortWhenIdle) this.parts.context.abort(this.#abortWhenIdle);
    this.answers.close();
    this.#waits?.close();
    this.calls.haltAll();
    if (this.#awaitsHandler()) return;
    this.#hasEnded = true;
    this.#cleanupTime?.clear();
    const end = this.#end ?? { left: 'lost' };
    void Promise.resolve().then(() => inOwnContext(() => this.parts.onEnd(end)));
  }

  /**
   * Returns true if the execution must keep waiting for the handler. An aborted handler keeps its slot until it ends,
   * like a handler without steps. Any other handler whose calls were rejected, or that has called `ctx.cancel`, gets
   * `patienceMs` to clean up.
   */
  #awaitsHandler(): boolean {
    const { calls } = this;
    if (this.#handler !== 'running' || calls.isExhausted) return false;
    if (!this.#end || this.#isLostAfterAbort) return true;
    const hasCanceled = 'left' in this.#end && this.#end.left === 'canceling';
    if (!calls.hasRejected && !calls.isHalting && !hasCanceled) return false;
    (this.#cleanupTime ??= new Alarm(realTime)).setIfSooner(this.patienceMs, () => {
      this.#handler = 'not awaited';
      this.advance();
    });
    return true;
  }
}

function reasonOf(end: ReplayEnd, { name }: ClaimedJob): Error {
  if (!('left' in end))
    return ratchetError('EXECUTION_ENDED', name, "an error occurred outside the step's function");
  const why = {
    lost: 'a step record may not have been saved',
    waiting: 'the job has to wait',
    held: 'the handler does not fit the recorded steps',
    released: 'the job was released',
    outage: 'the database is unavailable',
    canceling: 'the job was canceled',
    canceled: 'the job was canceled',
    failed: 'the job has failed',
  };
  return ratchetError('EXECUTION_ENDED', name, why[end.left]);
}
