/** The options of `RatchetModule`, as users write them. */
import type { PostgresStoreOptions } from '../stores/postgres/options.js';
import type { DefaultAmbient } from '../jobs/transaction-types.js';
import type { HandlerTransactionSource } from '../stores/postgres/clients/client.js';
import type { Duration } from '../support/input/values.js';
import type { WithStrings } from '../support/input/with-strings.js';
import type { Backoff } from '../jobs/backoff.js';
import type { WithRetry } from '../jobs/retry-option.js';
import type { JobPriority } from '../jobs/priority.js';
import type { Store } from '../store/store.js';
import type { Redact } from '../support/logging/redact-secrets.js';

/** Settings of one lane on this node. */
export interface LaneOptions {
  /**
   * The most jobs of the lane that run at once on this node: 1 to the module's `concurrency`.
   *
   * @defaultValue the module's `concurrency`, `10`
   */
  concurrency?: number | undefined;
  /** Slots of the node that are kept for this lane even while others have work: 0 to its `concurrency`. @defaultValue `0` */
  reserved?: number | undefined;
  /**
   * How many buckets serve the lane on this node. A number: so many, each for all priorities, 1 to 50. By priority: so many for jobs
   * of that priority alone, 0 to 50; one that is not named has one, and 0 switches the priority off on this node.
   *
   * @defaultValue `1`
   */
  buckets?: number | { readonly [P in JobPriority]?: number | undefined } | undefined;
  /**
   * The most jobs that a bucket claims ahead of its free slots: 0 (never) to 10 000. How many it does follows from how quick its handlers are.
   *
   * @defaultValue `2_000`
   */
  bufferSize?: number | undefined;
}

/** Where the jobs are kept: give exactly one option. `dataSource`, `connection` and `database` are short for the PostgreSQL store. */
export type RatchetDatabase =
  | (PostgresStoreOptions & { store?: Store | undefined })
  | {
      /** Any store, such as `memoryStore()` of `nestjs-ratchet/memory`, or `postgresStore()` of `nestjs-ratchet/postgres`. */
      store: Store;
      dataSource?: undefined;
      connection?: undefined;
      database?: undefined;
    };

/** Everything but the way to the database. */
export interface RatchetSettings<Ambient = DefaultAmbient> extends WithRetry {
  /**
   * What this process does beside enqueueing. `true`: it runs jobs. `'drain'`: it runs none, but takes back the work of nodes that
   * stopped and looks after the tables. `false`: nothing, and it opens no connections of the engine.
   *
   * @defaultValue `true`
   */
  worker?: boolean | 'drain' | undefined;
  /**
   * Who this process is: at most 64 characters, unique among the processes that run at the same time. With a fixed one
   * (a pod name) its work comes back at once when it starts again.
   *
   * @defaultValue `hostname-pid-8hex`
   */
  nodeId?: string | undefined;
  /** The schema that Ratchet keeps its tables in. @defaultValue `'ratchet'` */
  schema?: string | undefined;
  /** Bring the schema up to date at boot, only check that it is, or do neither. @defaultValue `'auto'` */
  migrations?: 'auto' | 'check' | 'off' | undefined;

