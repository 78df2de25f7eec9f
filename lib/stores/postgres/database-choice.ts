/**
 * Reads and validates the options that say where the database is: `dataSource`, `connection` and `database`.
 * nest/resolve-options.ts and `postgresStore` call this file. An error must never show a connection URL or a password.
 */
import type { InjectionToken } from '@nestjs/common';
import { clientOf } from './clients/any-client.js';
import type { DataSource } from '../../jobs/definition/transaction-types.js';
import { defined } from '../../support/collections/defined.js';
import type { OptionSection } from '../../support/input/option-section.js';
import { accept, type Input, isPlainObject } from '../../support/input/reader.js';
import { type ConnectionSettings, isPostgresUrl, urlParametersOf } from './connections/connection-config.js';
import { findTlsProblems, modeOfWord } from './connections/tls-settings.js';
import { DEFAULTS } from '../../settings/defaults.js';

/** Describes how to connect to the database, according to the options. */
export type DatabaseChoice =
  | { readonly kind: 'dataSource'; readonly dataSource: DataSource | InjectionToken }
  | {
      readonly kind: 'connection';
      readonly settings: ConnectionSettings;
      /**
       * Set if `connection.url` is `undefined` and no other option gives an address. The address must then come from
       * `pg.defaults`.
       */
      readonly needsDefaults?: true;
    }
  | { readonly kind: 'embedded'; readonly dataDir: string; readonly port: number | undefined };

type ConnectionChoice = Omit<Extract<DatabaseChoice, { kind: 'connection' }>, 'kind'>;

/**
 * Reads the option `dataSource`, `connection` or `database`. Exactly one of the three must be set.
 *
 * @param instance - The name of a named instance, whose embedded database gets a folder of its own.
 */
export function readDatabase(reader: OptionSection, instance?: string): DatabaseChoice {
  const setKeys = ['dataSource', 'connection', 'database'].filter((key) => reader.has(key));
  if (setKeys.length === 0 && reader.keys().includes('connection')) {
    return { kind: 'connection', settings: { url: readUrl(reader, 'connection') } };
  }
  if (setKeys.length !== 1) {
    const problem =
      setKeys.length === 0
        ? "are all missing. With TypeORM, set { dataSource: 'default' }. With another PostgreSQL client, set " +
          '{ connection: process.env.DATABASE_URL }. For MongoDB, set { store: mongoStore({ url }) }.'
        : `are alternatives. Set only one of them, but not ${setKeys.join(' and ')} together.`;
    reader.refuse('dataSource, connection, database', problem);
    return { kind: 'dataSource', dataSource: 'default' };
  }
  const misplaced = setKeys.find((key) => !isDataSource(reader.peek(key)) && clientOf(reader.peek(key)));
  if (misplaced) {
    reader.refuse(
      misplaced,
      'is a database client, which Ratchet cannot use here. ' +
        'Pass the URL of the database instead, as in { connection: process.env.DATABASE_URL }.',
    );
    return { kind: 'dataSource', dataSource: 'default' };
  }
  if (reader.has('connection')) {
    const choice = readConnection(reader);
    for (const problem of findTlsProblems(urlParametersOf(choice.settings)))
      reader.refuse('connection', problem);
    return { kind: 'connection', ...choice };
  }
  if (reader.has('database')) return readEmbedded(reader, instance);
  return { kind: 'dataSource', dataSource: readDataSource(reader) };
}

export function isDataSource(value: unknown): value is DataSource {
  return isPlainObject(value) && 'options' in value && 'createQueryRunner' in value;
}

function readDataSource(reader: OptionSection): DataSource | InjectionToken {
  const value = reader.peek('dataSource');
  const fits =
    (typeof value === 'string' && value !== '') ||
    typeof value === 'symbol' ||
    typeof value === 'function' ||
    isDataSource(value);
  if (!fits)
    reader.wrong(
      'dataSource',
      "'default', the name of a DataSource, an injection token or a TypeORM DataSource instance",
    );
  return value as DataSource | InjectionToken;
}

const POSTGRES_URL = 'a URL such as postgres://user@host:5432/database';

/**
 * Reads a connection URL. Surrounding spaces and line breaks are removed, because `.env` files often leave them in a
 * value.
 */
function readUrl(reader: OptionSection, key: string): string {
  const value = reader.peek(key) ?? 'undefined';
  const url = typeof value === 'string' ? value.trim() : undefined;
  if (url === '' || url === 'undefined') {
    reader.refuse(key, missingUrlProblem(url || 'empty'));
  } else if (url === undefined || !isPostgresUrl(url)) {
    // The message leaves out the value, because the value may contain a password.
    reader.refuse(key, `is not a PostgreSQL URL. It must be ${POSTGRES_URL}.${hintForUrl(url ?? '')}`);
  }
  return url ?? '';
}

export function missingUrlProblem(how: string): string {
  return `is ${how}, but it must be ${POSTGRES_URL}. Check that the environment variable DATABASE_URL is set, or the variable that you use instead.`;
}

