/**
 * Declares the interface between the engine and a database. A `Store` supplies everything that reads or writes the
 * database, so the engine does not know which database it runs on. `nest/store-providers.ts` connects the store and
 * hands its parts to the engine.
 *
 * Three rules apply to every part:
 * - All times come from the store's clock. The clocks of the nodes never matter.
 * - A method that fails either changes nothing, or rejects with a `StoreError` of the kind `unknown`.
 * - The engine sends no request before `open` has resolved, except `migrations.version`. It may create the coordinator
 *   earlier, and may call `close` without `open`.
 */
import type { ModulesContainer } from '@nestjs/core';
import type { EngineEvents } from '../events/engine-events.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { Clock } from '../support/timing/clock.js';
import type { ActionLog } from './operations/action-log.js';
import type { ArchiveStore } from './upkeep/archive-store.js';
import type { BucketStore } from './buckets/bucket-store.js';
import type { ClusterCoordinator } from './nodes/cluster-coordinator.js';
import type { DataKeyStore } from './data-keys/data-key-store.js';
import type { HeartbeatThread, NoHeartbeatThread } from './nodes/heartbeat-thread.js';
import type { JobQueue } from './queue/job-queue.js';
import type { JobRecords } from './jobs/job-records.js';
import type { DeclaredLimit, LimitStore } from './limits/limit-store.js';
import type { LockStore } from './locks/lock-store.js';
import type { Migrations } from './upkeep/migrations.js';
import type { NodeRegistry } from './nodes/node-registry.js';
import type { PoolLoad } from './nodes/node-vitals.js';
import type { ReasonStore } from './operations/reason-store.js';
import type { ScheduleStore } from './schedules/schedule-store.js';
import type { StatisticsStore, TallyStore } from './operations/statistics-store.js';
import type { StepStore } from './steps/step-store.js';
import type { StreamStore } from './streams/stream-store.js';
import type { TestSupport } from './upkeep/test-support.js';
import type { Repair, StoreUpkeep } from './upkeep/store-upkeep.js';
import type { Transactions } from './transactions/transactions.js';
import type { WaitGraph } from './steps/wait-graph.js';

/**
 * Connects Ratchet to the database that keeps its jobs. Pass it to `RatchetModule.forRoot({ store })`. Several apps can
 * use one `Store` object, even at the same time, and each app gets its own connection.
 *
 * Do not keep the state of a connection in this object. Return copies, because a caller may modify an object after passing
 * it to the store or receiving it from the store.
 *
 * A wrapper of a store does not see every new job in `jobs.insert`. A job can also arrive through `queue.insertClaimed`,
 * `jobs.restore` and the part `schedules`. On PostgreSQL, `transactions.join` also inserts the first job of a transaction,
 * unless the wrapper leaves out its second argument.
 *
 * @experimental
 */
export interface Store {
  /**
   * Creates the connection for one app. Ratchet calls this method once, while Nest creates the providers. It must not
   * need Ratchet's tables, because `open` creates them later.
   */
  connect(context: StoreContext): StoreConnection | Promise<StoreConnection>;
}

/**
 * The parts of a store that one app uses. A member is optional only if one of the built-in stores lacks it. `Tx` is the store's own type for a transaction of the app. See {@link Transactions}.
 *
 * @experimental
 */
export interface StoreConnection<Tx = unknown> {
  /** The name of the store in error messages, such as `PostgreSQL`. */
  readonly name: string;
  /** The database that the store has chosen, for the log line at boot. */
  readonly databaseName?: string | undefined;

  readonly jobs: JobRecords<Tx>;
  readonly queue: JobQueue;
  readonly nodes: NodeRegistry;
  readonly locks: LockStore;
  readonly buckets: BucketStore;
  readonly schedules: ScheduleStore<Tx>;
  readonly limits: LimitStore;
  readonly steps: StepStore<Tx>;
  /** Keeps the values of `ctx.emit`. */
  readonly streams: StreamStore;
  /** Finds jobs that wait for each other. */
  readonly waitGraph: WaitGraph;
  /** Answers the queries of `RatchetStatistics`, the dashboard's charts and the backlog metrics. */
  readonly statistics: StatisticsStore;
  /** Stores the job counts that workers report, which `statistics` reads. */
  readonly tallies: TallyStore;
  /** Reads the state of jobs and nodes for `explain` and `diagnose`. */
  readonly reasons: ReasonStore;
  /** Logs the manual actions that operators take from the command line and the dashboard. */
  readonly actions: ActionLog;
  /** Stores the wrapped keys of the module option `encryption`. */
  readonly dataKeys: DataKeyStore;
  /** Serves the module option `retention.archive`. */
  readonly archive: ArchiveStore;
  /** Lets `manualRatchet` clean up after a test. */
  readonly testing: TestSupport;

