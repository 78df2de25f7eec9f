import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { type Provider } from '@nestjs/common';
import { type ClientSession, type Document, MongoClient, type MongoClientOptions } from 'mongodb';
import mongoose from 'mongoose';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  type JobTransactionContext,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { proxySession } from '../../lib/stores/mongodb/transactions/session-view.js';
import { realTime } from '../../lib/support/timing/clock.js';
import { deferred } from '../support/engine-node.js';
import { createFlakyNetwork } from '../support/flaky-network.js';
import { connectionOf, HandlerApps, type Options } from '../support/handler-app.js';
import { changeUrl, type MongoTestDatabase } from '../support/mongodb/database.js';
import { startReplicaSet } from '../support/mongodb/servers.mjs';
import { newJob, registerTestNode } from '../support/store.js';
import { until } from '../support/until.js';
import { OtherProcess } from '../behaviour/worker/other-process.js';

const apps = new HandlerApps();
const toClose: { close(): Promise<unknown> }[] = [];
afterEach(async () => {
  jest.restoreAllMocks();
  for (const one of toClose.splice(0)) await one.close();
});

const Echo = defineJob<unknown>('echo');
const CLIENTS = ['MongoClient', 'Mongoose'] as const;

interface BootOptions extends Options {
  readonly kind?: (typeof CLIENTS)[number];
  readonly url?: string;
  readonly providers?: Provider[];
  readonly driver?: MongoClientOptions;
  readonly handlers?: Parameters<HandlerApps['boot']>[0];
}

function database(): MongoTestDatabase {
  return (apps.testStore as unknown as { database: MongoTestDatabase }).database;
}

/** Boots an app that shares its client with Ratchet, and that stores orders. It has a worker only if it has handlers. */
async function boot({
  kind,
  url = database().url,
  driver,
  handlers,
  providers,
  ...options
}: BootOptions = {}) {
  const connection = kind === 'Mongoose' ? await mongoose.createConnection(url).asPromise() : undefined;
  // Mongoose has its own copy of the driver, whose classes TypeScript tells apart from ours.
  const client =
    (connection?.getClient() as MongoClient | undefined) ?? (await MongoClient.connect(url, driver));
  toClose.push(connection ?? client);
  const orders = await client.db().createCollection<{ _id: string; count?: number }>('app.order');
  const store = mongoStore({ client: connection ?? client });
  const { app, scheduler } = await apps.boot(
    handlers ?? {},
    {
      store,
      ...(!handlers && { worker: false }),
      ...options,
    },
    { providers },
  );
  const transaction = <T>(work: (session: ClientSession) => Promise<T>): Promise<T> =>
    connection?.transaction((session) => work(session as unknown as ClientSession)) ??
    client.withSession((session) => session.withTransaction(work));
  const begin = (): ClientSession => {
    const session = client.startSession();
    session.startTransaction();
    return session;
  };
  const payloads = async (): Promise<unknown[]> =>
    (await new OtherProcess(connectionOf(app)).jobs()).map(({ payload }) => payload);
  return { app, scheduler, client, orders, transaction, begin, payloads };
}

describe.each(CLIENTS)('enqueue in a transaction of %s', (kind) => {
  it("commits a job that was not awaited together with the app's documents", async () => {
    const { scheduler, transaction, orders, payloads } = await boot({ kind });
    await transaction(async (session) => {
      await orders.insertOne({ _id: 'kept' }, { session });
      void scheduler.enqueue(Echo, 'kept', { transaction: session });
    });
    expect([await orders.distinct('_id'), await payloads()]).toEqual([['kept'], ['kept']]);
  });

  it("rolls back a job that was not awaited together with the app's documents", async () => {
    const { scheduler, transaction, orders, payloads } = await boot({ kind });
    const failing = transaction(async (session) => {
      await orders.insertOne({ _id: 'lost' }, { session });
      void scheduler.enqueue(Echo, 'lost', { transaction: session });
      throw new Error('out of stock');
    });
    await expect(failing).rejects.toThrow('out of stock');
    expect([await orders.distinct('_id'), await payloads()]).toEqual([[], []]);
  });

  it('leaves the transaction usable after a key was found to be taken', async () => {
    const { scheduler, transaction, orders, payloads } = await boot({ kind });
    const first = await scheduler.enqueue(Echo, 'first', { businessKey: 'b', idempotencyKey: 'i' });
    await transaction(async (session) => {
      const repeated = await scheduler.enqueue(Echo, 'again', { idempotencyKey: 'i', transaction: session });
      expect(repeated.id).toBe(first.id);
      const rival = scheduler.enqueue(Echo, 'rival', { businessKey: 'b', transaction: session });
      await expect(rival).rejects.toMatchObject({ code: 'BUSINESS_KEY_HELD' });
      await orders.insertOne({ _id: 'kept' }, { session });
    });
    expect([await orders.distinct('_id'), await payloads()]).toEqual([['kept'], ['first']]);
  });

  it('is repeated by the driver after a race for a key, and keeps only the jobs of the last attempt', async () => {
    const { scheduler, transaction, orders, payloads } = await boot({ kind });
    let attempts = 0;
    const job = await transaction(async (session) => {
      attempts += 1;
      await orders.findOne({}, { session });
      if (attempts === 1) await scheduler.enqueue(Echo, 'winner', { idempotencyKey: 'i' });
      await scheduler.enqueue(Echo, `attempt ${attempts}`, { transaction: session });
      return await scheduler.enqueue(Echo, 'loser', { idempotencyKey: 'i', transaction: session });
    });
    expect(await payloads()).toEqual(['winner', 'attempt 2']);
    expect(await scheduler.get(job.id)).toMatchObject({ payload: 'winner' });
  });
});

