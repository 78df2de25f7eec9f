/**
 * The adapter for Kysely's callback transactions and controlled transactions, used by `any-client.ts` and
 * `mikro-orm.ts`. Ratchet's statements bypass the app's plugins, because plugins can rename columns and parse strings
 * in the results.
 */
import type { KyselyHandle } from '../../../jobs/definition/transaction-types.js';
import { requireMember } from '../../../errors/private-member.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type ClientRows,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
} from './client.js';
import { hasMethods } from '../../../support/input/shapes.js';

interface Kysely extends KyselyHandle {
  getExecutor(): {
    readonly adapter: object;
    provideConnection(use: (connection: Connection) => Promise<void>): Promise<void>;
  };
  withoutPlugins(): Kysely;
  withPlugin(plugin: object): Kysely;
  executeQuery(compiled: object): Promise<{ rows: ClientRows }>;
  transaction(): TransactionBuilder;
}

interface Connection {
  executeQuery: (compiled: { readonly sql: string }, ...rest: unknown[]) => Promise<unknown>;
}

interface TransactionBuilder {
  setIsolationLevel(level: string): TransactionBuilder;
  execute(work: (trx: unknown) => Promise<void>): Promise<unknown>;
}

export const kysely: Client = {
  name: 'Kysely instance',
  transactionHint: 'the trx that db.transaction().execute() hands to its callback',
  owns: (handle) => hasMethods(handle, 'withoutPlugins', 'executeQuery'),
  open(trx: Kysely) {
    if (!trx.isTransaction) return undefined;
    requireMember('Kysely', 'trx.getExecutor', hasMethods(trx, 'getExecutor'));
    const executor = trx.getExecutor();
    requireMember('Kysely', 'trx.getExecutor().adapter', executor.adapter);
    const plain = trx.withoutPlugins();
    return {
      key: executor,
      scope: executor,
      database: executor.adapter,
      async query(sql, parameters) {
        // This object has the same shape as the query node that `CompiledQuery.raw()` creates.
        const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
        return (await plain.executeQuery({ sql, parameters, query, queryId: { queryId: 'ratchet' } })).rows;
      },
      discardNow: () => executor.provideConnection((connection) => Promise.resolve(failRollback(connection))),
    };
  },
};

/** A Kysely instance shares its adapter with its transactions, and with copies such as `db.withSchema()`. */
function adapterOf(handle: unknown): unknown {
  return hasMethods(handle, 'getExecutor') ? (handle as Kysely).getExecutor().adapter : undefined;
}

/**
 * Makes the next rollback on a connection throw, so that Kysely discards the connection. Kysely hides its pool, but
 * newer versions close a connection whose rollback has failed. The rollback is still sent, so that older versions get a
 * clean connection back. Terminating the session instead would crash the process, because Kysely does not listen for
 * connection errors.
 */
function failRollback(connection: Connection): void {
  const { executeQuery } = connection;
  connection.executeQuery = async (compiled, ...rest) => {
    connection.executeQuery = executeQuery;
    const result = await connection.executeQuery(compiled, ...rest);
    if (compiled.sql === 'rollback') throw new Error('Ratchet is discarding this connection on purpose.');
    return result;
  };
}

/**
 * Creates the module option `handlerTransactions` for Kysely. `ctx.transaction` is then a Kysely `Transaction`. Ratchet
 * cannot read the size of Kysely's pool, so set `poolSize` unless the pool has 10 connections.
 *
 * Add `error` listeners to the pool, or a lost connection ends the process. See docs/postgresql.md#connections.
 *
 * @throws `INVALID_OPTION` if `db` is not a Kysely instance outside a transaction, or if an option is invalid.
 */
export function fromKysely(
  db: KyselyHandle,
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  requireRoot('fromKysely', kysely.owns(db) && !db.isTransaction, 'an instance of Kysely');
  return {
    poolSize: poolSizeOf(options),
    run(work, isolation) {
      const builder = (db as Kysely).transaction();
      return (isolation ? builder.setIsolationLevel(isolation) : builder).execute(work);
    },
    callbacks: {
      object: (db as Kysely).transaction(),
      name: 'execute',
      owns: (trx) => adapterOf(trx) === adapterOf(db),
    },
    guard: (trx: Kysely, requireOpen) =>
      trx.withPlugin({
        transformQuery({ node }: { node: { kind: string } }) {
          requireOpen(node.kind);
          return node;
        },
        transformResult: ({ result }: { result: unknown }) => Promise.resolve(result),
      }),
  };
}
