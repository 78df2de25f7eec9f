/**
 * Undoes a job that failed permanently or was canceled. `JobSteps` runs the undo in a separate execution. The undo
 * stops the job's batches, replays the handler to collect the compensations, finishes interrupted steps, and runs the
 * compensations in reverse order. Each compensation is recorded, so a crash repeats at most one.
 *
 * A compensation runs in the async context as it was at its `ctx.step` call, but never inside a transaction that the
 * handler opened around that call.
 */
import { setImmediate } from 'node:timers';
import { ratchetError } from '../../errors/catalogue.js';
import { slowBranchAdvice } from '../../errors/step-errors.js';
import { runLazy } from '../../jobs/values/lazy-values.js';
import { NOTES, type StepRecord } from '../../store/steps/step-store.js';
import { realTime, within, type InContext } from '../../support/timing/clock.js';
import type { AttemptParts, Attempts } from './attempts.js';
import type { BatchSteps } from './batch-steps.js';
import type { RecordLoader } from './record-loader.js';
import { attemptNoteOf, type UndoCause, undoOf } from './records.js';
import { Halt, type HandlerEnd, type Replay, type ReplayEnd, type Write } from './replay.js';
import type { Compensate, Step } from './step.js';
import { decodeStepValue } from './step-value.js';

/**
 * Before the compensations run, the replayed handler is given at most this long to end. This limit does not apply if
 * the handler is known to have opened a transaction.
 */
const HANDLER_END_MS = 1_000;

interface UndoableStep {
  readonly step: Step;
  readonly compensate: Compensate;
  readonly inCallersContext: InContext;
}

export class Undo {
  readonly #steps = new Map<string, UndoableStep>();
  /** The names of the steps that must be undone, but that the replay has not reached yet. */
  readonly #missing: Set<string>;
  /**
   * True if crashes caused this undo, or if the job was running in two or more crashes. The handler's own code may be
   * the cause, so the replay stops at the last step that must be undone.
   */
  readonly #stopsReplayEarly: boolean;
  /** The steps that the replay has reached without a compensate function. */
  readonly #uncompensated = new Set<string>();
  #handlerEnd: HandlerEnd | undefined;
  #isBlocked = false;
  #sawTransaction = false;
  /** True if the handler has reached no step since `ctx.cancel` returned to it. */
  #isJustPastCancel = false;
  #hasEndedAtCancel = false;

