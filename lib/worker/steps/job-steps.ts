/**
 * What `ctx.step` and its relatives do in one execution. A call that has a record is answered from it, and any other call starts new work.
 * docs/steps-reference.md says what handlers may rely on.
 */
import { propertyOf } from '../../errors/describe-error.js';
import { InvalidStepError } from '../../errors/step-errors.js';
import type { BatchResult } from '../../jobs/batches.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { readStepInput, readStepName, type StepKind } from '../../jobs/steps.js';
import type { StepRecord } from '../../store/step-store.js';
import { type AttemptParts, Attempts, resultOf } from './attempts.js';
import { BatchSteps } from './batch-steps.js';
import { WaitInTransactionError } from './errors.js';
import type { Call, CallKind } from './handler-calls.js';
import { OpenWaits } from './open-waits.js';
import { RecordLoader } from './record-loader.js';
import { ESCAPED, needsRun, Records } from './records.js';
import { RepeatedLines } from './repeated-lines.js';
import { Halt, type HandlerEnd, Replay, type ReplayParts, type Write } from './replay.js';
import { type Branch, readStep } from './step-arguments.js';
import { StepWarnings } from './step-warnings.js';
import { Undo } from './undo.js';

/** Each replay reads all records of its job. */
const MANY_RECORDS = 1_000;
const MAX_RECORDS = 10_000;

export interface JobStepsParts extends AttemptParts, Pick<ReplayParts, 'timeLeftMs' | 'onAdvance' | 'onEnd'> {
  /** Is called with each record that ends a step or a batch. */
  readonly onEnded: (record: StepRecord) => void;
}

/** What the handler gets for the branch that ended a wait. */
export type WaitResult<T> = (ended: { readonly key: string; readonly value: unknown }) => T;

/** One call of the handler, with its name checked. */
interface Request extends CallKind {
  readonly name: string;
  /** `ctx.step("charge")`, for errors. */
  readonly label: string;
  readonly record: StepRecord | undefined;
}

type AnswerOf<T> = (record: StepRecord) => T;

export class JobSteps {
  readonly #replay: Replay;
  readonly #attempts: Attempts;
  readonly #batches: BatchSteps;
  readonly #warnings: StepWarnings;
  readonly #names = new Set<string>();
  #waits: OpenWaits | undefined;
  /** These two exist in an execution that started with records. */
  #loader: RecordLoader | undefined;
  #lines: RepeatedLines | undefined;
  #undo: Undo | undefined;
  /** The records that the job had, and those that its calls have started since. */
  #recordCount = 0;
  /** The steps that failed the handler, or failed after it did. */
  #escaped: Set<string> | undefined;
  /** The write of the last `commit`. */
  #committing: Promise<unknown> | undefined;
  /** `ctx.changed` has found that the job was started by older code. */
  #metOlderCode = false;

