import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { enqueueError } from '../../lib/client/enqueue/intake/insert-retry.js';
import { type NewJob } from '../../lib/store/jobs/new-job.js';
import { type PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { createStore, newJob } from '../support/store.js';

let database: TestDatabase;
let store: PostgresJobStore;

// The trigger makes the key "b" seem taken at every insert, although no job is found that has the key.
beforeAll(async () => {
  database = await createTestDatabase();
  store = createStore(database.url);
  await store.open();
  await database.query(`
    create function skip_row() returns trigger language plpgsql as 'begin return null; end';
    create trigger contended before insert on ratchet.job for each row when (new.business_key = 'b') execute function skip_row()`);
});
afterEach(async () => {
  expect(
    await database.query('select from ratchet.job union all select from ratchet.idempotency_key'),
  ).toEqual([]);
});
afterAll(async () => {
  await store.close();
  await database.drop();
});

const insert = (jobs: readonly Partial<NewJob>[]) => store.insert(jobs.map((job) => newJob(job)));
const idempotencyKey = { key: 'i', expiresInMs: 60_000 };

describe('an insert whose key other jobs keep taking and freeing', () => {
  it.each(['return', 'replace'] as const)(
    'fails with a retryable ENQUEUE_CONFLICT when onConflict is %s',
    async (onConflict) => {
      for (const jobs of [
        [{ businessKey: 'b', onConflict }],
        [{ businessKey: 'b', onConflict, idempotencyKey }],
        [{ businessKey: 'b', onConflict }, {}],
        [{ businessKey: 'b', onConflict }, { businessKey: 'c' }],
      ]) {
        const error = await insert(jobs).catch((reason: unknown) => enqueueError(reason, []));
        expect(error).toMatchObject({
          code: 'ENQUEUE_CONFLICT',
          retryable: true,
          cause: {
            message:
              'STORE_FAULT: The job was not enqueued, because other jobs kept taking and freeing the business key "b". Try again.',
          },
        });
      }
    },
  );

  it("fails with ENQUEUE_CONFLICT in SQL's enqueue", async () => {
    await expect(
      database.query(`select ratchet.enqueue('job', '{}', '{"businessKey": "b"}')`),
    ).rejects.toThrow('ENQUEUE_CONFLICT');
  });

  it('reports the business key as held when onConflict is not set', async () => {
    await expect(insert([{ businessKey: 'b' }])).resolves.toEqual([{ outcome: 'held', running: false }]);
  });
});
