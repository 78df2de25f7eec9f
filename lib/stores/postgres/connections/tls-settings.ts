/**
 * Merges the option `ssl` with the TLS parameters of a connection URL, for `connection-config.ts`. On its own, `pg` drops the
 * whole option as soon as the URL has such a parameter. The URL decides whether TLS is used, and the option adds to its settings.
 */
import { readFileSync } from 'node:fs';
import type { ConnectionOptions } from 'node:tls';
import { defined } from '../../../support/collections/defined.js';
import { describeError } from '../../../errors/describe-error.js';

const FILE_PARAMETERS = ['sslrootcert', 'sslcert', 'sslkey'];

/** With any of these in the URL, `pg` ignores its setting `ssl`. */
export const TLS_PARAMETERS = ['ssl', 'sslmode', ...FILE_PARAMETERS];

export interface MergedTls {
  /** Returns the setting `ssl` for `pg`. @throws when a file that the URL names cannot be read. */
  settings(): ConnectionOptions | false;
  readonly warning?: string | undefined;
}

/** The mode says whether TLS is used, and how much of the server's certificate is verified. */
type Mode = 'disable' | 'no-verify' | 'verify-ca' | 'verify-full';

/** Returns `undefined` when there is nothing to merge, and `pg` can read the URL by itself. */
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

/** What a string means as the value of `ssl`, in the options or in a URL. As in `pg` 8, `prefer` and `require` verify fully. */
export function modeOfWord(text: string): Mode | undefined {
  const word = text.trim().toLowerCase();
  if (/^(0|false|off|no|disabled?)$/.test(word)) return 'disable';
  if (/^(1|true|on|yes|prefer|required?|verify-ca|verify-full)$/.test(word)) return 'verify-full';
  return word === 'no-verify' ? word : undefined;
}

/** Says what is wrong with the TLS parameters of a URL. Each problem is a sentence without its subject, which is the URL. */
export function findTlsProblems(query: URLSearchParams): string[] {
  const url = parametersOf(query);
  const problems: string[] = [];
  const word = decidingWord(url);
  if (word && !modeOfWord(word)) {
    problems.push(
      `has ssl=${JSON.stringify(word)}, which does not say whether to use TLS. Write sslmode=verify-full or sslmode=disable instead`,
    );
  }
  for (const name of FILE_PARAMETERS) {
    const path = url[name];
    if (path === undefined || (name === 'sslrootcert' && path === 'system')) continue;
    try {
      readFileSync(path);
    } catch (error) {
      problems.push(
        `has ${name}=${JSON.stringify(path)}, but that TLS file cannot be read (${describeError(error).message}). ` +
          'Correct the path, which is relative to the working directory',
      );
    }
  }
  return problems;
}

type Parameters = Readonly<Record<string, string | undefined>>;

/** As in `pg`, the last value of a repeated parameter counts, and an empty one is left out. Only an empty `ssl` means "off". */
function parametersOf(query: URLSearchParams): Parameters {
  const entries = Object.entries(Object.fromEntries(query));
  return Object.fromEntries(entries.filter(([name, value]) => value !== '' || name === 'ssl'));
}

/** The URL's `ssl`, unless another TLS parameter overrules it. */
function decidingWord(url: Parameters): string | undefined {
  return TLS_PARAMETERS.some((name) => name !== 'ssl' && name in url) ? undefined : url['ssl'];
}

/** `pg` takes most words for "on", even `false`, and then throws in a socket's listener. It also looks for a file named `system`. */
function isMisreadByPg(url: Parameters): boolean {
  return url['sslrootcert'] === 'system' || !/^(|0|1|true|no-verify)$/.test(decidingWord(url) ?? '');
}

function readOption(option: unknown): ConnectionOptions {
  if (option === 'no-verify') return { rejectUnauthorized: false };
  if (typeof option !== 'object' || option === null) return {};
  // If the app's own pool uses the same object, `pg` has made `key` non-enumerable.
  return defined({ ...option, key: (option as ConnectionOptions).key });
}

/** Reads the URL as `pg` 8 does: `prefer`, `require` and `verify-ca` mean `verify-full`, unless it asks for the rules of libpq. */
function modeOf(url: Parameters, given: ConnectionOptions): Mode {
  const { sslmode, sslrootcert, uselibpqcompat } = url;
  if (sslmode === 'disable') return 'disable';
  const word = decidingWord(url);
  if (word !== undefined) return word === '' ? 'disable' : (modeOfWord(word) ?? 'verify-full');
  if (uselibpqcompat !== 'true') return sslmode === 'no-verify' ? 'no-verify' : 'verify-full';
  const hasOwnCa = given.ca !== undefined || (sslrootcert !== undefined && sslrootcert !== 'system');
  if (hasOwnCa && (sslmode === 'require' || sslmode === 'verify-ca')) return 'verify-ca';
  // Anybody can get a certificate from a public CA, so `verify-ca` without a CA of its own checks the host name too.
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

/** Like `pg`, reads the file for each new connection, so that a renewed certificate is used. Only the first read throws. */
function fileReader(path: string): () => string {
  let content = readFileSync(path, 'utf8');
  return () => {
    try {
      content = readFileSync(path, 'utf8');
    } catch {
      // The file is being replaced. This runs in a socket's listener, where an error would end the process.
    }
    return content;
  };
}

function warningOf(mode: Mode, option: unknown, given: ConnectionOptions): string | undefined {
  if (mode === 'disable') {
    return option === false
      ? undefined
      : 'The connection URL turns TLS off, so connection.ssl is ignored and the connections are not encrypted. ' +
          'To use TLS, set sslmode=verify-full in the URL.';
  }
  if (option === false) {
    return (
      'connection.ssl is false, but the connection URL asks for TLS, so TLS is used. ' +
      'Remove the option, or set sslmode=disable in the URL.'
    );
  }
  if (mode === 'no-verify') {
    if (given.rejectUnauthorized) return undefined;
    if (given.ca !== undefined) {
      return (
        "The sslmode of the connection URL does not verify the server's TLS certificate, so connection.ssl.ca is not used. " +
        'To verify it, set sslmode=verify-full in the URL.'
      );
    }
    const asksToVerify = option === true || (given.secureContext ?? given.checkServerIdentity) !== undefined;
    return asksToVerify && given.rejectUnauthorized !== false
      ? "connection.ssl asks to verify the server's TLS certificate, but the sslmode of the connection URL turns that off. " +
          'The certificate is not verified, so another server could pose as the database. Set sslmode=verify-full in the URL.'
      : undefined;
  }
  if (given.rejectUnauthorized === false) {
    return (
      "connection.ssl has rejectUnauthorized: false, which weakens the sslmode of the connection URL: the server's TLS certificate " +
      "is not verified, so another server could pose as the database. Give the server's CA as connection.ssl.ca instead."
    );
  }
  return mode === 'verify-full' && given.checkServerIdentity
    ? 'connection.ssl.checkServerIdentity replaces the check of the host name that the sslmode of the connection URL asks for. ' +
        'This weakens TLS verification unless that function checks the name itself.'
    : undefined;
}
