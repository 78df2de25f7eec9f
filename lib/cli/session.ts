/**
 * One command's way to the database, opened when it is first needed. The commands use the services that apps use, in a Nest
 * context that runs no jobs, is no node, and never migrates.
 */
import { userInfo } from 'node:os';
import type { INestApplicationContext } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { InvalidOptionError } from '../errors/boot-errors.js';
import { shellWord } from '../errors/wording.js';
import { accept } from '../support/input/reader.js';
import { migrationsAt } from '../nest/store-by-url.js';
import type { Login, Migrations } from '../store/migrations.js';
import { RatchetModule } from '../nest/ratchet.module.js';
import { DEFAULTS } from '../settings/defaults.js';
import type { RatchetOptions } from '../nest/options.js';
import { resolveOptions } from '../nest/resolve-options.js';
import { PROGRAM } from '../store/findings/mends.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { loadConfig } from './config-file.js';
import { hasDotEnv } from './env-file.js';
import { Failure } from './failure.js';
import type { Arguments } from './flags.js';

const TIMEOUT_MS = 5_000;
const TIMEOUT = accept.durationIn(100, 600_000, 'a duration from 100ms to 10m, such as 30s');

/** What the first contact found. */
export interface Database extends Login {
  /** The last migration of the schema; 0 for none. */
  readonly version: number;
  /** The last migration of this release. */
  readonly needed: number;
  readonly migrations: Migrations;
}

interface AppNeeds {
  /** Also on a schema that is behind. */
  readonly anySchema?: boolean;
  readonly connections?: number;
}

export class Session {
  readonly #opened: { close(): Promise<void> }[] = [];
  #database: Promise<Database> | undefined;

  constructor(
    private readonly flags: Arguments,
    private readonly env: NodeJS.ProcessEnv,
  ) {}

  get schema(): string {
    const schema = this.flags.text('schema')?.toLowerCase() ?? DEFAULTS.schema;
    // The check asks for a database, and opens none.
    check('--schema', { schema, database: 'embedded' });
    return schema;
  }

  database(): Promise<Database> {
    return (this.#database ??= this.#connect());
  }

  async app({ anySchema = false, connections = 4 }: AppNeeds = {}): Promise<INestApplicationContext> {
    const config = await loadConfig(this.flags.text('config'));
    const database = await this.database();
    if (database.version < database.needed && !anySchema)
      throw new Failure('database', ...this.describe(database));
    // A role or a crowded server may have no connection to spare.
    await this.close();
    const module = RatchetModule.forRoot({
      ...config,
      connection: this.#url,
      schema: this.schema,
      worker: false,
      migrations: 'off',
      shutdownSignals: false,
      pool: { client: connections },
    });
    const app = await NestFactory.createApplicationContext(module, { abortOnError: false });
    this.#opened.push(app);
    return app;
  }

  /** Where the schema stands, and what to do if it is behind. */
  describe({ database, version, needed, schemas }: Database): string[] {
    const schema = `Schema "${this.schema}" of database "${database}"`;
    if (version === needed) return [`${schema} is up to date (migration ${version}).`];
    if (version > needed)
      return [
        `${schema} is at migration ${version}, ahead of this version (${needed}), which works with it.`,
      ];
    const mend = `Run: ${this.suggest('migrate')}`;
    if (version > 0) return [`${schema} is behind: at migration ${version} of ${needed}.`, mend];
    const elsewhere = schemas
      .filter((name) => name !== this.schema)
      .map((name) => `Or did you mean --schema ${shellWord(name)}?`);
    return [`${schema} has none of Ratchet's tables.`, mend, ...elsewhere];
  }

  /** A command for the same database and schema. It never holds the URL, but must not fall back on `DATABASE_URL` when it is pasted. */
  suggest(...words: readonly string[]): string {
    const url = this.flags.has('url') ? ['--url', 'URL'] : [];
    const schema = this.flags.has('schema') ? ['--schema', this.schema] : [];
    const envFiles = this.flags.texts('envFile').map((file) => `--env-file=${file}`);
    const flagsAt = words.includes('--') ? words.indexOf('--') : words.length;
    return [PROGRAM, ...words.toSpliced(flagsAt, 0, ...schema, ...envFiles, ...url).map(shellWord)].join(' ');
  }

  /** A mend whose commands are for this schema too. */
  aimed(mend: string): string {
    return mend.replace(/ --schema[= ]\w+(?=`)/g, '').replaceAll(`\`${PROGRAM}`, () => `\`${this.suggest()}`);
  }

  /** The user of the system and of the database. */
  async actor(): Promise<string> {
    const { role } = await this.database();
    const sudo = this.env['SUDO_USER'];
    return `${sudo ? `${sudo} as ` : ''}${systemUser()} (database role ${role})`;
  }

  async close(): Promise<void> {
    for (const opened of this.#opened.splice(0)) await opened.close();
  }

  /** Without the quotes and line ends that files of variables leave. */
  get #url(): string {
    const given = (this.flags.text('url') ?? this.env['DATABASE_URL'] ?? '').trim();
    const connection = given.replace(/^(["'])(.*)\1$/s, '$2');
    if (!connection)
      throw new Failure(
        'usage',
        'Which database? Set DATABASE_URL, or give --url postgres://user@host:5432/database',
        ...this.#envFileAdvice(),
      );
    check(this.flags.has('url') ? '--url' : 'DATABASE_URL', { connection });
    return connection;
  }

  #envFileAdvice(): string[] {
    if (this.flags.has('envFile')) return ['The file of --env-file does not set DATABASE_URL.'];
    return hasDotEnv() ? ['This folder has a .env file. To read it, add --env-file .env'] : [];
  }

  async #connect(): Promise<Database> {
    const timeoutMs = this.flags.read('timeout', TIMEOUT) ?? TIMEOUT_MS;
    // The pool gives up just after we do, so that the words are ours and closing is quick.
    const opened = await migrationsAt(this.#url, this.schema, timeoutMs + 100);
    this.#opened.push(opened);
    const { migrations } = opened;
    const silence = `The database did not answer within ${timeoutMs / 1_000} s. Check host, port and firewall, or raise --timeout.`;
    const login = await inTime(
      realTime,
      timeoutMs,
      migrations.login(),
      () => new Failure('database', silence),
    );
    return { ...login, migrations, needed: migrations.all.length, version: await migrations.version() };
  }
}

/** By the module's own rules, under the name that the value has here. */
function check(name: string, options: RatchetOptions): void {
  try {
    resolveOptions(options);
  } catch (error) {
    if (!(error instanceof InvalidOptionError)) throw error;
    throw new Failure('usage', ...error.problems.map(({ problem }) => `${name} ${problem}`));
  }
}

function systemUser(): string {
  try {
    return userInfo().username;
  } catch {
    // Containers run under ids that have no name.
    return `uid ${process.getuid?.() ?? 'unknown'}`;
  }
}
