/**
 * Validates the options of `RatchetModule` and fills in the defaults. The core module, the test kit and the command
 * line call `resolveOptions`. Each option is read in one place, which states the key, the default and the bounds.
 */
import { types } from 'node:util';
import { isRatchetError, ratchetError } from '../errors/catalogue.js';
import type { HandlerTransactionSource } from '../stores/postgres/clients/client.js';
import { at, hasMethods } from '../support/input/shapes.js';
import type { SpoolSettings } from '../client/enqueue/spool/spool.js';
import { type EncryptionSettings, readEncryption, WITHOUT_KEYS } from '../encryption/encryption-options.js';
import { describeError } from '../errors/describe-error.js';
import { showValue, nearest, wrongValue } from '../errors/wording.js';
import { OptionSection } from '../support/input/option-section.js';
import {
  accept,
  fieldsOf,
  type Input,
  type InputRefusal,
  isPlainObject,
  readInput,
} from '../support/input/reader.js';
import { zoneName } from '../support/input/zone-name.js';
import { readBackoff } from '../jobs/definition/backoff.js';
import type { JobContextOptions, JobErrorHook } from '../jobs/definition/job-hooks.js';
import { keepingTenant } from '../jobs/definition/kept-tenant.js';
import { JOB_LIMITS } from '../jobs/rules/job-rules.js';
import { type Redact, redactSecrets } from '../support/logging/redact-secrets.js';
import type { Store } from '../store/store.js';
import { readDatabase } from '../stores/postgres/database-choice.js';
import { PostgresStore } from '../stores/postgres/lazy-store.js';
import { type RatchetWarningCode, WARNINGS } from '../support/warnings/catalogue.js';
import { DEFAULTS } from '../settings/defaults.js';
import { JobOverrides } from '../settings/job-overrides.js';
import { readScheduleOverrides, type ScheduleOverrides } from '../schedules/schedule-overrides.js';
import { defaultBufferSize, readLanes } from '../settings/lanes.js';
import { type ArchiveSettings, readArchive } from './archive-option.js';
import { refuseGenerator } from './await-work.js';
import type { RatchetOptionsInput } from './root-options.js';
import { EXTRAS, isStoreProvider } from './ports.js';
import {
  type EnhancerSettings,
  MAX_HEARTBEAT_GRACE,
  type WorkerSettings,
} from '../settings/worker-settings.js';
import { DEFAULT_INSTANCE, instanceField, readInstanceName } from '../jobs/rules/instance-route.js';

/** The validated options, with all defaults filled in and all durations in milliseconds. */
export interface ResolvedOptions {
  readonly engine: WorkerSettings;
  /** The store, or `undefined` if the option `store` is a provider, whose value Nest creates later. */
  readonly store: Store | undefined;
  /** The option `nodeId`, or `undefined` if the node should generate an id. */
  readonly nodeId: string | undefined;
  readonly schema: string;
  readonly migrations: 'auto' | 'check' | 'off';
  readonly idempotencyExpiryMs: number;
  /** The limits of the in-memory buffer for jobs that are enqueued with `durability: 'buffered'`. */
  readonly intake: { readonly jobs: number; readonly bytes: number };
  readonly pool: { readonly exchange: number; readonly client: number };
  readonly startup: { readonly onDatabaseDown: 'wait' | 'fail' | 'continue'; readonly timeoutMs: number };
  /** Whether the app's guards and interceptors apply to handlers. */
  readonly enhancers: EnhancerSettings;
  /** Exactly one of `put` and `instance` is set. */
  readonly spool?: Omit<SpoolSettings, 'put'> & {
    readonly put: ((entry: string, id: string) => unknown) | undefined;
    readonly instance: string | undefined;
  };
  readonly redact: Redact;
  readonly silenceWarnings: readonly RatchetWarningCode[];
  readonly encryption?: EncryptionSettings;
  readonly archive?: ArchiveSettings;
  /** Set for the command line, which can show an encrypted database without its keys. See `WITHOUT_KEYS`. */
  readonly mayLackKeys?: true;
  /** The time zone for schedules that do not set their own. */
  readonly recurringTimeZone: string;
  readonly overrides: { readonly jobs: JobOverrides; readonly schedules: ScheduleOverrides };
  /** True if `@Cron` methods are turned into recurring schedules. */
  readonly adoptCron: boolean;
  readonly readiness: { readonly requireDatabase: boolean };
  readonly transaction: (() => unknown) | undefined;
  readonly handlerTransactions: HandlerTransactionSource | undefined;
}

