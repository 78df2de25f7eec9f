/** The entry of the memory store. */
import { memoryStore } from 'nestjs-ratchet/memory';
import { type StoreEntry } from './store-entry.js';

export const memoryEntry: StoreEntry = {
  hasTransactions: false,
  create: () =>
    Promise.resolve({
      store: memoryStore(),
      appData: () =>
        Promise.reject(new Error('The memory store has no transactions. Use itWithTransactions.')),
      drop: () => Promise.resolve(),
    }),
};
