/** Makes a real server fail commands. A fail point holds for the whole server, so this file starts its own. */
import { afterAll, afterEach, beforeAll, expect, it } from '@jest/globals';
import { type ClientSession, type Document, MongoClient, type MongoClientOptions } from 'mongodb';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  type JobTransactionContext,
  RatchetModule,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { ScheduleStore } from 'nestjs-ratchet/store';
import {
  ALL_OPERATIONS,
  expectNoBlame,
  type Trouble,
  WRITES_OF_THE_APP,
} from '../support/database-trouble.js';
import { captureLogs, deferred } from '../support/engine-node.js';
import { Apps } from '../support/module/app.js';
import { type MongoServers, startReplicaSet } from '../support/mongodb/servers.mjs';
import { until } from '../support/until.js';

const apps = new Apps();
const IN_TRANSACTIONS = ALL_OPERATIONS.filter((operation) => operation.includes('transactional'));
let servers: MongoServers;
let client: MongoClient;
const command = (sent: Document) => servers.members[0]!.command(sent);
const failPoint = async (mode: unknown, data = {}): Promise<number> =>
  Number((await command({ configureFailPoint: 'failCommand', mode, data }))['count']);

beforeAll(async () => void (servers = await startReplicaSet()));
afterEach(async () => {
  await failPoint('off');
  await command({ setUserWriteBlockMode: 1, global: false });
  await apps.closeAll();
  for (const name of ['entry', 'ratchet.job']) await client.db().collection(name).deleteMany();
  await client.close();
});
afterAll(() => servers.stop());

async function openApp(options?: MongoClientOptions) {
  client = await MongoClient.connect(servers.url, options);
  const entries = await client.db().createCollection<{ what: string }>('entry');
  return {
    options: { store: mongoStore({ client, database: 'test' }) },
    write: async (session: unknown, what: string) => {
      await entries.insertOne({ what }, { session: session as ClientSession });
    },
    committed: async () => (await entries.find().toArray()).map(({ what }) => what),
  };
}

/** The driver repeats some writes once by itself, so two writes fail. */
function failWrites(data: Document): Trouble {
  let before = 0;
  return {
    async begin(target) {
      const namespace = target === 'app' ? 'test.entry' : 'test.ratchet.job';
      const writes = 'failCommands' in data ? {} : { failCommands: ['insert', 'update'], namespace };
      before = await failPoint({ times: 2 }, { ...writes, ...data });
    },
    end: async () => (await failPoint('off')) - before,
  };
}

it.each([
  ['blocked writes', { errorCode: 371 }],
  ['a full disk', { errorCode: 14_031 }],
  ['a full cache', { errorCode: 365 }],
  ['an overloaded server', { errorCode: 462 }],
  ['a closed connection', { closeConnection: true }],
  ['a write conflict', { errorCode: 112 }],
  ...[239, 246, 267].map((errorCode): [string, Document] => [
    `the transient error ${errorCode}`,
    { errorCode },
  ]),
])('does not blame a job for %s', async (_, data) => {
  await expectNoBlame(apps, await openApp(), failWrites(data));
});

it('blames neither a job nor a lack of resources for a database that is moving to another shard', async () => {
  const log = await expectNoBlame(apps, await openApp(), failWrites({ errorCode: 319 }));
  expect(log).toMatch(/is moving a database to another shard.*does not accept writes/);
  expect(log).not.toMatch(/resources|running out|capacity/);
});

it("does not blame a job for a passing unknown error of Ratchet's own writes", async () => {
  await expectNoBlame(apps, await openApp(), failWrites({ errorCode: 987_654 }), {
    blamed: WRITES_OF_THE_APP,
  });
});

it('does not blame a job for a write conflict at the commit', async () => {
  const trouble = failWrites({ errorCode: 112, failCommands: ['commitTransaction'] });
  await expectNoBlame(apps, await openApp(), trouble, { operations: IN_TRANSACTIONS });
});

it('does not leave the job locked after the server has refused the commit of a step', async () => {
  const trouble = failWrites({ errorCode: 365, failCommands: ['commitTransaction'] });
  await expectNoBlame(apps, await openApp(), trouble, { operations: ['record of a transactional step'] });
});

it('does not leave the job locked after the commit of a step has never reached the server', async () => {
  const trouble = failWrites({ closeConnection: true, failCommands: ['commitTransaction'] });
  await expectNoBlame(apps, await openApp(), trouble, { operations: ['record of a transactional step'] });
});

