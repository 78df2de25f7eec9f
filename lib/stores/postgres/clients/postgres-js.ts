/**
 * The adapter for postgres.js, used by `any-client.ts` and `drizzle.ts`. The app passes the `sql` that `sql.begin()`
 * gives to its callback.
 */
import { type Client, type ClientRows, type ClientTransaction, withMethods } from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

export interface Sql {
  unsafe(text: string, ...rest: unknown[]): PromiseLike<ClientRows>;
  savepoint(work: (inner: Sql) => unknown): unknown;
  typed(value: string | null, type: number): unknown;
}

/** PostgreSQL's id for the type `text`. */
const TEXT_TYPE = 25;

export const postgresJs: Client = {
  name: 'postgres.js client',
  transactionHint: 'the sql that sql.begin() hands to its callback',
  owns: (handle) => hasMethods(handle, 'unsafe'),
  open: (sql: Sql) => (hasMethods(sql, 'savepoint') ? sqlTransaction(sql) : undefined),
};

export function sqlTransaction(sql: Sql): ClientTransaction {
  // oxlint-disable-next-line typescript/unbound-method -- a closure of this transaction, never called
  const key = sql.savepoint;
  const isVersion3 = !hasMethods(sql, 'rollback', 'json', 'typed');
  return {
    key,
    scope: key,
    // The function `json` is a closure of the client, which all of its transactions share.
    database: isVersion3 ? key : (at(sql, 'json') as object),
    needsSeparateMark: isVersion3,
    // In postgres.js 3, a statement that is queued after the end of the transaction may never settle.
    dropsLateStatements: true,
    async query(text, parameters) {
      // Without the types, postgres.js would ask the server for them, which takes another round trip.
      const values = isVersion3 ? parameters : parameters.map((value) => sql.typed(value, TEXT_TYPE));
      // A statement of postgres.js starts when its `then` is called, which `await` does only in a later microtask. A
      // statement that the app starts in the meantime, such as a rollback to a savepoint, would overtake this
      // statement.
      return sql.unsafe(text, values).then((rows) => [...rows], rethrowWithoutValues);
    },
    // This timeout ends the session between two statements. If a running statement were cut off instead, postgres.js 3
    // would keep the error and later throw it as an uncaught exception.
    discardNow: async () => sql.unsafe('set local idle_in_transaction_session_timeout = 1'),
  };
}

/** postgres.js keeps the error of a failed statement, and `sql.begin()` later rejects with that same object. */
function rethrowWithoutValues(error: Error): never {
  for (const key of ['parameters', 'args', 'detail', 'where']) Reflect.deleteProperty(error, key);
  throw error;
}

/**
 * Wraps the two methods of `sql` that Drizzle calls. Each wrapper first calls `requireOpen`, which throws if the
 * transaction has ended.
 */
export function guardedSql(sql: Sql, requireOpen: (statement: unknown) => void): Sql {
  return withMethods(sql, {
    unsafe(text: string, ...rest: unknown[]) {
      requireOpen(text);
      return sql.unsafe(text, ...rest);
    },
    savepoint(work: (inner: Sql) => unknown) {
      requireOpen('savepoint');
      return sql.savepoint((inner) => work(guardedSql(inner, requireOpen)));
    },
  });
}
