/** What `ctx.step` and its neighbours do in one execution, and its undo. docs/steps.md says what handlers may rely on. */
import { setImmediate } from 'node:timers';
import { RenewedMap } from '../../collections/renewed-map.js';
import { propertyOf } from '../../errors/describe-error.js';
import {
  BatchFailedError,
  InvalidStepError,
  slowBranchMend,
  UndoFailedError,
} from '../../errors/step-errors.js';
import { type BatchCounts, type BatchResult, newBatchId } from '../../jobs/batches.js';
import { type ChildBatches } from '../../jobs/handler-registry.js';
import { type JobDefinition } from '../../jobs/job-definition.js';
import { runLazy } from '../../jobs/lazy-values.js';
import { readStepInput, readStepName, type StepKind } from '../../jobs/steps.js';
import { BATCH_END, NOTES, type StepRecord, type StepStore } from '../../store/step-store.js';
import { realTime, Waiters, within } from '../../timing/clock.js';
import { type AttemptParts, Attempts, resultOf, type Step } from './attempts.js';
import { Journal, LOST } from './journal.js';
import { endOf, ESCAPED, Records, type UndoCause, undoOf } from './records.js';
import { Halt, never, Replay, type ReplayEnd, type ReplayParts } from './replay.js';
import { type Branch, type Compensate, readStep } from './step-arguments.js';

/** Each replay reads all records of its job. */
const MANY_RECORDS = 1_000;
const MOST_RECORDS = 10_000;

/** What the steps of all jobs of a node share. */
export type NodeSteps = AttemptParts['node'] & {
  readonly journal: Journal;
  readonly batches: ChildBatches;
  /** A job has begun to wait: what is committed and not woken for must be looked for from now on. */
  readonly onWait?: () => void;
  readonly busy: ReplayParts['busy'];
  /** See `ReplayParts`. So long an undo waits for a straggler of its job, too. */
  readonly graceMs: number;
};

/** @param pace - for the test kits, whose clocks stand still. */
export function nodeSteps(
  {
    store,
    batches,
    waker,
  }: {
    readonly store: StepStore;
    readonly batches: ChildBatches;
    readonly waker: { readonly used: () => void };
  },
  pace: Pick<NodeSteps, 'inPlaceMs' | 'graceMs'> = { inPlaceMs: 1_000, graceMs: 5_000 },
): NodeSteps {
  return {
    store,
    batches,
    journal: new Journal(store, realTime),
    onWait: waker.used,
    busy: new RenewedMap(),
    ...pace,
  };
}

export interface JobStepsParts extends AttemptParts {
  readonly node: NodeSteps;
  /** Told of each record that ends a step or a batch. */
  readonly onEnded: (record: StepRecord, tookMs: number) => void;
  readonly onAdvance: () => void;
  readonly onEnd: (end: ReplayEnd) => void;
}

type HandlerEnd = { readonly result: unknown } | { readonly error: unknown };

/** The value of a batch's record. */
type BatchNote = { readonly batchId: string } & Partial<BatchCounts>;

export class JobSteps {
  readonly #parts: JobStepsParts;
  readonly #replay: Replay;
  readonly #attempts: Attempts;
  readonly #names = new Set<string>();
  /** Of an execution that undoes: the steps with a compensation that its replay has come to. */
  #undo:
    | {
        readonly steps: Map<string, Step & { compensate: Compensate }>;
        readonly progress: Waiters;
        /**
         * The handler's own code may be what ends the process, so it runs no further than the undo needs. Not always: a compensation may
         * use a variable that is set after its step.
         */
        readonly isWary: boolean;
        end?: HandlerEnd | 'parked';
      }
    | undefined;
  /** The steps that failed the handler, or failed after it did. */
  #escaped: Set<string> | undefined;
  /** Of the last `commit`, until it is recorded. */
  #committing: Promise<unknown> | undefined;

