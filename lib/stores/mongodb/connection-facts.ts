/** Implements `location`, `countConnections` and `load` of the MongoDB store. `mongo-store.ts` calls this file. */
import type { MongoClient } from 'mongodb';
import type { PoolLoad } from '../../store/nodes/node-vitals.js';
import type { ConnectionCounts } from '../../store/store.js';
import { at } from '../../support/input/shapes.js';
import type { Database } from './database.js';

/** The boot waits at most this long for the numbers in its log line. */
const COUNT_MS = 2_000;
/** Several stores can share a client, and Node.js warns about a client with many listeners. */
const pools = new WeakMap<MongoClient, { waiting: number }>();

/** The UUID of a collection identifies the data. The members tell a replica set from a copy that was restored elsewhere. */
export function locationOf(database: Database): Promise<string> {
  return database.request('service', async () => {
    const name = database.nameOf('migration');
    const { hosts = [] } = (await database.readClock()) as { hosts?: string[] };
    const [collection] = await database.db.listCollections({ name }, { nameOnly: false }).toArray();
    return JSON.stringify([hosts.toSorted(), database.db.databaseName, name, collection?.info?.uuid]);
  });
}

/** Returns `undefined` if the user may not read the server's status, which needs the role `clusterMonitor`. */
export async function countConnections(
  database: Database,
  listens: boolean,
): Promise<ConnectionCounts | undefined> {
  const command = { serverStatus: 1, metrics: 0, wiredTiger: 0, locks: 0, tcmalloc: 0 };
  const status = await database
    .request('service', () => database.db.command(command), COUNT_MS)
    .catch(() => undefined);
  const max = Number(at(status, 'connections', 'current')) + Number(at(status, 'connections', 'available'));
  if (Number.isNaN(max)) return undefined;
  const isWorker = database.context.worker !== false;
  const poolSize = database.client.options.maxPoolSize || max;
  const cursors = Number(isWorker && listens);
  const threads = Number(isWorker && database.link.url !== undefined);
  return { engine: cursors + threads, underLoad: poolSize - cursors, max };
}

/** Returns a function that reports how many requests, of the app too, are waiting for a connection of the client. */
export function watchPool(client: MongoClient): () => PoolLoad {
  const pool = pools.get(client) ?? { waiting: 0 };
  if (!pools.has(client)) {
    pools.set(client, pool);
    // A request may have begun to wait before the first listener was added.
    const endWait = (): void => void (pool.waiting = Math.max(0, pool.waiting - 1));
    client.on('connectionCheckOutStarted', () => void (pool.waiting += 1));
    client.on('connectionCheckedOut', endWait).on('connectionCheckOutFailed', endWait);
  }
  return () => ({ size: client.options.maxPoolSize, waiting: pool.waiting });
}
