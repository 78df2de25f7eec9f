/**
 * Validates the `source` argument of the built-in broker coordinators, and loads the client package when Ratchet
 * must connect by itself. Error messages must never show the source, because any part of it may contain a password.
 */
import { Module } from 'node:module';
import { ratchetError } from '../../errors/catalogue.js';
import { hasMethods } from '../../support/input/shapes.js';
import { defined } from '../../support/collections/defined.js';
import { describeError } from '../../errors/describe-error.js';
import { escapeControls, listOf } from '../../errors/wording.js';
import { isPlainObject } from '../../support/input/reader.js';
import { parseBoolean, parseInteger } from '../../support/input/values.js';

/**
 * Says how to reach a broker: a URL, the connection options of the client package (which may include a `url`), or a
 * client that your app has created.
 *
 * The type includes `undefined` so that you can pass an environment variable directly. If the value is `undefined`, the
 * coordinator's constructor throws `INVALID_OPTION`.
 */
export type BrokerSource = string | object | undefined;

export type ClientOptions = Readonly<Record<string, unknown>>;

/** Describes the sources that one coordinator accepts. */
export interface SourceForm {
  readonly coordinator: string;
  readonly schemes: readonly string[];
  /**
   * The options other than `url` that hold the broker's address. An address is required, because a client would
   * otherwise silently connect to localhost.
   */
  readonly addressKeys: readonly string[];
  /** Describes the accepted clients for error messages, such as `a client of ioredis or redis`, if there are any. */
  readonly clients?: string;
}

export class SourceReader {
  constructor(private readonly form: SourceForm) {}

  /**
   * Converts a URL or an options object to the options for creating a broker client. A plain URL is returned as
   * `{ url }`, and is not validated yet.
   */
  options(source: unknown): ClientOptions {
    if (typeof source === 'string' || isUrl(source)) return { url: source };
    if (source === undefined)
      this.#refuseWithUsage(
        'undefined. Check that your environment variable is set, and that you create the coordinator with ' +
          'useFactory instead of passing its class',
      );
    if (hasMethods(source, 'then')) this.refuse('a promise. Await the promise, and pass its result.');
    if (!isPlainObject(source))
      this.#refuseWithUsage('a value that is not a URL, an options object or a client');
    if (!['url', ...this.form.addressKeys].some((key) => source[key]))
      this.#refuseWithUsage('an object without an address');
    if ('channel' in source)
      this.refuse(
        "channel among the client's options. Move channel to the second argument of the constructor.",
      );
    // The broker clients read these two options as milliseconds. A duration string such as '15s' would make the NATS
    // client ping continuously.
    for (const key of ['pingInterval', 'timeout']) {
      if (typeof source[key] === 'string')
        this.refuse(
          `${key} as a string among the client's options. Move ${key} to the second argument of the constructor.`,
        );
    }
    // Drop options that are undefined, so that they do not override the values from the URL.
    return withParsedStrings(defined(source));
  }

  url(given: unknown): URL {
    const text = typeof given === 'string' || isUrl(given) ? String(given).trim() : '';
    if (text === '') this.#refuseWithUsage('an empty URL');
    const scheme = /^([a-z][a-z\d+-]{0,20}):\/\//i.exec(text)?.[1]?.toLowerCase();
    if (scheme === undefined) this.#refuseWithUsage('a URL without a scheme');
    if (!this.form.schemes.includes(scheme))
      this.#refuseWithUsage(`a URL with the unsupported scheme ${scheme}://`);
    return (
      parseUrl(text) ??
      this.refuse(
        'a malformed URL. Check the host and the port, and encode the user name and the password with ' +
          'encodeURIComponent.',
      )
    );
  }

  /**
   * Loads the first of these packages that is installed. Each package is resolved from Ratchet's own location and then
   * from the working directory, which is needed if Ratchet is linked or bundled. Loading is synchronous, so that the
   * coordinator's constructor throws if the package is missing.
   */
  load(...names: string[]): { readonly name: string; readonly exported: unknown } {
    let broken: unknown;
    for (const name of names) {
      for (const location of [import.meta.url, `${process.cwd()}/package.json`].filter(Boolean)) {
        try {
          return { name, exported: Module.createRequire(location)(name) };
        } catch (error) {
          if (describeError(error).code !== 'MODULE_NOT_FOUND') broken ??= error;
        }
      }
    }
    throw ratchetError('BROKER_PACKAGE_MISSING', this.form.coordinator, names, broken);
  }

  /**
   * Creates a client with `make`. If the client package rejects the options, its error may quote the URL. So only a
   * redacted message is passed on, without the original error as its cause.
   */
  client<T>(make: () => T): T {
    try {
      return make();
    } catch (error) {
      return this.refuse(
        `settings that the client package rejected: ${withoutSecrets(describeError(error).message)}`,
      );
    }
  }

  /** Throws for an invalid source. `what` completes the sentence "RedisCoordinator was given …", and may add a fix. */
  refuse(what: string): never {
    throw ratchetError('INVALID_OPTION', [
      { option: 'coordinator', problem: `${this.form.coordinator} was given ${what}` },
    ]);
  }

  #refuseWithUsage(what: string): never {
    const { schemes, addressKeys, clients } = this.form;
    const urls = listOf(
      schemes.map((scheme) => `${scheme}://`),
      'or',
    );
    const options = `an options object with ${listOf(['url', ...addressKeys], 'or')}`;
    this.refuse(
      `${what}. The first argument must be a URL that starts with ${urls}, ` +
        (clients === undefined ? `or ${options}.` : `${options}, or ${clients}.`),
    );
  }
}

