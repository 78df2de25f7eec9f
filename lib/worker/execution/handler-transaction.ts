/**
 * Commits or rolls back the transaction of one transactional handler or step, and decides whether a failure counts
 * against the job. A failure is "excused" if the handler did not cause it. An excused failure uses no retry.
 * `HandlerTransactions` creates these objects for `Execution` and `StepTransactions`.
 */
import { describeError } from '../../errors/describe-error.js';
import {
  TransactionBrokenError,
  TransactionCutOffError,
  TransactionEndedByHandlerError,
} from '../../errors/execution-errors.js';
import type { DebugPoints } from '../../events/engine-events.js';
import type { OwnTransaction } from '../../jobs/own-transaction.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { faultKindOf, faultReasonOf, type StoreFaultKind } from '../../store/faults/store-fault.js';
import type { StoreConnection } from '../../store/store.js';
import type {
  AppTransaction,
  AppTransactions,
  CommitEnd,
  SettlementWithin,
  TransactionFault,
} from '../../store/transactions/transactions.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import type { StoreRetries } from '../basics/store-retries.js';
import type { StepTransaction } from '../steps/step.js';
import { lockedDelayMs } from '../steps/step-transactions.js';
import type { TransactionTrouble } from './transaction-trouble.js';

/**
 * If the last write of a handler's transaction fails in one of these ways, such as a write conflict or a lock that
 * another session holds, the handler is not to blame. No retry is used, up to `MAX_EXCUSED_TRIES` times in a row.
 */
const EXCUSED: readonly StoreFaultKind[] = ['rolled_back', 'unavailable'];

/** The result of a commit. `excused` holds an error that rolled the transaction back but uses no retry. */
export type Completed = 'recorded' | 'lost' | { readonly excused: unknown };

export interface HandlerTransactionParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly transaction: AppTransaction;
  readonly own: OwnTransaction;
  readonly source: AppTransactions;
  readonly store: Pick<StoreConnection, 'transactions' | 'repairFor'>;
  readonly debug: DebugPoints;
  readonly retries: StoreRetries;
  readonly excusedTries: ExcusedTries;
  readonly trouble: TransactionTrouble;
  /** Called once, when the transaction's connection is free again. */
  readonly onEnd: () => void;
}

/**
 * The transaction of one execution. The job's row is not locked while the handler runs, so that no other statement has
 * to wait for a handler. Only the last statement locks the row. That statement records the outcome if the claim is
 * still held, and the COMMIT follows immediately.
 */
export class HandlerTransaction implements StepTransaction {
  #hasEnded = false;

  constructor(private readonly parts: HandlerTransactionParts) {}

  get own(): OwnTransaction {
    return this.parts.own;
  }

  /** The members of the transaction that the handler's `ctx` needs. */
  get begun(): Pick<AppTransaction, 'handle' | 'manager' | 'isStrict'> {
    return this.parts.transaction;
  }

  /**
   * Rolls the transaction back. If the handler sends further queries, they are rejected with `reason`. Never rejects.
   */
  async rollBack(reason?: Error): Promise<void> {
    await this.parts.transaction.end(reason);
    this.#ended();
  }

  /** Ends the transaction immediately, even during a commit, whose result then stays unknown. Never rejects. */
  async abandon(reason: Error): Promise<void> {
    await this.parts.transaction.abandon(reason);
    this.#ended();
  }

