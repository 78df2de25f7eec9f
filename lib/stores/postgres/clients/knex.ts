/** Knex: a transaction. Statements go to its connection: `raw()` rewrites their text, and `postProcessResponse` their answers. */
import type { KnexHandle } from '../../../jobs/transaction-types.js';
import { ForeignTransactionError, TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { type PgClient, whenIdle } from './pg.js';

interface Knex extends KnexHandle {
  readonly client: {
    readonly dialect: string;
    readonly config: object;
    acquireConnection(): Promise<PgClient>;
  };
  readonly isCompleted: () => boolean;
  transaction(work: (trx: unknown) => Promise<void>, config: object): Promise<unknown>;
}

export const knex: Client = {
  name: 'Knex instance',
  wanted: 'the trx of knex.transaction()',
  owns: (handle) => hasMethods(handle, 'queryBuilder', 'raw', 'transaction'),
  open({ isTransaction, isCompleted, client }: Knex) {
    if (!isTransaction) return undefined;
    if (client.dialect !== 'postgresql') throw new ForeignTransactionError(`${client.dialect} database`);
    let connection: PgClient | undefined;
    return {
      key: client,
      database: client.config,
      async query(text, parameters) {
        // That of a transaction always gives the same one, and wants no release.
        connection ??= await client.acquireConnection();
        if (isCompleted()) throw TransactionNotActiveError.ended();
        return (await connection.query(text, parameters)).rows;
      },
      onEnd: (tell) => whenIdle(connection, tell),
      discardOnRelease() {
        // Knex sets this itself when a connection fails, and its pool then replaces the connection.
        if (connection) Object.assign(connection, { __knex__disposed: 'the server is read-only' });
        return connection !== undefined;
      },
    };
  },
};

/**
 * For the module option `handlerTransactions`: `ctx.transaction` is a `Knex.Transaction`.
 *
 * @throws InvalidOptionError
 */
export function fromKnex(
  db: KnexHandle,
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  requireRoot('fromKnex', knex.owns(db) && !db.isTransaction, 'what knex() returned');
  return {
    poolSize: poolSizeOf(options, at(db, 'client', 'pool', 'max')),
    run: (work, isolationLevel) => (db as Knex).transaction(work, { isolationLevel }),
  };
}
