import { afterEach, beforeAll, afterAll, describe, expect, it } from '@jest/globals';
import { type ClientSession, MongoClient, ObjectId } from 'mongodb';
import {
  defineJob,
  Job,
  JobScheduler,
  type JobTransactionContext,
  RatchetBuckets,
  RatchetInstances,
  RatchetModule,
} from 'nestjs-ratchet';
import { RatchetHealthIndicator, RatchetHealthModule } from 'nestjs-ratchet/health';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { Accounts, Book } from '../../sample/shards/accounts.js';
import { createDatabases, ShardsModule } from '../../sample/shards/shards.module.js';
import { Apps } from '../support/module/app.js';
import { captureLogs, deferred } from '../support/engine-node.js';
import { type MongoServers, startShardedCluster } from '../support/mongodb/servers.mjs';
import { cli } from '../support/terminal.js';
import { until } from '../support/until.js';
import { watchWarnings } from '../support/warnings.js';

const apps = new Apps();
let servers: MongoServers;
let client: MongoClient;
beforeAll(async () => {
  servers = await startShardedCluster({ shards: 2 });
  client = await MongoClient.connect(`${servers.url}shop`);
  for (const enableSharding of ['shop', 'ratchet_sample'])
    await client.db('admin').command({ enableSharding, primaryShard: 'config' });
}, 120_000);
afterEach(() => apps.closeAll());
afterAll(async () => {
  await client.close();
  await servers.stop();
});

it("does not blame a transactional handler for a shard's election, but still for its own error", async () => {
  captureLogs();
  const Order = defineJob<string>('order', { maxRetries: 0 });
  const orders = await client.db().createCollection<{ _id: string }>('order');
  const [written, elected] = [deferred(), deferred()];
  class Orders {
    @Job(Order, { transactional: true })
    async order(_id: string, { transaction: session }: JobTransactionContext<ClientSession>): Promise<void> {
      await orders.insertOne({ _id }, { session });
      written.resolve();
      await elected.promise;
    }
  }
  const module = RatchetModule.forRoot({ store: mongoStore({ client }) });
  const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);

  const job = await scheduler.enqueue(Order, 'a');
  await written.promise;
  await servers.members[0]!.command({ replSetStepDown: 1, force: true });
  await servers.primary(servers.members.slice(0, 1));
  elected.resolve();
  await job.result();
  expect(await orders.distinct('_id')).toEqual(['a']);
  expect((await scheduler.get(job.id))?.claimSeq).not.toBe('1');

  await expect((await scheduler.enqueue(Order, 'a')).result()).rejects.toThrow(/E11000/);
}, 120_000);

it('warns once for each client that a job from a transaction can start before a plain read shows its data', async () => {
  const own = await MongoClient.connect(`${servers.url}shop`);
  try {
    const module = RatchetModule.forRoot({ store: mongoStore({ client: own }), worker: false });
    const scheduler = (await apps.boot({ imports: [module] })).get(JobScheduler);
    const logs = captureLogs();
    const warnings = () => logs.filter(({ line }) => line.includes('sharded cluster'));
    const Note = defineJob<number>('note');

    await scheduler.enqueueMany(Note, [{ payload: 1 }, { payload: 2 }]);
    expect(warnings()).toEqual([]);
    await own.withSession(async (transaction) => {
      for (const payload of [3, 4])
        await transaction.withTransaction(() => scheduler.enqueue(Note, payload, { transaction }));
    });
    expect(warnings()).toEqual([
      { level: 'warn', line: expect.stringMatching(/"note".*ctx.transaction.*snapshot/) },
    ]);
  } finally {
    await apps.closeAll();
    await own.close();
  }
}, 120_000);

