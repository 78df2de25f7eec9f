/**
 * Declares the options of `RatchetModule` as users write them. Editors show these comments on hover. resolve-options.ts
 * validates the options, and the defaults here must match settings/defaults.ts.
 */
import type { Observable } from 'rxjs';
import type { PostgresStoreOptions } from '../stores/postgres/options.js';
import type { DefaultAmbient } from '../jobs/transaction-types.js';
import type { HandlerTransactionSource } from '../stores/postgres/clients/client.js';
import type { Duration } from '../support/input/values.js';
import type { WithStrings } from '../support/input/with-strings.js';
import type { Backoff } from '../jobs/backoff.js';
import type { EncryptionOptions } from '../encryption/encryption-options.js';
import type { JobContextHooks, JobContextOptions, JobErrorHook } from '../jobs/job-hooks.js';
import type { WithRetry } from '../jobs/retry-option.js';
import type { JobPriority } from '../jobs/priority.js';
import type { ScheduleOverride } from '../schedules/schedule-overrides.js';
import type { JobOverride, ConfiguredLimit } from '../settings/job-overrides.js';
import type { ArchiveJobs } from './archive-option.js';
import type { Store } from '../store/store.js';
import type { Redact } from '../support/logging/redact-secrets.js';

/** The settings of one lane on this node. A lane is a separate queue. */
export interface LaneOptions {
  /**
   * The maximum number of jobs of this lane that run at once on this node, from 1 to the module's `concurrency`.
   *
   * @defaultValue the module's `concurrency`, which is `10` by default
   */
  concurrency?: number | undefined;
  /**
   * The number of this node's slots that are reserved for this lane, from 0 to the lane's `concurrency`. Other lanes
   * cannot use these slots, even while this lane is idle.
   *
   * @defaultValue `0`
   */
  reserved?: number | undefined;
  /**
   * The number of buckets for this lane on this node. A bucket claims and holds jobs, and busy buckets share the slots
   * equally. One bucket is enough for most apps.
   *
   * - A number from 1 to 50 creates that many buckets, each for jobs of all priorities.
   * - An object such as `{ critical: 2, lowest: 0 }` sets 0 to 50 buckets for each priority. A priority that you leave
   *   out gets one bucket. With 0, this node does not serve that priority.
   *
   * @defaultValue `1`
   */
  buckets?: number | { readonly [P in JobPriority]?: number | undefined } | undefined;
  /**
   * The maximum number of jobs that a bucket claims in advance, before slots are free for them, from 0 to 10 000. The
   * actual number depends on how fast the handlers are. `0` turns claiming in advance off.
   *
   * @defaultValue `2_000`, or `0` with `maxCrashRedeliveries: 0`
   */
  bufferSize?: number | undefined;
}

/**
 * The options that choose where jobs are stored. Set exactly one of `dataSource`, `connection`, `database` and `store`.
 * The first three are shorthands for the PostgreSQL store.
 */
export type RatchetDatabase =
  | (PostgresStoreOptions & { store?: Store | undefined })
  | {
      /**
       * The store that keeps the jobs, such as `memoryStore()` from `nestjs-ratchet/memory` or `postgresStore()` from
       * `nestjs-ratchet/postgres`.
       */
      store: Store;
      dataSource?: undefined;
      connection?: undefined;
      database?: undefined;
    };

/** All options of `RatchetModule`, except those that choose the database or replace a part of Ratchet. */
export interface RatchetSettings<Ambient = DefaultAmbient> extends WithRetry {
  /**
   * Chooses safer default values for some other options. An option that you set yourself always wins. The values are
   * listed under "Safer defaults" in docs/configuration.md.
   *
   * @defaultValue none, so the defaults are those of version 0.2
   */
  defaults?: '0.3' | undefined;
  /**
   * The role of this process. Every process can enqueue jobs.
   *
   * - `true`: The process also runs jobs and schedules.
   * - `'drain'`: The process runs no jobs, but recovers the jobs of stopped nodes and maintains the tables.
   * - `false`: The process only enqueues, queries and manages jobs. No worker connections are opened.
   *
   * @defaultValue `true`
   */
  worker?: boolean | 'drain' | undefined;
  /**
   * The id of this node, with up to 64 characters. Two processes that run at the same time must not share an id. With a
   * stable id, such as a pod name, a restarted process recovers its interrupted jobs immediately.
   *
   * @defaultValue `<hostname>-<pid>-<8 hex digits>`
   */
  nodeId?: string | undefined;
  /**
   * The PostgreSQL schema for Ratchet's tables. The name can have up to 48 characters from `a-z`, `0-9` and `_`.
   *
   * @defaultValue `'ratchet'`
   */
  schema?: string | undefined;
  /**
   * How Ratchet treats its database schema at boot.
   *
   * - `'auto'`: Applies pending migrations.
   * - `'check'`: Only verifies that the schema is up to date.
   * - `'off'`: Neither migrates nor verifies the schema.
   *
   * @defaultValue `'auto'`
   */
  migrations?: 'auto' | 'check' | 'off' | undefined;

