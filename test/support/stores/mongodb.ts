/** The entry for MongoDB. The driver is slow to load, so it is only loaded when a spec asks for a store. */
import { type StoreEntry } from './store-entry.js';

export const mongoEntry: StoreEntry = {
  name: 'MongoDB',
  hasTransactions: true,
  hasOnlySnapshots: true,
  hasProbe: true,
  boundsPayloads: true,
  appClients: ['MongoClient', 'Mongoose'],
  create: async () => (await import('./mongodb-store.js')).createMongoStore(),
};