  /**
   * How many jobs run at once on this node, in all its lanes, which share these slots by need: 1 to 10 000. For the whole cluster see
   * `concurrency` of `defineJob`.
   *
   * @defaultValue `10`
   */
  concurrency?: number | undefined;
  /** Short for `lanes.default.buckets`. @defaultValue `1` */
  buckets?: LaneOptions['buckets'];
  /** Lanes that this node serves beside the default lane and those of its own handlers, unless `serveLanes` says otherwise. */
  lanes?: Record<string, LaneOptions> | undefined;
  /**
   * The only lanes that this node serves, whatever its handlers and `lanes` name: the default lane only when `'default'` is among them. It
   * makes no fallback bucket for others.
   *
   * @defaultValue the default lane, those of `lanes` and those of its handlers
   */
  serveLanes?: readonly string[] | undefined;
  /** Failures that are followed by another execution, unless the definition says otherwise. @defaultValue `3` */
  maxRetries?: number | undefined;
  /** The wait between them, unless the definition says otherwise. @defaultValue exponential from `'1s'` to `'1h'`, jitter `0.2` */
  backoff?: Backoff | undefined;
  /** The longest that one execution may run, unless its definition, schedule or enqueue says otherwise. @defaultValue none */
  timeout?: Duration | undefined;
  /** Ageing: an overdue job rises by one priority for each of these; `0` is off. @defaultValue `'15m'` */
  priorityBoost?: Duration | undefined;
  /** How often each lane of a node looks for work that no wakeup told it of. Each at most as long as the next: `burst`, `min`, `max`, `deepIdle`. */
  poll?:
    | {
        /** While there is work, and for a moment after it or a wakeup. @defaultValue `'500ms'` */
        burst?: Duration | undefined;
        /** When there is none; the wait grows with the time that there was none. @defaultValue `'2s'` */
        min?: Duration | undefined;
        /** The longest wait, unless in deep idle. @defaultValue `'10s'` */
        max?: Duration | undefined;
        /** The longest wait in deep idle: no work for `deepIdleAfter`, and a coordinator that is connected. @defaultValue `'60s'` */
        deepIdle?: Duration | undefined;
        /** @defaultValue `'5m'` */
        deepIdleAfter?: Duration | undefined;
      }
    | undefined;
  /** How this node says that it lives. Where nodes of a database differ in `grace`, the longer one counts between two of them. */
  heartbeat?:
    | {
        /** The wait between two, before it is fitted to the cluster's size and backlog: at most a third of the grace, and at least 5 s unless that third is less. @defaultValue `'10s'` */
        interval?: Duration | undefined;
        /** A node without one for longer counts as dead, and its jobs are taken back. @defaultValue `'30s'` */
        grace?: Duration | undefined;
        /** A handler that blocks the event loop for longer than this makes its node count as dead. @defaultValue `'5m'` */
        stallLimit?: Duration | undefined;
      }
    | undefined;
  /**
   * Due jobs that no live node serves (their lane, or their priority in it) for longer get a fallback bucket on a node that has their
   * handlers, and a warning that says what is missing in the configuration.
   *
   * @defaultValue `'150s'`
   */
  fallbackAfter?: Duration | undefined;
  /**
   * How often a job whose node died is run again before it goes to the dead letter; once more if it was claimed ahead. With 0 nothing is
   * claimed ahead, unless a lane sets `bufferSize`.
   *
   * @defaultValue `3`
   */
  maxCrashRedeliveries?: number | undefined;
  /** How long a drain waits for running jobs before it gives them back. @defaultValue `'25s'` */
  drainTimeout?: Duration | undefined;
  /**
   * How long a handler that goes on after its timeout or cancel still counts for the `concurrency` of its limits. `0` lets the next job
   * start at once.
   *
   * @defaultValue `'60s'`
   */
  permitGrace?: Duration | undefined;
  /** On SIGTERM or SIGINT, when nobody else in the process listens to it: drain, then send the signal again. @defaultValue `true` */
  shutdownSignals?: boolean | undefined;
  /** How long an idempotency key is remembered unless it says otherwise. @defaultValue `'24h'` */
  idempotencyExpiry?: Duration | undefined;
  /** What this process keeps in memory of jobs that were enqueued with `durability: 'buffered'` and are not saved yet. */
  intake?:
    | {
        /** More make an enqueue wait for room; as many again may wait, and beyond that it is refused. @defaultValue `10_000` */
        bufferedJobs?: number | undefined;
        /** The same in bytes of their payloads and metadata. @defaultValue `16_000_000` */
        bufferedBytes?: number | undefined;
      }
    | undefined;
  /** Keeps the lines of `ctx.logger` with each job whose definition does not say otherwise. @defaultValue `false` */
  keepLogs?: boolean | undefined;
  /** Sizes, in bytes of JSON or of text. Limits on how many jobs run or start are `limits` of `defineJob`. */
  limits?:
    | {
        /** A larger payload is refused at enqueue. @defaultValue `1_000_000` */
        payloadBytes?: number | undefined;
        /** A larger result is replaced by a note of its size. @defaultValue `256_000` */
        resultBytes?: number | undefined;
        /** Once the steps of a job have recorded so much, the job fails instead of starting another step. @defaultValue no limit */
        stepBytes?: number | undefined;
        /** A longer error text is cut. @defaultValue `16_000` */
        errorBytes?: number | undefined;
        /** With `keepLogs`, a job keeps so many of its newest lines. @defaultValue `1_000` */
        logLines?: number | undefined;
        /** The same in bytes of their messages. @defaultValue `256_000` */
        logBytes?: number | undefined;
      }
    | undefined;
  /** How long what has ended is kept. */
  retention?:
    | {
        /** Jobs that succeeded or were canceled. @defaultValue `'7d'` */
        history?: Duration | undefined;
        /**
         * The same, in bytes: when the history tables and their indexes are larger, their oldest days are dropped, whatever their
         * age; today's never. Payloads above 1 kB rest in a table of their own and are not counted.
         *
         * @defaultValue `20_000_000_000`
         */
        historyBytes?: number | undefined;
        /** Executions that did not end their job. @defaultValue `'30d'` */
        executions?: Duration | undefined;
        /** Jobs that failed for good. @defaultValue `'30d'` */
        deadLetter?: Duration | undefined;
      }
    | undefined;
  /** Connections. */
  pool?:
    | {
        /** The most that a busy node opens for outcomes, beside the four that it always holds. @defaultValue `1` */
        exchange?: number | undefined;
        /** For enqueues and queries, with `connection` or `database`. @defaultValue `4`, with `worker: false` `2` */
        client?: number | undefined;
      }
    | undefined;
  /** What to do when the database is away at boot. */
  startup?:
    | {
        /** Wait for it up to the timeout, or fail at once. @defaultValue `'wait'` */
        onDatabaseDown?: 'wait' | 'fail' | undefined;
        /** @defaultValue `'60s'` */
        timeout?: Duration | undefined;
      }
    | undefined;
  /**
   * Put the app's own guards and interceptors (global, of the class, of the method) before `@Job` and `@OnJobFailure` methods, with
   * `context.getType() === 'ratchet'`. Those written for HTTP requests fail every job, so both are off. Pipes and filters
   * never apply.
   */
  enhancers?:
    | {
        /** @defaultValue `false` */
        interceptors?: boolean | undefined;
        /** A guard that returns false is a failure of the execution. @defaultValue `false` */
        guards?: boolean | undefined;
      }
    | undefined;
  /**
   * What the dashboard and the command line show of payloads, results, progress, metadata, errors and logs. It changes nothing
   * that is stored, or that `find` and `get` return.
   *
   * @defaultValue `redactSecrets`
   */
  redact?: Redact | undefined;
  /** Recurring schedules. */
  recurring?:
    | {
        /** IANA time zone of schedules that do not say one. @defaultValue `'UTC'` */
        timeZone?: string | undefined;
        /**
         * How long no live node may have had an annotated schedule before it counts as removed from the code: longer than a deploy in
         * which nodes of the old version and the new one run side by side. At most 30 days.
         *
         * @defaultValue `'5m'`
         */
        convergence?: Duration | undefined;
      }
    | undefined;
  /**
   * Makes recurring schedules of the cluster of all `@Cron` methods of @nestjs/schedule, as they stand: each occurrence runs once,
   * on one node. Needs `ScheduleModule.forRoot({ cronJobs: false })`, or no ScheduleModule. `@Interval`, `@Timeout` and what is added to the
   * SchedulerRegistry stay with each node.
   *
   * @defaultValue `false`
   */
  adoptCron?: boolean | undefined;
  /** The ambient transaction of apps with `@Transactional`: enqueues without an own `transaction` join it. A root handle counts as none. */
  transaction?: (() => Ambient | undefined) | undefined;
  /**
   * The client in whose transactions transactional handlers run: `fromPrisma(prisma)`, `fromDrizzle(db)`, `fromKysely(db)`,
   * `fromKnex(knex)`, `fromMikroOrm(orm)` or `fromPg(pool)`. Without it they run in those of `dataSource`.
   */
  handlerTransactions?: HandlerTransactionSource | undefined;
}

/**
 * What `RatchetModule.forRoot` takes, and what the factory of `forRootAsync` returns. Checked at boot: `INVALID_OPTION`
 * names every key that is wrong, its value, and what is allowed.
 */
export type RatchetOptions<Ambient = DefaultAmbient> = RatchetSettings<Ambient> & RatchetDatabase;

/**
 * {@link RatchetOptions} as they may come from environment variables: each number, boolean and duration may also be a string, such
 * as `'20'`, `'false'` or `'5 min'`. An empty or invalid string fails the boot with `INVALID_OPTION`.
 */
export type RatchetOptionsInput<Ambient = DefaultAmbient> = WithStrings<
  RatchetOptions<Ambient>,
  'store' | 'dataSource' | 'extra' | 'handlerTransactions'
>;

/** What a `useClass` of `forRootAsync` implements. A class that returns strings for numbers declares `RatchetOptionsInput` as its result instead. */
export interface RatchetOptionsFactory<Ambient = DefaultAmbient> {
  createRatchetOptions(): RatchetOptions<Ambient> | Promise<RatchetOptions<Ambient>>;
}
