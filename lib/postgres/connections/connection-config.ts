/** Settings for `pg`, from a DataSource, a URL or the option `connection`. */
import { type ClientConfig } from 'pg';
import { type DataSource } from '../../clients/typeorm.js';
import { defined } from '../../collections/defined.js';
import { DataSourceUnsupportedError } from '../../errors/store-errors.js';

/** Connection settings in TypeORM's words. */
export interface ConnectionSettings {
  readonly url?: string;
  readonly host?: string;
  readonly port?: number;
  readonly username?: string;
  readonly password?: string | (() => string | Promise<string>);
  readonly database?: string;
  readonly ssl?: boolean | object;
  readonly connectTimeoutMS?: number;
  /** Passed on to `pg`, without what concerns pools, timeouts and parsers. */
  readonly extra?: Readonly<Record<string, unknown>>;
}

/** Settings in `extra` that are the application's own: pool sizes, timeouts of statements, type parsers, the name. */
const NOT_OURS = new Set([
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
 * The connection settings of a DataSource, and nothing else of it (never entities, `synchronize`, `dropSchema`, logging or
 * pool sizes). Of a replicated one the master's. A `password` function is passed on and so called for each connect.
 *
 * @throws DataSourceUnsupportedError when the DataSource is not of type `postgres`.
 */
export function connectionConfigOf(dataSource: DataSource): () => Promise<ClientConfig> {
  const options = dataSource.options as { type: string; replication?: { master: ConnectionSettings } };
  if (options.type !== 'postgres') throw new DataSourceUnsupportedError(options.type);
  const common = options as ConnectionSettings;
  const endpoint = options.replication?.master ?? common;
  return clientConfigOf({
    ...endpoint,
    ...(common.connectTimeoutMS === undefined ? {} : { connectTimeoutMS: common.connectTimeoutMS }),
    ...(common.extra === undefined ? {} : { extra: common.extra }),
  });
}

/** The same for settings of our own, or a URL. */
export function clientConfigOf(settings: ConnectionSettings | string): () => Promise<ClientConfig> {
  const given: ConnectionSettings = typeof settings === 'string' ? { url: settings } : settings;
  const { connectionString, ...others } = given.extra ?? {};
  const extra = Object.entries(others).filter(([key]) => !NOT_OURS.has(key));
  const { url, options } = splitUrl(
    (typeof connectionString === 'string' ? connectionString : given.url)?.trim(),
  );
  const config = {
    connectionString: url,
    host: given.host,
    port: given.port,
    user: given.username,
    password: given.password,
    database: given.database,
    ssl: given.ssl,
    connectionTimeoutMillis: given.connectTimeoutMS,
    options,
    ...Object.fromEntries(extra),
  };
  // pg reads its environment variables for what is absent, and `undefined` would count as given.
  const present = defined(config) as ClientConfig;
  return () => Promise.resolve({ ...present });
}

/** pg lets a URL's parameters win over everything else, ours included: they are taken out of it. */
function splitUrl(url: string | undefined): { url: string | undefined; options: string | undefined } {
  const at = url?.indexOf('?') ?? -1;
  if (url === undefined || at < 0) return { url, options: undefined };
  const query = url.slice(at + 1);
  const options = new URLSearchParams(query).get('options') ?? undefined;
  // The others stay as they are written: pg escapes a URL with a space or a bare % once more.
  const rest = query
    .split('&')
    .filter((parameter) => {
      const [name = ''] = new URLSearchParams(parameter).keys();
      return name !== 'options' && !NOT_OURS.has(name);
    })
    .join('&');
  return { url: url.slice(0, at) + (rest && `?${rest}`), options };
}
