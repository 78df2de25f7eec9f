import { afterEach, describe, expect, it } from '@jest/globals';
import { type Db, type Document, MongoClient } from 'mongodb';
import mongoose, { type Connection } from 'mongoose';
import { defineJob } from 'nestjs-ratchet';
import { mongoStore, type MongoStoreOptions } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { HandlerApps, type Options } from '../support/handler-app.js';
import { changeUrl, type MongoTestDatabase } from '../support/mongodb/database.js';

const Echo = defineJob('echo');
const toDrop = new Set<Db>();
afterEach(async () => {
  for (const db of toDrop) await db.dropDatabase();
  toDrop.clear();
});
const apps = new HandlerApps();
const connections: Connection[] = [];
afterEach(async () => {
  for (const connection of connections.splice(0)) await (await connection.asPromise()).close();
});

const database = () => (apps.testStore as unknown as { database: MongoTestDatabase }).database;
const ownName = (): string => database().db.databaseName;

/** The options are created while the app boots, so that a connection of Mongoose is still opening. */
function boot(create: () => MongoStoreOptions, options: Options = {}) {
  const store = { connect: (context: never) => mongoStore(create()).connect(context) };
  return apps.boot({}, { store, worker: false, ...options });
}

function connectLazily(): Connection {
  const url = changeUrl(database().url, { database: `${ownName()}_url` });
  connections.push(mongoose.createConnection(url, { dbName: ownName() }));
  return connections.at(-1)!;
}

describe.each([
  {
    setUp: 'a Mongoose connection with dbName that is still opening',
    former: () => `${ownName()}_url`,
    options: (): MongoStoreOptions => ({ client: connectLazily() }),
    staying: (): MongoStoreOptions => ({ database: `${ownName()}_url` }),
    stayText: () => `database: "${ownName()}_url"`,
  },
  {
    setUp: 'a name with a line break at its end',
    former: () => `${ownName()}\n`,
    options: (): MongoStoreOptions => ({ client: database().client, database: `${ownName()}\n` }),
    staying: (): MongoStoreOptions => ({ trimDatabase: false }),
    stayText: () => 'trimDatabase: false',
  },
])('the database for $setUp', ({ former, options, staying, stayText }) => {
  async function leaveBehind(collection: string, document: Document = {}): Promise<void> {
    toDrop.add(database().client.db(former()));
    await database().client.db(former()).collection(collection).insertOne(document);
  }

  it('is the intended one despite a dead node and another schema in the database of 0.2.0, and the boot names it', async () => {
    await leaveBehind('ratchet.node', { heartbeatAt: new Date(0), graceMs: 30_000 });
    await leaveBehind('other.job');
    await (await boot(options)).scheduler.enqueue(Echo);
    expect(await database().db.collection('ratchet.job').countDocuments()).toBe(1);
    expect(apps.lines(/uses the schema/)).toEqual([expect.stringContaining(`database "${ownName()}"`)]);
  });

  it.each([
    ['jobs', 'job'],
    ['schedules', 'schedule'],
    ['idempotency keys', 'key'],
    ['encryption keys', 'data_key'],
    ['live nodes', 'node'],
  ])('fails the boot if the database of 0.2.0 holds %s', async (content, collection) => {
    await leaveBehind(`ratchet.${collection}`, { heartbeatAt: new Date(), graceMs: 600_000 });
    await expect(boot(options)).rejects.toThrow(`${JSON.stringify(former())}, which holds ${content} of`);
  });

  it("rejects a call with migrations: 'off', and names one setting that stays and one that leaves", async () => {
    await leaveBehind('ratchet.job');
    const enqueue = async (more: MongoStoreOptions) =>
      (await boot(() => ({ ...options(), ...more }), { migrations: 'off' })).scheduler.enqueue(Echo);
    const count = (name: string) => database().client.db(name).collection('ratchet.job').countDocuments();
    await expect(enqueue({})).rejects.toThrow(
      `To stay there, set ${stayText()}. To leave that data behind, set database: "${ownName()}".`,
    );
    await enqueue(staying());
    expect([await count(former()), await count(ownName())]).toEqual([2, 0]);
    await enqueue({ database: ownName() });
    expect([await count(former()), await count(ownName())]).toEqual([2, 1]);
  });
});

describe('a Mongoose connection with dbName that has opened before the boot', () => {
  it('causes only a warning if the database of its URL holds jobs', async () => {
    const former = database().client.db(`${ownName()}_url`);
    toDrop.add(former);
    await former.collection('ratchet.job').insertOne({});
    const client = await connectLazily().asPromise();
    await boot(() => ({ client }));
    expect(apps.lines(/may have used the database ".*_url", which holds jobs/)).toHaveLength(1);
  });
});

describe('a Mongoose connection whose dbName ends with a newline', () => {
  it('causes a warning, unless an option confirms that name', async () => {
    const dbName = `${ownName()}\n`;
    const client = await mongoose.createConnection(database().url, { dbName }).asPromise();
    try {
      await mongoStore({ client, database: dbName, trimDatabase: false }).connect(standaloneContext());
      expect(apps.lines(/white space/)).toEqual([]);
      await mongoStore({ client }).connect(standaloneContext());
      expect(apps.lines(/\\n", which begins or ends with white space/)).toHaveLength(1);
    } finally {
      await client.close();
    }
  });
});

describe('a client that names no database', () => {
  it('is refused, unless an option confirms the database "test"', async () => {
    const client = new MongoClient(changeUrl(database().url, { database: '' }));
    const link = (options: MongoStoreOptions) =>
      mongoStore({ client, ...options }).connect(standaloneContext());
    await link({ database: 'test' });
    await link({ url: changeUrl(database().url, { database: 'test' }) });
    await expect(link({})).rejects.toThrow(
      /^INVALID_OPTION: .*database is missing.*database: "test" to keep/,
    );
    await expect(link({ url: database().url })).rejects.toThrow('the client names no database');
  });

  it.each(['wait', 'continue'] as const)(
    'fails the boot as a Mongoose connection, with onDatabaseDown %j',
    async (onDatabaseDown) => {
      const client = mongoose.createConnection(changeUrl(database().url, { database: '' }));
      connections.push(client);
      await expect(boot(() => ({ client }), { startup: { onDatabaseDown } })).rejects.toThrow(
        'the client names no database',
      );
    },
  );
});
