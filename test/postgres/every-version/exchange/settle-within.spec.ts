import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { type PostgresJobStore } from '../../../../lib/stores/postgres/postgres-job-store.js';
import { type BucketRef } from '../../../../lib/store/nodes/membership.js';
import { type ClaimedJob } from '../../../../lib/store/queue/exchange.js';
import { type StoreTransaction } from '../../../../lib/store/transactions/sql-transaction.js';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { createStore, newJob, registerTestNode, transactionOf, turn } from '../../../support/store.js';

let database: TestDatabase;
let store: PostgresJobStore;
let bucket: BucketRef;
let client: pg.Client;

beforeAll(async () => {
  database = await createTestDatabase();
  store = createStore(database.url);
  await store.open();
  await database.query('create table note (text text)');
});
beforeEach(async () => {
  await database.query(
    'truncate ratchet.job, ratchet.job_history, ratchet.execution, ratchet.job_payload, note',
  );
  bucket = await store.openBucket(await registerTestNode(store), 'default');
  client = await database.connect();
});
afterAll(async () => {
  await store.close();
  await database.drop();
});

async function claimed(overrides = {}): Promise<ClaimedJob> {
  await store.insert([newJob(overrides)]);
  const { claimed: jobs } = await store.exchange(turn(bucket, { want: 1 }));
  return jobs[0]!;
}

async function begin(): Promise<StoreTransaction> {
  await client.query('begin');
  const transaction = { ...transactionOf(client), mark: randomUUID() };
  await store.enlist(transaction);
  return transaction;
}

const success = ({ id, claimSeq }: ClaimedJob, rest: object = {}) =>
  ({ id, claimSeq, outcome: 'succeeded', ...rest }) as const;

