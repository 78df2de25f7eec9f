/** Joining a transaction of the application: whether it reaches our tables, and the mark that shows that it is still open. */
import { type StoreTransaction } from '../store/job-store.js';
import { type PostgresSession } from './session.js';
import { type MakeStatement } from './sql.js';

/** Marks of the transaction and its open savepoints, separated by spaces. */
const SETTING = 'ratchet.joined';

/**
 * `$1` the mark. A local setting lasts as long as the transaction that it was made in, and goes with a savepoint that is
 * rolled back: exactly as long as the rows that are written there. Outside a transaction it is gone with the statement.
 */
const markTransaction: MakeStatement = () => ({
  text: `select set_config('${SETTING}', concat_ws(' ', nullif(current_setting('${SETTING}', true), ''), $1::text), true),
       current_setting('transaction_isolation') as isolation`,
});

export async function enlist(
  session: PostgresSession,
  transaction: StoreTransaction,
): Promise<{ readonly isolation: string }> {
  const [row] = await session.app(markTransaction, [transaction.mark], transaction);
  return { isolation: row?.['isolation'] as string };
}

/** True while the statement runs where `mark` (a parameter) was made. */
export function isInside(mark: string): string {
  return `coalesce(${mark}::text = any (string_to_array(current_setting('${SETTING}', true), ' ')), false)`;
}

/**
 * `$1` the schema's name. A text that two connections share when both reach the same live table of the same server, and
 * `null` when there is no such table. Read from the catalog, which needs no privilege: `to_regclass` would fail on a schema
 * that the role may not use, and so end a caller's transaction.
 */
const databaseIdentity: MakeStatement = () => ({
  text: `select (select d.oid::text || '/' || c.oid::text || '/' || extract(epoch from pg_postmaster_start_time())::text
           from pg_class c
           join pg_namespace n on n.oid = c.relnamespace
           join pg_database d on d.datname = current_database()
          where n.nspname = $1 and c.relname = 'job') as identity`,
});

export async function reachedBy(session: PostgresSession, transaction: StoreTransaction): Promise<boolean> {
  const parameters = [session.schemaName];
  const [theirs] = await session.app(databaseIdentity, parameters, transaction);
  const [ours] = await session.app(databaseIdentity, parameters);
  return typeof theirs?.['identity'] === 'string' && theirs['identity'] === ours?.['identity'];
}
