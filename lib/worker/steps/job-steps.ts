/**
 * Implements `ctx.step`, `ctx.call`, `ctx.all`, `ctx.commit`, `ctx.changed` and the waits, such as `ctx.sleep`. Each
 * execution creates one instance, and the job context forwards the handler's calls to it. If an earlier execution has
 * recorded a call's result, the call returns that result. Otherwise the call does its work. The doc comments of
 * `JobContext` and docs/steps.md list the guarantees that must hold.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { propertyOf } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import type { BatchResult } from '../../jobs/definition/batches.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { readStepInput, readStepName, type StepKind } from '../../jobs/definition/steps.js';
import { callValueOf } from '../../store/steps/call-records.js';
import { ENQUEUED, type StepRecord } from '../../store/steps/step-store.js';
import { type AttemptParts, Attempts, resultOf } from './attempts.js';
import { BackgroundNotes } from './background-notes.js';
import { BatchSteps } from './batch-steps.js';
import { CallPosition } from './call-position.js';
import { answerOfCall } from './child-calls.js';
import { failedStepsIn } from './failed-steps.js';
import type { AnswerListener, Call, CallKind } from './handler-calls.js';
import { HandlerReturn } from './handler-return.js';
import { LostWaits } from './lost-waits.js';
import { OpenWaits } from './open-waits.js';
import { RecordLoader } from './record-loader.js';
import { RecordedCalls } from './recorded-calls.js';
import { CANCEL, type CancelNote, isInternal, needsRun } from './records.js';
import { adoptInbox } from './redriven-inbox.js';
import { RepeatableCalls } from './repeatable-calls.js';
import { RepeatedLines } from './repeated-lines.js';
import { Halt, type HandlerEnd, Replay, type ReplayParts } from './replay.js';
import {
  type Branch,
  readFormerly,
  readStep,
  requireMeantTimes,
  requireTenantFor,
  storedBranch,
} from './step-arguments.js';
import { type CallNames, StepNames } from './step-names.js';
import { StepWarnings } from './step-warnings.js';
import { Undo } from './undo.js';
import { tenantOf } from '../../jobs/values/job-extras.js';

export interface JobStepsParts extends AttemptParts, Pick<ReplayParts, 'timeLeftMs' | 'onAdvance' | 'onEnd'> {
  /** Called with the final record of each step or batch. */
  readonly onEnded: (record: StepRecord) => void;
}

/**
 * Builds the value that a call such as `ctx.waitForAny` returns, from the signal or timer that the job was waiting for.
 */
export type WaitResult<T> = (ended: { readonly key: string; readonly value: unknown }) => T;

/** One call from the handler, such as `ctx.step`, after its name has been validated. */
interface Request extends CallKind {
  readonly names: CallNames;
  readonly label: string;
  /** The name of the call's record, which can differ from `names.calledAs` after a rename. */
  readonly name: string;
  readonly record: StepRecord | undefined;
  /** The signals and timers of a wait. */
  readonly branches?: readonly Branch[];
}

type AnswerOf<T> = (record: StepRecord) => T;

export class JobSteps {
  /** The names of the signals that the handler has waited for in this execution. */
  awaitedSignals: Set<string> | undefined;
  /** True once the handler has called `ctx.step`, even if the result came from a record. */
  hasCalledStep = false;
  /** The number of the last result that the handler has received, or 0 before the first. */
  answerNo = 0;
  readonly handlerReturn: HandlerReturn;
  readonly #replay: Replay;
  readonly #attempts: Attempts;
  readonly #batches: BatchSteps;
  readonly #warnings: StepWarnings;
  readonly #names: StepNames;
  readonly #notes: BackgroundNotes;
  readonly #repeatable: RepeatableCalls;
  #waits: OpenWaits | undefined;
  #lost: LostWaits | undefined;
  readonly #position = new CallPosition();
  /** Created at the handler's first call to Ratchet outside a step, or when such calls are loaded. */
  #calls: RecordedCalls | undefined;
  /** Created when the execution resumes a job that has records, or when a large result must be fetched. */
  #loader: RecordLoader | undefined;
  /**
   * Keeps a resumed handler from writing the same log lines again. Only set if the job already had step records when
   * the execution started.
   */
  #lines: RepeatedLines | undefined;
  #isLoading = false;
  #isSnoozed = false;
  #undo: Undo | undefined;
  /** The promise of the write for the most recent `ctx.commit`. */
  #committing: Promise<unknown> | undefined;
  /** True once `ctx.changed` has found that an older version of the handler started this job. */
  #wasStartedByOlderCode = false;
  /** True from when the handler gets the error of a failed step or batch, until it starts another step or wait. */
  #hasGivenFailure = false;
  #isAfterKeptResult = false;
  /** The batches that have failed in that time. An error names only the first of several parallel batches. */
  readonly #failedBatches: string[] = [];

