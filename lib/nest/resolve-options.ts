/** Turns the module's options into the settings that the engine runs on. Each option is one line: its key, default and bounds. */
import type { HandlerTransactionSource } from '../stores/postgres/clients/client.js';
import { at, hasMethods } from '../support/input/shapes.js';
import { InvalidOptionError } from '../errors/boot-errors.js';
import { describeError } from '../errors/describe-error.js';
import { InvalidTimeZoneError } from '../errors/recurring-errors.js';
import { showValue } from '../errors/wording.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, type InputRefusal, isPlainObject, readInput } from '../support/input/reader.js';
import { zoneName } from '../support/input/zone-name.js';
import { readBackoff } from '../jobs/backoff.js';
import { JOB_LIMITS } from '../jobs/job-rules.js';
import { readRetry } from '../jobs/retry-option.js';
import { type Redact, redactSecrets } from '../support/logging/redact-secrets.js';
import type { Store } from '../store/store.js';
import { readDatabase } from '../stores/postgres/database-choice.js';
import { PostgresStore } from '../stores/postgres/lazy-store.js';
import { DEFAULTS } from '../settings/defaults.js';
import { defaultBufferSize, readLanes } from '../settings/lanes.js';
import type { RatchetOptionsInput } from './options.js';
import { PORT_TOKENS } from './ports.js';
import type { EnhancerSettings, WorkerSettings } from '../settings/worker-settings.js';

/** The options with every default filled in: milliseconds, nothing undefined that has a default. */
export interface ResolvedOptions {
  readonly engine: WorkerSettings;
  /** Undefined: the app has only a `jobStore` of its own. */
  readonly store: Store | undefined;
  /** Undefined: the node makes up its own. */
  readonly nodeId: string | undefined;
  readonly schema: string;
  readonly migrations: 'auto' | 'check' | 'off';
  readonly idempotencyExpiryMs: number;
  /** What buffered enqueues may keep in memory. */
  readonly intake: { readonly jobs: number; readonly bytes: number };
  readonly pool: { readonly exchange: number; readonly client: number };
  readonly startup: { readonly onDatabaseDown: 'wait' | 'fail'; readonly timeoutMs: number };
  /** Which of the app's own stand before handlers. */
  readonly enhancers: EnhancerSettings;
  readonly redact: Redact;
  /** Of schedules that do not say one. */
  readonly recurringTimeZone: string;
  /** `@Cron` methods are recurring schedules. */
  readonly adoptCron: boolean;
  readonly transaction: (() => unknown) | undefined;
  readonly handlerTransactions: HandlerTransactionSource | undefined;
}

/** Given beside the options because the providers must be known before a factory of options has run. */
const EXTRAS = new Set(['isGlobal', 'imports', 'extraProviders', ...Object.keys(PORT_TOKENS)]);

/**
 * Checks the options and fills in the defaults: the one place where that happens, for `forRoot` and `forRootAsync` alike.
 *
 * @param hasJobStore - the app names a `jobStore`, so it needs no database.
 * @throws InvalidOptionError with everything that is wrong.
 */
export function resolveOptions(raw: RatchetOptionsInput, hasJobStore = false): ResolvedOptions {
  requireOptions(raw);
  return readingOptions(() =>
    OptionSection.collect(raw, (reader) => {
      const resolved = read(reader, hasJobStore);
      reader.refuseUnasked((key) =>
        EXTRAS.has(key)
          ? 'a factory of options comes too late for it; give it beside useFactory, useClass or useExisting'
          : undefined,
      );
      return resolved;
    }),
  );
}

/** @throws InvalidOptionError when there are none. What was given instead is not shown: it may be a URL with a password. */
export function requireOptions(raw: unknown): asserts raw is Record<string, unknown> {
  if (isPlainObject(raw)) return;
  throw new InvalidOptionError([{ option: 'options', problem: 'there are none; give at least a database' }]);
}

