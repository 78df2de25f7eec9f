/**
 * Implements `Transactions` for the `ClientSession` of the MongoDB driver, which Mongoose and MikroORM use too.
 * `mongo-store.ts` creates this class. A session only works with its own client, so the store needs the app's client.
 */
import type { ClientSession } from 'mongodb';
import { ratchetError } from '../../../errors/catalogue.js';
import type { MikroOrmHandle } from '../../../jobs/definition/transaction-types.js';
import { hasLeftTransaction } from '../../../store/transactions/mikro-orm-ends.js';
import type {
  TransactionContext,
  TransactionFault,
  Transactions,
} from '../../../store/transactions/transactions.js';
import { isPlainObject } from '../../../support/input/reader.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import type { Database, MongoTransaction } from '../database.js';
import { CODE, codeOf, driverErrorOf, isConflict, lacksResources } from '../faults.js';
import { mongooseContextOf, sessionOfHandler, watchSessions } from './calling-session.js';
import { joinedOfHandler } from './handler-transaction.js';
import { MongoHandlerTransactions } from './mongo-handler-transactions.js';
import { JoinedTransaction } from './joined-transaction.js';

const GIVE_CLIENT =
  "Give your app's MongoClient or Mongoose Connection to the store, as in mongoStore({ client, url }).";

export class MongoTransactions implements Transactions<MongoTransaction> {
  readonly forHandlers: MongoHandlerTransactions | undefined;
  readonly context: TransactionContext | undefined;

  /** @param client - The option `client` of `mongoStore`. */
  constructor(
    private readonly database: Database,
    client: unknown,
  ) {
    if (database.context.handlerTransactions !== undefined) {
      const problem = `cannot be combined with mongoStore, whose handlers need no such option. Remove it. ${GIVE_CLIENT}`;
      throw ratchetError('INVALID_OPTION', [{ option: 'handlerTransactions', problem }]);
    }
    this.forHandlers = database.link.isApps ? new MongoHandlerTransactions(database) : undefined;
    this.context = mongooseContextOf(client);
    if (database.link.isApps) watchSessions(database.client);
  }

  /** An unknown object counts as open, so that `join` rejects it. It may be a transaction on another database. */
  isOpen(handle: unknown): boolean {
    if (handle instanceof JoinedTransaction) return handle.isActive;
    if (isSession(handle)) return handle.inTransaction();
    if (isEntityManager(handle))
      return !hasLeftTransaction(handle) && Boolean(handle.getTransactionContext());
    if (typeof handle !== 'object' || handle === null || hasMethods(handle, 'startSession')) return false;
    return !isPlainObject(handle) || Object.keys(handle).length > 0;
  }

  join(handle: unknown): JoinedTransaction {
    if (handle instanceof JoinedTransaction) return this.#requireOwn(handle).join();
    if (isEntityManager(handle)) return this.join(transactionOf(handle));
    if (!isSession(handle) || !handle.inTransaction())
      throw ratchetError(
        'TRANSACTION_NOT_ACTIVE',
        isSession(handle) ? 'session' : 'value',
        isSession(handle) ? 'has no active transaction' : 'is not a MongoDB session',
        'Pass the session that session.withTransaction() or connection.transaction() gives to its callback, or a ' +
          'session after startTransaction(). To work without a transaction, pass transaction: false.',
      );
    const ofHandler = joinedOfHandler(handle);
    if (ofHandler) return this.#requireOwn(ofHandler).join();
    this.#requireOwn({ session: handle });
    return JoinedTransaction.of(handle).join();
  }

  pin(handle: unknown): unknown {
    return this.join(handle);
  }

  openedByHandler(): unknown {
    return sessionOfHandler();
  }

  watchRollback(handle: unknown): () => boolean {
    try {
      const transaction = this.join(handle);
      return () => transaction.wasRolledBack;
    } catch {
      return () => false;
    }
  }

  setUpError(owners: readonly string[]): Error {
    return ratchetError('TRANSACTIONAL_NEEDS_DATA_SOURCE', owners, GIVE_CLIENT);
  }

  faultIn(thrown: unknown): TransactionFault | undefined {
    const error = driverErrorOf(thrown);
    if (codeOf(error) === CODE.noSuchTransaction) return 'aborted';
    if (lacksResources(error)) return 'out_of_resources';
    return isConflict(error) ? 'locked' : undefined;
  }

  /** The wrappers on the app's client stay, because they refer to no store, and other stores on that client share them. */
  close(): Promise<void> {
    return Promise.resolve();
  }

  #requireOwn<Holder extends { readonly session: ClientSession }>(holder: Holder): Holder {
    if (at(holder.session, 'client') === this.database.client) return holder;
    const problem = this.database.link.isApps
      ? 'The session belongs to another MongoClient than the one that mongoStore was given. Start the session from ' +
        "that client or its Mongoose Connection. With Mongoose's transactionAsyncLocalStorage, make the call after the transaction, " +
        'or pass transaction: false.'
      : `mongoStore has only the option url, so it cannot use the sessions of your client. ${GIVE_CLIENT}`;
    throw ratchetError('FOREIGN_TRANSACTION', 'database of another MongoClient', problem);
  }
}

function isEntityManager(value: unknown): value is MikroOrmHandle {
  return hasMethods(value, 'getTransactionContext');
}

function transactionOf(em: MikroOrmHandle): unknown {
  const transaction = em.getTransactionContext();
  if (transaction) return transaction;
  throw ratchetError(
    'TRANSACTION_NOT_ACTIVE',
    'MikroORM EntityManager',
    'has no active transaction',
    'Pass the em that em.transactional() gives to its callback. To work without a transaction, pass transaction: false.',
  );
}

function isSession(value: unknown): value is ClientSession {
  return hasMethods(value, 'inTransaction', 'commitTransaction', 'endSession');
}
