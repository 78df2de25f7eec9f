/**
 * The adapter for Sequelize 6, used by `any-client.ts`. Ratchet sends its statements directly to the transaction's
 * connection, because `sequelize.query()` would rewrite the `$` in the SQL, and its log would show job payloads.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import { requireMember } from '../../../errors/private-member.js';
import type { SequelizeInstance } from '../../../jobs/definition/transaction-types.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type FireHooks,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  logFailedHook,
  poolSizeOf,
  requireRoot,
  withMethods,
} from './client.js';
import { guardedQuery, type PgClient, queryOn, whenEnded } from './pg.js';

interface Sequelize extends SequelizeInstance {
  transaction(options: object, work: (transaction: Transaction) => Promise<void>): Promise<unknown>;
}

interface Transaction {
  readonly sequelize: Sequelize;
  /** Each transaction and each savepoint has an object of its own here. */
  readonly options: object;
  readonly connection: PgClient;
  /** Only a savepoint has a parent. */
  readonly parent?: Transaction | null;
  /** Sequelize sets this field before it sends the COMMIT or ROLLBACK. */
  readonly finished?: 'commit' | 'rollback';
  /** Also fires the `afterCommit` hooks. */
  commit(): unknown;
  /** `commit` calls this method between a successful COMMIT and the hooks. */
  cleanup(): void;
}

interface Namespace {
  get(key: 'transaction'): Transaction | null | undefined;
  set(key: 'transaction', value: null): void;
}

const isInstance = (handle: unknown): handle is Sequelize =>
  hasMethods(handle, 'getDialect', 'getQueryInterface', 'transaction');

/** Sequelize 7 hides a transaction's connection in a private field, so `guarded` could not stop late statements. */
function requireVersion6(database: unknown): void {
  if (!hasMethods(database, 'startUnmanagedTransaction')) return;
  throw ratchetError(
    'UNSUPPORTED_LIBRARY',
    'Ratchet does not support Sequelize 7 (@sequelize/core). Use Sequelize 6 (sequelize), or pass no transaction of Sequelize.',
  );
}

/** Sequelize does not mark a savepoint as finished when the transaction around the savepoint ends. */
const hasEnded = ({ finished, parent }: Transaction): boolean =>
  finished !== undefined || (parent ? hasEnded(parent) : false);

function continuationOf(transaction: Transaction): Transaction | undefined {
  if (!hasEnded(transaction) || transaction.finished === 'rollback') return transaction;
  return transaction.parent ? continuationOf(transaction.parent) : undefined;
}

export const sequelize: Client = {
  name: 'Sequelize instance',
  transactionHint: 'the transaction of sequelize.transaction()',
  owns: (handle) =>
    isInstance(handle) || (hasMethods(handle, 'afterCommit') && isInstance(at(handle, 'sequelize'))),
  continuationOf,
  open(transaction: Transaction | Sequelize) {
    requireVersion6(isInstance(transaction) ? transaction : transaction.sequelize);
    if (isInstance(transaction)) return undefined;
    const { connection, options, sequelize: database } = transaction;
    if (database.getDialect() !== 'postgres')
      throw ratchetError('FOREIGN_TRANSACTION', `${database.getDialect()} database`);
    requireMember('Sequelize', 'transaction.connection', hasMethods(connection, 'query'));
    requireMember('Sequelize', 'transaction.options', options);
    // `finished` cannot be checked, because an open transaction does not have that field. `parent` can be undefined, so its
    // check needs the operator `in`, which finds no field behind a Proxy that only forwards reads.
    if (Reflect.has(transaction, 'connection'))
      requireMember('Sequelize', 'transaction.parent', Reflect.has(transaction, 'parent'));
    return {
      key: options,
      database,
      async query(text, parameters, firstInsert) {
        // The connection of an ended transaction is back in the pool, and may be in another transaction.
        if (hasEnded(transaction)) throw endedTransactionError();
        return queryOn(connection, text, parameters, firstInsert);
      },
      onEnd: (listener) => whenEnded(connection, listener),
      discardOnRelease() {
        // Mark the connection as broken in the same way as Sequelize does, so that Sequelize's pool replaces it.
        Object.assign(connection, { _invalid: true });
        return true;
      },
    };
  },
};

