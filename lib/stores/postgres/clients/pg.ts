/**
 * The adapter for node-postgres, used by `any-client.ts`. The app passes a client on which it has sent `BEGIN`.
 * Drizzle, Knex, pg-promise and TypeORM have a pg client inside, so the code for those clients reuses these helpers.
 */
import type { EventEmitter } from 'node:events';
import { TransactionEndedByHandlerError } from '../../../errors/execution-errors.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type ClientRows,
  type ClientTransaction,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
  withMethods,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

export interface PgClient extends EventEmitter {
  /** The protocol connection. A client of pg-native does not have one. */
  readonly connection?: EventEmitter;
  readonly readyForQuery?: boolean;
  /**
   * Older versions of pg lack this method. Ratchet then cannot tell here whether a transaction is open, but the
   * database checks that too and writes nothing if none is.
   */
  getTransactionStatus?(): string | null;
  query(...given: unknown[]): Promise<{ rows: ClientRows }>;
  release(destroy?: boolean): void;
}

/** The status that the server reports for a connection that is not in a transaction. */
const IDLE = 'I';

export const pg: Client = {
  name: 'pg pool or client',
  transactionHint: 'a client of pool.connect() on which BEGIN was sent',
  owns: (handle) => isPgPool(handle) || hasMethods(handle, 'query', 'escapeIdentifier'),
  open(client: PgClient) {
    const isIdle = client.readyForQuery && client.getTransactionStatus?.() === IDLE;
    return isPgPool(client) || isIdle ? undefined : pgTransaction(client);
  },
};

export function isPgPool(handle: unknown): boolean {
  return hasMethods(handle, 'connect') && typeof at(handle, 'totalCount') === 'number';
}

export function pgTransaction(client: PgClient): ClientTransaction {
  const key = client.connection ?? client;
  return {
    key,
    database: key,
    query: async (text, parameters) => (await client.query(text, parameters)).rows,
    onEnd: (onIdle) => whenIdle(client, onIdle),
    discardOnRelease: () => discardOnRelease(client),
  };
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
 * Calls `onIdle` when the client's current transaction ends, and returns a function that stops listening. `onIdle` is
 * called only once. On a busy connection, many later transactions can end while Ratchet is still finding out whether
 * this one committed.
 */
export function whenIdle(client: PgClient | undefined, onIdle: () => void): () => void {
  const connection = client?.connection;
  const stop = (): void => void connection?.off('readyForQuery', listener);
  const listener = ({ status }: { status: string }): void => {
    if (status !== IDLE) return;
    stop();
    onIdle();
  };
  connection?.on('readyForQuery', listener);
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
 * @throws InvalidOptionError if `pool` is not a `Pool` of pg, or if an option is invalid.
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
          throw new TransactionEndedByHandlerError('ctx.transaction', 'release()');
        },
      }),
  };
}
