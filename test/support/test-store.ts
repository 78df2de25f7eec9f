/**
 * The store that behaviour specs run on. `RATCHET_TEST_STORE` chooses it, so the same specs run on every store.
 * A further store is one more entry in `STORES`.
 */
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type Store, type StoreConnection, type StoreContext } from '../../lib/store/store.js';
import { testStoreContext } from '../../lib/testing/contract/store-context.js';
import { createMigratedDatabase } from './migrated-database.js';

/** An empty store for one test or one file. */
export interface TestStore {
  /** For `RatchetModule.forRoot`. */
  readonly store: Store;
  /** Opens a connection without an app. `drop` closes it. */
  open(context?: Partial<StoreContext>): Promise<StoreConnection>;
  drop(): Promise<void>;
}

const STORES: Record<string, () => Promise<Pick<TestStore, 'store' | 'drop'>>> = {
  async postgres() {
    const database = await createMigratedDatabase();
    return { store: postgresStore({ connection: database.url }), drop: () => database.drop() };
  },
};

export const TEST_STORE = process.env['RATCHET_TEST_STORE'] ?? 'postgres';

export async function createTestStore(name = TEST_STORE): Promise<TestStore> {
  const create = STORES[name];
  if (!create)
    throw new Error(
      `RATCHET_TEST_STORE must be one of ${Object.keys(STORES).join(', ')}, but it is "${name}".`,
    );
  const made = await create();
  const connections: StoreConnection[] = [];
  return {
    ...made,
    async open(context) {
      const connection = await made.store.connect(testStoreContext(context));
      connections.push(connection);
      await connection.open();
      return connection;
    },
    async drop() {
      for (const connection of connections.splice(0)) {
        await connection.close();
        await connection.disconnect?.();
      }
      await made.drop();
    },
  };
}
