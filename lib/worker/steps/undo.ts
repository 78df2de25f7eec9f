/**
 * Undoes one job, in an execution of its own. It stops the job's children, replays the handler to learn the compensations, finishes the
 * steps that were cut off, and runs the compensations in reverse. Each of these is recorded, so a crash repeats at most one.
 *
 * A compensation runs in the async context of its `ctx.step` call, but never inside a transaction that the handler opened around that call.
 */
import { setImmediate } from 'node:timers';
import { slowBranchMend, UndoFailedError } from '../../errors/step-errors.js';
import { runLazy } from '../../jobs/lazy-values.js';
import { NOTES, type StepRecord } from '../../store/step-store.js';
import { realTime, within } from '../../support/timing/clock.js';
import type { AttemptParts, Attempts } from './attempts.js';
import type { BatchSteps } from './batch-steps.js';
import { ExecutionEndedError } from './errors.js';
import type { RecordLoader } from './record-loader.js';
import { attemptNoteOf, type UndoCause, undoOf } from './records.js';
import { Halt, type HandlerEnd, type Replay, type ReplayEnd, type Write } from './replay.js';
import type { Compensate, Step } from './step.js';
import type { InContext } from './surrounding-transactions.js';

/** How long the undo waits for a handler to end when no transaction is known to be open around it. */
const HANDLER_END_MS = 1_000;

interface UndoableStep {
  readonly step: Step;
  readonly compensate: Compensate;
  readonly inCallersContext: InContext;
}

export class Undo {
  readonly #steps = new Map<string, UndoableStep>();
  /** The steps that have to be undone, and that the replay has not reached yet. */
  readonly #missing: Set<string>;
  /** The handler's own code may be what crashes the process, so it runs no further than the undo needs. */
  readonly #isWary: boolean;
  #handlerEnd: HandlerEnd | undefined;
  #isBlocked = false;
  #sawTransaction = false;

