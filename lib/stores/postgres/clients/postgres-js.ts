/** postgres.js: what `sql.begin()` hands to its callback. Drizzle may have one inside. */
import { type Client, type ClientRows, type ClientTransaction, withMethods } from './client.js';
import { hasMethods } from '../../../support/input/shapes.js';

export interface Sql {
  unsafe(text: string, ...rest: unknown[]): PromiseLike<ClientRows>;
  savepoint(work: (inner: Sql) => unknown): unknown;
}

export const postgresJs: Client = {
  name: 'sql of postgres.js',
  wanted: 'the sql that sql.begin() hands to its callback',
  owns: (handle) => hasMethods(handle, 'unsafe'),
  open: (sql: Sql) => (hasMethods(sql, 'savepoint') ? sqlTransaction(sql) : undefined),
};

export function sqlTransaction(sql: Sql): ClientTransaction {
  // eslint-disable-next-line @typescript-eslint/unbound-method -- a closure of this transaction, never called
  const key = sql.savepoint;
  return {
    key,
    scope: key,
    database: key,
    // Version 3 does.
    dropsLate: true,
    query: async (text, parameters) => [...(await sql.unsafe(text, parameters))],
    // The session must end between two statements. Version 3 keeps the error of a statement that is cut off, and throws it uncaught later.
    discardNow: async () => sql.unsafe('set local idle_in_transaction_session_timeout = 1'),
  };
}

/** The two methods that Drizzle calls, refused once `requireOpen` throws. */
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
