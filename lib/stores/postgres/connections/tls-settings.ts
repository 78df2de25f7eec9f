/**
 * Merges the option `ssl` with the TLS parameters of a connection URL, for `connection-config.ts`. Without this merge,
 * `pg` ignores the whole option as soon as the URL has a TLS parameter. The URL decides whether TLS is used, and the
 * option adds further settings.
 */
import { readFileSync } from 'node:fs';
import type { ConnectionOptions } from 'node:tls';
import { defined } from '../../../support/collections/defined.js';
import { describeError } from '../../../errors/describe-error.js';
import { utf16KindOf } from '../../../support/input/decode-file.js';

const FILE_PARAMETERS = ['sslrootcert', 'sslcert', 'sslkey'];

/** If the URL has any of these parameters, `pg` ignores its `ssl` setting. */
export const TLS_PARAMETERS = ['ssl', 'sslmode', ...FILE_PARAMETERS];

export interface MergedTls {
  /**
   * Returns the `ssl` setting for `pg`.
   *
   * @throws if a file that the URL names cannot be read.
   */
  settings(): ConnectionOptions | false;
  readonly warning?: string | undefined;
}

/** The mode says whether TLS is used, and how much of the server's certificate is verified. */
type Mode = 'disable' | 'no-verify' | 'verify-ca' | 'verify-full';

/**
 * Merges the TLS parameters of a URL with the option `ssl`. Returns `undefined` if there is nothing to merge and `pg`
 * reads the URL correctly by itself.
 */
export function mergeTls(query: URLSearchParams, option: unknown): MergedTls | undefined {
  const url = parametersOf(query);
  const hasOption = option !== undefined && option !== null;
  const needsMerge = hasOption ? TLS_PARAMETERS.some((name) => name in url) : isMisreadByPg(url);
  if (!needsMerge) return undefined;
  const given = readOption(option);
  const mode = modeOf(url, given);
  const warning = hasOption ? warningOf(mode, option, given) : undefined;
  return { warning, settings: () => mode !== 'disable' && settingsOf(mode, url, given) };
}

/**
 * Says which protection of the option `ssl` the URL takes away, as a sentence that follows the option's name. Returns
 * `undefined` if the connection is encrypted and verified as the option says.
 */
export function findLostProtection(query: URLSearchParams, option: unknown): string | undefined {
  const url = parametersOf(query);
  if (!option || !TLS_PARAMETERS.some((name) => name in url)) return undefined;
  const given = readOption(option);
  const mode = modeOf(url, given);
  if (mode === 'disable') {
    return (
      'asks for TLS with the option ssl, but its URL turns TLS off, so the connections would not be encrypted. ' +
      'To use TLS, set sslmode=verify-full in the URL. To connect without TLS, remove the option ssl.'
    );
  }
  return mode === 'no-verify' && given.ca !== undefined && given.rejectUnauthorized === undefined
    ? "has the option ssl.ca, but the sslmode of its URL does not verify the server's TLS certificate, so another server could " +
        'pose as the database. Set sslmode=verify-full in the URL, or remove ssl.ca.'
    : undefined;
}

/**
 * Converts a string value of `ssl`, from the options or from a URL, to a TLS mode. As in `pg` 8, `prefer` and `require`
 * mean full verification.
 */
export function modeOfWord(text: string): Mode | undefined {
  const word = text.trim().toLowerCase();
  if (/^(0|false|off|no|disabled?)$/.test(word)) return 'disable';
  if (/^(1|true|on|yes|prefer|required?|verify-ca|verify-full)$/.test(word)) return 'verify-full';
  return word === 'no-verify' ? word : undefined;
}

/**
 * Returns the problems with the TLS parameters of a URL. Each problem is a sentence without its subject, and follows
 * the option name `connection` in the error message.
 */
export function findTlsProblems(query: URLSearchParams): string[] {
  const url = parametersOf(query);
  const problems: string[] = [];
  const word = decidingWord(url);
  if (word && !modeOfWord(word)) {
    problems.push(
      `has ssl=${JSON.stringify(word)}, which does not say whether to use TLS. ` +
        'Write sslmode=verify-full or sslmode=disable instead.',
    );
  }
  for (const name of FILE_PARAMETERS) {
    const path = url[name];
    if (path === undefined || (name === 'sslrootcert' && path === 'system')) continue;
    try {
      if (utf16KindOf(readFileSync(path)))
        problems.push(`has ${name}=${JSON.stringify(path)}, but that TLS file is UTF-16. Save it as UTF-8.`);
    } catch (error) {
      problems.push(
        `has ${name}=${JSON.stringify(path)}, but that TLS file cannot be read (${describeError(error).message}). ` +
          'Correct the path. A relative path starts at the working directory.',
      );
    }
  }
  return problems;
}

type Parameters = Readonly<Record<string, string | undefined>>;

/**
 * Reads the URL parameters as `pg` does. The last value of a repeated parameter wins, and empty parameters are ignored.
 * An empty `ssl` is kept, because it turns TLS off.
 */
