/** node-postgres: a client after `BEGIN`. Drizzle and Knex have one inside, and its socket tells when a transaction ends. */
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
  /** Not of pg-native. */
  readonly connection?: EventEmitter;
  readonly readyForQuery?: boolean;
  /** Not of older versions: there the database refuses the write. */
  getTransactionStatus?(): string | null;
  query(...given: unknown[]): Promise<{ rows: ClientRows }>;
  release(destroy?: boolean): void;
}

/** The server's status of a connection without a transaction. */
const IDLE = 'I';

export const pg: Client = {
  name: 'pg pool or client',
  wanted: 'a client of pool.connect() on which BEGIN was sent',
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
    onEnd: (tell) => whenIdle(client, tell),
    discardOnRelease: () => discardOnRelease(client),
  };
}

/**
 * Only the borrower can pass an error to `release()`. But the pool also closes a client that has reached `maxUses`, whose default is
 * Infinity. False: the client belongs to no pool.
 */
export function discardOnRelease(client: object): boolean {
  Object.assign(client, { _poolUseCount: Infinity });
  return hasMethods(client, 'release');
}

/** Tells once: a busy connection ends many more transactions before the database has answered about this one. */
export function whenIdle(client: PgClient | undefined, tell: () => void): () => void {
  const connection = client?.connection;
  const stop = (): void => void connection?.off('readyForQuery', listener);
  const listener = ({ status }: { status: string }): void => {
    if (status !== IDLE) return;
    stop();
    tell();
  };
  connection?.on('readyForQuery', listener);
  return stop;
}

const ignore = (): void => undefined;

/** A pool does not listen to the clients that it has handed out: the loss of one would end the process. Its statements fail all the same. */
export function surviveLoss(client: PgClient): void {
  client.off('error', ignore).on('error', ignore);
}

/** Its `query`, refused once `requireOpen` throws. Not async: a cursor is answered with itself. */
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
 * For the module option `handlerTransactions`: `ctx.transaction` is a client of the pool, after `BEGIN`.
 *
 * @throws InvalidOptionError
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
      surviveLoss(client);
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