  constructor(private readonly parts: JobStepsParts) {
    const replay = new Replay(parts);
    const waits = (): OpenWaits => this.#openWaits();
    replay.setHandlerAwaited(true);
    this.#replay = replay;
    this.#names = new StepNames(replay, parts.log);
    this.#notes = new BackgroundNotes(replay);
    this.#repeatable = new RepeatableCalls(replay, parts.node.surrounding);
    this.#warnings = new StepWarnings(parts.log, replay);
    this.handlerReturn = new HandlerReturn(replay, this.#warnings);
    const onAnswer: AnswerListener = (call, roles, failure) => {
      this.#lost?.noteAnswer(call, roles, replay.calls.turns.answerCount);
      this.handlerReturn.noteAnswer(call, failure);
    };
    replay.calls.onAnswer = onAnswer;
    this.#batches = new BatchSteps(parts, replay, waits, () => this.#recordLoader());
    this.#attempts = new Attempts(
      parts,
      replay,
      waits,
      () => this.#recordLoader(),
      (record) => this.#ended(record),
    );
    const early = parts.context.takeEarlyCalls();
    if (early) this.#calls = new RecordedCalls(parts, replay, this.#position, early);
  }

  get calls(): RecordedCalls {
    return (this.#calls ??= new RecordedCalls(this.parts, this.#replay, this.#position));
  }

  get hasRecords(): boolean {
    return this.#replay.records.size > 0;
  }

  get records(): Replay['records'] {
    return this.#replay.records;
  }

  /** True while the handler runs code that an earlier execution has run. */
  get isRepeating(): boolean {
    return this.#replay.isRepeating;
  }

  /** While a call of the handler is pending, this is the number of the job's latest record. */
  get pendingAtNo(): number | undefined {
    return this.#replay.calls.pending.size > 0 ? this.#replay.records.lastNo : undefined;
  }

  get hasOnlyEndedBatches(): boolean {
    return this.#replay.records.hasOnlyEndedBatches;
  }

  get isUndoing(): boolean {
    return this.#undo !== undefined;
  }

  /** True if the job is being undone, or the handler holds an error that ends the job when it is rethrown. */
  get isFailing(): boolean {
    return this.#hasGivenFailure || this.isUndoing;
  }

  /** Says what the database has failed to do in time, if none of the app's code is running or could run meanwhile. */
  get overdueWork(): string | undefined {
    if (this.#isLoading) return "the job's steps could not be loaded";
    return this.#attempts.awaitsTransactionOnly ? "a step's transaction could not be started" : undefined;
  }

  /**
   * The error with which the handler's calls are rejected after the execution has stopped. Undefined until the first
   * such rejection.
   */
  get stopReason(): Error | undefined {
    return this.#replay.calls.rejection;
  }

  get clocks(): Attempts['clocks'] {
    return this.#attempts.clocks;
  }

  /**
   * Resumes a job that already has step records. Loads the records, and then calls the handler, either to continue the
   * job or to run its compensations.
   */
  resume(invokeHandler: () => void): void {
    const replay = this.#replay;
    replay.setHandlerAwaited(false);
    this.#resume(invokeHandler).catch((error: unknown) => {
      if (error instanceof Halt) {
        if (!replay.isEnding) replay.end({ left: 'lost' });
      } else replay.fail(error);
    });
  }