/** @throws InvalidOptionError when nothing makes the options. */
export function requireFactory(given: unknown): void {
  const { useFactory, useClass, useExisting, handlerTransactions } = isPlainObject(given) ? given : {};
  if (handlerTransactions !== undefined) {
    const problem =
      'has no effect beside useFactory, useClass or useExisting; return it with the options that they make';
    throw new InvalidOptionError([{ option: 'handlerTransactions', problem }]);
  }
  if (typeof useFactory === 'function' || typeof useClass === 'function' || (useExisting ?? null) !== null)
    return;
  const problem = 'nothing makes them; give forRootAsync one of useFactory, useClass, useExisting';
  throw new InvalidOptionError([{ option: 'options', problem }]);
}

/** @throws InvalidOptionError when a getter or a proxy throws. */
export function readingOptions<T>(read: () => T): T {
  const refusal: InputRefusal = (option, _, allowed, thrown) =>
    new InvalidOptionError([{ option, problem: `allowed: ${allowed}` }], thrown);
  return readInput(undefined, 'options', refusal, read);
}

const readRedact = accept.when(
  (value): value is Redact => typeof value === 'function',
  'a function that returns what people may see of a value',
);
const readTransaction = accept.when(
  (value): value is () => unknown => typeof value === 'function',
  'a function that returns the transaction under way',
);

function read(reader: OptionSection, hasJobStore: boolean): ResolvedOptions {
  const worker = reader.get('worker', accept.flagOr(['drain'], "true, 'drain' or false")) ?? DEFAULTS.worker;
  const recurring = reader.section('recurring', (section) => ({
    convergenceMs: section.duration('convergence', DEFAULTS.recurring.convergence, 0, '30d'),
    timeZone: readTimeZone(section),
  }));
  return {
    engine: { ...readEngine(reader, worker), recurring: { convergenceMs: recurring.convergenceMs } },
    store: readStore(reader, hasJobStore),
    nodeId: reader.text(
      'nodeId',
      (value) => value.length <= 64 && /\S/u.test(value) && /^[^\p{Cc}\p{Cs}]+$/u.test(value),
      'a text of 1 to 64 characters without control characters',
    ),
    schema:
      reader.text(
        'schema',
        (value) => /^[a-z_][a-z0-9_]{0,47}$/.test(value) && !/^(pg_.*|information_schema)$/.test(value),
        'a PostgreSQL schema name of at most 48 of a-z, 0-9 and _, that does not begin with a digit or pg_',
      ) ?? DEFAULTS.schema,
    migrations: reader.oneOf('migrations', ['auto', 'check', 'off'], DEFAULTS.migrations),
    idempotencyExpiryMs: reader.duration('idempotencyExpiry', DEFAULTS.idempotencyExpiry, '1s'),
    intake: reader.section('intake', readIntake),
    pool: reader.section('pool', (pool) => readPool(pool, worker !== false)),
    startup: reader.section('startup', readStartup),
    enhancers: reader.section('enhancers', readEnhancers),
    redact: reader.get('redact', readRedact) ?? redactSecrets,
    recurringTimeZone: recurring.timeZone,
    adoptCron: reader.flag('adoptCron', DEFAULTS.adoptCron),
    transaction: reader.get('transaction', readTransaction),
    handlerTransactions: readHandlerTransactions(reader),
  };
}

/** Reads `store`, or one of the three options that are short for the PostgreSQL store. */
function readStore(reader: OptionSection, hasJobStore: boolean): Store | undefined {
  const shorthands = ['dataSource', 'connection', 'database'].filter((key) => reader.has(key));
  if (!reader.has('store')) {
    // Transactions of `handlerTransactions` need a second connection to their database.
    const needsDatabase = reader.has('handlerTransactions') || reader.keys().includes('connection');
    if (hasJobStore && shorthands.length === 0 && !needsDatabase) return undefined;
    return new PostgresStore(readDatabase(reader));
  }
  if (shorthands.length > 0)
    reader.refuse('store', `cannot be combined with ${shorthands.join(' or ')}. Remove one of them.`);
  const store = reader.peek('store');
  // The value is not shown, because it may be a URL with a password.
  if (!isStore(store))
    reader.refuse('store', `must be a Store, such as memoryStore(), but ${storeSlip(store)}`);
  return store as Store;
}

/** A database client has a `connect` method too. */
function isStore(value: unknown): boolean {
  return hasMethods(value, 'connect') && !['query', 'db'].some((name) => hasMethods(value, name));
}

