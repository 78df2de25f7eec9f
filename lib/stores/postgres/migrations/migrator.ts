/**
 * Prepares the database when the PostgreSQL store starts. `Migrator` checks or migrates the schema. The command line
 * and `diagnose` also use it. A migration must not block running nodes for long.
 */
import { describeError } from '../../../errors/describe-error.js';
import {
  DatabaseVersionError,
  SchemaNewerError,
  SchemaOlderError,
  SchemaPrivilegeError,
} from '../../../errors/store-errors.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { faultKindOf, isLockTimeout } from '../../../store/faults/store-fault.js';
import { describeApplied } from '../../../store/upkeep/migrations.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { toStoreError } from '../connections/classify-fault.js';
import { NO_TRANSACTION_TIMEOUT } from '../connections/driver.js';
import { quoteSchema, type SqlClient } from '../sql.js';
import { type Migration, MIGRATIONS, SCHEMA_VERSION } from './index.js';
import {
  dropLeftoversSql,
  LANDMARKS,
  migrationTableSql,
  recordSql,
  stepSql,
  versionShownBy,
} from './migration-sql.js';

export type MigrationMode = 'auto' | 'check' | 'off';

const MIN_SERVER_VERSION = 150_000;

/**
 * How long a migration waits for a table lock on its first attempt. This is shorter than the server's
 * `deadlock_timeout`.
 *
 * The wait must be brief, because the queries and heartbeats of running nodes queue up behind the migration. If the
 * lock is not granted, the migration pauses for `PAUSE_FACTOR` times the length of the wait, and then tries again.
 */
const FIRST_LOCK_WAIT_MS = 200;
const MAX_LOCK_WAIT_MS = 2_000;
const PAUSE_FACTOR = 3;
const TRIES_BEFORE_WARNING = 3;

/**
 * The version of a schema, determined in two ways. The two numbers differ if tables were emptied or dropped. 0 means
 * that no migration was applied.
 */
interface Versions {
  /** The last migration whose changes are really present in the schema. */
  readonly found: number;
  /** The last migration that is listed in the table `migration`. */
  readonly recorded: number;
}

/**
 * Migrates the schema to this version, or throws an error that explains why it cannot.
 *
 * All migrations run in one transaction, so a failed migration leaves nothing behind. The transaction holds an advisory
 * lock, so nodes that start together wait for the first node. The lock is transaction-level, which also works behind a
 * pooler.
 */
export class Migrator {
  constructor(
    private readonly client: SqlClient,
    private readonly schema: string,
    private readonly mode: MigrationMode,
    private readonly logger: EngineLogger,
  ) {
    quoteSchema(schema);
  }

  /**
   * Checks or migrates the schema, depending on the mode.
   *
   * @throws DatabaseVersionError, SchemaOlderError, SchemaNewerError or SchemaPrivilegeError if the database cannot be
   * used.
   * @throws StoreError if the database is unreachable.
   */
  async migrate(): Promise<void> {
    if (this.mode === 'off') return;
    // On most starts the schema is already up to date, so check that first without taking a lock.
    const { found, recorded } = await this.#readVersions();
    if (found >= SCHEMA_VERSION && (found === recorded || this.mode === 'check')) return;
    if (this.mode === 'check') throw new SchemaOlderError(this.schema, found, SCHEMA_VERSION);
    for (let tries = 1; ; tries += 1) {
      const lockWaitMs = Math.min(tries * FIRST_LOCK_WAIT_MS, MAX_LOCK_WAIT_MS);
      if (await this.#tryMigrate(lockWaitMs)) return;
      if (tries === TRIES_BEFORE_WARNING) this.logger.warn('MIGRATION_WAITING', { schema: this.schema });
      await sleep(realTime, PAUSE_FACTOR * lockWaitMs);
    }
  }

  /**
   * Returns the number of the schema's last migration, or 0 if there is none. This method changes nothing, and can
   * throw the same errors as `migrate`.
   */
  async version(): Promise<number> {
    return (await this.#readVersions()).found;
  }

  #readVersions(): Promise<Versions> {
    return this.#withSchemaErrors('use', () =>
      this.#versionOf((text, parameters) => this.client.query({ text }, parameters)),
    );
  }

