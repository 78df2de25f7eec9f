/** An index build waits for each open transaction of its collection, and all other commands queue up behind the build. */
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { type ClientSession, MongoClient } from 'mongodb';
import { defineJob, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { TENANT_INDEXES } from '../../../lib/stores/mongodb/0002-tenants.js';
import { Apps } from '../../support/module/app.js';
import { type MongoServers, startWithAuthentication } from '../../support/mongodb/servers.mjs';
import { until } from '../../support/until.js';

const Mail = defineJob('mail');
const apps = new Apps();
let servers: MongoServers;
let clients: Record<'app' | 'other', MongoClient>;
let scheduler: JobScheduler;
let warnings: string[];
let session: ClientSession;

const connect = (user: string) =>
  MongoClient.connect(
    `${servers.url.replace('//', `//${user}:x@`).replace('/?', '/shop?')}&authSource=admin&appName=${user}`,
  );
const boot = () =>
  apps.boot({
    imports: [RatchetModule.forRoot({ store: mongoStore({ client: clients.app }), worker: false })],
  });
const collection = (name: string) => clients.app.db().collection<{ _id: number }>(`ratchet.${name}`);

async function beginTransaction(user: keyof typeof clients, name: string): Promise<void> {
  session = clients[user].startSession();
  session.startTransaction();
  await clients[user].db().collection(name).insertOne({}, { session });
}

beforeAll(async () => {
  servers = await startWithAuthentication();
  await servers.members[0]!.command({ createUser: 'root', pwd: 'x', roles: ['root'] });
  const root = await connect('root');
  for (const createUser of ['app', 'other'])
    await root.db('admin').command({ createUser, pwd: 'x', roles: [{ role: 'readWrite', db: 'shop' }] });
  await root.close();
  clients = { app: await connect('app'), other: await connect('other') };
}, 120_000);
beforeEach(async () => {
  warnings = [];
  jest.spyOn(Logger.prototype, 'warn').mockImplementation((line) => void warnings.push(String(line)));
  scheduler = (await boot()).get(JobScheduler);
  for (const { name } of TENANT_INDEXES.job.indexes) await collection('job').dropIndex(name);
  await collection('migration').deleteMany({ _id: { $gte: 2 } });
});
afterEach(async () => {
  await session.endSession();
  await apps.closeAll();
  jest.restoreAllMocks();
});
afterAll(async () => {
  await Promise.all(Object.values(clients).map((client) => client.close()));
  await servers.stop();
});

it.each([
  ['the same user', 'app', /: session [\da-f-]{36} of "app"\./],
  ['another user', 'other', /cannot see/],
] as const)('enqueues go on while migration 2 waits for a transaction of %s', async (_, user, holder) => {
  await beginTransaction(user, 'ratchet.job');
  const booting = boot();
  expect(await until(() => warnings.find((line) => line.endsWith('[MIGRATION_WAITING]')))).toMatch(holder);
  await scheduler.enqueue(Mail);
  expect(await collection('migration').countDocuments()).toBe(1);
  // This would fail if the server had ended the transaction.
  await session.commitTransaction();
  await booting;
  expect(await collection('job').indexExists('heldBareKey')).toBe(true);
});

it('migration 2 does not wait for a transaction that uses only other collections', async () => {
  await beginTransaction('app', 'order');
  await boot();
  await session.commitTransaction();
  expect(await collection('migration').countDocuments()).toBe(3);
});