  #ended(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.parts.onEnd();
  }

  /**
   * Records the outcome and commits. Returns `lost` if the claim was no longer held, in which case everything is rolled
   * back. `settlementOf` is called after all of the handler's statements have finished. From then on, only the database
   * decides the outcome.
   *
   * @throws the error that prevented the commit, once the rollback is certain.
   * @throws NodeStopping if the node stops before the result of the commit is known.
   */
  async complete(settlementOf: () => SettlementWithin): Promise<Completed> {
    const { job, excusedTries } = this.parts;
    let fault: { readonly error: unknown } | undefined;
    try {
      const completed = await this.#commit(settlementOf, (error) => (fault = { error }));
      excusedTries.forget(job.id);
      if (completed === 'recorded') this.parts.trouble.worked('commit');
      return completed;
    } catch (error) {
      if (
        (fault?.error === error || this.wasLocked(error)) &&
        this.#faultIn(error) !== 'out_of_resources' &&
        (await this.#excuses(error, EXCUSED))
      )
        return { excused: error };
      excusedTries.forget(job.id);
      throw this.#toUserError(error);
    }
  }

  /**
   * Commits the transaction of a step. `last` writes the step's record as the last statement. Returns false if `last`
   * returned false, or if the result of the commit is unknown.
   *
   * @throws the error that prevented the commit, once the rollback is certain.
   */
  async commitWith(
    last: (transaction: unknown) => Promise<boolean>,
    isThere: () => Promise<boolean>,
  ): Promise<boolean> {
    const { transaction, debug, job } = this.parts;
    try {
      await transaction.close();
      const end = await transaction.commit(async () => {
        if (!(await last(transaction))) return false;
        await debug.reach('transaction.committing', job.id);
        return true;
      }, isThere);
      await debug.reach('transaction.committed', job.id);
      if (end === 'committed') this.parts.trouble.worked('commit');
      else if (end !== 'refused') this.parts.trouble.failed('commit', end.inDoubt);
      return end === 'committed';
    } catch (error) {
      throw this.#toUserError(error);
    }
  }

  /**
   * Returns true if the handler's error should not use a retry. For example, enqueuing a child job can cause a database
   * error that the store is able to repair. A job gets only a few such free tries in a row. Called after the rollback.
   */
  async excuses(error: unknown): Promise<boolean> {
    const { excusedTries, job } = this.parts;
    // The transaction was writable at its start, so a read-only error has two possible causes. Either the handler ran
    // SET TRANSACTION READ ONLY, which waiting cannot fix, or it wrote through another connection that still leads to
    // an old primary. A few extra tries cover the second case.
    if (this.#faultIn(error) === 'read_only') return excusedTries.take(job.id);
    return this.#excuses(error, []);
  }

  /**
   * Checks whether a problem of the database server made the handler or the commit fail. Returns a description of the
   * problem, or undefined. Called after the rollback. The server is checked directly, because the error alone proves
   * nothing: handlers wrap errors, and a handler can also break its own connection.
   */
  async serverFault(error: unknown): Promise<string | undefined> {
    const { source, trouble, job } = this.parts;
    if (this.#faultIn(error) === 'out_of_resources') {
      trouble.failed('commit', error);
      return "the database cannot accept the job's transaction at the moment";
    }
    return (await source.hasLostServer?.({ error, outageMs: job.outageMs ?? 0, jobId: job.id }))
      ? "the database became unavailable during the job's transaction"
      : undefined;
  }

  /**
   * Returns true if Ratchet's own statements or the connection caused a step's error, so that the error does not count
   * as an attempt of the step. Called after the rollback.
   *
   * @param hasReturned - true if the step's function has returned, so that the error comes from writing the record or
   * from the commit.
   */
  async excusesStep(error: unknown, hasReturned: boolean): Promise<boolean> {
    const { code } = describeError(error);
    const fault = this.#faultIn(error);
    const repair = this.parts.store.repairFor?.(error);
    await repair?.run('minimal').catch(() => undefined);
    if (repair || code === 'ENQUEUE_CONFLICT' || fault === 'read_only' || fault === 'locked') return true;
    return (
      hasReturned &&
      (EXCUSED.includes(faultKindOf(error)) || fault === 'conflict' || code === 'TRANSACTION_CUT_OFF')
    );
  }

  /** True if the database has failed the transaction instead of letting it wait for a lock. */
  wasLocked(error: unknown): boolean {
    return this.#faultIn(error) === 'locked';
  }

  /** Writes the outcome and commits. `onFault` is called if the statement that writes the outcome fails. */
  async #commit(
    settlementOf: () => SettlementWithin,
    onFault: (error: unknown) => void,
  ): Promise<'recorded' | 'lost'> {
    const { transaction, source, debug, job } = this.parts;
    let settlement: SettlementWithin;
    const settle = async (): Promise<boolean> => {
      try {
        if (!(await source.settle(transaction, settlement))) return false;
      } catch (error) {
        onFault(error);
        throw error;
      }
      await debug.reach('transaction.committing', job.id);
      return true;
    };
    let end: CommitEnd;
    try {
      await transaction.close();
      settlement = settlementOf();
      await debug.reach('transaction.settling', job.id);
      end = await transaction.commit(settle);
      await debug.reach('transaction.committed', job.id);
    } finally {
      await this.rollBack();
    }
    if (end === 'refused') return 'lost';
    if (end === 'committed') source.noteCommitted?.(settlement);
    return end === 'committed' ? 'recorded' : this.#resolveInDoubt(settlement, end.inDoubt);
  }

  async #excuses(error: unknown, kinds: readonly StoreFaultKind[]): Promise<boolean> {
    const { store, excusedTries, job } = this.parts;
    if (this.wasLocked(error)) {
      const delayMs = lockedDelayMs(excusedTries.count(job.id, 'locked'));
      if (delayMs === undefined) excusedTries.forget(job.id);
      else await sleep(realTime, delayMs);
      return delayMs !== undefined;
    }
    const repair = store.repairFor?.(error);
    if (!(repair || kinds.includes(faultKindOf(error))) || !excusedTries.take(job.id)) return false;
    // The repair must run after the rollback, because it may need a lock that this transaction held.
    await repair?.run('minimal').catch(() => undefined);
    return true;
  }

  #faultIn(error: unknown): TransactionFault | undefined {
    return this.parts.store.transactions?.faultIn?.(error);
  }

  /**
   * Finds out what happened to a commit that got no reply. The store waits for the lock on the job's row, and then
   * reads whether the outcome was recorded.
   */
  async #resolveInDoubt({ id, claimSeq, drop }: Settlement, cause: unknown): Promise<'recorded' | 'lost'> {
    const { retries, source, owner } = this.parts;
    const claim = { id, claimSeq, ...(drop ? { drop } : {}) };
    const fate = await retries.until('commit of a handler', () => source.fateOf(claim), `${id}/${claimSeq}`);
    if (fate === 'standing') throw new TransactionCutOffError(owner, { cause });
    return fate;
  }

  #toUserError(error: unknown): unknown {
    const { owner } = this.parts;
    if (describeError(error).code === 'TRANSACTION_NOT_ACTIVE')
      return new TransactionEndedByHandlerError(owner, 'a manual COMMIT or ROLLBACK');
    if (faultReasonOf(error) === 'aborted') return new TransactionBrokenError(owner, { cause: error });
    return faultKindOf(error) === 'unknown' ? new TransactionCutOffError(owner, { cause: error }) : error;
  }
}

