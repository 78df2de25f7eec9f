/**
 * Builds the `pg` settings for Ratchet's own connections from a DataSource, a URL or the option `connection`.
 * `database.ts` calls this. The app's pool sizes, statement timeouts and type parsers must not reach these connections.
 */
import type { ClientConfig } from 'pg';
import { ratchetError } from '../../../errors/catalogue.js';
import type { DataSource } from '../../../jobs/definition/transaction-types.js';
import { defined } from '../../../support/collections/defined.js';
import { requirePostgresUrlParser } from '../../../support/input/require-parsers.cjs';
import { findLostProtection, type MergedTls, mergeTls, TLS_PARAMETERS } from './tls-settings.js';

/** Connection settings, with the same names as the options of a TypeORM DataSource. */
export interface ConnectionSettings {
  readonly url?: string;
  readonly host?: string;
  readonly port?: number;
  readonly username?: string;
  readonly password?: string | (() => string | Promise<string>);
  readonly database?: string;
  readonly ssl?: boolean | object;
  readonly connectTimeoutMS?: number;
  /** Further settings for `pg`. Settings for pools, statement timeouts and type parsers are ignored. */
  readonly extra?: Readonly<Record<string, unknown>>;
}

/**
 * The settings that Ratchet does not copy from the app's `extra` option or URL to its own connections: pool settings,
 * statement timeouts, type parsers and the application name.
 */
const APP_ONLY_SETTINGS = new Set([
  'max',
  'min',
  'poolSize',
  'idleTimeoutMillis',
  'maxUses',
  'maxLifetimeSeconds',
  'allowExitOnIdle',
  'Client',
  'Promise',
  'verify',
  'log',
  'onConnect',
  'types',
  'binary',
  'parseInputDatesAsUTC',
  'query_timeout',
  'statement_timeout',
  'lock_timeout',
  'idle_in_transaction_session_timeout',
  'application_name',
  'fallback_application_name',
]);

/**
 * Returns a function that gives the `pg` settings for the database of a DataSource. Only connection settings are
 * copied, and never entities, `synchronize`, `dropSchema`, logging or pool sizes. With replication, the settings of the
 * master are used. A `password` function is passed on, so `pg` calls it for each new connection.
 *
 * @throws `DATA_SOURCE_UNSUPPORTED` if the DataSource is not of type `postgres`.
 * @throws `INVALID_OPTION` if the DataSource's URL turns off the protection that its option `ssl` asks for.
 */
export function connectionConfigOf(dataSource: DataSource): () => Promise<ClientConfig> {
  const options = dataSource.options as { type: string; replication?: { master: ConnectionSettings } };
  if (options.type !== 'postgres') throw ratchetError('DATA_SOURCE_UNSUPPORTED', options.type);
  const common = options as ConnectionSettings;
  const endpoint = options.replication?.master ?? common;
  const settings = {
    ...endpoint,
    ...(common.connectTimeoutMS === undefined ? {} : { connectTimeoutMS: common.connectTimeoutMS }),
    ...(common.extra === undefined ? {} : { extra: common.extra }),
  };
  requireAskedProtection('dataSource', settings);
  // Pass the DataSource's URL and `ssl` option to `pg` without merging their TLS settings. The DataSource has already
  // connected with exactly these values, and merged values might not work.
  return configOf(settings);
}

/**
 * Returns a function that gives the `pg` settings for the option `connection` or a URL. The option `ssl` is merged with
 * the TLS parameters of the URL.
 *
 * @param warn - Called if the option `ssl` weakens or contradicts the URL.
 * @throws `INVALID_OPTION` if the URL turns off the protection that the option `ssl` asks for.
 */
export function clientConfigOf(
  settings: ConnectionSettings | string,
  warn?: (message: string) => void,
): () => Promise<ClientConfig> {
  const given: ConnectionSettings = typeof settings === 'string' ? { url: settings } : settings;
  requireAskedProtection('connection', given);
  const tls = mergeTls(urlParametersOf(given), sslOptionOf(given));
  if (tls?.warning) warn?.(tls.warning);
  return configOf(given, tls);
}