/**
 * Creates the module option `handlerTransactions` for Sequelize. `ctx.transaction` is then a Sequelize `Transaction`.
 *
 * An enqueue takes a managed or an unmanaged transaction, or a savepoint. Ratchet's statements bypass Sequelize's `logging`
 * and query hooks, so your log shows no payloads.
 *
 * @throws `INVALID_OPTION` if `db` is not an instance of Sequelize with the dialect `postgres`, or if an option is
 * invalid.
 * @throws an error with the code `UNSUPPORTED_LIBRARY` for Sequelize 7.
 */
export function fromSequelize(
  db: SequelizeInstance,
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  requireVersion6(db);
  const isRoot = isInstance(db) && db.getDialect() === 'postgres';
  requireRoot('fromSequelize', isRoot, 'an instance of Sequelize with the dialect "postgres"');
  return {
    poolSize: poolSizeOf(options, at(db, 'connectionManager', 'config', 'pool', 'max')),
    run: (work, isolation) => runManaged(db as Sequelize, work, isolation),
    callbacks: {
      object: db,
      name: 'transaction',
      owns: (transaction) => at(transaction, 'sequelize') === db && !at(transaction, 'parent'),
      isOpen: (transaction: Transaction) => !hasEnded(transaction),
      isOnReplica: (transaction) =>
        Boolean(at(transaction, 'options', 'readOnly') && at(db, 'options', 'replication')),
    },
    guard: guarded,
    bindHooks,
  };
}

function bindHooks(transaction: Transaction, fire: FireHooks): void {
  const [commit, cleanup] = [transaction.commit.bind(transaction), transaction.cleanup.bind(transaction)];
  const namespace = Reflect.get(transaction.sequelize.constructor, '_cls') as Namespace | undefined;
  transaction.commit = () => {
    // Sequelize removes an ended transaction from the namespace of `useCLS`, but does not recognize the handler's wrapper.
    transaction.cleanup = () => {
      if (namespace?.get('transaction')?.options === transaction.options) namespace.set('transaction', null);
      cleanup();
    };
    return fire(commit);
  };
}

async function runManaged(
  db: Sequelize,
  work: (transaction: unknown) => Promise<void>,
  isolation: string | undefined,
): Promise<void> {
  const commit = { isDone: false };
  try {
    // An `isolationLevel` of `undefined` would override the default in the options of the instance.
    await db.transaction(
      isolation ? { isolationLevel: isolation.toUpperCase() } : {},
      async (transaction) => {
        await work(transaction);
        whenEnded(transaction.connection, (_, isCommitted) => (commit.isDone = isCommitted));
      },
    );
  } catch (error) {
    // Sequelize also rejects when an `afterCommit` hook throws. The committed work must not be repeated then.
    if (!commit.isDone) throw error;
    logFailedHook('afterCommit', error);
  }
}

/** Wraps a transaction so that a handler can neither end it, nor send statements once `requireOpen` throws. */
function guarded(transaction: Transaction, requireOpen: (statement: unknown) => void): Transaction {
  const { connection } = transaction;
  const refuse = (call: string) => () =>
    Promise.reject(ratchetError('TRANSACTION_ENDED_BY_HANDLER', 'ctx.transaction', call));
  return withMethods(transaction, {
    // A savepoint takes the connection from its parent, so this wrapper also stops the statements of savepoints.
    connection: withMethods(connection, { query: guardedQuery(connection, requireOpen) }),
    commit: refuse('commit()'),
    rollback: refuse('rollback()'),
  });
}
