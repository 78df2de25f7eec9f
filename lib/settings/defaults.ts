/**
 * The only place that defines the defaults of the module's options. `resolveOptions` fills in missing options from
 * here. A test checks the doc comments of the options against these values.
 */
import { DEFAULT_BACKOFF } from '../jobs/definition/backoff.js';

/** The default values of the options of `RatchetModule`. The object is frozen. */
export const DEFAULTS = Object.freeze({
  worker: true,
  schema: 'ratchet',
  migrations: 'auto',
  concurrency: 10,
  lane: Object.freeze({ reserved: 0, buckets: 1, bufferSize: 2_000 }),
  maxRetries: 12,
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
  readiness: Object.freeze({ requireDatabase: false }),
  permitGrace: '60s',
  shutdownSignals: true,
  idempotencyExpiry: '24h',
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
  }),
  pool: Object.freeze({ exchange: 1, client: 4, clientWithoutWorker: 2 }),
  enhancers: Object.freeze({ interceptors: false, guards: false }),
  adoptCron: false,
  recurring: Object.freeze({ timeZone: 'UTC', convergence: '30d' }),
  startup: Object.freeze({ onDatabaseDown: 'wait', timeout: '60s' }),
  embedded: Object.freeze({ dataDir: '.ratchet/postgres' }),
} as const);
