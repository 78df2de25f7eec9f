/** Reads the options that say where the database is. A connection URL or password is never shown in an error. */
import type { InjectionToken } from '@nestjs/common';
import { clientOf } from './clients/any-client.js';
import type { DataSource } from '../../jobs/transaction-types.js';
import { defined } from '../../support/collections/defined.js';
import type { OptionSection } from '../../support/input/option-section.js';
import { accept, type Input, isPlainObject } from '../../support/input/reader.js';
import { type ConnectionSettings, urlParametersOf } from './connections/connection-config.js';
import { findTlsProblems, modeOfWord } from './connections/tls-settings.js';
import { DEFAULTS } from '../../settings/defaults.js';

/** The way to the database, as the options chose it. */
export type DatabaseChoice =
  | { readonly kind: 'dataSource'; readonly dataSource: DataSource | InjectionToken }
  | {
      readonly kind: 'connection';
      readonly settings: ConnectionSettings;
      /** `connection.url` is undefined, so only `pg.defaults` can say where the database is. */
      readonly needsDefaults?: true;
    }
  | { readonly kind: 'embedded'; readonly dataDir: string; readonly port: number | undefined };

type ConnectionChoice = Omit<Extract<DatabaseChoice, { kind: 'connection' }>, 'kind'>;

/** Reads `dataSource`, `connection` or `database`: exactly one must be there. */
export function readDatabase(reader: OptionSection): DatabaseChoice {
  const ways = ['dataSource', 'connection', 'database'].filter((key) => reader.has(key));
  if (ways.length === 0 && reader.keys().includes('connection')) {
    return { kind: 'connection', settings: { url: readUrl(reader, 'connection') } };
  }
  if (ways.length !== 1) {
    const found = ways.length === 0 ? 'none of them is given' : `${ways.join(' and ')} are given`;
    reader.refuse('dataSource, connection, database', `${found}; give exactly one`);
    return { kind: 'dataSource', dataSource: 'default' };
  }
  const misplaced = ways.find((key) => !isDataSource(reader.peek(key)) && clientOf(reader.peek(key)));
  if (misplaced) {
    reader.refuse(
      misplaced,
      'is a database client; give its URL instead: { connection: process.env.DATABASE_URL }',
    );
    return { kind: 'dataSource', dataSource: 'default' };
  }
  if (reader.has('connection')) {
    const choice = readConnection(reader);
    for (const problem of findTlsProblems(urlParametersOf(choice.settings)))
      reader.refuse('connection', problem);
    return { kind: 'connection', ...choice };
  }
  if (reader.has('database')) return readEmbedded(reader);
  return { kind: 'dataSource', dataSource: readDataSource(reader) };
}

function isDataSource(value: unknown): boolean {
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
    reader.wrong('dataSource', "'default', a name, an injection token, or a TypeORM DataSource instance");
  return value as DataSource | InjectionToken;
}

const POSTGRES_URL = 'a URL such as postgres://user:password@host:5432/database';

/** As `pg` takes them: also without a host (`@/db?host=/cloudsql/…`), which is no URL to others, and the forms for a socket. */
function isPostgresUrl(value: string): boolean {
  if (/^(socket:)?\/[^/]/i.test(value)) return true;
  return (
    /^(postgres(ql)?|pg|socket):\/\//i.test(value) &&
    (URL.canParse(value) || URL.canParse(value.replace('@/', '@host/')))
  );
}

/** Without the spaces and line ends that files of variables leave. */
function readUrl(reader: OptionSection, key: string): string {
  const value = reader.peek(key) ?? 'undefined';
  const url = typeof value === 'string' ? value.trim() : undefined;
  if (url === '' || url === 'undefined') {
    reader.refuse(key, urlIsMissing(url || 'empty'));
  } else if (url === undefined || !isPostgresUrl(url)) {
    // Not shown: it may hold a password.
    reader.refuse(key, `is no PostgreSQL URL${slipIn(url ?? '')}; allowed: ${POSTGRES_URL}`);
  }
  return url ?? '';
}

export function urlIsMissing(how: string): string {
  return `is ${how}; is DATABASE_URL set? allowed: ${POSTGRES_URL}`;
}

function slipIn(url: string): string {
  if (/^["']/.test(url)) return ' (take the quotes off)';
  if (/^prisma[+:]/i.test(url)) return ' (only Prisma can use this one: give the direct URL)';
  return /:\/\/.*[#/?].*@/.test(url) ? ' (in a password write # as %23, / as %2F, ? as %3F)' : '';
}

/** A `url` without a value, and nothing else that says where the database is: `pg` would try one on this machine. */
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
    given.refuse('url', 'is given beside its parts; give one or the other');
  }
  const url = given.has('url') ? readUrl(given, 'url') : undefined;
  const extra = given.get('extra', readExtra);
  const settings = defined({ ...parts, url, extra, ssl: given.get('ssl', readSsl) });
  return url === undefined && lacksUrl(given, parts) ? { settings, needsDefaults: true } : { settings };
}

function readExtra(input: Input): Record<string, unknown> {
  const extra = accept.when(isPlainObject, 'an object, passed on to pg')(input);
  return extra['ssl'] === undefined ? extra : { ...extra, ssl: readSsl(input.at('ssl')) };
}

/** Strings and numbers must not reach `pg`. It takes `'false'` as a request for TLS, and then throws in a socket's listener. */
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
  // The key is copied by name, because pg makes it non-enumerable in an object that it has used.
  return defined({ ...ssl, key: ssl['key'], rejectUnauthorized });
}

function readParts(given: OptionSection): Record<string, unknown> {
  const anyText = (key: string): string | undefined =>
    given.text(key, (value) => value.trim() !== '', 'a text that is not empty')?.trim();
  const password = given.peek('password');
  if (password !== undefined && typeof password !== 'string' && typeof password !== 'function') {
    given.refuse('password', 'is neither a text nor a function that returns one');
  }
  return defined({
    host: anyText('host'),
    port: given.whole('port', undefined, 1, 65_535),
    username: anyText('username'),
    password,
    database: anyText('database'),
  });
}

function readEmbedded(reader: OptionSection): DatabaseChoice {
  const chosen: DatabaseChoice = { kind: 'embedded', dataDir: DEFAULTS.embedded.dataDir, port: undefined };
  const value = reader.peek('database');
  if (value === 'embedded') return chosen;
  if (!isPlainObject(value)) {
    reader.wrong('database', "'embedded', or { embedded: { dataDir, port } }");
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
