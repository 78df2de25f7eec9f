/**
 * Drizzle, on node-postgres or postgres.js. Statements go to the driver inside: Drizzle's logger and errors would show their
 * parameters, which hold payloads.
 */
import type { DrizzleHandle } from '../../../jobs/transaction-types.js';
import { ForeignTransactionError } from '../../../errors/enqueue-errors.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
  withMethods,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { guardedQuery, isPgPool, type PgClient, pgTransaction, surviveLoss } from './pg.js';
import { guardedSql, postgresJs, type Sql, sqlTransaction } from './postgres-js.js';

interface Drizzle extends DrizzleHandle {
  readonly dialect: { escapeParam(index: number): string };
  readonly session: { client: PgClient | Sql };
  transaction(work: (tx: Drizzle) => Promise<void>, config?: object): Promise<unknown>;
}

const isSql = (driver: unknown): driver is Sql => postgresJs.owns(driver);

export const drizzle: Client = {
  name: 'Drizzle database',
  wanted: 'the tx that db.transaction() hands to its callback',
  owns: (handle) => hasMethods(handle, 'transaction') && hasMethods(at(handle, 'dialect'), 'escapeParam'),
  open(tx: Drizzle) {
    if (!hasMethods(tx, 'rollback')) return undefined;
    const { client } = tx.session;
    if (tx.dialect.escapeParam(0) !== '$1' || !(isSql(client) || hasMethods(client, 'query')))
      throw new ForeignTransactionError(
        'database of a Drizzle driver other than node-postgres and postgres.js',
      );
    const inner = isSql(client) ? sqlTransaction(client) : pgTransaction(client);
    return { ...inner, key: tx._, scope: tx._, database: tx.dialect };
  },
};

/**
 * For the module option `handlerTransactions`: `ctx.transaction` is the `tx` of `db.transaction()`.
 *
 * @throws InvalidOptionError
 */
export function fromDrizzle(
  db: DrizzleHandle,
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  const pool = at(db, 'session', 'client');
  const isRoot = drizzle.owns(db) && !hasMethods(db, 'rollback') && (isPgPool(pool) || isSql(pool));
  requireRoot('fromDrizzle', isRoot, 'what drizzle() returned, on a Pool of pg or on postgres.js');
  return {
    poolSize: poolSizeOf(options, at(pool, 'options', 'max')),
    run: (work, isolationLevel) =>
      (db as Drizzle).transaction(work, isolationLevel ? { isolationLevel } : undefined),
    guard(tx: Drizzle, requireOpen) {
      const { client } = tx.session;
      // The session is this transaction's own, and all its builders send through it.
      tx.session.client = isSql(client) ? guardedSql(client, requireOpen) : guardedPg(client, requireOpen);
      return tx;
    },
  };
}

/** Drizzle's own end of the transaction comes the same way as the handler's statements. */
function guardedPg(client: PgClient, requireOpen: (statement: unknown) => void): PgClient {
  surviveLoss(client);
  let isReleased = false;
  return withMethods(client, {
    query: guardedQuery(client, (text) => {
      if (isReleased || (text !== 'commit' && text !== 'rollback')) requireOpen(text);
    }),
    release(destroy?: boolean) {
      isReleased = true;
      client.release(destroy);
    },
  });
}
