/** The types of `pipeline.js`. That file is plain JavaScript, because the heartbeat's worker thread imports it too. */
import type { ClientBase, QueryConfig, QueryResult } from 'pg';
import type { SetUp } from '../sql/statements.js';

/**
 * Sends `setUp` and `query` in one round trip and one transaction, and returns the result of `query`. The client must not
 * be inside a transaction.
 *
 * @param nameOf - If this is given, the statements stay prepared in the session. Their texts must then be from a limited set.
 */
export function sendPipeline(
  client: ClientBase,
  setUp: SetUp,
  query: QueryConfig<unknown[]>,
  nameOf?: (text: string) => string,
): Promise<QueryResult<Record<string, unknown>>>;