  constructor(
    private readonly parts: AttemptParts,
    private readonly cause: UndoCause,
    private readonly replay: Replay,
    private readonly attempts: Attempts,
    private readonly batches: BatchSteps,
    private readonly loader: RecordLoader,
  ) {
    this.#isWary = 'crashed' in cause || parts.job.crashes > 1;
    this.#missing = new Set(
      replay.records
        .owed()
        .map(({ name }) => name)
        .reverse(),
    );
  }

  /** The handler gets no further answers. */
  get hasSeenEnough(): boolean {
    return this.#isWary && this.#missing.size === 0;
  }

  /** The replay has reached a step. Must be called within the handler's call of `ctx.step`. */
  reached(step: Step): void {
    const { name, compensate, surroundingTransaction } = step;
    this.#sawTransaction ||= surroundingTransaction !== undefined;
    if (!compensate) return;
    const inCallersContext = this.parts.node.surrounding.captureContext(surroundingTransaction);
    this.#steps.set(name, { step, compensate, inCallersContext });
    this.#missing.delete(name);
  }

  /** A branch of the handler has asked for something that has no answer. */
  blocked(): void {
    this.#isBlocked = true;
  }

  handlerEnded(end: HandlerEnd): void {
    this.#handlerEnd = end;
    this.replay.advance();
  }

  /** @throws Halt, or the error with which the handler's own code failed during the replay. */
  async run(invokeHandler: () => void): Promise<ReplayEnd> {
    const { replay, cause } = this;
    const { records } = replay;
    const endOfWaits = records.endWaitsBesideUndo();
    if (endOfWaits) await this.#write(endOfWaits);
    for (const { name } of records.openBatches()) await this.batches.stop(name);
    await this.#awaitStragglers();
    if (!this.hasSeenEnough && records.hasUndoableSteps()) await this.#replayHandler(invokeHandler);
    replay.answers.close();
    this.loader.close();
    const [missing] = this.#missing;
    if (missing !== undefined) {
      const { owner, node } = this.parts;
      return this.#failure(
        `${owner} no longer comes to the step "${missing}" and its compensate. ${slowBranchMend(node.graceMs)}`,
      );
    }
    const failure = await this.#compensateAll();
    if (failure) return failure;
    await this.#write({ records: [{ ...records.begin(NOTES.undone, 'note'), state: 'succeeded' }] });
    return 'error' in cause ? { left: 'failed', text: cause.error } : { left: 'canceled' };
  }

  /** Without this wait, the effects of steps that still run would come after the compensations. */
  async #awaitStragglers(): Promise<void> {
    const { replay } = this;
    const stragglers = replay.stragglers();
    if (stragglers.length === 0) return;
    await within(realTime, replay.patienceMs, Promise.all(stragglers));
    this.#haltIfEnding();
  }

  /** The replay goes up to the last record, because a deploy may have given any recorded step a compensation. */
  async #replayHandler(invokeHandler: () => void): Promise<void> {
    const { replay } = this;
    const { answers } = replay;
    invokeHandler();
    while (!replay.isEnding && !this.hasSeenEnough) {
      const isMissing = this.#missing.size > 0;
      if (!isMissing && !replay.isCatchingUp && !answers.isFlowing) break;
      const changed = replay.whenChanged();
      // A branch that has failed the handler may have overtaken the others, so these get the grace.
      const isStuck = this.#isBlocked || this.#handlerEnd !== undefined;
      if (answers.isFlowing || answers.isHolding || (isMissing && !isStuck)) await changed;
      else if (!(await within(realTime, isMissing ? this.parts.node.graceMs : replay.patienceMs, changed)))
        break;
    }
    this.#haltIfEnding();
    const ownEnd = this.#handlerEnd;
    await this.#endHandler();
    // The next execution may get past this error.
    if (this.#missing.size > 0 && ownEnd && 'error' in ownEnd) throw ownEnd.error;
  }

  /** Rejects the steps that have no answer. That rolls back a transaction around them, and frees a lock that a compensation may need. */
  async #endHandler(): Promise<void> {
    const { replay } = this;
    const { calls } = replay;
    // The code after the last answer runs up to its next call.
    await new Promise(setImmediate);
    this.#haltIfEnding();
    replay.answers.close();
    calls.stop('steps', () => new ExecutionEndedError(this.parts.job.name, 'the job is being undone'));
    calls.haltAll();
    const waitMs = this.#sawTransaction ? replay.patienceMs : Math.min(HANDLER_END_MS, replay.patienceMs / 2);
    const untilMs = realTime.monotonicMs() + waitMs;
    const staysAtWait = (): boolean => calls.hasParked && !calls.hasRejected && !this.#sawTransaction;
    while (!this.#handlerEnd && !staysAtWait() && !calls.isExhausted && !replay.isEnding)
      if (!(await within(realTime, untilMs - realTime.monotonicMs(), replay.whenChanged()))) break;
    this.#haltIfEnding();
  }

  /** Returns the end of the execution when a compensation has failed permanently. */
  async #compensateAll(): Promise<ReplayEnd | undefined> {
    const { records } = this.replay;
    const owed = records.owed();
    // A step whose writes were rolled back runs again first, because its compensation would otherwise take back what is not there. A step that
    // was cut off runs again under its key, so that there is a result to undo.
    const rolledBack = owed.filter(
      ({ state, isRolledBack, wroteRows }) => state !== 'failed' && isRolledBack && wroteRows,
    );
    const cutOff = owed.filter((record) => record.state === 'open' && !attemptNoteOf(record).earlier);
    for (const { name } of new Set([...rolledBack.reverse(), ...cutOff]))
      await this.#runAs(name, (step) => step);
    for (const record of records.owed()) {
      const { name } = record;
      const { value } = attemptNoteOf(record).earlier ?? (await this.loader.withResult(record));
      const undone = await this.#runAs(name, (step, compensate) => ({
        ...step,
        name: undoOf(name),
        compensate: undefined,
        run: async (context) => {
          // What a compensation returns is not recorded.
          const subject = `The compensation of step "${name}"`;
          await runLazy(compensate(value === undefined ? undefined : JSON.parse(value), context), {
            subject,
            log: this.parts.log,
            abortedBy: context,
          });
        },
      }));
      if (undone.state === 'failed')
        return this.#failure(
          `the compensation of step "${name}" threw ${undone.error?.split('\n', 1).join() ?? ''}`,
        );
    }
    return undefined;
  }

  /** Runs a step, or a variant of it, in the context of its `ctx.step` call. */
  #runAs(name: string, variant: (step: Step, compensate: Compensate) => Step): Promise<StepRecord> {
    const { surrounding } = this.parts.node;
    const { step, compensate, inCallersContext } = this.#steps.get(name) as UndoableStep;
    const { surroundingTransaction: transaction } = step;
    const run = (): Promise<StepRecord> => {
      if (transaction === undefined || surrounding.current() !== transaction)
        return this.attempts.run({ ...variant(step, compensate), surroundingTransaction: undefined }, 'own');
      const problem = `step "${name}" was called inside a transaction that is still open, and its compensation would be rolled back with it`;
      this.replay.end(this.#failure(problem));
      throw new Halt();
    };
    return inCallersContext(run);
  }

  #haltIfEnding(): void {
    if (this.replay.isEnding) throw new Halt();
  }

  #write(write: Write): Promise<void> {
    return this.replay.busy(() => this.replay.write(write), 'own');
  }

  #failure(problem: string): ReplayEnd {
    const why = 'error' in this.cause ? this.cause.error : 'the job was canceled';
    return { left: 'failed', text: `UndoFailedError: ${new UndoFailedError(problem, why).message}` };
  }
}
