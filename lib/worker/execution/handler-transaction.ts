import { describeError } from '../../errors/describe-error.js';
import {
  TransactionBrokenError,
  TransactionCutOffError,
  TransactionEndedByHandlerError,
} from '../../errors/execution-errors.js';
import type { DebugPoints } from '../../events/engine-events.js';
import type { ClaimedJob, Settlement } from '../../store/exchange.js';
import { faultKindOf, faultReasonOf, type StoreFaultKind } from '../../store/store-fault.js';
import type { StoreConnection } from '../../store/store.js';
import type {
  AppTransaction,
  AppTransactions,
  CommitEnd,
  SettlementWithin,
  TransactionFault,
} from '../../store/transactions.js';
import type { StoreRetries } from '../store-retries.js';
import type { TransactionTrouble } from './transaction-trouble.js';

/** What the last write may meet that is nobody's fault: others have written the same data, or a lock was held. */
const EXCUSED: readonly StoreFaultKind[] = ['rolled_back', 'unavailable'];

/** `excused`: rolled back for a reason that is not the handler's, and not too often yet. */
export type Completed = 'recorded' | 'lost' | { readonly excused: unknown };

export interface HandlerTransactionParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly transaction: AppTransaction;
  readonly source: AppTransactions;
  readonly store: Pick<StoreConnection, 'transactions' | 'repairFor'>;
  readonly debug: DebugPoints;
  readonly retries: StoreRetries;
  readonly uncharged: UnchargedTries;
  readonly trouble: TransactionTrouble;
  /** Called once, when its connection is free again. */
  readonly onEnd: () => void;
}

/**
 * The transaction of one execution. It holds no lock on its job while the handler works, so that nobody waits for a handler: the row
 * is taken by the last statement, which records the outcome if the claim still stands, and the COMMIT follows at once.
 */
export class HandlerTransaction {
  #over = false;

  constructor(private readonly parts: HandlerTransactionParts) {}

  /** What the handler works with. */
  get begun(): Pick<AppTransaction, 'handle' | 'manager' | 'isStrict'> {
    return this.parts.transaction;
  }

  /** Never rejects. `reason`: what a handler that goes on gets from its manager. */
  async rollBack(reason?: Error): Promise<void> {
    await this.parts.transaction.end(reason);
    this.#ended();
  }

  /** Whatever it is doing, also a commit, which stays in doubt. Never rejects. */
  async abandon(reason: Error): Promise<void> {
    await this.parts.transaction.abandon(reason);
    this.#ended();
  }

  #ended(): void {
    if (this.#over) return;
    this.#over = true;
    this.parts.onEnd();
  }

