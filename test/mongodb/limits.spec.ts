/** Forces the races and failures that an admission without locks must survive, by acting between two of its commands. */
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Collection, type Document } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { LIMIT, Limited } from '../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, idsOf, Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { borrowDatabase, type MongoTestDatabase } from '../support/mongodb/database.js';

const ORDERED = { concurrency: 1, isKeyed: true, order: 'kept' } as const;
const SUCCEEDED = { outcome: 'succeeded' } as const;
/** The request of a node that runs other jobs, and so races only for the permit. */
const OTHER = { handlers: [{ name: 'other', version: 1 }] };
// oxlint-disable-next-line typescript/unbound-method -- the spies call them with their own `this`
const { bulkWrite: send, aggregate: read, deleteMany: remove, updateMany } = Collection.prototype;

let database: MongoTestDatabase;
let opened: OpenedSubject;
beforeAll(async () => {
  database = await borrowDatabase();
});
afterAll(() => database.release());
afterEach(async () => {
  jest.restoreAllMocks();
  await opened.close();
});

async function begin(): Promise<{ scene: Scene; peer: Scene }> {
  await database.empty();
  opened = new OpenedSubject({ store: mongoStore({ client: database.client, url: database.url }) });
  const scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
  return { scene, peer: await scene.peer() };
}

/** Runs `action` once, before the next bulk write on a collection is sent. */
function beforeWrite(name: string, action: () => unknown): void {
  let isDone = false;
  jest.spyOn(Collection.prototype, 'bulkWrite').mockImplementation(async function (
    this: Collection,
    ...args
  ) {
    if (!isDone && this.collectionName === `ratchet.${name}`) {
      isDone = true;
      await action();
    }
    return send.apply(this, args);
  });
}

/** Refreshes the hints without claiming a job, so that the next admission writes nothing before its claim. */
const refresh = (limited: Limited) => limited.admit({ handlers: [] });

