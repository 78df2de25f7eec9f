/** Settings for `pg`, from a DataSource, a URL or the option `connection`. */
import type { ClientConfig } from 'pg';
import type { DataSource } from '../../../jobs/transaction-types.js';
import { defined } from '../../../support/collections/defined.js';
import { DataSourceUnsupportedError } from '../../../errors/store-errors.js';
import { type MergedTls, mergeTls, TLS_PARAMETERS } from './tls-settings.js';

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
  // The DataSource is connected, so what `pg` made of its URL and `ssl` works. Merged settings might not.
  return configOf({
    ...endpoint,
    ...(common.connectTimeoutMS === undefined ? {} : { connectTimeoutMS: common.connectTimeoutMS }),
    ...(common.extra === undefined ? {} : { extra: common.extra }),
  });
}

/**
 * The same for settings of our own, or a URL. The option `ssl` is merged with the TLS parameters of the URL.
 *
 * @param warn - is called if the option weakens or contradicts the URL.
 */
export function clientConfigOf(
  settings: ConnectionSettings | string,
  warn?: (message: string) => void,
): () => Promise<ClientConfig> {
  const given: ConnectionSettings = typeof settings === 'string' ? { url: settings } : settings;
  const tls = mergeTls(urlParametersOf(given), given.extra?.['ssl'] ?? given.ssl);
  if (tls?.warning) warn?.(tls.warning);
  return configOf(given, tls);
}

/** The parameters of the URL that `pg` will use. */
export function urlParametersOf(settings: ConnectionSettings): URLSearchParams {
  return new URLSearchParams(splitUrl(settings).query.replace(/#.*/s, ''));
}

function configOf(given: ConnectionSettings, tls?: MergedTls): () => Promise<ClientConfig> {
  const extra = Object.entries(given.extra ?? {}).filter(
    ([key]) => key !== 'connectionString' && !NOT_OURS.has(key),
  );
  const { address, query } = splitUrl(given);
  // pg lets a URL's parameters win over everything else, ours included: they are taken out of it.
  const rest = withoutParameters(query, ['options', ...NOT_OURS, ...(tls ? TLS_PARAMETERS : [])]);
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
  // pg reads its environment variables for what is absent, and `undefined` would count as given.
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

/** The other parameters stay as they are written: pg escapes a URL with a space or a bare % once more. */
function withoutParameters(query: string, names: readonly string[]): string {
  return query
    .split('&')
    .filter((parameter) => {
      const [name = ''] = new URLSearchParams(parameter).keys();
      return !names.includes(name);
    })
    .join('&');
}
