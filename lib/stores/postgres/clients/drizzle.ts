/**
 * The adapter for Drizzle on node-postgres or postgres.js, used by `any-client.ts`. Ratchet sends its statements
 * directly to the underlying driver, because Drizzle's logger and errors would show the parameters, which contain job
 * payloads.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import type { DrizzleHandle } from '../../../jobs/definition/transaction-types.js';
import { requireMember } from '../../../errors/private-member.js';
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
import { guardedQuery, isPgPool, type PgClient, pgTransaction, ignoreConnectionErrors } from './pg.js';
import { guardedSql, postgresJs, type Sql, sqlTransaction } from './postgres-js.js';

interface Drizzle extends DrizzleHandle {
  readonly dialect: { escapeParam(index: number): string };
  readonly session: { client: PgClient | Sql };
  transaction(work: (tx: Drizzle) => Promise<void>, config?: object): Promise<unknown>;
}

const isSql = (driver: unknown): driver is Sql => postgresJs.owns(driver);

export const drizzle: Client = {
  name: 'Drizzle database',
  transactionHint: 'the tx that db.transaction() hands to its callback',
  owns: (handle) => hasMethods(handle, 'transaction') && hasMethods(at(handle, 'dialect'), 'escapeParam'),
  open(tx: Drizzle) {
    if (!hasMethods(tx, 'rollback')) return undefined;
    requireMember('Drizzle', 'tx.session', tx.session);
    const { client } = tx.session;
    if (tx.dialect.escapeParam(0) !== '$1' || !(isSql(client) || hasMethods(client, 'query')))
      throw ratchetError(
        'FOREIGN_TRANSACTION',
        'database of a Drizzle driver other than node-postgres and postgres.js',
      );
    // Without a scope, a late enqueue would join the connection's next transaction.
    requireMember('Drizzle', 'tx._', tx._);
    const inner = isSql(client) ? sqlTransaction(client) : pgTransaction(client);
    return { ...inner, key: tx._, scope: tx._, database: tx.dialect };
  },
};

/**
 * Creates the module option `handlerTransactions` for Drizzle. `ctx.transaction` is then the `tx` of
 * `db.transaction()`.
 *
 * @throws `INVALID_OPTION` if `db` is not a Drizzle database on a `Pool` of pg or on postgres.js, or if an option is
 * invalid.
 */
export function fromDrizzle(
  db: DrizzleHandle,
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  const pool = at(db, 'session', 'client');
  const isRoot = drizzle.owns(db) && !hasMethods(db, 'rollback') && (isPgPool(pool) || isSql(pool));
  requireRoot('fromDrizzle', isRoot, 'a database that drizzle() created on a Pool of pg or on postgres.js');
  return {
    poolSize: poolSizeOf(options, at(pool, 'options', 'max')),
    run: (work, isolationLevel) =>
      (db as Drizzle).transaction(work, isolationLevel ? { isolationLevel } : undefined),
    callbacks: {
      object: db,
      name: 'transaction',
      owns: (_, receiver) => at(receiver, 'session') === at(db, 'session'),
    },
    guard(tx: Drizzle, requireOpen) {
      const { client } = tx.session;
      // All query builders of this transaction use the session's client, so wrapping that client stops all of them once
      // the transaction has ended. No other transaction uses this session.
      tx.session.client = isSql(client) ? guardedSql(client, requireOpen) : guardedPg(client, requireOpen);
      return tx;
    },
  };
}

/**
 * Wraps a pg client so that it rejects statements once `requireOpen` throws. Drizzle sends its own `commit` and
 * `rollback` through the same client, so these two are allowed until the client is released.
 */
function guardedPg(client: PgClient, requireOpen: (statement: unknown) => void): PgClient {
  ignoreConnectionErrors(client);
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