describe('enqueue with a session that the app commits itself', () => {
  it('keeps a job that was not awaited in its own transaction when the session begins the next one', async () => {
    const { scheduler, begin, payloads } = await boot();
    const session = begin();
    const aborted = scheduler.enqueue(Echo, 'aborted', { transaction: session });
    await session.abortTransaction();
    session.startTransaction();
    const committed = scheduler.enqueue(Echo, 'committed', { transaction: session });
    await session.commitTransaction();
    session.startTransaction();
    const ended = scheduler.enqueue(Echo, 'ended', { transaction: session });
    await session.endSession();
    expect(await payloads()).toEqual(['committed']);
    expect(await scheduler.get((await committed).id)).toMatchObject({ status: 'pending' });
    for (const lost of [aborted, ended])
      await expect((await lost).result()).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
  });

  it('rejects a session that has no transaction, is committing, has ended, or belongs to another client', async () => {
    const { scheduler, client, begin, payloads } = await boot();
    const codeFor = (transaction: ClientSession): Promise<unknown> =>
      scheduler
        .enqueue(Echo, 'rejected', { transaction })
        .catch((error: unknown) => (error as { code: string }).code);
    const [committing, ended, foreign] = [begin(), begin(), database().client.startSession()];
    await scheduler.enqueue(Echo, 'kept', { transaction: committing });
    const commit = committing.commitTransaction();
    expect(await codeFor(committing)).toBe('TRANSACTION_NOT_ACTIVE');
    await commit;
    await ended.endSession();
    foreign.startTransaction();
    expect(await codeFor(client.startSession())).toBe('TRANSACTION_NOT_ACTIVE');
    expect(await codeFor(ended)).toBe('TRANSACTION_NOT_ACTIVE');
    expect(await codeFor(foreign)).toBe('FOREIGN_TRANSACTION');
    expect(await payloads()).toEqual(['kept']);
  });

  it('runs the job once when a commit with an unknown result is repeated', async () => {
    const { primary } = await database().db.command({ hello: 1 });
    const direct = changeUrl(database().url, { hosts: String(primary), directConnection: 'true' });
    const network = await createFlakyNetwork(direct);
    const ran: unknown[] = [];
    const { scheduler, begin } = await boot({
      url: network.url,
      driver: { serverSelectionTimeoutMS: 1_500 },
      handlers: { echo: [Echo, (payload: unknown) => ran.push(payload)] },
    });
    toClose.push(network);
    const session = begin();
    const job = await scheduler.enqueue(Echo, 'in doubt', { transaction: session });
    network.refuse();
    await expect(session.commitTransaction()).rejects.toThrow();
    network.restore();
    const result = job.result();
    // The poll that finds this job's result also finds the other job missing, which must not end the wait.
    await (await scheduler.enqueue(Echo, 'meanwhile')).result();
    await session.commitTransaction();
    await result;
    expect(ran).toEqual(['meanwhile', 'in doubt']);
  });

  it('makes a job visible to Ratchet as soon as a commit with w: 1 has returned', async () => {
    const { scheduler, client } = await boot({
      url: changeUrl(database().url, { w: '1' }),
      handlers: { echo: [Echo, (payload: unknown) => payload] },
    });
    for (let round = 0; round < 10; round += 1) {
      const job = await client.withSession((session) =>
        session.withTransaction(() => scheduler.enqueue(Echo, round, { transaction: session })),
      );
      // The claim after the wakeup reads in the same way as `get`.
      expect(await scheduler.get(job.id)).toBeDefined();
      expect(await job.result()).toBe(round);
    }
  });

  it("waits for the app's own write concern, and then also for a majority", async () => {
    const servers = await startReplicaSet();
    try {
      // One member cannot satisfy `w: 2`. A named concern is handled in the same way.
      const [member] = servers.members;
      const members = [{ _id: 0, host: member!.host, tags: { zone: 'a' } }];
      const settings = { getLastErrorModes: { oneZone: { zone: 1 } } };
      await member!.command({ replSetReconfig: { _id: 'rs', version: 2, members, settings } });
      const url = changeUrl(servers.url, { database: 'shop', w: 'oneZone' });
      const driver = { monitorCommands: true };
      const { app, scheduler, client, transaction } = await boot({ url, driver });
      const concerns: unknown[] = [];
      client.on('commandStarted', ({ commandName, command }) => {
        if (commandName === 'commitTransaction') concerns.push(command['writeConcern']);
      });
      await transaction((session) => scheduler.enqueue(Echo, 0, { transaction: session }));
      expect([concerns, await scheduler.count()]).toMatchObject([[{ w: 'oneZone' }, { w: 'majority' }], 1]);
      await app.close();
      await client.close();
    } finally {
      await servers.stop();
    }
  });
});

