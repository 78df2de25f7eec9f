/** Runs the function of one step, or of one compensation, until its result or its last failure is recorded. */
import { describeError } from '../../errors/describe-error.js';
import { StepFailedError } from '../../errors/step-errors.js';
import { cleanText } from '../../errors/wording.js';
import {
  TransactionalNeedsDataSourceError,
  TransactionalPoolTooSmallError,
} from '../../errors/execution-errors.js';
import { type ResolvedBackoff } from '../../jobs/backoff.js';
import { runLazy } from '../../jobs/lazy-values.js';
import { type StepContext } from '../../jobs/steps.js';
import { type TransactionSettings } from '../../jobs/transactional.js';
import { type ClaimedJob, type ClaimRef } from '../../store/job-store.js';
import { type StepRecord, type StepStore, type StepWrite } from '../../store/step-store.js';
import { realTime, sleep } from '../../timing/clock.js';
import { type HandlerTransaction } from '../execution/handler-transaction.js';
import { type HandlerTransactions } from '../execution/handler-transactions.js';
import { type ExecutionLog, type SettlementMaker } from '../execution/outcome.js';
import { retryOf } from './records.js';
import { Halt, type Replay } from './replay.js';
import { encodeStepValue } from './step-value.js';

/** A step as the handler has given it. */
export interface Step {
  readonly name: string;
  readonly run: (step: StepContext) => unknown;
  readonly compensates: boolean;
  readonly transactional: TransactionSettings | undefined;
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
}

/** A call of a step's function, and all that it starts. */
export interface StepScope {
  readonly name: string;
  readonly transaction?: unknown;
  isOver: boolean;
}

/** What steps need of the context of their execution. */
export interface StepsContext {
  readonly signal: AbortSignal;
  /** The step of this job that the calling code is a part of. */
  currentStep(): StepScope | undefined;
  runInStep<T>(step: StepScope, work: () => T): Promise<Awaited<T>>;
}

export interface AttemptParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly node: {
    readonly store: Pick<StepStore, 'writeWithin' | 'load' | 'requireStorable'>;
    /** A retry after so long at most keeps the slot; for a later one the job leaves. */
    readonly inPlaceMs: number;
  };
  readonly transactions: Pick<HandlerTransactions, 'begin'> | undefined;
  readonly outcome: Pick<SettlementMaker, 'errorOf' | 'stepDelay'>;
  readonly log: ExecutionLog;
  readonly context: StepsContext;
  readonly resultBytes: number;
  readonly timeoutMs: number | undefined;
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

type Write = Omit<StepWrite, keyof ClaimRef>;

export class Attempts {
  #pausedMs = 0;

  /** @param onEnded - told of each record that ends a step. */
  constructor(
    private readonly parts: AttemptParts,
    private readonly replay: Replay,
    private readonly onEnded: (record: StepRecord, tookMs: number) => void,
  ) {}