describe('an admission that has read a free permit', () => {
  it('claims nothing if another node takes the last seat first', async () => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1);
    const other = await limited.insert(1, '', { name: 'other' });
    let taken: string[] = [];
    beforeWrite('job', async () => (taken = await limited.on(peer).admitIds(OTHER)));
    expect([await limited.admitIds(), taken]).toEqual([[], other]);
  });

  it('keeps its slot from jobs without limits if it has missed an offer, and then loses the seat too', async () => {
    const { scene, peer } = await begin();
    // Only a node with a grace polls, and so takes offers.
    const limited = await Limited.declare(await scene.peer({ graceMs: HOUR_MS }), { concurrency: 1 });
    await limited.admit();
    await limited.insert(1);
    await limited.insert(1, '', { name: 'other' });
    await scene.jobs.insert([scene.node.job()]);
    const contenders = database.db.collection('ratchet.contender');
    const { matchedCount } = await contenders.updateMany({}, { $set: { offeredAtMs: 1 } });
    beforeWrite('job', () => limited.on(peer).admitIds(OTHER));
    const { claimed, pendingInMs } = await limited.admit({ want: 1 });

    expect([matchedCount, claimed]).toEqual([1, []]);
    expect(pendingInMs).toBeGreaterThan(0);
  });

  it('does not exceed a lowered concurrency while a job holds a higher seat', async () => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, { concurrency: 3 });
    await limited.insert(6);
    const running = await limited.admitAll();
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 2 } });
    for (const job of running.slice(0, 2)) await scene.node.settle(job, SUCCEEDED);
    await limited.insert(2, '', { name: 'other' });
    beforeWrite('job', () => limited.on(peer).admitIds(OTHER));
    expect(await limited.admitIds()).toEqual([]);
    expect(await scene.limits.list()).toMatchObject([{ running: 2 }]);
  });

  it('claims nothing if a handler of its node puts the key on hold meanwhile', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, {
      isKeyed: true,
      rateLimit: { max: 5, durationMs: HOUR_MS },
    });
    await limited.insert(1, 'a');
    const other = await limited.insert(1, 'b');
    beforeWrite('limit_key', () => scene.limits.hold(LIMIT, 'a', HOUR_MS));
    expect(await limited.admitIds()).toEqual(other);
  });

  it.each<[string, (peer: Scene) => Promise<unknown>, boolean]>([
    ['pauses the limit', ({ limits }) => limits.change(LIMIT, { kind: 'pause' }), false],
    ['puts the limit on hold', ({ limits }) => limits.hold(LIMIT, '', HOUR_MS), false],
    ['puts its key on hold', ({ limits }) => limits.hold(LIMIT, 'a', HOUR_MS), true],
  ])('releases its job if another process %s before the claim', async (_, stop, sparesOtherKey) => {
    const { scene } = await begin();
    const operator = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
      id: 'operator',
    });
    const limited = await Limited.declare(scene, {
      isKeyed: true,
      concurrency: 1,
      rateLimit: { max: 1, durationMs: HOUR_MS },
    });
    const [id] = await limited.insert(1, 'a');
    const other = await limited.insert(1, 'b');
    await refresh(limited);
    beforeWrite('job', () => stop(operator));
    expect(await limited.admitIds()).toEqual(sparesOtherKey ? other : []);

    // The released job has used neither its key's seat nor its key's only start.
    await operator.limits.change(LIMIT, { kind: 'resume' });
    expect((await limited.admitAll()).find((job) => job.id === id)).toMatchObject({ executions: 1 });
  });

  it('does not let the second job of an ordered key pass the retry of the first job', async () => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    const [first] = await limited.insert(2, 'a');
    await refresh(limited);
    // The other node claims the first job after this node has read the seats, and before it reads the queue.
    const claims: Awaited<ReturnType<Limited['admitAll']>> = [];
    const spy = jest.spyOn(Collection.prototype, 'aggregate').mockImplementation(function (
      this: Collection,
      ...args
    ) {
      const cursor = read.apply(this, args);
      if (this.collectionName !== 'ratchet.job') return cursor;
      spy.mockRestore();
      const toArray = cursor.toArray.bind(cursor);
      cursor.toArray = async () => {
        claims.push(await limited.on(peer).admitOne());
        const rows = await toArray();
        await peer.node.settle(claims[0]!, { outcome: 'retried', error: 'no', delayMs: HOUR_MS });
        return rows;
      };
      return cursor;
    });
    expect([await limited.admitIds(), idsOf(claims)]).toEqual([[], [first]]);
  });
});

describe('ordered jobs of different keys', () => {
  async function withKeys(...keys: string[]) {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    const ids: string[] = [];
    for (const key of keys) ids.push(...(await limited.insert(1, key)));
    await refresh(limited);
    return {
      scene,
      limited,
      ids,
      jobs: database.db.collection<{ _id: string; revision: string }>('ratchet.job'),
    };
  }

  it('share one update for their claims, and one for their successes', async () => {
    const { scene, limited, ids, jobs } = await withKeys('a', '$payload', 'c');
    const { mock } = jest.spyOn(Collection.prototype, 'bulkWrite');
    const { claimed } = await limited.admit();
    expect(await jobs.findOne({ _id: ids[1]! })).toMatchObject({
      executions: 1,
      seats: [{ permit: `${LIMIT}\t$payload`, no: 0, rateKey: '$payload', claimSeq: 1 }],
    });
    const settle = claimed.map(({ id, claimSeq }) => ({ id, claimSeq, ...SUCCEEDED }));
    expect((await scene.node.exchange({ settle })).recorded).toEqual(ids);
    const writes = mock.calls.filter(
      (_, no) => (mock.contexts[no] as Collection).collectionName === 'ratchet.job',
    );
    expect(writes.map(([operations]) => operations.length)).toEqual([1, 1]);
    const $or = ['seats', 'limits', 'keyQueue', 'queue'].map((field) => ({ [field]: { $exists: true } }));
    expect(await jobs.countDocuments({ $or })).toBe(0);
  });

  it('are claimed although the seat of the first one is taken meanwhile', async () => {
    const { scene, limited, ids, jobs } = await withKeys('a', 'b', 'c');
    const { id } = await scene.node.claimOne();
    beforeWrite('job', () =>
      jobs.updateOne({ _id: id }, { $set: { seats: [{ permit: `${LIMIT}\ta`, no: 0 }] } }),
    );
    expect(idsOf((await limited.admit()).claimed)).toEqual(ids.slice(1));
  });

  it('are not claimed at the revision that was read for another one', async () => {
    const { limited, ids, jobs } = await withKeys('a', 'b');
    const change = (_id = '') => jobs.updateOne({ _id }, { $set: { revision: 'one bulk write' } });
    await change(ids[1]);
    beforeWrite('job', () => change(ids[0]));
    expect(idsOf((await limited.admit()).claimed)).toEqual(ids.slice(1));
  });

  it('are claimed although an open transaction holds the first one', async () => {
    const { limited, ids, jobs } = await withKeys('a', 'b', 'c');
    await database.client.withSession(async (session) => {
      session.startTransaction();
      await jobs.updateOne({ _id: ids[0]! }, { $set: { revision: 'held' } }, { session });
      expect(await limited.admitIds()).toEqual(ids.slice(1));
    });
  });
});