function storeSlip(value: unknown): string {
  if (typeof value === 'function') return 'it is a function. Call it, and pass its result.';
  if (hasMethods(value, 'then')) return 'it is a promise. Await it in the factory of forRootAsync.';
  if (typeof value === 'string') return 'it is a string. Pass a URL as the option connection.';
  if (hasMethods(value, 'exchange')) return 'it is a JobStore. Pass it as the option jobStore.';
  return 'it is not. See docs/writing-a-store.md.';
}

function readEngine(
  reader: OptionSection,
  worker: WorkerSettings['worker'],
): Omit<WorkerSettings, 'recurring'> {
  const maxCrashRedeliveries = reader.whole('maxCrashRedeliveries', DEFAULTS.maxCrashRedeliveries, 0, 1_000);
  const concurrency = reader.whole('concurrency', DEFAULTS.concurrency, 1, 10_000);
  return {
    worker,
    concurrency,
    ...readLanes(reader, concurrency, defaultBufferSize(maxCrashRedeliveries)),
    maxRetries: reader.whole('maxRetries', DEFAULTS.maxRetries, 0, JOB_LIMITS.maxRetries),
    backoff: reader.get('backoff', readBackoff) ?? DEFAULTS.backoff,
    ...reader.get('retry', readRetry),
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
    limits: reader.section('limits', readLimits),
    retention: reader.section('retention', readRetention),
  };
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
      poll.refuse(longer, `${ms} ms are less than poll.${shorter} (${shorterMs} ms); allowed: at least that`);
  }
  return read;
}

function readHeartbeat(heartbeat: OptionSection): WorkerSettings['heartbeat'] {
  return {
    baseMs: heartbeat.duration('interval', DEFAULTS.heartbeat.interval, '100ms', '10m'),
    ...(heartbeat.has('interval') && { baseIsGiven: true }),
    graceMs: heartbeat.duration('grace', DEFAULTS.heartbeat.grace, '1s', '1h'),
    stallMs: heartbeat.duration('stallLimit', DEFAULTS.heartbeat.stallLimit, '1s', '1d'),
  };
}

/** `0` is off; a boost of some milliseconds would only be a slow way to say "oldest first". */
function readBoost(reader: OptionSection): number {
  const ms = reader.duration('priorityBoost', DEFAULTS.priorityBoost);
  if (ms > 0 && ms < 1_000) reader.wrong('priorityBoost', '0 (off), or at least 1s');
  return ms;
}

function readLimits(limits: OptionSection): WorkerSettings['limits'] {
  return {
    payloadBytes: limits.whole('payloadBytes', DEFAULTS.limits.payloadBytes, 100, 100_000_000),
    // One exchange carries at most 1 MB of results.
    resultBytes: limits.whole('resultBytes', DEFAULTS.limits.resultBytes, 100, 1_000_000),
    stepBytes: limits.whole('stepBytes', undefined, 100, Number.MAX_SAFE_INTEGER),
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

function readPool(pool: OptionSection, worker: boolean): ResolvedOptions['pool'] {
  return {
    exchange: pool.whole('exchange', DEFAULTS.pool.exchange, 1, 50),
    client: pool.whole('client', worker ? DEFAULTS.pool.client : DEFAULTS.pool.clientWithoutWorker, 1, 200),
  };
}

function readStartup(startup: OptionSection): ResolvedOptions['startup'] {
  return {
    onDatabaseDown: startup.oneOf('onDatabaseDown', ['wait', 'fail'], DEFAULTS.startup.onDatabaseDown),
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
    const problem = error instanceof InvalidTimeZoneError ? error.problem : describeError(error).message;
    recurring.refuse('timeZone', `${showValue(zone)} ${problem}`);
    return DEFAULTS.recurring.timeZone;
  }
}

function readHandlerTransactions(reader: OptionSection): HandlerTransactionSource | undefined {
  const source = reader.peek('handlerTransactions');
  if (source === undefined || (hasMethods(source, 'run') && Number.isInteger(at(source, 'poolSize'))))
    return source as HandlerTransactionSource | undefined;
  // Not shown: a client holds its password.
  reader.refuse(
    'handlerTransactions',
    'is not wrapped; give the client to fromPrisma, fromDrizzle, fromKysely, fromKnex, fromMikroOrm or fromPg of nestjs-ratchet',
  );
  return undefined;
}
