/**
 * Runs one attempt of a transactional step: its function and its record in one transaction of the app. The step is charged only for what
 * its function did. A transaction that cannot start releases the job, and a conflict of Ratchet's own statements repeats the attempt.
 */
import { describeError } from '../../errors/describe-error.js';
import type { TransactionSettings } from '../../jobs/transactional.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import type { ClaimedJob } from '../../store/exchange.js';
import type { StepRecord, StepStore } from '../../store/step-store.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import { listedDelayMs } from '../../support/timing/retry.js';
import { HandlerChildren } from '../execution/handler-children.js';
import type { HandlerTransaction } from '../execution/handler-transaction.js';
import type { StepTransactionSource } from '../execution/handler-transactions.js';
import type { ExecutionLog, SettlementMaker } from '../execution/outcome.js';
import { Halt, type Replay, type Write } from './replay.js';
import type { StepsContext, StepScope } from './step.js';

/** The pauses before an attempt is repeated without a charge. The next fault after these counts as a failure of the step. */
const UNCHARGED_DELAYS_MS = [5, 10, 20, 50, 100, 200, 400, 800];

export interface StepTransactionParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly node: { readonly store: Pick<StepStore, 'writeWithin' | 'noteCommitted' | 'loadResults'> };
  readonly transactions: StepTransactionSource;
  readonly outcome: Pick<SettlementMaker, 'errorOf'>;
  readonly log: ExecutionLog;
  readonly context: StepsContext;
}

export interface TransactionalAttempt {
  readonly name: string;
  readonly settings: TransactionSettings;
  /** Calls the function of the step, and returns the record of its success. */
  readonly call: (scope: StepScope) => Promise<StepRecord>;
  /** What is written together with that record. */
  readonly write: Omit<Write, 'records'>;
}

/** The transaction was rolled back for a reason that is not the step's. */
class Excused {
  constructor(readonly error: unknown) {}
}

export class StepTransactions {
  /** How many steps are waiting for their transaction to start. */
  waitingCount = 0;
  #hasCommitted = false;

  constructor(
    private readonly parts: StepTransactionParts,
    private readonly replay: Replay,
  ) {}

  /**
   * Returns the committed record. Must be called inside busy work.
   *
   * @throws Halt, or the failure of the step once its transaction is rolled back for certain.
   */
  async run(attempt: TransactionalAttempt): Promise<StepRecord> {
    const { transactions, context, job } = this.parts;
    if (!transactions.mayBeStrict?.(attempt.settings)) return this.#untilCharged(attempt);
    // Above READ COMMITTED, any change to the job's row during the transaction makes the write of the record fail. Under SERIALIZABLE, a
    // change by the transaction itself conflicts with other jobs. So the row is changed before and after, and progress reports wait.
    const { undo, forget = [], advances } = attempt.write;
    const releaseProgress = context.holdProgress();
    try {
      if (undo || this.replay.records.size === 0) await this.replay.write({ records: [], undo });
      const record = await this.#untilCharged({ ...attempt, write: {} });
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

  /** The step has succeeded, so an error here must not become its failure. */
  async #writeAfterCommit(write: Write): Promise<void> {
    try {
      await this.replay.write(write);
    } catch (error) {
      if (!(error instanceof Halt)) this.replay.fail(error);
      throw new Halt();
    }
  }

  async #untilCharged(attempt: TransactionalAttempt): Promise<StepRecord> {
    const { log, context } = this.parts;
    for (let tries = 1; ; tries += 1) {
      const ended = await this.#once(attempt);
      if (!(ended instanceof Excused)) return ended;
      const delayMs = listedDelayMs(UNCHARGED_DELAYS_MS, tries);
      if (delayMs === undefined) throw ended.error;
      log.debug(
        `Step "${attempt.name}" was rolled back and runs again. This does not use a retry. The cause: ${redactedMessage(ended.error)}`,
      );
      await sleep(realTime, delayMs, context.signal);
      if (this.replay.isOver()) throw new Halt();
    }
  }

  async #once(attempt: TransactionalAttempt): Promise<StepRecord | Excused> {
    const { signal } = this.parts.context;
    const transaction = await this.#begin(attempt);
    // The locks must not be kept from the next execution, however long the function goes on.
    const rollBack = (): void => void transaction.rollBack(signal.reason as Error);
    signal.addEventListener('abort', rollBack);
    let hasReturned = false;
    try {
      if (this.replay.isOver()) throw new Halt();
      const children = new HandlerChildren();
      const { name } = attempt;
      const record = await attempt.call({
        name,
        transaction: transaction.begun.handle,
        children,
        isOver: false,
      });
      const missed = await children.missedRefusal();
      if (missed) throw missed.error;
      hasReturned = true;
      return await this.#commit(transaction, record, attempt.write);
    } catch (error) {
      await transaction.rollBack();
      const isStopped = error instanceof Halt || this.replay.isOver();
      if (!isStopped && (await transaction.serverFault(error))) {
        this.replay.end({ left: 'outage', cause: error });
        throw new Halt();
      }
      if (await transaction.excusesStep(error, hasReturned)) return new Excused(error);
      throw error;
    } finally {
      signal.removeEventListener('abort', rollBack);
      await transaction.rollBack();
    }
  }

  async #begin({ name, settings }: TransactionalAttempt): Promise<HandlerTransaction> {
    const { replay } = this;
    const { transactions, job, context, outcome } = this.parts;
    const owner = `${this.parts.owner}, step "${name}"`;
    this.waitingCount += 1;
    try {
      return (
        (await transactions.begin(job, { owner, transactional: settings }, context.signal)) ?? replay.lose()
      );
    } catch (error) {
      if (error instanceof Halt || replay.isOver()) throw new Halt();
      // The function has not run, so nothing is undone. After a fault of the set-up, a redrive goes on at this step.
      if (describeError(error).code === 'STORE_FAULT') replay.end({ left: 'outage', cause: error });
      else replay.end({ left: 'failed', text: outcome.errorOf(error) });
      throw new Halt();
    } finally {
      this.waitingCount -= 1;
    }
  }

  async #commit(
    transaction: HandlerTransaction,
    ended: StepRecord,
    rest: Omit<Write, 'records'>,
  ): Promise<StepRecord> {
    const { replay } = this;
    const { job, node } = this.parts;
    const record = replay.numbered(ended);
    const write = { id: job.id, claimSeq: job.claimSeq, ...rest, records: [record] };
    try {
      const isCommitted = await transaction.commitWith(
        (inside) => node.store.writeWithin(inside, write),
        async () => ((await node.store.loadResults(job, [record.name])) ?? replay.lose()).has(record.name),
      );
      if (!isCommitted) {
        // The claim may still be held, so the steps beside this one may finish.
        replay.end({ left: 'lost' });
        throw new Halt();
      }
    } catch (error) {
      replay.answers.drop(record.answerNo);
      throw error;
    }
    node.store.noteCommitted?.(write);
    replay.written(write);
    return record;
  }
}
