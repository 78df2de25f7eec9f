/**
 * The only place that defines the defaults of the module's options. `resolveOptions` fills in missing options from
 * here. A test checks the doc comments of the options against these values.
 */
import { DEFAULT_BACKOFF } from '../jobs/backoff.js';

/** The default values of the options of `RatchetModule`. The object is frozen. */
export const DEFAULTS = Object.freeze({
  worker: true,
  schema: 'ratchet',
  migrations: 'auto',
  concurrency: 10,
  lane: Object.freeze({ reserved: 0, buckets: 1, bufferSize: 2_000 }),
  maxRetries: 3,
  backoff: DEFAULT_BACKOFF,
  priorityBoost: '15m',
  poll: Object.freeze({
    burst: '500ms',
    min: '2s',
    max: '10s',
    deepIdle: '60s',
    deepIdleAfter: '5m',
  }),
  heartbeat: Object.freeze({ interval: '10s', grace: '30s', stallLimit: '5m' }),
  fallbackAfter: '150s',
  maxCrashRedeliveries: 3,
  drainTimeout: '25s',
  drainFirst: false,
  readiness: Object.freeze({ requireDatabase: true, requireKey: false }),
  permitGrace: '60s',
  limitHungHandlers: false,
  shutdownSignals: true,
  idempotencyExpiry: '24h',
  strictIdempotencyKeys: false,
  cancelSuperseded: false,
  holdChangedSteps: false,
  joinTransactions: Object.freeze({ handlers: false, actions: false }),
  intake: Object.freeze({ bufferedJobs: 10_000, bufferedBytes: 16_000_000 }),
  spool: Object.freeze({ after: '1s', timeout: '5s' }),
  keepLogs: false,
  limits: Object.freeze({
    payloadBytes: 1_000_000,
    resultBytes: 256_000,
    errorBytes: 16_000,
    logLines: 1_000,
    logBytes: 256_000,
  }),
  retention: Object.freeze({
    archiveTimeout: '5m',
    history: '7d',
    historyBytes: 20_000_000_000,
    executions: '30d',
    deadLetter: '30d',
    keepNeeded: false,
  }),
  pool: Object.freeze({ exchange: 1, client: 4, clientWithoutWorker: 2 }),
  enhancers: Object.freeze({ interceptors: false, guards: false }),
  adoptCron: false,
  recurring: Object.freeze({ timeZone: 'UTC', convergence: '5m', retries: false }),
  startup: Object.freeze({ onDatabaseDown: 'wait', timeout: '60s' }),
  embedded: Object.freeze({ dataDir: '.ratchet/postgres' }),
} as const);

const DEFAULTS_0_3 = {
  ...DEFAULTS,
  strictIdempotencyKeys: true,
  joinTransactions: { handlers: true, actions: true },
  maxRetries: 12,
  drainFirst: true,
  readiness: { requireDatabase: false, requireKey: true },
  recurring: { ...DEFAULTS.recurring, retries: true },
  retention: { ...DEFAULTS.retention, keepNeeded: true },
} as const;

/**
 * The tables that the option `defaults` chooses from. Only `resolveOptions` knows which table was chosen, and a released
 * table never changes. To add a row, read its option with the fallback `defaults.x` instead of `DEFAULTS.x`, and run
 * `npm run docs:tables`.
 */
export const VERSIONED_DEFAULTS = {
  '0.3': DEFAULTS_0_3,
  '0.4': { ...DEFAULTS_0_3, limitHungHandlers: true, cancelSuperseded: true, holdChangedSteps: true },
} as const;

export type DefaultsVersion = keyof typeof VERSIONED_DEFAULTS;
export type Defaults = typeof DEFAULTS | (typeof VERSIONED_DEFAULTS)[DefaultsVersion];