/**
 * Validates the options and fills in the defaults, for both `forRoot` and `forRootAsync`.
 *
 * @param providesStore - True if the option `store` is a provider that the module has registered.
 * @param instance - The name of the instance that the options are for.
 * @throws `INVALID_OPTION` with every problem that was found.
 */
export function resolveOptions(
  raw: RatchetOptionsInput,
  providesStore = false,
  instance = DEFAULT_INSTANCE,
): ResolvedOptions {
  requireOptions(raw);
  return readingOptions(() =>
    OptionSection.collect(raw, (reader) => {
      const resolved = read(reader, providesStore, instance);
      reader.refuseUnasked((key) =>
        Object.hasOwn(EXTRAS, key)
          ? 'cannot be returned by the options factory, because Nest needs it before the factory runs. ' +
            'Pass it to forRootAsync, next to useFactory, useClass or useExisting.'
          : undefined,
      );
      return resolved;
    }),
  );
}

/**
 * Checks that the options are an object. The error does not show the value, because it could be a URL with a password.
 *
 * @throws `INVALID_OPTION`
 */
export function requireOptions(raw: unknown): asserts raw is Record<string, unknown> {
  if (isPlainObject(raw)) return;
  const problem = 'must be an object that sets at least a database, such as { connection: url }.';
  throw ratchetError('INVALID_OPTION', [{ option: 'options', problem }]);
}

/** The keys of the argument of `forRootAsync` that Nest itself reads. */
const FACTORY_KEYS = ['useFactory', 'useClass', 'useExisting', 'inject', 'provideInjectionTokensFrom'];

/**
 * Checks the argument of `forRootAsync`.
 *
 * @throws `INVALID_OPTION` if the argument has no source for the options, or has a key that nothing would read.
 */
export function requireFactory(given: unknown): void {
  const options = fieldsOf(given);
  const { useFactory, useClass, useExisting } = options;
  if (typeof useFactory !== 'function' && typeof useClass !== 'function' && (useExisting ?? null) === null) {
    const problem = 'must come from a factory. Pass useFactory, useClass or useExisting to forRootAsync.';
    throw ratchetError('INVALID_OPTION', [{ option: 'options', problem }]);
  }
  const extras = Object.keys(EXTRAS);
  const misplaced = Object.keys(options).filter(
    (key) => options[key] !== undefined && !FACTORY_KEYS.includes(key) && !extras.includes(key),
  );
  if (misplaced.length === 0) return;
  const problem =
    'has no effect next to useFactory, useClass or useExisting. ' +
    `Return it from the factory, unless you meant one of these options: ${extras.join(', ')}.`;
  throw ratchetError(
    'INVALID_OPTION',
    misplaced.map((option) => ({ option, problem })),
  );
}

/**
 * Runs `read`. If a getter or a proxy in the options throws, the error is wrapped.
 *
 * @throws `INVALID_OPTION` with the original error as its cause.
 */
export function readingOptions<T>(read: () => T): T {
  const refusal: InputRefusal = (option, _, allowed, thrown) =>
    ratchetError('INVALID_OPTION', [{ option, problem: wrongValue(undefined, allowed) }], thrown);
  return readInput(undefined, 'options', refusal, read);
}

/** Runs `read`. If the options of a named instance are invalid, the error says which instance that is. */
export function namingInstance<T>(instance: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (instance === DEFAULT_INSTANCE || !isRatchetError(error, 'INVALID_OPTION')) throw error;
    throw ratchetError(
      'INVALID_OPTION',
      error.problems,
      { cause: error.cause },
      `RatchetModule "${instance}"`,
    );
  }
}

const readRedact = accept.callable<Redact>('a function that returns a value with its secrets hidden');
const readTransaction = accept.callable<() => unknown>('a function that returns the current transaction');
const readOnError = accept.callable<JobErrorHook>('a function such as (error, ctx) => report(error)');