  /**
   * The number of jobs that can run at once on this node, from 1 to 10 000. All lanes share these slots. To limit a job
   * across the whole cluster, use the `concurrency` option of `defineJob`.
   *
   * @defaultValue `10`
   */
  concurrency?: number | undefined;
  /**
   * The number of buckets for the default lane. This is a shorthand for `lanes.default.buckets`, so do not set both.
   *
   * @defaultValue `1`
   */
  buckets?: LaneOptions['buckets'];
  /**
   * The settings of each lane on this node, by lane name. A lane is a separate queue. The node serves the lanes listed
   * here, the default lane and the lanes of its handlers, unless you set `serveLanes`.
   */
  lanes?: Record<string, LaneOptions> | undefined;
  /**
   * Restricts this node to the listed lanes, even if its handlers or the option `lanes` name others. To serve the
   * default lane, include `'default'`. The node does not claim jobs of other lanes, even if no other node serves them.
   *
   * @defaultValue the default lane, the lanes in `lanes`, and the lanes of this node's handlers
   */
  serveLanes?: readonly string[] | undefined;
  /**
   * How many times a failed job is retried after its first attempt. A job definition can override this.
   *
   * @defaultValue `3`, or `12` with `defaults: '0.3'`
   */
  maxRetries?: number | undefined;
  /**
   * How long a failed job waits before each retry. A job definition can override this.
   *
   * @defaultValue exponential from `'1s'` up to `'1h'`, with a jitter of `0.2`
   */
  backoff?: Backoff | undefined;
  /**
   * The time limit for one execution of a job. A job definition, a schedule or an `enqueue` call can override this.
   *
   * @defaultValue none
   */
  timeout?: Duration | undefined;
  /**
   * Replaces settings from your code, by name. Each value may be a string from the environment, and `undefined` keeps
   * the value from your code. Give every process of the app the same overrides. See "Overrides" in docs/configuration.md.
   *
   * @example
   * overrides: { jobs: { 'mail.send': { timeout: process.env.MAIL_TIMEOUT } } }
   */
  overrides?:
    | {
        /** The settings of jobs, by the job name that the dashboard shows. */
        jobs?: Record<string, JobOverride | undefined> | undefined;
        /** The numbers of shared limits, by the name that `defineLimit` got. */
        limits?: Record<string, ConfiguredLimit | undefined> | undefined;
        /** The settings of `@Recurring` schedules, by schedule id. */
        schedules?: Record<string, ScheduleOverride | undefined> | undefined;
      }
    | undefined;
  /**
   * An overdue job rises by one priority level after each period of this length, so that low priorities do not starve.
   * The value must be at least `'1s'`. `0` turns the boost off.
   *
   * @defaultValue `'15m'`
   */
  priorityBoost?: Duration | undefined;
  /**
   * How often each lane polls the database for jobs, in case a wakeup was lost. The intervals must be between `'20ms'`
   * and `'1h'`, and satisfy `burst` <= `min` <= `max` <= `deepIdle`.
   */
  poll?:
    | {
        /**
         * The poll interval while the lane has work, and for a short time after work or a wakeup.
         *
         * @defaultValue `'500ms'`
         */
        burst?: Duration | undefined;
        /**
         * The first poll interval once the lane is idle. The interval then grows with the idle time, up to `max`.
         *
         * @defaultValue `'2s'`
         */
        min?: Duration | undefined;
        /**
         * The longest poll interval while the lane is idle, until it has been idle for `deepIdleAfter`.
         *
         * @defaultValue `'10s'`
         */
        max?: Duration | undefined;
        /**
         * The longest poll interval after the lane has been idle for `deepIdleAfter`. This interval applies only while
         * the coordinator, which delivers wakeups between nodes, is connected.
         *
         * @defaultValue `'60s'`
         */
        deepIdle?: Duration | undefined;
        /**
         * How long a lane must be idle before the interval `deepIdle` applies, from `'1s'` to `'1d'`.
         *
         * @defaultValue `'5m'`
         */
        deepIdleAfter?: Duration | undefined;
      }
    | undefined;
  /** How this node proves that it is alive, and when other nodes consider it dead. */
  heartbeat?:
    | {
        /**
         * The base time between two heartbeats. Ratchet adjusts the interval to the size and backlog of the cluster.
         * The interval is never longer than a third of `grace`. It is at least 5 seconds, unless `grace` is below 15
         * seconds.
         *
         * @defaultValue `'10s'`
         */
        interval?: Duration | undefined;
        /**
         * A node that sends no heartbeat for this long is considered dead, and other nodes recover its jobs. The range
         * is `'1s'` to `'1h'`. If two nodes have different values, the longer one applies between them.
         *
         * @defaultValue `'30s'`
         */
        grace?: Duration | undefined;
        /**
         * If a handler blocks the event loop for longer than this, its node is considered dead. The range is `'1s'` to
         * `'1d'`.
         *
         * @defaultValue `'5m'`
         */
        stallLimit?: Duration | undefined;
      }
    | undefined;
  /**
   * How long due jobs wait if no live node serves their lane or their priority. After this time, a node that has their
   * handlers runs them in a fallback bucket, and logs a warning that says what the configuration lacks.
   *
   * @defaultValue `'150s'`
   */
  fallbackAfter?: Duration | undefined;
  /**
   * How many times a job runs again after its node has crashed. After that, the job moves to the dead letter.
   *
   * A job that was claimed in advance (see the lane option `bufferSize`) may run once more than this option allows. So
   * `0` also turns off claiming in advance, unless a lane sets `bufferSize`.
   *
   * @defaultValue `3`
   */
  maxCrashRedeliveries?: number | undefined;
  /**
   * How long a drain, for example at shutdown, waits for running jobs to finish. Jobs that are still running after this
   * time are released and will run again.
   *
   * @defaultValue `'25s'`
   */
  drainTimeout?: Duration | undefined;
  /**
   * Whether the drain ends before any shutdown hook of your app runs. Handlers can then use clients that your app closes
   * in `onModuleDestroy`.
   *
   * @defaultValue `false`, or `true` with `defaults: '0.3'` or `handlerTransactions`
   */
  drainFirst?: boolean | undefined;
  /** Sets the conditions under which `RatchetHealthIndicator.isReady` reports this process as ready. */
  readiness?:
    | {
        /**
         * Whether a node that has started stops being ready while its heartbeats fail. With `false`, the node stays
         * ready during an outage of the database, and reports `degraded`.
         *
         * @defaultValue `true`, or `false` with `defaults: '0.3'`
         */
        requireDatabase?: boolean | undefined;
        /**
         * Whether the process is not ready while `encryption.keys` cannot unwrap the current data key. A failing KMS
         * never affects readiness.
         *
         * @defaultValue `false`, or `true` with `defaults: '0.3'`
         */
        requireKey?: boolean | undefined;
      }
    | undefined;
  /**
   * How long a handler that keeps running after a timeout or cancel still counts against the `concurrency` of its
   * limits. With `0`, the next job can start immediately.
   *
   * @defaultValue `'60s'`
   */
  permitGrace?: Duration | undefined;
  /**
   * Whether Ratchet handles SIGTERM and SIGINT if the process has no other listener for them. Ratchet then drains the
   * node, and sends the signal again to end the process.
   *
   * @defaultValue `true`
   */
  shutdownSignals?: boolean | undefined;
  /**
   * How long an idempotency key is remembered. A key can override this with its own `expiresIn`.
   *
   * @defaultValue `'24h'`
   */
  idempotencyExpiry?: Duration | undefined;
  /**
   * Whether an enqueue throws if a job with another name holds its idempotency key. With `false`, the enqueue returns
   * that other job, and logs a warning once.
   *
   * @defaultValue `false`, or `true` with `defaults: '0.3'`
   */
  strictIdempotencyKeys?: boolean | undefined;
  /** Sets which calls join an open transaction that was not passed to them. A call opts out with `transaction: false`. */
  joinTransactions?:
    | {
        /**
         * Whether `scheduler.enqueue` and signals join the transaction of the handler or step that calls them.
         *
         * @defaultValue `false`, or `true` with `defaults: '0.3'`
         */
        handlers?: boolean | undefined;
        /**
         * Whether changes to schedules, `limits.set`, `limits.clear` and `cancel` join a transaction as an enqueue does.
         *
         * @defaultValue `false`, or `true` with `defaults: '0.3'`
         */
        actions?: boolean | undefined;
      }
    | undefined;
  /** Stores new jobs in a second place while the database is away. See docs/spool.md. */
  spool?:
    | {
        /**
         * Stores an entry durably, and resolves or completes afterwards. A `fetch` response with an error status counts
         * as a failure. Pass the entry to `JobScheduler.restore` later.
         */
        put?: ((entry: string, id: string) => PromiseLike<unknown> | Observable<unknown>) | undefined;
        /** The name of another instance that keeps the entries, and moves them back. Set either this or `put`. */
        instance?: string | undefined;
        /**
         * How long an enqueue waits for a silent database before it uses the spool.
         *
         * @defaultValue `'1s'`
         */
        after?: Duration | undefined;
        /**
         * How long `put` may take.
         *
         * @defaultValue `'5s'`
         */
        timeout?: Duration | undefined;
      }
    | undefined;
  /** Limits for the in-memory buffer of jobs that were enqueued with `durability: 'buffered'` and are not saved yet. */
  intake?:
    | {
        /**
         * The maximum number of jobs in the buffer. When the buffer is full, `enqueue` waits for space. The same number
         * of jobs may wait, and further calls are rejected.
         *
         * @defaultValue `10_000`
         */
        bufferedJobs?: number | undefined;
        /**
         * The maximum size of the payloads and metadata in the buffer, in bytes. When the buffer is full, `enqueue`
         * waits for space. If the jobs that wait for space also reach this size, further calls are rejected.
         *
         * @defaultValue `16_000_000`
         */
        bufferedBytes?: number | undefined;
      }
    | undefined;
  /**
   * Stores the lines of `ctx.logger` with each job. A job definition can override this.
   *
   * @defaultValue `false`
   */
  keepLogs?: boolean | undefined;
  /**
   * Size limits for the data that is stored with a job. To limit how many jobs run or start, use the `limits` option of
   * `defineJob` instead.
   */
  limits?:
    | {
        /**
         * The maximum size of a payload, in bytes of JSON. `enqueue` rejects a larger payload.
         *
         * @defaultValue `1_000_000`
         */
        payloadBytes?: number | undefined;
        /**
         * The maximum size of a result, in bytes of JSON. A larger result is replaced by a note of its size, and the
         * job still succeeds.
         *
         * @defaultValue `256_000`
         */
        resultBytes?: number | undefined;
        /**
         * The maximum total size of the data that is stored for the steps of one job, in bytes. A job that has reached
         * this size fails instead of starting another step.
         *
         * @defaultValue no limit
         */
        stepBytes?: number | undefined;
        /**
         * The maximum size of a stored error text, in bytes. A longer text is truncated.
         *
         * @defaultValue `16_000`
         */
        errorBytes?: number | undefined;
        /**
         * The maximum number of log lines that `keepLogs` stores for one job. The newest lines are kept.
         *
         * @defaultValue `1_000`
         */
        logLines?: number | undefined;
        /**
         * The maximum total size of the log messages that `keepLogs` stores for one job, in bytes. The newest lines are
         * kept.
         *
         * @defaultValue `256_000`
         */
        logBytes?: number | undefined;
      }
    | undefined;
  /** How long finished jobs and executions stay in the database. Each period must be at least `'1h'`. */
  retention?:
    | {
        /**
         * How long succeeded and canceled jobs are kept.
         *
         * @defaultValue `'7d'`
         */
        history?: Duration | undefined;
        /**
         * The maximum size of the history tables and their indexes, in bytes. Above this size, the oldest days are
         * dropped early. Today's jobs are never dropped. Payloads above 1 kB are stored in a separate table and do not
         * count.
         *
         * @defaultValue `20_000_000_000`
         */
        historyBytes?: number | undefined;
        /**
         * How long the records of executions that did not end their job are kept, such as attempts that were retried.
         *
         * @defaultValue `'30d'`
         */
        executions?: Duration | undefined;
        /**
         * How long permanently failed jobs are kept in the dead letter.
         *
         * @defaultValue `'30d'`
         */
        deadLetter?: Duration | undefined;
        /**
         * Gets pages of ended jobs, with their payloads, before retention deletes them. One worker at a time calls the
         * function, and each job arrives at least once. While the function fails, no node deletes those jobs.
         *
         * Archiving stays on if you remove the option. To turn it off, run `npx nestjs-ratchet stop-archiving`.
         */
        archive?: ArchiveJobs | undefined;
        /**
         * How long one call of `archive` may take before it counts as failed, from 100 ms to 1 hour.
         *
         * @defaultValue `'5m'`
         */
        archiveTimeout?: Duration | undefined;
        /**
         * Whether retention keeps expired data that is still needed: a failed workflow that owes compensations, a failed
         * job that blocks its ordered key, and results and signals that an unfinished job can still read.
         *
         * @defaultValue `false`, or `true` with `defaults: '0.3'`
         */
        keepNeeded?: boolean | undefined;
      }
    | undefined;
  /** The sizes of Ratchet's database connection pools. */
  pool?:
    | {
        /**
         * The maximum number of extra connections that a busy node opens to record the outcomes of jobs, from 1 to 50.
         * These are in addition to the four connections that a node always holds.
         *
         * @defaultValue `1`
         */
        exchange?: number | undefined;
        /**
         * The size of the pool for enqueues and queries, from 1 to 200. This option applies with `connection` or
         * `database`, but not with `dataSource`.
         *
         * @defaultValue `4`, or `2` with `worker: false`
         */
        client?: number | undefined;
      }
    | undefined;
  /** Controls how the boot handles an unreachable database. */
  startup?:
    | {
        /**
         * `'wait'` keeps trying to connect until `timeout` has passed. `'fail'` fails the boot immediately.
         * `'continue'` starts the app without the database, and keeps trying in the background. Until the database is
         * migrated and checked, no jobs run and calls fail as in any outage.
         *
         * @defaultValue `'wait'`, or `'continue'` for a named instance with the option `connection`
         */
        onDatabaseDown?: 'wait' | 'fail' | 'continue' | undefined;
        /**
         * How long the boot waits for the database with `onDatabaseDown: 'wait'`. With `'continue'`, this is how
         * long the boot waits for the migrations of a database that replies.
         *
         * @defaultValue `'60s'`
         */
        timeout?: Duration | undefined;
      }
    | undefined;
  /**
   * Applies your app's global, class and method guards and interceptors to `@Job`, `@OnJobFailure` and `@Recurring`
   * methods. Inside a guard or interceptor, `context.getType()` returns `'ratchet'`.
   *
   * Both are off by default, because a guard or interceptor that expects an HTTP request would fail every job. Pipes
   * and exception filters never apply.
   */
  enhancers?:
    | {
        /**
         * Whether your app's interceptors apply to handlers.
         *
         * @defaultValue `false`
         */
        interceptors?: boolean | undefined;
        /**
         * Whether your app's guards apply to handlers. If a guard returns `false`, the execution fails.
         *
         * @defaultValue `false`
         */
        guards?: boolean | undefined;
      }
    | undefined;
  /**
   * A function that hides secrets in the payloads, results, progress, metadata, errors and logs that the dashboard and
   * the command line show. The function does not change the stored data, or the jobs that `find` and `get` return.
   *
   * @defaultValue `redactSecrets`
   */
  redact?: Redact | undefined;
  /** Settings for recurring schedules. */
  recurring?:
    | {
        /**
         * The IANA time zone, such as `'Europe/Lisbon'`, for schedules that do not set their own.
         *
         * @defaultValue `'UTC'`
         */
        timeZone?: string | undefined;
        /**
         * Ratchet removes a schedule once its `@Recurring` decorator has been missing from the code of all live nodes
         * for this long. Choose a time that is longer than a rolling deploy, in which old and new nodes run side by
         * side. The maximum is 30 days.
         *
         * @defaultValue `'5m'`
         */
        convergence?: Duration | undefined;
        /**
         * Whether the module's `maxRetries` applies to scheduled jobs that have no `maxRetries` of their own. With
         * `overlap: 'skip'`, these retries end before the next occurrence, except for triggered and catch-up runs.
         *
         * @defaultValue `false`, or `true` with `defaults: '0.3'`
         */
        retries?: boolean | undefined;
      }
    | undefined;
  /**
   * Turns all `@Cron` methods of `@nestjs/schedule` into cluster-wide recurring schedules, without changes to those
   * methods. Each occurrence then runs once, on one node.
   *
   * If your app imports `ScheduleModule`, it must use `ScheduleModule.forRoot({ cronJobs: false })`. `@Interval`,
   * `@Timeout` and anything that you add to the `SchedulerRegistry` still run on every node.
   *
   * @defaultValue `false`
   */
  adoptCron?: boolean | undefined;
  /**
   * A function that returns the current transaction, for apps that use `@Transactional`. An `enqueue` call without its
   * own `transaction` option joins that transaction. If the function returns `undefined`, or a client that is not in a
   * transaction, the job is enqueued without one. A call leaves the transaction with `transaction: false`.
   */
  transaction?: (() => Ambient | undefined) | undefined;
  /**
   * The database client that opens the transactions of transactional handlers: `fromPrisma(prisma)`, `fromDrizzle(db)`,
   * `fromKysely(db)`, `fromKnex(knex)`, `fromMikroOrm(orm)`, `fromSequelize(sequelize)` or `fromPg(pool)`. Without this
   * option, those handlers use the transactions of `dataSource`.
   */
  handlerTransactions?: HandlerTransactionSource | undefined;
  /**
   * Carries values such as the tenant and the request id from the code that enqueues a job to the job's handler. The
   * values also reach child jobs, compensations and failure handlers.
   *
   * @example
   * context: {
   *   capture: () => tenants.getStore(),
   *   run: (tenant, ctx, next) => tenants.run(tenant, next),
   * }
   */
  context?: JobContextHooks | JobContextOptions | undefined;
  /**
   * Encrypts payloads, metadata, context, results, progress, errors, kept logs, steps and signals in the database. Every
   * process of the app needs this option. Read docs/security.md before you turn it on.
   *
   * @example
   * encryption: { keys: { '2026-12': process.env.RATCHET_KEY }, current: '2026-12' }
   */
  encryption?: EncryptionOptions | undefined;
  /**
   * Called with the original error of each failed attempt of a job, a step or a compensation, for example to report the
   * error to Sentry. The hook runs in the job's async context, and cannot change the outcome of the job.
   */
  onError?: JobErrorHook | undefined;
}

