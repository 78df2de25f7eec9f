/** Declares and checks the options of `mongoStore`. An error must not show the URL, which may contain a password. */
import { ratchetError } from '../../errors/catalogue.js';
import type { OptionProblem } from '../../errors/table/boot-errors.js';
import { showValue } from '../../errors/wording.js';
import { hasMethods } from '../../support/input/shapes.js';
import { databaseInUrl, INVALID_URL, isMongoUrl } from './url.js';

/** The options of {@link mongoStore}. At least one of `client` and `url` is required. */
export interface MongoStoreOptions {
  /**
   * Your `MongoClient` or Mongoose `Connection`, which transactions need. Ratchet never closes it.
   *
   * Ratchet sends its requests through this client. The option `transaction` and transactional handlers need it,
   * because a session only works with its own client.
   *
   * - Ratchet reads and writes with the concern `majority` on the primary, and ignores the client's `timeoutMS`. If Ratchet
   *   writes in your transaction, it adds `w: 'majority'` to the commit.
   * - A worker keeps one connection of the pool for wakeups. If that would be the last one, the worker warns and polls
   *   instead. The log line at boot and `diagnose` count connections only with the role `clusterMonitor`.
   * - If a primary stays silent after its successor was found, Ratchet closes the client's connections to it. Your own
   *   commands on those connections then fail or are repeated, as after the driver's own timeout.
   * - With Mongoose's `transactionAsyncLocalStorage`, add `.session(null)` to a query that must write outside a
   *   transactional handler. A module option `transaction` of your own replaces the search for Mongoose's session, even if
   *   it returns `undefined`. With `fromCls`, an enqueue outside `@Transactional()` still joins that session.
   * - Ratchet wraps `startSession` to notice a transaction that a handler starts around its steps. If the driver repeats the
   *   callback, the steps that were rolled back run again, with the same idempotency keys. If such a step is still running,
   *   the attempt fails instead.
   * - A transaction of `startTransaction` counts for all steps and waits that the handler calls while it is open, also in
   *   parallel branches. After a rollback, even a step that only read through the session runs again before its
   *   compensation.
   * - With MikroORM, an enqueue in `afterTransactionCommit` or `afterTransactionRollback` commits separately. MikroORM's
   *   transaction hooks do not fire for a transactional handler, because Ratchet ends that transaction.
   *
   * @see docs/mongodb.md#transactions
   */
  readonly client?: { startSession(): unknown } | undefined;
  /**
   * The URL for the heartbeat thread, with credentials and TLS settings. Without `client`, Ratchet also opens its own
   * client with it.
   *
   * The URL starts with `mongodb://` or `mongodb+srv://`. Without `client`, the URL or `database` must name the
   * database.
   *
   * The heartbeat thread has one connection of its own, and one to each member for monitoring. Without `url`, the main
   * thread sends the heartbeats.
   *
   * Without a primary, each request waits for `serverSelectionTimeoutMS`, even with `startup.onDatabaseDown: 'fail'`. At
   * shutdown, a connection attempt can keep the process alive for `connectTimeoutMS`. Both default to 15 seconds for
   * Ratchet's own client.
   *
   * @see docs/deployment.md
   */
  readonly url?: string | undefined;
  /** The database's name. It is required if the client or the URL names none. @defaultValue that of `client`, or else of `url` */
  readonly database?: string | undefined;
  /**
   * Unless `false`, white space around `database` is removed.
   *
   * An example is the line break of a secret file. Set `false` only to keep using a database that Ratchet 0.2.0 has
   * created under such a name.
   *
   * @defaultValue `true`
   */
  readonly trimDatabase?: boolean | undefined;
}

export function checkOptions(given: unknown): MongoStoreOptions {
  const isObject = typeof given === 'object' && given !== null && !hasMethods(given, 'startSession');
  const {
    client,
    url,
    database,
    trimDatabase = true,
    ...others
  } = (isObject ? given : {}) as Record<string, unknown>;
  const problems: OptionProblem[] = Object.keys(others).map((option) => ({
    option,
    problem: 'is not an option. The options are client, url, database and trimDatabase.',
  }));
  const add = (option: string, problem: string): number => problems.push({ option, problem });
  if (client === undefined && url === undefined)
    add('client or url', "is required, as in mongoStore({ url: 'mongodb://localhost/shop' }).");
  if (client !== undefined && !hasMethods(client, 'db', 'startSession') && !hasMethods(client, 'getClient'))
    add('client', 'must be a MongoClient or a Mongoose Connection, such as mongoose.connection.');
  if (url !== undefined && !(typeof url === 'string' && isMongoUrl(url)))
    add('url', 'must be a string that starts with mongodb:// or mongodb+srv://.');
  else if (url !== undefined && databaseInUrl(url) === undefined) add('url', INVALID_URL);
  // The driver would use the database "test". The name of the app's own client is checked when the store connects.
  else if (url !== undefined && client === undefined && database === undefined && !databaseInUrl(url))
    add(
      'url',
      'names no database. Add the name after the host, as in mongodb://host/shop, or set the option database.',
    );
  if (typeof trimDatabase !== 'boolean')
    add('trimDatabase', `must be true or false, but it is ${showValue(trimDatabase)}.`);
  if (
    database !== undefined &&
    !(typeof database === 'string' && isDatabaseName(trimDatabase ? database.trim() : database))
  )
    add(
      'database',
      `must be a name of 1 to 63 characters without spaces or any of "$./\\, but it is ${JSON.stringify(database)}.`,
    );
  if (problems.length > 0) throw ratchetError('INVALID_OPTION', problems, undefined, 'mongoStore');
  return { client, url: (url as string | undefined)?.trim(), database, trimDatabase } as MongoStoreOptions;
}

export function isDatabaseName(name: string): boolean {
  return /^[^\0 "$./\\]{1,63}$/.test(name);
}
