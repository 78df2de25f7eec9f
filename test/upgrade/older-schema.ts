/** Prepares a database with an older schema, and records the statements of its upgrade. */
import { clientConfigOf } from '../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../lib/stores/postgres/connections/pool-sql-client.js';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import type { SqlClient } from '../../lib/stores/postgres/sql/statements.js';
import type { TestDatabase } from '../support/database.js';

export async function migrateToVersion(database: TestDatabase, version: number): Promise<void> {
  const steps = MIGRATIONS.slice(0, version).map((step) => stepSql('ratchet', step));
  await database.query(['create schema ratchet', migrationTableSql('ratchet'), ...steps].join(';'));
  await database.query(`select ratchet.ensure_partitions(3, (now() at time zone 'UTC')::date - 3)`);
}

/** A pool of one connection, which records the statements. `change` may rewrite those of transactions. */
export function watchedClientOf(
  database: TestDatabase,
  sent: string[],
  change = (text: string) => text,
): SqlClient {
  const pool = new PoolSqlClient(clientConfigOf(database.url), 1);
  return {
    query: (statement, parameters) => (sent.push(statement.text), pool.query(statement, parameters)),
    transaction: (work, options) =>
      pool.transaction(
        (transaction) =>
          work({
            query: (text, parameters) => (sent.push(text), transaction.query(change(text), parameters)),
          }),
        options,
      ),
    close: () => pool.close(),
  };
}
