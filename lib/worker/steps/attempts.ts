/** Runs the function of one step, or of one compensation, until its result or its last failure is recorded. */
import { describeError } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import { StepFailedError } from '../../errors/step-errors.js';
import { cleanText } from '../../errors/wording.js';
import { runLazy } from '../../jobs/lazy-values.js';
import type { StepContext } from '../../jobs/steps.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import type { StepRecord } from '../../store/step-store.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import type { SettlementMaker } from '../execution/outcome.js';
import { StepsTooLargeError } from './errors.js';
import { IdempotencyKeys } from './idempotency-keys.js';
import { isFirstWarning, type NodeSteps } from './node-steps.js';
import type { OpenWaits } from './open-waits.js';
import type { RecordLoader } from './record-loader.js';
import { type AttemptNote, attemptNoteOf, needsRun, retryOf } from './records.js';
import { Halt, type Replay, type WorkKind, type Write } from './replay.js';
import type { Step, StepsContext, StepScope } from './step.js';
import { type StepTransactionParts, StepTransactions } from './step-transactions.js';
import { encodeStepValue } from './step-value.js';
import type { EnteredStep } from './surrounding-transactions.js';

export interface AttemptParts extends StepTransactionParts {
  readonly node: NodeSteps;
  readonly outcome: Pick<SettlementMaker, 'errorOf' | 'stepDelay'>;
  readonly resultBytes: number;
  readonly stepBytes: number | undefined;
  readonly timeoutMs: number | undefined;
  /** The node has used half of the time for its drain, so a new step would probably be cut off. */
  readonly isDrainHalfOver: () => boolean;
}

/**
 * `signal` is made when it is asked for, and is its own, so that a spread takes it along. Not an object literal with a getter: V8 makes
 * those in the old heap, where they keep their whole execution from being collected young.
 */
class AttemptContext implements StepContext {
  static readonly #SIGNAL = {
    enumerable: true,
    get(this: AttemptContext): AbortSignal {
      return this.#job.signal;
    },
  };
  declare readonly signal: AbortSignal;
  readonly #job: StepsContext;

  constructor(
    readonly idempotencyKey: string,
    readonly attempt: number,
    job: StepsContext,
  ) {
    this.#job = job;
    Object.defineProperty(this, 'signal', AttemptContext.#SIGNAL);
  }
}

const MAX_MESSAGE_BYTES = 2_000;
/** The part of its timeout that an execution spends on pauses between attempts; then it leaves for them. */
const PAUSES_OF_TIMEOUT = 0.1;

const isAscii = (text: string): boolean => Buffer.byteLength(text) === text.length;

export class Attempts {
  readonly #keys: IdempotencyKeys;
  #transactions: StepTransactions | undefined;
  #pausedMs = 0;
  /** A step has failed inside a transaction of the app, which may have broken that transaction for the other steps. */
  #hasFailedInTransaction = false;
  /** The calls of step functions that are running inside a transaction of the app. */
  #callsInTransaction: Set<Promise<unknown>> | undefined;

  /** @param onEnded - is called with each record that ends a step. */
  constructor(
    private readonly parts: AttemptParts,
    private readonly replay: Replay,
    private readonly waits: () => OpenWaits,
    private readonly loader: () => RecordLoader,
    private readonly onEnded: (record: StepRecord) => void,
  ) {
    this.#keys = new IdempotencyKeys(parts.job.id, replay);
  }

  /** All busy work of the execution is steps that wait for a transaction to start. */
  get awaitsTransactionOnly(): boolean {
    const waitingCount = this.#transactions?.waitingCount ?? 0;
    return waitingCount > 0 && waitingCount === this.replay.busyCount;
  }

  /**
   * Resolves with the record that ends the step. Its `answerNo` is reserved, so the caller has to give or drop that answer.
   *
   * @throws Halt
   */
  async run(step: Step, kind: WorkKind): Promise<StepRecord> {
    const { replay } = this;
    for (;;) {
      const record = replay.records.get(step.name);
      if (record && !needsRun(record)) return record;
      const wait = record && replay.records.get(retryOf(step.name, record.tries));
      if (wait?.state === 'open') await this.waits().ended(wait.name);
      const ended = await replay.busy(() => this.#attempt(step, kind), kind);
      if (!ended) continue;
      this.onEnded(ended);
      return ended;
    }
  }

  /** Resolves with undefined when another attempt is to follow. */
  async #attempt(step: Step, kind: WorkKind): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { job, node } = this.parts;
    const { name, transactional, surroundingTransaction } = step;
    const { records } = replay;
    const known = records.get(name);
    this.#requireMayStart(step, !known && kind === 'new');
    const compensates = step.compensate !== undefined;
    let record = known ? { ...known, needsCommit: false } : records.begin(name, 'step', compensates);
    if (record.state !== 'open') record = await this.#reopened(record);
    // This check comes before the effect, because a step whose record the database refuses would run again and again.
    if (!known && !isAscii(name)) await node.store.requireStorable(job.name, name);
    const entered =
      surroundingTransaction !== undefined && !transactional ? await this.#enter(step) : undefined;
    if (entered) record = { ...record, needsCommit: true };
    let key = this.#keys.keyOf(name);
    if (typeof key !== 'string') key = await key;
    const undo = compensates ? 'owed' : undefined;
    // If the process dies after the effect, the undo must know that there may have been one. A transactional step leaves no such effect.
    if (compensates && !transactional && !known) await replay.write({ records: [record], undo });
    if (replay.isOver()) throw new Halt();
    const waited = retryOf(name, record.tries);
    const forget = record.tries > 0 && records.get(waited) ? [waited] : [];
    // A step that may be rolled back must not reset the failures of its job, or a handler that always fails would never run out of retries.
    return this.#callAndRecord(step, record, key, { forget, undo, advances: !entered }, entered);
  }

