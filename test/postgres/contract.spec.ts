import { clientConfigOf } from '../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../lib/stores/postgres/connections/pool-sql-client.js';
import { PostgresLockStore } from '../../lib/stores/postgres/postgres-lock-store.js';
import {
  describeJobStoreContract,
  type JobStoreSubject,
} from '../../lib/testing/contract/job-store-contract.js';
import { describeLockStoreContract } from '../../lib/testing/contract/lock-store-contract.js';
import { createTestDatabase } from '../support/database.js';
import { createPlainStore, createStore } from '../support/store.js';

describeJobStoreContract('PostgresJobStore', () => subjectOf(createStore));
describeJobStoreContract('A store without features', () => subjectOf(createPlainStore));

async function subjectOf(create: typeof createStore): Promise<JobStoreSubject> {
  const database = await createTestDatabase();
  const store = create(database.url);
  await store.open();
  const application = new PoolSqlClient(clientConfigOf(database.url), 2);
  return {
    store,
    transaction: (work) => application.transaction(work),
    deleteBucket: async (id) => {
      await database.query('delete from ratchet.bucket where id = $1', [id]);
    },
    peer: async () => {
      const peer = create(database.url);
      await peer.open();
      return peer;
    },
    close: async () => {
      await application.close();
      await store.close();
      await database.drop();
    },
  };
}

describeLockStoreContract('PostgresLockStore', async () => {
  const database = await createTestDatabase();
  const store = createStore(database.url);
  await store.open();
  let passed = 0;
  return {
    locks: new PostgresLockStore(store),
    pass: (ms) => store.travel((passed += ms)),
    close: async () => {
      await store.close();
      await database.drop();
    },
  };
});
