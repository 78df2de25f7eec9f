/** Runs the function of one step, or of one compensation, until its result or its last failure is recorded. */
import { describeError } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import { StepFailedError } from '../../errors/step-errors.js';
import { cleanText } from '../../errors/wording.js';
import { runLazy } from '../../jobs/lazy-values.js';
import { type StepContext } from '../../jobs/steps.js';
import { type StepRecord } from '../../store/step-store.js';
import { realTime, sleep } from '../../timing/clock.js';
import { type SettlementMaker } from '../execution/outcome.js';
import { StepsTooLargeError } from './errors.js';
import { IdempotencyKeys } from './idempotency-keys.js';
import { isFirstWarning, type NodeSteps } from './node-steps.js';
import { type OpenWaits } from './open-waits.js';
import { needsRun, retryOf } from './records.js';
import { Halt, type Replay, type WorkKind, type Write } from './replay.js';
import { type Step, type StepScope, type StepsContext } from './step.js';
import { type StepTransactionParts, StepTransactions } from './step-transactions.js';
import { encodeStepValue } from './step-value.js';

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

/** What a record that is to be tried again keeps in its value. */
interface Retrying {
  /** For how long its service has been down, by the waits so far. */
  readonly outageMs?: number;
}

const MOST_MESSAGE_BYTES = 2_000;
/** The part of its timeout that an execution spends on pauses between attempts; then it leaves for them. */
const PAUSES_OF_TIMEOUT = 0.1;

const isAscii = (text: string): boolean => Buffer.byteLength(text) === text.length;

export class Attempts {
  readonly #keys: IdempotencyKeys;
  #transactions: StepTransactions | undefined;
  #pausedMs = 0;

  /** @param onEnded - is called with each record that ends a step. */
  constructor(
    private readonly parts: AttemptParts,
    private readonly replay: Replay,
    private readonly waits: () => OpenWaits,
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
    for (let isRetry = false; ; isRetry = true) {
      const record = replay.records.get(step.name);
      if (record && !needsRun(record)) return record;
      const wait = record && replay.records.get(retryOf(step.name, record.tries));
      if (wait?.state === 'open') await this.waits().ended(wait.name);
      const ended = await replay.busy(() => this.#attempt(step, kind, isRetry), kind);
      if (!ended) continue;
      this.onEnded(ended);
      return ended;
    }
  }

  /** Resolves with undefined when another attempt is to follow. */
  async #attempt(step: Step, kind: WorkKind, isRetry: boolean): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { job, node } = this.parts;
    const { name, transactional, surroundingTransaction } = step;
    const { records } = replay;
    const known = records.get(name);
    this.#requireMayStart(step, !known && kind === 'new');
    const compensates = step.compensate !== undefined;
    let record = known ? reopened(known) : records.begin(name, 'step', compensates);
    // This check comes before the effect, because a step whose record the database refuses would run again and again.
    if (!known && !isAscii(name)) await node.store.requireStorable(job.name, name);
    if (surroundingTransaction !== undefined && !transactional)
      record = { ...record, needsCommit: await this.#needsCommit(surroundingTransaction, isRetry) };
    let key = this.#keys.keyOf(name);
    if (typeof key !== 'string') key = await key;
    const undo = compensates ? 'owed' : undefined;
    // If the process dies after the effect, the undo must know that there may have been one. A transactional step leaves no such effect.
    if (compensates && !transactional && !known) await replay.write({ records: [record], undo });
    if (replay.isOver()) throw new Halt();
    const waited = retryOf(name, record.tries);
    const forget = record.tries > 0 && records.get(waited) ? [waited] : [];
    // A step that may be rolled back must not reset the failures of its job, or a handler that always fails would never run out of retries.
    return this.#callAndRecord(step, record, key, { forget, undo, advances: !record.needsCommit });
  }

  async #callAndRecord(
    step: Step,
    record: StepRecord,
    key: string,
    write: Omit<Write, 'records'>,
  ): Promise<StepRecord | undefined> {
    const { replay } = this;
    const { job, node } = this.parts;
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
      const result = await this.#call(step, { name, isOver: false }, key, record);
      hasReturned = !replay.isOver();
      succeeded = success(result);
    } catch (error) {
      // The effect has happened, so the step must not count as failed, which is never undone. It stays open for a redrive.
      if (hasReturned && step.compensate) this.#failJob(error);
      if (error instanceof Halt || replay.isOver()) throw new Halt();
      return this.#failed(step, { ...record, tookMs: tookMs() }, error, write.forget);
    }
    const ended = await replay.writeAnswer(succeeded, write);
    if (ended.needsCommit) await node.surrounding.confirm(step.surroundingTransaction, job, name);
    return ended;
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

