import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type ExchangeAnswer, type ExchangeRequest, FEW_JOBS } from '../../../../lib/store/queue/exchange.js';
import { type BucketRef } from '../../../../lib/store/nodes/membership.js';
import { type PostgresJobStore } from '../../../../lib/stores/postgres/postgres-job-store.js';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { createStore, newJob } from '../../../support/store.js';
import { until } from '../../../support/until.js';
import { insertJobs, openBucket, uuid, wholeRequest } from '../../exchange-fixture.js';

let database: TestDatabase;
let store: PostgresJobStore;
let bucket: BucketRef;

beforeAll(async () => {
  database = await createTestDatabase();
  store = createStore(database.url);
  await store.open();
});
afterAll(async () => {
  await store.close();
  await database.drop();
});
beforeEach(async () => {
  bucket = await openBucket(database, uuid(1_000));
});
afterEach(async () => {
  jest.restoreAllMocks();
  await database.query('delete from ratchet.job; delete from ratchet.bucket; delete from ratchet.lane');
});

/** Claims as a node does after a wakeup for few jobs, and counts the round trips. */
async function claim(
  request: Partial<ExchangeRequest> = {},
): Promise<ExchangeAnswer & { ids: string[]; trips: number }> {
  const send = jest.spyOn(store.session.engine.loops, 'claim').mockClear();
  const answer = await store.exchange(
    wholeRequest(bucket, { want: 10, readAll: true, expectsFew: true, ...request }),
  );
  return { ...answer, ids: answer.claimed.map(({ id }) => id), trips: send.mock.calls.length };
}

describe('a small claim', () => {
  it('starts the due jobs that the node can run in one round trip, in claim order', async () => {
    await insertJobs(database, [
      { id: uuid(1), priority: 1 },
      { id: uuid(2), priority: 4 },
      { id: uuid(3), name: 'other' },
      { id: uuid(4), version: 2 },
      { id: uuid(5), lane: 'other' },
      { id: uuid(6), overdue: -60 },
    ]);
    const answer = await claim();
    expect(answer).toMatchObject({ ids: [uuid(2), uuid(1)], trips: 1, owned: true, nextDueInMs: undefined });
    expect(answer.claimed[0]).toMatchObject({
      started: true,
      executions: 1,
      claimSeq: '1',
      payload: { n: 1 },
    });
    expect(await claim()).toMatchObject({ ids: [], trips: 1, owned: true });
    const settle = answer.claimed.map(({ id, claimSeq }) => ({
      id,
      claimSeq,
      outcome: 'succeeded' as const,
    }));
    expect((await claim({ want: 0, settle })).recorded).toEqual(answer.ids);
  });

  it('returns a payload that is stored outside the row of the job', async () => {
    const payload = 'x'.repeat(50_000);
    await store.insert([newJob({ name: 'job', payload: JSON.stringify(payload) })]);
    expect(await claim()).toMatchObject({ claimed: [{ payload }], trips: 1 });
  });

  it('leaves the choice to a full claim if the due jobs do not all fit', async () => {
    await insertJobs(database, [
      { id: uuid(1), priority: 1 },
      { id: uuid(2), priority: 3 },
    ]);
    expect(await claim({ want: 1 })).toMatchObject({ ids: [uuid(2)], trips: 2 });
    await insertJobs(
      database,
      Array.from({ length: FEW_JOBS }, (_, n) => ({ id: uuid(10 + n) })),
    );
    expect((await claim()).ids).toHaveLength(FEW_JOBS + 1);
  });

  it('locks no job that it leaves to a full claim, so that other nodes can take those jobs', async () => {
    await insertJobs(database, [{ id: uuid(1) }, { id: uuid(2) }]);
    expect((await claim({ want: 1 })).ids).toEqual([uuid(1)]);
    // A row keeps the id of the last transaction that locked it.
    const rows = await database.query('select xmax::text from ratchet.job where id = $1', [uuid(2)]);
    expect(rows).toEqual([{ xmax: '0' }]);
  });

  it.each([
    [{ paused: true }, `insert into ratchet.lane (name, paused_at) values ('default', now())`],
    [{ completing: true }, `update ratchet.bucket set status = 'completing'`],
    [{ owned: false }, 'update ratchet.bucket set epoch = 2'],
  ])('takes nothing, and reports %j like a full claim', async (expected, change) => {
    await insertJobs(database, [{ id: uuid(1) }]);
    await database.query(change);
    expect(await claim()).toMatchObject({ ...expected, ids: [] });
  });

  it('waits for a takeover of its bucket that is in progress, and then takes nothing', async () => {
    await insertJobs(database, [{ id: uuid(1) }]);
    const rescuer = await database.connect();
    await rescuer.query('begin; update ratchet.bucket set epoch = 2');
    const claiming = claim();
    const waiting = `select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`;
    await until(async () => (await database.query(waiting)).length > 0);
    await rescuer.query('commit');
    expect(await claiming).toMatchObject({ owned: false, ids: [] });
  });

  it('takes nothing after a crash of the database that the node has not checked', async () => {
    await insertJobs(database, [{ id: uuid(1) }]);
    await database.query('delete from ratchet.live_generation');
    await expect(claim()).rejects.toMatchObject({ sourceCode: 'RTG01' });
    expect(await database.query('select bucket from ratchet.job')).toEqual([{ bucket: null }]);
  });
});
