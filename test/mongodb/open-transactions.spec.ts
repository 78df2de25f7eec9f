/**
 * A write waits for a document that an open transaction has changed, and MongoDB has no `SKIP LOCKED`. So each write of
 * several jobs must give up on the held job in time, and still change the others.
 */
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type ClientSession, Collection, type MongoClient } from 'mongodb';
import { LOCK_WAIT_MS } from '../../lib/stores/mongodb/jobs/change-jobs.js';
import { noticesOf } from '../../lib/testing/contract/store/jobs/bench.js';
import { Limited } from '../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, idsOf, Scene } from '../../lib/testing/contract/store/scene.js';
import { jobAtWait, PAID, paid } from '../../lib/testing/contract/store/steps/helpers.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { until } from '../support/until.js';
import { useMongoSubject } from './mongo-subject.js';
import { runSingleJobs, SMALL_CLAIM } from './single-jobs.js';

const createSubject = useMongoSubject();
const ROLLBACK = new Error('The test rolls this transaction back.');
let scene: Scene;

beforeEach(async () => {
  const opened = new OpenedSubject(await createSubject());
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
});
afterEach(() => scene.opened.close());

/** Runs `work` while an open transaction holds the job. */
async function whileHeld(_id: string, work: () => Promise<void>): Promise<void> {
  const holding = scene.opened.inTransaction(async (handle) => {
    const session = handle as ClientSession & { client: MongoClient };
    const jobs = session.client.db().collection<{ _id: string }>('ratchet.job');
    await jobs.updateOne({ _id }, { $set: { isHeldByTest: true } }, { session });
    await work();
    throw ROLLBACK;
  });
  await holding.catch((error: unknown) => {
    if (error !== ROLLBACK) throw error;
  });
}

/** Creates three jobs. The job to hold is in the middle, so that a write meets it after one job and before another. */
async function threeOf<Job extends { id: string }>(create: () => Promise<Job>) {
  const [first, held, last] = [await create(), await create(), await create()];
  return { all: [first, held, last], held: held.id, others: [first.id, last.id] };
}

const statusesOf = (jobs: readonly { id: string }[]): Promise<string[]> =>
  Promise.all(jobs.map(async (job) => (await scene.view(job)).status));

it('a small claim passes over the oldest job while that job is held', async () => {
  await runSingleJobs(scene);
  const [held, free] = [await scene.node.inserted(), await scene.node.inserted()];
  await whileHeld(held.id, async () => {
    expect((await scene.node.exchange(SMALL_CLAIM)).claimed).toMatchObject([{ id: free.id }]);
  });
  expect(await statusesOf([held])).toEqual(['pending']);
});

it('optional tags wait only briefly for a held job', async () => {
  const { id } = await scene.node.claimOne();
  await whileHeld(id, async () => {
    const startMs = performance.now();
    await scene.jobs.addTags([{ id, tags: ['a'] }], 'optional').catch(() => undefined);
    expect(performance.now() - startMs).toBeLessThan(LOCK_WAIT_MS);
  });
});

it('optional tags are stored if the write ran out of time although no job is held', async () => {
  const job = await scene.node.claimOne();
  const timeLimit = Object.assign(new Error('operation exceeded time limit'), { code: 50 });
  const write = jest.spyOn(Collection.prototype, 'bulkWrite').mockRejectedValueOnce(timeLimit);
  try {
    await scene.jobs.addTags([{ id: job.id, tags: ['a'] }], 'optional');
    expect(write).toHaveBeenCalledTimes(2);
  } finally {
    write.mockRestore();
  }
  expect((await scene.view(job)).tags).toEqual(['a']);
});

describe('after one write has waited for a held job', () => {
  /** Checks that `work` sends no write that waits for the job. */
  async function withoutWait<T>(work: () => Promise<T>): Promise<T> {
    const startMs = performance.now();
    const result = await work();
    expect(performance.now() - startMs).toBeLessThan(LOCK_WAIT_MS);
    return result;
  }

  it('outcomes, progress, steps and heartbeats do not wait for it again', async () => {
    const [held, other] = [await scene.node.claimOne(), await scene.node.claimOne()];
    const settle = [held, other].map(({ id, claimSeq }) => ({ id, claimSeq, outcome: 'succeeded' as const }));
    const ref = { id: held.id, claimSeq: held.claimSeq };
    const holding = scene.opened.inJoinedTransaction(scene.connection, async (transaction) => {
      await scene.jobs.cancelWithin?.({ ids: [held.id] }, transaction);
      await scene.node.exchange({ settle: settle.slice(0, 1) });
      expect(await withoutWait(() => scene.node.exchange({ settle }))).toMatchObject({
        recorded: [other.id],
        skipped: [held.id],
        lost: [],
      });
      const progress = [{ ...ref, value: '1' }];
      expect((await withoutWait(() => scene.node.exchange({ progress }))).lost).toEqual([]);
      expect((await withoutWait(() => scene.steps.write([{ ...ref, records: [] }]))).skipped).toEqual([
        held.id,
      ]);
      expect(await withoutWait(() => noticesOf(scene.node.store.nodes, scene.node.ref))).toEqual([]);
      throw ROLLBACK;
    });
    await expect(holding).rejects.toThrow(ROLLBACK);
    expect((await scene.node.exchange({ settle: settle.slice(0, 1) })).recorded).toEqual([held.id]);
  });

  it.each(['claim', 'admission'])(
    'the next %s is due soon, and takes the job after the rollback',
    async (kind) => {
      const limited = kind === 'admission' && (await Limited.declare(scene, { concurrency: 5 }));
      const [held = ''] = limited ? await limited.insert(1) : [(await scene.node.inserted()).id];
      const claim = async () => await (limited ? limited.admit() : scene.node.exchange({ want: 1 }));
      await whileHeld(held, async () => {
        await claim();
        expect((await withoutWait(claim)).nextDueInMs).toBeLessThan(LOCK_WAIT_MS);
      });
      await until(async () => idsOf((await claim()).claimed).includes(held));
    },
  );
});

