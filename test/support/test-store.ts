/**
 * The store that behaviour specs run on. `RATCHET_TEST_STORE` chooses it, so the same specs run on every store.
 * A further store is one more entry in `STORES`, and one file in `stores/`.
 */
import { describe, it } from '@jest/globals';
import { type StoreConnection, type StoreContext } from '../../lib/store/store.js';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { TRANSACTIONS_MARK } from './jest/suites.mjs';
import { memoryEntry } from './stores/memory.js';
import { mongoEntry } from './stores/mongodb.js';
import { postgresEntry } from './stores/postgres.js';
import { type CreatedStore, type StoreEntry } from './stores/store-entry.js';

const STORES: Record<string, StoreEntry> = {
  postgres: postgresEntry,
  memory: memoryEntry,
  mongodb: mongoEntry,
};

export const TEST_STORE = process.env['RATCHET_TEST_STORE'] ?? 'postgres';

export const STORE_ENTRY = entryOf(TEST_STORE);
export const HAS_TRANSACTIONS = STORE_ENTRY.hasTransactions;
/** These two skip their tests on a store that has no transactions. They mark the titles, so that the gate runs the tests on both servers. */
export const itWithTransactions: typeof it.skip = markTitles(HAS_TRANSACTIONS ? it : it.skip);
export const describeWithTransactions: typeof describe.skip = markTitles(
  HAS_TRANSACTIONS ? describe : describe.skip,
);

/** An empty store for one test or one file. */
export interface TestStore extends CreatedStore {
  /** Opens a connection without an app. `drop` closes it. */
  open(context?: Partial<StoreContext>): Promise<StoreConnection>;
}

export async function createTestStore(name = TEST_STORE): Promise<TestStore> {
  return withConnections(await entryOf(name).create());
}

export function withConnections<Created extends CreatedStore>(created: Created): Created & TestStore {
  const connections: StoreConnection[] = [];
  return {
    ...created,
    async open(context) {
      const connection = await created.store.connect(standaloneContext(context));
      connections.push(connection);
      await connection.open();
      return connection;
    },
    async drop() {
      for (const connection of connections.splice(0)) {
        await connection.close();
        await connection.disconnect?.();
      }
      await created.drop();
    },
  };
}

function entryOf(name: string): StoreEntry {
  const entry = STORES[name];
  if (entry) return entry;
  throw new Error(
    `RATCHET_TEST_STORE must be one of ${Object.keys(STORES).join(', ')}, but it is "${name}".`,
  );
}

type Declare = (title: string, ...rest: unknown[]) => void;

/** Wraps `it` or `describe`, together with its `each`. */
function markTitles<Jest>(original: Jest): Jest {
  const declare = original as Declare & { each(table: unknown[]): Declare };
  const mark =
    (call: Declare): Declare =>
    (title, ...rest) =>
      call(`${title} ${TRANSACTIONS_MARK}`, ...rest);
  return Object.assign(mark(declare), { each: (table: unknown[]) => mark(declare.each(table)) }) as Jest;
}
