/** The start of the store: `Migrator` brings the schema up to date, `StartUp` waits for the database to do so. */
import { describeError } from '../../../errors/describe-error.js';
import {
  DatabaseUnavailableError,
  DatabaseVersionError,
  SchemaNewerError,
  SchemaOlderError,
  SchemaPrivilegeError,
  StoreClosedError,
} from '../../../errors/store-errors.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { redactSecrets } from '../../../support/logging/redact-secrets.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import { faultKindOf, isLockTimeout, isOutage } from '../../../store/store-fault.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { retry, retryDelayMs, type RetryPace } from '../../../support/timing/retry.js';
import { toStoreError } from '../connections/classify-fault.js';
import { quoteSchema, type SqlClient } from '../sql.js';
import { MIGRATIONS, SCHEMA_VERSION } from './index.js';
import {
  dropRemainsSql,
  LANDMARKS,
  migrationTableSql,
  recordSql,
  stepSql,
  versionShownBy,
} from './migration-sql.js';
import type { Migration } from './migration.js';

export type MigrationMode = 'auto' | 'check' | 'off';

const OLDEST_SERVER = 150_000;

/**
 * While a step waits for a table, the running nodes wait behind it, heartbeats included. So it waits briefly, at first for less than
 * the server takes to call a deadlock, and leaves them several times as long before it tries again.
 */
const FIRST_LOCK_WAIT_MS = 200;
const LONGEST_LOCK_WAIT_MS = 2_000;
const PAUSE_FACTOR = 3;
const TRIES_BEFORE_WARNING = 3;

/** The last migration of a schema; 0 for none. The two differ when somebody has emptied or dropped tables. */
interface Versions {
  /** That it has. */
  readonly found: number;
  /** That its table `migration` tells of. */
  readonly recorded: number;
}

/**
 * Brings the schema to this version, or says precisely why not. All of it happens in one transaction under a
 * transaction-level advisory lock: nodes that start together wait for the first one, behind a pooler too, and a step that
 * fails leaves nothing behind.
 */
export class Migrator {
  static readonly #logger = loggerOf('RatchetStore');

  constructor(
    private readonly client: SqlClient,
    private readonly schema: string,
    private readonly mode: MigrationMode,
  ) {
    quoteSchema(schema);
  }

  /**
   * @throws DatabaseVersionError, SchemaOlderError, SchemaNewerError, SchemaPrivilegeError, or StoreError when the database
   * is away.
   */
  async migrate(): Promise<void> {
    if (this.mode === 'off') return;
    // The usual start finds everything in place and takes no lock.
    const { found, recorded } = await this.#look();
    if (found >= SCHEMA_VERSION && (found === recorded || this.mode === 'check')) return;
    if (this.mode === 'check') throw new SchemaOlderError(this.schema, found, SCHEMA_VERSION);
    for (let tries = 1; ; tries += 1) {
      const lockWaitMs = Math.min(tries * FIRST_LOCK_WAIT_MS, LONGEST_LOCK_WAIT_MS);
      if (await this.#try(lockWaitMs)) return;
      if (tries === TRIES_BEFORE_WARNING) {
        Migrator.#logger.warn(
          `Schema "${this.schema}": the migration waits for a transaction that uses its tables (a report, a backup; pg_locks says ` +
            'which). Running nodes go on; this one starts when that transaction has ended',
        );
      }
      await sleep(realTime, PAUSE_FACTOR * lockWaitMs);
    }
  }