  async #callAndRecord(
    step: Step,
    record: StepRecord,
    key: string,
    write: Omit<Write, 'records'>,
    entered: EnteredStep | undefined,
  ): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { name, transactional: settings } = step;
    const startedMs = realTime.monotonicMs();
    const tookMs = (): number => realTime.monotonicMs() - startedMs;
    const success = (result: unknown): StepRecord => ({
      ...record,
      state: 'succeeded',
      value: encodeStepValue(name, result, this.parts),
      tookMs: tookMs(),
    });
    let succeeded: StepRecord;
    let hasReturned = false;
    try {
      if (settings) {
        const call = (scope: StepScope) => this.#call(step, scope, key, record).then(success);
        this.#transactions ??= new StepTransactions(this.parts, replay);
        return await this.#transactions.run({ name, settings, call, write });
      }
      const calling = this.#call(step, { name, isOver: false }, key, record);
      if (entered) this.#watchInTransaction(calling);
      const result = await calling;
      hasReturned = !replay.isOver();
      succeeded = success(result);
    } catch (error) {
      // The effect has happened, so the step must not count as failed, which is never undone. It stays open for a redrive.
      if (hasReturned && step.compensate) this.#failJob(error);
      if (error instanceof Halt || replay.isOver()) throw new Halt();
      const failing = { ...record, tookMs: tookMs() };
      return entered
        ? this.#failedInTransaction(step, failing, error, write.forget, entered)
        : this.#failed(step, failing, error, write.forget);
    }
    if (!entered) return replay.writeAnswer(succeeded, write);
    const wroteRows = await entered
      .hasWritten()
      .catch((error: unknown) => (this.#transactionBroke(error), true));
    return replay.writeAnswer({ ...succeeded, wroteRows }, write);
  }

  #watchInTransaction(calling: Promise<unknown>): void {
    const calls = (this.#callsInTransaction ??= new Set());
    const forget = (): void => void calls.delete(calling);
    calls.add(calling);
    calling.then(forget, forget);
  }

  /** After a failed statement the database rejects all later ones and turns the commit into a rollback, so the handler must not go on there. */
  async #failedInTransaction(
    step: Step,
    record: StepRecord,
    error: unknown,
    forget: Write['forget'],
    entered: EnteredStep,
  ): Promise<StepRecord | undefined> {
    const isFirstFailure = !this.#hasFailedInTransaction;
    this.#hasFailedInTransaction = true;
    const isBroken = await entered.hasWritten().then(
      () => false,
      (fault: unknown) => (this.#transactionBroke(fault), true),
    );
    // The step that broke the transaction is charged. A step that only ran into it is not.
    if (isBroken && !isFirstFailure && this.parts.node.surrounding.isAborted(error)) throw new Halt();
    return this.#failed(step, record, error, forget);
  }

  /** After the failure of a step, the next execution goes on in a new transaction. Any other cause counts as a failure of the job. */
  #transactionBroke(error: unknown): void {
    const why = 'a failed step has broken the transaction around the handler';
    if (this.#hasFailedInTransaction) this.replay.end({ left: 'released', why });
    else this.replay.fail(error);
  }

  /** Returns the record with which a rolled back step runs again. The store replaces a success only with a record that has more tries. */
  async #reopened(record: StepRecord): Promise<StepRecord> {
    const { value } = await this.loader().withResult(record);
    const note: AttemptNote = { earlier: { value } };
    return {
      ...record,
      state: 'open',
      tries: record.tries + 1,
      value: JSON.stringify(note),
      unloadedBytes: undefined,
    };
  }

  /** @throws Halt */
  #requireMayStart({ name, surroundingTransaction }: Step, isNew: boolean): void {
    const { replay } = this;
    const { job, stepBytes, isDrainHalfOver } = this.parts;
    if (replay.isOver()) throw new Halt();
    // A release would roll back the steps that have run inside the app's transaction, so such a handler gets the whole drain.
    if (surroundingTransaction === undefined && isDrainHalfOver()) {
      const why = `the node shuts down, so step "${name}" was not started`;
      replay.end({ left: 'released', why }, new RatchetAbort('shutdown', job.name, job.id));
      throw new Halt();
    }
    const { bytes } = replay.records;
    if (!isNew || bytes < (stepBytes ?? Infinity)) return;
    const error = new StepsTooLargeError(
      `Step "${name}" was not started, because the job has recorded ${bytes} bytes and limits.stepBytes is ${stepBytes}.`,
    );
    replay.end({ error }, error);
    throw new Halt();
  }

  /** Returns undefined when the record of the step does not depend on the surrounding transaction. @throws Halt */
  async #enter({ name, surroundingTransaction }: Step): Promise<EnteredStep | undefined> {
    const { node, job, log } = this.parts;
    const entered = await node.surrounding
      .enter(surroundingTransaction, job, name)
      .catch((error: unknown) => {
        this.#transactionBroke(error);
        throw new Halt();
      });
    if (entered === 'impossible' && isFirstWarning(node, job.name, 'foreign transaction')) {
      log.warn(
        'Its steps run inside a transaction of another database, so Ratchet cannot tell whether their rows were committed. ' +
          'A retry skips a step whose rows were rolled back. Open the transactions inside the steps instead.',
      );
    }
    return typeof entered === 'string' ? undefined : entered;
  }

  /** Fails the job permanently, without an undo. */
  #failJob(error: unknown): never {
    this.replay.end({ left: 'failed', text: this.parts.outcome.errorOf(error) });
    throw new Halt();
  }

  #call(
    { name, run, surroundingTransaction }: Step,
    scope: StepScope,
    key: string,
    { failures }: StepRecord,
  ): Promise<unknown> {
    const { context, log, node } = this.parts;
    const given = new AttemptContext(key, failures + 1, context);
    if (scope.transaction) Object.assign(given, { transaction: scope.transaction });
    const source = { subject: `Step "${name}"`, log, abortedBy: given };
    const call = (): Promise<unknown> => context.runInStep(scope, () => runLazy(run(given), source));
    // The record of a transactional step outlives a rollback around it, so nothing that the step writes may go into that transaction.
    const leavesTransaction = scope.transaction !== undefined && surroundingTransaction !== undefined;
    return leavesTransaction ? node.surrounding.captureContext(surroundingTransaction)(call) : call();
  }

  /** A last failure is recorded like a result. Otherwise a replay might succeed, and take another way than the handler has. */
  async #failed(
    step: Step,
    record: StepRecord,
    error: unknown,
    forget: Write['forget'],
  ): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { outcome, log, node, context, timeoutMs = Infinity } = this.parts;
    const { outageMs = 0, earlier } = attemptNoteOf(record);
    const next = outcome.stepDelay(error, { ...step, failures: record.failures, outageMs });
    const failed = {
      ...record,
      error: outcome.errorOf(error),
      tries: record.tries + 1,
      failures: record.failures + (next.isCharged ? 1 : 0),
    };
    const { name, message, code } = describeError(error);
    if (next.delayMs === undefined) {
      // This failure probably makes the handler roll back. What the steps beside it wrote after that would commit by itself.
      if (record.needsCommit) await Promise.allSettled([...(this.#callsInTransaction ?? [])]);
      const value = JSON.stringify({
        name: cleanText(name, 200),
        message: cleanText(message, MAX_MESSAGE_BYTES),
        code: code && cleanText(code, 200),
        earlier,
      });
      // The new number lets a redrive tell what started after the failure, and may build on it, from what only ran beside the step.
      // A step that is still to be undone keeps its place in the undo.
      const no = earlier ? record.no : replay.records.nextNo();
      const ended = await replay.writeAnswer({ ...failed, no, state: 'failed', value }, { forget });
      log.warn(
        `step "${step.name}" failed permanently (attempt ${failed.failures}, ${name}: ${redactedMessage(error).slice(0, 500)})`,
      );
      return ended;
    }
    const { delayMs } = next;
    const note: AttemptNote = { outageMs: next.isOutage ? outageMs + delayMs : undefined, earlier };
    const value = next.isOutage || earlier ? JSON.stringify(note) : undefined;
    const leaves = delayMs > Math.min(node.inPlaceMs, timeoutMs * PAUSES_OF_TIMEOUT - this.#pausedMs);
    if (!leaves) this.#pausedMs += delayMs;
    const wait = leaves
      ? this.waits().opening(retryOf(step.name, failed.tries), [{ branch: 'time', delayMs }])
      : undefined;
    await replay.write({ forget, ...wait, records: [{ ...failed, value }, ...(wait?.records ?? [])] });
    log.debug(
      `step "${step.name}" is tried again in ${delayMs} ms (${name}: ${redactedMessage(error).slice(0, 500)})`,
    );
    if (!wait && !replay.isEnding) await sleep(realTime, delayMs, context.signal);
    return undefined;
  }
}

/** What a handler gets of a record that has ended. @throws StepFailedError */
export function resultOf({ name, state, value, error = '', failures }: StepRecord): unknown {
  const parsed: unknown = value === undefined ? undefined : JSON.parse(value);
  if (state !== 'failed') return parsed;
  const failure = { ...(parsed as { name: string; message: string } & AttemptNote) };
  delete failure.earlier;
  throw new StepFailedError(name, failures, {
    ...failure,
    text: error,
  });
}
