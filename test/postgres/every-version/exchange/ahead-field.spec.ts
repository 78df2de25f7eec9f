import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { clientConfigOf } from '../../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../../lib/stores/postgres/connections/pool-sql-client.js';
import { PostgresBucketStore } from '../../../../lib/stores/postgres/cluster/postgres-bucket-store.js';
import { type PostgresJobStore } from '../../../../lib/stores/postgres/postgres-job-store.js';
import {
  type ClaimedJob,
  type ExchangeAnswer,
  type ExchangeRequest,
} from '../../../../lib/store/queue/exchange.js';
import { ContractNode, keyOf } from '../../../../lib/testing/contract/store/jobs/bench.js';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { createStore, registerTestNode } from '../../../support/store.js';

/** The worker does not send the deprecated field `ahead`, but a program that calls `JobStore.exchange` may. */
type Ahead = NonNullable<ExchangeRequest['ahead']>;

let database: TestDatabase;
let store: PostgresJobStore;
let application: PoolSqlClient;

beforeAll(async () => {
  database = await createTestDatabase();
  application = new PoolSqlClient(clientConfigOf(database.url), 1);
  store = createStore(database.url);
  await store.open();
});
afterAll(async () => {
  await Promise.all([application.close(), store.close()]);
  await database.drop();
});

async function newNode(): Promise<ContractNode> {
  const ref = await registerTestNode(store);
  return new ContractNode(
    { jobs: store, queue: store, nodes: store },
    ref,
    await store.openBucket(ref, `lane-${ref.id}`),
  );
}

