/**
 * Prepares the database when the PostgreSQL store starts. `Migrator` checks or migrates the schema. The command line
 * and `diagnose` also use it. A migration must not block running nodes for long.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { describeError } from '../../../errors/describe-error.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { faultKindOf, isLockTimeout } from '../../../store/faults/store-fault.js';
import { describeApplied, describeSessions } from '../../../store/upkeep/migrations.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { toStoreError } from '../connections/classify-fault.js';
import { NO_TRANSACTION_TIMEOUT } from '../connections/driver.js';
import { PoolSqlClient } from '../connections/pool-sql-client.js';
import type { PostgresSession } from '../session.js';
import { quoteSchema, type SqlClient } from '../sql/statements.js';
import { type Blocker, stillOpen, watchBlockers } from './blockers.js';
import { type Migration, MIGRATIONS, SCHEMA_VERSION } from './index.js';
import {
  checksSql,
  dropLeftoversSql,
  LANDMARKS,
  migrationTableSql,
  recordSql,
  stepParts,
  versionShownBy,
} from './migration-sql.js';
import { indexPastDay, lockedMegabytes, TENANT_MIGRATION } from './tenant-indexes.js';

export type MigrationMode = 'auto' | 'check' | 'off';

const MIN_SERVER_VERSION = 150_000;

/**
 * How long a migration waits for a table lock on its first attempt. This is shorter than the server's
 * `deadlock_timeout`.
 *
 * The wait must be brief, because the queries and heartbeats of running nodes queue up behind the migration. If the
 * lock is not granted, the migration pauses for `PAUSE_FACTOR` times the length of the wait, and until its blockers have
 * ended. So the wait only grows if one slow transaction follows another.
 */
const FIRST_LOCK_WAIT_MS = 200;
const MAX_LOCK_WAIT_MS = 2_000;
const PAUSE_FACTOR = 3;
/** Before this try, only the blockers that outlast the pause are logged. The others were ordinary work. */
const TRIES_BEFORE_WARNING = 3;
/** A wait that blocks nobody, such as the wait for another node's migration, is logged after this time. */
const QUIET_WAIT_MS = 3_000;
const LARGE_MEGABYTES = 100;

/**
 * Ends the transaction of a process that has died or is frozen. Otherwise the server would go on to take the locks, or
 * keep them. Some platforms reject the check of the connection, and the migration then runs without it.
 */
const END_WITH_CLIENT = `set local idle_in_transaction_session_timeout = '5s';
do 'begin set local client_connection_check_interval = 100; exception when others then null; end'`;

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

const isCurrent = ({ found, recorded }: Versions): boolean => found >= SCHEMA_VERSION && found === recorded;

/** The state that the tries of one call of `migrate` share. */
interface Run {
  /** The connection that finds the blockers. It is not taken from the app's pool, which may have only one. */
  readonly observer: SqlClient;
  readonly isUpgrade: boolean;
  /** The last blockers that the latest try has met. */
  blockers: readonly Blocker[];
  lockWaitMs: number;
}

/**
 * Migrates the schema to this version, or throws an error that explains why it cannot.
 *
 * A new schema is created in one transaction, so a failure leaves nothing behind. An upgrade commits after each release,
 * so a try that fails keeps its finished work, and no migration waits while it holds the locks of an earlier one. Each
 * transaction holds an advisory lock, so nodes that start together wait for each other. The lock is transaction-level,
 * which also works behind a pooler.
 */
export class Migrator {
  private readonly client: SqlClient;
  private readonly schema: string;

  constructor(
    private readonly session: Pick<PostgresSession, 'client' | 'schemaName' | 'engineConfig' | 'logger'>,
    private readonly mode: MigrationMode,
  ) {
    ({ client: this.client, schemaName: this.schema } = session);
  }

