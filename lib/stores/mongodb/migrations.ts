/**
 * Checks the server, and creates or checks the collections and their indexes. The store's `open` and the command line
 * call this class. Any number of nodes may migrate at the same time without a lock: every migration can be repeated,
 * and its number is only recorded after it has finished.
 */
import type { Document, IndexDescription } from 'mongodb';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import { withFullStop } from '../../errors/wording.js';
import { command } from '../../store/findings/fixes.js';
import {
  describeApplied,
  describeSessions,
  type Login,
  type Migrations,
} from '../../store/upkeep/migrations.js';
import { StoreError } from '../../store/faults/store-fault.js';
import { at } from '../../support/input/shapes.js';
import { realTime, sleep, within } from '../../support/timing/clock.js';
import { type CollectionPlan, FIRST_COLLECTIONS } from './0001-collections.js';
import { TENANT_INDEXES } from './0002-tenants.js';
import { DEBOUNCE_INDEXES } from './0003-debounce-keys.js';
import { INBOX_COLLECTIONS } from './0003-inboxes.js';
import { STREAM_COLLECTIONS } from './0003-streams.js';
import { type CollectionName, COLLECTIONS } from './collections.js';
import { tolerate } from './commands.js';
import type { Database } from './database.js';
import { driverMessage } from '../../errors/driver-error.js';
import { CODE, codeOf, toStoreError } from './faults.js';
import { refuseOldNodes, shutOutOldNodes } from './old-nodes.js';
import { INITIATE, MAKE_REPLICA_SET, unfitServer } from './server-check.js';

/** With `migrations: 'off'`, a worker waits at most this long for the check of its server. */
const CHECK_MS = 2_000;
/** How long the first check for open transactions waits for a collection's lock. Each further check waits this much longer. */
const LOCK_WAIT_STEP_MS = 200;
const MAX_LOCK_WAIT_MS = 1_000;
const PAUSE_FACTOR = 3;
const NOT_INITIATED = `The server has not joined a replica set yet. If the set is new, ${INITIATE}.`;

type Plans = Partial<Record<CollectionName, CollectionPlan>>;

interface Migration {
  readonly version: number;
  readonly name: string;
  /** The oldest format whose nodes keep working after this migration. */
  readonly compatibleFrom: number;
  /** The collections and indexes that the migration creates. */
  readonly creates: Plans;
  /** Throws if the database must not be migrated yet. An upgrade runs all checks first, so that a refusal changes nothing. */
  readonly check?: (database: Database) => Promise<void>;
  /** Any further work, which needs the collection `locks` alone for a moment. `isInUse` is false for a new database. */
  readonly change?: {
    readonly locks: CollectionName;
    run(database: Database, isInUse: boolean): Promise<void>;
  };
}

interface MigrationDocument {
  readonly _id: number;
  readonly name: string;
  readonly compatibleFrom: number;
  readonly appliedAt: Date;
}

const entriesOf = (plans: Plans) => Object.entries(plans) as [CollectionName, CollectionPlan][];

/** A released migration must never change, so add a new migration instead. */
export const MIGRATIONS: readonly Migration[] = [
  { version: 1, name: 'collections', compatibleFrom: 1, creates: FIRST_COLLECTIONS },
  { version: 2, name: 'tenants', compatibleFrom: 1, creates: TENANT_INDEXES },
  {
    version: 3,
    name: 'recent nodes',
    compatibleFrom: 2,
    creates: { ...DEBOUNCE_INDEXES, ...INBOX_COLLECTIONS, ...STREAM_COLLECTIONS },
    check: refuseOldNodes,
    change: { locks: 'node', run: shutOutOldNodes },
  },
];

export class MongoMigrations implements Migrations {
  readonly all = MIGRATIONS.map(({ version, name }) => ({ version, name }));

  constructor(private readonly database: Database) {}