describe('an outcome recorded within the application’s transaction', () => {
  it('becomes visible at the commit, and not before', async () => {
    const job = await claimed();
    const transaction = await begin();
    await client.query(`insert into note values ('row')`);
    expect(await store.settleWithin(transaction, success(job, { result: '{"a":1}', progress: '5' }))).toBe(
      true,
    );
    expect(await store.get(job.id)).toMatchObject({ status: 'running' });
    await client.query('commit');
    expect(await store.get(job.id)).toMatchObject({
      status: 'succeeded',
      result: { a: 1 },
      progress: 5,
      claimSeq: job.claimSeq,
      node: bucket.node.id,
    });
    expect(await database.query('select from ratchet.job')).toHaveLength(0);
    expect(await store.fateOf(job)).toBe('recorded');
  });

  it('is undone by a rollback', async () => {
    const job = await claimed();
    const transaction = await begin();
    expect(await store.settleWithin(transaction, success(job))).toBe(true);
    await client.query('rollback');
    expect(await store.get(job.id)).toMatchObject({ status: 'running' });
    expect(await store.fateOf(job)).toBe('held');
  });

  it('keeps neither the job nor its payload for a success with drop: true', async () => {
    const job = await claimed({ payload: JSON.stringify({ text: 'x'.repeat(3_000) }) });
    const transaction = await begin();
    expect(await store.settleWithin(transaction, success(job, { drop: true }))).toBe(true);
    await client.query('commit');
    expect(await store.get(job.id)).toBeUndefined();
    expect(await database.query('select from ratchet.job_payload')).toHaveLength(0);
    expect(await store.fateOf({ ...job, drop: true })).toBe('recorded');
  });

  it('can be a snooze, which ends the execution and makes the job due after the delay', async () => {
    const job = await claimed();
    const transaction = await begin();
    const snooze = { id: job.id, claimSeq: job.claimSeq, outcome: 'snoozed', delayMs: 60_000 } as const;
    expect(await store.settleWithin(transaction, snooze)).toBe(true);
    await client.query('commit');
    const view = await store.get(job.id);
    expect(view).toMatchObject({ status: 'pending', failures: 0, node: undefined });
    const waitMs = view!.scheduledAt.getTime() - (await store.now()).getTime();
    expect(waitMs).toBeGreaterThan(50_000);
    expect(await store.executions(job.id)).toMatchObject([{ outcome: 'snoozed', node: bucket.node.id }]);
    expect(await store.fateOf(job)).toBe('recorded');
  });

  it('takes the start time of a job that was claimed ahead from the duration that the node reports', async () => {
    await store.insert([newJob()]);
    const [job] = (await store.exchange(turn(bucket, { want: 0, wantAhead: 1 }))).claimed;
    const transaction = await begin();
    expect(await store.settleWithin(transaction, success(job!, { ranMs: 5_000 }))).toBe(true);
    await client.query('commit');
    const view = await store.get(job!.id);
    expect(view).toMatchObject({ status: 'succeeded', executions: 1 });
    expect(view!.endedAt!.getTime() - view!.begunAt!.getTime()).toBe(5_000);
  });

  it('pauses a snoozed job that has a pause request', async () => {
    const job = await claimed();
    await database.query('update ratchet.job set pause_requested = true');
    const transaction = await begin();
    await store.settleWithin(transaction, {
      id: job.id,
      claimSeq: job.claimSeq,
      outcome: 'snoozed',
      delayMs: 0,
    });
    await client.query('commit');
    expect(await store.get(job.id)).toMatchObject({ status: 'paused', pauseRequested: false });
  });

  it('is rejected when the claim is no longer held', async () => {
    const job = await claimed();
    const { id, claimSeq } = job;
    await store.exchange(turn(bucket, { want: 0, settle: [{ id, claimSeq, outcome: 'released' }] }));
    const transaction = await begin();
    expect(await store.settleWithin(transaction, success(job))).toBe(false);
    await client.query('commit');
    expect(await store.get(job.id)).toMatchObject({ status: 'pending' });
    expect(await store.fateOf(job)).toBe('lost');
  });

  it.each(['commit', 'rollback', 'commit and chain'])(
    'is not written after the handler has sent its own %s',
    async (end) => {
      const job = await claimed();
      const transaction = await begin();
      await client.query(end);
      await expect(store.settleWithin(transaction, success(job))).rejects.toMatchObject({
        code: 'TRANSACTION_NOT_ACTIVE',
      });
      await client.query('rollback');
      expect(await store.get(job.id)).toMatchObject({ status: 'running' });
    },
  );

  it('fails if an earlier statement has aborted the transaction', async () => {
    const job = await claimed();
    const transaction = await begin();
    await client.query('select 1/0').catch(() => undefined);
    await expect(store.settleWithin(transaction, success(job))).rejects.toMatchObject({
      sourceCode: '25P02',
    });
  });

  it('does not lock the job forever if the process freezes before the commit', async () => {
    const job = await claimed();
    const transaction = await begin();
    expect(await store.settleWithin(transaction, success(job))).toBe(true);
    // Nothing more is sent: fateOf waits until the server has ended the session, as any taker of the row would.
    expect(await fate(job)).toBe('held');
    await expect(client.query('commit')).rejects.toThrow();
  }, 20_000);

  it('makes fateOf wait until the transaction ends', async () => {
    const job = await claimed();
    const transaction = await begin();
    await store.settleWithin(transaction, success(job));
    const asked = store.fateOf(job);
    await somebodyWaits();
    await client.query('commit');
    expect(await asked).toBe('recorded');
  });
});

describe('the check whether a claim is still held', () => {
  it('does not wait for a lock on the job', async () => {
    const job = await claimed();
    await client.query('begin');
    await client.query('select from ratchet.job where id = $1 for update', [job.id]);
    const connection = transactionOf(await database.connect());
    expect(await store.isClaimHeld(job, connection)).toBe(true);
    expect(await store.isClaimHeld({ ...job, claimSeq: '99' }, connection)).toBe(false);
    await client.query('rollback');
  });
});

/** The lock timeout of the engine's connections is about as long as the server waits. */
async function fate(job: ClaimedJob): Promise<string> {
  for (;;) {
    const answer = await store.fateOf(job).catch(() => undefined);
    if (answer) return answer;
  }
}

async function somebodyWaits(): Promise<void> {
  const waiting = `select 1 from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`;
  while ((await database.query(waiting)).length === 0);
}
