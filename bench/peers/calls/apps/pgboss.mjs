/** pg-boss with its defaults, and a queue for each pass. */
import { randomUUID } from 'node:crypto';
import { open as openBoss } from '../../systems/pg-boss.mjs';
import { payloadOf, range, tomorrow } from '../rows/shapes.mjs';

export async function open({ url }) {
  const { boss, close } = await openBoss({ url, mode: 'fetch' });
  async function appFor(name) {
    await boss.createQueue(name, { retryLimit: 0 });
    async function add(count, options) {
      const jobs = range(count).map((n) => ({ id: randomUUID(), data: payloadOf(n), ...options }));
      await boss.insert(name, jobs);
      return jobs.map(({ id }) => id);
    }
    async function addEnded(count, method) {
      const ids = await add(count);
      await boss.fetch(name, { batchSize: count });
      await boss[method](name, ids);
      return ids;
    }
    return {
      boss,
      name,
      addDelayed: (count) => add(count, { startAfter: tomorrow() }),
      addSucceeded: (count) => addEnded(count, 'complete'),
      addFailed: (count) => addEnded(count, 'fail'),
    };
  }
  return { appFor, close };
}
