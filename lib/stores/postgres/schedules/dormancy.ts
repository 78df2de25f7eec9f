/**
 * Calls the SQL function `update_dormancy` for the PostgreSQL schedule store. A trigger on the table `node` already calls
 * that function, so this only catches up on locked rows, and on a node that has saved its schedules or whose heartbeats have resumed.
 */
import { type PostgresSession, retryOnRollback } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';

const update: MakeStatement = (schema) => ({
  text: `select ${schema}.update_dormancy(${storeClock('$1')}, $2::boolean)::text`,
});

export async function updateDormancy(session: PostgresSession, isSweep = false): Promise<void> {
  await retryOnRollback(() => session.service(update, [session.offsetMs, isSweep]));
}