/**
 * How many times in a row a job can run again without using a retry, after errors that its handler did not cause. The
 * next such error uses a retry.
 */
export const MAX_EXCUSED_TRIES = 3;
/**
 * The maximum number of jobs to track. A cap is needed because this node never learns that a job has ended on another
 * node.
 */
const MAX_TRACKED_JOBS = 1_000;

/**
 * Counts how many times in a row each job was released without using a retry. The count keeps a job from repeating for
 * ever when conflicts do not stop. It does not need to be exact, so each node counts separately.
 */
export class ExcusedTries {
  readonly #tries = new Map<string, Record<'locked' | 'other', number>>();

  /** Counts one more failure that uses no retry. Returns false if the job has already had too many of them in a row. */
  take(jobId: string): boolean {
    if (this.count(jobId, 'other') <= MAX_EXCUSED_TRIES) return true;
    this.forget(jobId);
    return false;
  }

  /** Counts one more failure with this cause, and returns how many the job has had. */
  count(jobId: string, cause: 'locked' | 'other'): number {
    const tries = this.#tries.get(jobId) ?? { locked: 0, other: 0 };
    tries[cause] += 1;
    this.#tries.delete(jobId);
    this.#tries.set(jobId, tries);
    const [oldest] = this.#tries.keys();
    if (this.#tries.size > MAX_TRACKED_JOBS && oldest !== undefined) this.#tries.delete(oldest);
    return tries[cause];
  }

  /** Resets the job's count, after an outcome or a failure that uses a retry. */
  forget(jobId: string): void {
    this.#tries.delete(jobId);
  }
}
