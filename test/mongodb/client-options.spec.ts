import { afterEach, describe, expect, it } from '@jest/globals';
import { type CommandStartedEvent, MongoClient, type MongoClientOptions } from 'mongodb';
import mongoose from 'mongoose';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { HandlerApps } from '../support/handler-app.js';
import { changeUrl, type MongoTestDatabase } from '../support/mongodb/database.js';
import { newJob, registerTestNode, turn } from '../support/store.js';

const Echo = defineJob('echo');
const apps = new HandlerApps();
const toClose: { close(): Promise<unknown> }[] = [];
afterEach(async () => {
  for (const one of toClose.splice(0)) await one.close();
});

function database(): MongoTestDatabase {
  return (apps.testStore as unknown as { database: MongoTestDatabase }).database;
}

/** Returns a client of the app, and the commands that the client sends. */
async function connect(parameters: Record<string, string>, options: MongoClientOptions = {}) {
  const url = changeUrl(database().url, parameters);
  const client = await MongoClient.connect(url, { ...options, monitorCommands: true });
  toClose.push(client);
  const commands: CommandStartedEvent[] = [];
  client.on('commandStarted', (event) => commands.push(event));
  return { url, client, commands };
}

/** Runs a job that enqueues in a transaction, has a step, and fails permanently. */
async function runJob(client: MongoClient, url: string): Promise<void> {
  const Fail = defineJob('fail', { maxRetries: 0, concurrency: 1 });
  const fail = async (_: unknown, ctx: JobContext): Promise<void> => {
    throw new Error(await ctx.step('reason', () => 'out of stock'));
  };
  const { scheduler } = await apps.boot({ fail: [Fail, fail] }, { store: mongoStore({ client, url }) });
  const job = await scheduler.enqueue(Fail, undefined, { idempotencyKey: 'once' });
  await expect(job.result()).rejects.toThrow('out of stock');
  expect((await scheduler.diagnose()).filter(({ severity }) => severity === 'critical')).toEqual([]);
  expect(apps.lines(/wakeup|heartbeat/)).toEqual([]);
}

it('gives every read a time limit on the server', async () => {
  const { client, url, commands } = await connect({});
  await runJob(client, url);
  const reads = commands.filter(
    ({ commandName, command }) =>
      ['find', 'aggregate', 'distinct'].includes(commandName) && !command['tailable'],
  );
  expect(reads.length).toBeGreaterThan(20);
  expect(reads.filter(({ command }) => !command['maxTimeMS']).map(({ command }) => command)).toEqual([]);
});

// The newest drivers ignore the option. The fixture with Mongoose checks it with an older driver.
describe('a client with timeoutMS', () => {
  it('claims the other jobs at once while an open transaction holds the first job', async () => {
    const { client } = await connect({ timeoutMS: '60000' });
    const store = await mongoStore({ client }).connect(standaloneContext());
    const [held, free] = [newJob(), newJob()];
    await store.jobs.insert([held, free]);
    const bucket = await store.nodes.openBucket(await registerTestNode(store.nodes), 'default');
    await database().client.withSession(async (session) => {
      session.startTransaction();
      const jobs = database().db.collection<{ _id: string }>('ratchet.job');
      await jobs.updateOne({ _id: held.id }, { $set: { revision: 'held' } }, { session });
      expect((await store.queue.exchange(turn(bucket))).claimed).toMatchObject([{ id: free.id }]);
    });
  });

  it("runs jobs, and sends no command with the app's time limit", async () => {
    const { url, client, commands } = await connect({ timeoutMS: '600000' });
    await runJob(client, url);
    const limited = commands.filter(({ command }) => command['maxTimeMS'] > 500_000);
    expect(limited.map(({ commandName }) => commandName)).toEqual([]);
  });
});

describe('a client with serverApi', () => {
  it('runs jobs without the option strict', async () => {
    const { url, client } = await connect({}, { serverApi: { version: '1', deprecationErrors: true } });
    await runJob(client, url);
  });

  it('is rejected at boot with the option strict', async () => {
    const options = { serverApi: { version: '1', strict: true } } as const;
    const connection = mongoose.createConnection(database().url, options);
    toClose.push(await connection.asPromise());
    for (const client of [(await connect({}, options)).client, connection])
      await expect(apps.boot({}, { store: mongoStore({ client }) })).rejects.toThrow(
        /^INVALID_OPTION: mongoStore: client has the option serverApi\.strict.*Remove "strict: true"/,
      );
  });
});

describe('a URL with weaker concerns', () => {
  const weak = {
    w: '1',
    readConcernLevel: 'local',
    readPreferenceTags: 'use:reports',
    maxStalenessSeconds: '120',
  };

  it('needs no secondary for readPreference=secondary', async () => {
    const url = changeUrl(database().url, { ...weak, readPreference: 'secondary' });
    const { scheduler } = await apps.boot({ echo: [Echo, () => 'hello'] }, { store: mongoStore({ url }) });
    expect(await (await scheduler.enqueue(Echo)).result()).toBe('hello');
  });

  it("enqueues with a key and with debounce in the app's transaction for readPreference=secondaryPreferred", async () => {
    const Index = defineJob('index', { debounce: { key: () => 'all', period: '1h' } });
    const { client } = await connect({ readPreference: 'secondaryPreferred' });
    const { scheduler } = await apps.boot({}, { store: mongoStore({ client }), worker: false });
    await client.withSession((session) =>
      session.withTransaction(async (transaction) => {
        await scheduler.enqueue(Echo, undefined, { transaction, businessKey: 'a', idempotencyKey: 'b' });
        await scheduler.enqueue(Index, undefined, { transaction });
      }),
    );
    expect(await scheduler.count({})).toBe(2);
  });

  it('still reads and writes with the concern majority on the primary', async () => {
    const { url, client, commands } = await connect({ ...weak, readPreference: 'secondaryPreferred' });
    await runJob(client, url);
    const settings = new Set<string>();
    for (const { commandName: name, command } of commands) {
      const preference = (command['$readPreference'] as { mode: string } | undefined)?.mode;
      if (preference !== undefined) settings.add(`preference ${preference}`);
      const isOfStore = /^ratchet\.(?!wakeup)/.test(String(command[name])) && !('autocommit' in command);
      if (isOfStore && ['find', 'aggregate', 'distinct'].includes(name))
        settings.add(`read ${(command['readConcern'] as { level: string } | undefined)?.level}`);
      if (
        (isOfStore && ['insert', 'update', 'delete', 'findAndModify'].includes(name)) ||
        name === 'commitTransaction'
      )
        settings.add(`write ${(command['writeConcern'] as { w: string } | undefined)?.w}`);
    }
    // A direct connection always sends this preference, and a snapshot only shows what a majority has.
    for (const allowed of ['preference primaryPreferred', 'read snapshot']) settings.delete(allowed);
    expect([...settings].sort()).toEqual(['read majority', 'write majority']);
  });
});