  constructor(private readonly parts: JobStepsParts) {
    const replay = new Replay(parts);
    const waits = (): OpenWaits => this.#openWaits();
    replay.handler = 'running';
    this.#replay = replay;
    this.#warnings = new StepWarnings(parts, replay);
    this.#batches = new BatchSteps(parts, replay, waits);
    this.#attempts = new Attempts(
      parts,
      replay,
      waits,
      () => this.#recordLoader(),
      (record) => {
        if (record.state === 'failed' && replay.isEnding) this.#noteEscaped([record.name]);
        parts.onEnded(record);
      },
    );
  }

  get awaitsTransactionOnly(): boolean {
    return this.#attempts.awaitsTransactionOnly;
  }

  /** What the handler was stopped with, once one of its calls has rejected for that reason. */
  get stopReason(): Error | undefined {
    return this.#replay.calls.rejection;
  }

  /** Returns the time for which the engine has held the execution up since the last call. */
  takeHeldUpMs(): number {
    return this.#replay.heldUp.take();
  }

  /** For a job that has records: loads them, and calls the handler, to go on or to be undone. */
  resume(invokeHandler: () => void): void {
    const replay = this.#replay;
    replay.handler = 'not awaited';
    this.#resume(invokeHandler).catch((error: unknown) => {
      if (error instanceof Halt) {
        if (!replay.isEnding) replay.end({ left: 'lost' });
      } else replay.fail(error);
    });
  }

  /** @param isSnoozed - the handler has returned early on purpose. */
  handlerEnded(end: HandlerEnd, isSnoozed: boolean): void {
    if (this.#undo) return this.#undo.handlerEnded(end);
    this.#warnings.wentOn('error' in end ? 'threw an error' : 'returned');
    if (!this.#replay.isEnding) {
      this.#lines?.flush();
      if ('error' in end) this.#noteEscaped(failedStepsIn(end.error));
    }
    this.#replay.handlerEnded(end, 'result' in end && !isSnoozed);
  }

  abort(reason: Error): void {
    this.#replay.abort(reason);
  }

  /** The execution is over. */
  close(): void {
    this.#loader?.close();
    this.#lines = undefined;
  }

  /** Writes a line of `ctx.logger` from outside of a step, unless an earlier execution has written it. */
  log(write: () => void): void {
    if (this.#lines) this.#lines.write(write);
    else write();
  }

  step(givenName: unknown, run: unknown, options: unknown): Promise<unknown> {
    return this.#call('step', givenName, 'step', (request) => {
      const { name, label, record, transaction } = request;
      const replay = this.#replay;
      const step = readStep(label, name, run, options, transaction);
      if (record && step.compensate && !record.compensates) this.#noteCompensation(record);
      this.#undo?.reached(step);
      const answer =
        record && (this.#undo ? replay.records.answerInUndo(record) : !needsRun(record) && record);
      if (answer) return this.#replayed(request, answer, resultOf);
      return this.#fresh(request, resultOf, () =>
        record?.isRolledBack
          ? replay.rerun(() => this.#attempts.run(step, 'rerun'))
          : this.#attempts.run(step, 'new'),
      );
    });
  }

  wait<T>(
    method: string,
    givenName: unknown,
    branchesOf: (label: string) => Branch[],
    result: WaitResult<T>,
  ): Promise<T> {
    return this.#call(method, givenName, 'wait', (request) => {
      const { name, label, record } = request;
      const branches = branchesOf(label);
      const answerOf: AnswerOf<T> = (ended) => result(resultOf(ended) as Parameters<WaitResult<T>>[0]);
      if (record?.state === 'succeeded') return this.#replayed(request, record, answerOf);
      this.#warnings.waitsFor(name, branches);
      return this.#fresh(request, answerOf, () => this.#openWaits().wait(name, branches, 'new'));
    });
  }

  commit(givenName: unknown): Promise<void> {
    return this.#call('commit', givenName, 'commit', (request) => {
      const replay = this.#replay;
      const nothing = (): void => undefined;
      if (request.record) return this.#replayed(request, request.record, nothing);
      const write = (): Promise<StepRecord> => {
        const undo = replay.records.openBatches().length > 0 ? undefined : 'none';
        const record: StepRecord = { ...replay.records.begin(request.name, 'commit'), state: 'succeeded' };
        return replay.writeAnswer(record, { undo, advances: true });
      };
      // What starts next waits for the commit, whether or not the handler does.
      return this.#fresh(request, nothing, () => (this.#committing = replay.busy(write)));
    });
  }

  changed(givenName: unknown): Promise<boolean> {
    return this.#call('changed', givenName, 'changed', (request) => {
      const answerOf: AnswerOf<boolean> = ({ value }) => value === 'true';
      if (request.record) return this.#replayed(request, request.record, answerOf);
      if (this.#undo && this.#replay.records.firstUnmet !== undefined) return Promise.resolve(false);
      return this.#fresh(request, answerOf, () =>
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
    return this.#call('all', givenName, 'batch', (request) => {
      const { name, label, record } = request;
      const send = this.parts.node.batches.prepare(label, definition, payloads, options);
      const answerOf: AnswerOf<BatchResult> = (ended) => this.#batches.resultOf(ended);
      if (record && record.state !== 'open') return this.#replayed(request, record, answerOf);
      return this.#fresh(request, answerOf, async () => {
        const ended = await this.#batches.run(name, send);
        this.parts.onEnded(ended);
        return ended;
      });
    });
  }

  async #resume(invokeHandler: () => void): Promise<void> {
    const replay = this.#replay;
    const loader = this.#recordLoader();
    await replay.busy(async () => {
      replay.records = new Records(await loader.load());
      const redrive = replay.records.takeRedrive();
      if (redrive) await replay.write(redrive);
    });
    if (replay.isEnding) return loader.close();
    const { answers, lastNo } = replay.records.recordedAnswers();
    replay.answers.expect(answers, lastNo);
    this.#recordCount = replay.records.size;
    this.#lines = new RepeatedLines(replay);
    this.#warnings.checkSize();
    const cause = replay.records.undoCause;
    if (cause) {
      this.#undo = new Undo(this.parts, cause, replay, this.#attempts, this.#batches, loader);
      replay.end(await this.#undo.run(invokeHandler));
    } else {
      replay.handler = 'running';
      invokeHandler();
    }
  }

  /** Every call of the handler goes through here. @throws InvalidStepError */
  #call<T>(
    method: string,
    givenName: unknown,
    kind: StepKind,
    answer: (request: Request) => Promise<T>,
  ): Promise<T> {
    const replay = this.#replay;
    const transaction = this.parts.node.surrounding.current();
    const callKind = { isWait: kind === 'wait' || kind === 'batch', transaction };
    const scope = this.parts.context.currentStep();
    const outer = scope?.isOver === false ? scope : undefined;
    // A call inside a step is never parked, because the execution waits for that step.
    if (replay.calls.isStopped && !outer) {
      this.#warnings.wentOn(`called ctx.${method}`);
      return this.#refuse(callKind);
    }
    const name = readStepInput(`ctx.${method}`, 'name', givenName, readStepName);
    const label = `ctx.${method}(${JSON.stringify(name)})`;
    if (outer) {
      const allowed = `a call in the handler itself, not inside the step "${outer.name}"`;
      throw new InvalidStepError(label, 'name', name, allowed);
    }
    const record = this.#meet(name, label);
    if (!record || record.kind === kind) return answer({ ...callKind, name, label, record });
    replay.changed(name, `has ctx.${method} in the place of`);
    return this.#refuse(callKind);
  }

  #refuse<T>(kind: CallKind): Promise<T> {
    const call = this.#replay.calls.open<T>(kind);
    this.#replay.halt(call);
    return call.promise;
  }

  /** @throws InvalidStepError */
  #meet(name: string, label: string): StepRecord | undefined {
    if (this.#names.has(name))
      throw new InvalidStepError(
        label,
        'name',
        name,
        'each name once in a job; in a loop, add the index or an id',
      );
    this.#names.add(name);
    const isNewGround = !this.#replay.isCatchingUp && !this.#replay.records.get(name) && !this.#undo;
    if (isNewGround) this.#lines?.flush();
    else this.#lines?.forget();
    const record = this.#replay.meet(name);
    if (record || this.#undo) return record;
    const fix = 'use ctx.all, or enqueue a job for the rest';
    if (this.#recordCount >= MAX_RECORDS)
      throw new InvalidStepError(label, 'name', name, `at most ${MAX_RECORDS} steps in a job; ${fix}`);
    this.#recordCount += 1;
    if (this.#names.size === MANY_RECORDS)
      this.parts.log.warn(`it has ${MANY_RECORDS} steps, and each replay reads them all; ${fix}`);
    return undefined;
  }

  /** Answers a call from its record, when its turn has come. */
  #replayed<T>(request: Request, record: StepRecord, answerOf: AnswerOf<T>): Promise<T> {
    const { calls } = this.#replay;
    if (this.#undo?.hasSeenEnough) return calls.open<T>(request).promise;
    if (record.answerNo === undefined && !this.#loader?.isPiecewise && record.unloadedBytes === undefined) {
      // A record of an older release has no order. It is answered after as many promise callbacks as in that release, so that parallel
      // branches take the same turns as in the replays before the upgrade.
      const ready =
        record.kind === 'step' || record.kind === 'batch' ? Promise.resolve().then() : Promise.resolve();
      return ready.then(() => answerOf(record));
    }
    const call = calls.open<T>(request);
    this.#give(call, record, answerOf);
    return call.promise;
  }

  /**
   * Starts work that has no answer yet. An error of that work ends the execution past the handler: the error is not recorded, so a `catch`
   * would take a way that the next replay may not take.
   */
  #fresh<T>(request: Request, answerOf: AnswerOf<T>, work: () => Promise<StepRecord>): Promise<T> {
    const replay = this.#replay;
    const call = replay.calls.open<T>(request);
    if (this.#undo) this.#undo.blocked();
    else if (request.isWait && request.transaction !== undefined) {
      const error = new WaitInTransactionError(request.label, this.parts.owner);
      replay.end({ left: 'failed', text: this.parts.outcome.errorOf(error) }, error);
      replay.halt(call);
    } else {
      (this.#committing ? this.#committing.then(work) : work()).then(
        (record) => {
          this.#lines?.goOn();
          this.#warnings.answered();
          this.#warnings.checkSize();
          this.#give(call, record, answerOf);
        },
        (error: unknown) => this.#stopped(call, error),
      );
    }
    return call.promise;
  }

  #give<T>(call: Call<T>, record: StepRecord, answerOf: AnswerOf<T>): void {
    const { answers, calls } = this.#replay;
    let loaded = record;
    const load = (): Promise<void> =>
      this.#recordLoader()
        .withResult(record)
        .then(
          (whole) => void (loaded = whole),
          (error: unknown) => this.#stopped(call, error),
        );
    const isTaken = answers.give(record.answerNo, {
      load: record.unloadedBytes === undefined ? undefined : load,
      settle: () => calls.settle(call, () => answerOf(loaded)),
    });
    if (!isTaken) this.#replay.halt(call);
  }

  #stopped<T>(call: Call<T>, error: unknown): void {
    if (!(error instanceof Halt)) this.#replay.fail(error);
    this.#replay.halt(call);
  }

  /**
   * The job has passed this line under older code if the handler cannot reach its records without this answer. A parallel branch may only be
   * slow, so the first such call waits for the grace.
   */
  async #recordChange(name: string): Promise<StepRecord> {
    const replay = this.#replay;
    const isNew = await replay.catchesUp(!this.#metOlderCode);
    if (replay.isEnding) throw new Halt();
    const record: StepRecord = {
      ...replay.records.begin(name, 'changed'),
      state: 'succeeded',
      value: String(isNew),
    };
    if (isNew) return replay.writeAnswer(record);
    // This answer comes before recorded ones, so it has no number.
    this.#metOlderCode = true;
    await replay.write({ records: [record] });
    return record;
  }

  /** A deploy has given a recorded step a compensation, so a failure or a cancel of the job now needs an undo. */
  #noteCompensation(record: StepRecord): void {
    const { records } = this.#replay;
    if (!records.isUndoable(record)) return;
    records.put({ ...record, compensates: true });
    this.#writeInBackground({ records: [], compensable: [record.name], undo: 'owed' });
  }

  /** A redrive runs the steps again whose failures the handler did not catch. */
  #noteEscaped(names: readonly string[]): void {
    const { records, isOver } = this.#replay;
    const failed = names.filter((name) => records.get(name)?.state === 'failed');
    if (failed.length === 0 || isOver()) return;
    // The set also holds the names from earlier executions, and those whose write is on its way.
    const escaped = (this.#escaped ??= new Set(records.valueOf(ESCAPED) as string[] | undefined));
    for (const name of failed) escaped.add(name);
    const note = records.get(ESCAPED) ?? records.begin(ESCAPED, 'note');
    this.#writeInBackground({ records: [{ ...note, value: JSON.stringify([...escaped]) }] });
  }

  #writeInBackground(write: Write): void {
    const replay = this.#replay;
    const writing = (): Promise<void> =>
      replay.write(write).catch((error: unknown) => {
        if (!(error instanceof Halt)) replay.fail(error);
      });
    void replay.busy(writing, 'own');
  }

  #recordLoader(): RecordLoader {
    return (this.#loader ??= new RecordLoader(this.parts, this.#replay));
  }

  #openWaits(): OpenWaits {
    if (this.#waits) return this.#waits;
    this.#waits = new OpenWaits(this.parts, this.#replay, (names) => this.#warnings.leftAt(names));
    return (this.#replay.waits = this.#waits);
  }
}

/** The steps whose failures an error stands for, also as its causes. */
function failedStepsIn(error: unknown, depth = 5): string[] {
  if (error === undefined || depth === 0) return [];
  const step = propertyOf(error, 'step');
  const errors = propertyOf(error, 'errors');
  const inner = [propertyOf(error, 'cause'), ...(Array.isArray(errors) ? (errors as unknown[]) : [])];
  return [
    ...(typeof step === 'string' ? [step] : []),
    ...inner.flatMap((one) => failedStepsIn(one, depth - 1)),
  ];
}
