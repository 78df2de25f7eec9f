/** Checks the manual's recipes for a server, and that the usual mistakes of an app on MongoDB get messages that name the fix. */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { type ClientSession, Decimal128, Long, MongoClient } from 'mongodb';
import mongoose, { type ConnectOptions } from 'mongoose';
import { defineJob, defineSignal, Job, type JobContext } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { DataSource } from 'typeorm';
import { HandlerApps, type Options } from '../support/handler-app.js';
import { changeUrl, type MongoTestDatabase } from '../support/mongodb/database.js';
import { startStandalone, startWithAuthentication } from '../support/mongodb/servers.mjs';

const apps = new HandlerApps();
const toEnd: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const end of toEnd.splice(0).reverse()) await end();
  jest.restoreAllMocks();
});

const Work = defineJob<unknown>('work', { maxRetries: 0 });
const database = () => (apps.testStore as unknown as { database: MongoTestDatabase }).database;

async function connect(url: string, options?: ConnectOptions) {
  const connection = await mongoose.createConnection(url, options).asPromise();
  toEnd.push(() => connection.close());
  return connection;
}

describe('a server with authentication', () => {
  const ROOT = { createUser: 'root', pwd: 's3cret', roles: ['root'] };

  it('becomes a replica set with its data by the advice of the failed boot', async () => {
    const servers = await startStandalone(['--auth']);
    toEnd.push(() => servers.stop());
    const server = servers.members[0]!;
    await server.command(ROOT);
    const url = `mongodb://root:s3cret@${server.host}/shop?authSource=admin&directConnection=true`;
    const before = await connect(url);
    await before.collection('order').insertOne({}, { writeConcern: { journal: true } });
    await before.close();
    const boot = () => apps.boot({ work: [Work, () => 'done'] }, { store: mongoStore({ url }) });
    await expect(boot()).rejects.toThrow(/--replSet rs0.*authentication.*--keyFile/);

    await server.kill();
    await server.start(['--replSet', 'rs0', '--keyFile', server.createKeyFile()]);
    const client = await MongoClient.connect(url);
    toEnd.push(() => client.close());
    await client.db('admin').command({ replSetInitiate: {} });
    await servers.primary();
    const { scheduler } = await boot();
    expect(await (await scheduler.enqueue(Work, 0)).result()).toBe('done');
    expect(await client.db().collection('order').countDocuments()).toBe(1);
  }, 120_000);

  it('makes the log lines of the heartbeat ask for credentials in url if only Mongoose has them', async () => {
    const servers = await startWithAuthentication();
    toEnd.push(() => servers.stop());
    await servers.members[0]!.command(ROOT);
    const url = changeUrl(servers.url, { database: 'shop' });
    const client = await connect(url, { user: 'root', pass: 's3cret', authSource: 'admin' });
    const lines: string[] = [];
    const warned = new Promise<void>((resolve) => {
      for (const level of ['warn', 'error'] as const)
        jest.spyOn(Logger.prototype, level).mockImplementation((line: string) => {
          if (line.includes('requires authentication')) lines.push(line);
          if (/keeps failing.*requires authentication/.test(line)) resolve();
        });
    });
    await apps.boot({ work: [Work, () => 0] }, { store: mongoStore({ client, url }) });
    await warned;
    expect(lines.filter((line) => !/option url.*credentials and TLS/.test(line))).toEqual([]);
    expect(lines.join()).not.toMatch(/readWrite|s3cret/);
  }, 120_000);
});

it('a TypeORM DataSource of the type mongodb fails the boot with the option to use instead', async () => {
  const dataSource = await new DataSource({ type: 'mongodb', url: database().url }).initialize();
  toEnd.push(() => dataSource.destroy());
  await expect(apps.boot({}, { store: undefined, dataSource } as Options)).rejects.toThrow(
    /^DATA_SOURCE_UNSUPPORTED.*store: mongoStore\(\{ url \}\)/,
  );
});

describe("MikroORM's em", () => {
  /** Has the only method of an EntityManager that Ratchet needs. test/fixtures/peers tests the real MikroORM. */
  class EntityManager {
    context: unknown;
    getTransactionContext(): unknown {
      return this.context;
    }
  }

  async function boot(options?: Options) {
    const store = mongoStore({ client: database().client });
    return (await apps.boot({}, { store, worker: false, ...options })).scheduler;
  }

  function begin(em: EntityManager): ClientSession {
    const session = database().client.startSession();
    session.startTransaction();
    em.context = session;
    return session;
  }

  it.each([
    ['commitTransaction', 1],
    ['abortTransaction', 0],
  ] as const)('is a transaction whose %s leaves %d jobs', async (end, count) => {
    const [scheduler, em] = [await boot(), new EntityManager()];
    const session = begin(em);
    await scheduler.enqueue(Work, 0, { transaction: em });
    await session[end]();
    expect(await scheduler.count()).toBe(count);
  });

  it.each([6, 7])(
    'of version %d counts a step as having written, although its changes are not flushed yet',
    async (version) => {
      const driverInfo = { name: 'MikroORM' };
      const options: object = version === 6 ? { driverInfo } : {};
      const client = await MongoClient.connect(database().url, options);
      if (version === 7) client.appendMetadata(driverInfo);
      toEnd.push(() => client.close());
      const calls: string[] = [];
      const handler = async (_: unknown, ctx: JobContext): Promise<void> => {
        const compensate = (): void => void calls.push('undo');
        await client.withSession((session) =>
          session.withTransaction(async () => {
            await ctx.step('persist', () => void calls.push('persist'), { compensate });
            throw new Error('declined');
          }),
        );
      };
      const { scheduler } = await apps.boot({ work: [Work, handler] }, { store: mongoStore({ client }) });
      await expect((await scheduler.enqueue(Work, 0)).result()).rejects.toThrow('declined');
      expect(calls).toEqual(['persist', 'persist', 'undo']);
    },
  );

  it('is rejected outside a transaction, with the call that starts one', async () => {
    await expect((await boot()).enqueue(Work, 0, { transaction: new EntityManager() })).rejects.toThrow(
      /has no active transaction.*em\.transactional\(\)/,
    );
  });

  it('is joined through the module option only while it is in a MongoDB transaction', async () => {
    const em = new EntityManager();
    const scheduler = await boot({ transaction: () => em as never });
    await scheduler.enqueue(Work, 'outside');
    const session = begin(em);
    await scheduler.enqueue(Work, 'inside');
    await session.abortTransaction();
    // A transaction of Knex is a function.
    em.context = () => undefined;
    await expect(scheduler.enqueue(Work, 'SQL')).rejects.toThrow('is not a MongoDB session');
    expect(await scheduler.count()).toBe(1);
  });
});

