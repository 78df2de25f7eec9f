/**
 * The adapter for pg-promise, used by `any-client.ts`. The app passes the `t` of `db.tx()`. The database object and
 * plain tasks have the same methods as `t`, but are not inside a transaction.
 */
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import type { Client, ClientRows } from './client.js';
import { hasMethods } from '../../../support/input/shapes.js';
import { pg } from './pg.js';

interface PgPromiseHandle {
  /** Only tasks and transactions have this context. `finish` is the time at which the task or transaction ended. */
  readonly ctx?: { readonly inTransaction?: boolean; readonly txLevel?: number; readonly finish?: unknown };
  /**
   * The underlying pg client, which only the result of `db.connect()` has. The app may have sent BEGIN on this client.
   */
  readonly client?: unknown;
  query(statement: { text: string; values: unknown[] }): Promise<ClientRows>;
}

export const pgPromise: Client = {
  name: 'pg-promise database or task',
  transactionHint: 'the t that db.tx(async (t) => …) hands to its callback',
  owns: (handle) => hasMethods(handle, 'query', 'oneOrNone', 'txIf'),
  open(handle: PgPromiseHandle) {
    const { ctx, client } = handle;
    if (!ctx?.inTransaction) return pg.owns(client) ? pg.open(client) : undefined;
    return {
      key: ctx,
      database: ctx,
      // A nested transaction gets its `finish` only after the reply to its rollback.
      needsSeparateMark: ctx.txLevel !== 0,
      async query(text, values) {
        // After a nested transaction has ended, its handle would send statements into the outer transaction.
        if (ctx.finish) throw endedTransactionError();
        // With `{ text, values }`, the server binds the values, and pg-promise does not format the SQL.
        return handle.query({ text, values });
      },
    };
  },
};