describe('the sample with one database on each shard', () => {
  /** The jobs of the first account are on the shard of the app's data, and those of the second are on the other shard. */
  const [NEAR, FAR] = ['bob', 'ada'];
  const FAR_DATABASE = 'ratchet_sample_jobs1';
  const move = (to: string) => client.db('admin').command({ movePrimary: FAR_DATABASE, to });
  const warnings = watchWarnings();
  beforeAll(() => createDatabases(client), 120_000);

  async function boot(options?: Parameters<typeof ShardsModule.forRoot>[2]) {
    captureLogs();
    const app = await apps.boot({
      imports: [ShardsModule.forRoot(client, servers.url, options), RatchetHealthModule],
    });
    const [accounts, instances] = [app.get(Accounts), app.get(RatchetInstances)];
    const health = () => app.get(RatchetHealthIndicator).isReady().ratchet;
    const listening = () =>
      until(
        () =>
          Object.values(health().instances!).every(
            (one) => one.status === 'up' && one['coordinator'] === 'connected',
          ),
        60_000,
      );
    await listening();
    await accounts.bookings.deleteMany();
    await accounts.statements.deleteMany();
    return {
      accounts,
      health,
      listening,
      farBuckets: instances.pick('shards', FAR).get(RatchetBuckets),
      near: instances.pick('shards', NEAR).scheduler,
      far: instances.pick('shards', FAR).scheduler,
      book: (id: string, cents: number) =>
        client.withSession((session) => session.withTransaction(() => accounts.book(id, cents, session))),
      linesOf: async (_id: string) => (await accounts.statements.findOne({ _id }))?.lines,
    };
  }

  /** Holds the next execution of `Book` inside its transaction, after its write. */
  function holdNextJob({ statements }: Accounts) {
    const [reached, released] = [deferred(), deferred()];
    const update = statements.updateOne.bind(statements);
    statements.updateOne = async (...parameters) => {
      statements.updateOne = update;
      const result = await update(...parameters);
      reached.resolve();
      await released.promise;
      return result;
    };
    return { reached: reached.promise, release: () => released.resolve() };
  }

  async function describeCollections() {
    const db = client.db(FAR_DATABASE);
    const described: Record<string, unknown> = {};
    for await (const { name, options } of db.listCollections({}, { nameOnly: false }))
      described[name] = { options, indexes: new Set(await db.collection(name).indexes()) };
    return described;
  }

  it('commits and rolls back across shards, and runs the jobs of each account in order', async () => {
    const { accounts, book, linesOf } = await boot();
    await client.withSession(async (session) => {
      await session.withTransaction(async () => {
        for (const id of [NEAR, FAR]) await accounts.book(id, 0, session);
        await session.abortTransaction();
      });
      await session.withTransaction(async () => {
        for (const cents of [1, 2, 3]) for (const id of [NEAR, FAR]) await accounts.book(id, cents, session);
      });
    });
    for (const id of [NEAR, FAR]) {
      await (await book(id, 4)).result();
      expect(await linesOf(id)).toEqual([1, 2, 3, 4]);
    }
    expect(await accounts.bookings.countDocuments()).toBe(8);
    for (const [name, shard] of Object.entries({ jobs0: 'config', jobs1: 'shard1' })) {
      const jobs = client.db(`ratchet_sample_${name}`).collection('ratchet.job');
      expect(await jobs.countDocuments()).toBe(4);
      expect(await jobs.aggregate([{ $collStats: {} }]).toArray()).toMatchObject([{ shard }]);
    }
    expect(warnings()).toEqual(['SHARDS_COMMIT_LATE']);
  }, 120_000);

  it("waits for a booking whose shard commits after the job's shard, as a snapshot read does and a plain read does not", async () => {
    const { accounts, book, far, linesOf } = await boot();
    const late = servers.members[0]!;
    const waitingReads = (count: number) =>
      until(async () => {
        const filter = { 'command.find': 'bookings', prepareReadConflicts: { $gt: 0 } };
        const { inprog } = await late.command({ currentOp: 1, ...filter });
        return (inprog as unknown[]).length === count;
      });
    const configureFailPoint = 'hangBeforeCommitingTxn';
    await late.command({ configureFailPoint, mode: 'alwaysOn' });
    const booking = book(FAR, 7);
    let snapshot: Promise<unknown>;
    try {
      await waitingReads(1);
      expect(await accounts.bookings.findOne({})).toBeNull();
      expect(await accounts.bookings.findOne({}, { readConcern: 'majority' })).toBeNull();
      snapshot = accounts.bookings.findOne({}, { readConcern: 'snapshot' });
      await waitingReads(2);
    } finally {
      await late.command({ configureFailPoint, mode: 'off' });
    }

    expect(await snapshot).toMatchObject({ cents: 7 });
    const job = await booking;
    await job.result();
    expect(await linesOf(FAR)).toEqual([7]);
    expect(await far.get(job.id)).toMatchObject({ failures: 0 });
  }, 120_000);

  it('keeps jobs, keys, indexes and the cap of the wakeups when a database moves while the app is stopped', async () => {
    const before = await boot();
    const _id = new ObjectId();
    const [booking, options] = [
      { accountId: FAR, bookingId: _id.toHexString() },
      { businessKey: 'once', delay: '1h' },
    ] as const;
    const { id } = await before.far.enqueue(Book, booking, options);
    await apps.closeAll();
    const collections = await describeCollections();

    await move('config');

    expect(await describeCollections()).toEqual(collections);
    const { accounts, far, linesOf } = await boot();
    await accounts.bookings.insertOne({ _id, accountId: FAR, cents: 1 });
    const job = await far.enqueue(Book, booking, { ...options, onConflict: 'return' });
    expect(job.id).toBe(id);
    await far.reschedule(id, { delay: 0 });
    await job.result();
    expect(await linesOf(FAR)).toEqual([1]);
  }, 120_000);

  it('uses no retry, keeps the order and listens again when a database moves under a running job', async () => {
    await move('config');
    const { accounts, book, far, linesOf, listening } = await boot();
    const donor = servers.members[0]!;
    const failPoint = 'hangBeforeCloningData';
    const held = holdNextJob(accounts);
    const jobs = [await book(FAR, 1), await book(FAR, 2)];
    await held.reached;
    const { count } = await donor.command({ configureFailPoint: failPoint, mode: 'alwaysOn' });
    const moving = move('shard1');
    held.release();
    try {
      await donor.command({
        waitForFailPoint: failPoint,
        timesEntered: Number(count) + 1,
        maxTimeMS: 60_000,
      });
      await (await book(NEAR, 1)).result();
      const refused = ['x', 'y'].map((bookingId) => ({ payload: { accountId: FAR, bookingId } }));
      await expect(far.enqueueMany(Book, refused)).rejects.toMatchObject({
        kind: 'unavailable',
        message: expect.stringContaining('is moving a database to another shard'),
      });
    } finally {
      await donor.command({ configureFailPoint: failPoint, mode: 'off' });
      await moving;
    }

    await (await book(FAR, 3)).result();
    expect(await linesOf(FAR)).toEqual([1, 2, 3]);
    for (const { id } of jobs) expect(await far.get(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    await listening();
  }, 120_000);

  it('leaves the shared pool to the other instance while a shard is dead, and loses no job', async () => {
    await move('shard1');
    const { accounts, book, far, health, linesOf, near } = await boot({ heartbeat: { grace: '4s' } });
    const held = holdNextJob(accounts);
    const { id } = await book(FAR, 1);
    await book(FAR, 2);
    await held.reached;

    await servers.members[1]!.kill();
    held.release();
    // `mongos` holds each command for 15 seconds or more, so these calls could occupy the pool for longer than the test.
    const calls = Array.from({ length: 10 * client.options.maxPoolSize }, () => far.get(id));
    const ended = Promise.allSettled(calls);
    try {
      await (await book(NEAR, 1)).result();
      expect((await near.diagnose()).map(({ code }) => code)).not.toContain('database_unreachable');
      await until(() => /Instance "jobs1": .*heartbeat/.test(String(health().degraded)));
      expect(health().status).toBe('up');
      expect(await cli(`${servers.url}${FAR_DATABASE}`, 'diagnose')).toMatchObject({
        code: 3,
        err: expect.stringContaining('the shard of this database may be down'),
      });
    } finally {
      await servers.members[1]!.start();
      await ended;
    }

    await until(() => far.get(id).catch(() => undefined), 60_000);
    await (await book(FAR, 3)).result();
    expect([await linesOf(NEAR), await linesOf(FAR)]).toEqual([[1], [1, 2, 3]]);
    await until(() => !/heartbeat/.test(String(health().degraded)));
  }, 120_000);

  it('keeps the jobs and their order when a database moves to a shard that was added under the running app', async () => {
    const { book, farBuckets, linesOf, listening } = await boot();
    await farBuckets.pauseLane('default');
    await book(FAR, 1);

    const shard = await servers.addShard();
    await move(shard);

    const last = await book(FAR, 2);
    await farBuckets.resumeLane('default');
    await last.result();
    expect(await linesOf(FAR)).toEqual([1, 2]);
    const jobs = client.db(FAR_DATABASE).collection('ratchet.job');
    expect(await jobs.aggregate([{ $collStats: {} }]).toArray()).toMatchObject([{ shard }]);
    await listening();
  }, 120_000);
});
