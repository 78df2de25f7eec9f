/** BullMQ on Redis or on its PostgreSQL backend, with a queue for each pass. */
import { createPostgresBackend, FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import { DAY_MS, payloadOf, range, SLOTS } from '../rows/shapes.mjs';

export async function open({ store, url }) {
  const opened = [];
  async function create(Class, parameters, options) {
    const made =
      store === 'redis'
        ? new Class(...parameters, { connection: { url }, ...options })
        : new Class(
            ...parameters,
            { connection: { connectionString: url, migrate: true }, ...options },
            createPostgresBackend,
          );
    opened.push(made);
    await made.waitUntilReady();
    return made;
  }
  await (await create(Queue, ['schema'])).close();

  async function appFor(name) {
    const queue = await create(Queue, [name]);
    const work = (handler, queueName = name) => create(Worker, [queueName, handler], { concurrency: SLOTS });
    const until = (worker, event, count) =>
      new Promise((resolve) => {
        let left = count;
        worker.on(event, () => --left === 0 && resolve());
      });
    async function add(count, opts) {
      const jobs = await queue.addBulk(range(count).map((n) => ({ name, data: payloadOf(n), opts })));
      return jobs.map(({ id }) => id);
    }
    async function addHandled(event, count, handler) {
      const worker = await work(handler);
      const [, ids] = await Promise.all([until(worker, event, count), add(count)]);
      await worker.close();
      return ids;
    }
    return {
      name,
      queue,
      work,
      until,
      add,
      addHandled,
      openEvents: () => create(QueueEvents, [name]),
      openFlows: () => create(FlowProducer, []),
      addDelayed: (count) => add(count, { delay: DAY_MS }),
      addSucceeded: (count) => addHandled('completed', count, async ({ data }) => data.n),
      addFailed: (count) =>
        addHandled('failed', count, () => Promise.reject(new Error('Failed on purpose.'))),
    };
  }
  return { appFor, close: () => Promise.all(opened.map((made) => made.close())) };
}