  constructor(
    private readonly parts: Pick<AttemptParts, 'job' | 'owner' | 'node' | 'log' | 'hooks'>,
    private readonly cause: UndoCause,
    private readonly replay: Replay,
    private readonly attempts: Attempts,
    private readonly batches: BatchSteps,
    private readonly loader: RecordLoader,
  ) {
    this.#stopsReplayEarly = 'crashed' in cause || parts.job.crashes > 1;
    this.#missing = new Set(
      replay.records
        .owed()
        .map(({ name }) => name)
        .reverse(),
    );
  }

  /**
   * True if the replay must stop early and has found all compensations. The handler then gets no further step results.
   */
  get hasSeenEnough(): boolean {
    return this.#stopsReplayEarly && this.#missing.size === 0;
  }

  /**
   * Returns true if the replay must run past this call of `ctx.cancel`. A handler may check before its steps whether the
   * job is still wanted. An earlier execution passed that check, and the compensations of its steps must still be found.
   * No execution has passed the call that canceled the job after all of its recorded steps, so the replay stops there.
   */
  skipCancel(reason: string): boolean {
    const note = this.replay.records.cancelNote;
    const isSkipped = this.#missing.size > 0 && (!note || note.isEarly || note.reason !== reason);
    this.#isJustPastCancel ||= isSkipped;
    return isSkipped;
  }

  /**
   * Remembers the compensation of a step that the replay has reached. Must be called synchronously from `ctx.step`,
   * because it captures the handler's async context.
   */
  reached(step: Step): void {
    const { name, compensate, surroundingTransaction } = step;
    this.#isJustPastCancel = false;
    this.#sawTransaction ||= surroundingTransaction !== undefined;
    if (!compensate) return void this.#uncompensated.add(name);
    // A deploy may have replaced `compensateAlways` with `compensate`, which must never be called without a result.
    const record = this.replay.records.get(name);
    if (record?.state === 'failed' && !attemptNoteOf(record).earlier && !step.compensatesFailure) return;
    const { node, hooks } = this.parts;
    let contextValues: unknown;
    const inCallersContext = node.surrounding.captureContext(
      surroundingTransaction,
      () => (contextValues = hooks?.capture()),
    );
    this.#steps.set(name, { step: { ...step, contextValues }, compensate, inCallersContext });
    this.#missing.delete(name);
  }

  /**
   * Notes that a branch of the handler cannot continue, because it has called a step or wait that has no recorded
   * result.
   */
  blocked(): void {
    this.#isBlocked = true;
  }

  handlerEnded(end: HandlerEnd): void {
    // `throw ctx.cancel()` throws undefined if the call is skipped. Every retry would do the same.
    const threwCancel = this.#isJustPastCancel && 'error' in end && end.error === undefined;
    this.#handlerEnd = threwCancel ? { result: undefined } : end;
    this.#hasEndedAtCancel = this.#isJustPastCancel && !this.#isBlocked && !this.replay.calls.isStopped;
    this.replay.advance();
  }

  /**
   * Runs the job's compensations, and returns the outcome of the execution.
   *
   * @throws Halt if the execution ends before the compensations have finished.
   * @throws the handler's own error, if the replayed handler throws before all compensations are found.
   */
  async run(invokeHandler: () => void): Promise<ReplayEnd> {
    const { replay, cause } = this;
    const { records } = replay;
    const endOfWaits = records.endWaitsBesideUndo();
    if (endOfWaits) await this.#write(endOfWaits);
    await this.batches.stopAll();
    await this.batches.noteRedrivenChildren();
    await this.#awaitEarlierExecutions();
    if (!this.hasSeenEnough && records.hasUndoableSteps()) await this.#replayHandler(invokeHandler);
    replay.answers.close();
    this.loader.close(false);
    const [missing] = this.#missing;
    if (missing !== undefined) return this.#endWithout(missing);
    const failure = await this.#compensateAll();
    if (failure) return failure;
    const note = 'error' in cause ? NOTES.undone : NOTES.undoneForCancel;
    await this.#write({ records: [{ ...records.begin(note, 'note'), state: 'succeeded' }] });
    return 'error' in cause
      ? { left: 'failed', text: cause.error }
      : { left: 'canceled', reason: records.cancelNote?.reason, supersededBy: cause.supersededBy };
  }

  /**
   * Waits for steps that earlier executions of the job are still running on this node. Otherwise those steps could have
   * their effects after the compensations have run.
   */
  async #awaitEarlierExecutions(): Promise<void> {
    const { replay } = this;
    const { node, job } = this.parts;
    const abandoned = [...node.abandoned].flatMap(([ended, jobId]) => (jobId === job.id ? ended : []));
    const earlierExecutions = [...replay.earlierExecutions(), ...abandoned];
    if (earlierExecutions.length === 0) return;
    const hasEnded = await within(realTime, replay.patienceMs, Promise.all(earlierExecutions));
    this.#haltIfEnding();
    if (!hasEnded) this.parts.log.warn('UNDO_BESIDE_RUNNING_STEP');
  }

  /**
   * Replays the handler to collect the compensations. The replay continues to the last record, because a deploy may
   * have added a compensation to any recorded step.
   */
  async #replayHandler(invokeHandler: () => void): Promise<void> {
    const { replay } = this;
    const { answers } = replay;
    invokeHandler();
    while (!replay.isEnding && !this.hasSeenEnough) {
      const isMissing = this.#missing.size > 0;
      if (!isMissing && !replay.isCatchingUp && !answers.isFlowing) break;
      const changed = replay.whenChanged();
      // One branch may fail or block the handler while other branches are still running. Those branches get `graceMs`
      // to reach their steps.
      const isStuck = this.#isBlocked || this.#handlerEnd !== undefined;
      if (answers.isFlowing || answers.isHolding || (isMissing && !isStuck)) await changed;
      else {
        // As in any replay, the wait for a recorded step does not count against the job's timeout.
        replay.heldUp.set(isMissing);
        const [missing] = this.#missing;
        const waitMs = isMissing ? replay.graceMsFor(missing) : replay.patienceMs;
        const hasChanged = await within(realTime, waitMs, changed);
        replay.heldUp.set(false);
        if (!hasChanged) break;
      }
    }
    this.#haltIfEnding();
    const ownEnd = this.#handlerEnd;
    await this.#endHandler();
    // The handler threw before all compensations were found. Rethrow the error, because a later execution may get
    // further. That cannot help a step that has lost its compensate function.
    const isUnreached = [...this.#missing].some((name) => !this.#uncompensated.has(name));
    if (isUnreached && ownEnd && 'error' in ownEnd) throw ownEnd.error;
  }

  /**
   * Ends the replayed handler by rejecting its pending step calls. This rolls back a transaction around those steps,
   * and frees locks that a compensation may need.
   */
  async #endHandler(): Promise<void> {
    const { replay } = this;
    const { calls } = replay;
    // Let the handler run from the last result that it received up to its next `ctx` call.
    await new Promise(setImmediate);
    this.#haltIfEnding();
    replay.answers.close();
    calls.stop('steps', () =>
      ratchetError('EXECUTION_ENDED', this.parts.job.name, 'the job is being undone'),
    );
    calls.haltAll();
    const waitMs = this.#sawTransaction ? replay.patienceMs : Math.min(HANDLER_END_MS, replay.patienceMs / 2);
    const untilMs = realTime.monotonicMs() + waitMs;
    const staysAtWait = (): boolean => calls.hasParked && !calls.hasRejected && !this.#sawTransaction;
    while (!this.#handlerEnd && !staysAtWait() && !calls.isExhausted && !replay.isEnding)
      if (!(await within(realTime, untilMs - realTime.monotonicMs(), replay.whenChanged()))) break;
    this.#haltIfEnding();
  }

  /**
   * Runs all compensations, the latest step first. Returns the failed outcome if a compensation fails permanently, and
   * otherwise undefined.
   */
  async #compensateAll(): Promise<ReplayEnd | undefined> {
    const { records } = this.replay;
    const owed = records.owed();
    // Two kinds of steps run again before the compensations:
    // - A step whose writes were rolled back, so that its compensation finds the rows that it expects.
    // - A step that was interrupted, so that its compensation gets a result. The step keeps its idempotency key.
    //   `compensateAlways` needs no result, and a step that hangs again would keep all compensations from running.
    const rolledBack = owed.filter(
      ({ state, isRolledBack, wroteRows }) => state !== 'failed' && isRolledBack && wroteRows,
    );
    const cutOff = owed.filter(
      (record) =>
        record.state === 'open' &&
        !attemptNoteOf(record).earlier &&
        !this.#steps.get(record.name)?.step.compensatesFailure,
    );
    for (const { name } of new Set([...rolledBack.reverse(), ...cutOff]))
      await this.#runAs(name, (step) => step);
    for (const record of records.owed()) {
      const { name } = record;
      const { value } =
        attemptNoteOf(record).earlier ??
        (record.state === 'succeeded' ? await this.loader.withResult(record) : {});
      const undone = await this.#runAs(name, (step, compensate) => ({
        ...step,
        name: undoOf(name),
        compensate: undefined,
        compensatesFailure: false,
        atMostOnce: false,
        run: async (context) => {
          if (step.compensatesFailure)
            Object.assign(context, { stepIdempotencyKey: await this.attempts.keyOf(name) });
          // The return value of a compensation is not recorded.
          const subject = `The compensation of step "${name}"`;
          await runLazy(compensate(decodeStepValue(name, value), context), {
            subject,
            log: this.parts.log,
            abortedBy: context,
          });
        },
      }));
      if (undone.state === 'failed')
        return this.#failure(
          `the compensation of step "${name}" threw ${undone.error?.split('\n', 1).join() ?? ''}`,
          undone.error ?? '',
        );
    }
    return undefined;
  }

  /** Runs the step or compensation that `variant` returns, in the async context of the original `ctx.step` call. */
  #runAs(name: string, variant: (step: Step, compensate: Compensate) => Step): Promise<StepRecord> {
    const { surrounding } = this.parts.node;
    const { step, compensate, inCallersContext } = this.#steps.get(name) as UndoableStep;
    const { surroundingTransaction: transaction } = step;
    const run = (): Promise<StepRecord> => {
      if (transaction === undefined || surrounding.current() !== transaction)
        return this.attempts.run({ ...variant(step, compensate), surroundingTransaction: undefined }, 'own');
      const problem =
        `step "${name}" was called inside a transaction that is still open, ` +
        'so its compensation would be rolled back together with that transaction';
      this.replay.end(this.#failure(problem));
      throw new Halt();
    };
    return inCallersContext(run);
  }

  /** A compensation is a closure in the handler, so the undo cannot run one that the replay does not reach. */
  #endWithout(step: string): ReplayEnd {
    const { owner, node } = this.parts;
    if (!this.#hasEndedAtCancel) {
      const problem = `${owner} no longer reaches the step "${step}" with its compensate function. ${slowBranchAdvice(node.graceMs)}`;
      const held = this.replay.holdFor(step, 'no longer reaches the compensate function of', node.graceMs);
      return held ?? this.#failure(problem);
    }
    return this.#failure(
      `${owner} ended right after ctx.cancel, before it reached the recorded step "${step}", so that step is not undone yet. ` +
        'During an undo, ctx.cancel returns, so that the handler can reach its compensate functions. ' +
        'Call ctx.cancel(reason) as a statement, without return or throw before or after it',
    );
  }

  #haltIfEnding(): void {
    if (this.replay.isEnding) throw new Halt();
  }

  #write(write: Write): Promise<void> {
    return this.replay.busy(() => this.replay.write(write), 'own');
  }

  /** @param thrown - The text of the error that a compensation threw, which `onError` has already received. */
  #failure(problem: string, thrown?: string): ReplayEnd {
    const { reason } = this.replay.records.cancelNote ?? {};
    const canceled = `the job was canceled${reason === undefined ? '' : ` (${reason})`}`;
    const cause = ratchetError('UNDO_FAILED', problem, 'error' in this.cause ? this.cause.error : canceled);
    const text = `UndoFailedError: ${cause.message}`;
    return thrown === undefined
      ? { left: 'failed', text, cause }
      : { left: 'failed', text: `${text}\nThe compensation threw ${thrown}` };
  }
}
