/** Rules of the PostgreSQL store that the store contract cannot state, because they concern SQL transactions and partitions. */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { uuidv7 } from 'uuidv7';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { ContractNode } from '../../../lib/testing/contract/store/jobs/bench.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createStore, registerTestNode } from '../../support/store.js';

const DAY_MS = 86_400_000;
const AGES = { historyMs: 7 * DAY_MS, executionMs: 7 * DAY_MS, deadLetterMs: 30 * DAY_MS };

let database: TestDatabase;
let store: ReturnType<typeof createStore>;
let app: PoolSqlClient;
let node: ContractNode;

beforeAll(async () => {
  database = await createMigratedDatabase();
  store = createStore(database.url);
  await store.open();
  app = new PoolSqlClient(clientConfigOf(database.url), 2);
});
beforeEach(async () => {
  await store.ensurePartitions(14);
  const ref = await registerTestNode(store);
  const bucket = await store.openBucket(ref, `lane-${ref.id}`);
  node = new ContractNode({ jobs: store, queue: store, nodes: store }, ref, bucket);
});
afterEach(() => store.travel(0));
afterAll(async () => {
  await app.close();
  await store.close();
  await database.drop();
});

describe('the PostgreSQL store in a transaction of the app', () => {
  it('insert writes nothing for a transaction that is no longer active, and leaves the current transaction usable', async () => {
    const kept = node.job();
    await app.transaction(async (transaction) => {
      const marked = (mark: string): Parameters<typeof store.enlist>[0] => ({
        mark,
        query: (text, parameters) => transaction.query(text, parameters),
      });
      const over = marked(uuidv7());
      const here = marked(uuidv7());
      await store.enlist(here);
      for (const keys of [
        {},
        { businessKey: uuidv7() },
        { idempotencyKey: { key: uuidv7(), expiresInMs: 60_000 } },
        { businessKey: uuidv7(), idempotencyKey: { key: uuidv7(), expiresInMs: 60_000 } },
      ])
        await expect(store.insert([node.job(keys)], over)).rejects.toMatchObject({
          code: 'TRANSACTION_NOT_ACTIVE',
        });
      expect(await store.insert([kept], here)).toEqual([{ outcome: 'created', id: kept.id }]);
    });
    expect((await node.claim()).map(({ id }) => id)).toEqual([kept.id]);
  });

  it('reachedBy is true for a transaction on the database of the store, and now still follows travel', async () => {
    expect(await app.transaction((transaction) => store.reachedBy(transaction))).toBe(true);
    const now = Number(await store.now());
    store.travel(DAY_MS);
    expect(Math.abs(Number(await store.now()) - now - DAY_MS)).toBeLessThan(60_000);
  });
});

describe('the partitions of the PostgreSQL store', () => {
  it('ensurePartitions creates future partitions when several callers run it at the same time', async () => {
    const answers = await Promise.all([20, 20, 20].map((days) => store.ensurePartitions(days)));
    expect(Math.min(...answers)).toBeGreaterThanOrEqual(20);
  });

  it('an outcome is recorded on a day without a partition, at the latest after ensurePartitions', async () => {
    const { id } = await node.inserted();
    store.travel(200 * DAY_MS);
    const [job] = await node.claim();
    await node.settle(job!, { outcome: 'succeeded' }).catch(async (error: unknown) => {
      expect(error).toMatchObject({ kind: 'missing_partition' });
      await store.ensurePartitions(0);
      expect((await node.settle(job!, { outcome: 'succeeded' })).recorded).toEqual([id]);
    });
    expect(await store.get(id)).toMatchObject({ status: 'succeeded' });
  });

  it('retain reports no refused partition when it deletes expired history', async () => {
    const done = await node.claimOne();
    await node.settle(done, { outcome: 'succeeded' });
    store.travel(9 * DAY_MS);
    expect((await store.retain(AGES)).refused).toEqual([]);
    expect(await store.get(done.id)).toBeUndefined();
  });

  it('retain reports partitions as dropped for their size only when historyBytes is exceeded', async () => {
    await node.settle(await node.claimOne(), { outcome: 'succeeded' });
    store.travel(2 * DAY_MS);
    expect((await store.retain({ ...AGES, historyBytes: 1e12 })).droppedForSize).toEqual([]);
    expect((await store.retain({ ...AGES, historyBytes: 1 })).droppedForSize).not.toEqual([]);
  });
});
