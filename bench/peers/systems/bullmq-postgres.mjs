/** BullMQ on its PostgreSQL backend, with its defaults. It keeps finished jobs. */
import { createPostgresBackend, Queue, Worker } from 'bullmq';
import { fillInBatches, sqlStorage } from '../sql-storage.mjs';

const QUEUE = 'noop';

export async function open({ url, slots, handler, migrate = false }) {
  const connection = { connectionString: url, migrate };
  const queue = new Queue(QUEUE, { connection }, createPostgresBackend);
  await queue.waitUntilReady();
  const worker =
    handler &&
    new Worker(QUEUE, (job) => handler(job.data), { connection, concurrency: slots }, createPostgresBackend);
  await worker?.waitUntilReady();
  return {
    enqueue: (data) => queue.add(QUEUE, data),
    enqueueMany: (payloads) => queue.addBulk(payloads.map((data) => ({ name: QUEUE, data }))),
    async close() {
      await worker?.close();
      await queue.close();
    },
  };
}

export async function storage({ url }) {
  await (await open({ url, migrate: true })).close();
  const tables = await sqlStorage(url, {
    table: 'bullmq.job',
    others: ['bullmq.event'],
    unfinished: `state in ('waiting', 'active')`,
    succeeded: `bullmq.job where state = 'completed'`,
  });
  return {
    ...tables,
    async fill(jobs) {
      await fillInBatches(await open({ url }), jobs);
      await tables.settle('bullmq.event');
    },
  };
}
