/**
 * Prepares the statement of an enqueue on the app's own pg connections, which saves the server a fifth of its work.
 * `pg.ts` calls this file. A prepared statement that is missing on the server would abort the app's transaction. So a
 * statement is only prepared on a connection without a pooler, and only until the app deallocates anything there.
 */
import type { EventEmitter } from 'node:events';
import { preparedNameOf } from '../sql/statements.js';
import type { ClientRows, FirstInsertOptions } from './client.js';

/** The members of a pg client that sending a statement needs. */
export interface PgQueries {
  /** The protocol connection. A client of pg-native does not have one. */
  readonly connection?: EventEmitter;
  /** The process id that the server or a pooler reported when the client connected. */
  readonly processID?: number | null;
  readonly readyForQuery?: boolean;
  /** True if the client sends a statement before the earlier statements are answered. */
  readonly pipeline?: boolean;
  query(...given: unknown[]): Promise<{ rows: ClientRows }>;
}

/** Matches the tags with which the server confirms that it has dropped prepared statements. */
const DEALLOCATED = /^(DISCARD ALL|DEALLOCATE)/;

/** Whether statements may be prepared on a connection. A connection has no entry before its first statement. */
const mayPrepare = new WeakMap<object, boolean>();

/**
 * Sends a statement, by name if that is safe. The client receives the statement before this function returns. The
 * statement must return the server's process id in the column `pid`.
 */
export async function queryPrepared(
  client: PgQueries,
  text: string,
  values: readonly unknown[],
  { isPooled }: FirstInsertOptions,
): Promise<ClientRows> {
  const { connection } = client;
  // The store's own check counts too, because a pooler that passes on a real process id can pass the check below.
  if (!connection || isPooled) return (await client.query(text, values)).rows;
  // If the client is busy, a DISCARD ALL may be waiting in its queue.
  const isNamed = mayPrepare.get(connection) && client.readyForQuery && !client.pipeline;
  try {
    const { rows } = await (isNamed
      ? client.query({ name: preparedNameOf(text), text }, values)
      : client.query(text, values));
    if (mayPrepare.has(connection)) return rows;
    // A pooler tells the client a made-up process id when the client connects.
    const isDirect = rows[0]?.['pid'] === String(client.processID);
    mayPrepare.set(connection, isDirect);
    if (isDirect)
      connection.on('commandComplete', ({ text: tag }: { text: string }) => {
        if (DEALLOCATED.test(tag)) mayPrepare.set(connection, false);
      });
    return rows;
  } catch (error) {
    // A function of the app can deallocate statements without a tag that shows it.
    if ((error as { code?: unknown }).code === '26000') mayPrepare.set(connection, false);
    throw error;
  }
}