/**
 * The options that `RatchetModule.forRoot` takes, and that the factory of `forRootAsync` returns. Invalid options fail
 * the boot with `INVALID_OPTION`. The error lists every invalid option, its value, and the allowed values.
 */
export type RatchetOptions<Ambient = DefaultAmbient> = RatchetSettings<Ambient> & RatchetDatabase;

/**
 * {@link RatchetOptions} as they may come from environment variables. Each number, boolean and duration may also be a
 * string, such as `'20'`, `'false'` or `'5 min'`. An empty or invalid string fails the boot with `INVALID_OPTION`.
 */
export type RatchetOptionsInput<Ambient = DefaultAmbient> = WithStrings<
  RatchetOptions<Ambient>,
  'store' | 'dataSource' | 'extra' | 'handlerTransactions' | 'context' | 'encryption'
>;

/**
 * The interface for the class that you pass to `forRootAsync` as `useClass` or `useExisting`. If your class returns
 * strings in place of numbers, omit this interface and declare `RatchetOptionsInput` as the return type.
 */
export interface RatchetOptionsFactory<Ambient = DefaultAmbient> {
  /** Returns the options of `RatchetModule`. */
  createRatchetOptions(): RatchetOptions<Ambient> | Promise<RatchetOptions<Ambient>>;
}
