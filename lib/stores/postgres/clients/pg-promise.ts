/** pg-promise: the `t` of `db.tx()`. Its database object and its tasks have the same methods, but are in no transaction. */
import { TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import type { Client, ClientRows } from './client.js';
import { hasMethods } from '../../../support/input/shapes.js';
import { pg } from './pg.js';

interface PgPromiseHandle {
  /** A task or transaction has this context. `finish` is the time at which it ended. */
  readonly ctx?: { readonly inTransaction?: boolean; readonly finish?: unknown };
  /** The result of `db.connect()` has this client of pg, on which the app may have sent BEGIN. */
  readonly client?: unknown;
  query(statement: { text: string; values: unknown[] }): Promise<ClientRows>;
}

export const pgPromise: Client = {
  name: 'pg-promise database or task',
  wanted: 'the t that db.tx(async (t) => …) hands to its callback',
  owns: (handle) => hasMethods(handle, 'query', 'oneOrNone', 'txIf'),
  open(handle: PgPromiseHandle) {
    const { ctx, client } = handle;
    if (!ctx?.inTransaction) return pg.owns(client) ? pg.open(client) : undefined;
    return {
      key: ctx,
      database: ctx,
      async query(text, values) {
        // A kept handle of a nested transaction would send into the outer one.
        if (ctx.finish) throw TransactionNotActiveError.ended();
        // In this form the server binds the values, and pg-promise does not format the text.
        return handle.query({ text, values });
      },
    };
  },
};
