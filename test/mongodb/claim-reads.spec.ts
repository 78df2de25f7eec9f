/** A claim leaves out queries according to what its previous read found. These cases cover backlogs and single jobs. */
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { BSON, Collection, Db } from 'mongodb';
import { HOUR_MS, idsOf, Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { REQUESTS } from './chaos/mongo-chaos-store.js';
import { useMongoSubject } from './mongo-subject.js';
import { runSingleJobs, SMALL_CLAIM } from './single-jobs.js';

const createSubject = useMongoSubject();
let scene: Scene;

beforeEach(async () => {
  const opened = new OpenedSubject(await createSubject());
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
});
afterEach(() => scene.opened.close());

async function insertJobs(count: number, priority: 2 | 3 = 2): Promise<string[]> {
  const ids: string[] = [];
  while (ids.length < count) ids.push((await scene.node.inserted({ priority })).id);
  return ids;
}

it('the first claim of a backlog takes the oldest jobs, also if another priority already has a backlog', async () => {
  const normal = await insertJobs(8);
  expect(idsOf(await scene.node.claim(2))).toEqual(normal.slice(0, 2));
  const urgent = await insertJobs(8, 3);
  expect(idsOf(await scene.node.claim(2))).toEqual(urgent.slice(0, 2));
});

it('the claim that ends a backlog reports when the next job is due', async () => {
  await insertJobs(4);
  await scene.node.inserted({ delayMs: HOUR_MS });
  await scene.node.claim(2);
  const { claimed, nextDueInMs } = await scene.node.exchange({ want: 10 });
  expect(claimed).toHaveLength(2);
  expect(nextDueInMs).toBeGreaterThan(HOUR_MS / 2);
});

describe('a small claim after several wakeups for single jobs', () => {
  beforeEach(() => runSingleJobs(scene));
  afterEach(() => void jest.restoreAllMocks());

  async function claim() {
    const sent = jest.spyOn(Db.prototype, 'command');
    const reads = jest.spyOn(Collection.prototype, 'aggregate');
    const writes = jest.spyOn(Collection.prototype, 'bulkWrite');
    const answer = await scene.node.exchange(SMALL_CLAIM);
    const takes = sent.mock.calls.filter(([command]) => 'findAndModify' in command).length;
    const others = reads.mock.calls.length + writes.mock.calls.length;
    jest.restoreAllMocks();
    return { ...answer, ids: idsOf(answer.claimed), takes, others };
  }

  it('needs one write and one read, and leaves the jobs that the node must not run', async () => {
    for (const other of [{ name: 'other' }, { version: 99 }, { lane: 'other' }, { delayMs: HOUR_MS }])
      await scene.node.inserted(other);
    const [id] = await insertJobs(1, 3);
    expect(await claim()).toMatchObject({
      claimed: [{ id, started: true, executions: 1 }],
      takes: 1,
      others: 1,
    });
  });

  it('is not mistaken for another request by the chaos tests', async () => {
    const sent = jest.spyOn(Db.prototype, 'command');
    await scene.node.exchange(SMALL_CLAIM);
    const [take] = sent.mock.calls.find(([command]) => 'findAndModify' in command)!;
    const bytes = Buffer.from(BSON.serialize(take)).toString('latin1');
    const matches = Object.entries(REQUESTS).filter(([, pattern]) => pattern.test(bytes));
    expect(matches.map(([name]) => name)).toEqual(['claim']);
  });

  it('returns all due jobs in the order of their priorities', async () => {
    const [normal, urgent] = [await insertJobs(2), await insertJobs(1, 3)];
    const claimed = [...urgent, ...normal].map((id) => ({ id, executions: 1 }));
    expect(await claim()).toMatchObject({ claimed, takes: 1 });
  });

  it('releases the oldest job if more urgent jobs need all slots', async () => {
    const [[id], urgent] = [await insertJobs(1), await insertJobs(SMALL_CLAIM.want, 3)];
    expect(await claim()).toMatchObject({ ids: urgent, takes: 1 });
    expect(await claim()).toMatchObject({ claimed: [{ id, executions: 1 }], takes: 0 });
  });

  it.each<[string, () => Promise<unknown>]>([
    ['its lane is paused', () => scene.connection.buckets.pauseLane(scene.node.bucket.lane)],
    ['its node was removed', () => scene.connection.nodes.removeNode(scene.node.ref)],
  ])('releases its job if %s', async (_, stop) => {
    await stop();
    const job = await scene.node.inserted();
    expect(await claim()).toMatchObject({ ids: [], takes: 1 });
    expect(await scene.view(job)).toMatchObject({ status: 'pending', executions: 0 });
    expect(await claim()).toMatchObject({ ids: [], takes: 0 });
  });

  it('stops writing first if every fifth claim finds no job', async () => {
    expect(await claim()).toMatchObject({ takes: 1, others: 1 });
    await runSingleJobs(scene);
    expect(await claim()).toMatchObject({ takes: 0, others: 1 });
  });
});
