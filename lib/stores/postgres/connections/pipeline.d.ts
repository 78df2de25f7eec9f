/** The types of `pipeline.js`. That file is plain JavaScript, because the heartbeat's worker thread imports it too. */
import type { ClientBase, QueryConfig, QueryResult } from 'pg';

export type Query = QueryConfig<unknown[]>;

/** Begins a transaction with the isolation level READ COMMITTED. */
export const BEGIN: Query;
export const COMMIT: Query;

/**
 * Sends the statements `given` in one round trip, and returns the result of `query`, which is one of them. If the first statement
 * is `BEGIN`, an error rolls the transaction back.
 *
 * @param nameOf - If this is given, the statements stay prepared in the session. Their texts must then be from a limited set.
 */
export function sendPipeline(
  client: ClientBase,
  given: readonly Query[],
  query: Query,
  nameOf?: (text: string) => string,
): Promise<QueryResult<Record<string, unknown>>>;
