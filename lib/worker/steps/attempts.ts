/**
 * Runs and retries the function of a step or a compensation, until its result or its last failure is recorded.
 * `JobSteps` calls this for steps, and `Undo` for compensations.
 */
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import { StepFailedError } from '../../errors/step-errors.js';
import { hasRealLimit } from '../../jobs/rules/features.js';
import { runLazy } from '../../jobs/values/lazy-values.js';
import type { StepContext } from '../../jobs/definition/steps.js';
import { claimedAtMs } from '../../store/rules/breaker.js';
import { isOnceMark } from '../../store/rules/shown-steps.js';
import { RUNNING, type StepRecord } from '../../store/steps/step-store.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import { type AttemptClockParts, AttemptClocks } from './attempt-clock.js';
import { IdempotencyKeys } from './idempotency-keys.js';
import type { NodeSteps } from './node-steps.js';
import { OnceMark, unknownOutcomeOf } from './once-mark.js';
import type { OpenWaits } from './open-waits.js';
import type { RecordLoader } from './record-loader.js';
import { type AttemptNote, attemptNoteOf, needsRun, owedNote, retryOf, undoOf } from './records.js';
import { Halt, type Replay, type WorkKind, type Write } from './replay.js';
import { RunningNotes } from './running-notes.js';
import type {
  FailedStep,
  Step,
  StepCosts,
  StepsContext,
  StepScope,
  StepsHooks,
  StepsOutcome,
} from './step.js';
import { type StepTransactionParts, StepTransactions } from './step-transactions.js';
import {
  type AnswerRecord,
  decodeStepValue,
  encodeForUndo,
  encodeStepValue,
  failureValue,
} from './step-value.js';
import { jobStorage } from '../../jobs/current-job.js';
import type { EnteredStep } from './surrounding-transactions.js';
import { troubleIn } from './trouble.js';
import { Outstanding } from '../../support/collections/renewed-map.js';

export interface AttemptParts extends StepTransactionParts, AttemptClockParts {
  readonly node: NodeSteps;
  readonly outcome: StepsOutcome;
  readonly hooks: StepsHooks | undefined;
  readonly resultBytes: number;
  readonly stepBytes: number | undefined;
  /**
   * Returns true if the node is shutting down and has used half of its time for draining. A step that starts after that
   * would probably be cut off.
   */
  readonly isDrainHalfOver: () => boolean;
}

/**
 * The argument that a step's function receives. `signal` is a getter, so that the `AbortSignal` is created only on
 * demand. The getter is an own property, so that `{ ...step }` copies the signal.
 *
 * This is a class, because V8 allocates object literals with getters in the old generation. From there they would keep
 * the whole execution alive until the next major garbage collection.
 */
class AttemptContext implements StepContext {
  static readonly #SIGNAL = {
    enumerable: true,
    get(this: AttemptContext): AbortSignal {
      return this.#scope.time?.signal ?? this.#job.signal;
    },
  };
  declare readonly signal: AbortSignal;
  readonly emit = (value: unknown): void => this.#job.emitIn(this.#scope, value);
  readonly #job: StepsContext;
  readonly #scope: StepScope;

  constructor(
    readonly idempotencyKey: string,
    readonly attempt: number,
    job: StepsContext,
    scope: StepScope,
  ) {
    this.#job = job;
    this.#scope = scope;
    Object.defineProperty(this, 'signal', AttemptContext.#SIGNAL);
  }
}

const NOT_COMPENSATED =
  '(Its compensate function will not run. If a failed attempt can have an effect, use compensateAlways instead.)';
/**
 * The share of the job's timeout that an execution may spend sleeping between the attempts of its steps. Once this
 * share is used up, the execution ends and frees its slot, and the job continues when the next attempt is due.
 */
const MAX_PAUSE_SHARE_OF_TIMEOUT = 0.1;

const isTimeout = (error: unknown): boolean => isRatchetError(error, 'STEP_TIMEOUT');
const isAscii = (text: string): boolean => Buffer.byteLength(text) === text.length;

export class Attempts {
  readonly clocks: AttemptClocks;
  readonly #notes: RunningNotes;
  readonly #keys: IdempotencyKeys;
  #transactions: StepTransactions | undefined;
  #pausedMs = 0;
  /**
   * True once a step has failed inside a transaction of the app. That failure may have aborted the transaction for the
   * other steps too.
   */
  #hasFailedInTransaction = false;
  /** The pending calls of step functions that run inside a transaction of the app. */
  #callsInTransaction: Outstanding | undefined;
  /** The names of the steps whose function has called `ctx.cancel`. */
  #canceling: Set<string> | undefined;