describe('while an open transaction holds one job', () => {
  it('claims take the other jobs, also when the held job is the first of its lane', async () => {
    const replaceable = { businessKey: 'key', onConflict: 'replace' } as const;
    await scene.node.inserted(replaceable);
    const others = [await scene.node.inserted(), await scene.node.inserted()];
    await scene.opened.inJoinedTransaction(scene.connection, async (transaction) => {
      await scene.jobs.insert([scene.node.job(replaceable)], transaction);
      expect(idsOf([...(await scene.node.claim(1)), ...(await scene.node.claim(1))])).toEqual(idsOf(others));
    });
    expect(await (await scene.peer()).node.claim()).toMatchObject([{ businessKey: 'key' }]);
  });

  it('one claim of many jobs takes all the others', async () => {
    const { held, others } = await threeOf(() => scene.node.inserted());
    await whileHeld(held, async () => expect(idsOf(await scene.node.claim())).toEqual(others));
  });

  it.each(['succeeded', 'failed'] as const)(
    'the outcome %s is recorded for the other jobs, and for the held job later',
    async (outcome) => {
      const { all, held, others } = await threeOf(() => scene.node.claimOne());
      const settle = all.map(({ id, claimSeq }) => ({ id, claimSeq, outcome }));
      await whileHeld(held, async () => {
        const { recorded, skipped, lost } = await scene.node.exchange({ settle });
        expect([recorded.toSorted(), skipped, lost]).toEqual([others, [held], []]);
      });
      expect((await scene.node.exchange({ settle: [settle[1]!] })).recorded).toEqual([held]);
    },
  );

  it('a signal wakes the other jobs, and the held job later', async () => {
    const { all, held } = await threeOf(() => jobAtWait(scene, PAID));
    await scene.steps.signal(paid());
    await whileHeld(held, async () => {
      expect((await scene.steps.wake()).again).toBeDefined();
      expect(await statusesOf(all)).toEqual(['pending', 'waiting', 'pending']);
    });
    await scene.steps.wake();
    expect(idsOf(await scene.node.claim())).toContain(held);
  });

  it('a bulk cancel changes the other jobs', async () => {
    const { all, held } = await threeOf(() => scene.node.inserted());
    await whileHeld(held, async () => {
      const { matched, changed } = await scene.jobs.control({ kind: 'cancel' }, { ids: idsOf(all) });
      expect([matched, changed.length]).toEqual([3, 2]);
    });
    expect(await statusesOf(all)).toEqual(['canceled', 'pending', 'canceled']);
  });

  it('a discard deletes the other jobs', async () => {
    const { all, held } = await threeOf(() => scene.failOne());
    await whileHeld(held, async () => {
      expect(await scene.jobs.discard({ ids: idsOf(all) })).toMatchObject({ matched: 3, deleted: 2 });
    });
    expect(await statusesOf([{ id: held }])).toEqual(['failed']);
  });

  it('a rescue frees the other jobs of a dead node, and the held job later', async () => {
    const { all, held } = await threeOf(() => scene.node.claimOne());
    const rescueAnHourLater = async () => {
      scene.travel(HOUR_MS);
      const { node, connection } = await scene.peer();
      const request = { node: node.ref, graceMs: 30_000, maxCrashRedeliveries: 3 };
      const { drained } = await connection.nodes.rescueLost(request);
      return drained.find(({ id }) => id === scene.node.bucket.id);
    };
    await whileHeld(held, async () => {
      expect(await rescueAnHourLater()).toMatchObject({ recovered: 2, stuck: [held] });
    });
    expect(await rescueAnHourLater()).toMatchObject({ recovered: 1, stuck: [] });
    for (const job of all) expect(await scene.view(job)).toMatchObject({ status: 'pending', crashes: 1 });
  });
});