  /**
   * Called when the handler has returned or thrown.
   *
   * @param isSnoozed - True if the handler called `ctx.snooze`, and so may have returned before it reached all its
   * recorded steps.
   */
  handlerEnded(end: HandlerEnd, isSnoozed: boolean): void {
    if (this.#undo) return this.#undo.handlerEnded(end);
    this.#warnings.handlerContinued('error' in end ? 'threw an error' : 'returned');
    if (this.#replay.isEnding || 'error' in end || isSnoozed) this.#endBy(end, isSnoozed);
    else this.handlerReturn.returned(end.result, (realEnd) => this.#endBy(realEnd, false));
  }

  abort(reason: Error): void {
    // The job's error names only the timeout, which would read as if the steps had been undone.
    if (this.#undo && !this.#replay.isOver() && propertyOf(reason, 'reason') === 'timeout')
      this.parts.log.warn('UNDO_TIMED_OUT');
    this.#replay.abort(reason);
    // A handler that ignores the abort may never end, and must not keep its part of the node's cache.
    this.#loader?.close(false);
  }

  /**
   * Handles a call of `ctx.cancel`. Returns `accepted` if the call ends the execution, `late` if the execution is already
   * ending, `ignored` if the job is undone or canceled anyway, and `skipped` if the handler must also continue as if it had not made the call.
   *
   * @param isOpen - False if the outcome of the execution is already decided.
   * @throws `INVALID_STEP` inside a compensation.
   */
  cancel(reason: string, isOpen: boolean): 'accepted' | 'late' | 'ignored' | 'skipped' {
    const { records, isEnding } = this.#replay;
    const scope = this.parts.context.currentStep();
    const step = scope?.isOver === false ? scope : undefined;
    if (step && isInternal(step)) {
      const allowed = 'cannot be given inside a compensation, because the job is already being undone.';
      throw ratchetError('INVALID_STEP', 'ctx.cancel', 'reason', reason, allowed);
    }
    if (this.#undo) {
      if (step) this.#attempts.noteCancelIn(step.name);
      return !step && this.#undo.skipCancel(reason) ? 'skipped' : 'ignored';
    }
    // A running step may cancel while the execution is ending. The note then makes the next execution cancel the job.
    if (step ? this.#replay.isOver() : !isOpen || isEnding) return 'late';
    if (step) this.#attempts.noteCancelIn(step.name);
    if (!records.get(CANCEL)) {
      // The note is written before the failure of the step, so that a replay after a crash cannot take that failure
      // for an ordinary one.
      const note: CancelNote = { reason, isEarly: records.firstUnreached !== undefined };
      const record: StepRecord = {
        ...records.begin(CANCEL, 'note'),
        state: 'succeeded',
        value: JSON.stringify(note),
      };
      records.put(record);
      this.#notes.write({ records: [record] });
    }
    if (!isOpen) return 'ignored';
    this.endAsCanceled(reason);
    return 'accepted';
  }

  /** Ends the execution after `ctx.cancel`. Running steps finish first, and no new step starts. */
  endAsCanceled(reason: string): void {
    const { name, id } = this.parts.job;
    this.#replay.end({ left: 'canceling', reason }, new RatchetAbort('canceled', name, id));
  }

  /** Frees the memory of the replay. Called when the execution has ended. */
  close(): void {
    this.#loader?.close(this.#isSnoozed || this.#replay.isSuspended);
    this.#lines = undefined;
  }

  /**
   * Writes a `ctx.logger` line that was logged outside any step, unless an earlier execution has already written the
   * line.
   */
  log(write: () => void): void {
    if (this.#lines) this.#lines.write(write);
    else write();
  }

  /** Works like `log` for a value of `ctx.progress`. */
  progress(report: () => void): void {
    if (this.#lines) this.#lines.writeProgress(report);
    else report();
  }

  /** Works like `log` for a call of `ctx.reportCost`. `report` gets the number of results that the handler had received at that call. */
  reportCost(report: (answerCount: number) => void): void {
    const { answerCount } = this.#replay.calls.turns;
    // An undo only repeats the handler's code, whose costs are known.
    if (!this.isUndoing) this.log(() => report(answerCount));
  }

  step(givenName: unknown, run: unknown, options: unknown): Promise<unknown> {
    this.hasCalledStep = true;
    return this.#call('step', givenName, options, 'step', (request) => {
      const { name, label, record, transaction } = request;
      const { calledAs } = request.names;
      const replay = this.#replay;
      const step = readStep(label, name, run, options, transaction);
      if (calledAs !== name) Object.assign(step, { calledAs });
      const answerOf =
        calledAs === name ? resultOf : (ended: StepRecord) => resultOf({ ...ended, name: calledAs });
      if (record?.state === 'failed' && step.compensatesFailure) this.#notes.noteOwed(record);
      if (record && step.compensate && !record.compensates) this.#notes.noteCompensation(record);
      this.#undo?.reached(step);
      const answer =
        record && (this.#undo ? replay.records.answerInUndo(record) : !needsRun(record) && record);
      if (answer) return this.#answerFromRecord(request, answer, answerOf);
      if (record?.isRolledBack && replay.records.hasWaitAfter(record))
        this.parts.log.warn('STEP_RERUN_AFTER_WAIT', { step: name });
      return this.#startNewWork(request, answerOf, () =>
        record?.isRolledBack
          ? replay.rerun(() => this.#attempts.run(step, 'rerun'))
          : this.#attempts.run(step, 'new'),
      );
    });
  }

  wait<T>(
    method: string,
    givenName: unknown,
    options: unknown,
    branchesOf: (label: string) => Branch[],
    result: WaitResult<T>,
  ): Promise<T> {
    return this.#call(method, givenName, options, 'wait', (given) => {
      const { name, label, record } = given;
      const asked = branchesOf(label);
      for (const { signal } of asked) if (signal) (this.awaitedSignals ??= new Set()).add(signal);
      const branches = asked.map(storedBranch);
      const request = { ...given, branches };
      const answerOf: AnswerOf<T> = (ended) => result(resultOf(ended) as Parameters<WaitResult<T>>[0]);
      if (record?.state === 'succeeded') return this.#answerFromRecord(request, record, answerOf);
      // A wait that has begun continues, whatever its signal now says about tenants.
      if (!record) requireTenantFor(asked, tenantOf(this.parts.job.metadata));
      if (!record) requireMeantTimes(label, branches);
      return this.#startNewWork(request, answerOf, () => this.#openWaits().wait(name, branches, 'new'));
    });
  }

  commit(givenName: unknown, options: unknown): Promise<void> {
    return this.#call('commit', givenName, options, 'commit', (request) => {
      const replay = this.#replay;
      const nothing = (): void => undefined;
      if (request.record) return this.#answerFromRecord(request, request.record, nothing);
      const write = (): Promise<StepRecord> => {
        const undo = replay.records.openBatches().length > 0 ? undefined : 'none';
        const record: StepRecord = { ...replay.records.begin(request.name, 'commit'), state: 'succeeded' };
        return replay.writeAnswer(record, { undo, advances: true });
      };
      // Later steps wait for this commit to be written, even if the handler does not await `ctx.commit`.
      return this.#startNewWork(request, nothing, () => (this.#committing = replay.busy(write)));
    });
  }

  changed(givenName: unknown, options: unknown): Promise<boolean> {
    return this.#call('changed', givenName, options, 'changed', (request) => {
      const answerOf: AnswerOf<boolean> = ({ value }) => value === 'true';
      if (request.record) return this.#answerFromRecord(request, request.record, answerOf);
      if (this.#undo && this.#replay.records.firstUnreached !== undefined) return Promise.resolve(false);
      return this.#startNewWork(request, answerOf, () =>
        this.#replay.busy(() => this.#recordChange(request.name), 'own'),
      );
    });
  }

