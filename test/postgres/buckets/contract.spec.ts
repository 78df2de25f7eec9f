import { PostgresBucketStore } from '../../../lib/stores/postgres/postgres-bucket-store.js';
import {
  type BucketStoreSubject,
  describeBucketStoreContract,
} from '../../../lib/testing/contract/bucket-store-contract.js';
import { createTestDatabase } from '../../support/database.js';
import { createPlainStore, createStore } from '../../support/store.js';

describeBucketStoreContract('PostgresBucketStore', () => subjectOf(createStore));
describeBucketStoreContract('One whose job store has no features', () => subjectOf(createPlainStore));

async function subjectOf(create: typeof createStore): Promise<BucketStoreSubject> {
  const database = await createTestDatabase();
  const jobs = create(database.url);
  await jobs.open();
  return {
    jobs,
    buckets: new PostgresBucketStore(jobs),
    close: async () => {
      await jobs.close();
      await database.drop();
    },
  };
}
