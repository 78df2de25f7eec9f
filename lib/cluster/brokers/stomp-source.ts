/**
 * Validates the first argument of `StompCoordinator`, and turns it into a list of servers. Error messages must never
 * show a value, because any part of the argument may contain a password.
 */
import { isIPv6 } from 'node:net';
import { type ConnectionOptions, createSecureContext } from 'node:tls';
import { describeError } from '../../errors/describe-error.js';
import { escapeControls, listOf } from '../../errors/wording.js';
import { defined } from '../../support/collections/defined.js';
import { isPlainObject } from '../../support/input/reader.js';
import { parseBoolean } from '../../support/input/values.js';
import { type ClientOptions, SourceReader, splitServers } from './source.js';

/** Says how to reach a STOMP broker. Either `url` or `host` is required. The other options override the URL's parts. */
export interface StompConnectionOptions {
  /**
   * A URL such as `stomp://user:password@broker:61613/virtualHost`, or `stomp+ssl://…` for TLS. For a broker with a
   * standby, separate the URLs with commas, or write `failover:(url,url)`, whose parameters are ignored.
   *
   * - The schemes `stomp+tls`, `stomps`, `stomp+nio` and `stomp+nio+ssl` work too. A single URL takes no parameters.
   * - Ratchet tries several servers in order, each for an equal share of the option `timeout`. A missing user, password
   *   or virtual host comes from the first URL. If one URL asks for TLS, all use it.
   * - Do not list independent brokers, because nodes on different brokers do not wake each other.
   */
  readonly url?: string | URL | undefined;
  /** The host name or IP address of the broker. It cannot be combined with `url`. */
  readonly host?: string | undefined;
  /** @defaultValue `61613`, or `61614` with TLS */
  readonly port?: number | string | undefined;
  readonly username?: string | undefined;
  /** If ActiveMQ rejects a password with a backslash, write each backslash twice, because ActiveMQ reads it as an escape. */
  readonly password?: string | undefined;
  /**
   * The virtual host, which is sent as the header `host`.
   *
   * @defaultValue `'/'`
   */
  readonly virtualHost?: string | undefined;
  /**
   * Turns on TLS. Pass `true`, or options of Node's `tls.connect` such as `ca`, `cert` and `key`. The strings `'true'`
   * and `'false'` work too. The certificate and the host name are verified, unless `rejectUnauthorized` is false.
   *
   * @defaultValue `true` if the scheme of the URL asks for TLS
   */
  readonly tls?: boolean | string | ConnectionOptions | undefined;
}

export interface StompServer {
  /** An IPv6 address has no brackets here. */
  readonly host: string;
  readonly port: number;
  readonly username: string | undefined;
  readonly password: string | undefined;
  readonly virtualHost: string;
  readonly tls: ConnectionOptions | undefined;
}

const TLS_SCHEMES = ['stomp+ssl', 'stomps', 'stomp+tls', 'stomp+nio+ssl'];
const OPTION_NAMES = ['url', 'host', 'port', 'username', 'password', 'virtualHost', 'tls'];
const PLAIN_PORT = 61_613;
const TLS_PORT = 61_614;
/** Matches ActiveMQ's notation for a list of servers. Its parameters configure reconnecting, which Ratchet does itself. */
const FAILOVER = /^failover:(?:\/\/)?\((.*)\)(?:\?[^@]*)?$/is;

const reader = new SourceReader({
  coordinator: 'StompCoordinator',
  schemes: ['stomp', 'stomp+nio', ...TLS_SCHEMES],
  addressKeys: ['host'],
});

/** Returns the servers in the order in which to try them. */
export function readServers(source: unknown): StompServer[] {
  const options = reader.options(source);
  const unknown = Object.keys(options).find((name) => !OPTION_NAMES.includes(name));
  if (unknown !== undefined)
    reader.refuse(
      `the unknown option ${escapeControls(unknown)}. The options are ${listOf(OPTION_NAMES, 'and')}.`,
    );
  const urls = readUrls(options);
  // If one URL asks for TLS, all servers get it. Otherwise a failover would send the password unencrypted.
  const tls = readTls(
    options['tls'],
    urls.some(({ protocol }) => TLS_SCHEMES.includes(protocol.slice(0, -1))),
  );
  return urls.map((url) => {
    // A URL without credentials or a virtual host gets those of the first URL.
    const read = (name: string, partOf: (from: URL) => string): string | undefined =>
      readHeader(name, options[name]) ?? readHeader(name, decode(partOf(url) || partOf(urls[0] ?? url)));
    return {
      host: url.hostname.replace(/^\[(.*)\]$/, '$1'),
      port: readPort(options['port'], url) ?? (tls ? TLS_PORT : PLAIN_PORT),
      username: read('username', ({ username }) => username),
      password: read('password', ({ password }) => password),
      virtualHost: read('virtualHost', ({ pathname }) => pathname.slice(1)) ?? '/',
      tls,
    };
  });
}

