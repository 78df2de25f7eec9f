/** Fills, watches and empties the tables of a queue on PostgreSQL for the runner, in the same way for every system. */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

const OTHER_CONNECTIONS = `pg_stat_activity
  where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()`;

/** Keeps the runner's own statements out of the count. Only a superuser may do that, so a refusal is ignored. */
export const hideStatements = (client) =>
  client.query(`set pg_stat_statements.track = 'none'`).catch(() => {});

async function connect(url) {
  const client = new pg.Client({ connectionString: url });
  client.on('error', () => {}); // The next query fails.
  await client.connect();
  await hideStatements(client);
  return client;
}

/**
 * `table` holds the jobs, and `others` are emptied with it. `insert` adds $1 jobs. `unfinished` is the condition for a
 * job that has no outcome yet. `succeeded` is the FROM clause for the jobs that succeeded, if the queue keeps them.
 * `claimIndex` names the index in which claims find their jobs.
 */
export async function sqlStorage(
  url,
  { table, others = [], insert, unfinished = 'true', succeeded, claimIndex },
) {
  const client = await connect(url);
  const query = async (text, values) => (await client.query(text, values)).rows;
  const count = async (from) => (await query(`select count(*)::int from ${from}`))[0].count;
  /** Finishes the work that a fill leaves to the server, so that the round does not pay for it. */
  async function settle(...moreTables) {
    await query(`vacuum analyze ${[table, ...moreTables].join()}`);
    await query('checkpoint');
  }
  return {
    query,
    settle,
    async fill(jobs) {
      await query(insert, [jobs]);
      await settle();
    },
    unfinished: () => count(`${table} where ${unfinished}`),
    succeeded: succeeded && (() => count(succeeded)),
    drained: async () => (await query(`select from ${table} where ${unfinished} limit 1`)).length === 0,
    clear: () => query(`truncate ${[table, ...others].join()} cascade`),
    lockWaits: () => count(`${OTHER_CONNECTIONS} and wait_event_type = 'Lock'`),
    /**
     * Returns the rows written and the index entries read so far. The nodes must be closed, because an open connection
     * can keep its counts to itself for seconds.
     */
    async totals() {
      while ((await count(OTHER_CONNECTIONS)) > 0) await sleep(10);
      await query('select pg_stat_force_next_flush()');
      const [totals] = await query(
        `select (select sum(n_tup_ins + n_tup_upd + n_tup_del) from pg_stat_user_tables)::float8 as rows,
                coalesce(sum(idx_tup_read) filter (where indexrelname = $1), 'NaN')::float8 as "claimEntries",
                sum(idx_tup_read)::float8 as "indexEntries"
           from pg_stat_user_indexes`,
        [claimIndex],
      );
      return totals;
    },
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

/** Enqueues the jobs 0 to `jobs` - 1 in order through an open queue, and then closes the queue. */
export async function fillInBatches(queue, jobs) {
  for (let from = 0; from < jobs; from += 1000) {
    await queue.enqueueMany(Array.from({ length: Math.min(1000, jobs - from) }, (_, n) => ({ n: from + n })));
  }
  await queue.close();
}
