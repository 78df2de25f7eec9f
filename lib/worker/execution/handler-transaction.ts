/**
 * Commits or rolls back the transaction of one transactional handler or step. After a failure, this class finds out
 * whether the database and not the handler was the cause. `verdictOn` then decides whether that uses a retry.
 * `HandlerTransactions` creates these objects for `TransactionalRunner` and `StepTransactions`.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { DebugPoints } from '../../events/engine-events.js';
import { outageOf } from '../../jobs/rules/outage.js';
import type { OwnTransaction } from '../../jobs/own-transaction.js';
import { isUnrecoverable } from '../../jobs/definition/retry-policy.js';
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
import type { StoreRetries } from '../basics/store-retries.js';
import type { StepTransaction } from '../steps/step.js';
import type { Streaks } from './streaks.js';
import type { TransactionTrouble } from './transaction-trouble.js';

/**
 * If the last write of a handler's transaction fails in one of these ways, such as a write conflict or a lock that
 * another session holds, the handler is not to blame.
 */
const EXCUSED: readonly StoreFaultKind[] = ['rolled_back', 'unavailable'];

export interface HandlerTransactionParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly transaction: AppTransaction;
  readonly own: OwnTransaction;
  readonly source: AppTransactions;
  readonly store: Pick<StoreConnection, 'transactions' | 'repairFor'>;
  readonly debug: DebugPoints;
  readonly retries: StoreRetries;
  readonly conflicts: Streaks;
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
  /** The stage after the handler or step has returned. `outcome` means that the statement for the job's outcome has failed. */
  #stage: 'commit' | 'outcome' | undefined;

  constructor(private readonly parts: HandlerTransactionParts) {
    parts.transaction.attach?.(parts.own);
  }

  get own(): OwnTransaction {
    return this.parts.own;
  }

  /** Counts the conflicts of this node's transactional handlers. */
  get conflicts(): Streaks {
    return this.parts.conflicts;
  }

  /** The members of the transaction that the handler's `ctx` needs. */
  get started(): Pick<AppTransaction, 'handle' | 'manager' | 'isStrict'> {
    return this.parts.transaction;
  }

  /** Calls the handler or step, and then writes what the client has kept in memory. Call this inside `context.run`. */
  async enclose<T>(work: () => T): Promise<Awaited<T>> {
    this.own.keepScope();
    const starting = this.parts.transaction.fireStartHooks?.();
    if (starting) {
      await starting;
      this.own.throwIfAborted();
    }
    const result = await work();
    try {
      await this.parts.transaction.flush?.();
    } catch (error) {
      this.#stage = 'commit';
      throw this.#toUserError(error);
    }
    return result;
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
  async complete(settlementOf: () => SettlementWithin): Promise<'recorded' | 'lost'> {
    this.#stage = 'commit';
    try {
      const completed = await this.#commit(settlementOf);
      if (completed === 'recorded') this.parts.trouble.worked('commit');
      return completed;
    } catch (error) {
      throw this.#toUserError(error);
    }
  }

  /**
   * Commits the transaction of a step. `last` writes the step's record as the last statement.
   *
   * @throws the error that prevented the commit, once the rollback is certain.
   */
  async commitWith(
    last: (transaction: unknown) => Promise<boolean>,
    isThere: () => Promise<boolean>,
  ): Promise<CommitEnd> {
    const { transaction, debug, job } = this.parts;
    this.#stage = 'commit';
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
      return end;
    } catch (error) {
      throw this.#toUserError(error);
    }
  }

  /**
   * Checks whether a problem of the database server or the connection made the handler or the commit fail. Returns a description of the
   * problem, or undefined. Called after the rollback. The server is checked directly, because the error alone proves
   * nothing: handlers wrap errors, and a handler can also break its own connection.
   */
  async outageIn(
    error: unknown,
  ): Promise<{ kind: 'databaseDown' | 'lostConnection'; what: string } | undefined> {
    const { source, trouble, job, transaction } = this.parts;
    if (this.#faultIn(error) === 'out_of_resources') {
      trouble.failed('commit', error);
      return { kind: 'databaseDown', what: "the database cannot accept the job's transaction at the moment" };
    }
    if (await source.hasLostServer?.({ error, outageMs: job.outageMs ?? 0, jobId: job.id }))
      return { kind: 'databaseDown', what: "the database became unavailable during the job's transaction" };
    // An error that forbids a retry, or that names the time of the retry, has the last word.
    if (isUnrecoverable(error) || outageOf(error, 0)) return undefined;
    if (!transaction.wasCutOff && describeError(error).code !== 'TRANSACTION_CUT_OFF') return undefined;
    return { kind: 'lostConnection', what: "the job's transaction has lost its connection" };
  }

  /**
   * Returns the kind of conflict if a lock or Ratchet's own statements have caused the error. For example, enqueuing a
   * child job can cause a database error that the store is able to repair. Called after the rollback, because the repair
   * may need a lock that this transaction held.
   */
  async conflictIn(error: unknown, subject: 'job' | 'step'): Promise<'conflict' | 'locked' | undefined> {
    const fault = this.#faultIn(error);
    if (fault === 'locked') return fault;
    if (subject === 'job' && (this.#stage === 'commit' || (this.#stage && fault === 'out_of_resources')))
      return undefined;
    const repair = this.parts.store.repairFor?.(error);
    await repair?.run('minimal').catch(() => undefined);
    // The transaction was writable at its start, so a read-only error has two possible causes. Either the handler ran
    // SET TRANSACTION READ ONLY, which waiting cannot fix, or it wrote through another connection that still leads to
    // an old primary. A few extra tries cover the second case.
    if (repair || fault === 'read_only' || (this.#stage && EXCUSED.includes(faultKindOf(error))))
      return 'conflict';
    const isOfStep =
      describeError(error).code === 'ENQUEUE_CONFLICT' || (this.#stage && fault === 'conflict');
    return subject === 'step' && isOfStep ? 'conflict' : undefined;
  }

  /** Writes the outcome and commits. */
  async #commit(settlementOf: () => SettlementWithin): Promise<'recorded' | 'lost'> {
    const { transaction, source, debug, job } = this.parts;
    let settlement: SettlementWithin;
    const settle = async (): Promise<boolean> => {
      try {
        if (!(await source.settle(transaction, settlement))) return false;
      } catch (error) {
        this.#stage = 'outcome';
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
    if (fate === 'held') throw ratchetError('TRANSACTION_CUT_OFF', owner, { cause });
    return fate;
  }

  #toUserError(error: unknown): unknown {
    const { owner } = this.parts;
    if (describeError(error).code === 'TRANSACTION_NOT_ACTIVE')
      return ratchetError('TRANSACTION_ENDED_BY_HANDLER', owner, 'a manual COMMIT or ROLLBACK');
    if (faultReasonOf(error) === 'aborted')
      return ratchetError('TRANSACTION_BROKEN', owner, { cause: error });
    return faultKindOf(error) === 'unknown'
      ? ratchetError('TRANSACTION_CUT_OFF', owner, { cause: error })
      : error;
  }
}
