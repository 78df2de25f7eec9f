/**
 * Runs one attempt of a transactional step, so that the step's writes and its record commit in one transaction.
 * `Attempts` calls this. Only the step's own errors count against its `maxRetries`. If the database is unavailable, the
 * job runs again later. If Ratchet's own statements hit a conflict, the attempt is repeated.
 */
import { describeError, errorMessage } from '../../errors/describe-error.js';
import type { TransactionSettings } from '../../jobs/definition/transactional.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { StepRecord, StepStore } from '../../store/steps/step-store.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import { HandlerChildren } from './handler-children.js';
import { Halt, type Replay, type Write } from './replay.js';
import type {
  FailedStep,
  StepsContext,
  StepScope,
  StepsLog,
  StepsOutcome,
  StepTransaction,
  StepTransactionSource,
} from './step.js';

export interface StepTransactionParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly node: { readonly store: Pick<StepStore, 'writeWithin' | 'noteCommitted' | 'loadResults'> };
  readonly transactions: StepTransactionSource;
  readonly outcome: Pick<StepsOutcome, 'errorOf' | 'excuse'>;
  readonly log: StepsLog;
  readonly context: StepsContext;
}

export interface TransactionalAttempt {
  /** Describes the attempt as if it had failed. */
  readonly step: FailedStep;
  readonly settings: TransactionSettings;
  /** Calls the step's function, and returns a succeeded record with the result. */
  readonly call: (scope: StepScope) => Promise<StepRecord>;
  /** The other changes to write together with the step's record. */
  readonly write: Omit<Write, 'records'>;
  /** Is awaited just before the transaction starts. */
  readonly beforeBegin: (() => Promise<void>) | undefined;
  /** Takes the place of `write` if the transaction turns out to be above READ COMMITTED. */
  readonly strictWrite?: Omit<Write, 'records'>;
}

export class StepTransactions {
  /** The number of steps that are waiting for their transaction to start. */
  waitingCount = 0;
  #hasCommitted = false;

  constructor(
    private readonly parts: StepTransactionParts,
    private readonly replay: Replay,
  ) {}

  /**
   * Runs the attempt, and returns the committed record. Must be called inside `Replay.busy`.
   *
   * @throws Halt if the execution ends, or the step's error once the transaction has definitely been rolled back.
   */
  async run(attempt: TransactionalAttempt): Promise<StepRecord> {
    const { transactions, context, job } = this.parts;
    if (!transactions.mayBeStrict(attempt.settings)) return this.#runWithFreeRetries(attempt);
    // Above READ COMMITTED, the step's record cannot be written if another session changes the job's row during the
    // transaction. Under SERIALIZABLE, changing that row inside the transaction would conflict with other jobs. So
    // update the job's row only before and after the transaction, and delay progress reports until it has ended.
    const { undo, forget = [], advances } = attempt.write;
    const releaseProgress = context.holdProgress();
    try {
      // A write of the stream that is under way may still mark the job.
      if (context.stream) await context.stream.flush();
      if (undo || this.replay.records.size === 0) await this.replay.write({ records: [], undo });
      const record = await this.#runWithFreeRetries({ ...attempt, write: { advances }, strictWrite: {} });
      const write = { records: [], forget, advances };
      const forgetsFailures = !this.#hasCommitted && job.failures + job.crashes > 0;
      this.#hasCommitted = true;
      if (forget.length > 0 || forgetsFailures) await this.#writeAfterCommit(write);
      else this.replay.written(write);
      return record;
    } finally {
      releaseProgress();
    }
  }

