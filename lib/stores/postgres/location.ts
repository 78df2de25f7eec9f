/** Implements `StoreConnection.location` for PostgreSQL. */
import { toStoreError } from './connections/classify-fault.js';
import type { SqlClient } from './sql/statements.js';

/**
 * The start time tells servers apart. The system identifier would not, because a server that was restored from the
 * backup of another server has the same identifier. The time is sent as a number, since its text depends on the session.
 */
const SERVER_AND_DATABASE = `
  SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text AS started,
         pg_catalog.current_database()::text AS database`;

export async function locationOf(client: SqlClient, schema: string): Promise<string> {
  try {
    const [row] = await client.query({ text: SERVER_AND_DATABASE });
    return JSON.stringify([row?.['started'], row?.['database'], schema]);
  } catch (error) {
    throw toStoreError(error);
  }
}