  /**
   * Resolves with the record that ends it.
   *
   * @param isNew - it waits for the replay to be complete; what an undo runs does not.
   * @throws Halt
   */
  async run(step: Step, isNew: boolean): Promise<StepRecord> {
    const { replay } = this;
    for (;;) {
      const record = replay.records.get(step.name);
      if (record && record.state !== 'open') return record;
      const wait = record && replay.records.get(retryOf(step.name, record.tries));
      if (wait?.state === 'open') await replay.answered(wait.name);
      await replay.busy(() => this.#attempt(step), { isNew });
    }
  }

  async #attempt(step: Step): Promise<void> {
    const { replay, onEnded } = this;
    const { job } = this.parts;
    const { name, compensates, transactional } = step;
    const { records } = replay;
    if (replay.isOver()) throw new Halt();
    const known = records.get(name);
    const record = known ?? records.begin(name, 'step', compensates);
    // Before its effect: a step whose record the database refuses would run again and again.
    if (!known && !isAscii(name)) {
      await this.parts.node.store.requireStorable(job.name, name);
      if (replay.isOver()) throw new Halt();
    }
    const undo = compensates ? 'owed' : undefined;
    // Should the process die after the effect, the undo must know that there may have been one. A transaction leaves none.
    if (compensates && !transactional && !known) await replay.write({ records: [record], undo });
    const waited = retryOf(name, record.tries);
    const forget = record.tries > 0 && records.get(waited) ? [waited] : [];
    const beganMs = realTime.monotonicMs();
    const { restarts } = records;
    const key = restarts === 0 ? `${job.id}:${name}` : `${job.id}:${name}:${restarts}`;
    const context = new AttemptContext(key, record.failures + 1, this.parts.context);
    const success = (result: unknown): Write => ({
      records: [{ ...record, state: 'succeeded', value: encodeStepValue(name, result, this.parts) }],
      forget,
      undo,
      advances: true,
      tookMs: realTime.monotonicMs() - beganMs,
    });
    let write: Write | undefined;
    let hasReturned = false;
    try {
      if (transactional) replay.written(await this.#within(step, transactional, context, success));
      else {
        const result = await this.#call(step, context);
        hasReturned = !replay.isOver();
        write = success(result);
      }
    } catch (error) {
      // Its effect has happened, so it must not count as failed, which is never undone. It stays open for a redrive.
      if (hasReturned && compensates) this.#failJob(error);
      if (error instanceof Halt || replay.isOver()) throw new Halt();
      await this.#failed(step, record, error, {
        records: [],
        forget,
        tookMs: realTime.monotonicMs() - beganMs,
      });
    }
    if (write) await replay.write(write);
    const ended = records.get(name);
    if (ended && ended.state !== 'open') onEnded(ended, realTime.monotonicMs() - beganMs);
  }

  /** For good, and without an undo. */
  #failJob(error: unknown): never {
    this.replay.end({ left: 'failed', text: this.parts.outcome.errorOf(error) });
    throw new Halt();
  }

  #call({ name, run }: Step, context: StepContext, transaction?: unknown): Promise<unknown> {
    const source = { subject: `Step "${name}"`, log: this.parts.log, abortedBy: context };
    return this.parts.context.runInStep({ name, transaction, isOver: false }, () =>
      runLazy(run(context), source),
    );
  }

  /** Rejects when the transaction is rolled back for certain. */
  async #within(
    step: Step,
    transactional: TransactionSettings,
    context: StepContext,
    success: (result: unknown) => Write,
  ): Promise<Write> {
    const { replay } = this;
    const {
      transactions,
      job,
      node: { store },
      context: { signal },
    } = this.parts;
    const owner = `${this.parts.owner}, step "${step.name}"`;
    let transaction: HandlerTransaction;
    try {
      if (!transactions) throw new TransactionalNeedsDataSourceError([owner]);
      transaction = (await transactions.begin(job, { owner, transactional }, signal)) ?? replay.lose();
    } catch (error) {
      // A fault of the set-up is no failure of the step: nothing is undone for it, and a redrive goes on here.
      if (
        error instanceof TransactionalNeedsDataSourceError ||
        error instanceof TransactionalPoolTooSmallError
      )
        this.#failJob(error);
      throw error;
    }
    // Its locks must not be kept from the next execution, however long the function goes on.
    const rollBack = (): void => void transaction.rollBack(signal.reason as Error);
    signal.addEventListener('abort', rollBack);
    try {
      const write = success(
        await this.#call(
          step,
          Object.assign(context, { transaction: transaction.handle }),
          transaction.handle,
        ),
      );
      const isCommitted = await transaction.commitWith(
        (inside) => store.writeWithin(inside, { id: job.id, claimSeq: job.claimSeq, ...write }),
        async () => {
          const stored = (await store.load([job])).get(job.id) ?? replay.lose();
          return stored.some(({ name, state }) => name === step.name && state === 'succeeded');
        },
      );
      return isCommitted ? write : replay.lose();
    } finally {
      signal.removeEventListener('abort', rollBack);
      await transaction.rollBack();
    }
  }

  /** A last failure is recorded like a result: else a replay might succeed, and take another way than the handler has. */
  async #failed(step: Step, record: StepRecord, error: unknown, write: Write): Promise<void> {
    const { replay } = this;
    const { outcome, log, node, context, timeoutMs = Infinity } = this.parts;
    const { outageMs = 0 } = (replay.records.valueOf(step.name) ?? {}) as Retrying;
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
      // So a redrive can tell what began after the failure, and may build on it, from what only ran beside the step.
      const no = replay.records.nextNo();
      await replay.write({ ...write, records: [{ ...failed, no, state: 'failed', value }] });
      log.warn(
        `step "${step.name}" failed for good (attempt ${failed.failures}, ${name}: ${message.slice(0, 500)})`,
      );
      return;
    }
    const { delayMs } = next;
    const value = next.isOutage
      ? JSON.stringify({ outageMs: outageMs + delayMs } satisfies Retrying)
      : undefined;
    const leaves = delayMs > Math.min(node.inPlaceMs, timeoutMs * PAUSES_OF_TIMEOUT - this.#pausedMs);
    if (!leaves) this.#pausedMs += delayMs;
    const wait = leaves
      ? replay.opening(retryOf(step.name, failed.tries), [{ branch: 'time', delayMs }])
      : undefined;
    await replay.write({ ...write, ...wait, records: [{ ...failed, value }, ...(wait?.records ?? [])] });
    log.debug(`step "${step.name}" is tried again in ${delayMs} ms (${name}: ${message.slice(0, 500)})`);
    if (!wait && !replay.isEnding) await sleep(realTime, delayMs, context.signal);
  }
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