describe('the transaction of a handler', () => {
  it('commits in the first execution although the handler reports progress', async () => {
    const Report = defineJob('report');
    class Reports {
      @Job(Report, { transactional: true })
      async report(_: unknown, ctx: JobTransactionContext<ClientSession>): Promise<void> {
        await orders.insertOne({ _id: 'kept' }, { session: ctx.transaction });
        ctx.progress('half');
        // The exchange that claims this job would take the report along.
        await (await scheduler.enqueue(Echo, 0, { transaction: false })).result();
      }
    }
    const { scheduler, orders } = await boot({ handlers: { echo: [Echo, () => 0] }, providers: [Reports] });
    const job = await scheduler.enqueue(Report);
    await job.result();
    expect(await scheduler.get(job.id)).toMatchObject({ claimSeq: '1', progress: 'half' });
    expect(await orders.distinct('_id')).toEqual(['kept']);
  });

  it("is aborted by the rescue of its job, while the app's own transactions go on", async () => {
    const { app, scheduler, orders, begin } = await boot();
    const store = connectionOf(app);
    const { id } = await scheduler.enqueue(Echo, 0);
    const node = await registerTestNode(store.nodes);
    const claim = await new OtherProcess(store).claimFor(await store.nodes.openBucket(node, 'default'), id);
    const request = { claim, owner: 'Frozen.handle', isolation: undefined };
    const frozen = (await store.transactions!.forHandlers!.begin(request))!;
    await orders.insertOne({ _id: 'held' }, { session: frozen.handle as ClientSession });
    const own = begin();
    await orders.insertOne({ _id: 'own' }, { session: own });

    await store.nodes.rescueOwn(await registerTestNode(store.nodes, node.id), 3);
    await orders.insertOne({ _id: 'held', count: 2 }, { maxTimeMS: 5_000 });
    await own.commitTransaction();
    expect(await orders.find().sort('_id').toArray()).toEqual([{ _id: 'held', count: 2 }, { _id: 'own' }]);
    await frozen.end();
  });

  it("keeps a job with history: 'drop' while an earlier handler of that job still holds a permit", async () => {
    const Once = defineJob('once', {
      concurrency: 2,
      history: 'drop',
      timeout: 500,
      backoff: { type: 'none' },
    });
    const [hung, starts] = [deferred(), [] as unknown[]];
    class Hanging {
      @Job(Once, { transactional: true })
      async run(): Promise<void> {
        if (starts.push(0) === 1) await hung.promise;
      }
    }
    const { scheduler } = await boot({ handlers: {}, providers: [Hanging] });
    const { id } = await scheduler.enqueue(Once);
    try {
      await until(async () => ['succeeded', undefined].includes((await scheduler.get(id))?.status));
      expect(await database().db.collection('ratchet.job').distinct('seats.claimSeq')).toEqual([1]);
    } finally {
      hung.resolve();
    }
  });

  it('is refused at boot with the isolation level SERIALIZABLE, which a snapshot does not give', async () => {
    class Strict {
      @Job('repeatable', { transactional: { isolation: 'REPEATABLE READ' } })
      repeatable(): void {}

      @Job('serializable', { transactional: { isolation: 'SERIALIZABLE' } })
      serializable(): void {}
    }
    await expect(boot({ handlers: {}, providers: [Strict] })).rejects.toThrow(
      /^STORE_UNSUPPORTED: the isolation level SERIALIZABLE \(Strict\.serializable\) needs/,
    );
  });

  it('does not run a step with the isolation level SERIALIZABLE', async () => {
    const Flow = defineJob('flow', { maxRetries: 0 });
    const flow = (_: unknown, ctx: JobContext) =>
      ctx.step('write', () => 'ran', { transactional: { isolation: 'SERIALIZABLE' } });
    const { scheduler } = await boot({ handlers: { flow: [Flow, flow] } });
    await expect((await scheduler.enqueue(Flow)).result()).rejects.toThrow('isolation level SERIALIZABLE');
  });
});