  /**
   * Tries to apply the missing migrations. Returns false, with nothing changed, if another transaction is using the
   * tables.
   */
  async #tryMigrate(lockWaitMs: number): Promise<boolean> {
    try {
      const applied = await this.#withSchemaErrors('migrate', () =>
        this.client.transaction((transaction) => this.#apply(transaction, lockWaitMs), { patient: true }),
      );
      if (applied.length > 0) this.logger.log(describeApplied(applied, this.schema));
      return true;
    } catch (error) {
      if (isLockTimeout(error) || faultKindOf(error) === 'rolled_back') return false;
      throw error;
    }
  }

  async #apply(transaction: StoreTransaction, lockWaitMs: number): Promise<readonly Migration[]> {
    // Set the isolation level before the first query. Under REPEATABLE READ, a node that waited for the lock would not
    // see the migrations that another node applied in the meantime.
    await transaction.query('set transaction isolation level read committed', []);
    await transaction.query(NO_TRANSACTION_TIMEOUT, [true]);
    await transaction.query('set local lock_timeout = 0', []);
    await transaction.query('set local statement_timeout = 0', []);
    await transaction.query('select pg_advisory_xact_lock(hashtextextended($1, 0))::text', [
      `ratchet-migration:${this.schema}`,
    ]);
    const { found, recorded } = await this.#versionOf((text, parameters) =>
      transaction.query(text, parameters),
    );
    if (found >= SCHEMA_VERSION && found === recorded) return [];
    await transaction.query(`set local lock_timeout = ${lockWaitMs}`, []);
    if (!(await this.#hasSchema(transaction))) {
      await transaction.query(`create schema ${quoteSchema(this.schema)}`, []);
    }
    await transaction.query(migrationTableSql(this.schema), []);
    if (found === 0) await transaction.query(dropLeftoversSql(this.schema), []);
    for (const step of MIGRATIONS.slice(recorded, found)) {
      await transaction.query(recordSql(this.schema, step), []);
    }
    if (found === 0 && recorded !== 0) this.logger.warn('TABLES_RECREATED', { schema: this.schema });
    else if (found !== recorded) this.logger.warn('MIGRATION_TABLE_EMPTIED', { schema: this.schema, found });
    const missing = MIGRATIONS.filter(({ version }) => version > found);
    for (const step of missing) await transaction.query(stepSql(this.schema, step), []);
    return missing;
  }

  /**
   * Checks whether the schema exists. `create schema if not exists` cannot replace this check, because that statement
   * needs the CREATE privilege even if the schema exists.
   */
  async #hasSchema(transaction: StoreTransaction): Promise<boolean> {
    const rows = await transaction.query('select nspname::text from pg_namespace where nspname = $1', [
      this.schema,
    ]);
    return rows.length > 0;
  }

  async #versionOf(
    query: (text: string, parameters: readonly unknown[]) => Promise<Record<string, unknown>[]>,
  ): Promise<Versions> {
    // Query the catalog tables directly. `to_regclass` uses a cache, which can be stale in a transaction that has
    // waited for a lock. Without `offset 0`, the planner reads every column and function of the database into a hash table.
    const [server] = await query(
      `select current_setting('server_version_num')::text as number, current_setting('server_version') as name,
              exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
                       where n.nspname = $1 and c.relname = 'migration')::text as present,
              (select string_agg(l.name, ' ') from unnest($2::text[]) as l (name)
                 join pg_namespace n on n.nspname = $1
                where exists (select from pg_class c join pg_attribute a on a.attrelid = c.oid
                               where c.relnamespace = n.oid and c.relname = split_part(l.name, '.', 1)::name
                                 and a.attname = split_part(l.name, '.', 2)::name offset 0)
                   or exists (select from pg_proc p
                               where p.pronamespace = n.oid and p.proname = split_part(l.name, '()', 1)::name offset 0)) as landmarks`,
      [this.schema, Object.keys(LANDMARKS)],
    );
    if (Number(server?.['number']) < MIN_SERVER_VERSION)
      throw new DatabaseVersionError(String(server?.['name']));
    const landmarks = (server?.['landmarks'] as string | null | undefined)?.split(' ') ?? [];
    const shown = versionShownBy(landmarks);
    if (server?.['present'] !== 'true') return { found: shown, recorded: 0 };
    const [row] = await query(
      `select coalesce(max(version), 0)::text as version, coalesce(max(oldest_node), 0)::text as oldest_node
         from ${quoteSchema(this.schema)}.migration`,
      [],
    );
    const version = Number(row?.['version']);
    if (version > SCHEMA_VERSION && Number(row?.['oldest_node']) > SCHEMA_VERSION) {
      throw new SchemaNewerError(this.schema, version, SCHEMA_VERSION);
    }
    const hasTables = landmarks.some((landmark) => !landmark.endsWith('()'));
    return { found: hasTables ? Math.max(version, shown) : 0, recorded: version };
  }

  /** Runs `work`, and converts a database error into a `SchemaPrivilegeError` or a `StoreError`. */
  async #withSchemaErrors<T>(what: 'migrate' | 'use', work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      const { code, message } = describeError(error);
      if (code !== undefined && /^(SCHEMA|DATABASE)_/.test(code)) throw error;
      const fault = toStoreError(error);
      throw fault.sourceCode === '42501'
        ? new SchemaPrivilegeError(this.schema, what, message, { cause: error })
        : fault;
    }
  }
}