  /** Needed for the commands `migrate` and `status`. */
  readonly migrations?: Migrations | undefined;
  /**
   * Needed for the option `transaction` and for transactional handlers. A store with this part also needs `jobs.cancelWithin`,
   * `jobs.holdersWithin`, `limits.within` and `schedules.within`.
   */
  readonly transactions?: Transactions<Tx> | undefined;

  /**
   * Creates or checks the tables, depending on the option `migrations`. Many nodes may call this method at the same
   * time. If the method rejects, Ratchet may call it again (`startup.onDatabaseDown: 'continue'`).
   */
  open(): Promise<void>;
  /**
   * Stops everything that `open` and the parts have started. Must finish in bounded time even if the database is
   * unreachable, and may be called twice.
   */
  close(): Promise<void>;
  /**
   * Closes everything that `connect` has opened, such as a pool. Ratchet calls this method last, even if `open` or
   * `close` has failed.
   */
  disconnect?(): Promise<void>;

  /**
   * Creates the default coordinator, for an app that does not configure its own. With a `NoCoordinator`, nodes find new
   * work by polling.
   */
  coordinator(): ClusterCoordinator;
  /**
   * Prepares a worker thread for heartbeats. Without a thread, the main thread sends the heartbeats with `nodes.beat`.
   */
  heartbeatThread?(): Promise<HeartbeatThread | NoHeartbeatThread | undefined>;
  /** Creates the store's periodic maintenance tasks for one worker. */
  upkeep?(clock: Clock, logger: LineLogger): StoreUpkeep;
  /**
   * Returns an action that fixes the cause of a database error, or `undefined` if the store knows no fix. Ratchet calls
   * this method when job outcomes could not be saved or a transaction has failed. Must not throw.
   */
  repairFor?(error: unknown): Repair | undefined;
  /**
   * Identifies the data of this connection, such as its server, database and schema. Connections that see the same jobs
   * return the same string, and other connections do not. The string may change when the server restarts. Ratchet uses it to notice that two instances of an app share their jobs.
   */
  location(): Promise<string>;
  /** Counts the database connections, for the log line at boot. Must not reject. */
  countConnections?(coordinator: ClusterCoordinator): Promise<ConnectionCounts | undefined>;
  /**
   * Reports whether the store currently connects through a pooler, and how busy its pool is. `explain` and `diagnose`
   * use the result.
   */
  load?(): { readonly pooled: boolean; readonly pool?: PoolLoad | undefined };
  /**
   * Registers a callback that the store calls for each database request, for the metrics. If the request fails, `reply`
   * rejects with a `StoreError`. Without this method, only claims and outcomes are measured.
   */
  watchRequests?(watcher: (use: RequestUse, reply: Promise<unknown>) => void): void;
}

/**
 * Describes the app that connects to a store.
 *
 * @experimental
 */
export interface StoreContext {
  readonly nodeId: string;
  /**
   * The fields from `worker` to `handlerTransactions` are the module options of the same names, with defaults applied.
   * Durations are in milliseconds.
   */
  readonly worker: boolean | 'drain';
  readonly schema: string;
  readonly migrations: 'auto' | 'check' | 'off';
  readonly pool: { readonly exchange: number; readonly client: number };
  readonly startup: { readonly onDatabaseDown: 'wait' | 'fail'; readonly timeoutMs: number };
  readonly handlerTransactions: unknown;
  /**
   * A node counts as dead when its last heartbeat is older than this, unless that node has registered a longer grace
   * period.
   */
  readonly graceMs: number;
  /** The clock of this process, for comparison with the store's clock. Do not read it before `open`. */
  readonly clock: Pick<Clock, 'now'>;
  /** The app's modules, in which a store can find the app's own database client. */
  readonly modules: ModulesContainer;
  readonly events: EngineEvents;
  /** Returns the limits of this process's handlers. Do not call it before `open`. */
  readonly declaredLimits: () => readonly DeclaredLimit[];
  /**
   * Aborted with the error if the boot fails before any node has started, for example because of another instance.
   * Nest then closes nothing, so a store should close the connections that would keep the process running.
   */
  readonly bootFailed?: AbortSignal | undefined;
}

export interface ConnectionCounts {
  /** The number of connections that this process keeps open for the engine. */
  readonly engine: number;
  /** The number of additional connections that this process may open under load. */
  readonly underLoad: number;
  /** The maximum number of connections that the server allows. */
  readonly max: number;
  /** The name of the server's setting for `max`, if it has one. */
  readonly maxSetting?: string | undefined;
}

/**
 * The purpose of a database request, as shown in the metrics. `record` saves outcomes, `service` covers maintenance and
 * schedules, and `app` covers enqueues and queries.
 */
export type RequestUse = 'claim' | 'record' | 'service' | 'heartbeat' | 'app';
