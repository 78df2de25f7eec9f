/** Implements `DataKeyStore` for MongoDB. A unique index decides which of two concurrent keys gets a generation. */
import type { Collection } from 'mongodb';
import type { DataKeyStore, StoredDataKey } from '../../store/data-keys/data-key-store.js';
import { tolerate } from './commands.js';
import type { Database } from './database.js';
import { CODE } from './faults.js';

export class MongoDataKeys implements DataKeyStore {
  readonly #keys: Collection<Omit<StoredDataKey, 'id'> & { readonly _id: string; readonly createdAt?: Date }>;

  constructor(private readonly database: Database) {
    this.#keys = database.collection('data_key');
  }

  list(): Promise<readonly StoredDataKey[]> {
    return this.database.request('service', async () => {
      const keys = await this.#keys.find({}, { sort: { generation: 1 } }).toArray();
      return keys.map(({ _id, generation, wrappedBy, wrapped }) => ({
        id: _id,
        generation,
        wrappedBy,
        wrapped,
      }));
    });
  }

  add({ id, generation, wrappedBy, wrapped }: StoredDataKey): Promise<void> {
    return this.database.request('service', async () => {
      const key = { _id: id, generation, wrappedBy, wrapped, createdAt: this.database.now };
      // The caller lists the keys next, and must see the key that has won.
      if (!(await tolerate(CODE.duplicateKey, this.#keys.insertOne(key))))
        await this.database.awaitMajority();
    });
  }

  async rewrap({ id, wrappedBy, wrapped }: Omit<StoredDataKey, 'generation'>): Promise<void> {
    const update =
      wrappedBy === undefined
        ? { $set: { wrapped }, $unset: { wrappedBy: true as const } }
        : { $set: { wrapped, wrappedBy } };
    await this.database.request('service', () => this.#keys.updateOne({ _id: id }, update));
  }
}
