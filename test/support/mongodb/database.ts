/**
 * Lends empty, migrated databases on the run's MongoDB server. To create the collections takes about a second, so each
 * Jest worker keeps its databases and empties them. The end of the run drops them.
 * A database whose collections, indexes or migrations a test has changed is created again, so that the change reaches no other test.
 */
import { type Db, MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../../lib/store/standalone-context.js';

export interface MongoTestDatabase {
  /** Names the database too. */
  readonly url: string;
  readonly client: MongoClient;
  readonly db: Db;
  /** Deletes all jobs and other documents, and the collections of other schemas. */
  empty(): Promise<void>;
  /** Closes `client`, and lets the next test use the database. */
  release(): Promise<void>;
}

const URL_PARTS =
  /^(?<start>mongodb(?:\+srv)?:\/\/(?:[^@/]*@)?)(?<hosts>[^/?]*)\/?(?<path>[^?]*)\??(?<query>.*)$/;
/** This collection has one document, with the result of `describeSchema` for the new database. */
const SCHEMA = 'test.schema';
/** A coordinator ignores the wakeups that are older than its start. */
const KEPT_DATA = ['ratchet.migration', 'ratchet.wakeup', SCHEMA];
const lent = new Set<number>();

export function serverUrl(): string {
  const url = process.env['RATCHET_TEST_MONGODB_URL'];
  if (!url) throw new Error('This spec needs MongoDB. It belongs in test/mongodb.');
  return url;
}

/** Returns a name that no other run uses. The end of the run drops the database. */
export function databaseName(suffix: string): string {
  return `${process.env['RATCHET_TEST_MONGODB_PREFIX']}${process.env['JEST_WORKER_ID']}_${suffix}`;
}

/** Changes parts of a MongoDB URL. The class `URL` rejects a list of hosts. */
export function changeUrl(
  url: string,
  { hosts, database, ...options }: Readonly<Record<string, string | undefined>>,
): string {
  const parts = URL_PARTS.exec(url)!.groups!;
  const query = new URLSearchParams(parts['query']);
  // The database in a URL is also where the server looks for the user.
  if (parts['start']!.includes('@') && !query.has('authSource'))
    query.set('authSource', parts['path'] || 'admin');
  for (const [name, value] of Object.entries(options)) if (value !== undefined) query.set(name, value);
  return `${parts['start']}${hosts ?? parts['hosts']}/${database ?? parts['path']}${query.size > 0 ? '?' : ''}${query.toString()}`;
}

export async function borrowDatabase(): Promise<MongoTestDatabase> {
  let number = 0;
  while (lent.has(number)) number += 1;
  lent.add(number);
  const url = changeUrl(serverUrl(), { database: databaseName(String(number)) });
  const client = await MongoClient.connect(url, { writeConcern: { w: 'majority' } });
  const db = client.db();
  const empty = async (): Promise<void> => {
    await emptyDatabase(db);
    if (await db.collection('ratchet.migration').findOne()) return;
    await (await mongoStore({ client }).connect(standaloneContext())).migrations?.migrate();
  };
  await emptyDatabase(db);
  const stored = await db.collection<{ text: string }>(SCHEMA).findOne();
  if (stored?.text !== (await describeSchema(db))) {
    await db.dropDatabase();
    await empty();
    await db.collection(SCHEMA).insertOne({ text: await describeSchema(db) });
  }
  const release = async (): Promise<void> => {
    await client.close();
    lent.delete(number);
  };
  return { url, client, db, empty, release };
}

/** Most collections stay empty in a test, so one query first finds the others. */
async function emptyDatabase(db: Db): Promise<void> {
  const names = (await db.listCollections({}, { nameOnly: true }).toArray()).map(({ name }) => name);
  const kept = names.filter((name) => /^(ratchet|app)\./.test(name) || name === SCHEMA);
  for (const name of names) if (!kept.includes(name)) await db.dropCollection(name);
  const stages = kept
    .filter((name) => !KEPT_DATA.includes(name))
    .map((coll) => ({ $unionWith: { coll, pipeline: [{ $limit: 1 }, { $replaceWith: { coll } }] } }));
  const filled = await db.collection('none').aggregate<{ coll: string }>(stages).toArray();
  for (const { coll } of filled) await db.collection(coll).deleteMany({});
}

/** Describes what emptying cannot restore. A collection of the app only counts if it has options or a further index. */
async function describeSchema(db: Db): Promise<string> {
  const collections = await db.listCollections({ name: /^(ratchet|app)\./ }, { nameOnly: false }).toArray();
  const indexes = collections.map(({ name: coll }) => ({
    $unionWith: {
      coll,
      pipeline: [
        { $indexStats: {} },
        { $match: { name: { $ne: '_id_' } } },
        { $replaceWith: { coll, spec: '$spec' } },
      ],
    },
  }));
  const parts = [
    ...(await db.collection('ratchet.migration').aggregate(indexes).toArray()),
    ...collections
      .filter(({ name, options = {} }) => name.startsWith('ratchet.') || Object.keys(options).length > 0)
      .map(({ name, options }) => ({ name, options })),
  ];
  return parts
    .map((part) => JSON.stringify(part))
    .sort()
    .join();
}
