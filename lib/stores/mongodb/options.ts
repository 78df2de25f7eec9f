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
   * @see docs/clustering.md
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