  login(): Promise<Login> {
    return this.#connected('use', async () => {
      // This rejects a standalone server, on which a command would otherwise advise a migration that must fail.
      await this.database.readClock();
      const { db } = this.database;
      const status = await db.command({ connectionStatus: 1 });
      const options = { nameOnly: true, authorizedCollections: true } as const;
      const found = await db.listCollections({ name: /\.migration$/ }, options).toArray();
      return {
        role: (at(status, 'authInfo', 'authenticatedUsers', 0, 'user') as string | undefined) ?? 'anonymous',
        database: db.databaseName,
        schemas: found.map(({ name }) => name.replace(/\.migration$/, '')).sort(),
      };
    });
  }

  async version(): Promise<number> {
    return (await this.#latest())?._id ?? 0;
  }

  /** Like `version`, but throws if a newer release has changed the format in a way that this release cannot use. */
  async compatibleVersion(): Promise<number> {
    const { _id: found = 0, compatibleFrom = 0 } = (await this.#latest()) ?? {};
    if (compatibleFrom <= MIGRATIONS.length) return found;
    throw ratchetError('SCHEMA_NEWER', this.database.context.schema, found, MIGRATIONS.length);
  }

  migrate(): Promise<void> {
    return this.prepare('auto');
  }

  /** Checks the server, and then migrates or checks the format. With `'off'`, the boot must not depend on the server. */
  async prepare(mode: 'auto' | 'check' | 'off'): Promise<void> {
    if (mode === 'off') {
      // A process that only enqueues sends no request at boot.
      if (this.database.context.worker !== false) await this.#checkServerIfReachable();
      return;
    }
    await this.#connected('use', () => this.#checkServer());
    const { schema } = this.database.context;
    const found = await this.compatibleVersion();
    if (mode === 'check' && found < MIGRATIONS.length)
      throw ratchetError('SCHEMA_OLDER', schema, found, MIGRATIONS.length, {
        migration: command('migrate', `--schema=${schema}`),
      });
    const missing = MIGRATIONS.slice(found);
    for (const { check } of missing) if (check) await this.#connected('use', () => check(this.database));
    for (const migration of missing) {
      const hasRecorded = await this.#connected('migrate', () => this.#apply(migration, found > 0));
      // Nodes that start together all migrate. Only the node that records the last migration logs the line.
      if (hasRecorded && migration === missing.at(-1))
        this.database.logger.log(describeApplied(missing, schema));
    }
    // A later migration may have replaced an index.
    if (found > 0 && found <= MIGRATIONS.length) await this.#requireIndexes(mode);
  }

  /** Returns the indexes that were dropped after the migration, or left out of a restore. */
  async missingIndexes(): Promise<{ readonly collection: string; readonly index: IndexDescription }[]> {
    const { database } = this;
    const missing = entriesOf(COLLECTIONS).map(async ([name, { indexes }]) => {
      if (!indexes) return [];
      const stored = await tolerate(CODE.namespaceNotFound, database.collection(name).indexes());
      return indexes
        .filter((index) => !stored?.some((one) => one.name === index.name))
        .map((index) => ({ collection: database.nameOf(name), index }));
    });
    return (await Promise.all(missing)).flat();
  }

  async #requireIndexes(mode: 'auto' | 'check'): Promise<void> {
    const [first, ...others] = await this.#connected('use', () => this.missingIndexes());
    if (!first) return;
    const { schema } = this.database.context;
    const more = others.length > 0 ? ` and ${others.length} more` : '';
    const problem = `Indexes of Ratchet are missing: "${first.index.name}" of the collection "${first.collection}"${more}.`;
    if (mode === 'check') {
      const fix = `Set the option migrations to "auto", or run ${command('migrate', `--schema=${schema}`)}.`;
      throw new StoreError('fatal', `${problem} ${fix}`, undefined, { refused: 'set_up' });
    }
    this.database.logger.warn('INDEXES_RECREATED', { problem });
    await this.#connected('migrate', () => createCollections(this.database, COLLECTIONS, true));
  }

  /** Returns false if another node has recorded the migration first. */
  async #apply(migration: Migration, isInUse: boolean): Promise<boolean> {
    const { version, name, compatibleFrom, check, change } = migration;
    if (change && isInUse) await awaitOpenTransactions(this.database, change.locks);
    // The earlier migrations and the wait may have taken long.
    await check?.(this.database);
    await createCollections(this.database, migration.creates, isInUse);
    await change?.run(this.database, isInUse);
    const record = { $setOnInsert: { name, compatibleFrom, appliedAt: this.database.now } };
    const { upsertedCount } = await this.#records.updateOne({ _id: version }, record, { upsert: true });
    return upsertedCount > 0;
  }

  get #records() {
    return this.database.collection<MigrationDocument>('migration');
  }

  #latest(): Promise<MigrationDocument | null> {
    return this.#connected('use', () => this.#records.findOne({}, { sort: { _id: -1 } }));
  }

  async #checkServer(): Promise<void> {
    const hello = await this.database.readClock();
    if (hello['msg'] === 'isdbgrid') return this.#checkUnsharded();
    if (hello['setName'] === undefined) throw new StoreError('unavailable', NOT_INITIATED, undefined);
  }

  /** Only an unfit server fails the boot. If the server does not reply in time, the first request checks it. */
  async #checkServerIfReachable(): Promise<void> {
    const checking = this.#checkServer().catch((error: unknown) => {
      if (isRatchetError(error, 'INVALID_OPTION') || isRatchetError(error, 'DATABASE_VERSION')) throw error;
    });
    if (await within(realTime, CHECK_MS, checking)) await checking;
  }

  async #checkUnsharded(): Promise<void> {
    const { database } = this;
    const names = (Object.keys(COLLECTIONS) as CollectionName[]).map((name) => database.nameOf(name));
    const read = (collStats: string) =>
      database.db.command({ collStats }).catch((error: unknown) => {
        if (codeOf(error) !== CODE.namespaceNotFound) throw error;
      });
    const statistics = await Promise.all(names.map(read));
    const sharded = names.filter((_, index) => statistics[index]?.['sharded']);
    if (sharded.length === 0) return;
    throw unfitServer(
      database.link,
      `a cluster that has sharded these collections of Ratchet: ${sharded.join(', ')}. They must be unsharded, because a unique index ` +
        'only holds within one shard. On MongoDB 8, run sh.unshardCollection for each of them. To use several shards, ' +
        'create a group of instances with one database on each shard, as node_modules/nestjs-ratchet/docs/scaling.md shows.',
    );
  }

  /** A migration has no time limit, because it may build an index of many jobs. */
  async #connected<T>(needed: 'use' | 'migrate', work: () => Promise<T>): Promise<T> {
    try {
      await this.database.connect();
      return await work();
    } catch (error) {
      if (codeOf(error) !== CODE.unauthorized) throw withAdvice(toStoreError(error));
      const { schema } = this.database.context;
      const role = `the role "readWrite" on the database "${this.database.db.databaseName}"`;
      const fix = this.database.client.options.credentials
        ? `Give the database user ${role}.`
        : `Put a user and a password into the MongoDB URL. That user needs ${role}.`;
      throw ratchetError('SCHEMA_PRIVILEGE', schema, needed, driverMessage(error), { cause: error }, fix);
    }
  }
}

