import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { PostgresBucketStore } from '../../../lib/stores/postgres/cluster/postgres-bucket-store.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { type ClaimedJob } from '../../../lib/store/queue/exchange.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore, newJob, registerTestNode, turn } from '../../support/store.js';

const keyOf = ({ id, claimSeq }: ClaimedJob): { id: string; claimSeq: string } => ({ id, claimSeq });

describe('a paused lane', () => {
  let database: TestDatabase;
  let store: PostgresJobStore;

  beforeAll(async () => {
    database = await createTestDatabase();
    store = createStore(database.url);
    await store.open();
  });
  afterAll(async () => {
    await store.close();
    await database.drop();
  });

  it('claims and starts no jobs until it is resumed, but still records outcomes', async () => {
    const lane = 'mail';
    const lanes = new PostgresBucketStore(store.session);
    const bucket = await store.openBucket(await registerTestNode(store), lane);
    const suspect = newJob({ lane });
    await store.insert([newJob({ lane }), newJob({ lane })]);
    const { claimed } = await store.exchange(turn(bucket, { want: 1, wantAhead: 1 }));
    const [running, waiting] = claimed as [ClaimedJob, ClaimedJob];

    await store.insert([newJob({ lane }), suspect]);
    await database.query('update ratchet.job set crashes = 2 where id = $1', [suspect.id]);

    await lanes.pauseLane(lane);
    const held = await store.exchange(turn(bucket, { check: [keyOf(waiting)] }));
    expect(held).toMatchObject({ owned: true, paused: true, gone: [waiting.id], claimed: [] });
    // A plain turn that claims hears of it as well.
    expect(await store.exchange(turn(bucket))).toMatchObject({ paused: true, claimed: [] });
    const settle = [{ ...keyOf(running), outcome: 'succeeded' as const, ranMs: 1 }];
    expect(await store.exchange(turn(bucket, { settle, want: 0 }))).toMatchObject({
      recorded: [running.id],
      paused: true,
    });

    await lanes.resumeLane(lane);
    const freed = await store.exchange(turn(bucket, { want: 10 }));
    expect(freed).toMatchObject({ paused: false });
    expect(freed.claimed.map(({ id, started }) => [id, started])).toContainEqual([suspect.id, true]);
    expect(freed.claimed).toHaveLength(2);
  });

  it('does not stop claims in other lanes', async () => {
    const bucket = await store.openBucket(await registerTestNode(store), 'other');
    await new PostgresBucketStore(store.session).pauseLane('elsewhere');
    await store.insert([newJob({ lane: 'other' })]);
    expect(await store.exchange(turn(bucket))).toMatchObject({ paused: false, claimed: [{ started: true }] });
  });
});
