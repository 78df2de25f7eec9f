/**
 * The errors about the database and its schema. Most are thrown by the PostgreSQL store when the app starts.
 */
import { RatchetError } from './ratchet-error.js';
import { withFullStop } from './wording.js';

/** The `dataSource` option is a DataSource for a database other than PostgreSQL. */
export class DataSourceUnsupportedError extends RatchetError {
  readonly code = 'DATA_SOURCE_UNSUPPORTED';

  constructor(type: string) {
    super(
      `DATA_SOURCE_UNSUPPORTED: dataSource must be a TypeORM DataSource of type "postgres", but its type is "${type}".` +
        (type === 'mongodb'
          ? ' For MongoDB, replace dataSource with store: mongoStore({ url }), from nestjs-ratchet/mongodb.'
          : ''),
    );
  }
}

/** The database server is too old. Upgrade to PostgreSQL 15 or MongoDB 7, or a later version. */
export class DatabaseVersionError extends RatchetError {
  readonly code = 'DATABASE_VERSION';

  constructor(version: string);
  constructor(version: string, needed: { readonly product: string; readonly version: number });
  constructor(version: string, needed = { product: 'PostgreSQL', version: 15 }) {
    super(
      `DATABASE_VERSION: Ratchet needs ${needed.product} ${needed.version} or later, but the server runs ` +
        `${needed.product} ${version}. Upgrade the server.`,
    );
  }
}

/**
 * The database did not become available within `startup.timeout`. Start the database, or raise the timeout.
 *
 * With `startup.onDatabaseDown: 'fail'`, this error is thrown without waiting.
 */
export class DatabaseUnavailableError extends RatchetError {
  readonly code = 'DATABASE_UNAVAILABLE';
  override readonly retryable = true;

  /** @param reason - The message of the last error from the database or its driver. */
  constructor(waitedMs: number, reason: string, options: { cause: unknown }) {
    super(
      `DATABASE_UNAVAILABLE: Ratchet cannot start, because the database is unavailable (waited ` +
        `${String(Math.round(waitedMs))} ms): ${withFullStop(reason)} Start the database, or raise startup.timeout.`,
      options,
    );
  }
}

/** The `schema` option is not a valid name for a PostgreSQL schema, or for the prefix of MongoDB collections. */
export class SchemaNameError extends RatchetError {
  readonly code = 'SCHEMA_NAME';

  /** @param reason - Completes the sentence "The schema name X …", such as `is empty`. */
  constructor(name: string, reason: string) {
    super(
      `SCHEMA_NAME: The schema name "${name}" ${withFullStop(reason)} ` +
        'Choose another name of 1 to 63 bytes. Ratchet always quotes the name in SQL.',
    );
  }
}

/**
 * The schema needs migrations, but the option `migrations` forbids them. Run `npx nestjs-ratchet migrate`, or the SQL.
 * See docs/postgresql.md#migrations-as-sql.
 */
export class SchemaOlderError extends RatchetError {
  readonly code = 'SCHEMA_OLDER';
  /** The number of the last migration that the schema has. */
  readonly found: number;

  constructor(schema: string, found: number, needed: number);
  /** @param options - `migration` completes the sentence "Set the option migrations to auto, or run …". */
  constructor(schema: string, found: number, needed: number, options: { readonly migration: string });
  constructor(schema: string, found: number, needed: number, options?: { readonly migration: string }) {
    const migration =
      options?.migration ?? `the SQL that migrationSql("${schema}", ${String(found)}) returns`;
    super(
      `SCHEMA_OLDER: The schema "${schema}" is at migration ${String(found)}, but this version of Ratchet needs ` +
        `migration ${String(needed)}. Set the option migrations to "auto", or run ${migration}.`,
    );
    this.found = found;
  }
}

/** A newer version of Ratchet has migrated the schema. Upgrade Ratchet in this process. See docs/upgrading.md. */
export class SchemaNewerError extends RatchetError {
  readonly code = 'SCHEMA_NEWER';

  constructor(schema: string, found: number, known: number) {
    super(
      `SCHEMA_NEWER: The schema "${schema}" is at migration ${String(found)}, but this version of Ratchet only knows ` +
        `migrations up to ${String(known)} and cannot work with that schema. Upgrade nestjs-ratchet in this process.`,
    );
  }
}

/**
 * The database role lacks the grants to use or migrate the schema. On MongoDB, it needs `readWrite`. See
 * docs/postgresql.md#partitions-and-roles.
 */
export class SchemaPrivilegeError extends RatchetError {
  readonly code = 'SCHEMA_PRIVILEGE';

  /** @param reason - The message of the error from the database. */
  constructor(schema: string, needed: 'migrate' | 'use', reason: string, options: { cause: unknown });
  /** @param fix - Says which privileges to grant, for a database that is not PostgreSQL. */
  constructor(
    schema: string,
    needed: 'migrate' | 'use',
    reason: string,
    options: { cause: unknown },
    fix: string,
  );
  constructor(
    schema: string,
    needed: 'migrate' | 'use',
    reason: string,
    options: { cause: unknown },
    fix?: string,
  ) {
    const grant =
      needed === 'migrate'
        ? 'Grant CREATE on the database to the role. Alternatively, let the owner of the database run the SQL that ' +
          `migrationSql("${schema}") returns, and set the option migrations to "check".`
        : 'Grant the role USAGE on the schema and its sequences, SELECT, INSERT, UPDATE and DELETE on its tables, ' +
          'and EXECUTE on its functions.';
    const problem =
      needed === 'use' && fix === undefined
        ? `The schema "${schema}" exists, but the database role may not use it`
        : `The database role may not ${needed} the schema "${schema}"`;
    super(`SCHEMA_PRIVILEGE: ${problem}: ${withFullStop(reason)} ${fix ?? grant}`, options);
  }
}

/**
 * Only tests may move Ratchet's clock, and `NODE_ENV` is `production`.
 *
 * `JobStore.travel` throws this error.
 */
export class TravelRefusedError extends RatchetError {
  readonly code = 'TRAVEL_REFUSED';

  constructor() {
    super(
      'TRAVEL_REFUSED: JobStore.travel cannot move the clock while NODE_ENV is "production". ' +
        'It is only meant for tests.',
    );
  }
}

/**
 * Another process has registered with the same `nodeId`, or the node's registration was deleted. Give each process a
 * unique id.
 */
export class NodeDeposedError extends RatchetError {
  readonly code = 'NODE_DEPOSED';

  constructor(
    id: string,
    /**
     * The process that now has the id. `undefined` if that process has already left, or if the registration was
     * deleted.
     */
    readonly by: { readonly host: string; readonly pid: number } | undefined,
  ) {
    const other = by
      ? `is now registered by another process (host ${by.host}, pid ${String(by.pid)})`
      : 'is no longer registered. Another process used the same id and has left since, ' +
        'or the row of the node was deleted';
    super(`NODE_DEPOSED: Node "${id}" ${other}. Give each process a unique nodeId.`);
  }
}

/** The store was used while it was closed, usually after `app.close()`. */
export class StoreClosedError extends RatchetError {
  readonly code = 'STORE_CLOSED';

  constructor() {
    super(
      'STORE_CLOSED: The job store is closed. Ratchet cannot be used after the application has shut down.',
    );
  }
}