function read(reader: OptionSection, providesStore: boolean, instance: string): ResolvedOptions {
  const worker = reader.get('worker', accept.flagOr(['drain'], "true, 'drain' or false")) ?? DEFAULTS.worker;
  const recurring = reader.section('recurring', (section) => ({
    convergenceMs: section.duration('convergence', DEFAULTS.recurring.convergence, 0, '30d'),
    timeZone: readTimeZone(section),
  }));
  const mayLackKeys = reader.peek('encryption') === WITHOUT_KEYS;
  const encryption = mayLackKeys ? undefined : readEncryption(reader);
  const engine = readEngine(reader, worker);
  const { archive, ...retention } = reader.section('retention', (section) => ({
    ...readRetention(section),
    archive: readArchive(section),
  }));
  const overrides = reader.section('overrides', (section) => ({
    jobs: JobOverrides.read(section, engine.backoff),
    schedules: section.section('schedules', readScheduleOverrides),
  }));
  return {
    engine: {
      ...engine,
      retention,
      ...(!overrides.jobs.isEmpty && { overriddenLimits: overrides.jobs.limitNames() }),
      ...(archive && { archives: true }),
      ...instanceField(instance),
      ...(encryption && { encryption: true }),
      recurring: { convergenceMs: recurring.convergenceMs },
    },
    ...(encryption && { encryption }),
    ...(archive && { archive }),
    ...(mayLackKeys && { mayLackKeys }),
    overrides,
    store: readStore(reader, providesStore, instance),
    nodeId: reader.text(
      'nodeId',
      (value) => value.length <= 64 && /\S/u.test(value) && /^[^\p{Cc}\p{Cs}]+$/u.test(value),
      'a string of 1 to 64 characters without control characters',
    ),
    schema:
      reader.text(
        'schema',
        (value) => /^[a-z_][a-z0-9_]{0,47}$/.test(value) && !/^(pg_.*|information_schema)$/.test(value),
        'a schema name of up to 48 characters (a-z, 0-9 and _) that does not start with a digit or pg_',
      ) ?? DEFAULTS.schema,
    migrations: reader.oneOf('migrations', ['auto', 'check', 'off'], DEFAULTS.migrations),
    idempotencyExpiryMs: reader.duration('idempotencyExpiry', DEFAULTS.idempotencyExpiry, '1s'),
    intake: reader.section('intake', readIntake),
    ...(reader.has('spool') && { spool: reader.section('spool', readSpool) }),
    pool: reader.section('pool', (pool) => readPool(pool, worker !== false)),
    startup: reader.section('startup', (startup) =>
      readStartup(startup, instance !== DEFAULT_INSTANCE && reader.has('connection')),
    ),
    enhancers: reader.section('enhancers', readEnhancers),
    redact: reader.get('redact', readRedact) ?? redactSecrets,
    silenceWarnings: reader.get('silenceWarnings', readWarningCodes) ?? [],
    recurringTimeZone: recurring.timeZone,
    adoptCron: reader.flag('adoptCron', DEFAULTS.adoptCron),
    readiness: reader.section('readiness', (section) => ({
      requireDatabase: section.flag('requireDatabase', DEFAULTS.readiness.requireDatabase),
    })),
    transaction: reader.get('transaction', readTransaction),
    handlerTransactions: readHandlerTransactions(reader),
  };
}

function readWarningCodes(input: Input): RatchetWarningCode[] {
  const codes = Object.keys(WARNINGS);
  const given = accept.when(Array.isArray, "an array of codes, such as ['POOLER']")(input) as unknown[];
  return Array.from(given, (code, index) => {
    if (codes.includes(code as string)) return code as RatchetWarningCode;
    const near = nearest(code, codes);
    const hint = near ? `Did you mean '${near}'?` : 'See node_modules/nestjs-ratchet/docs/warnings.md.';
    return input.item(index, code).refuse(`the code of a warning. ${hint}`);
  });
}

/** Reads the option `store`, or one of the three options that are shorthands for the PostgreSQL store. */
function readStore(reader: OptionSection, providesStore: boolean, instance: string): Store | undefined {
  const shorthands = ['dataSource', 'connection', 'database'].filter((key) => reader.has(key));
  if (!reader.has('store')) return new PostgresStore(readDatabase(reader, instanceField(instance).instance));
  if (shorthands.length > 0)
    reader.refuse(
      'store',
      `cannot be combined with ${shorthands.join(' or ')}. Remove one of them. ` +
        `To keep that database, pass it to the store, as in postgresStore({ ${shorthands[0]} }).`,
    );
  if (providesStore) return undefined;
  const store = reader.peek('store');
  // The value is not shown, because it may be a URL with a password.
  if (!isStore(store))
    reader.refuse('store', `must be a Store, such as memoryStore(), but ${describeStoreMistake(store)}`);
  return store as Store;
}