/** Adds the likely fix to an error of connecting. The driver often says only that it has timed out. */
function withAdvice(error: unknown): unknown {
  const advice = adviceFor(error);
  if (advice === undefined) return error;
  const { kind, message, sourceCode, cause } = error as StoreError;
  return new StoreError(kind, `${withFullStop(message)} ${advice}`, sourceCode, { cause });
}

function adviceFor(error: unknown): string | undefined {
  if (codeOf(error) === CODE.authenticationFailed)
    return 'Check the user name and the password in the MongoDB URL. If the user belongs to another database, name that database with the option authSource.';
  if (codeOf(error) === CODE.notMember) return NOT_INITIATED;
  const servers = at(error, 'cause', 'reason', 'servers') as Map<string, { type: string }> | undefined;
  if (!servers) return undefined;
  // The driver forgets each server that is not a member of the set in the URL.
  if (servers.size === 0)
    return `No server in the URL belongs to the replica set that the URL names. Check the option replicaSet. A standalone server must become a replica set first. ${MAKE_REPLICA_SET}`;
  const types = [...servers.values()].map(({ type }) => type);
  if (types.every((type) => type === 'Unknown'))
    return 'No MongoDB server has answered. Check that the server is running, and check the host and the port in the URL.';
  return types.includes('RSGhost') ? NOT_INITIATED : undefined;
}

/** @param isInUse - True if other nodes may be working on the collections. */
async function createCollections(database: Database, plans: Plans, isInUse: boolean): Promise<void> {
  await Promise.all(
    entriesOf(plans).map(async ([name, { options, indexes = [] }]) => {
      await database.db.createCollection(database.nameOf(name), options).catch(async (error: unknown) => {
        if (codeOf(error) !== CODE.namespaceExists) throw error;
        // A process with `migrations: 'off'` may have created the collection with an insert.
        if (!options?.capped || (await database.collection(name).isCapped())) return;
        await database.db.command({ convertToCapped: database.nameOf(name), size: options.size });
      });
      if (indexes.length === 0) return;
      if (isInUse && (await lacksIndex(database, name, indexes))) await awaitOpenTransactions(database, name);
      await database.collection(name).createIndexes([...indexes]);
    }),
  );
}

async function lacksIndex(
  database: Database,
  name: CollectionName,
  indexes: readonly IndexDescription[],
): Promise<boolean> {
  const stored = await database.collection(name).indexes();
  return !indexes.every((index) => stored.some((one) => one.name === index.name));
}

/**
 * Waits until no old transaction uses the collection. A change such as the build of an index needs the collection's
 * exclusive lock for a moment, and all reads and writes queue up while it waits for that lock. A build cannot
 * have a time limit, because it may take long. So a command that needs the same lock and changes nothing goes first.
 */
async function awaitOpenTransactions(database: Database, name: CollectionName): Promise<void> {
  const probe = { dropIndexes: database.nameOf(name), index: 'no such index', writeConcern: { w: 1 } };
  for (
    let maxTimeMS = LOCK_WAIT_STEP_MS;
    ;
    maxTimeMS = Math.min(maxTimeMS + LOCK_WAIT_STEP_MS, MAX_LOCK_WAIT_MS)
  ) {
    const code = await database.db.command({ ...probe, maxTimeMS }).catch(codeOf);
    if (code !== CODE.timeLimit) return;
    // The server does not say which collections a transaction uses, and may show only those of the same user.
    const sinceMs = realTime.monotonicMs() - maxTimeMS;
    const findOlder = (): Promise<Document[]> =>
      database.abandoned
        .find({ 'transaction.timeOpenMicros': { $gte: (realTime.monotonicMs() - sinceMs) * 1_000 } })
        .catch(() => []);
    let older = await findOlder();
    do {
      database.logger.warn('MIGRATION_WAITING', {
        schema: database.context.schema,
        holders: describeSessions(
          older.map((one) => ({ session: at(one, 'lsid', 'id'), application: at(one, 'appName') })),
        ),
        fix: 'MongoDB does not say which transactions use the collections of Ratchet. To end a session yourself, pass its id to the command killSessions.',
      });
      await sleep(realTime, PAUSE_FACTOR * maxTimeMS);
      older = await findOlder();
    } while (older.length > 0);
  }
}