  /**
   * Checks or migrates the schema, depending on the mode.
   *
   * @throws `DATABASE_VERSION`, `SCHEMA_OLDER`, `SCHEMA_NEWER` or `SCHEMA_PRIVILEGE` if the database cannot be
   * used.
   * @throws StoreError if the database is unreachable, or if a node is too old for the migrated schema.
   */
  async migrate(): Promise<void> {
    if (this.mode === 'off') return;
    // On most starts the schema is already up to date, so check that first without taking a lock.
    const { found, recorded } = await this.#readVersions();
    if (isCurrent({ found, recorded }) || (found >= SCHEMA_VERSION && this.mode === 'check')) return;
    if (this.mode === 'check') throw ratchetError('SCHEMA_OLDER', this.schema, found, SCHEMA_VERSION);
    const observer = new PoolSqlClient(this.session.engineConfig, 1);
    const run: Run = { observer, isUpgrade: found > 0, blockers: [], lockWaitMs: FIRST_LOCK_WAIT_MS };
    const applied: Migration[] = [];
    try {
      do applied.push(...(await this.#withSchemaErrors('migrate', () => this.#try(run))));
      while (!isCurrent(await this.#readVersions()));
    } finally {
      if (applied.length > 0) this.session.logger.log(describeApplied(applied, this.schema));
      await observer.close();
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

  /** Runs the next transaction, and returns what it has applied. If the tables are in use, this waits instead. */
  async #try(run: Run): Promise<Migration[]> {
    const ended = new AbortController();
    try {
      const apply = (transaction: StoreTransaction) => this.#apply(transaction, run, ended.signal);
      const applied = await this.client.transaction(apply, { patient: true }).finally(() => ended.abort());
      run.lockWaitMs = FIRST_LOCK_WAIT_MS;
      return applied;
    } catch (error) {
      const fault = toStoreError(error);
      if (!isLockTimeout(fault) && faultKindOf(fault) !== 'rolled_back') throw error;
    }
    if (run.lockWaitMs >= TRIES_BEFORE_WARNING * FIRST_LOCK_WAIT_MS) this.#logWait(run.blockers);
    let open = run.blockers.filter(({ vacuumedTable }) => !vacuumedTable);
    // Another try would only hold up the enqueues again, for as long as these transactions are open.
    do {
      await sleep(realTime, PAUSE_FACTOR * run.lockWaitMs);
      open = await stillOpen(this.client, open);
      if (open.length > 0) this.#logWait(open);
    } while (open.length > 0);
    run.lockWaitMs = Math.min(run.lockWaitMs + FIRST_LOCK_WAIT_MS, MAX_LOCK_WAIT_MS);
    return [];
  }

  #logWait(blockers: readonly Blocker[]): void {
    const holders = describeSessions(blockers);
    const fix = 'To end a session yourself, pass its number to pg_terminate_backend.';
    this.session.logger.warn('MIGRATION_WAITING', { schema: this.schema, holders, fix });
  }

  async #apply(transaction: StoreTransaction, run: Run, ended: AbortSignal): Promise<Migration[]> {
    const { logger } = this.session;
    const vacuumedTables = run.blockers.flatMap(({ vacuumedTable }) => vacuumedTable ?? []);
    run.blockers = [];
    // Set the isolation level before the first query. Under REPEATABLE READ, a node that waited for the lock would not
    // see the migrations that another node applied in the meantime.
    await transaction.query('set transaction isolation level read committed', []);
    await transaction.query(NO_TRANSACTION_TIMEOUT, [true]);
    await transaction.query('set local lock_timeout = 0', []);
    await transaction.query('set local statement_timeout = 0', []);
    // No node works on a new schema, so its migration can block nobody.
    if (run.isUpgrade) await this.#watch(transaction, run, ended);
    await transaction.query('select pg_advisory_xact_lock(hashtextextended($1, 0))::text', [
      `ratchet-migration:${this.schema}`,
    ]);
    const { found, recorded } = await this.#versionOf((text, parameters) =>
      transaction.query(text, parameters),
    );
    if (isCurrent({ found, recorded })) return [];
    // Autovacuum only gives way after `deadlock_timeout`. The wait for this lock can be that long, because it blocks no write.
    for (const table of vacuumedTables)
      await transaction.query(`lock table only ${table} in share update exclusive mode`, []);
    await transaction.query(`set local lock_timeout = ${run.lockWaitMs}`, []);
    if (!(await this.#hasSchema(transaction))) {
      await transaction.query(`create schema ${quoteSchema(this.schema)}`, []);
    }
    await transaction.query(migrationTableSql(this.schema), []);
    const first =
      found === 0 ? [dropLeftoversSql(this.schema)] : checksSql(this.schema, MIGRATIONS.slice(found));
    for (const text of first) await transaction.query(text, []);
    for (const step of MIGRATIONS.slice(recorded, found)) {
      await transaction.query(recordSql(this.schema, step), []);
    }
    if (found === 0 && recorded !== 0) logger.warn('TABLES_RECREATED', { schema: this.schema });
    else if (found !== recorded) logger.warn('MIGRATION_TABLE_EMPTIED', { schema: this.schema, found });
    if (found === TENANT_MIGRATION - 1) {
      const megabytes = await lockedMegabytes(transaction, this.schema);
      if (megabytes >= LARGE_MEGABYTES) logger.warn('MIGRATION_BLOCKS', { schema: this.schema, megabytes });
      if (await indexPastDay(transaction, this.schema)) return [];
    }
    // From migration 19 on, each migration belongs to one release.
    const last = found === 0 ? SCHEMA_VERSION : Math.max(found + 1, TENANT_MIGRATION - 1);
    const applied = MIGRATIONS.slice(found, last);
    for (const text of applied.flatMap((step) => stepParts(this.schema, step)))
      await transaction.query(text, []);
    return applied;
  }

  /** Lets the server watch this process, and records the transaction's blockers in `run` until `ended` is aborted. */
  async #watch(transaction: StoreTransaction, run: Run, ended: AbortSignal): Promise<void> {
    await transaction.query(END_WITH_CLIENT, []);
    const [row] = await transaction.query('select pg_backend_pid()::text as pid', []);
    void watchBlockers(run.observer, row?.['pid'] as string, ended, (blockers) => {
      run.blockers = blockers;
      if (blockers.some(({ waitedMs }) => waitedMs > QUIET_WAIT_MS)) this.#logWait(blockers);
    });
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
      throw ratchetError('DATABASE_VERSION', String(server?.['name']));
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
      throw ratchetError('SCHEMA_NEWER', this.schema, version, SCHEMA_VERSION);
    }
    const hasTables = landmarks.some((landmark) => !landmark.endsWith('()'));
    return { found: hasTables ? Math.max(version, shown) : 0, recorded: version };
  }

  /** Runs `work`, and converts a database error into the error `SCHEMA_PRIVILEGE` or a `StoreError`. */
  async #withSchemaErrors<T>(what: 'migrate' | 'use', work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      const { code, message } = describeError(error);
      if (code !== undefined && /^(SCHEMA|DATABASE)_/.test(code)) throw error;
      const fault = toStoreError(error);
      throw fault.sourceCode === '42501'
        ? ratchetError('SCHEMA_PRIVILEGE', this.schema, what, message, { cause: error })
        : fault;
    }
  }
}