it('frees the documents of a transactional handler whose rollback has never reached the server', async () => {
  const Order = defineJob('order', { maxRetries: 0 });
  const app = await openApp();
  const entries = client.db().collection<{ _id: string }>('entry');
  class Orders {
    @Job(Order, { transactional: true })
    async order(_: unknown, ctx: JobTransactionContext<ClientSession>): Promise<void> {
      await entries.insertOne({ _id: 'order' }, { session: ctx.transaction });
      // The driver sends the rollback twice, so the third failure hits Ratchet's first attempt to end the session.
      const failCommands = ['abortTransaction', 'killSessions'];
      await failPoint({ times: 3 }, { closeConnection: true, failCommands });
      throw new Error('declined');
    }
  }
  const module = RatchetModule.forRoot(app.options);
  const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);
  await expect((await scheduler.enqueue(Order)).result()).rejects.toThrow('declined');

  // The server would hold the document for at least a minute.
  const inserted = await entries.insertOne({ _id: 'order' }, { maxTimeMS: 20_000 });
  expect(inserted.insertedId).toBe('order');
});

it('reports the outcome of each change of a schedule if its time limit has only ended the wait for the confirmation', async () => {
  const { options } = await openApp({ retryWrites: false });
  const app = await apps.boot({ imports: [RatchetModule.forRoot({ ...options, worker: false })] });
  const recurring = app.get(RecurringScheduler);
  const late = async <T>(name: string, call: () => Promise<T>): Promise<T> => {
    const writeConcernError = { code: 50, errmsg: 'operation exceeded time limit' };
    const data = { failCommands: [name], namespace: 'test.ratchet.schedule', writeConcernError };
    const before = await failPoint({ times: 1 }, data);
    const result = await call();
    expect((await failPoint('off')) - before).toBe(1);
    return result;
  };
  const create = () => recurring.create({ id: 'late', every: '2h', job: defineJob('tick') });
  expect(await late('insert', create)).toMatchObject({ id: 'late' });
  const update = () => recurring.update('late', { name: 'Late' });
  expect(await late('findAndModify', update)).toMatchObject({ name: 'Late' });
  expect(await late('update', () => recurring.pause('late'))).toBe(true);
  const markOutdated = () => app.get(ScheduleStore).mark('late', '1', { kind: 'paused' });
  expect(await late('update', markOutdated)).toBe(false);
  await recurring.delete('late');
});

it('changes a schedule after a transaction has held that schedule for longer than a single write waits', async () => {
  const { options } = await openApp({ monitorCommands: true });
  const app = await apps.boot({ imports: [RatchetModule.forRoot({ ...options, worker: false })] });
  const recurring = app.get(RecurringScheduler);
  await recurring.create({ id: 'held', every: '2h', job: defineJob('tick') });
  await using session = client.startSession();
  session.startTransaction();
  const schedules = client.db('test').collection<{ _id: string; writes: number }>('ratchet.schedule');
  await schedules.updateOne({ _id: 'held' }, { $inc: { writes: 1 } }, { session });
  const conflicted = deferred();
  client.on('commandFailed', ({ failure }) => {
    if ((failure as { code?: number }).code === 112) conflicted.resolve();
  });
  const pausing = recurring.pause('held');
  await conflicted.promise;
  await session.commitTransaction();
  expect(await pausing).toBe(true);
  await recurring.delete('held');
});

it('recognizes a write conflict on a client with promoteValues: false', async () => {
  const log = await expectNoBlame(
    apps,
    await openApp({ promoteValues: false }),
    failWrites({ errorCode: 112 }),
  );
  expect(log).not.toContain('unavailable during');
});

it.each(['insertOne', 'insertMany'])(
  'does not blame several transactional handlers that lose their connections at once in %s',
  async (method) => {
    const Order = defineJob<string>('order', { maxRetries: 0 });
    const names = ['a', 'b', 'c'];
    const app = await openApp();
    const armed = deferred();
    let calls = 0;
    class Orders {
      @Job(Order, { transactional: true })
      async order(name: string, ctx: JobTransactionContext<ClientSession>): Promise<void> {
        calls += 1;
        await armed.promise;
        if (method === 'insertOne') await app.write(ctx.transaction, name);
        else
          await client
            .db()
            .collection('entry')
            .insertMany([{ what: name }], { session: ctx.transaction });
      }
    }
    const module = RatchetModule.forRoot(app.options);
    const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);
    const jobs = await Promise.all(names.map((name) => scheduler.enqueue(Order, name)));
    await until(() => calls === names.length);
    const cut = { failCommands: ['insert'], namespace: 'test.entry', closeConnection: true };
    await failPoint({ times: names.length }, cut);
    armed.resolve();
    await Promise.all(jobs.map((job) => job.result()));
    expect((await app.committed()).sort()).toEqual(names);
  },
);