  /** @throws Halt, or the error of a transaction that has failed outside of this step. */
  async #needsCommit(transaction: unknown, isRetry: boolean): Promise<boolean> {
    const { node, job, log } = this.parts;
    const state = await node.surrounding.check(transaction).catch((error: unknown) => {
      if (!isRetry) throw error;
      // The failure is counted against the step already. The next execution retries the step in a new transaction.
      this.replay.end({
        left: 'released',
        why: 'a failed step has broken the transaction around the handler',
      });
      throw new Halt();
    });
    if (state === 'another database' && isFirstWarning(node, job.name, 'foreign transaction')) {
      log.warn(
        'Its steps run inside a transaction of another database, so Ratchet cannot tell whether their rows were committed. ' +
          'A retry skips a step whose rows were rolled back. Open the transactions inside the steps instead.',
      );
    }
    return state === 'writable';
  }

  /** Fails the job permanently, without an undo. */
  #failJob(error: unknown): never {
    this.replay.end({ left: 'failed', text: this.parts.outcome.errorOf(error) });
    throw new Halt();
  }

  #call({ name, run }: Step, scope: StepScope, key: string, { failures }: StepRecord): Promise<unknown> {
    const { context, log } = this.parts;
    const given = new AttemptContext(key, failures + 1, context);
    if (scope.transaction) Object.assign(given, { transaction: scope.transaction });
    const source = { subject: `Step "${name}"`, log, abortedBy: given };
    return context.runInStep(scope, () => runLazy(run(given), source));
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
    const { outageMs = 0 } = JSON.parse(record.value ?? '{}') as Retrying;
    const next = outcome.stepDelay(error, { ...step, failures: record.failures, outageMs });
    const failed = {
      ...record,
      error: outcome.errorOf(error),
      tries: record.tries + 1,
      failures: record.failures + (next.isCharged ? 1 : 0),
    };
    const { name, message, code } = describeError(error);
    if (next.delayMs === undefined) {
      const value = JSON.stringify({
        name: cleanText(name, 200),
        message: cleanText(message, MOST_MESSAGE_BYTES),
        code: code && cleanText(code, 200),
      });
      // The new number lets a redrive tell what started after the failure, and may build on it, from what only ran beside the step.
      const no = replay.records.nextNo();
      const ended = await replay.writeAnswer({ ...failed, no, state: 'failed', value }, { forget });
      log.warn(
        `step "${step.name}" failed for good (attempt ${failed.failures}, ${name}: ${message.slice(0, 500)})`,
      );
      return ended;
    }
    const { delayMs } = next;
    const value = next.isOutage
      ? JSON.stringify({ outageMs: outageMs + delayMs } satisfies Retrying)
      : undefined;
    const leaves = delayMs > Math.min(node.inPlaceMs, timeoutMs * PAUSES_OF_TIMEOUT - this.#pausedMs);
    if (!leaves) this.#pausedMs += delayMs;
    const wait = leaves
      ? this.waits().opening(retryOf(step.name, failed.tries), [{ branch: 'time', delayMs }])
      : undefined;
    await replay.write({ forget, ...wait, records: [{ ...failed, value }, ...(wait?.records ?? [])] });
    log.debug(`step "${step.name}" is tried again in ${delayMs} ms (${name}: ${message.slice(0, 500)})`);
    if (!wait && !replay.isEnding) await sleep(realTime, delayMs, context.signal);
    return undefined;
  }
}

/** Returns the record with which a known step runs again. The store replaces a success only with a record that has more tries. */
function reopened(known: StepRecord): StepRecord {
  const record = { ...known, needsCommit: false };
  if (known.state === 'open') return record;
  return { ...record, state: 'open', tries: known.tries + 1, value: undefined, unloadedBytes: undefined };
}

/** What a handler gets of a record that has ended. @throws StepFailedError */
export function resultOf({ name, state, value, error = '', failures }: StepRecord): unknown {
  const parsed: unknown = value === undefined ? undefined : JSON.parse(value);
  if (state !== 'failed') return parsed;
  throw new StepFailedError(name, failures, {
    ...(parsed as { name: string; message: string }),
    text: error,
  });
}
