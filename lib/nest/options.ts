/**
 * Declares the options of `RatchetModule` as users write them. Editors show these comments on hover. resolve-options.ts
 * validates the options, and the defaults here must match settings/defaults.ts. A node's own options are in node-options.ts.
 * `npm run docs:tables` copies the first paragraph of each comment to docs/configuration.md.
 */
import type { Observable } from 'rxjs';
import type { DefaultAmbient } from '../jobs/definition/transaction-types.js';
import type { HandlerTransactionSource } from '../stores/postgres/clients/client.js';
import type { Duration } from '../support/input/values.js';
import type { RatchetWarningCode } from '../support/warnings/catalogue.js';
import type { Backoff } from '../jobs/definition/backoff.js';
import type { EncryptionOptions } from '../encryption/encryption-options.js';
import type { JobContextHooks, JobContextOptions, JobErrorHook } from '../jobs/definition/job-hooks.js';
import type { ScheduleOverride } from '../schedules/schedule-overrides.js';
import type { JobOverride, ConfiguredLimit } from '../settings/job-overrides.js';
import type { ArchiveJobs } from './archive-option.js';
import type { NodeSettings } from './node-options.js';
import type { Redact } from '../support/logging/redact-secrets.js';

/** All options of `RatchetModule`, except those that choose the database or replace a part of Ratchet. */
export interface RatchetSettings<Ambient = DefaultAmbient> extends NodeSettings {
  /**
   * The PostgreSQL schema for Ratchet's tables, or the prefix of its MongoDB collections: up to 48 characters from
   * `a-z0-9_`. Use one schema per app.
   *
   * @defaultValue `'ratchet'`
   */
  schema?: string | undefined;
  /**
   * `'auto'` applies pending migrations at boot. `'check'` only verifies that the schema is up to date, and `'off'`
   * does neither.
   *
   * On PostgreSQL, a migration gives up its wait for a lock after 200 ms, and tries again when the blocking transaction has
   * ended. The wait grows to 2 seconds if one slow transaction follows another, or if the process gets no second connection. An
   * upgrade commits after the migration of each release, and the server rolls back the unfinished part if the process dies or
   * freezes.
   *
   * @defaultValue `'auto'`
   */
  migrations?: 'auto' | 'check' | 'off' | undefined;

