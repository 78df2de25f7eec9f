/**
 * pg-boss, which keeps finished jobs. The mode `fetch` is a loop of `fetch` and `complete`; `worker` is `work` with
 * bursts and LISTEN/NOTIFY switched on. It has batches instead of slots, and is not held to their number: batches as
 * small as that would slow it down.
 */
import { PgBoss } from 'pg-boss';
import { sqlStorage } from '../sql-storage.mjs';

const QUEUE = 'noop';
const BATCH_SIZE = 500;
const LOOPS = 2;

export async function open({ url, mode, idle, handler }) {
  const notify = mode === 'worker';
  const boss = new PgBoss({ connectionString: url, useListenNotify: notify && Boolean(handler) });
  boss.on('error', console.error);
  await boss.start();
  await boss.createQueue(QUEUE, { notify });

  const handleAll = async (jobs) => void (await Promise.all(jobs.map(handler)));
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
    // A notification wakes every loop, so that one alone is quicker on an idle queue.
    const options = idle ? {} : { batchSize: BATCH_SIZE, localConcurrency: LOOPS, burstWhenBatchFull: true };
    await boss.work(QUEUE, options, handleAll);
  }
  return {
    enqueue: (data) => boss.send(QUEUE, data),
    enqueueMany: (payloads) =>
      boss.insert(
        QUEUE,
        payloads.map((data) => ({ data })),
      ),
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
    insert: `insert into pgboss.job (name, policy, data)
             select '${QUEUE}', 'standard', jsonb_build_object('n', n) from generate_series(1, $1::int) n`,
  });
}