  constructor(parts: JobStepsParts) {
    const { job, owner, node, onAdvance, onEnd, onEnded } = parts;
    const replay = new Replay({
      claim: job,
      owner,
      journal: node.journal,
      graceMs: node.graceMs,
      busy: node.busy,
      onAdvance,
      onEnd,
    });
    this.#parts = parts;
    this.#replay = replay;
    this.#attempts = new Attempts(parts, replay, (record, tookMs) => {
      if (record.state === 'failed' && replay.isEnding) void this.#noteEscaped([record.name]);
      onEnded(record, tookMs);
    });
  }

  /** For a job that has records: loads them, and calls the handler, to go on or to be undone. */
  resume(invoke: () => void): void {
    const { node, job } = this.#parts;
    const replay = this.#replay;
    this.#drive(async () => {
      await replay.busy(async () => {
        const loaded = await node.journal.load(job, replay.isOver);
        replay.records = new Records(loaded === LOST ? replay.lose() : loaded);
        const redrive = replay.records.takeRedrive();
        if (redrive) await replay.write(redrive);
      });
      if (replay.isEnding) throw new Halt();
      const cause = replay.records.undoCause;
      if (cause) replay.end(await this.#undoAll(cause, invoke));
      else invoke();
    });
  }

  /** @param isSnoozed - it has returned early on purpose. */
  handlerEnded(end: HandlerEnd, isSnoozed: boolean): void {
    if (this.#undo) {
      this.#undo.end = end;
      this.#undo.progress.tell();
    } else if ('error' in end) {
      void this.#noteEscaped(failedStepsIn(end.error));
      this.#replay.end(end);
    } else if (isSnoozed || this.#replay.isEnding || this.#replay.records.firstUnmet === undefined) {
      this.#replay.end(end);
    } else {
      // A branch that the handler no longer awaits, as after a caught failure of another, may still be on its way through its records.
      setImmediate(() => {
        if (this.#replay.requireAllMet('has returned without coming to')) this.#replay.end(end);
      });
    }
  }

  abort(): void {
    this.#replay.abort();
    if (this.#undo) void this.#replay.park();
  }

  step(givenName: unknown, run: unknown, options: unknown): Promise<unknown> {
    return this.#call('step', givenName, 'step', (name, call, record) => {
      const step = readStep(call, name, run, options);
      const { compensate } = step;
      if (compensate) this.#undo?.steps.set(name, { ...step, compensate });
      this.#undo?.progress.tell();
      if (this.#undo?.isWary && this.#missingForUndo() === undefined) return never();
      if (record && record.state !== 'open') return Promise.resolve(record).then(resultOf);
      return this.#new(() => this.#attempts.run(step, true)).then(resultOf);
    });
  }

  wait(
    method: string,
    givenName: unknown,
    branchesOf: (call: string) => Branch[],
  ): Promise<{ key: string; value: unknown }> {
    return this.#call(method, givenName, 'wait', (name, call, record) => {
      const branches = branchesOf(call);
      const answer = () => this.#replay.records.valueOf(name) as { key: string; value: unknown };
      return record?.state === 'succeeded'
        ? Promise.resolve(answer())
        : this.#new(() => this.#await(name, branches, true).then(answer));
    });
  }

  commit(givenName: unknown): Promise<void> {
    return this.#call('commit', givenName, 'commit', (name, _, record) => {
      if (record) return Promise.resolve();
      const replay = this.#replay;
      return this.#new(() => {
        const committing = replay.busy(() => {
          const undo = replay.records.openBatches().length > 0 ? undefined : 'none';
          return replay.write({
            records: [{ ...replay.records.begin(name, 'commit'), state: 'succeeded' }],
            undo,
            advances: true,
          });
        });
        // What begins next waits for it, whether or not the handler does.
        this.#committing = committing;
        return committing;
      });
    });
  }

  changed(givenName: unknown): Promise<boolean> {
    return this.#call('changed', givenName, 'changed', async (name, _, record) => {
      const replay = this.#replay;
      if (record) return replay.records.valueOf(name) as boolean;
      // Parallel branches come to their recorded steps first.
      if (replay.records.firstUnmet !== undefined) await new Promise(setImmediate);
      const isNew = replay.records.firstUnmet === undefined;
      if (this.#undo && !isNew) return false;
      const write = () =>
        replay.write({
          records: [{ ...replay.records.begin(name, 'changed'), state: 'succeeded', value: String(isNew) }],
        });
      return this.#new(() => replay.busy(write, { isNew }).then(() => isNew));
    });
  }

  all(
    givenName: unknown,
    definition: JobDefinition,
    payloads: unknown,
    options: unknown,
  ): Promise<BatchResult> {
    const { node, job, context } = this.#parts;
    return this.#call('all', givenName, 'batch', (name, call, record) => {
      const replay = this.#replay;
      const send = node.batches.prepare(call, definition, payloads, options);
      const answer = (): BatchResult => {
        const { batchId, ...counts } = replay.records.valueOf(name) as Required<BatchNote>;
        if (replay.records.get(name)?.state === 'failed') throw new BatchFailedError(batchId, counts, name);
        return node.batches.result(batchId, counts);
      };
      if (record && record.state !== 'open') return Promise.resolve().then(answer);
      return this.#new(async () => {
        const begun = await replay.busy(async () => {
          const open = record ?? {
            ...replay.records.begin(name, 'batch'),
            value: JSON.stringify({ batchId: newBatchId() } satisfies BatchNote),
          };
          if (!record) await replay.write({ records: [open], undo: 'owed' });
          if (replay.records.get(endOf(name))) return open;
          // No replay reads the payloads again, so it would never come to a step among them.
          const sending = () => send(this.#batchIdOf(name), job, () => replay.isEnding);
          if (await context.runInStep({ name, isOver: false }, sending)) return open;
          if (replay.isEnding) throw new Halt();
          return replay.lose();
        });
        const { isGood, counts } = await this.#endOfBatch(name, true);
        const value = JSON.stringify({ batchId: this.#batchIdOf(name), ...counts } satisfies BatchNote);
        const ended: StepRecord = { ...begun, state: isGood ? 'succeeded' : 'failed', value };
        await replay.busy(() => replay.write({ records: [ended], forget: [endOf(name)], advances: true }));
        this.#parts.onEnded(ended, 0);
      }).then(answer);
    });
  }

  /** What all calls of a handler begin with. */
  #call<T>(
    method: string,
    givenName: unknown,
    kind: StepKind,
    work: (name: string, call: string, record: StepRecord | undefined) => Promise<T>,
  ): Promise<T> {
    const replay = this.#replay;
    if (replay.isEnding) return replay.park();
    const name = readStepInput(`ctx.${method}`, 'name', givenName, readStepName);
    const call = `ctx.${method}(${JSON.stringify(name)})`;
    const outer = this.#parts.context.currentStep();
    if (outer && !outer.isOver)
      throw new InvalidStepError(
        call,
        'name',
        name,
        `a call in the handler itself, not inside the step "${outer.name}"`,
      );
    if (this.#names.has(name))
      throw new InvalidStepError(
        call,
        'name',
        name,
        'each name once in a job; in a loop, add the index or an id',
      );
    this.#names.add(name);
    const record = replay.meet(name);
    if (record && record.kind !== kind) {
      replay.changed(name, `has ctx.${method} in the place of`);
      return replay.park();
    }
    if (!record && replay.records.size >= MOST_RECORDS)
      throw new InvalidStepError(
        call,
        'name',
        name,
        `at most ${MOST_RECORDS} steps in a job; use ctx.all, or enqueue a job for the rest`,
      );
    if (!record && this.#names.size === MANY_RECORDS)
      this.#parts.log.warn(
        `it has ${MANY_RECORDS} steps, and each replay reads them all; use ctx.all, or enqueue a job for the rest`,
      );
    return work(name, call, record);
  }

  /** What is not recorded to its end. An undo refuses it. */
  #new<T>(work: () => Promise<T>): Promise<T> {
    if (this.#undo) {
      this.#undo.end ??= 'parked';
      this.#undo.progress.tell();
      return never();
    }
    return this.#replay.answer(this.#committing ? this.#committing.then(work) : work());
  }

  async #await(name: string, branches: readonly Branch[], isNew: boolean): Promise<void> {
    const replay = this.#replay;
    if (!replay.records.get(name))
      await replay.busy(() => replay.write(replay.opening(name, branches, branches)), { isNew });
    this.#parts.node.onWait?.();
    await replay.answered(name);
  }

  #batchIdOf(name: string): string {
    return (this.#replay.records.valueOf(name) as BatchNote).batchId;
  }

  /** A redrive of one of its jobs may open it again at any time. */
  async #endOfBatch(
    name: string,
    isNew: boolean,
  ): Promise<{ readonly isGood: boolean; readonly counts: BatchCounts }> {
    const replay = this.#replay;
    const key = this.#batchIdOf(name);
    for (;;) {
      await this.#await(endOf(name), [{ branch: 'batch', signal: BATCH_END, key }], isNew);
      const end = await replay.busy(() => this.#parts.node.batches.endOf(key), { isNew });
      if (end) return end;
      await replay.busy(() => replay.write({ records: [], forget: [endOf(name)] }), { isNew });
    }
  }

  /** For a redrive, which runs these again. Never rejects. */
  async #noteEscaped(names: readonly string[]): Promise<void> {
    const replay = this.#replay;
    const failed = names.filter((name) => replay.records.get(name)?.state === 'failed');
    if (failed.length === 0 || replay.isOver()) return;
    // With those of earlier executions, and those whose write is on its way.
    const escaped = (this.#escaped ??= new Set(replay.records.valueOf(ESCAPED) as string[] | undefined));
    for (const name of failed) escaped.add(name);
    const record = {
      ...(replay.records.get(ESCAPED) ?? replay.records.begin(ESCAPED, 'note')),
      value: JSON.stringify([...escaped]),
    };
    await replay.busy(() => replay.write({ records: [record] }), { isNew: false }).catch(() => undefined);
  }

  /** Children first, then steps that had begun, then the compensations in reverse. Each is recorded, so a crash repeats at most one. */
  async #undoAll(cause: UndoCause, invoke: () => void): Promise<ReplayEnd> {
    const replay = this.#replay;
    const { records } = replay;
    const undo = (this.#undo = {
      steps: new Map<string, Step & { compensate: Compensate }>(),
      progress: new Waiters(),
      isWary: 'crashed' in cause || this.#parts.job.crashes > 1,
    });
    const why = 'error' in cause ? cause.error : 'the job was canceled';
    const failure = (problem: string): ReplayEnd => ({
      left: 'failed',
      text: `UndoFailedError: ${new UndoFailedError(problem, why).message}`,
    });
    const write = (what: Parameters<Replay['write']>[0]) =>
      replay.busy(() => replay.write(what), { isNew: false });

    const endOfWaits = records.endWaitsBesideUndo();
    if (endOfWaits) await write(endOfWaits);
    for (const { name } of records.openBatches()) {
      const isThere = await replay.busy(() => this.#parts.node.batches.stop(this.#batchIdOf(name)), {
        isNew: false,
      });
      if (isThere) await this.#endOfBatch(name, false);
    }
    await this.#awaitStragglers();
    const missing = await this.#replayForUndo(invoke);
    if (missing) {
      const { owner, node } = this.#parts;
      return failure(
        `${owner} no longer comes to the step "${missing}" and its compensate. ${slowBranchMend(node.graceMs)}`,
      );
    }
    for (const { name } of records.owed()) await this.#attempts.run(undo.steps.get(name) as Step, false);
    for (const record of records.owed()) {
      const { compensate, ...step } = undo.steps.get(record.name) as Step & { compensate: Compensate };
      const run: Step['run'] = async (context) => {
        // What it returns is not recorded.
        const subject = `The compensation of step "${record.name}"`;
        await runLazy(compensate(resultOf(record), context), {
          subject,
          log: this.#parts.log,
          abortedBy: context,
        });
      };
      const undone = await this.#attempts.run(
        { ...step, name: undoOf(record.name), run, compensates: false },
        false,
      );
      if (undone.state === 'failed')
        return failure(
          `the compensation of step "${record.name}" threw ${undone.error?.split('\n', 1).join() ?? ''}`,
        );
    }
    await write({ records: [{ ...records.begin(NOTES.undone, 'note'), state: 'succeeded' }] });
    return 'error' in cause ? { left: 'failed', text: cause.error } : { left: 'canceled' };
  }

  /** Or their effects would come after the compensations. */
  async #awaitStragglers(): Promise<void> {
    const { node, timeoutMs = Infinity } = this.#parts;
    const stragglers = this.#replay.stragglers();
    if (stragglers.length === 0) return;
    await within(realTime, Math.min(node.graceMs, timeoutMs / 2), Promise.all(stragglers));
    if (this.#replay.isEnding) throw new Halt();
  }

  /** Runs the handler until it has shown the compensations that are owed. Returns a step that it did not come to. */
  async #replayForUndo(invoke: () => void): Promise<string | undefined> {
    const undo = this.#undo;
    const missing = (): string | undefined => this.#missingForUndo();
    if (!undo || missing() === undefined) return undefined;
    invoke();
    // Also after the handler's end: a branch that has failed it may have overtaken the others.
    while (missing() !== undefined) {
      const progress = undo.progress.wait();
      if (!undo.end) await progress;
      else if (!(await within(realTime, this.#parts.node.graceMs, progress))) break;
    }
    // Its own code has failed on the way, which the next execution may get past.
    if (missing() !== undefined && typeof undo.end === 'object' && 'error' in undo.end) throw undo.end.error;
    return missing();
  }

  /** The first step that is owed an undo, and whose compensation the handler has not shown yet. */
  #missingForUndo(): string | undefined {
    return this.#replay.records.owed().findLast(({ name }) => !this.#undo?.steps.has(name))?.name;
  }

  /** Work of its own, beside the handler's. */
  #drive(work: () => Promise<void>): void {
    work().catch((error: unknown) => {
      if (error instanceof Halt) this.#replay.end({ left: 'lost' });
      else this.#replay.fail(error);
    });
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
