/**
 * Reads how an app wants its broker reached, and loads the client's package where Ratchet is to connect. No refusal shows what
 * was given: there may be a password anywhere in it.
 */
import { Module } from 'node:module';
import { hasMethods } from '../../support/input/shapes.js';
import { defined } from '../../support/collections/defined.js';
import { InvalidOptionError } from '../../errors/boot-errors.js';
import { describeError } from '../../errors/describe-error.js';
import { BrokerPackageMissingError } from '../../errors/subpath-errors.js';
import { escapeControls } from '../../errors/wording.js';
import { isPlainObject } from '../../support/input/reader.js';
import { parseBoolean, parseInteger } from '../../support/input/values.js';

/**
 * A URL, the connection options of the client's package (which may hold a `url`), or a client that the app has made.
 * `undefined` is refused at once, so an environment variable can be passed as it is.
 */
export type BrokerSource = string | object | undefined;

export type ClientOptions = Readonly<Record<string, unknown>>;

/** How one coordinator may be told of its broker. */
export interface SourceForm {
  readonly coordinator: string;
  readonly schemes: readonly string[];
  /** Options that say where the broker is, beside `url`. One is needed: a client would try localhost in silence. */
  readonly addressKeys: readonly string[];
  /** Which clients it takes, in words. */
  readonly clients: string;
}

export class SourceReader {
  constructor(private readonly form: SourceForm) {}

  /** For a source that is no client. A URL by itself comes back as `{ url }`, not yet checked. */
  options(source: unknown): ClientOptions {
    if (typeof source === 'string' || isUrl(source)) return { url: source };
    if (source === undefined)
      this.#wrong('undefined (is an environment variable not set, or the class given without useFactory?)');
    if (hasMethods(source, 'then')) this.refuse('a promise; await it first');
    if (!isPlainObject(source)) this.#wrong('neither a URL, options nor a client');
    if (!['url', ...this.form.addressKeys].some((key) => source[key]))
      this.#wrong('an object without an address');
    if ('channel' in source)
      this.refuse("channel among the client's options; it belongs in the second argument");
    // The clients have options of these names too, in milliseconds. Given '15s', NATS pings without pause.
    for (const key of ['pingInterval', 'timeout']) {
      if (typeof source[key] === 'string')
        this.refuse(`${key} as a text among the client's options; it belongs in the second argument`);
    }
    // What is not set must not override what the URL says.
    return withParsedStrings(defined(source));
  }

  url(given: unknown): URL {
    const text = typeof given === 'string' || isUrl(given) ? String(given).trim() : '';
    if (text === '') this.#wrong('an empty URL');
    const scheme = /^([a-z][a-z\d+-]{0,20}):\/\//i.exec(text)?.[1]?.toLowerCase();
    if (scheme === undefined) this.#wrong('a URL without a scheme');
    if (!this.form.schemes.includes(scheme)) this.#wrong(`a URL with ${scheme}://`);
    return (
      wellFormed(text) ??
      this.refuse(
        'a malformed URL; check host and port, and pass user and password through encodeURIComponent',
      )
    );
  }

  /**
   * The first of these packages that is installed: beside this one, or where the process runs (a linked package, a bundle).
   * By `require`, so that a missing one is told where the coordinator is made.
   */
  load(...names: string[]): { readonly name: string; readonly exported: unknown } {
    let broken: unknown;
    for (const name of names) {
      for (const place of [import.meta.url, `${process.cwd()}/package.json`].filter(Boolean)) {
        try {
          return { name, exported: Module.createRequire(place)(name) };
        } catch (error) {
          if (describeError(error).code !== 'MODULE_NOT_FOUND') broken ??= error;
        }
      }
    }
    throw new BrokerPackageMissingError(this.form.coordinator, names, broken);
  }

  /** A package that rejects its options may quote the URL, so its error goes no further. */
  client<T>(make: () => T): T {
    try {
      return make();
    } catch (error) {
      return this.refuse(`what its client rejects: ${withoutSecrets(describeError(error).message)}`);
    }
  }

  refuse(what: string): never {
    throw new InvalidOptionError([
      { option: 'coordinator', problem: `${this.form.coordinator} was given ${what}` },
    ]);
  }

  #wrong(what: string): never {
    const { schemes, addressKeys, clients } = this.form;
    const urls = schemes.map((scheme) => `${scheme}://`).join(' or ');
    this.refuse(
      `${what}; allowed: a URL with ${urls}, options with ${['url', ...addressKeys].join(' or ')}, or ${clients}`,
    );
  }
}

/** The clients do not convert strings: ioredis takes `tls: 'false'` as a request for TLS, and node-redis ignores `tls: 'true'`. */
function withParsedStrings(options: ClientOptions): ClientOptions {
  const parsed = { ...options };
  for (const key of ['port', 'db', 'database']) if (key in parsed) parsed[key] = parseInteger(parsed[key]);
  if ('tls' in parsed) parsed['tls'] = parseBoolean(parsed['tls']);
  if (isPlainObject(parsed['socket'])) parsed['socket'] = withParsedStrings(parsed['socket']);
  return parsed;
}

/** `Redis at cache:6379`, as far as that is known, and is no URL in the wrong place. */
export function brokerName(kind: string, host: unknown, port?: unknown): string {
  if (typeof host !== 'string' || host.includes('@')) return kind;
  return `${kind} at ${host}${Number(port) > 0 ? `:${Number(port)}` : ''}`;
}

/** A client may quote a URL, and Redis quotes a command that it does not know, also one that logs in. */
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

function wellFormed(text: string): URL | undefined {
  try {
    const url = new URL(text);
    decodeURIComponent(`${url.username}:${url.password}`);
    // After a bare /, ? or # in a password, its beginning would pass for the address, and be logged.
    return url.hostname === '' || (url.pathname + url.search + url.hash).includes('@') ? undefined : url;
  } catch {
    return undefined;
  }
}