  all(
    givenName: unknown,
    definition: JobDefinition,
    payloads: unknown,
    options: unknown,
  ): Promise<BatchResult> {
    return this.#call('all', givenName, options, 'batch', (request) => {
      const { name, label, record } = request;
      const answerOf: AnswerOf<BatchResult> = (ended) =>
        this.#batches.resultOf(request.names.calledAs, ended);
      if (record && record.state !== 'open') return this.#answerFromRecord(request, record, answerOf);
      const send = this.parts.node.batches.prepare(label, definition, payloads, options);
      return this.#startNewWork(request, answerOf, async () => {
        const ended = await this.#batches.run(name, send, definition);
        this.#ended(ended);
        return ended;
      });
    });
  }

  call(givenName: unknown, definition: JobDefinition, payload: unknown, options: unknown): Promise<unknown> {
    return this.#call('call', givenName, options, 'batch', (request) => {
      const { name, names, label, record } = request;
      const answerOf: AnswerOf<unknown> = (ended) => answerOfCall(names.calledAs, ended);
      if (record && record.state !== 'open')
        return this.#answerFromRecord(request, this.#batches.answerRecordOf(record), answerOf);
      const send = this.parts.node.batches.prepareCall(label, definition, payload, options);
      return this.#startNewWork(request, answerOf, async () => {
        const [ended, result] = await this.#batches.runCall(name, send, definition);
        this.#ended(ended);
        return result ?? ended;
      });
    });
  }

  #endBy(end: HandlerEnd, isSnoozed: boolean): void {
    this.#isSnoozed = isSnoozed;
    this.#calls?.handlerEnded(isSnoozed || 'error' in end);
    if (!this.#replay.isEnding) {
      this.#lines?.flush();
      const failed = 'error' in end && failedStepsIn(end.error).map((name) => this.#names.recordNameOf(name));
      if (failed) this.#notes.noteEscaped([...failed, ...this.#failedBatches]);
    }
    this.#replay.handlerEnded(end, 'result' in end && !isSnoozed);
  }

  async #resume(invokeHandler: () => void): Promise<void> {
    const replay = this.#replay;
    const loader = this.#recordLoader();
    this.#isLoading = true;
    await replay.busy(async () => {
      replay.loaded(await loader.load());
      const redrive = replay.records.takeRedrive();
      if (redrive) await adoptInbox(this.parts, replay, redrive.forget).then(() => replay.write(redrive));
      await this.#attempts.closeInterrupted();
      if (replay.records.get(`${ENQUEUED}0`)) await this.calls.load();
      await this.#batches.restoreResults();
    });
    this.#isLoading = false;
    if (replay.isEnding) return loader.close(false);
    const { answers, lastNo } = replay.records.recordedAnswers();
    replay.answers.expect(answers, lastNo);
    this.#names.loaded();
    this.#lines = new RepeatedLines(replay);
    this.#warnings.checkSize();
    const { undoCause: cause, cancelNote } = replay.records;
    if (cause) {
      this.#undo = new Undo(this.parts, cause, replay, this.#attempts, this.#batches, loader);
      replay.end(await this.#undo.run(invokeHandler));
    } else if (cancelNote) this.endAsCanceled(cancelNote.reason);
    else {
      replay.setHandlerAwaited(true);
      invokeHandler();
    }
  }

  /**
   * Runs the checks that all step and wait calls share, and then passes the call to `answer`.
   *
   * @throws `INVALID_STEP` if the name is invalid or already used, the call is inside a step, or the job has too many
   * steps.
   */
  #call<T>(
    method: string,
    givenName: unknown,
    options: unknown,
    kind: StepKind,
    answer: (request: Request) => Promise<T>,
  ): Promise<T> {
    const replay = this.#replay;
    const transaction = this.parts.node.surrounding.current();
    const callKind = {
      stepKind: kind,
      isWait: kind === 'wait' || kind === 'batch',
      isSleep: method === 'sleep',
      transaction,
    };
    const scope = this.parts.context.currentStep();
    const outer = scope?.isOver === false ? scope : undefined;
    // Once the execution has stopped, a `ctx` call may get a promise that never settles. A call from inside a step must
    // not get such a promise, because the execution waits for that step to end. That call throws further down instead.
    if (replay.calls.isStopped && !outer) {
      this.#warnings.lateCall(method, givenName);
      this.#names.noteLateCall(givenName, options);
      return this.#refuse(callKind);
    }
    const fault = this.parts.context.stream?.faultOf();
    if (fault) throw fault;
    const calledAs = readStepInput(`ctx.${method}`, 'name', givenName, readStepName);
    const label = `ctx.${method}(${JSON.stringify(calledAs)})`;
    if (outer) {
      const allowed =
        `cannot be used inside the step "${outer.name}", because a step cannot contain other steps or waits. ` +
        'Move this call into the handler itself.';
      throw ratchetError('INVALID_STEP', label, 'name', calledAs, allowed);
    }
    const names = { method, label, calledAs, formerly: readFormerly(method, label, calledAs, options) };
    const name = this.#names.find(calledAs, names.formerly);
    const earlier = this.#repeatable.rolledBack(name);
    if (earlier?.isPending) {
      const problem = `${label} was still running when its transaction was rolled back and repeated`;
      const advice =
        'Await every step before the callback of the transaction throws, for example with Promise.allSettled.';
      const error = ratchetError('EXECUTION_ENDED', this.parts.job.name, problem, advice);
      replay.end({ error }, error);
      return this.#refuse(callKind);
    }
    const record = earlier ? this.#repeatable.useAgain(name, earlier) : this.#useName(name, names);
    if (record && (record.kind !== kind || (callValueOf(record) !== undefined) !== (method === 'call'))) {
      replay.changed(name, `calls ctx.${method} in place of`);
      return this.#refuse(callKind);
    }
    if (!record && kind !== 'changed') replay.noteNewCall(name, label);
    if (callKind.isWait && !record && this.#calls?.failIfTooMany(label, name)) return this.#refuse(callKind);
    if (kind !== 'changed') this.#position.noteStep(this.#calls?.hasPending ?? false);
    this.#calls?.beforeStep();
    if (callKind.isWait && transaction === undefined) this.#calls?.beforeWait();
    if (kind === 'step' || callKind.isWait) {
      this.#hasGivenFailure = false;
      this.#failedBatches.length = 0;
    }
    const result = answer({ ...callKind, names, name, label, record });
    this.#repeatable.note(name, transaction, record, result);
    return result;
  }

  #ended(record: StepRecord): void {
    this.#noteIfFailed(record);
    this.parts.onEnded(record);
  }

  /** A handler that is already ending cannot catch the failure. */
  #noteIfFailed({ state, kind, name }: StepRecord): void {
    if (state !== 'failed') return;
    if (this.#replay.isEnding) this.#notes.noteEscaped([name]);
    else if (kind === 'batch') this.#failedBatches.push(name);
  }

  #refuse<T>(kind: CallKind): Promise<T> {
    const call = this.#replay.calls.open<T>(kind);
    this.#replay.halt(call);
    return call.promise;
  }

  /**
   * Notes that the handler has used a step name, and returns the record with that name if there is one.
   *
   * @throws `INVALID_STEP` if the name was already used, or the job has too many steps.
   */
  #useName(name: string, names: CallNames): StepRecord | undefined {
    this.#names.use(name, names);
    const isNewCall = !this.#replay.isCatchingUp && !this.#replay.records.get(name) && !this.#undo;
    if (isNewCall) this.#lines?.flush();
    else this.#lines?.forget();
    const record = this.#replay.markReached(name);
    if (!record && !this.#undo) this.#names.countNewRecord(names);
    return record;
  }

  /** Gives a call the result that is stored in its record. Results are delivered in the recorded order. */
  #answerFromRecord<T>(request: Request, record: StepRecord, answerOf: AnswerOf<T>): Promise<T> {
    const { calls } = this.#replay;
    if (this.#undo?.hasSeenEnough) return calls.open<T>(request).promise;
    if (record.answerNo === undefined && !this.#loader?.isPiecewise && record.unloadedBytes === undefined) {
      // Records from older releases do not store the order of their results (`answerNo`). Deliver the result after the
      // same number of microtasks as those releases did, so that parallel branches interleave as they did before the
      // upgrade.
      const ready =
        record.kind === 'step' || record.kind === 'batch' ? Promise.resolve().then() : Promise.resolve();
      const turn = calls.turns.current();
      return ready.then(() => {
        calls.turns.noteAnswer(turn, true, true);
        return this.#deliver(record, answerOf);
      });
    }
    const call = this.#open<T>(request);
    this.handlerReturn.admit(call);
    this.#give(call, record, answerOf);
    return call.promise;
  }

  /**
   * Starts the work for a `ctx` call that has no recorded result. If `work` rejects, the execution ends, and the
   * handler does not get the error. The error is not recorded, so a handler that caught it could take a different path
   * than when it is replayed.
   */
  #startNewWork<T>(request: Request, answerOf: AnswerOf<T>, work: () => Promise<StepRecord>): Promise<T> {
    const replay = this.#replay;
    const call = this.#open<T>(request);
    if (this.#undo) this.#undo.blocked();
    else if (!this.handlerReturn.admit(call)) this.#warnings.leftBehind(request.label);
    else if (request.isWait && request.transaction !== undefined) {
      const error = ratchetError('WAIT_IN_TRANSACTION', request.label, this.parts.owner);
      replay.end({ left: 'failed', text: this.parts.outcome.errorOf(error), cause: error }, error);
      replay.halt(call);
    } else {
      const run = request.record ? work : this.#names.afterNote(request.names, request.stepKind, work);
      const start = (): Promise<StepRecord> => (this.#committing ? this.#committing.then(run) : run());
      (this.#calls ? this.#calls.runVerified(request, start) : start()).then(
        (record) => {
          this.#lines?.onNewAnswer();
          if (record.kind !== 'changed') replay.noteNewOutcome();
          this.#warnings.checkSize();
          this.#give(call, record, answerOf);
        },
        (error: unknown) => this.#haltAfterError(call, error),
      );
    }
    return call.promise;
  }

  #open<T>(request: Request): Call<T> {
    const call = this.#replay.calls.open<T>(request);
    if (request.branches) this.#lostWaits().add(request.name, call, request.branches);
    return call;
  }

  #give<T>(call: Call<T>, record: StepRecord, answerOf: AnswerOf<T>): void {
    const { answers, calls } = this.#replay;
    let loaded = this.#loader?.withCached(record) ?? record;
    const load = (): Promise<void> =>
      this.#recordLoader()
        .withResult(record)
        .then(
          (whole) => void (loaded = this.#recordLoader().withCached(whole)),
          (error: unknown) => this.#haltAfterError(call, error),
        );
    const isTaken = answers.give(record.answerNo, {
      load: loaded.unloadedBytes === undefined ? undefined : load,
      settle: () => calls.settle(call, () => this.#deliver(loaded, answerOf)),
    });
    if (!isTaken) this.#replay.halt(call);
  }

  /** A result that a redrive has kept can follow a newer result. It then starts no stretch, because the stream needs rising numbers. */
  #noteAnswer(record: StepRecord, answerNo: number): void {
    const { stream } = this.parts.context;
    const isKept = this.records.isOptional(record);
    if (answerNo < this.answerNo && isKept) return stream?.overtaken(answerNo, this.answerNo);
    // The code that once followed a kept result may now have waited for a parallel step, which the redrive has run again.
    if (this.#isAfterKeptResult && answerNo > this.answerNo) stream?.overtaken(this.answerNo, answerNo);
    this.#isAfterKeptResult = isKept;
    this.answerNo = answerNo;
    stream?.answered(answerNo);
  }

  #deliver<T>(record: StepRecord, answerOf: AnswerOf<T>): T {
    if (record.kind !== 'changed') this.#position.noteResult(record.name);
    if (record.state === 'failed') this.#hasGivenFailure = true;
    if (record.answerNo !== undefined) this.#noteAnswer(record, record.answerNo);
    if (record.kind === 'batch') this.#noteIfFailed(record);
    return answerOf(record);
  }

  #haltAfterError<T>(call: Call<T>, error: unknown): void {
    if (!(error instanceof Halt)) this.#replay.fail(error);
    this.#replay.halt(call);
  }

  /**
   * Decides and records the result of `ctx.changed`. The result is false if an older version of the handler has already
   * run past this line. That is the case if recorded steps remain that the handler cannot reach until this call
   * returns. A parallel branch may just be slow to reach its steps, so the call waits up to `graceMs` before it returns
   * false. Once one call of this execution has decided on false, later calls skip that wait.
   */
  async #recordChange(name: string): Promise<StepRecord> {
    const replay = this.#replay;
    const isNew = await replay.catchesUp(!this.#wasStartedByOlderCode);
    if (replay.isEnding) throw new Halt();
    const record: StepRecord = {
      ...replay.records.begin(name, 'changed'),
      state: 'succeeded',
      value: String(isNew),
    };
    if (isNew) return replay.writeAnswer(record);
    // Recorded results are replayed in the order of their `answerNo`. A false result of `ctx.changed` must reach the
    // handler before them, so it is written without an `answerNo`.
    this.#wasStartedByOlderCode = true;
    await replay.write({ records: [record] });
    return record;
  }

  #recordLoader(): RecordLoader {
    return (this.#loader ??= new RecordLoader(this.parts, this.#replay));
  }

  #lostWaits(): LostWaits {
    return (this.#lost ??= new LostWaits());
  }

  #openWaits(): OpenWaits {
    if (this.#waits) return this.#waits;
    this.#waits = new OpenWaits(this.parts, this.#replay, this.#lostWaits(), () =>
      this.#warnings.suspended(),
    );
    this.#replay.attachWaits(this.#waits);
    return this.#waits;
  }
}