describe('an admission under a rate limit', () => {
  const rateLimit = { max: 1, durationMs: HOUR_MS };

  it('claims nothing if another node reserves the last start first', async () => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, { rateLimit });
    await limited.insert(1);
    const other = await limited.insert(1, '', { name: 'other' });
    let taken: string[] = [];
    beforeWrite('limit_key', async () => (taken = await limited.on(peer).admitIds(OTHER)));
    expect([await limited.admitIds(), taken]).toEqual([[], other]);
  });

  it('claims nothing if its node freezes after the reservation, and withdraws that reservation', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { rateLimit });
    const ids = await limited.insert(1);
    beforeWrite('limit_key', () => scene.travel(6_000));
    expect(await limited.admit()).toMatchObject({ claimed: [], counted: false, nextDueInMs: 0 });
    expect(await limited.admitIds()).toEqual(ids);
  });

  it('merges the entries of many starts without losing a start', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { rateLimit: { max: 2_002, durationMs: HOUR_MS } });
    const nowMs = (await scene.jobs.now()).getTime();
    const starts = Array.from({ length: 2_000 }, (_, no) => ({
      atMs: nowMs - 100 * no,
      count: 1,
      isConfirmed: true,
    }));
    const keys = database.db.collection<{ _id: string; starts: Document[] }>('ratchet.limit_key');
    await keys.insertOne({ _id: `${LIMIT}\t`, limit: LIMIT, key: '', starts } as never);
    await limited.insert(3);
    expect((await limited.admitAll({ want: 1 })).length).toBe(2);
    expect((await keys.findOne())?.starts.length).toBeLessThan(500);
  });
});

describe('a waiting job still starts', () => {
  it.each([1, 2])('when a node dies at write %d of a refresh of the hints', async (fatal) => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    await limited.insert(1, 'a', { delayMs: HOUR_MS });
    await refresh(limited);
    const ids = await limited.insert(1, 'a');
    const die = (left: number): void =>
      beforeWrite('key_queue', () => (left > 1 ? die(left - 1) : Promise.reject(new Error('killed'))));
    die(fatal);
    await expect(limited.admit()).rejects.toThrow('killed');
    expect(await limited.on(peer).admitIds()).toEqual(ids);
  });

  it('when it arrives while another node deletes the hint of the empty queue', async () => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    await limited.insert(1, 'a');
    const { claimed } = await limited.admit();
    await scene.node.settle(claimed[0]!, SUCCEEDED);
    let ids: string[] = [];
    beforeWrite('key_queue', async () => {
      ids = await limited.insert(1, 'a');
      await refresh(limited.on(peer));
    });
    await refresh(limited);
    expect([ids.length, await limited.admitIds()]).toEqual([1, ids]);
  });

  it('when another node clears its flag between the read and the write of a reschedule', async () => {
    const { scene, peer } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    const ids = await limited.insert(1, 'a', { delayMs: HOUR_MS });
    beforeWrite('job', () => refresh(limited.on(peer)));
    await scene.jobs.control({ kind: 'reschedule', delayMs: 0 }, { ids });
    expect(await limited.admitIds()).toEqual(ids);
  });

  it('when the failed job that blocks it is discarded', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { ...ORDERED, order: 'held' });
    const [first = '', second] = await limited.insert(2, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'failed', error: 'no' });
    expect(await limited.admitIds()).toEqual([]);
    await scene.jobs.discard({ ids: [first] });
    expect(await limited.admitIds()).toEqual([second]);
  });
});

