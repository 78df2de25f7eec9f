/** The `AppData` and the `AppOrm` for MongoDB: a `MongoClient` or a Mongoose connection, which Ratchet shares. */
import { randomUUID } from 'node:crypto';
import {
  type ClientSession,
  type Document,
  MongoClient,
  type MongoClientOptions,
  MongoServerSelectionError,
} from 'mongodb';
import { type AnyTransaction } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { TAG_SECONDS } from '../../../lib/stores/mongodb/abandoned-transactions.js';
import { realTime, within } from '../../../lib/support/timing/clock.js';
import { deferred } from '../engine-node.js';
import { type MongoTestDatabase } from '../mongodb/database.js';
import {
  type AppData,
  type AppDataOptions,
  type AppOrm,
  type AppOrmOptions,
  type OnDrop,
} from './store-entry.js';

const CLIENT = Symbol('the MongoDB client of the app');
const ENTRIES = 'app.entry';
/** The server rejects a write concern of more than 50 members before it runs the command. */
const INVALID_WRITE_CONCERN = { w: 51 };

/** Lists what the server is doing, with its idle connections and its open transactions. */
export function listOperations(client: MongoClient, $match: Document): Promise<Document[]> {
  const $currentOp = { idleConnections: true, idleSessions: true };
  return client.db('admin').aggregate([{ $currentOp }, { $match }]).toArray();
}

export async function createAppData(
  database: MongoTestDatabase,
  { connections = 10, connectTimeoutMs }: AppDataOptions,
  onDrop: OnDrop,
): Promise<AppData & { readonly client: MongoClient }> {
  const client = await MongoClient.connect(database.url, { maxPoolSize: connections });
  onDrop(() => client.close());
  return {
    client,
    ...(await entriesOf(database, client)),
    handlerTransactions: undefined,
    exhaustPool: () => Promise.resolve(blockHandlers(client, connectTimeoutMs)),
    cutOff: () => blockHandlers(client, 0),
    async begin() {
      const session = client.startSession();
      session.startTransaction();
      return {
        handle: session as unknown as AnyTransaction,
        commit: () => session.commitTransaction(),
        rollback: () => session.abortTransaction(),
      };
    },
  };
}

/**
 * Lets the transactions of handlers find no server until the returned function is called, or fail after `timeoutMs`.
 * Ratchet shares the client, so a real outage would also stop the node that the test wants to watch.
 */
function blockHandlers(client: MongoClient, timeoutMs = 60_000): () => void {
  type Select = (selector: unknown, options: { session?: ClientSession }) => Promise<unknown>;
  const { topology } = client as unknown as { topology: { selectServer: Select; description: never } };
  const select = topology.selectServer.bind(topology);
  const ended = deferred();
  topology.selectServer = async (selector, options) => {
    const isOfHandler = options.session?.operationTime?.t === TAG_SECONDS.long;
    if (isOfHandler && !(await within(realTime, timeoutMs, ended.promise)))
      throw new MongoServerSelectionError('The test has blocked the handlers.', topology.description);
    return await select(selector, options);
  };
  return () => {
    topology.selectServer = select;
    ended.resolve();
  };
}

export async function createAppOrm(
  database: MongoTestDatabase,
  { client: kind, connections = 10 }: AppOrmOptions,
  onDrop: OnDrop,
): Promise<AppOrm> {
  const appName = `app/${randomUUID()}`;
  const options = { appName, maxPoolSize: connections, monitorCommands: true };
  const { client, given, ...orm } = await (kind === 'Mongoose' ? openMongoose : openDriver)(
    database.url,
    options,
  );
  onDrop(() => given.close());
  return {
    ...orm,
    ...(await entriesOf(database, client)),
    options: { store: mongoStore({ client: given, url: database.url }) },
    client: { provide: CLIENT, useValue: given },
    breakTransaction: (handle) =>
      client
        .db()
        .collection<{ _id: string }>(ENTRIES)
        .insertMany([{ _id: appName }, { _id: appName }], { session: handle as ClientSession }),
    // Most failures of a commit are transient, and the driver would run the whole transaction again.
    async failCommit(handle) {
      const session = handle as ClientSession & { transaction: { options: object } };
      Object.assign(session.transaction.options, { writeConcern: INVALID_WRITE_CONCERN });
      const killSessions = [session.id];
      // The rejected commit leaves the transaction open on the server.
      client.once('commandFailed', () => void database.client.db('admin').command({ killSessions }));
    },
    async openTransactions() {
      // A retryable write, such as a heartbeat on the shared client, also has a field `transaction`, but no `autocommit`.
      const isTransaction = { 'transaction.parameters.autocommit': false };
      return (await listOperations(database.client, { appName, ...isTransaction })).length;
    },
  };
}

async function openDriver(url: string, options: MongoClientOptions) {
  const { TransactionalAdapterMongoDB } = await import('@nestjs-cls/transactional-adapter-mongodb');
  const client = await MongoClient.connect(url, options);
  return {
    client,
    given: client,
    clsAdapter: new TransactionalAdapterMongoDB({ mongoClientToken: CLIENT }) as AppOrm['clsAdapter'],
    root: undefined,
    transaction: <T>(work: (handle: unknown) => Promise<T>) =>
      client.withSession((session) => session.withTransaction(work)),
  };
}

async function openMongoose(url: string, options: MongoClientOptions) {
  const { TransactionalAdapterMongoose } = await import('@nestjs-cls/transactional-adapter-mongoose');
  const { default: mongoose } = await import('mongoose');
  const connection = await mongoose.createConnection(url, options as object).asPromise();
  return {
    // Mongoose has its own copy of the driver, whose classes TypeScript tells apart from ours.
    client: connection.getClient() as unknown as MongoClient,
    given: connection,
    clsAdapter: new TransactionalAdapterMongoose({ mongooseConnectionToken: CLIENT }) as AppOrm['clsAdapter'],
    root: null,
    transaction: <T>(work: (handle: unknown) => Promise<T>) => connection.transaction(work),
  };
}

async function entriesOf(
  { db }: MongoTestDatabase,
  client: MongoClient,
): Promise<Pick<AppData, 'write' | 'committed'>> {
  // Two transactions that both create the collection would conflict.
  await db.createCollection(ENTRIES);
  let written = 0;
  return {
    async write(handle, what) {
      const session = (handle ?? undefined) as ClientSession | undefined;
      await client
        .db()
        .collection(ENTRIES)
        .insertOne({ no: (written += 1), what }, { session });
    },
    async committed() {
      const entries = await db.collection<{ what: string }>(ENTRIES).find().sort('no').toArray();
      return entries.map(({ what }) => what);
    },
  };
}