function parametersOf(query: URLSearchParams): Parameters {
  const entries = Object.entries(Object.fromEntries(query));
  return Object.fromEntries(entries.filter(([name, value]) => value !== '' || name === 'ssl'));
}

/** Returns the URL's `ssl` parameter, or `undefined` if another TLS parameter overrides it. */
function decidingWord(url: Parameters): string | undefined {
  return TLS_PARAMETERS.some((name) => name !== 'ssl' && name in url) ? undefined : url['ssl'];
}

/**
 * True if `pg` would misread the URL. `pg` treats most values of `ssl` as "on", even `false`, and then throws inside a
 * socket listener. It also treats `sslrootcert=system` as the name of a file.
 */
function isMisreadByPg(url: Parameters): boolean {
  return url['sslrootcert'] === 'system' || !/^(|0|1|true|no-verify)$/.test(decidingWord(url) ?? '');
}

function readOption(option: unknown): ConnectionOptions {
  if (option === 'no-verify') return { rejectUnauthorized: false };
  if (typeof option !== 'object' || option === null) return {};
  // `key` is copied by name, because `pg` makes that property non-enumerable if the app's own pool uses the same
  // object.
  return defined({ ...option, key: (option as ConnectionOptions).key });
}

/**
 * Returns the TLS mode of a URL, by the rules of `pg` 8. `prefer`, `require` and `verify-ca` all mean `verify-full`,
 * unless the URL has `uselibpqcompat=true`.
 */
function modeOf(url: Parameters, given: ConnectionOptions): Mode {
  const { sslmode, sslrootcert, uselibpqcompat } = url;
  if (sslmode === 'disable') return 'disable';
  const word = decidingWord(url);
  if (word !== undefined) return word === '' ? 'disable' : (modeOfWord(word) ?? 'verify-full');
  if (uselibpqcompat !== 'true') return sslmode === 'no-verify' ? 'no-verify' : 'verify-full';
  const hasOwnCa = given.ca !== undefined || (sslrootcert !== undefined && sslrootcert !== 'system');
  if (hasOwnCa && (sslmode === 'require' || sslmode === 'verify-ca')) return 'verify-ca';
  // Anybody can get a certificate from a public CA, so `verify-ca` also checks the host name unless a custom CA is
  // given.
  const skipsChecks = sslmode === 'prefer' || (sslmode === 'require' && sslrootcert === undefined);
  return skipsChecks && given.rejectUnauthorized !== true ? 'no-verify' : 'verify-full';
}

function settingsOf(mode: Mode, url: Parameters, given: ConnectionOptions): ConnectionOptions {
  const settings: ConnectionOptions = {
    ...(mode === 'no-verify' && { rejectUnauthorized: false }),
    ...(mode === 'verify-ca' && { checkServerIdentity: () => undefined }),
    ...given,
  };
  const define = (name: string, get: () => unknown): void =>
    void Object.defineProperty(settings, name, { get, enumerable: true, configurable: true });
  const { sslcert, sslkey, sslrootcert } = url;
  if (sslcert && given.cert === undefined) define('cert', fileReader(sslcert));
  if (sslkey && given.key === undefined) define('key', fileReader(sslkey));
  if (sslrootcert && sslrootcert !== 'system') {
    const read = fileReader(sslrootcert);
    define('ca', () => [read(), given.ca ?? []].flat());
  }
  return settings;
}

/**
 * Returns a function that reads the file again for each new connection, as `pg` does, so that a renewed certificate is
 * used. Only the first read can throw.
 */
function fileReader(path: string): () => string {
  let content = readFileSync(path, 'utf8');
  return () => {
    try {
      content = readFileSync(path, 'utf8');
    } catch {
      // The file is probably being replaced, so the previous content is used. This code runs in a socket listener,
      // where an error would crash the process.
    }
    return content;
  };
}

function warningOf(mode: Mode, option: unknown, given: ConnectionOptions): string | undefined {
  if (mode === 'disable') return undefined;
  if (option === false) {
    return (
      'connection.ssl is false, but the connection URL asks for TLS, so TLS is used. ' +
      'Remove the option, or set sslmode=disable in the URL.'
    );
  }
  if (mode === 'no-verify') {
    if (given.rejectUnauthorized) return undefined;
    const asksToVerify = option === true || (given.secureContext ?? given.checkServerIdentity) !== undefined;
    return asksToVerify && given.rejectUnauthorized !== false
      ? "connection.ssl asks to verify the server's TLS certificate, but the sslmode of the connection URL turns that off. " +
          'The certificate is not verified, so another server could pose as the database. Set sslmode=verify-full in the URL.'
      : undefined;
  }
  if (given.rejectUnauthorized === false) {
    return (
      'connection.ssl has rejectUnauthorized: false, which weakens the sslmode of the connection URL. ' +
      "The server's TLS certificate is not verified, so another server could pose as the database. " +
      "Pass the server's CA as connection.ssl.ca instead."
    );
  }
  return mode === 'verify-full' && given.checkServerIdentity
    ? 'connection.ssl.checkServerIdentity replaces the check of the host name that the sslmode of the connection URL asks for. ' +
        'This weakens TLS verification unless that function checks the name itself.'
    : undefined;
}
