/** BullMQ on Redis. It keeps finished jobs, as is its default. */
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';

const QUEUE = 'noop';

export async function open({ url, slots, handler }) {
  const connection = new Redis(url, { maxRetriesPerRequest: null });
  const queue = new Queue(QUEUE, { connection });
  await queue.waitUntilReady();
  const worker = handler && new Worker(QUEUE, (job) => handler(job.data), { connection, concurrency: slots });
  await worker?.waitUntilReady();
  return {
    queue,
    connection,
    enqueue: (data) => queue.add(QUEUE, data),
    enqueueMany: (payloads) => queue.addBulk(payloads.map((data) => ({ name: QUEUE, data }))),
    async close() {
      await worker?.close();
      await queue.close();
      await connection.quit();
    },
  };
}

export async function storage({ url }) {
  const { queue, connection, enqueueMany, close } = await open({ url });
  return {
    async fill(jobs) {
      for (let added = 0; added < jobs; added += 1000) {
        await enqueueMany(Array.from({ length: Math.min(1000, jobs - added) }, (_, n) => ({ n: added + n })));
      }
    },
    drained: async () => (await queue.getJobCountByTypes('waiting', 'active')) === 0,
    succeeded: () => queue.getCompletedCount(),
    clear: () => connection.flushdb('SYNC'),
    close,
  };
}