describe('a job that joins a queue without an order', () => {
  const countFlags = () =>
    database.db.collection('ratchet.job').countDocuments({ changedQueue: { $exists: true } });

  it('costs no write of a hint if it is behind a backlog, until many such jobs have joined', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { concurrency: 2 });
    await limited.insert(5);
    await refresh(limited);
    await limited.insert(1, '', { delayMs: HOUR_MS });
    const spy = jest.spyOn(Collection.prototype, 'bulkWrite');
    expect((await limited.admit()).claimed).toHaveLength(2);
    expect(spy.mock.contexts.map((one) => (one as Collection).collectionName)).toEqual(['ratchet.job']);

    await limited.insert(64, '', { delayMs: HOUR_MS });
    await refresh(limited);
    expect(await countFlags()).toBe(0);
  });

  it('starts at its time after the backlog in front of it has ended', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { concurrency: 5 });
    const backlog = await limited.insert(2);
    await refresh(limited);
    const later = await limited.insert(1, '', { delayMs: HOUR_MS });
    expect(await limited.admitIds()).toEqual(backlog.toSorted());
    expect((await limited.admit()).nextDueInMs).toBeGreaterThan(HOUR_MS - 60_000);
    scene.travel(HOUR_MS + 1_000);
    expect(await limited.admitIds()).toEqual(later);
  });

  it('starts at once if the other jobs of its queue are delayed', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1, '', { delayMs: HOUR_MS });
    await refresh(limited);
    const ids = await limited.insert(1);
    expect(idsOf((await limited.admit()).claimed)).toEqual(ids);
  });
});

describe('a slow refresh of the hints', () => {
  it('clears the flags behind the job at which its write has stopped', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    const [held = ''] = (await limited.insert(3, 'a')).toSorted();
    const jobs = database.db.collection<{ _id: string }>('ratchet.job');
    await database.client.withSession(async (session) => {
      session.startTransaction();
      await jobs.updateOne({ _id: held }, { $set: { revision: 'held' } }, { session });
      const flagged = () => jobs.distinct('_id', { changedQueue: { $exists: true } });
      // A busy server needs several refreshes.
      for (let round = 0; round < 20 && (await flagged()).length > 1; round += 1) await refresh(limited);
      expect(await flagged()).toEqual([held]);
    });
  });

  it('is left out once after it has made a claim too late', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, ORDERED);
    const spy = jest.spyOn(Collection.prototype, 'updateMany').mockImplementation(function (
      this: Collection,
      ...args
    ) {
      scene.travel(16_000);
      return updateMany.apply(this, args);
    });
    const first = await limited.insert(1, 'a');
    expect((await limited.admit()).claimed).toEqual([]);
    const second = await limited.insert(1, 'b');
    const { claimed, nextDueInMs } = await limited.admit();
    expect([idsOf(claimed), nextDueInMs]).toEqual([first, 0]);
    spy.mockRestore();
    expect(await limited.admitIds()).toEqual(second);
  });
});

it('an admission passes over a job that an open transaction holds', async () => {
  const { scene } = await begin();
  const limited = await Limited.declare(scene, { concurrency: 5 });
  const [held = '', ...others] = await limited.insert(3);
  await database.client.withSession(async (session) => {
    session.startTransaction();
    const jobs = database.db.collection<{ _id: string }>('ratchet.job');
    await jobs.updateOne({ _id: held }, { $set: { revision: 'held' } }, { session });
    expect(await limited.admitIds()).toEqual(others);
  });
});