function readUrls({ url, host }: ClientOptions): URL[] {
  if (url && host) reader.refuse('both url and host, which cannot be combined. Remove one of them.');
  if (host) return [urlOfHost(host)];
  const list = typeof url === 'string' ? url.trim().replace(FAILOVER, '$1') : url;
  const urls = splitServers(list).map((address) => reader.url(address));
  // Ignoring a parameter such as `?ssl=true` would connect without TLS.
  if (urls.some(({ search, hash }) => search !== '' || hash !== ''))
    reader.refuse(
      'a URL with parameters after ? or #, which are not supported. Remove them. ' +
        'For TLS, use stomp+ssl:// or the option tls.',
    );
  return urls;
}

function urlOfHost(host: unknown): URL {
  const name = typeof host === 'string' ? host.trim().replace(/^\[(.*)\]$/, '$1') : '';
  if (isIPv6(name)) return reader.url(`stomp://[${name}]`);
  if (/^[\w.-]+$/.test(name)) return reader.url(`stomp://${name}`);
  return reader.refuse(
    'a host that is not a host name or an IP address. Use port for the port, or url for a URL.',
  );
}

function readPort(given: unknown, url: URL): number | undefined {
  const port = given ?? (url.port === '' ? undefined : Number(url.port));
  if (port === undefined) return undefined;
  if (typeof port === 'number' && Number.isInteger(port) && port >= 1 && port <= 65_535) return port;
  return reader.refuse('an invalid port. The port must be a whole number from 1 to 65535.');
}

/** Reads a value of the CONNECT frame. That frame has no escaping, so a line break would start another header. */
function readHeader(name: string, value: unknown): string | undefined {
  if (value === undefined || value === '') return undefined;
  if (typeof value !== 'string') return reader.refuse(`a ${name} that is not a string.`);
  if (/[\r\n\0]/.test(value))
    reader.refuse(
      `a ${name} with a line break or NUL, which STOMP cannot send. If the value comes from a file, trim it.`,
    );
  return value;
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return reader.refuse('a malformed URL. Encode the virtual host with encodeURIComponent.');
  }
}

function readTls(given: unknown, isRequired: boolean): ConnectionOptions | undefined {
  if (given === false && isRequired)
    reader.refuse('tls: false and a URL that asks for TLS, which cannot be combined. Remove one of them.');
  if (given === undefined || typeof given === 'boolean') return (given ?? isRequired) ? {} : undefined;
  if (!isPlainObject(given))
    return reader.refuse('an invalid tls. It must be true, false or an object with options of tls.connect.');
  const tls = defined({ ...given, rejectUnauthorized: parseBoolean(given['rejectUnauthorized']) });
  // Node.js ignores a `ca` that is not PEM, and then rejects every certificate.
  if ([given['ca'] ?? []].flat().some((ca) => !isPem(ca)))
    reader.refuse(
      'a tls.ca that is not a certificate in PEM format. Pass the content of the file, not its path.',
    );
  try {
    createSecureContext(tls as ConnectionOptions);
  } catch (error) {
    // The message of Node.js may quote a key or a passphrase, so show only the code.
    reader.refuse(
      `tls options that Node.js rejected with ${describeError(error).code ?? 'an error'}. ` +
        'Check cert, key and passphrase, and pass the contents of files, not their paths.',
    );
  }
  return tls as ConnectionOptions;
}

function isPem(value: unknown): boolean {
  const text = ArrayBuffer.isView(value) ? new TextDecoder().decode(value as Uint8Array) : value;
  return typeof text === 'string' && text.includes('-----BEGIN ');
}
