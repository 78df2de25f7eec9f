import { describe, expect, it } from '@jest/globals';
import { enqueueError } from '../../../lib/client/intake/insert-retry.js';
import { JobInserter } from '../../../lib/stores/postgres/insert/job-inserter.js';
import { type PostgresSession } from '../../../lib/stores/postgres/session.js';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { newJob } from '../../support/store.js';

/** A database in which a key is taken at every try, and free whenever one looks who has it. */
function restless(): JobInserter {
  const session = {
    offsetMs: 0,
    write: () => Promise.resolve([]),
    app: () => Promise.resolve([]),
    transaction: (work: (transaction: object) => Promise<unknown>) => work({}),
  };
  return new JobInserter(session as unknown as PostgresSession);
}

const insert = (jobs: readonly Partial<NewJob>[]) => restless().insert(jobs.map((job) => newJob(job)));
const both = { idempotencyKey: { key: 'i', expiresInMs: 1_000 } };

describe('an insert whose key other jobs keep taking and freeing', () => {
  it.each(['return', 'replace'] as const)(
    'fails with a retryable ENQUEUE_CONFLICT when onConflict is %s',
    async (onConflict) => {
      for (const jobs of [
        [{ businessKey: 'b', onConflict }],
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

  it('fails with ENQUEUE_CONFLICT when the key is an idempotency key', async () => {
    for (const jobs of [[both], [{ ...both, businessKey: 'b' }], [both, {}]]) {
      const error = await insert(jobs).catch((reason: unknown) => enqueueError(reason, []));
      expect(error).toMatchObject({
        code: 'ENQUEUE_CONFLICT',
        cause: {
          message:
            'STORE_FAULT: The job was not enqueued, because other jobs kept taking and freeing the idempotency key "i". Try again.',
        },
      });
    }
  });

  it('reports the business key as held when onConflict is not set', async () => {
    await expect(insert([{ businessKey: 'b' }])).resolves.toEqual([{ outcome: 'held', running: false }]);
  });
});
