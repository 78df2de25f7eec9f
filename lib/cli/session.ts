/**
 * Gives one command access to the database, and connects on first use. execute.ts creates and closes the session.
 * Commands use the same services as apps do, in a Nest application context. That context must never run jobs, register
 * as a node, run migrations or start encryption.
 */
import { userInfo } from 'node:os';
import { NestFactory } from '@nestjs/core';
import { PassiveEncryption, WITHOUT_KEYS } from '../encryption/encryption-options.js';
import { isRatchetError } from '../errors/catalogue.js';
import { shellWord } from '../errors/wording.js';
import { instanceField } from '../jobs/rules/instance-route.js';
import { type RatchetInstance, RatchetInstances } from '../nest/instances/ratchet-instances.js';
import { accept } from '../support/input/reader.js';
import {
  databaseInUrl,
  INVALID_MONGO_URL,
  isMongoUrl,
  migrationsAt,
  optionsFor,
} from '../nest/store-by-url.js';
import type { Login, Migrations } from '../store/upkeep/migrations.js';
import { RatchetModule } from '../nest/ratchet.module.js';
import { DEFAULTS } from '../settings/defaults.js';
import type { RatchetOptions } from '../nest/root-options.js';
import { type ResolvedOptions, resolveOptions } from '../nest/resolve-options.js';
import { PROGRAM } from '../store/findings/fixes.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { type InstanceConfig, loadConfig } from './config-file.js';
import { hasDotEnv } from './env-file.js';
import { Failure } from './failure.js';
import type { Arguments } from './flags.js';

const PASS_KEYS = 'Pass --config with a file that exports your module option "encryption".';
const SET_KEYS =
  'Set "encryption" in the entry of the instance in your --config file. Named instances do not inherit that option.';

const TIMEOUT_MS = 5_000;
const TIMEOUT = accept.durationIn(100, 600_000, 'a duration from 100ms to 10m, such as 30s');

/** The information that the session reads when it first connects to the database. */
export interface Database extends Login {
  /** The last migration that has been applied to the schema, or 0 if none has been applied. */
  readonly version: number;
  /** The last migration that this version of Ratchet has. */
  readonly needed: number;
  readonly migrations: Migrations;
}

/** Looks up the providers of the session's instance. */
export type App = Pick<RatchetInstance, 'get'>;

interface AppOptions {
  /** True if the app is created without asking the database, which may be down. */
  readonly isUnchecked?: boolean;
  /** True if the command also works when the schema needs migrations. */
  readonly anySchema?: boolean;
  /** The size of the connection pool. The default is 4. */
  readonly connections?: number;
  /** True if the command cannot work without the export `encryption` of `--config`. */
  readonly needsKeys?: boolean;
  /** Further options for `RatchetModule`. */
  readonly module?: object;
}

export class Session {
  #app: App | undefined;
  /** True if the app was created without keys from `--config`. */
  #lacksKeys = false;
  readonly #instanceSessions: Session[] = [];
  readonly #opened: { close(): Promise<void> }[] = [];
  #database: Promise<Database> | undefined;

  constructor(
    private readonly flags: Arguments,
    private readonly env: NodeJS.ProcessEnv,
    readonly instance?: InstanceConfig,
  ) {}