describe('a driver whose sessions have another shape', () => {
  const reused = { state: 'STARTING_TRANSACTION', options: { writeConcern: { w: 'majority' } } };
  it.each<[string, () => Record<string, unknown>]>([
    ['transaction', () => ({ transaction: undefined })],
    ['transaction', () => ({ transaction: reused })],
    ['transaction.state', () => ({ transaction: { options: { writeConcern: { w: 'majority' } } } })],
    ['transaction.options', () => ({ transaction: { state: 'STARTING_TRANSACTION' } })],
    ['client', () => ({ client: undefined })],
    ['sessionPool', () => ({ sessionPool: {} })],
  ])('fails the boot with an error that names ClientSession.%s', async (member, changes) => {
    const client = await MongoClient.connect(database().url);
    toClose.push(client);
    const startSession = client.startSession.bind(client);
    client.startSession = (options) => {
      const session = startSession(options);
      const getters = Object.keys(changes()).map((key) => [key, () => changes()[key]] as const);
      return proxySession(session, Object.fromEntries(getters));
    };
    await expect(apps.boot({}, { store: mongoStore({ client }), worker: false })).rejects.toThrow(
      `UNSUPPORTED_LIBRARY: Ratchet needs ClientSession.${member} of the package mongodb`,
    );
  });

  it('fails the boot if the prototype of a session has no serverSession', async () => {
    const client = await MongoClient.connect(database().url);
    toClose.push(client);
    const startSession = client.startSession.bind(client);
    client.startSession = (options) => new Proxy(startSession(options), { getPrototypeOf: () => ({}) });
    await expect(apps.boot({}, { store: mongoStore({ client }), worker: false })).rejects.toThrow(
      'UNSUPPORTED_LIBRARY: Ratchet needs ClientSession.serverSession of the package mongodb',
    );
  });
});