  /**
   * Records the outcome and commits. `lost`: the claim no longer stood, and all is rolled back. `settlementOf` is asked when all that
   * the handler sent is answered: from then on only the database decides.
   *
   * @throws what kept it from being committed, once it is certain that it is rolled back.
   * @throws NodeStopping when that cannot be learned any more.
   */
  async complete(settlementOf: () => SettlementWithin): Promise<Completed> {
    const { job, uncharged } = this.parts;
    let fault: { readonly error: unknown } | undefined;
    try {
      const completed = await this.#commit(settlementOf, (error) => (fault = { error }));
      uncharged.forget(job.id);
      if (completed === 'recorded') this.parts.trouble.worked('commit');
      return completed;
    } catch (error) {
      if (
        fault?.error === error &&
        this.#faultIn(error) !== 'out_of_resources' &&
        (await this.#excuses(error, EXCUSED))
      )
        return { excused: error };
      uncharged.forget(job.id);
      throw this.#named(error);
    }
  }

  /**
   * Commits with another last statement than an outcome: the record of a step. False: `last` said no, or nobody knows whether it is committed.
   *
   * @throws what kept it from being committed, once it is certain that it is rolled back.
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
      throw this.#named(error);
    }
  }

  /**
   * After the rollback: whether what the handler threw is a fault that the store repairs, and not too often yet. The handler
   * can meet such a fault when it enqueues a child.
   */
  async excuses(error: unknown): Promise<boolean> {
    const { uncharged, job } = this.parts;
    // The transaction was writable when it began. So either the handler has made it READ ONLY, which no waiting fixes, or has written
    // through another connection, which may still lead to an old primary. A few more tries cover the second case.
    if (this.#faultIn(error) === 'read_only') return uncharged.take(job.id);
    return this.#excuses(error, []);
  }

  /**
   * After the rollback: says how the server is to blame for the error of the handler or the commit, if it is. The error cannot show that the
   * server went away, because handlers wrap errors, and a handler can also break its own connection.
   */
  async serverFault(error: unknown): Promise<string | undefined> {
    const { source, trouble } = this.parts;
    if (this.#faultIn(error) === 'out_of_resources') {
      trouble.failed('commit', error);
      return 'the database lacks resources for its transaction';
    }
    return (await source.hasLostServer?.()) ? 'the database went away during its transaction' : undefined;
  }

  /**
   * After the rollback of a step: whether Ratchet's own statements or the connection caused the error, so that the step is not charged.
   *
   * @param hasReturned - the function of the step has returned, so the error comes from the record or the commit.
   */
  async excusesStep(error: unknown, hasReturned: boolean): Promise<boolean> {
    const { code } = describeError(error);
    const fault = this.#faultIn(error);
    const repair = this.parts.store.repairFor?.(error);
    await repair?.run('minimal').catch(() => undefined);
    if (repair || code === 'ENQUEUE_CONFLICT' || fault === 'read_only') return true;
    return (
      hasReturned &&
      (EXCUSED.includes(faultKindOf(error)) || fault === 'conflict' || code === 'TRANSACTION_CUT_OFF')
    );
  }

  /** `onFault` is told what our own last statement met. */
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
    return end === 'committed' ? 'recorded' : this.#fate(settlement, end.inDoubt);
  }

  async #excuses(error: unknown, kinds: readonly StoreFaultKind[]): Promise<boolean> {
    const { store, uncharged, job } = this.parts;
    const repair = store.repairFor?.(error);
    if (!(repair || kinds.includes(faultKindOf(error))) || !uncharged.take(job.id)) return false;
    // The repair comes after the rollback, because it may wait for a lock that this transaction has held.
    await repair?.run('minimal').catch(() => undefined);
    return true;
  }

  #faultIn(error: unknown): TransactionFault | undefined {
    return this.parts.store.transactions?.faultIn?.(error);
  }

  /** The commit was not answered. The row's lock tells when it is over, and the rows tell how. */
  async #fate({ id, claimSeq, drop }: Settlement, cause: unknown): Promise<'recorded' | 'lost'> {
    const { retries, source, owner } = this.parts;
    const claim = { id, claimSeq, ...(drop ? { drop } : {}) };
    const fate = await retries.until('commit of a handler', () => source.fateOf(claim), `${id}/${claimSeq}`);
    if (fate === 'standing') throw new TransactionCutOffError(owner, { cause });
    return fate;
  }

  #named(error: unknown): unknown {
    const { owner } = this.parts;
    if (describeError(error).code === 'TRANSACTION_NOT_ACTIVE')
      return new TransactionEndedByHandlerError(owner, 'a COMMIT or ROLLBACK of its own');
    if (faultReasonOf(error) === 'aborted') return new TransactionBrokenError(owner, { cause: error });
    return faultKindOf(error) === 'unknown' ? new TransactionCutOffError(owner, { cause: error }) : error;
  }
}

/** So many times in a row a job is given back for what is not its handler's doing; the next time it counts. */
export const UNCHARGED_TRIES = 3;
/** More are not kept in mind. Jobs that other nodes go on with are never told to have ended. */
const MOST_JOBS = 1_000;

/**
 * Which jobs were given back uncharged, and how often in a row. Counted by each node for itself: it keeps a storm of conflicts
 * from going round for ever, and need not be exact.
 */
export class UnchargedTries {
  readonly #tries = new Map<string, number>();

  /** False: there were enough. */
  take(jobId: string): boolean {
    const tries = (this.#tries.get(jobId) ?? 0) + 1;
    this.#tries.delete(jobId);
    if (tries > UNCHARGED_TRIES) return false;
    this.#tries.set(jobId, tries);
    const [oldest] = this.#tries.keys();
    if (this.#tries.size > MOST_JOBS && oldest !== undefined) this.#tries.delete(oldest);
    return true;
  }

  /** Its outcome is recorded, or counts. */
  forget(jobId: string): void {
    this.#tries.delete(jobId);
  }
}