  /** Says how to pass the keys, if a command may have read values without them. */
  get keyAdvice(): string | undefined {
    const lacking = [this, ...this.#instanceSessions].filter((session) => session.#lacksKeys);
    if (lacking.length === 0) return undefined;
    return lacking.some((session) => session.#name !== undefined) ? SET_KEYS : PASS_KEYS;
  }

  /** True if the session belongs to an entry of the export `instances`, or to the default instance beside them. */
  get isOneOfSeveral(): boolean {
    return this.instance !== undefined;
  }

  get hasUrl(): boolean {
    return this.#givenUrl !== '';
  }

  /** True if the database is MongoDB, which has no SQL. */
  get isOnMongo(): boolean {
    const { connection = this.#givenUrl } = this.instance?.options ?? {};
    return typeof connection === 'string' && isMongoUrl(connection);
  }

  /** Returns the session for an instance of the `--config` file. That session is closed together with this one. */
  forInstance(instance: InstanceConfig): Session {
    const session = new Session(this.flags, this.env, instance);
    this.#instanceSessions.push(session);
    return session;
  }

  /** True if the instance has the same URL and schema as this session. */
  isSameAs({ options }: InstanceConfig): boolean {
    return options?.connection === this.#givenUrl && (options.schema ?? DEFAULTS.schema) === this.schema;
  }

  get schema(): string {
    const typed = this.flags.text('schema')?.toLowerCase();
    const schema = (typed ?? this.instance?.options?.schema ?? DEFAULTS.schema) as string;
    // `resolveOptions` requires a database option. `'embedded'` is only a placeholder here, and no database is started.
    check(typed === undefined ? this.#inConfig('schema') : '--schema', { schema, database: 'embedded' });
    return schema;
  }

  database(): Promise<Database> {
    return (this.#database ??= this.#connect());
  }

  /** Creates the app at the first call. Later calls return that app, because a coordinator cannot be opened twice. */
  async app(options: AppOptions = {}): Promise<App> {
    return (this.#app ??= await this.#createApp(options));
  }

  /** Creates an app without a coordinator, to read what the options of `app` depend on. `app` closes this app. */
  readingApp(options: AppOptions): Promise<App> {
    return this.#createApp({ ...options, module: { ...options.module, coordinator: undefined } });
  }

  /** Returns lines that say whether the schema is up to date, and what to do if it needs migrations. */
  describe({ database, version, needed, schemas }: Database): string[] {
    const schema = `Schema "${this.schema}" of database "${database}"`;
    if (version === needed) return [`${schema} is up to date (migration ${version}).`];
    if (version > needed)
      return [
        `${schema} is at migration ${version}, which is newer than this version of Ratchet (migration ${needed}). ` +
          'This version still works with it.',
      ];
    const fix = `To apply the migrations, run: ${this.suggest('migrate')}`;
    if (version > 0) return [`${schema} is out of date. It is at migration ${version} of ${needed}.`, fix];
    const elsewhere = schemas
      .filter((name) => name !== this.schema && !this.instance)
      .map((name) => `Or did you mean --schema ${shellWord(name)}?`);
    return [
      `${schema} does not contain Ratchet's ${this.isOnMongo ? 'collections' : 'tables'}.`,
      fix,
      ...elsewhere,
    ];
  }

  /**
   * Builds a command that the user can paste, for the same database and schema. The real URL is never printed. If
   * `--url` was used, the command gets the placeholder `--url URL`, so that it cannot fall back to `DATABASE_URL` by
   * accident.
   */
  suggest(...words: readonly string[]): string {
    return this.suggestFor(undefined, ...words);
  }

  /** Like `suggest`, but the command runs on all members of `group`, if a group is given. */
  suggestFor(group: string | undefined, ...words: readonly string[]): string {
    const url = this.flags.has('url') ? ['--url', 'URL'] : [];
    const schema = this.flags.has('schema') ? ['--schema', this.schema] : [];
    const envFiles = this.flags.texts('envFile').map((file) => `--env-file=${file}`);
    const instance = this.instance ? [`--config=${this.flags.text('config') ?? ''}`] : [];
    if (this.instance && schema.length === 0) instance.push(`--instance=${group ?? this.instance.name}`);
    const flagsAt = words.includes('--') ? words.indexOf('--') : words.length;
    return [
      PROGRAM,
      ...words.toSpliced(flagsAt, 0, ...schema, ...instance, ...envFiles, ...url).map(shellWord),
    ].join(' ');
  }

  /** Rewrites the commands in a suggested fix, so that they use the same database and schema as this session. */
  retargetCommands(fix: string): string {
    return fix.replace(/ --schema[= ]\w+(?=`)/g, '').replaceAll(`\`${PROGRAM}`, () => `\`${this.suggest()}`);
  }

  /** Returns the name under which actions are recorded: the operating system user and the database role. */
  async actor(): Promise<string> {
    const { role } = await this.database();
    return `${this.user} (database role ${role})`;
  }

  /** The operating system user. */
  get user(): string {
    const sudo = this.env['SUDO_USER'];
    return `${sudo ? `${sudo} as ` : ''}${systemUser()}`;
  }

  async close(): Promise<void> {
    for (const opened of this.#opened.splice(0)) await opened.close();
    await Promise.all(this.#instanceSessions.map((session) => session.close()));
  }

  async #createApp(options: AppOptions): Promise<App> {
    const { isUnchecked, anySchema = false, connections = 4, needsKeys } = options;
    const name = this.#name;
    const config = await loadConfig(this.flags.text('config'), this.instance);
    const given = {
      ...options.module,
      encryption: config.encryption,
      database: 'embedded',
    } as RatchetOptions;
    const { encryption } = check((option) => (name ? this.#inConfig(option) : `--config: ${option}`), given);
    if (needsKeys && !encryption) {
      if (name) throw new Failure('usage', `This command needs your keys. ${SET_KEYS}`);
      const cause = this.flags.text('config')
        ? ', but the export "encryption" of your file is undefined'
        : '';
      throw new Failure('usage', `This command needs your keys${cause}. ${PASS_KEYS}`);
    }
    this.#lacksKeys = encryption === undefined;
    const database = isUnchecked ? undefined : await this.database();
    if (database && database.version < database.needed && !anySchema)
      throw new Failure('database', ...this.describe(database));
    // Close the session's own connection before the Nest app opens its pool, because the database role or the server
    // may be at its connection limit.
    await this.close();
    const module = RatchetModule.forRoot({
      ...config,
      ...options.module,
      // The name is part of a broker's channel, on which the nodes listen for the wakeups of actions.
      name,
      // The public type of the option leaves out these two values, which only the command line passes.
      encryption: (encryption ? new PassiveEncryption(encryption) : WITHOUT_KEYS) as never,
      ...optionsFor(this.#url),
      schema: this.schema,
      worker: false,
      migrations: 'off',
      // A named instance would otherwise wait for its database in the background.
      startup: { onDatabaseDown: 'fail' },
      shutdownSignals: false,
      pool: { client: connections },
    });
    const app = await NestFactory.createApplicationContext(module, { abortOnError: false });
    this.#opened.push(app);
    return name ? app.get(RatchetInstances).get(name) : { get: (token) => app.get(token, { strict: false }) };
  }

  /** The name of a named instance. Undefined for the default instance. */
  get #name(): string | undefined {
    return instanceField(this.instance?.name).instance;
  }

  #inConfig(option: string): string {
    return `--config: instances.${this.instance?.name ?? ''}.${option}`;
  }

  /** The URL of `--url` or `DATABASE_URL`, without the quotes and line endings that an env file may leave around it. */
  get #givenUrl(): string {
    const given = (this.flags.text('url') ?? this.env['DATABASE_URL'] ?? '').trim();
    return given.replace(/^(["'])(.*)\1$/s, '$2');
  }

  /** The validated database URL. An instance of the `--config` file never falls back to `DATABASE_URL`. */
  get #url(): string {
    if (this.instance?.options) {
      const { connection } = this.instance.options;
      const name = this.#inConfig('connection');
      if (typeof connection !== 'string' || !connection.trim())
        throw new Failure(
          'usage',
          `${name} must be a database URL. If it comes from an environment variable, set that variable.`,
        );
      return checkUrl(name, connection);
    }
    const connection = this.#givenUrl;
    if (!connection)
      throw new Failure(
        'usage',
        'No database URL was given. Set DATABASE_URL, or pass --url postgres://user@host:5432/database or --url mongodb://host/database',
        ...this.#envFileAdvice(),
      );
    return checkUrl(this.flags.has('url') ? '--url' : 'DATABASE_URL', connection);
  }

  #envFileAdvice(): string[] {
    if (this.flags.has('envFile'))
      return ['The file that you passed to --env-file does not set DATABASE_URL.'];
    return hasDotEnv() ? ['This folder has a .env file. To read it, add --env-file .env'] : [];
  }

  async #connect(): Promise<Database> {
    const timeoutMs = this.flags.read('timeout', TIMEOUT) ?? TIMEOUT_MS;
    const opened = await migrationsAt(this.#url, this.schema, timeoutMs);
    this.#opened.push(opened);
    const { migrations } = opened;
    const timeoutMessage =
      `The database did not respond within ${timeoutMs / 1_000} s. ` +
      (this.isOnMongo ? 'Behind mongos, the shard of this database may be down. Otherwise check' : 'Check') +
      ' the host, port and firewall, or raise --timeout.';
    const login = await inTime(
      realTime,
      timeoutMs,
      migrations.login(),
      () => new Failure('database', timeoutMessage),
    );
    return { ...login, migrations, needed: migrations.all.length, version: await migrations.version() };
  }
}

/**
 * Validates options with the rules of `RatchetModule`. Problems are reported under `name`, the flag or variable that
 * the value came from. A function builds that name from the option's path.
 */
function check(name: string | ((option: string) => string), options: RatchetOptions): ResolvedOptions {
  try {
    return resolveOptions(options);
  } catch (error) {
    if (!isRatchetError(error, 'INVALID_OPTION')) throw error;
    const nameOf = typeof name === 'string' ? () => name : name;
    throw new Failure(
      'usage',
      ...error.problems.map(({ option, problem }) => `${nameOf(option)} ${problem}`),
    );
  }
}

/** Returns the URL if it is valid. `name` is the flag or variable that the URL came from. */
function checkUrl(name: string, connection: string): string {
  if (isMongoUrl(connection)) {
    const database = databaseInUrl(connection);
    if (database) return connection;
    if (database === undefined) throw new Failure('usage', `${name} ${INVALID_MONGO_URL}`);
    throw new Failure(
      'usage',
      `${name} must name the database of your app after the host, as in mongodb://host/shop. ` +
        'If the URL of your app names no database either, MongoDB uses the database "test".',
    );
  }
  try {
    check(name, { connection });
    return connection;
  } catch (error) {
    if (!(error instanceof Failure) || /^\W?(postgres|prisma)/i.test(connection)) throw error;
    throw new Failure(
      'usage',
      ...error.lines,
      'For MongoDB, it must be a URL such as mongodb://host/database.',
    );
  }
}

function systemUser(): string {
  try {
    return userInfo().username;
  } catch {
    // `userInfo` throws if the user id has no name, which is common in containers.
    return `uid ${process.getuid?.() ?? 'unknown'}`;
  }
}
