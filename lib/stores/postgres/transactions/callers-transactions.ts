/**
 * The `Transactions` part of the PostgreSQL store, created by `postgres-store.ts`. It joins a transaction of the app,
 * which is passed to a call, found through the module option `transaction`, or that of a surrounding callback. It also
 * chooses the database client that starts the transactions of transactional handlers.
 *
 * `ClientCalls` serves all clients except TypeORM. TypeORM has its own code path, which needs fewer statements: its notifications
 * let many calls share one mark, and let the commit wait for unfinished calls.
 */
import type { ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../../../errors/catalogue.js';
import { notATransactionError } from '../../../errors/inactive-transaction.js';
import { clientOf } from '../clients/any-client.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { TransactionCallback } from '../../../jobs/transaction-callback.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { HandlerTransactionSource } from '../clients/client.js';
import { callbacksOf, runnerOf } from '../clients/typeorm.js';
import type { InsertFirst } from '../insert/insert-one.js';
import { faultIn } from '../connections/client-statements.js';
import type { DatabaseLink } from '../database.js';
import { DataSourceTransactions } from './data-source-transactions.js';
import { LentTransactions } from './lent-transactions.js';
import { AfterCommit } from './after-commit.js';
import { ClientCalls } from './client-calls.js';
import { CommitWatch } from './commit-watch.js';
import { FollowedCallbacks } from './followed-callbacks.js';
import { enterCallingStep, watchRunners } from './handlers-runners.js';
import { Enlistment } from './enlistment.js';
import type { AppTransactions, JoinedCall, Transactions } from '../../../store/transactions/transactions.js';
import { type JoinedTransaction, JoinedTransactions } from './joined-transactions.js';
import { openHandlerTransactions, sqlAppTransactions } from './sql-app-transactions.js';
import type { TransactionStatements } from './transaction-statements.js';

const READ_ONLY_MESSAGE =
  'STORE_FAULT: The transaction is read-only (25006), so the call has saved nothing. Make the call in a ' +
  'transaction that can write, or pass transaction: false.';

export class CallersTransactions implements Transactions<StoreTransaction> {
  readonly watch: CommitWatch;
  readonly forHandlers: AppTransactions<StoreTransaction> | undefined;
  readonly faultIn = faultIn;
  readonly #clients: ClientCalls;
  readonly #callbacks: FollowedCallbacks;
  /** The next four fields are only used for TypeORM transactions. */
  readonly #stopWatchingRunners: (() => void) | undefined;
  readonly #enlistment: Enlistment;
  readonly #joined: JoinedTransactions;
  readonly #afterCommit: AfterCommit;

  /** @param handlerTransactions - The value of the module option with the same name. */
  constructor(
    store: TransactionStatements,
    engineLogger: EngineLogger,
    link: Partial<Pick<DatabaseLink, 'client' | 'dataSource'>> = {},
    handlerTransactions?: unknown,
    modules?: ModulesContainer,
  ) {
    const { dataSource, client } = link;
    const source = handlerTransactions as HandlerTransactionSource | undefined;
    const logger = engineLogger.named('RatchetTransaction');
    this.watch = new CommitWatch(store, logger.named('RatchetIntake'));
    const transactionSource =
      source && client
        ? new LentTransactions({ source, store, outsideClient: client, onEnd: this.watch.checkNow, logger })
        : dataSource && new DataSourceTransactions(dataSource, logger);
    this.forHandlers = transactionSource && sqlAppTransactions(store, transactionSource);
    const insertFirst: InsertFirst = (request) => store.insertFirst(request);
    this.#clients = new ClientCalls(store, this.watch, logger);
    this.#joined = new JoinedTransactions((transaction) => store.enlist(transaction), insertFirst);
    this.#afterCommit = new AfterCommit(this.#joined);
    this.#enlistment = new Enlistment({
      dataSource,
      reaches: (transaction) => store.reachedBy(transaction),
      join: (runner, job) => this.#joined.of(runner, this.#afterCommit.watch(runner), job),
    });
    this.#stopWatchingRunners = dataSource && watchRunners(dataSource);
    const methods = [dataSource && callbacksOf(dataSource), source?.callbacks, source?.hooks];
    this.#callbacks = new FollowedCallbacks(
      methods.filter((method) => method !== undefined),
      modules,
    );
  }

  surroundingCallback(): TransactionCallback | undefined {
    return this.#callbacks.current();
  }

  isOpen(handle: unknown): boolean {
    return Boolean(clientOf(handle)?.open(handle) ?? this.#enlistment.isInside(handle));
  }

  continuationOf(handle: unknown): unknown {
    const client = clientOf(handle);
    return client?.continuationOf ? client.continuationOf(handle) : handle;
  }

  /**
   * Joins the transaction that `handle` is in at the moment of the call. This method must stay synchronous, because
   * after an `await` the handle could be in another transaction.
   *
   * @throws `TRANSACTION_NOT_ACTIVE`, `TRANSACTION_RELEASED`, `FOREIGN_TRANSACTION`
   */
  join(handle: unknown, job?: NewJob): JoinedCall<StoreTransaction> {
    const client = clientOf(handle);
    const callback = TransactionCallback.of(handle);
    const refuseReadOnly = (): never => {
      if (callback) callback.isReadOnly = true;
      throw new StoreError('unavailable', READ_ONLY_MESSAGE, '25006');
    };
    if (!client) {
      const joined = this.#enlistment.find(handle, isRunnerOfHandler(handle) ? undefined : job);
      // A step may use the transaction only through this call. The step itself awaits the result.
      enterCallingStep(joined.runner)?.catch(() => undefined);
      return this.#joinTypeOrm(joined, refuseReadOnly, job);
    }
    const opened = client.open(handle);
    if (!opened) throw notATransactionError(client.name, client.transactionHint);
    // With these clients, the handle does not show whether it belongs to a handler's transaction.
    return this.#clients.join(
      client,
      handle,
      opened,
      refuseReadOnly,
      openHandlerTransactions.size > 0 ? undefined : job,
    );
  }

  setUpError(owners: readonly string[]): Error {
    return ratchetError('TRANSACTIONAL_NEEDS_DATA_SOURCE', owners);
  }

  /** Removes Ratchet's listeners from the app's database clients. */
  close(): Promise<void> {
    this.stopFollowing();
    this.#afterCommit.close();
    return this.watch.close();
  }

  /** Restores the methods of the app's database clients. Safe to call twice. */
  stopFollowing(): void {
    this.#callbacks.stop();
    this.#stopWatchingRunners?.();
  }

  #joinTypeOrm(
    joined: JoinedTransaction,
    refuseReadOnly: () => never,
    job: NewJob | undefined,
  ): JoinedCall<StoreTransaction> {
    return {
      transaction: joined,
      end: joined.end,
      serially: (work) => this.#joined.serially(joined, work),
      requireOpen: async () => {
        const { isMadeReadOnly } = await joined.requireOpen();
        await this.#enlistment.requireSameDatabase(joined);
        if (isMadeReadOnly) refuseReadOnly();
      },
      inserted: () => joined.resultFor(job),
      afterCommit: (listener) =>
        this.#afterCommit.listen(
          joined.runner,
          () => {
            if (!joined.isUndone) listener();
          },
          joined.mark,
        ),
      doubt: () => this.#joined.forget(joined),
    };
  }
}

function isRunnerOfHandler(handle: unknown): boolean {
  const runner = runnerOf(handle);
  for (const open of openHandlerTransactions) if (runnerOf(open.handle) === runner) return true;
  return false;
}
