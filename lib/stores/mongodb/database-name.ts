/**
 * Chooses the database of the store. `client.ts` calls `chooseDatabase`, and `Database.connect` calls `requireNoFormerData`.
 * Release 0.2.0 chose another database for some options. An upgrade must not leave the jobs of that database behind unnoticed.
 */
import type { Db, Document, MongoClient } from 'mongodb';
import { ratchetError } from '../../errors/catalogue.js';
import { at } from '../../support/input/shapes.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { CollectionName } from './collections.js';
import { unlessForbidden } from './commands.js';
import { isDatabaseName, type MongoStoreOptions } from './options.js';
import { databaseInUrl } from './url.js';

/** The database that 0.2.0 would have used instead. */
export interface FormerDatabase {
  readonly name: string;
  /** The option with which an app keeps using that database. */
  readonly stayOption: string;
  /** True if 0.2.0 used that database only in boots in which Mongoose connected later than in this boot. */
  readonly isDoubtful?: boolean;
}

const CONTENTS: readonly [string, CollectionName, Document?][] = [
  ['live nodes', 'node', { $expr: { $gt: [{ $add: ['$heartbeatAt', '$graceMs'] }, '$$NOW'] } }],
  ['jobs', 'job'],
  ['schedules', 'schedule'],
  ['idempotency keys', 'key'],
  ['encryption keys', 'data_key'],
];

const UNNAMED =
  'is missing, and the client names no database either. The driver would use the database "test", where other apps on ' +
  "this server could run your jobs. Set database to the name of your app's database. " +
  'If Ratchet has already stored jobs for this app, set database: "test" to keep them.';

/**
 * @param client - The driver's client, also if the option `client` is a Mongoose connection.
 * @throws `INVALID_OPTION` if neither the options nor the client name a database.
 */
export function chooseDatabase(
  options: MongoStoreOptions,
  client: MongoClient,
  logger: EngineLogger,
): { databaseName: string; former?: FormerDatabase } {
  const { database, trimDatabase = true } = options;
  if (database !== undefined) {
    const databaseName = trimDatabase ? database.trim() : database;
    if (databaseName === database || !isDatabaseName(database)) return { databaseName };
    return { databaseName, former: { name: database, stayOption: 'trimDatabase: false' } };
  }
  const ofClient = client.options.dbName;
  // A Mongoose connection gets its name only when it has connected. Until then, `$dbName` has its option `dbName`.
  const [connected, asked] = ['name', '$dbName'].map((key) => at(options.client, key) as string | undefined);
  const databaseName = [connected, asked].find(Boolean) ?? ofClient;
  const namesTest = (url: unknown): boolean => databaseInUrl(String(url)) === 'test';
  if (databaseName === 'test' && !asked && ![options.url, at(client, 's', 'url')].some(namesTest))
    throw ratchetError('INVALID_OPTION', [{ option: 'database', problem: UNNAMED }], undefined, 'mongoStore');
  // This name is not trimmed, because the app keeps its own data in that database.
  if (databaseName !== databaseName.trim())
    logger.warn('MONGODB_DATABASE_UNTRIMMED', { name: databaseName, trimmed: databaseName.trim() });
  if (!asked || databaseName === ofClient) return { databaseName };
  const stayOption = `database: ${JSON.stringify(ofClient)}`;
  return { databaseName, former: { name: ofClient, stayOption, isDoubtful: Boolean(connected) } };
}

/** A database user who may not read the former database cannot have used it. */
export async function requireNoFormerData(
  former: FormerDatabase & { readonly db: Db },
  databaseName: string,
  schema: string,
  logger: EngineLogger,
): Promise<void> {
  for (const [content, name, filter = {}] of CONTENTS) {
    const collection = former.db.collection(`${schema}.${name}`);
    if (!(await unlessForbidden(collection.findOne(filter, { projection: { _id: 1 } })))) continue;
    const chosen = JSON.stringify(databaseName);
    const used = former.isDoubtful ? 'may have used' : 'used';
    const problem =
      `resolves to ${chosen}, but with these options Ratchet 0.2.0 ${used} the database ${JSON.stringify(former.name)}, ` +
      `which holds ${content} of the schema "${schema}". To stay there, set ${former.stayOption}. ` +
      `To leave that data behind, set database: ${chosen}. ` +
      "If several apps have shared that database, only one may stay, because they would run each other's jobs.";
    if (former.isDoubtful) return void logger.warn('MONGODB_DATABASE_CHANGED', { problem, chosen });
    throw ratchetError('INVALID_OPTION', [{ option: 'database', problem }], undefined, 'mongoStore');
  }
}