/** Returns a hint for a common mistake in a URL, with a leading space. Returns an empty string if no hint applies. */
function hintForUrl(url: string): string {
  if (/^["']/.test(url)) return ' Remove the quotes around the URL.';
  if (/^mongodb(\+srv)?:/i.test(url))
    return " For MongoDB, pass the option store: mongoStore({ url }), from 'nestjs-ratchet/mongodb'.";
  if (/^prisma[+:]/i.test(url))
    return ' Only Prisma can use this URL, so pass the direct URL of the database instead.';
  return /:\/\/.*[#/?%].*@/.test(url)
    ? ' In the password, write # as %23, / as %2F, ? as %3F and % as %25.'
    : '';
}

/**
 * Returns true if the options have the key `url`, and no other option or environment variable says where the database
 * is. If the URL turns out to be `undefined`, `pg` would then silently connect to localhost.
 */
function lacksUrl(given: OptionSection, parts: object): boolean {
  const inEnvironment = ['PGHOST', 'PGPORT', 'PGDATABASE', 'PGUSER'].some((name) => process.env[name]);
  return (
    given.keys().includes('url') && Object.keys(parts).length === 0 && !given.has('extra') && !inEnvironment
  );
}

function readConnection(reader: OptionSection): ConnectionChoice {
  const value = reader.peek('connection');
  if (typeof value === 'string' || value === null)
    return { settings: { url: readUrl(reader, 'connection') } };
  return reader.section('connection', readConnectionObject);
}

function readConnectionObject(given: OptionSection): ConnectionChoice {
  const parts = readParts(given);
  if (given.has('url') && Object.keys(parts).length > 0) {
    given.refuse(
      'url',
      'cannot be combined with host, port, username, password or database. ' +
        'Set either the URL or these separate options.',
    );
  }
  const url = given.has('url') ? readUrl(given, 'url') : undefined;
  const extra = given.get('extra', readExtra);
  const settings = defined({ ...parts, url, extra, ssl: given.get('ssl', readSsl) });
  return url === undefined && lacksUrl(given, parts) ? { settings, needsDefaults: true } : { settings };
}

function readExtra(input: Input): Record<string, unknown> {
  const extra = accept.when(isPlainObject, 'an object with settings for the pg driver')(input);
  return extra['ssl'] === undefined ? extra : { ...extra, ssl: readSsl(input.at('ssl')) };
}

/**
 * Reads the option `ssl`. A string or number is converted first, because `pg` mishandles such values. For example, `pg`
 * would treat the string `'false'` as a request for TLS, and then throw inside a socket listener.
 */
function readSsl(input: Input): ConnectionSettings['ssl'] {
  const ssl = input.value;
  if (typeof ssl === 'string' || typeof ssl === 'number') {
    const mode =
      modeOfWord(String(ssl)) ?? input.refuse("true, false, 'no-verify' or an object such as { ca }");
    return mode === 'no-verify' ? { rejectUnauthorized: false } : mode !== 'disable';
  }
  if (!isPlainObject(ssl) || typeof ssl['rejectUnauthorized'] !== 'string')
    return ssl as ConnectionSettings['ssl'];
  const rejectUnauthorized = accept.flag(input.at('rejectUnauthorized'));
  // Copy the TLS key explicitly, because pg makes that property non-enumerable in an object that it has used before.
  return defined({ ...ssl, key: ssl['key'], rejectUnauthorized });
}

function readParts(given: OptionSection): Record<string, unknown> {
  const readNonEmpty = (key: string): string | undefined =>
    given.text(key, (value) => value.trim() !== '', 'a non-empty string')?.trim();
  const password = given.peek('password');
  if (password !== undefined && typeof password !== 'string' && typeof password !== 'function') {
    given.refuse('password', 'must be a string, or a function that returns a string.');
  }
  return defined({
    host: readNonEmpty('host'),
    port: given.whole('port', undefined, 1, 65_535),
    username: readNonEmpty('username'),
    password,
    database: readNonEmpty('database'),
  });
}

function readEmbedded(reader: OptionSection, instance: string | undefined): DatabaseChoice {
  const dataDir = DEFAULTS.embedded.dataDir + (instance === undefined ? '' : `-${instance}`);
  const chosen: DatabaseChoice = { kind: 'embedded', dataDir, port: undefined };
  const value = reader.peek('database');
  if (value === 'embedded') return chosen;
  if (!isPlainObject(value)) {
    reader.wrong('database', "'embedded' or an object such as { embedded: { dataDir, port } }");
    return chosen;
  }
  const isPath = (text: string): boolean => text !== '' && !text.includes('\0');
  return reader.section('database', (database) =>
    database.section('embedded', (embedded) => ({
      kind: 'embedded',
      dataDir: embedded.text('dataDir', isPath, 'the path of a folder') ?? chosen.dataDir,
      port: embedded.whole('port', undefined, 1, 65_535),
    })),
  );
}