describe('PostgresJobStore with requests that have the field ahead', () => {
  const turn = (
    node: ContractNode,
    ahead: Partial<Ahead>,
    rest: Partial<ExchangeRequest> = {},
  ): Promise<ExchangeAnswer> =>
    // oxlint-disable-next-line typescript/no-deprecated -- our store still takes it
    node.exchange({ ahead: { beginNow: 0, begin: [], mark: 0, forget: [], ...ahead }, ...rest });
  const buffered = async (node: ContractNode, count: number): Promise<readonly ClaimedJob[]> => {
    await store.insert(Array.from({ length: count }, () => node.job()));
    return (await turn(node, {}, { want: count })).claimed;
  };

  it('starts the first beginNow jobs in claim order, and leaves the others buffered', async () => {
    const node = await newNode();
    const jobs = [node.job({ priority: 1 }), node.job({ priority: 4 }), node.job({ priority: 3 })];
    await store.insert(jobs);
    const { claimed } = await turn(node, { beginNow: 1 }, { want: 3 });
    expect(claimed.map(({ id, begun, executions }) => ({ id, begun, executions }))).toEqual([
      { id: jobs[1]?.id, begun: true, executions: 1 },
      { id: jobs[2]?.id, begun: false, executions: 1 },
      { id: jobs[0]?.id, begun: false, executions: 1 },
    ]);
    expect(await store.executions(jobs[0]?.id ?? '')).toEqual([]);
    expect(await store.get(jobs[0]?.id ?? '')).toMatchObject({ status: 'running', executions: 0 });
    expect(await store.executions(jobs[1]?.id ?? '')).toMatchObject([{ outcome: 'running' }]);
  });

  it('treats a job in the list begin as started', async () => {
    const node = await newNode();
    const [job] = await buffered(node, 1);
    if (!job) throw new Error('nothing was claimed');
    expect((await turn(node, { begin: [keyOf(job)], mark: 1 })).gone).toEqual([]);
    const [execution] = await store.executions(job.id);
    expect(execution).toMatchObject({ outcome: 'running', number: 1 });
    const { begunAt } = (await store.get(job.id)) ?? {};
    expect(begunAt).toEqual(execution?.beganAt);
  });

  it('counts the execution of a started job once, and keeps its start time', async () => {
    const node = await newNode();
    const [done, retried, unbegun] = await buffered(node, 3);
    if (!done || !retried || !unbegun) throw new Error('nothing was claimed');
    await turn(node, { begin: [keyOf(done), keyOf(retried)], mark: 1 });
    const { begunAt } = (await store.get(done.id))!;
    expect(begunAt).toBeDefined();
    const answer = await turn(
      node,
      { forget: [1] },
      {
        settle: [
          { ...keyOf(done), outcome: 'succeeded', result: '1', ranMs: 5_000 },
          { ...keyOf(retried), outcome: 'retried', error: 'no', delayMs: 0, ranMs: 1_000 },
          { ...keyOf(unbegun), outcome: 'released', error: 'the node stops' },
        ],
      },
    );
    expect(answer).toMatchObject({ skipped: [], lost: [] });
    const ended = await store.get(done.id);
    expect(ended).toMatchObject({ status: 'succeeded', executions: 1, begunAt });
    expect(await store.get(retried.id)).toMatchObject({ status: 'pending', executions: 1 });
    expect(await store.executions(retried.id)).toMatchObject([{ outcome: 'retried', number: 1 }]);
    expect(await store.get(unbegun.id)).toMatchObject({ status: 'pending', executions: 0 });
    expect(await store.executions(unbegun.id)).toEqual([]);
  });

  it('records the outcome of a job whose start is in the same request', async () => {
    const node = await newNode();
    const [job] = await buffered(node, 1);
    const settle = [{ ...keyOf(job!), outcome: 'succeeded' as const, ranMs: 1 }];
    expect(await turn(node, { begin: [keyOf(job!)], mark: 1 }, { settle })).toMatchObject({
      recorded: [job!.id],
    });
    expect(await store.get(job!.id)).toMatchObject({ status: 'succeeded', executions: 1 });
  });

  it('counts a crash for jobs that a claim or mark has started, and releases the others without a crash', async () => {
    const node = await newNode();
    await store.insert(Array.from({ length: 4 }, () => node.job()));
    const { claimed } = await turn(node, { beginNow: 1 }, { want: 4 });
    const [byClaim, byMark, waiting, alsoWaiting] = claimed;
    if (!byClaim || !byMark || !waiting || !alsoWaiting) throw new Error('too few were claimed');
    await turn(node, { begin: [keyOf(byMark)], mark: 1 });
    expect(await node.crash()).toMatchObject({ buckets: 1, recovered: 2, failed: 0, unbegun: 2 });
    for (const { id } of [byClaim, byMark]) {
      expect(await store.get(id)).toMatchObject({ status: 'pending', crashes: 1, executions: 1 });
      expect(await store.executions(id)).toMatchObject([{ outcome: 'crashed', number: 1 }]);
    }
    for (const { id } of [waiting, alsoWaiting]) {
      expect(await store.get(id)).toMatchObject({ status: 'pending', crashes: 0, executions: 1 });
      expect(await store.executions(id)).toMatchObject([{ outcome: 'released', number: 1 }]);
    }
    // The owner that comes late has lost both kinds.
    const late = await turn(node, { begin: [keyOf(waiting)], mark: 2 });
    expect(late).toMatchObject({ owned: false, gone: [waiting.id] });
  });

  it('does not apply a recorded start to a later claim of the same job', async () => {
    const node = await newNode();
    const [job] = await buffered(node, 1);
    if (!job) throw new Error('nothing was claimed');
    await turn(node, { begin: [keyOf(job)], mark: 1 });
    const released = { ...keyOf(job), outcome: 'released' as const, error: 'back', ranMs: 1 };
    await turn(node, {}, { settle: [released] });
    const { claimed } = await turn(node, {}, { want: 1 });
    expect(claimed.map(({ id }) => id)).toEqual([job.id]);
    expect(await node.crash()).toMatchObject({ recovered: 0, unbegun: 1 });
    expect(await store.get(job.id)).toMatchObject({ crashes: 0 });
  });

  it('does not start a job that was canceled or has a pause request', async () => {
    const node = await newNode();
    const [canceled, paused, fine] = await buffered(node, 3);
    if (!canceled || !paused || !fine) throw new Error('nothing was claimed');
    await store.cancel(canceled.id);
    await store.control({ kind: 'pause' }, { ids: [paused.id] });
    const { gone } = await turn(node, { begin: [canceled, paused, fine].map(keyOf), mark: 1 });
    expect([...gone].sort()).toEqual([canceled.id, paused.id].sort());
    expect(await store.executions(canceled.id)).toEqual([]);
    expect(await store.get(canceled.id)).toMatchObject({ status: 'canceled', executions: 0 });
    await turn(node, {}, { settle: [{ ...keyOf(paused), outcome: 'released', error: 'to pause' }] });
    expect(await store.get(paused.id)).toMatchObject({ status: 'paused', executions: 0 });
  });

  it('keeps the execution of a job that is canceled after a mark has started it', async () => {
    const node = await newNode();
    const [job] = await buffered(node, 1);
    if (!job) throw new Error('nothing was claimed');
    await turn(node, { begin: [keyOf(job)], mark: 1 });
    await store.cancel(job.id);
    expect(await store.executions(job.id)).toMatchObject([{ outcome: 'canceled', number: 1 }]);
    expect(await store.get(job.id)).toMatchObject({ status: 'canceled', executions: 1 });
  });

  it("counts the execution of a marked job whose outcome is recorded in the application's transaction", async () => {
    const node = await newNode();
    const [job] = await buffered(node, 1);
    if (!job) throw new Error('nothing was claimed');
    await turn(node, { begin: [keyOf(job)], mark: 1 });
    await application.transaction(async (transaction) => {
      const stood = await store.settleWithin(transaction, { ...keyOf(job), outcome: 'succeeded' });
      expect(stood).toBe(true);
    });
    const ended = await store.get(job.id);
    expect(ended).toMatchObject({ status: 'succeeded', executions: 1 });
    expect(ended?.begunAt instanceof Date).toBe(true);
  });

  it('lists a marked job as started in its bucket only while the job runs', async () => {
    const node = await newNode();
    const shown = async () =>
      (await new PostgresBucketStore(store.session).buckets()).find(({ id }) => id === node.bucket.id);
    const jobs = await buffered(node, 4);
    await turn(node, { begin: jobs.slice(0, 2).map(keyOf), mark: 1 });
    expect(await shown()).toMatchObject({ begun: 2, buffered: 2 });
    await store.cancel(jobs[0]!.id);
    expect(await shown()).toMatchObject({ begun: 1, buffered: 2 });
    store.travel(90_000);
    const later = await shown().finally(() => store.travel(0));
    expect(later?.oldestBegunMs).toBeGreaterThanOrEqual(90_000);
  });
});