/**
 * True if the value looks like a `Store`. A database client also has a `connect` method, so clients are ruled out by
 * their `query` or `db` method.
 */
function isStore(value: unknown): boolean {
  return hasMethods(value, 'connect') && !['query', 'db'].some((name) => hasMethods(value, name));
}

function describeStoreMistake(value: unknown): string {
  if (isStoreProvider(value))
    return 'it is a class or a provider, which only forRoot takes. Return the store itself from the factory.';
  if (typeof value === 'function') return 'it is a function. Call it, and pass its result.';
  if (hasMethods(value, 'then')) return 'it is a promise. Await it in the factory of forRootAsync.';
  if (typeof value === 'string') return 'it is a string. Pass a URL as the option connection.';
  return 'it is not. See node_modules/nestjs-ratchet/docs/writing-a-store.md.';
}

function readEngine(
  reader: OptionSection,
  worker: WorkerSettings['worker'],
): Omit<WorkerSettings, 'recurring' | 'retention'> {
  const maxCrashRedeliveries = reader.whole('maxCrashRedeliveries', DEFAULTS.maxCrashRedeliveries, 0, 1_000);
  const concurrency = reader.whole('concurrency', DEFAULTS.concurrency, 1, 10_000);
  return {
    worker,
    concurrency,
    ...readLanes(reader, concurrency, defaultBufferSize(maxCrashRedeliveries)),
    maxRetries: reader.whole('maxRetries', DEFAULTS.maxRetries, 0, JOB_LIMITS.maxRetries),
    backoff: reader.get('backoff', readBackoff) ?? DEFAULTS.backoff,
    timeoutMs: reader.has('timeout') ? reader.duration('timeout', 0, '1ms') : undefined,
    priorityBoostMs: readBoost(reader),
    poll: reader.section('poll', readPoll),
    heartbeat: reader.section('heartbeat', readHeartbeat),
    fallbackAfterMs: reader.duration('fallbackAfter', DEFAULTS.fallbackAfter, '1s', '1d'),
    maxCrashRedeliveries,
    drainTimeoutMs: reader.duration('drainTimeout', DEFAULTS.drainTimeout, 0, '1d'),
    permitGraceMs: reader.duration('permitGrace', DEFAULTS.permitGrace, 0, '1d'),
    shutdownSignals: reader.flag('shutdownSignals', DEFAULTS.shutdownSignals),
    keepLogs: reader.flag('keepLogs', DEFAULTS.keepLogs),
    context: readContext(reader),
    onError: reader.get('onError', readOnError),
    limits: reader.section('limits', readLimits),
  };
}

const CONTEXT_FUNCTIONS = {
  capture: 'a function that returns the value to store with a job, such as () => storage.getStore()',
  run: 'a function that restores the stored value, such as (saved, ctx, next) => storage.run(saved, next)',
};

const isFieldName = (value: unknown): boolean => typeof value === 'string' && value !== '';

const CONTEXT_SETTINGS: Record<string, readonly [isValid: (value: unknown) => boolean, allowed: string]> = {
  tenant: [isFieldName, "the name of a field of the saved context, such as 'tenantId'"],
  tags: [
    (value) => typeof value === 'function',
    'a function that takes the saved context and returns an array of tags',
  ],
  keepInSchedules: [
    (value) => Array.isArray(value) && value.every(isFieldName),
    "an array of field names, such as ['locale']",
  ],
};