  /** @param onEnded - Called with the final record of each step. */
  constructor(
    private readonly parts: AttemptParts,
    private readonly replay: Replay,
    private readonly waits: () => OpenWaits,
    private readonly loader: () => RecordLoader,
    private readonly onEnded: (record: StepRecord) => void,
  ) {
    this.#keys = new IdempotencyKeys(parts.job.id, replay);
    this.clocks = new AttemptClocks(parts, replay);
    this.#notes = new RunningNotes(replay, parts.node.showAfterMs);
  }

  /** True if the only work in progress is transactional steps that are waiting for their transaction to start. */
  get awaitsTransactionOnly(): boolean {
    const waitingCount = this.#transactions?.waitingCount ?? 0;
    return waitingCount > 0 && waitingCount === this.replay.busyCount;
  }

  /** Returns the idempotency key of a step that has already run. */
  keyOf(step: string): string | Promise<string> {
    return this.#keys.keyOf(step);
  }

  /** Notes that a step has called `ctx.cancel`. If the step then throws, it fails without a retry. */
  noteCancelIn(step: string): void {
    (this.#canceling ??= new Set()).add(step);
  }

  /**
   * Deletes the notes about running steps that an interrupted execution has left, and closes its marks. The mark of a step with `atMostOnce` already reads as the step's
   * failure, which only remains to be counted and reported. Must be called inside `Replay.busy`.
   */
  async closeInterrupted(): Promise<void> {
    const { replay } = this;
    const loaded = replay.records.namesWith('').flatMap((name) => replay.records.get(name) ?? []);
    const marks = loaded.filter(isOnceMark).map((mark) => ({ ...mark, tries: 1, failures: 1 }));
    const forget = replay.records.namesWith(RUNNING);
    if (marks.length + forget.length > 0) await replay.write({ records: marks, forget });
    for (const mark of marks) {
      const { name: step, error: cause = '' } = mark;
      this.parts.hooks?.stepFailed(unknownOutcomeOf(step), { willRetry: false, step, isCompensation: false });
      this.parts.log.warn('STEP_FAILED', { step, attempt: 1, cause, advice: false });
      this.onEnded(mark);
    }
  }

  /**
   * Runs the step until it succeeds or fails permanently, and returns its final record. Step results reach the handler
   * in order. So the caller must pass the record's `answerNo` to `Answers.give` or `Answers.drop`, or later results
   * stay blocked.
   *
   * @throws Halt if the execution ends first.
   */
  async run(step: Step, kind: WorkKind): Promise<StepRecord> {
    const { replay } = this;
    for (let isRetry = false; ; isRetry = true) {
      const record = replay.records.get(step.name);
      if (record && !needsRun(record)) return record;
      const wait = record && replay.records.get(retryOf(step.name, record.tries));
      if (wait?.state === 'open') await this.waits().ended(wait.name);
      const isUnpaid = wait ? this.#costs && this.waits().needsPermit(wait.name) : isRetry;
      const ended = await replay.busy(
        () => this.#attempt(step, kind, isUnpaid ? this.#costs : undefined),
        kind,
      );
      if (!ended) continue;
      if (ended.state === 'succeeded') this.parts.outcome.stepSucceeded(step.name, record !== undefined);
      if (ended.state !== 'open') this.onEnded(ended);
      return ended;
    }
  }

  /** An undo costs nothing. */
  get #costs(): StepCosts | undefined {
    const { costs } = this.parts.outcome;
    return costs && !this.replay.records.isUndoing ? costs : undefined;
  }

