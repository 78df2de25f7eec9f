/** The tables of a queue on PostgreSQL, as the runner fills, watches and empties them: alike for every system. */
import pg from 'pg';

async function connect(url) {
  const client = new pg.Client({ connectionString: url });
  client.on('error', () => {}); // The next query fails.
  await client.connect();
  return client;
}

export async function sqlStorage(url, { table, others = [], insert, unfinished = 'true' }) {
  const client = await connect(url);
  const query = async (text, values) => (await client.query(text, values)).rows;
  return {
    query,
    async fill(jobs) {
      await query(insert, [jobs]);
      await query(`vacuum analyze ${table}`);
      await query('checkpoint');
    },
    drained: async () => (await query(`select from ${table} where ${unfinished} limit 1`)).length === 0,
    clear: () => query(`truncate ${[table, ...others].join()}`),
    /** Runs `work` beside a long transaction, whose snapshot keeps every dead row from being removed. */
    async pinned(work) {
      const holder = await connect(url);
      try {
        await holder.query('begin isolation level repeatable read; select txid_current()');
        const result = await work();
        await holder.query('commit'); // Fails unless the transaction has lasted.
        return result;
      } finally {
        await holder.end();
      }
    },
    close: () => client.end(),
  };
}