/** Reads the option `context`, which is a plain object or a service of the app with the same two methods. */
function readContext(reader: OptionSection): JobContextOptions | undefined {
  const given = reader.peek('context');
  if (given === undefined) return undefined;
  if (!isPlainObject(given)) {
    reader.wrong('context', 'an object with the functions capture and run');
    return undefined;
  }
  // Only a literal is checked for unknown keys, because a service has other members too.
  const isLiteral = at(given, 'constructor', 'name') === 'Object';
  const keys = Object.keys({ ...CONTEXT_FUNCTIONS, ...CONTEXT_SETTINGS });
  if (isLiteral) reader.section('context', (section) => keys.map((key) => section.peek(key)));
  const wrong = Object.entries(CONTEXT_FUNCTIONS).filter(([key]) => !hasMethods(given, key));
  for (const [key, allowed] of wrong) reader.refuse(`context.${key}`, wrongValue(at(given, key), allowed));
  if (wrong.length > 0) return undefined;
  const hooks = given as unknown as JobContextOptions;
  if (types.isAsyncFunction(at(hooks, 'capture')))
    reader.refuse(
      'context.capture',
      'must return its value directly, but it is an async function. Remove async.',
    );
  const functions: JobContextOptions = {
    capture: () => hooks.capture(),
    run: (saved, ctx, next) => hooks.run(saved, ctx, next),
  };
  // A service may have a getter or a method `tenant` for its own purposes. Only a property with a field name is an option.
  if (!isLiteral && !isFieldName(Object.getOwnPropertyDescriptor(given, 'tenant')?.value)) return functions;
  for (const [key, [isValid, allowed]] of Object.entries(CONTEXT_SETTINGS))
    if (given[key] !== undefined && !isValid(given[key]))
      reader.refuse(`context.${key}`, wrongValue(given[key], allowed));
  const { tenant, tags, keepInSchedules } = hooks;
  const kept = tenant === undefined ? functions : keepingTenant(functions, tenant);
  return { ...kept, tenant, keepInSchedules, tags: tags && ((saved) => tags.call(hooks, saved)) };
}

function readPoll(poll: OptionSection): WorkerSettings['poll'] {
  const read = {
    burstMs: poll.duration('burst', DEFAULTS.poll.burst, '20ms', '1h'),
    minMs: poll.duration('min', DEFAULTS.poll.min, '20ms', '1h'),
    maxMs: poll.duration('max', DEFAULTS.poll.max, '20ms', '1h'),
    deepIdleMs: poll.duration('deepIdle', DEFAULTS.poll.deepIdle, '20ms', '1h'),
    deepIdleAfterMs: poll.duration('deepIdleAfter', DEFAULTS.poll.deepIdleAfter, '1s', '1d'),
  };
  const steps = [
    ['burst', read.burstMs],
    ['min', read.minMs],
    ['max', read.maxMs],
    ['deepIdle', read.deepIdleMs],
  ] as const;
  for (const [index, [longer, ms]] of steps.entries()) {
    const [shorter, shorterMs] = steps[index - 1] ?? [longer, 0];
    if (ms < shorterMs)
      poll.refuse(
        longer,
        `must be at least as long as poll.${shorter} (${shorterMs} ms), but it is ${ms} ms.`,
      );
  }
  return read;
}

function readHeartbeat(heartbeat: OptionSection): WorkerSettings['heartbeat'] {
  return {
    baseMs: heartbeat.duration('interval', DEFAULTS.heartbeat.interval, '100ms', '10m'),
    ...(heartbeat.has('interval') && { baseIsGiven: true }),
    graceMs: heartbeat.duration('grace', DEFAULTS.heartbeat.grace, '1s', MAX_HEARTBEAT_GRACE),
    stallMs: heartbeat.duration('stallLimit', DEFAULTS.heartbeat.stallLimit, '1s', '1d'),
  };
}

/**
 * Reads `priorityBoost`, where `0` turns the boost off. Values below one second are rejected. With such a value, jobs
 * would simply run oldest first, but at a higher cost.
 */
function readBoost(reader: OptionSection): number {
  const ms = reader.duration('priorityBoost', DEFAULTS.priorityBoost);
  if (ms > 0 && ms < 1_000)
    reader.wrong('priorityBoost', 'a duration of at least 1s, or 0 to turn the boost off');
  return ms;
}

function readLimits(limits: OptionSection): WorkerSettings['limits'] {
  return {
    payloadBytes: limits.whole('payloadBytes', DEFAULTS.limits.payloadBytes, 100, 100_000_000),
    // The upper bound is 1 MB, because one request that records outcomes carries at most 1 MB of results.
    resultBytes: limits.whole('resultBytes', DEFAULTS.limits.resultBytes, 100, 1_000_000),
    stepBytes: limits.whole('stepBytes', undefined, 100, Number.MAX_SAFE_INTEGER),
    stepCacheBytes: limits.whole('stepCacheBytes', undefined, 0, Number.MAX_SAFE_INTEGER),
    errorBytes: limits.whole('errorBytes', DEFAULTS.limits.errorBytes, 100, 1_000_000),
    logLines: limits.whole('logLines', DEFAULTS.limits.logLines, 1, 10_000),
    logBytes: limits.whole('logBytes', DEFAULTS.limits.logBytes, 100, 4_000_000),
  };
}