it('a discard leaves a job whose handler still holds a permit', async () => {
  const { scene } = await begin();
  const limited = await Limited.declare(scene, { concurrency: 1 });
  await limited.insert(2);
  const job = await limited.admitOne();
  await scene.node.settle(job, { outcome: 'failed', error: 'timeout', keepPermitsMs: HOUR_MS });
  expect(await scene.jobs.discard({ ids: [job.id] })).toMatchObject({ deleted: 0, leftOut: 1 });
  expect(await limited.admitIds()).toEqual([]);
});

it('an admission reads few documents among 10 000 keys, of which half wait for the rate of one tenant', async () => {
  const { scene } = await begin();
  const limited = await Limited.declare(scene, { ...ORDERED, rateLimit: { max: 1, durationMs: HOUR_MS } });
  const jobs = Array.from({ length: 10_000 }, (_, no) => {
    const turn = { limit: LIMIT, key: `user ${no}`, rateKey: no < 5_000 ? 'large' : `tenant ${no}` };
    return scene.node.job({ limits: { turns: [turn], order: 'kept' } });
  });
  await scene.jobs.insert(jobs);
  // The first admissions list the queues, and park those of the large tenant. A busy server needs more of them.
  const { db } = database;
  const hasFlags = () => db.collection('ratchet.job').findOne({ changedQueue: { $gte: '' } });
  let startedCount = 0;
  for (let round = 0; round < 100 && (startedCount < 20 || (await hasFlags())); round += 1)
    startedCount += (await limited.admit()).claimed.length;

  await db.createCollection('system.profile', { capped: true, size: 8_000_000 });
  await db.command({ profile: 2 });
  const { claimed } = await limited.admit().finally(() => db.command({ profile: 0 }));
  const commands = await db
    .collection<{ keysExamined?: number; docsExamined?: number }>('system.profile')
    .find()
    .toArray();
  const examined = commands.reduce(
    (sum, { keysExamined = 0, docsExamined = 0 }) => sum + keysExamined + docsExamined,
    0,
  );
  expect(claimed.length).toBe(10);
  expect(examined).toBeGreaterThan(10);
  expect(examined).toBeLessThan(1_000);
}, 120_000);

it('the search for waiting jobs reads few documents beside delayed jobs and the backlog of another key', async () => {
  const { scene } = await begin();
  const limited = await Limited.declare(scene, ORDERED);
  await limited.insert(3_000, 'delayed', { delayMs: HOUR_MS });
  await limited.insert(3_000, 'busy');
  const { db } = database;
  await db.collection('system.profile').drop();
  await db.command({ profile: 2 });
  const found = await scene.limits
    .hasWaitingJobs([{ limit: LIMIT, key: 'idle' }])
    .finally(() => db.command({ profile: 0 }));
  const commands = await db.collection<{ keysExamined?: number }>('system.profile').find().toArray();
  const examined = commands.reduce((sum, { keysExamined = 0 }) => sum + keysExamined, 0);
  expect(found).toBe(false);
  expect(examined).toBeGreaterThan(0);
  expect(examined).toBeLessThan(300);
});

describe('retention', () => {
  it('deletes a job whose flag an admission clears between the two steps of the deletion', async () => {
    const { scene } = await begin();
    const limited = await Limited.declare(scene, { ...ORDERED, order: 'held' });
    await limited.insert(1, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'failed', error: 'no' });
    await scene.limits.change(LIMIT, { kind: 'unblock', key: 'a' });
    const flagged = () =>
      database.db.collection('ratchet.job').countDocuments({ changedQueue: { $exists: true } });
    const flags: number[] = [];
    jest.spyOn(Collection.prototype, 'deleteMany').mockImplementation(async function (
      this: Collection,
      ...args
    ) {
      const result = await remove.apply(this, args);
      if (this.collectionName === 'ratchet.job' && flags.length === 0) {
        flags.push(await flagged());
        await refresh(limited);
        flags.push(await flagged());
      }
      return result;
    });
    scene.travel(HOUR_MS);
    const { deadLettersDeleted } = await scene.jobs.retain({ historyMs: 1, executionMs: 1, deadLetterMs: 1 });

    expect(flags).toEqual([1, 0]);
    expect([deadLettersDeleted, await scene.jobs.count({})]).toEqual([1, 0]);
  });
});
