/**
 * The adapter for node-postgres, used by `any-client.ts`. The app passes a client on which it has sent `BEGIN`.
 * Drizzle, Knex, pg-promise, Sequelize and TypeORM have a pg client inside, so their adapters reuse these helpers.
 */
import type { EventEmitter } from 'node:events';
import { ratchetError } from '../../../errors/catalogue.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type ClientRows,
  type ClientTransaction,
  type FirstInsertOptions,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
  withMethods,
} from './client.js';
import { type PgQueries, queryPrepared } from './pg-prepared.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

export interface PgClient extends EventEmitter, PgQueries {
  /**
   * Older versions of pg lack this method. Ratchet then cannot tell here whether a transaction is open, but the
   * database checks that too and writes nothing if none is.
   */
  getTransactionStatus?(): string | null;
  release(destroy?: boolean): void;
}

/** The status that the server reports for a connection that is not in a transaction. */
const IDLE = 'I';
const IN_TRANSACTION = 'T';

export const pg: Client = {
  name: 'pg pool or client',
  transactionHint: 'a client of pool.connect() on which BEGIN was sent',
  owns: (handle) => isPgPool(handle) || hasMethods(handle, 'query', 'escapeIdentifier'),
  open(client: PgClient) {
    return isPgPool(client) || isIdle(client) ? undefined : pgTransaction(client);
  },
};

/** True if the client is certainly outside any transaction. */
export function isIdle(client: PgClient | undefined): boolean {
  return client?.readyForQuery === true && client.getTransactionStatus?.() === IDLE;
}

export function isPgPool(handle: unknown): boolean {
  return hasMethods(handle, 'connect') && typeof at(handle, 'totalCount') === 'number';
}

export function pgTransaction(client: PgClient): ClientTransaction {
  const key = client.connection ?? client;
  return {
    key,
    database: key,
    query: (text, parameters, firstInsert) => queryOn(client, text, parameters, firstInsert),
    onEnd: (listener) => whenEnded(client, listener),
    discardOnRelease: () => discardOnRelease(client),
  };
}

/** Implements `ClientTransaction.query` for a pg client. */
export async function queryOn(
  client: PgClient,
  text: string,
  parameters: readonly unknown[],
  firstInsert?: FirstInsertOptions,
): Promise<ClientRows> {
  if (!firstInsert) return (await client.query(text, parameters)).rows;
  // pg calls `toPostgres` when it sends the statement, which may be after other statements in its queue.
  const isOpen = client.getTransactionStatus ? { toPostgres: () => isInTransaction(client) } : null;
  return queryPrepared(client, text, parameters.with(-1, isOpen), firstInsert);
}

/**
 * Returns whether the statement that the client is sending right now will run inside a transaction, or null if the
 * client cannot tell. The server has reported this with its reply to the previous statement.
 */
export function isInTransaction(client: PgClient): boolean | null {
  if (!client.getTransactionStatus || !client.connection || client.pipeline) return null;
  return client.getTransactionStatus() === IN_TRANSACTION;
}

/**
 * Makes pg's pool close a client when the client is released. Returns `false` if the client does not belong to a pool.
 *
 * The usual way is to pass an error to `release()`, but only the app calls `release()`. So this function uses the fact
 * that the pool also closes a client whose use count has reached `maxUses` (Infinity by default).
 */
export function discardOnRelease(client: object): boolean {
  Object.assign(client, { _poolUseCount: Infinity });
  return hasMethods(client, 'release');
}

/**
 * Implements `ClientTransaction.onEnd` for a pg client. The server answers each statement with a tag. The tag is COMMIT
 * only after a successful commit, and ROLLBACK after a failed transaction and after a rollback to a savepoint.
 * The listener's `isCommitted` is true if the transaction has committed, even if a part of it was rolled back.
 *
 * @param onRollback - Called for each ROLLBACK tag, whether or not the transaction stays open.
 */
export function whenEnded(
  client: PgClient | undefined,
  listener: (isWhole: boolean, isCommitted: boolean) => void,
  onRollback?: () => void,
): () => void {
  const connection = client?.connection;
  // In a pipeline, the replies to later statements may already have passed, so a COMMIT may be that of a later
  // transaction.
  let isWhole = !client?.pipeline;
  const stop = (): void => void connection?.off('commandComplete', onTag).off('readyForQuery', onStatus);
  const end = (isCommitted: boolean): void => {
    stop();
    listener(isWhole, isCommitted);
  };
  const onTag = ({ text }: { text: string }): void => {
    if (text === 'COMMIT') end(true);
    else if (text === 'ROLLBACK' || text === 'PREPARE TRANSACTION') isWhole = false;
    if (text === 'ROLLBACK') onRollback?.();
  };
  const onStatus = ({ status }: { status: string }): void => {
    if (status !== IN_TRANSACTION) isWhole = false;
    if (status === IDLE) end(false);
  };
  connection?.on('commandComplete', onTag).on('readyForQuery', onStatus);
  return stop;
}

const ignore = (): void => undefined;

/**
 * Adds an `error` listener, so that a lost connection does not crash the process. A pool does not listen to clients
 * that are checked out. The statements on a lost connection still fail.
 */
export function ignoreConnectionErrors(client: PgClient): void {
  client.off('error', ignore).on('error', ignore);
}

/**
 * Returns a replacement for `client.query` that rejects statements once `requireOpen` throws. The replacement is not
 * async, because `query(cursor)` must return the cursor itself and not a promise.
 */
export function guardedQuery(client: PgClient, requireOpen: (statement: unknown) => void) {
  return (...given: unknown[]): unknown => {
    try {
      requireOpen(at(given[0], 'text') ?? given[0]);
    } catch (error) {
      const refusal = error as Error;
      const callback = given.at(-1) as ((error: Error) => unknown) | undefined;
      if (hasMethods(given[0], 'submit')) throw refusal;
      return typeof callback === 'function' ? callback(refusal) : Promise.reject(refusal);
    }
    return client.query(...given);
  };
}

/**
 * Creates the module option `handlerTransactions` for node-postgres. `ctx.transaction` is then a client from `pool`, on
 * which `BEGIN` has been sent.
 *
 * On a connection without a pooler, Ratchet prepares the statement of an enqueue, until you run `DISCARD ALL` or
 * `DEALLOCATE` there. Ratchet cannot see a `DEALLOCATE` inside a function, a procedure or a `DO` block. The next enqueue
 * then fails once with `STORE_FAULT`, and you must repeat its transaction.
 *
 * @throws `INVALID_OPTION` if `pool` is not a `Pool` of pg, or if an option is invalid.
 */
export function fromPg(
  pool: { readonly totalCount: number; connect(): Promise<unknown> },
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  requireRoot('fromPg', isPgPool(pool), 'a Pool of pg');
  return {
    poolSize: poolSizeOf(options, at(pool, 'options', 'max')),
    async run(work, isolation) {
      const client = (await pool.connect()) as PgClient;
      ignoreConnectionErrors(client);
      let isBroken = false;
      try {
        await client.query(isolation ? `begin isolation level ${isolation}` : 'begin');
        await work(client);
        await client.query('commit');
      } catch (error) {
        await client.query('rollback').catch(() => (isBroken = true));
        throw error;
      } finally {
        client.release(isBroken);
      }
    },
    guard: (client: PgClient, requireOpen) =>
      withMethods(client, {
        query: guardedQuery(client, requireOpen),
        release() {
          throw ratchetError('TRANSACTION_ENDED_BY_HANDLER', 'ctx.transaction', 'release()');
        },
      }),
  };
}