  /**
   * Runs one attempt. Returns the step's final record, or undefined if the step will be retried.
   *
   * @param unpaid - Set for a retry that the job's claim has not paid for.
   */
  async #attempt(step: Step, kind: WorkKind, unpaid?: StepCosts): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { job, node } = this.parts;
    const { name, transactional, surroundingTransaction } = step;
    const { records } = replay;
    const known = records.get(name);
    this.#requireMayStart(step, !known && kind === 'new');
    const compensates = step.compensate !== undefined;
    let record = known ? { ...known, needsCommit: false } : records.begin(name, 'step', compensates);
    if (record.state !== 'open') record = await this.#reopen(record);
    const retryWaitName = retryOf(name, record.tries);
    const forget = record.tries > 0 && records.get(retryWaitName) ? [retryWaitName] : [];
    // The app's transaction has rolled the step back, or the step was started before a deploy added the option.
    if (step.atMostOnce && known) return this.#recordFailure(step, record, unknownOutcomeOf(name), forget);
    // Check the name before the step runs. If the database rejected the record afterwards, the step would repeat its
    // effect in every execution.
    if (!known && !isAscii(name)) await node.store.requireStorable(job.name, name);
    if (unpaid) await unpaid.payForRetry();
    const entered =
      surroundingTransaction !== undefined && !transactional ? await this.#enter(step) : undefined;
    if (entered) record = { ...record, needsCommit: true };
    let key = this.#keys.keyOf(name);
    if (typeof key !== 'string') key = await key;
    const undo = compensates ? 'owed' : undefined;
    // Record the start of the step, so that the job knows that there may be an effect to compensate, even if the
    // process dies during the step. A transactional step does not need this, because its effect and its record commit
    // together, unless its compensation must also run after a failure.
    const mark = step.atMostOnce ? new OnceMark(replay, step, record) : undefined;
    if (compensates && (!transactional || step.compensatesFailure) && !known && !mark)
      await replay.write({ records: [record], undo });
    if (replay.isOver()) throw new Halt();
    // A step inside the app's transaction may still be rolled back, so it must not reset the job's failure count.
    // Otherwise a handler that always fails would never run out of retries.
    const write = { forget, undo, advances: !entered } as const;
    const unwatch = this.#notes.watch(name);
    try {
      // A transactional step may have to wait for a connection, and is only marked once it has its turn.
      if (mark && !transactional) await mark.write();
      return await this.#callAndRecord(step, mark?.record ?? record, key, write, entered, mark);
    } finally {
      mark?.liftIfUnused();
      unwatch();
    }
  }

  async #callAndRecord(
    step: Step,
    record: StepRecord,
    key: string,
    write: Omit<Write, 'records'>,
    entered: EnteredStep | undefined,
    mark: OnceMark | undefined,
  ): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { name, transactional: settings } = step;
    const startedMs = realTime.monotonicMs();
    const tookMs = (): number => realTime.monotonicMs() - startedMs;
    const success = (result: unknown): StepRecord => {
      const fault = this.parts.context.stream?.faultOf(name);
      if (fault) throw fault;
      const value = encodeStepValue(name, result, this.parts.resultBytes);
      return { ...record, state: 'succeeded', value, tookMs: tookMs() };
    };
    // The note beside a mark only stands in for a step that has failed.
    const ifSucceeded = (): typeof write =>
      mark && step.compensate
        ? { ...write, forget: [...(write.forget ?? []), owedNote(record).name] }
        : write;
    let succeeded: StepRecord;
    let returned: { readonly result: unknown } | undefined;
    this.parts.outcome.stepStarted(name);
    try {
      if (settings) {
        const call = (scope: StepScope) => this.#call(step, scope, key, record, mark).then(success);
        this.#transactions ??= new StepTransactions(this.parts, replay);
        const beforeBegin = mark && (() => mark.write());
        const failed = this.#asFailed(step, record);
        return await this.#transactions.run({
          step: failed,
          settings,
          call,
          write: ifSucceeded(),
          beforeBegin,
        });
      }
      const scope: StepScope = { name, isOver: false };
      let entering: Promise<void> | undefined;
      const enterLate = async (handle: unknown): Promise<void> => {
        entered = await this.#enterLate(step, handle);
        if (!entered) return;
        record = { ...record, needsCommit: true };
        write = { ...write, advances: false };
        void (this.#callsInTransaction ??= new Outstanding()).add(calling);
      };
      const useTransaction = (handle: unknown): Promise<void> | undefined =>
        scope.isOver || scope.time?.abort ? undefined : (entering ??= enterLate(handle));
      if (step.surroundingTransaction === undefined) scope.useTransaction = useTransaction;
      const calling = this.#call(step, scope, key, record, mark);
      if (entered) void (this.#callsInTransaction ??= new Outstanding()).add(calling);
      // This runs before the timeout ends the execution. Without a timeout, the function has already ended.
      if (scope.time) calling.catch(() => entered && replay.calls.keepTransactionUntil(scope.time?.ended));
      const result = await calling;
      if (entering) await entering;
      // Some clients end quietly on an abort, with a part of their result.
      if (replay.isOver()) throw new Halt();
      returned = { result };
      succeeded = success(result);
    } catch (error) {
      if (returned && step.compensate) return this.#recordUnstorable(record, returned.result, error, write);
      if (error instanceof Halt || replay.isOver()) throw new Halt();
      // A missing data key or database is not the step's fault, so the job is delayed and no attempt is recorded.
      const trouble = !this.#canceling?.has(name) && troubleIn(error);
      if (trouble && this.parts.outcome.excuse(trouble, this.#asFailed(step, record))) {
        replay.end({ left: 'outage', cause: error });
        throw new Halt();
      }
      const failing = { ...record, tookMs: tookMs() };
      return entered
        ? this.#recordFailureInTransaction(step, failing, error, write.forget, entered)
        : this.#recordFailure(step, failing, error, write.forget);
    }
    if (!entered) return replay.writeAnswer(succeeded, ifSucceeded());
    const wroteRows = await entered
      .hasWritten()
      .catch((error: unknown) => (this.#endForBrokenTransaction(error), true));
    // A rollback takes nothing from a step that has written no rows, so a step that cannot run again keeps its result.
    return replay.writeAnswer({ ...succeeded, wroteRows, needsCommit: wroteRows || !mark }, ifSucceeded());
  }

  /**
   * Records the failure of a step that ran inside the app's transaction. If the failure has aborted that transaction,
   * the execution ends, because the database would reject all later statements and turn the commit into a rollback.
   */
  async #recordFailureInTransaction(
    step: Step,
    record: StepRecord,
    error: unknown,
    forget: Write['forget'],
    entered: EnteredStep,
  ): Promise<StepRecord | undefined> {
    const isFirstFailure = !this.#hasFailedInTransaction;
    this.#hasFailedInTransaction = true;
    if (isTimeout(error)) {
      // The abandoned function could still write in the transaction, which must therefore never commit.
      this.replay.end({ left: 'released', why: 'a step timed out in the transaction around the handler' });
      return this.#recordFailure(step, record, error, forget);
    }
    const isBroken = await entered.hasWritten().then(
      () => false,
      (fault: unknown) => (this.#endForBrokenTransaction(fault), true),
    );
    // Only the step that aborted the transaction uses a retry. A step that failed because the transaction was already
    // aborted does not.
    if (isBroken && !isFirstFailure && this.parts.node.surrounding.isAborted(error)) throw new Halt();
    return this.#recordFailure(step, record, error, forget);
  }

  /**
   * Ends the execution because the app's transaction is unusable. If a step has failed in that transaction, the job is
   * released and continues in a new transaction. Any other cause is passed to `Replay.fail`.
   */
  #endForBrokenTransaction(error: unknown): void {
    const why = 'a failed step aborted the transaction around the handler';
    if (this.#hasFailedInTransaction) this.replay.end({ left: 'released', why });
    else this.replay.fail(error);
  }

  /**
   * Returns a record that marks a rolled-back step as unfinished, so that the step runs again. `tries` is increased,
   * because the store overwrites a succeeded record only with a record that has more tries.
   */
  async #reopen(record: StepRecord): Promise<StepRecord> {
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

  /**
   * Checks that the step may start, and ends the execution if the node is draining or `limits.stepBytes` is reached.
   *
   * @throws Halt if the step must not start.
   */
  #requireMayStart({ name, surroundingTransaction }: Step, isNew: boolean): void {
    const { replay } = this;
    const { job, stepBytes, isDrainHalfOver } = this.parts;
    if (replay.isOver()) throw new Halt();
    // Steps inside the app's transaction may start during the whole drain, because releasing the job would roll back
    // the earlier steps of that transaction.
    if (surroundingTransaction === undefined && isDrainHalfOver()) {
      const why = `step "${name}" was not started because the node is shutting down`;
      replay.end({ left: 'released', why }, new RatchetAbort('shutdown', job.name, job.id));
      throw new Halt();
    }
    const { bytes } = replay.records;
    if (!isNew || bytes < (stepBytes ?? Infinity)) return;
    const error = ratchetError(
      'STEPS_TOO_LARGE',
      `Step "${name}" was not started, ` +
        `because the job has recorded ${bytes} bytes and limits.stepBytes is ${stepBytes}.`,
    );
    replay.end({ error }, error);
    throw new Halt();
  }

  /**
   * For a step inside a transaction of the app, arranges that the step counts as done only if that transaction commits.
   * Returns undefined if that is unnecessary or impossible.
   *
   * @throws Halt if the transaction has already failed.
   */
  async #enter({ name, surroundingTransaction }: Step): Promise<EnteredStep | undefined> {
    const { node, job, log } = this.parts;
    const entered = await node.surrounding
      .enter(surroundingTransaction, job, name)
      .catch((error: unknown) => {
        this.#endForBrokenTransaction(error);
        throw new Halt();
      });
    if (entered === 'impossible') log.warn('STEPS_IN_FOREIGN_TRANSACTION');
    return typeof entered === 'string' ? undefined : entered;
  }

  /** Like `#enter`, for a step that is about to use a transaction which the handler has begun by hand. */
  async #enterLate(step: Step, handle: unknown): Promise<EnteredStep | undefined> {
    this.replay.calls.noteUsed(handle);
    if (this.replay.records.isUndoing) {
      const allowed =
        'cannot be undone in a transaction that the handler has begun, because that transaction will not commit. ' +
        'Open the transactions inside the step and its compensation instead.';
      throw ratchetError('INVALID_STEP', 'ctx.step', 'name', step.name, allowed);
    }
    // Outside the job's context, the call that ties the step does not count as a further use by the step.
    return await jobStorage.exit(() => this.#enter({ ...step, surroundingTransaction: handle }));
  }

  /**
   * Handles a step with a compensation whose function has succeeded, but whose result cannot be stored. The step has had its
   * effect, so a handler must not be able to catch the error and go on. The job fails instead, and the record keeps a
   * part of the result for the compensation. If the job is already being undone, this returns that record.
   *
   * @throws Halt if the job is not being undone yet.
   */
  async #recordUnstorable(
    record: StepRecord,
    result: unknown,
    error: unknown,
    { forget, undo }: Omit<Write, 'records'>,
  ): Promise<StepRecord> {
    const { replay } = this;
    const { earlier } = attemptNoteOf(record);
    const isUnseen = !earlier || earlier.isUnseen;
    const note: AttemptNote = { earlier: { value: encodeForUndo(result), isUnseen } };
    const kept = { ...record, value: JSON.stringify(note) };
    await replay.write({ forget, undo, records: [kept] });
    if (replay.records.isUndoing) return kept;
    replay.end({ error });
    throw new Halt();
  }

  #asFailed(step: Step, record: StepRecord): FailedStep {
    const nowMs = claimedAtMs(this.parts.job);
    const { outageMs: delaysMs = 0, outageSinceMs = nowMs } = attemptNoteOf(record);
    const outageMs = Math.max(delaysMs, nowMs - outageSinceMs);
    return { ...step, failures: record.failures, outageMs, isCompensation: step.name.startsWith(undoOf('')) };
  }

  #call(step: Step, scope: StepScope, key: string, record: StepRecord, mark?: OnceMark): Promise<unknown> {
    const { name, run, surroundingTransaction, contextValues } = step;
    const { context, log, node } = this.parts;
    const given = new AttemptContext(key, record.failures + 1, context, scope);
    const asFailed = (): FailedStep => this.#asFailed(step, record);
    scope.asFailed = asFailed;
    context.stream?.drop(name);
    if (scope.transaction) Object.assign(given, { transaction: scope.transaction });
    const source = { subject: `Step "${name}"`, log, abortedBy: given };
    const work = (): unknown => {
      // A slow `context.run` can outlast the timeout.
      if (scope.time?.abort) throw scope.time.abort;
      mark?.use();
      return runLazy(run(given), source);
    };
    const call = (): Promise<unknown> =>
      context.runInStep(scope, () => scope.enclose?.(work) ?? work(), contextValues);
    // Run a transactional step outside the app's surrounding transaction. The step's record survives a rollback of that
    // transaction, so the step's writes must survive too.
    const leavesTransaction = scope.transaction !== undefined && surroundingTransaction !== undefined;
    const outside = leavesTransaction && node.surrounding.captureContext(surroundingTransaction);
    return this.clocks.run(step, scope, outside ? () => outside(call) : call);
  }

  /**
   * Records a failed attempt. Returns the final record if the step has no retries left, and otherwise undefined. The
   * last failure is recorded like a result, because a replay that ran the step again could succeed and take a different
   * path through the handler.
   */
  async #recordFailure(
    step: Step,
    record: StepRecord,
    thrown: unknown,
    forget: Write['forget'],
  ): Promise<StepRecord | undefined> {
    const { replay } = this;
    const error = step.atMostOnce && isTimeout(thrown) ? unknownOutcomeOf(step.name, thrown) : thrown;
    const { job, outcome, log, node, context, timeoutMs = Infinity } = this.parts;
    const { outageSinceMs = claimedAtMs(job), earlier } = attemptNoteOf(record);
    const attempt = this.#asFailed(step, record);
    const { outageMs, isCompensation } = attempt;
    // A step that has called `ctx.cancel` is neither retried nor reported.
    const next = this.#canceling?.has(step.name) ? undefined : await outcome.stepFailed(error, attempt);
    replay.noteNewOutcome();
    if (next && next.reason !== 'retryAfter') {
      const stepName = isCompensation ? step.name.slice(undoOf('').length) : step.name;
      this.parts.hooks?.stepFailed(error, {
        willRetry: next.delayMs !== undefined,
        step: step.calledAs ?? stepName,
        isCompensation,
      });
    }
    const failed = {
      ...record,
      error: outcome.errorOf(error),
      tries: record.tries + 1,
      failures: record.failures + (next?.usesRetry === false ? 0 : 1),
    };
    const { name, message } = describeError(error);
    if (next?.delayMs === undefined) {
      // This failure will probably make the handler roll back its transaction, so wait for the parallel steps first.
      // Anything that those steps wrote after the rollback would be committed outside the transaction.
      if (record.needsCommit) await Promise.allSettled([...(this.#callsInTransaction ?? [])]);
      const value = failureValue(error, earlier);
      // Steps are numbered in the order in which they started, but a step gets a new number when it fails. A redrive
      // can then tell which steps started after the failure and may depend on it. A step keeps its number if it
      // still needs its compensation, because the numbers also set the order of compensations.
      const no = earlier || step.compensatesFailure ? record.no : replay.records.nextNo();
      const records = step.compensatesFailure ? [owedNote(record)] : [];
      const ended = await replay.writeAnswer({ ...failed, no, state: 'failed', value }, { forget, records });
      if (!next) return ended;
      const skipsUndo = step.compensate && !step.compensatesFailure && !step.transactional && !earlier;
      const cause = `${name}: ${message.slice(0, 500)}`;
      log.warn('STEP_FAILED', {
        step: step.name,
        attempt: failed.failures,
        cause,
        advice: skipsUndo && NOT_COMPENSATED,
      });
      return ended;
    }
    const { delayMs } = next;
    context.stream?.drop(step.name);
    const outage = { outageMs: outageMs + delayMs, ...(outcome.hasBreaker && { outageSinceMs }) };
    const note: AttemptNote = { ...(next.isOutage && outage), earlier };
    const value = next.isOutage || earlier ? JSON.stringify(note) : undefined;
    // Under a circuit breaker, a retry needs a new permit. Otherwise it would call the service while the breaker is open.
    // So does a retry under a rate with a cost, which must wait for its budget.
    // So does a retry under any limit while an abandoned function is running, because that function keeps the present permit.
    const needsPermit =
      next.isBreakerOpen ||
      ((outcome.hasBreaker || this.#costs !== undefined) && step.surroundingTransaction === undefined) ||
      (hasRealLimit(job.permits) && [...node.abandoned.values()].includes(job.id));
    const leaves =
      needsPermit ||
      delayMs > Math.min(node.maxPauseMs, timeoutMs * MAX_PAUSE_SHARE_OF_TIMEOUT - this.#pausedMs);
    if (!leaves) this.#pausedMs += delayMs;
    if (needsPermit) this.waits().requirePermit(retryOf(step.name, failed.tries));
    const wait = leaves
      ? this.waits().opening(retryOf(step.name, failed.tries), [{ branch: 'time', delayMs }])
      : undefined;
    await replay.write({ forget, ...wait, records: [{ ...failed, value }, ...(wait?.records ?? [])] });
    log.debug(
      `Step "${step.name}" will be retried in ${delayMs} ms. It failed with ${name}: ${message.slice(0, 500)}`,
    );
    if (!wait && !replay.isEnding) await sleep(realTime, delayMs, context.signal);
    return undefined;
  }
}

/**
 * Returns the value that the handler receives from a finished step, given the step's saved record.
 *
 * @throws StepFailedError if the step has failed.
 */
export function resultOf({ name, state, value, parsed, error = '', failures }: AnswerRecord): unknown {
  if (state !== 'failed') return decodeStepValue(name, parsed ?? value);
  const failure = { ...(JSON.parse(value ?? '{}') as { name: string; message: string } & AttemptNote) };
  delete failure.earlier;
  throw new StepFailedError(name, failures, {
    ...failure,
    text: error,
  });
}
