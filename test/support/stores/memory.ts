/** The entry of the memory store. */
import { memoryStore } from 'nestjs-ratchet/memory';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { type StoreEntry } from './store-entry.js';

const noTransactions = () =>
  Promise.reject(new Error('The memory store has no transactions. Use itWithTransactions.'));

export const memoryEntry: StoreEntry = {
  name: 'memory',
  hasTransactions: false,
  create() {
    const store = memoryStore();
    return Promise.resolve({
      store,
      appData: noTransactions,
      appOrm: noTransactions,
      async orderedJobIds(limit) {
        const connection = await store.connect(standaloneContext());
        await connection.open();
        const { jobs } = await connection.jobs.find({ limit }, { limit: Number.MAX_SAFE_INTEGER });
        await connection.close();
        const byId = jobs.toReversed();
        return byId.toSorted((a, b) => a.createdAt.getTime() - b.createdAt.getTime()).map(({ id }) => id);
      },
      drop: () => Promise.resolve(),
    });
  },
};