describe('large enqueues', () => {
  const limits = { payloadBytes: 20_000_000 };

  it('runs a job of nearly 9 MB, and rejects a larger one without breaking the transaction', async () => {
    const { scheduler, transaction } = await boot({
      limits,
      handlers: { echo: [Echo, (text: string, ctx) => ctx.step('measure', () => text.length)] },
    });
    const job = await transaction(async (session) => {
      const tooLarge = scheduler.enqueue(Echo, '€'.repeat(3_000_000), { transaction: session });
      await expect(tooLarge).rejects.toThrow('9000002 bytes, but the limit on MongoDB is 9000000 bytes');
      return await scheduler.enqueue(Echo, 'x'.repeat(8_999_000), { transaction: session });
    });
    expect(await job.result()).toBe(8_999_000);
  });

  it('splits the keys of a large insert over several reads, because a command may have only 16 MB', async () => {
    const { app, client } = await boot({ driver: { monitorCommands: true } });
    const jobsOf = (length: number) =>
      Array.from({ length }, (_, index) =>
        newJob({
          businessKey: `b${index}`,
          idempotencyKey: { key: `i${index}`, expiresInMs: 60_000 },
        }),
      );
    const keyCounts: number[] = [];
    client.on('commandStarted', ({ commandName, command }) => {
      if (commandName === 'find') keyCounts.push(JSON.stringify(command).split(/"[bi]\d+"/).length - 1);
    });
    await connectionOf(app).jobs.insert(jobsOf(2_001));
    // A read names each of its 2 000 idempotency keys twice: as a global key, and as the key of any tenant.
    expect(keyCounts.filter((count) => count > 0)).toEqual([4_000, 2, 2_000, 1]);
  });

  it('merges the calls for many debounce keys without a command for each key', async () => {
    const Sync = defineJob<{ key: string }>('sync', { debounce: { period: 60_000, key: ({ key }) => key } });
    const { scheduler, client } = await boot({ driver: { monitorCommands: true } });
    const calls = Array.from({ length: 50 }, (_, index) => ({ payload: { key: String(index) } }));
    const first = await scheduler.enqueueMany(Sync, calls);
    let commands = 0;
    client.on('commandStarted', () => (commands += 1));
    const second = await scheduler.enqueueMany(Sync, calls);
    expect(second.map(({ id }) => id)).toEqual(first.map(({ id }) => id));
    expect(commands).toBeLessThan(20);
  });

  it('saves all or none of an enqueueMany that needs several commands', async () => {
    const { scheduler, begin } = await boot();
    const jobs = Array.from({ length: 40 }, (_, index) => ({
      payload: 'x'.repeat(500_000),
      options: { businessKey: String(index) },
    }));
    // The insert cannot read this key, so it fails only when it writes its last job.
    const rival = begin();
    await scheduler.enqueue(Echo, 0, { businessKey: '39', transaction: rival });
    const [session, conflict] = [begin(), { errorLabels: ['TransientTransactionError'] }];
    await expect(scheduler.enqueueMany(Echo, jobs, { transaction: session })).rejects.toMatchObject(conflict);
    await expect(session.commitTransaction()).rejects.toMatchObject(conflict);
    await rival.abortTransaction();
    expect(await scheduler.count({})).toBe(0);
    await scheduler.enqueueMany(Echo, jobs);
    expect(await scheduler.count({})).toBe(40);
  });

  it('rejects an enqueueMany that is too slow for one transaction, and saves none of its jobs', async () => {
    const { scheduler, client, begin } = await boot({ driver: { monitorCommands: true } });
    const monotonicMs = realTime.monotonicMs.bind(realTime);
    client.on('commandSucceeded', ({ commandName }) => {
      if (commandName === 'insert')
        jest.spyOn(realTime, 'monotonicMs').mockImplementation(() => monotonicMs() + 41_000);
    });
    const jobs = Array.from({ length: 2_001 }, () => ({ payload: 0 }));
    const [transaction, message] = [begin(), 'cannot save 2001 jobs in one transaction'];
    await expect(scheduler.enqueueMany(Echo, jobs, { transaction })).rejects.toThrow(message);
    await expect(transaction.commitTransaction()).rejects.toThrow(message);
    expect(await scheduler.count({})).toBe(0);
  });
});

describe("users' text that looks like an operator or a field path", () => {
  it.each(['$payload', 'a.b', '{ $ne: null }'])('stays text if it is %s', async (text) => {
    const value: Document = { [text]: text, $ne: null, nested: { $set: { status: '$$REMOVE' } } };
    const Signal = defineSignal<Document>(text);
    const Flow = defineJob<Document>(text, { maxRetries: 1, backoff: { type: 'none' } });
    const waiting = deferred();
    const seen: unknown[] = [];
    const flow = async (payload: Document, ctx: JobContext): Promise<void> => {
      const saved = await ctx.step(text, () => text);
      waiting.resolve();
      const signal = await ctx.waitForSignal(`${text} wait`, Signal, { key: text });
      ctx.progress(value);
      seen.push([payload, ctx.metadata, saved, signal]);
      throw seen.length === 1 ? new Error(text) : new UnrecoverableError(text);
    };
    const { scheduler, transaction } = await boot({ handlers: { flow: [Flow, flow] } });
    const attributes = { businessKey: text, tags: [text], metadata: value };
    await scheduler.enqueue(Echo, 'a bystander', { businessKey: 'other', tags: ['other'] });
    const job = await transaction((session) =>
      scheduler.enqueue(Flow, value, { ...attributes, idempotencyKey: text, transaction: session }),
    );
    await waiting.promise;
    await transaction(async (session) => {
      await scheduler.signal(Signal, { wrong: true }, { key: 'other', transaction: session });
      await scheduler.signal(Signal, value, { key: text, id: text, transaction: session });
    });
    await expect(job.result()).rejects.toThrow(text);

    expect(seen).toEqual([0, 1].map(() => [value, value, text, value]));
    const stored = { ...attributes, payload: value, progress: value, error: expect.stringContaining(text) };
    expect(await scheduler.get(job.id)).toMatchObject(stored);
    expect((await scheduler.steps(job.id)).map(({ name }) => name)).toEqual([text, `${text} wait`]);
    expect([await scheduler.count({ tag: text }), await scheduler.count({ businessKey: text })]).toEqual([
      1, 1,
    ]);
  });
});
