/**
 * The adapter for Knex, used by `any-client.ts` and `mikro-orm.ts`. Ratchet sends its statements directly to the
 * transaction's connection, because `raw()` would rewrite the SQL, and `postProcessResponse` would change the results.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import type { KnexHandle } from '../../../jobs/definition/transaction-types.js';
import { requireMember } from '../../../errors/private-member.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { continuationOf, watchRollbacks } from './knex-ends.js';
import { type PgClient, queryOn, whenEnded } from './pg.js';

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
  transactionHint: 'the trx of knex.transaction()',
  owns: (handle) => hasMethods(handle, 'queryBuilder', 'raw', 'transaction'),
  continuationOf,
  open({ isTransaction, isCompleted, client }: Knex) {
    if (!isTransaction) return undefined;
    if (client.dialect !== 'postgresql')
      throw ratchetError('FOREIGN_TRANSACTION', `${client.dialect} database`);
    requireMember('Knex', 'trx.client.acquireConnection', hasMethods(client, 'acquireConnection'));
    requireMember('Knex', 'trx.client.config', client.config);
    let connection: PgClient | undefined;
    return {
      key: client,
      database: client.config,
      async query(text, parameters, firstInsert) {
        // The client of a transaction always returns the same connection, and that connection needs no release.
        connection ??= await client.acquireConnection();
        if (isCompleted()) throw endedTransactionError();
        return queryOn(connection, text, parameters, firstInsert);
      },
      onEnd: (listener) => whenEnded(connection, listener),
      discardOnRelease() {
        // Mark the connection as broken in the same way as Knex does, so that Knex's pool replaces it.
        if (connection) Object.assign(connection, { __knex__disposed: 'the server is read-only' });
        return connection !== undefined;
      },
    };
  },
};

/**
 * Creates the module option `handlerTransactions` for Knex. `ctx.transaction` is then a `Knex.Transaction`.
 *
 * After `rollback()` without an error, later calls in that transaction are rejected. Without this function, Ratchet notices
 * such a rollback only if the module option `transaction` has returned an object of Knex before it.
 *
 * @throws `INVALID_OPTION` if `db` is not an instance that `knex()` returned, or if an option is invalid.
 */
export function fromKnex(
  db: KnexHandle,
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  requireRoot('fromKnex', knex.owns(db) && !db.isTransaction, 'the instance that knex() returned');
  watchRollbacks(db as Knex);
  return {
    poolSize: poolSizeOf(options, at(db, 'client', 'pool', 'max')),
    run: (work, isolationLevel) => (db as Knex).transaction(work, { isolationLevel }),
    callbacks: {
      object: db,
      name: 'transaction',
      owns: (trx) => at(trx, 'client', 'config') === at(db, 'client', 'config'),
      isOpen: (trx: Knex) => !trx.isCompleted(),
      mayEndByHand: true,
    },
  };
}
