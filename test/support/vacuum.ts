/**
 * Removes dead rows for specs that count blocks or rows after a delete. One VACUUM is not enough: it keeps every row that a snapshot
 * may still see. Even a snapshot of autovacuum reaches back to the oldest transaction of the server, which may belong to another spec file.
 */
import { type TestDatabase } from './database.js';
import { until } from './until.js';

const MAX_WAIT_MS = 90_000;

/** Vacuums the tables, such as `ratchet.job`, until the server reports that it has kept no dead row. That can take 90 s. */
export async function vacuumDeadRows(database: TestDatabase, ...tables: string[]): Promise<void> {
  const client = await database.connect();
  let keptRows: number[] = [];
  client.on('notice', ({ message = '' }) => {
    const count = /(\d+) are dead but not yet removable/.exec(message)?.[1];
    if (count !== undefined) keptRows.push(Number(count));
  });
  await until(async () => {
    keptRows = [];
    // By default, VACUUM leaves the indexes alone if only a few pages have dead rows.
    await client.query(`vacuum (verbose, index_cleanup on) ${tables.join(', ')}`);
    if (keptRows.length === 0) throw new Error('VACUUM did not report its dead rows. Set lc_messages to C.');
    return keptRows.every((count) => count === 0);
  }, MAX_WAIT_MS);
  await client.end();
}