  /**
   * Writes the changes that had to wait for the commit. The step has already succeeded, so an error here ends the
   * execution instead of failing the step.
   */
  async #writeAfterCommit(write: Write): Promise<void> {
    try {
      await this.replay.write(write);
    } catch (error) {
      if (!(error instanceof Halt)) this.replay.fail(error);
      throw new Halt();
    }
  }

  /** Repeats the attempt until it succeeds, or fails with an error that uses a retry. */
  async #runWithFreeRetries(attempt: TransactionalAttempt): Promise<StepRecord> {
    const counts = { conflict: 0, locked: 0 };
    for (;;) {
      const record = await this.#runOnce(attempt, counts);
      if (record) return record;
      if (this.replay.isOver()) throw new Halt();
    }
  }

  /** Returns undefined if a conflict that the step did not cause has rolled the transaction back, and uses no retry. */
  async #runOnce(
    attempt: TransactionalAttempt,
    counts: Record<'conflict' | 'locked', number>,
  ): Promise<StepRecord | undefined> {
    const { log, context, outcome } = this.parts;
    const { signal } = context;
    const transaction = await this.#begin(attempt);
    // Roll back as soon as the job is aborted. The step's function may keep running, and its locks must not block the
    // next execution.
    const rollBack = (): void => void transaction.rollBack(signal.reason as Error);
    signal.addEventListener('abort', rollBack);
    const children = new HandlerChildren();
    const scope: StepScope = {
      name: attempt.step.name,
      transaction: transaction.started.handle,
      own: transaction.own,
      children,
      enclose: (work) => transaction.enclose(work),
      isOver: false,
    };
    try {
      if (this.replay.isOver()) throw new Halt();
      const record = await attempt.call(scope);
      if (this.replay.isOver()) throw new Halt();
      const [missed] = await Promise.all([children.missedRefusal(), transaction.own.close()]);
      if (missed) throw missed.error;
      if (context.stream && (await context.stream.flush())) this.replay.lose();
      const { write, strictWrite = write } = attempt;
      return await this.#commit(transaction, record, transaction.started.isStrict ? strictWrite : write);
    } catch (error) {
      transaction.own.end(false);
      // After a timeout, the rollback also stops a statement that hangs.
      const timeout = scope.time?.abort;
      await transaction.rollBack(timeout);
      if (error instanceof Halt || this.replay.isOver() || timeout) throw error;
      const outage = await transaction.outageIn(error);
      if (outage && outcome.excuse(outage, attempt.step)) {
        this.replay.end({ left: 'outage', cause: error });
        throw new Halt();
      }
      const kind = await transaction.conflictIn(error, 'step');
      const delayMs = kind && outcome.excuse({ kind, count: (counts[kind] += 1) }, attempt.step)?.delayMs;
      if (delayMs === undefined) throw error;
      log.debug(
        `Step "${attempt.step.name}" was rolled back and will run again. This does not use a retry. ` +
          `The cause: ${errorMessage(error)}`,
      );
      await sleep(realTime, delayMs, signal);
      return undefined;
    } finally {
      signal.removeEventListener('abort', rollBack);
      await transaction.rollBack();
    }
  }

  async #begin({ step, settings, beforeBegin }: TransactionalAttempt): Promise<StepTransaction> {
    const { replay } = this;
    const { transactions, job, context, outcome } = this.parts;
    const owner = `${this.parts.owner}, step "${step.name}"`;
    this.waitingCount += 1;
    try {
      const request = { owner, transactional: settings };
      return (await transactions.begin(job, request, context.signal, beforeBegin)) ?? replay.lose();
    } catch (error) {
      if (error instanceof Halt || replay.isOver()) throw new Halt();
      // The step's function has not run, so this is not a failure of the step. A configuration error fails the job
      // without running its compensations, and a redrive continues at this step.
      if (describeError(error).code === 'STORE_FAULT') replay.end({ left: 'outage', cause: error });
      else replay.end({ left: 'failed', text: outcome.errorOf(error), cause: error });
      throw new Halt();
    } finally {
      this.waitingCount -= 1;
    }
  }

  async #commit(
    transaction: StepTransaction,
    ended: StepRecord,
    rest: Omit<Write, 'records'>,
  ): Promise<StepRecord> {
    const { replay } = this;
    const { job, node } = this.parts;
    const record = replay.numbered(ended);
    // The store gets only the claim, because the job has the decrypted payload.
    const claim = { id: job.id, claimSeq: job.claimSeq };
    const write = { ...claim, ...rest, records: [record] };
    const isThere = async (): Promise<boolean> =>
      ((await node.store.loadResults(claim, [record.name])) ?? replay.lose()).has(record.name);
    try {
      const end = await transaction.commitWith((inside) => node.store.writeWithin(inside, write), isThere);
      if (end !== 'committed') {
        // If the record is there, only the reply was lost, and the next execution will not repeat the step.
        const isInDoubt = end !== 'refused' && !(await isThere().catch(() => replay.isOver()));
        // The claim may still be held, so call `replay.end` and not `replay.lose`. That lets steps that run in parallel
        // finish.
        replay.end({ left: 'lost', isInDoubt });
        throw new Halt();
      }
    } catch (error) {
      replay.answers.drop(record.answerNo);
      throw error;
    }
    node.store.noteCommitted?.(write);
    replay.written(write);
    transaction.own.end(true);
    return record;
  }
}
