import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { MongoClient } from 'mongodb';
import { defineJob, Job, JobScheduler, RatchetModule, type RatchetModuleOptions } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { MIGRATIONS } from '../../lib/stores/mongodb/migrations.js';
import { COLLECTIONS } from '../../lib/stores/mongodb/collections.js';
import { Database } from '../../lib/stores/mongodb/database.js';
import { Apps } from '../support/module/app.js';
import { createFlakyNetwork, type FlakyNetwork } from '../support/flaky-network.js';
import {
  borrowDatabase,
  changeUrl,
  databaseName,
  type MongoTestDatabase,
  serverUrl,
} from '../support/mongodb/database.js';
import {
  type MongoServers,
  startShardedCluster,
  startStandalone,
  startWithAuthentication,
} from '../support/mongodb/servers.mjs';

const Echo = defineJob<string, string>('echo');
class Handlers {
  @Job(Echo)
  echo(text: string): string {
    return text;
  }
}

const apps = new Apps();
const toEnd: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  await apps.closeAll();
  for (const end of toEnd.splice(0).reverse()) await end();
  jest.restoreAllMocks();
});

async function boot(url: string, options: Partial<RatchetModuleOptions> = {}): Promise<JobScheduler> {
  const module = RatchetModule.forRoot({ store: mongoStore({ url }), ...options });
  return (await apps.boot({ imports: [module], providers: [Handlers] })).get(JobScheduler);
}

const echo = async (scheduler: JobScheduler) => (await scheduler.enqueue(Echo, 'hello')).result();

/** Returns the message of a failed boot, which must not speak of the other database. */
async function refusal(url: string, options: Partial<RatchetModuleOptions> = {}): Promise<string> {
  const message = await boot(url, { startup: { onDatabaseDown: 'fail' }, ...options }).then(
    () => 'The app has started.',
    (error: unknown) => (error as Error).message,
  );
  expect(message).not.toMatch(/postgres|sql/i);
  return message;
}

function capture(level: 'log' | 'warn'): string[] {
  const lines: string[] = [];
  jest.spyOn(Logger.prototype, level).mockImplementation((line) => void lines.push(String(line)));
  return lines;
}

async function connect(url: string): Promise<MongoClient> {
  const client = await MongoClient.connect(url);
  toEnd.push(() => client.close());
  return client;
}