  /**
   * The number of retries after the first attempt (up to a million).
   *
   * A job definition can override this.
   *
   * @defaultValue `12`
   */
  maxRetries?: number | undefined;
  /**
   * How long a failed job waits before each retry. A job definition can override this.
   *
   * @defaultValue exponential from `'1s'` up to `'1h'`, with a jitter of `0.2`
   */
  backoff?: Backoff | undefined;
  /**
   * The maximum time for one execution of a job. In a handler with steps, it applies separately to each attempt of a step,
   * and to the code between two steps.
   *
   * A job definition, a schedule or an `enqueue` call can override this.
   *
   * @defaultValue none
   */
  timeout?: Duration | undefined;
  /**
   * Replaces settings from your code, by name. Each value may be a string from the environment, and `undefined` keeps
   * the value from your code. Give every process of the app the same overrides. See "Overrides" in docs/configuration.md.
   *
   * The boot log lists what is overridden, and each name that matches no handler so far. An override that contradicts the
   * definition fails the boot. A process without the handler notices the contradiction only at the enqueue. To catch typos
   * when compiling, declare `RatchetOptionsInput` as the return type of `useFactory`.
   *
   * @example
   * overrides: { jobs: { 'mail.send': { timeout: process.env.MAIL_TIMEOUT } } }
   */
  overrides?:
    | {
        /**
         * By job name: `maxRetries`, `backoff`, `timeout`, `lane`, `priority`, and the numbers of
         * `concurrency`, `rateLimit` and `breaker`.
         *
         * Use the name that the dashboard shows.
         *
         * - A failure handler is `mail.send#failed`. It has the priority of its job, and moves with the job if both share a
         *   lane. A schedule's own job is `daily-report#recurring`.
         * - A job keeps a value that it got from its call, or from a `@Recurring` on a `@Job` method.
         * - A replaced lane is still served, so its waiting jobs run. If you set `serveLanes`, list both lanes.
         * - `concurrency`, `rateLimit` and `breaker` change the limit that has the job's name, even if other jobs share that
         *   limit.
         * - `backoff.maxDelay` rises to `delay` if it would be shorter.
         */
        jobs?: Record<string, JobOverride | undefined> | undefined;
        /**
         * By the name that `defineLimit` got: the numbers of `concurrency`, `rateLimit` and `breaker`.
         *
         * You can add a concurrency, a rate or a breaker that the code does not have, if you give all of its numbers. If the
         * limit has a key or `perTenant`, the new setting applies to each key or tenant.
         *
         * The order of jobs never changes. `concurrency: 1` does not make a limit ordered, and an ordered limit rejects a
         * higher number.
         */
        limits?: Record<string, ConfiguredLimit | undefined> | undefined;
        /**
         * By the id of a `@Recurring` schedule: `expression`, `timeZone` and `enabled`. See
         * docs/schedules.md#settings-from-the-configuration.
         */
        schedules?: Record<string, ScheduleOverride | undefined> | undefined;
      }
    | undefined;
  /**
   * Each time a due job has waited this long (at least 1s), its priority rises by one level. `0` turns the boost off.
   *
   * The boost keeps low priorities from starving.
   *
   * @defaultValue `'15m'`
   */
  priorityBoost?: Duration | undefined;
  /**
   * How many times a job runs again after its node has crashed (0–1 000). After that, the job moves to the dead letter.
   *
   * A job that was claimed in advance (see the lane option `bufferSize`) may run once more than this option allows. So
   * `0` also turns off claiming in advance, unless a lane sets `bufferSize`. Together with `maxRetries: 0`, it also keeps
   * trouble of the database from repeating a handler: the job then fails, and logs `JOB_NOT_POSTPONED`. To protect a single
   * job or step, use `atMostOnce` instead.
   *
   * - Jobs that have crashed twice never run together on one node, which protects them from a job that kills its process. With
   *   a value below 2, that protection can come too late.
   * - A job that was claimed in advance may not have started. So instead of a crash, the job gets a `released` execution that
   *   says `may have begun`. This happens at most once for each job.
   *
   * @defaultValue `3`
   */
  maxCrashRedeliveries?: number | undefined;
  /**
   * How long an idempotency key is remembered (at least 1s). The key also stays while its job is live.
   *
   * A key can override this with its own `expiresIn`.
   *
   * @defaultValue `'24h'`
   */
  idempotencyExpiry?: Duration | undefined;
  /**
   * Stores new jobs in a second place while the database is unavailable. See docs/spool.md.
   *
   * - A database that is read-only, full or blocked by a lock counts as unavailable too, and so does a lost reply. Later calls
   *   go straight to the spool until the database answers again.
   * - If the database may have saved the jobs of a call that is not spooled, the error is `ENQUEUE_IN_DOUBT`. Inside a handler,
   *   `STORE_FAULT` replaces `ENQUEUE_NOT_SPOOLED`, so a transactional handler is postponed without using a retry.
   * - A buffered job stays in memory. A shutdown spools the job and resolves `saved`, unless the job has an ordered limit. A
   *   buffered job with `history: 'drop'` can then run twice, and `restore` logs a warning.
   * - To spool a call whose job has `history: 'drop'` while its insert is under way, give the job an `idempotencyKey` that
   *   lasts at least an hour.
   * - A spooled job goes to the dead letter if its idempotency key belongs to another job name (`IDEMPOTENCY_KEY_HELD`) or
   *   tenant (`TENANT_CONFLICT`), or needs a tenant (`TENANT_REQUIRED`). Its failure handler runs, but no `job.failed` is
   *   emitted. The other jobs of the call run.
   * - The entries of one process for one job name are moved in order, so an entry that is being retried holds up the later
   *   ones.
   * - With `encryption`, an entry is encrypted unless all of its jobs opt out, even if the process has started during the
   *   outage.
   * - The health check reports `degraded` during an outage, and for 30 seconds after a failed `put`.
   */
  spool?:
    | {
        /**
         * A function that stores an entry durably. See docs/spool.md.
         *
         * The function must resolve or complete afterwards. A `fetch` response with an error status counts as a
         * failure. Pass the entry to `JobScheduler.restore` later.
         *
         * Delays, expiry and workflow signals count from the `enqueue` call, by the database's clock. The caller's own clock is
         * used only if that process has started during the outage, and another process restores its entry. `restore` then
         * warns, so keep the clocks in sync.
         *
         * Only the process that enqueued a job can explain it as `spooled`, and only for its last 10 000 jobs. An entry above 1
         * MB is compressed. If the entry is still too large for NATS, raise `max_payload`. A Redis stream needs
         * `appendonly yes` and `appendfsync always`, or a power failure can lose entries.
         */
        put?: ((entry: string, id: string) => PromiseLike<unknown> | Observable<unknown>) | undefined;
        /**
         * The name of another instance that keeps the entries, and moves them back. Set either this or `put`.
         *
         * Each entry is a job named `ratchet.spool.<main instance>`, followed by the `schema` if that is not the default. Give
         * each app its own schema in that instance. An outage uses no retries, although each try is recorded as an execution.
         * If you cancel or discard an entry, the `result()` of its jobs waits until its timeout.
         *
         * Waiting entries hold their slots. So if the instance also runs other jobs, the lane `spool` gets half of the slots,
         * unless you set `lanes.spool.concurrency`. The command line and the dashboard find a spooled job by its id if they
         * know this instance, but never show its content.
         */
        instance?: string | undefined;
        /**
         * How long an enqueue waits for a silent database before it uses the spool (10ms–1m).
         *
         * A large call waits this much longer for each 10 000 jobs. Once an outage is known, a call that cannot be spooled
         * waits at most this long, unless it is made in a transaction or a handler.
         *
         * @defaultValue `'1s'`
         */
        after?: Duration | undefined;
        /**
         * How long the spool may take to store an entry (10ms–1m).
         *
         * If the database is silent too, the call also waits for the database as it would without a spool.
         *
         * @defaultValue `'5s'`
         */
        timeout?: Duration | undefined;
      }
    | undefined;
  /** The size of the in-memory buffer of jobs that were enqueued with `durability: 'buffered'` and are not saved yet. */
  intake?:
    | {
        /**
         * How many jobs with `durability: 'buffered'` the buffer holds (up to a million).
         *
         * When the buffer is full, `enqueue` waits for space. The same number of jobs may wait, and further calls are
         * rejected.
         *
         * @defaultValue `10_000`
         */
        bufferedJobs?: number | undefined;
        /**
         * How many bytes of payloads and metadata the buffer holds (1kB–1GB).
         *
         * When the buffer is full, `enqueue` waits for space. If the jobs that wait for space also reach this size,
         * further calls are rejected.
         *
         * @defaultValue `16_000_000`
         */
        bufferedBytes?: number | undefined;
      }
    | undefined;
  /**
   * Stores the lines of `ctx.logger` with each job. See docs/jobs/results.md#logs.
   *
   * A job definition can override this.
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
         * `enqueue` rejects a payload with more bytes of JSON than this.
         *
         * @defaultValue `1_000_000`
         */
        payloadBytes?: number | undefined;
        /**
         * A result with more bytes of JSON than this is not stored, but the job still succeeds.
         *
         * A note of its size replaces the result.
         *
         * @defaultValue `256_000`
         */
        resultBytes?: number | undefined;
        /**
         * Once the steps of a job have stored this many bytes, the job fails instead of starting another step.
         *
         * @defaultValue none
         */
        stepBytes?: number | undefined;
        /**
         * How many bytes of memory a node uses to keep the step results of waiting jobs. With 0, each replay reads all results.
         *
         * @defaultValue 128 MB, but at most a sixteenth of the heap
         */
        stepCacheBytes?: number | undefined;
        /**
         * A stored error text is truncated to this many bytes.
         *
         * @defaultValue `16_000`
         */
        errorBytes?: number | undefined;
        /**
         * How many of a job's newest log lines `keepLogs` stores (up to 10 000).
         *
         * @defaultValue `1_000`
         */
        logLines?: number | undefined;
        /**
         * How many bytes of a job's newest log messages `keepLogs` stores (up to 4MB).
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
         * How long succeeded and canceled jobs are kept (at least 1h). See docs/jobs/managing.md#retention.
         *
         * A batch is kept this long after it has ended, and also while any of its jobs is stored, or while its parent is
         * unfinished or failed. On MongoDB, expired workflow signals can stay up to this much longer.
         *
         * @defaultValue `'7d'`
         */
        history?: Duration | undefined;
        /**
         * The maximum size of the history, in bytes (at least 1MB).
         *
         * The size includes the tables and their indexes. Above this size, the oldest days are dropped early. Today's
         * jobs are never dropped. Payloads above 1 kB are stored in a separate table and do not count.
         *
         * To turn the maximum off, set a very large number.
         *
         * @defaultValue `20_000_000_000`
         */
        historyBytes?: number | undefined;
        /**
         * How long the records of executions are kept (at least 1h).
         *
         * This applies to executions that did not end their job, such as attempts that were retried.
         *
         * On MongoDB, a job's executions are deleted with the job at the latest.
         *
         * @defaultValue `'30d'`
         */
        executions?: Duration | undefined;
        /**
         * How long permanently failed jobs are kept (at least 1h).
         *
         * If your own foreign key or trigger prevents the deletion of a failed job, Ratchet logs and skips that job.
         *
         * @defaultValue `'30d'`
         */
        deadLetter?: Duration | undefined;
        /**
         * Gets pages of ended jobs, with their payloads, before retention deletes them. See docs/jobs/managing.md#archiving.
         *
         * One worker at a time calls the function, and each job arrives at least once. While the function fails, no
         * node deletes those jobs.
         *
         * Archiving stays on if you remove the option. To turn it off, run `npx nestjs-ratchet stop-archiving`.
         */
        archive?: ArchiveJobs | undefined;
        /**
         * One call of `archive` fails after this time (100ms–1h).
         *
         * @defaultValue `'5m'`
         */
        archiveTimeout?: Duration | undefined;
      }
    | undefined;
  /** The sizes of Ratchet's database connection pools. */
  pool?:
    | {
        /**
         * The maximum number of connections for recording the outcomes of jobs (1–50). See
         * docs/postgresql.md#connections.
         *
         * A busy node opens these in addition to the four connections that a node always holds.
         *
         * Raise this only if those connections are always active, several buckets are busy, and the database server has spare
         * cores.
         *
         * @defaultValue `1`
         */
        exchange?: number | undefined;
        /**
         * The size of the pool for enqueues and queries (1–200), if you do not set `dataSource`.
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
         * What the boot does if the database is unreachable: `'wait'`, `'fail'` or `'continue'`. See
         * docs/deployment.md#starting-while-the-database-is-down.
         *
         * `'wait'` keeps trying to connect until `timeout` has passed. `'fail'` fails the boot immediately.
         * `'continue'` starts the app without the database, and keeps trying in the background. Until the database is
         * migrated and checked, no jobs run and calls fail as in any outage.
         *
         * With `'continue'`:
         *
         * - The boot goes on at once if the database refuses connections, or after 3 seconds of silence.
         * - While a worker waits, it is live but not ready. A process with `worker: false` or a spool is ready, and lists
         *   the wait under `degraded`.
         * - A wrong password, a database that does not exist, a schema that does not fit or a missing option `encryption`
         *   still fails the boot. If such an error shows only later, Ratchet logs it, calls reject with it, and both health
         *   checks fail. Ratchet keeps trying.
         *
         * @defaultValue `'wait'`, or `'continue'` for a named instance with the option `connection`
         */
        onDatabaseDown?: 'wait' | 'fail' | 'continue' | undefined;
        /**
         * How long the boot waits for the database (up to 1d).
         *
         * With `'continue'`, this is how long the boot waits for the migrations of a database that replies.
         *
         * @defaultValue `'60s'`
         */
        timeout?: Duration | undefined;
      }
    | undefined;
  /**
   * Applies the guards and interceptors of your requests to `@Job`, `@OnJobFailure` and `@Recurring` methods too: the
   * global ones, and those of a class or method that also serves requests. Inside a guard or interceptor,
   * `context.getType()` returns `'ratchet'`.
   *
   * Both are off by default, because a guard or interceptor that expects an HTTP request would fail every job. Those on
   * a class or method that serves no requests always run. Pipes and exception filters never apply.
   */
  enhancers?:
    | {
        /**
         * Whether the interceptors of your requests, such as global ones, also apply to handlers.
         *
         * @defaultValue `false`
         */
        interceptors?: boolean | undefined;
        /**
         * Whether the guards of your requests, such as global ones, also apply to handlers. See docs/handlers.md#guards-and-interceptors.
         *
         * If a guard returns `false`, the execution fails.
         *
         * @defaultValue `false`
         */
        guards?: boolean | undefined;
      }
    | undefined;
  /**
   * A function that hides secrets in what the dashboard and the command line show. See docs/security.md#redaction.
   *
   * The function gets payloads, results, progress, metadata, errors and logs. The function does not change the stored
   * data, or the jobs that `find` and `get` return.
   *
   * @defaultValue `redactSecrets`
   */
  redact?: Redact | undefined;
  /**
   * The codes of the warnings that are not logged. Each warning ends with its code. See docs/warnings.md.
   *
   * An unknown code fails the boot. Each named instance has its own list. For the dashboard and for metrics of the whole
   * app, the list of the default instance applies, or else that of the first instance by name.
   *
   * A warning that is "logged only once" is logged once by each instance, until the process restarts. If it is logged once
   * for each job name or another key, it stops after 1 000 keys.
   *
   * @defaultValue `[]`
   */
  silenceWarnings?: readonly RatchetWarningCode[] | undefined;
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
         * A `@Recurring` schedule is removed after it has been dormant for this long (up to 30d). See
         * docs/schedules.md#dormant-schedules.
         *
         * The shortest value of all services on the schema applies, so it must be longer than any of them is down.
         *
         * @defaultValue `'30d'`
         */
        convergence?: Duration | undefined;
      }
    | undefined;
  /**
   * Whether Ratchet runs your `@Cron` methods as cluster-wide schedules. See docs/schedules.md#coming-from-nestjsschedule.
   *
   * The methods need no changes. Each occurrence then runs once, on one node.
   *
   * If your app imports `ScheduleModule`, it must use `ScheduleModule.forRoot({ cronJobs: false })`. `@Interval`,
   * `@Timeout` and anything that you add to the `SchedulerRegistry` still run on every node.
   *
   * An empty `TZ` variable means UTC, and a value such as `JST-9` means a fixed offset. An expression with a step that is too
   * large, or with a name in the wrong place, keeps the meaning that it has in `@nestjs/schedule`, with a warning. So `MON` as
   * the month means January, and `TUE/THU` means Tuesday and Saturday.
   *
   * @defaultValue `false`
   */
  adoptCron?: boolean | undefined;
  /**
   * A function that returns your app's current transaction, so that enqueues join it. See
   * docs/clients.md#which-transaction-a-call-uses.
   *
   * This option is for apps that use `@Transactional`. An `enqueue` call without its own `transaction` option joins
   * that transaction. If the function returns `undefined`, or a client that is not in a transaction, the job is
   * enqueued without one. A call leaves the transaction with `transaction: false`. Without this option, a call joins
   * the surrounding callback of `dataSource` or of the client in `handlerTransactions`.
   */
  transaction?: (() => Ambient | undefined) | undefined;
  /**
   * The database client for transactional handlers, such as `fromPrisma(prisma)`. See
   * docs/clients.md#transactional-handlers.
   *
   * The others are `fromDrizzle(db)`, `fromKysely(db)`, `fromKnex(knex)`, `fromMikroOrm(orm)`,
   * `fromSequelize(sequelize)` and `fromPg(pool)`. Without this option, those handlers use the transactions of
   * `dataSource`.
   */
  handlerTransactions?: HandlerTransactionSource | undefined;
  /**
   * Carries values such as the tenant and the request id from the code that enqueues a job to the job's handler. The
   * values also reach child jobs, compensations and failure handlers.
   *
   * A worker without this option leaves a job with a context to the other nodes. The job keeps its position in an ordered key,
   * and uses no retry. If the worker's definition lacks the job's limit, the worker snoozes the job instead.
   *
   * Child jobs and the jobs of run-time schedules inherit saved contexts even if `capture` returns `undefined`.
   *
   * @example
   * context: {
   *   capture: () => tenants.getStore(),
   *   run: (tenant, ctx, next) => tenants.run(tenant, next),
   * }
   */
  context?: JobContextHooks | JobContextOptions | undefined;
  /**
   * Encrypts the values of jobs in the database, with `{ keys, current }` or `{ wrap, unwrap }`. Read docs/security.md
   * before you turn it on.
   *
   * The values are payloads, metadata, context, results, progress, errors, kept logs, steps and signals. Every process
   * of the app needs this option.
   *
   * @example
   * encryption: { keys: { '2026-12': process.env.RATCHET_KEY }, current: '2026-12' }
   */
  encryption?: EncryptionOptions | undefined;
  /**
   * Called with the original error of each failed attempt of a job, a step or a compensation.
   *
   * Use the hook to report errors to a service such as Sentry. The hook runs in the job's async context, and cannot
   * change the outcome of the job.
   *
   * - The hook is not awaited, and its own errors are only logged.
   * - The hook is also called for timeouts, invalid payloads, expired jobs and failed trials of a circuit breaker. It is not
   *   called for other snoozes, cancels, shutdowns or crashes.
   * - A thrown value that is not an error arrives as the `cause` of an `Error`.
   */
  onError?: JobErrorHook | undefined;
}