  /** The last migration that the schema has; 0 for none. Changes nothing, and throws as {@link migrate}. */
  async version(): Promise<number> {
    return (await this.#look()).found;
  }

  #look(): Promise<Versions> {
    return this.#naming('use', () =>
      this.#versionOf((text, parameters) => this.client.query({ text }, parameters)),
    );
  }

  /** False: somebody uses the tables, and nothing was changed. */
  async #try(lockWaitMs: number): Promise<boolean> {
    try {
      const applied = await this.#naming('migrate', () =>
        this.client.transaction((transaction) => this.#apply(transaction, lockWaitMs), { patient: true }),
      );
      for (const { version, name } of applied) {
        Migrator.#logger.log(`Schema "${this.schema}": applied migration ${String(version)} (${name})`);
      }
      return true;
    } catch (error) {
      if (isLockTimeout(error) || faultKindOf(error) === 'rolled_back') return false;
      throw error;
    }
  }

  async #apply(transaction: StoreTransaction, lockWaitMs: number): Promise<readonly Migration[]> {
    // Before the first snapshot: under REPEATABLE READ a node that waited for the lock would not see what was made meanwhile.
    await transaction.query('set transaction isolation level read committed', []);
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
    if (found === 0) await transaction.query(dropRemainsSql(this.schema), []);
    for (const step of MIGRATIONS.slice(recorded, found)) {
      await transaction.query(recordSql(this.schema, step), []);
    }
    if (found !== recorded) {
      Migrator.#logger.warn(
        found === 0
          ? `Schema "${this.schema}": its tables were dropped, all but "migration"; they are made again`
          : `Schema "${this.schema}" is at migration ${String(found)}, but its table "migration" was emptied; it is filled again. ` +
              'Leave that table out when you clean the database',
      );
    }
    const missing = MIGRATIONS.filter(({ version }) => version > found);
    for (const step of missing) await transaction.query(stepSql(this.schema, step), []);
    return missing;
  }

  /** `create schema if not exists` asks for the privilege even when there is nothing to create. */
  async #hasSchema(transaction: StoreTransaction): Promise<boolean> {
    const rows = await transaction.query('select nspname::text from pg_namespace where nspname = $1', [
      this.schema,
    ]);
    return rows.length > 0;
  }

  async #versionOf(
    query: (text: string, parameters: readonly unknown[]) => Promise<Record<string, unknown>[]>,
  ): Promise<Versions> {
    // Read from the catalog as a table: `to_regclass` would answer from a cache that a transaction keeps while it waits.
    const [server] = await query(
      `select current_setting('server_version_num')::text as number, current_setting('server_version') as name,
              exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
                       where n.nspname = $1 and c.relname = 'migration')::text as present,
              (select string_agg(l.name, ' ') from unnest($2::text[]) as l (name)
                 join pg_class c on c.relname = split_part(l.name, '.', 1)::name
                 join pg_namespace n on n.oid = c.relnamespace and n.nspname = $1
                 join pg_attribute a on a.attrelid = c.oid and a.attname = split_part(l.name, '.', 2)::name) as landmarks`,
      [this.schema, Object.keys(LANDMARKS)],
    );
    if (Number(server?.['number']) < OLDEST_SERVER) throw new DatabaseVersionError(String(server?.['name']));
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
    return { found: landmarks.length === 0 ? 0 : Math.max(version, shown), recorded: version };
  }

  async #naming<T>(what: 'migrate' | 'use', work: () => Promise<T>): Promise<T> {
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

export interface StartUpOptions {
  /** The database is away at start: wait for it, or fail at once. */
  readonly onDatabaseDown: 'wait' | 'fail';
  readonly timeoutMs: number;
}

const RETRIES: RetryPace = { firstMs: 100, mostMs: 2_000, jitter: 0.5 };

/** The first contact with the database: migrates, and waits for a database that is still starting. */
export class StartUp {
  static readonly #logger = loggerOf('RatchetStore');
  readonly #stopped = new AbortController();

  constructor(
    private readonly migrator: Migrator,
    private readonly options: StartUpOptions,
  ) {}

  stop(): void {
    this.#stopped.abort(new StoreClosedError());
  }

  async run(): Promise<void> {
    const startedAt = realTime.monotonicMs();
    await retry(() => this.migrator.migrate(), {
      clock: realTime,
      signal: this.#stopped.signal,
      delayMs: (error, failures) => {
        if (!isOutage(error)) return undefined;
        const waited = realTime.monotonicMs() - startedAt;
        const { message } = describeError(error);
        if (this.options.onDatabaseDown === 'fail' || waited >= this.options.timeoutMs) {
          throw new DatabaseUnavailableError(waited, message, { cause: error });
        }
        if (failures === 1)
          StartUp.#logger.warn(`The database is not there yet, waiting for it: ${redactSecrets(message)}`);
        return retryDelayMs(RETRIES, failures);
      },
    });
  }
}