describe('the boot on a replica set', () => {
  let database: MongoTestDatabase;
  beforeAll(async () => void (database = await borrowDatabase()));
  afterAll(() => database.release());

  async function startOutage(): Promise<FlakyNetwork> {
    const { primary } = await database.db.command({ hello: 1 });
    const direct = { hosts: primary as string, directConnection: 'true', serverSelectionTimeoutMS: '1000' };
    const network = await createFlakyNetwork(changeUrl(database.url, direct));
    toEnd.push(() => network.close());
    network.refuse();
    return network;
  }

  it('creates each collection and index when twenty nodes start at once, and records each migration once', async () => {
    const url = changeUrl(serverUrl(), { database: databaseName('twenty') });
    const db = (await connect(url)).db();
    // This is what a process with migrations: 'off' leaves behind after its first wakeup.
    await db.collection('ratchet.wakeup').insertOne({});
    const lines = capture('log');
    const open = async (): Promise<void> => {
      const connection = await mongoStore({ url: changeUrl(url, { maxPoolSize: '3' }) }).connect(
        standaloneContext(),
      );
      await connection.open().finally(() => connection.disconnect?.());
    };
    await Promise.all(Array.from({ length: 20 }, open));
    expect(lines.filter((line) => line.includes('applied migration'))).toHaveLength(1);
    expect(await db.collection('ratchet.migration').countDocuments()).toBe(MIGRATIONS.length);
    expect(await db.collections()).toHaveLength(Object.keys(COLLECTIONS).length);
    expect(await db.collection('ratchet.job').indexes()).toHaveLength(COLLECTIONS.job.indexes!.length + 1);
    expect(await db.collection('ratchet.wakeup').isCapped()).toBe(true);
  }, 120_000);

  it('logs one line for the migrations of a boot, and none if no migration is missing', async () => {
    const url = changeUrl(serverUrl(), { database: databaseName('logged') });
    const records = (await connect(url)).db().collection<{ _id: number }>('ratchet.migration');
    const { version, name } = MIGRATIONS.at(-1)!;
    const lines = capture('log');
    const open = async (): Promise<void> => {
      const connection = await mongoStore({ url }).connect(standaloneContext());
      await connection.open().finally(() => connection.disconnect?.());
    };
    await open();
    await open();
    await records.deleteOne({ _id: version });
    await open();
    expect(lines.filter((line) => line.includes('applied migration'))).toEqual([
      `Ratchet applied migrations 1 to ${version} to the schema "ratchet".`,
      `Ratchet applied migration ${version} (${name}) to the schema "ratchet".`,
    ]);
  });

  it("creates nothing with migrations: 'check' or 'off', and only 'check' rejects a missing schema", async () => {
    expect(await refusal(database.url, { schema: 'missing', migrations: 'check' })).toMatch(
      /^SCHEMA_OLDER.*nestjs-ratchet migrate/,
    );
    await boot(database.url, { schema: 'missing', migrations: 'off', worker: false });
    expect(await database.db.listCollections({ name: /^missing/ }).toArray()).toEqual([]);
    expect(await echo(await boot(database.url, { migrations: 'check' }))).toBe('hello');
  });

  it("starts during an outage with migrations: 'off', and works when the server is back", async () => {
    const network = await startOutage();
    const scheduler = await boot(network.url, {
      migrations: 'off',
      worker: false,
      startup: { onDatabaseDown: 'fail' },
    });
    await expect(scheduler.count()).rejects.toMatchObject({ code: 'STORE_FAULT', retryable: true });
    network.restore();
    const { id } = await scheduler.enqueue(Echo, 'late');
    expect(await scheduler.get(id)).toMatchObject({ status: 'pending' });
  });

  it("starts a worker during an outage with migrations: 'off'", async () => {
    const network = await startOutage();
    const connection = await mongoStore({ url: network.url }).connect(
      standaloneContext({ migrations: 'off' }),
    );
    await expect(connection.open().finally(() => connection.disconnect?.())).resolves.toBeUndefined();
  });

  it('runs on a newer format only if that format is compatible', async () => {
    const migrations = database.db.collection<{ _id: number; compatibleFrom: number }>('ratchet.migration');
    toEnd.push(() => migrations.deleteOne({ _id: 99 }));
    await migrations.insertOne({ _id: 99, compatibleFrom: 99 });
    expect(await refusal(database.url)).toMatch(/^SCHEMA_NEWER.*migration 99/);
    await migrations.updateOne({ _id: 99 }, { $set: { compatibleFrom: 1 } });
    expect(await echo(await boot(database.url))).toBe('hello');
  });

  it('logs its coordinator and its connections', async () => {
    const lines = capture('log');
    await boot(database.url, { store: mongoStore({ client: database.client }) });
    expect(lines).toContainEqual(
      expect.stringMatching(
        /MongoCoordinator\. It opens 1 dedicated connection, and up to 99 more under load \(the server's limit is \d+\)\.$/,
      ),
    );
  });

  it('asks for a URL if the heartbeat thread has none', async () => {
    const warnings = capture('warn');
    await boot(database.url, { store: mongoStore({ client: database.client }) });
    expect(warnings).toContainEqual(
      expect.stringMatching(/cannot run in a worker thread.*pass the option url/),
    );
  });
});

describe('the boot on another kind of server', () => {
  async function start(starting: Promise<MongoServers>): Promise<[string, MongoServers]> {
    const servers = await starting;
    toEnd.push(() => servers.stop());
    return [changeUrl(servers.url, { database: 'shop' }), servers];
  }

  it('rejects a standalone server with the two commands that make it a replica set', async () => {
    const [url] = await start(startStandalone());
    const commands = /"mongod --replSet rs0".*"mongosh --eval 'rs\.initiate\(\)'"/;
    expect(await refusal(url, { startup: { onDatabaseDown: 'wait' } })).toMatch(commands);
    expect(await refusal(changeUrl(url, { replicaSet: 'rs0', serverSelectionTimeoutMS: '1500' }))).toMatch(
      commands,
    );
  }, 120_000);

  it("rejects a standalone server with migrations: 'off': a worker at boot, and any other process at its first call", async () => {
    const [url] = await start(startStandalone());
    const problem = /^INVALID_OPTION: mongoStore: url points to a standalone MongoDB server/;
    expect(await refusal(url, { migrations: 'off' })).toMatch(problem);
    const scheduler = await boot(url, { migrations: 'off', worker: false });
    await expect(scheduler.enqueue(Echo, 'lost')).rejects.toThrow(problem);
    await expect(scheduler.count()).rejects.toThrow(problem);
  }, 120_000);

  it('runs jobs on a sharded cluster, and refuses to start once a collection is sharded', async () => {
    const [url] = await start(startShardedCluster());
    const warnings = capture('warn');
    const scheduler = await boot(url);
    const jobs = await scheduler.enqueueMany(Echo, [
      { payload: 'a', options: { businessKey: 'a' } },
      { payload: 'b' },
    ]);
    expect(await Promise.all(jobs.map((job) => job.result()))).toEqual(['a', 'b']);
    expect(warnings.filter((line) => /wakeup|heartbeat/.test(line))).toEqual([]);
    await (await connect(url)).db('admin').command({ shardCollection: 'shop.ratchet.key', key: { _id: 1 } });
    expect(await refusal(url)).toMatch(
      /sharded these collections of Ratchet: ratchet\.key\. .*one database on each shard/,
    );
  }, 120_000);

  it('needs only the role readWrite, and says what to fix for a wrong password or a missing role', async () => {
    const [url, servers] = await start(startWithAuthentication());
    const as = (user: string, password = 's3cret'): string =>
      `${url.replace('//', `//${user}:${password}@`)}&authSource=admin`;
    await servers.members[0]!.command({ createUser: 'root', pwd: 's3cret', roles: ['root'] });
    const admin = (await connect(as('root'))).db('admin');
    for (const role of ['read', 'readWrite'])
      await admin.command({ createUser: role, pwd: 's3cret', roles: [{ role, db: 'shop' }] });

    const wrongPassword = await refusal(as('read', 's3cret2'), { startup: { onDatabaseDown: 'wait' } });
    expect(wrongPassword).toMatch(/Authentication failed\. Check the user name and the password/);
    expect(wrongPassword).not.toContain('s3cret');
    expect(await refusal(url)).toMatch(/^SCHEMA_PRIVILEGE.*requires authentication/);
    expect(await refusal(as('read'))).toMatch(
      /^SCHEMA_PRIVILEGE.*may not migrate.*"readWrite" on the database "shop"/s,
    );
    const warnings = capture('warn');
    const scheduler = await boot(as('readWrite'));
    expect(await echo(scheduler)).toBe('hello');
    expect((await scheduler.diagnose()).filter(({ severity }) => severity === 'critical')).toEqual([]);
    expect(warnings.filter((line) => /wakeup|heartbeat|authoriz/.test(line))).toEqual([]);
    const afterMigration = await refusal(as('read'));
    expect(afterMigration).toContain('"readWrite"');
    expect(afterMigration).not.toContain('lsid');

    // The same role may abort the transactions that another process of that user has left open.
    const open = async (): Promise<Database> => {
      const link = { client: await connect(as('readWrite')), isApps: true, databaseName: undefined, url };
      const opened = new Database(link, standaloneContext());
      await opened.readClock();
      return opened;
    };
    const [frozen, rescuer, claim] = [await open(), await open(), { id: 'job', claimSeq: '1' }];
    const session = frozen.abandoned.startSession('long', claim);
    session.startTransaction();
    await frozen.db.collection('order').insertOne({}, { session });
    await rescuer.abandoned.abortOfClaims([claim]);
    await expect(session.commitTransaction()).rejects.toMatchObject({ codeName: 'NoSuchTransaction' });
  }, 120_000);
});