it('runs a transactional handler on a pool of two connections, and names that size at boot', async () => {
  class Works {
    @Job(Work, { transactional: true })
    work(): string {
      return 'done';
    }
  }
  const store = mongoStore({ client: await connect(database().url, { maxPoolSize: 2 }) });
  const { scheduler } = await apps.boot({}, { store }, { providers: [Works] });
  expect(await (await scheduler.enqueue(Work, 0)).result()).toBe('done');
  expect(apps.lines(/the MongoClient has 2 connections/)).toHaveLength(1);
});

describe('a value that cannot be stored', () => {
  it.each([
    ['Decimal128', Decimal128.fromString('1.5')],
    ['Long', Long.fromString('1')],
  ])('is rejected in a payload with its conversion if it is a %s', async (name, amount) => {
    const { scheduler } = await apps.boot({}, { worker: false });
    await expect(scheduler.enqueue(Work, { amount })).rejects.toThrow(
      `Pass value.toString(), and call ${name}.fromString() in the handler.`,
    );
  });

  it('fails a step with the call that reads it if it is a cursor', async () => {
    const Order = (await connect(database().url)).model('Order', new mongoose.Schema({}));
    const reads: (() => unknown)[] = [
      () => database().db.collection('orders').find(),
      () => ({ orders: database().db.collection('orders').aggregate() }),
      () => Order.find().cursor(),
    ];
    const { scheduler } = await apps.boot({
      work: [Work, (index: number, ctx) => ctx.step('read', reads[index]!)],
    });
    for (const index of reads.keys())
      await expect((await scheduler.enqueue(Work, index)).result()).rejects.toThrow(
        /INVALID_STEP.* result(\.orders)? is .*MongoDB cursor.*cursor\.toArray\(\)/,
      );
  });

  it("is left out of a handler's result if it is a cursor, which refers to its client", async () => {
    const work = () => ({ count: 1, orders: database().db.collection('orders').find() });
    const { scheduler } = await apps.boot({ work: [Work, work] });
    const job = await scheduler.enqueue(Work, 0);
    const result = (await job.result()) as { orders: unknown };
    expect(() => result.orders).toThrow('VALUE_NOT_STORED');
    expect(JSON.stringify((await scheduler.get(job.id))?.result).slice(0, 100)).toBe(
      '{"count":1,"orders":"[cursor]"}',
    );
  });

  it('is not stored if it is a client, which holds the password, and is run if it is a query', async () => {
    const { client, db, url } = database();
    const connection = await connect(url);
    const Order = connection.model('Order', new mongoose.Schema({}));
    const session = client.startSession();
    const values = () => [
      Order.find(),
      Order.aggregate().match({}),
      connection,
      client,
      db,
      db.collection('order'),
      session,
    ];
    const work = (isStep: number, ctx: JobContext) => (isStep ? ctx.step('read', values) : values());
    const { scheduler } = await apps.boot({ work: [Work, work] });
    const job = await scheduler.enqueue(Work, 0);
    const result = (await job.result()) as { name: unknown }[];
    expect(() => result[2]?.name).toThrow('VALUE_NOT_STORED');
    expect((await scheduler.get(job.id))?.result).toEqual([[], [], ...Array<string>(5).fill('[client]')]);
    await expect((await scheduler.enqueue(Work, 1)).result()).rejects.toThrow(
      /result\[2] is .*Return only data/,
    );
    await session.endSession();
  });

  it('is rejected with the limit if it is a signal that does not fit into a document', async () => {
    const longest = '€'.repeat(200);
    const Scanned = defineSignal<string>('scanned');
    const { scheduler } = await apps.boot({}, { worker: false, limits: { payloadBytes: 20_000_000 } });
    const send = (text: string) => scheduler.signal(Scanned, text, { key: longest, id: longest });
    await expect(send('€'.repeat(6_000_000))).rejects.toThrow(
      'Signal "scanned": The payload has 18000002 bytes, but the limit on MongoDB is 16770000 bytes. Store the data elsewhere',
    );
    await send('x'.repeat(16_770_000 - 2));
  });
});