/**
 * Converts string options to numbers and booleans, because the clients do not. For example, ioredis enables TLS for
 * `tls: 'false'`, and node-redis ignores `tls: 'true'`.
 */
function withParsedStrings(options: ClientOptions): ClientOptions {
  const parsed = { ...options };
  for (const key of ['port', 'db', 'database']) if (key in parsed) parsed[key] = parseInteger(parsed[key]);
  if ('tls' in parsed) parsed['tls'] = parseBoolean(parsed['tls']);
  if (isPlainObject(parsed['socket'])) parsed['socket'] = withParsedStrings(parsed['socket']);
  return parsed;
}

/** Splits a comma-separated list of servers, but not at a comma inside a password. */
export function splitServers(given: unknown): unknown[] {
  return typeof given === 'string' ? given.split(/,(?=\s*[\w+]+:\/\/|[^@]+$)/) : [given].flat();
}

/**
 * Returns a name such as `Redis at cache:6379`. The address is left out if the host is unknown, or if it contains `@`
 * and so may be a URL with credentials.
 */
export function brokerName(kind: string, host: unknown, port?: unknown): string {
  if (typeof host !== 'string' || host.includes('@')) return kind;
  return `${kind} at ${host}${Number(port) > 0 ? `:${Number(port)}` : ''}`;
}

/**
 * Removes credentials from a client's error message. A client may quote the URL, and Redis quotes the arguments of an
 * unknown command, even of a login command.
 */
export function withoutSecrets(reason: string): string {
  return escapeControls(
    reason
      .replace(/\/\/\S*@/g, '//')
      .replace(/(:\/\/[^\s?]*)\?\S*/g, '$1')
      .replace(/, with args beginning with.*/s, ''),
  );
}

function isUrl(value: unknown): value is URL {
  return Object.prototype.toString.call(value) === '[object URL]';
}

function parseUrl(text: string): URL | undefined {
  try {
    const url = new URL(text);
    decodeURIComponent(`${url.username}:${url.password}`);
    // An unescaped /, ? or # in a password makes the start of the credentials parse as the host, which would then be
    // logged. Such a URL has an @ after the host, so reject it.
    return url.hostname === '' || (url.pathname + url.search + url.hash).includes('@') ? undefined : url;
  } catch {
    return undefined;
  }
}