function readRetention(retention: OptionSection): WorkerSettings['retention'] {
  return {
    historyMs: retention.duration('history', DEFAULTS.retention.history, '1h'),
    historyBytes: retention.whole(
      'historyBytes',
      DEFAULTS.retention.historyBytes,
      1_000_000,
      Number.MAX_SAFE_INTEGER,
    ),
    executionsMs: retention.duration('executions', DEFAULTS.retention.executions, '1h'),
    deadLetterMs: retention.duration('deadLetter', DEFAULTS.retention.deadLetter, '1h'),
  };
}

function readIntake(intake: OptionSection): ResolvedOptions['intake'] {
  return {
    jobs: intake.whole('bufferedJobs', DEFAULTS.intake.bufferedJobs, 1, 1_000_000),
    bytes: intake.whole('bufferedBytes', DEFAULTS.intake.bufferedBytes, 1_000, 1_000_000_000),
  };
}

function readSpool(spool: OptionSection): NonNullable<ResolvedOptions['spool']> {
  const put = spool.peek('put');
  const hasInstance = spool.has('instance');
  if (hasInstance && put !== undefined)
    spool.refuse('put', 'cannot be combined with instance. Remove one of them.');
  // The value is not shown, because it may be a URL with a password.
  if (!hasInstance && typeof put !== 'function')
    spool.refuse(
      'put',
      'must be a function that stores an entry durably, such as (entry, id) => publish(entry, id). Or set spool.instance.',
    );
  refuseGenerator(spool, 'put', put);
  return {
    put: put as NonNullable<ResolvedOptions['spool']>['put'],
    instance: spool.get('instance', readInstanceName),
    afterMs: spool.duration('after', DEFAULTS.spool.after, '10ms', '1m'),
    timeoutMs: spool.duration('timeout', DEFAULTS.spool.timeout, '10ms', '1m'),
  };
}

function readPool(pool: OptionSection, worker: boolean): ResolvedOptions['pool'] {
  return {
    exchange: pool.whole('exchange', DEFAULTS.pool.exchange, 1, 50),
    client: pool.whole('client', worker ? DEFAULTS.pool.client : DEFAULTS.pool.clientWithoutWorker, 1, 200),
  };
}

/** @param isOptional - True for a named instance with its own connection, whose outage must not stop the other instances. */
function readStartup(startup: OptionSection, isOptional: boolean): ResolvedOptions['startup'] {
  return {
    onDatabaseDown: startup.oneOf(
      'onDatabaseDown',
      ['wait', 'fail', 'continue'],
      isOptional ? 'continue' : DEFAULTS.startup.onDatabaseDown,
    ),
    timeoutMs: startup.duration('timeout', DEFAULTS.startup.timeout, 0, '1d'),
  };
}

function readEnhancers(enhancers: OptionSection): EnhancerSettings {
  return {
    interceptors: enhancers.flag('interceptors', DEFAULTS.enhancers.interceptors),
    guards: enhancers.flag('guards', DEFAULTS.enhancers.guards),
  };
}

function readTimeZone(recurring: OptionSection): string {
  const zone = recurring.peek('timeZone') ?? DEFAULTS.recurring.timeZone;
  try {
    return zoneName(zone, 'recurring');
  } catch (error) {
    const problem = isRatchetError(error, 'RECURRING_BAD_TIME_ZONE')
      ? error.problem
      : describeError(error).message;
    recurring.refuse('timeZone', `${showValue(zone)} ${problem}`);
    return DEFAULTS.recurring.timeZone;
  }
}

function readHandlerTransactions(reader: OptionSection): HandlerTransactionSource | undefined {
  const source = reader.peek('handlerTransactions');
  if (source === undefined || (hasMethods(source, 'run') && Number.isInteger(at(source, 'poolSize'))))
    return source as HandlerTransactionSource | undefined;
  // The message does not show the value, because a database client contains its password.
  reader.refuse(
    'handlerTransactions',
    'must be a wrapped database client. Wrap your client with fromPrisma, fromDrizzle, fromKysely, fromKnex, ' +
      'fromMikroOrm, fromSequelize or fromPg from nestjs-ratchet.',
  );
  return undefined;
}
