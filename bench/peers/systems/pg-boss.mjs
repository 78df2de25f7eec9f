/**
 * pg-boss, which keeps finished jobs. The mode `fetch` is a loop of `fetch` and `complete`, and its enqueues send no
 * notification. The mode `worker` uses `work`, with bursts and LISTEN/NOTIFY switched on. pg-boss has batches instead of
 * slots. When it drains a backlog, its batches are larger than the number of slots, because small batches slow it down.
 */
import { PgBoss } from 'pg-boss';
import { sqlStorage } from '../sql-storage.mjs';

const QUEUE = 'noop';
const BATCH_SIZE = 500;
const LOOPS = 2;

export async function open({ url, mode, slots, mostlyIdle, handler, keys, limit }) {
  const notify = mode === 'worker';
  const boss = new PgBoss({ connectionString: url, useListenNotify: notify && Boolean(handler) });
  boss.on('error', console.error);
  await boss.start();
  await boss.createQueue(QUEUE, { notify });

  const handleAll = async (jobs) => void (await Promise.all(jobs.map((job) => handler(job.data))));
  async function fetchUntilEmpty() {
    for (;;) {
      const jobs = await boss.fetch(QUEUE, { batchSize: BATCH_SIZE });
      if (jobs.length === 0) return;
      await handleAll(jobs);
      await boss.complete(
        QUEUE,
        jobs.map((job) => job.id),
      );
    }
  }
  const loops = handler && mode === 'fetch' ? Array.from({ length: LOOPS }, fetchUntilEmpty) : [];
  if (handler && mode === 'worker') {
    // A notification makes every loop fetch, so a single loop is faster and cheaper on a queue that is mostly idle.
    const options = mostlyIdle ? { batchSize: slots } : { batchSize: BATCH_SIZE, localConcurrency: LOOPS };
    const groups = keys && { groupConcurrency: limit };
    await boss.work(QUEUE, { ...options, ...groups, burstWhenBatchFull: true }, handleAll);
  }
  return {
    boss,
    enqueue: (data) => boss.send(QUEUE, data, keys ? { group: { id: `key-${data.n % keys}` } } : {}),
    enqueueMany: (payloads) =>
      boss.insert(
        QUEUE,
        payloads.map((data) => ({ data })),
      ),
    // The job's id is the cheapest key that pg-boss enforces. `singletonKey` has no effect on a standard queue.
    enqueueInTransaction: (transaction, data, key) =>
      boss.send(QUEUE, data, {
        db: { executeSql: (text, values) => transaction.query(text, values) },
        ...(key && { id: key }),
      }),
    async close() {
      await Promise.all(loops);
      await boss.stop();
    },
  };
}

export async function storage({ url, mode }) {
  await (await open({ url, mode })).close();
  return sqlStorage(url, {
    table: 'pgboss.job',
    unfinished: `state < 'completed'`,
    succeeded: `pgboss.job where state = 'completed'`,
    insert: `insert into pgboss.job (name, policy, data)
             select '${QUEUE}', 'standard', jsonb_build_object('n', n) from generate_series(1, $1::int) n`,
  });
}