function requireAskedProtection(option: string, settings: ConnectionSettings): void {
  const problem = findLostProtection(urlParametersOf(settings), sslOptionOf(settings));
  if (problem) throw ratchetError('INVALID_OPTION', [{ option, problem }]);
}

function sslOptionOf({ extra, ssl }: ConnectionSettings): unknown {
  return extra?.['ssl'] ?? ssl;
}

/**
 * Matches a password that begins like a port, as in `postgres://me:12/ab@db/shop`. The parser would read the user as the
 * host, and the rest of the password as the name of the database, which messages print.
 */
const PASSWORD_AS_PORT = /^\w+:\/\/[^/?#@:]*:\d*([/#][^?]*|\?[^=]*)@/;

/** True for the URLs and socket paths that `pg` can read. */
export function isPostgresUrl(url: string): boolean {
  // The parser ignores the scheme, and reads any other text as the name of a database.
  if (!/^((postgres(ql)?|pg|socket):\/\/|(socket:)?\/[^/])/i.test(url)) return false;
  if (PASSWORD_AS_PORT.test(url)) return false;
  const { parse } = requirePostgresUrlParser();
  const { address, query } = splitUrl({ url });
  try {
    // With the TLS parameters, the parser would read files and print warnings. `findTlsProblems` checks those parameters.
    parse(`${address}?${withoutParameters(query, TLS_PARAMETERS)}`);
    return true;
  } catch {
    return false;
  }
}

/** Returns the query parameters of the URL that `pg` will connect to. */
export function urlParametersOf(settings: ConnectionSettings): URLSearchParams {
  return new URLSearchParams(splitUrl(settings).query.replace(/#.*/s, ''));
}

function configOf(given: ConnectionSettings, tls?: MergedTls): () => Promise<ClientConfig> {
  const extra = Object.entries(given.extra ?? {}).filter(
    ([key]) => key !== 'connectionString' && !APP_ONLY_SETTINGS.has(key),
  );
  const { address, query } = splitUrl(given);
  // In pg, URL parameters override all other settings, so the parameters that Ratchet sets itself are removed from the
  // URL.
  const rest = withoutParameters(query, ['options', ...APP_ONLY_SETTINGS, ...(tls ? TLS_PARAMETERS : [])]);
  const config = {
    connectionString: address && address + (rest && `?${rest}`),
    host: given.host,
    port: given.port,
    user: given.username,
    password: given.password,
    database: given.database,
    ssl: given.ssl,
    connectionTimeoutMillis: given.connectTimeoutMS,
    options: new URLSearchParams(query).get('options') ?? undefined,
    ...Object.fromEntries(extra),
  };
  // pg falls back to environment variables for absent settings, but a key with the value `undefined` would count as
  // set.
  const present = defined(config) as ClientConfig;
  return () => Promise.resolve().then(() => ({ ...present, ...(tls && { ssl: tls.settings() }) }));
}

function splitUrl({ url: given, extra }: ConnectionSettings): { address: string | undefined; query: string } {
  const connectionString = extra?.['connectionString'];
  const url = (typeof connectionString === 'string' ? connectionString : given)?.trim();
  const at = url?.indexOf('?') ?? -1;
  if (url === undefined || at < 0) return { address: url, query: '' };
  return { address: url.slice(0, at), query: url.slice(at + 1) };
}

/**
 * Removes the named parameters from a query string. The other parameters are not re-encoded, because pg escapes the
 * whole URL once more if the URL contains a space or a bare `%`.
 */
function withoutParameters(query: string, names: readonly string[]): string {
  return query
    .split('&')
    .filter((parameter) => {
      const [name = ''] = new URLSearchParams(parameter).keys();
      return !names.includes(name);
    })
    .join('&');
}