it('excuses three lost connections of a job after a long outage, and then fails the job', async () => {
  const Order = defineJob('order', { maxRetries: 0 });
  const app = await openApp();
  class Orders {
    @Job(Order, { transactional: true })
    async order(_: unknown, ctx: JobTransactionContext<ClientSession>): Promise<void> {
      const trouble = ctx.execution === 1 ? { errorCode: 371 } : { closeConnection: true };
      await failPoint({ times: 1 }, { failCommands: ['insert'], namespace: 'test.entry', ...trouble });
      await app.write(ctx.transaction, 'order');
    }
  }
  const module = RatchetModule.forRoot(app.options);
  const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);
  const { id } = await scheduler.enqueue(Order);
  const statusAfter = async (executions: number) => {
    await until(async () => {
      const job = await scheduler.get(id);
      return job?.executions === executions && job.status !== 'running';
    });
    return (await scheduler.get(id))?.status;
  };
  for (const executions of [1, 2, 3, 4]) {
    expect(await statusAfter(executions)).toBe('pending');
    const outageSince = new Date(Date.now() - 340_000);
    await client.db().collection('ratchet.job').updateMany({}, { $set: { outageSince } });
    await scheduler.reschedule(id, { delay: 0 });
  }
  expect(await statusAfter(5)).toBe('failed');
});

it('keeps a finished step and spools an enqueue while the server blocks all writes', async () => {
  const Order = defineJob('order', { maxRetries: 0 });
  const Note = defineJob('note', { history: 'drop' });
  const blocked = deferred();
  let charges = 0;
  class Orders {
    @Job(Order)
    async order(_: unknown, ctx: JobContext): Promise<void> {
      await ctx.step('charge', async () => {
        charges += 1;
        await command({ setUserWriteBlockMode: 1, global: true });
        blocked.resolve();
      });
    }
  }
  const entries: unknown[] = [];
  const spool = { put: async (entry: unknown) => entries.push(entry) };
  const module = RatchetModule.forRoot({ ...(await openApp()).options, spool });
  const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);
  const logs = captureLogs();
  const order = await scheduler.enqueue(Order);
  await blocked.promise;
  const note = await scheduler.enqueue(Note);
  expect(JSON.stringify(entries)).toContain(note.id);
  await until(() => logs.some(({ line }) => line.includes('cannot record steps')));
  await command({ setUserWriteBlockMode: 1, global: false });
  await order.result();
  expect(charges).toBe(1);
});

it('does not blame a transactional handler in the log for an election', async () => {
  let elections = 0;
  const begin = async (): Promise<void> => {
    elections += 1;
    await command({ replSetStepDown: 1, force: true });
    await servers.primary();
  };
  const election = { begin, end: async () => elections };
  const log = await expectNoBlame(apps, await openApp(), election, {
    operations: ['outcome of a transactional handler'],
  });
  expect(log).toContain('unavailable during');
  expect(log).not.toMatch(/TRANSACTION_(BROKEN|CUT_OFF)/);
});

it('starts a worker although a write of its boot both fails and cannot be confirmed, as in a step-down', async () => {
  const Echo = defineJob<string, string>('echo', { maxRetries: 0 });
  class Handlers {
    @Job(Echo)
    echo(text: string): string {
      return text;
    }
  }
  const { options } = await openApp({ retryWrites: false, monitorCommands: true, heartbeatFrequencyMS: 500 });
  // The validator fails the write, and the fail point adds the failed confirmation to the same reply.
  const records = await client.db().createCollection('fresh.migration', { validator: { $expr: false } });
  const writeConcernError = { code: 189, errmsg: 'The primary has stepped down.' };
  await failPoint('alwaysOn', { failCommands: ['update'], namespace: records.namespace, writeConcernError });
  const failed = deferred();
  client.on('commandSucceeded', ({ reply }) => {
    if (['writeErrors', 'writeConcernError'].every((key) => key in (reply as Document))) failed.resolve();
  });
  const recover = async (): Promise<void> => {
    await failed.promise;
    await client.db().command({ collMod: records.collectionName, validator: {} });
    await failPoint('off');
  };
  const module = RatchetModule.forRoot({ ...options, schema: 'fresh' });
  const [app] = await Promise.all([apps.boot({ imports: [module], providers: [Handlers] }), recover()]);
  const job = await app.get(JobScheduler).enqueue(Echo, 'hello');
  expect(await job.result()).toBe('hello');
});
