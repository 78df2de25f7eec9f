/**
 * The interface between the engine and a database. A `Store` supplies everything that reads or writes one, so no file of the engine
 * knows which database it runs on. `nest/store-providers.ts` connects the store and hands its parts to the engine.
 *
 * Three rules hold for every part:
 * - All times are the store's own. The clocks of the nodes never matter.
 * - A method that fails changes nothing, or rejects with a `StoreError` of the kind `unknown`.
 * - The engine sends no request before `open` has resolved. It may create the coordinator earlier, and may call `close` without `open`.
 */
import type { ModulesContainer } from '@nestjs/core';
import type { EngineEvents } from '../events/engine-events.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { Clock } from '../support/timing/clock.js';
import type { ActionLog } from './action-log.js';
import type { BucketStore } from './bucket-store.js';
import type { ClusterCoordinator } from './cluster-coordinator.js';
import type { HeartbeatThread, NoHeartbeatThread } from './heartbeat-thread.js';
import type { JobQueue } from './job-queue.js';
import type { JobRecords } from './job-records.js';
import type { DeclaredLimit, LimitStore } from './limit-store.js';
import type { LockStore } from './lock-store.js';
import type { Migrations } from './migrations.js';
import type { NodeRegistry } from './node-registry.js';
import type { PoolLoad } from './node-vitals.js';
import type { ReasonStore } from './reason-store.js';
import type { ScheduleStore } from './schedule-store.js';
import type { StatisticsStore, TallyStore } from './statistics-store.js';
import type { StepStore } from './step-store.js';
import type { TestSupport } from './test-support.js';
import type { Repair, StoreUpkeep } from './store-upkeep.js';
import type { Transactions } from './transactions.js';
import type { WaitGraph } from './wait-graph.js';

/**
 * A place where jobs are kept. Give it to `RatchetModule.forRoot({ store })`. Several apps can use one `Store` object, one after
 * another or at the same time, and each gets a connection of its own.
 *
 * @experimental
 */
export interface Store {
  /** Is called once for each app, while Nest creates its providers. It must not need Ratchet's tables: `open` creates them. */
  connect(context: StoreContext): StoreConnection | Promise<StoreConnection>;
}

/**
 * The parts that one app uses of a store. An optional part that is missing switches its feature off, and an app that uses that feature gets an error.
 * `Tx` is the store's own type for a transaction of the app: see {@link Transactions}.
 *
 * @experimental
 */
export interface StoreConnection<Tx = unknown> {
  /** The name in error messages, such as `PostgreSQL`. */
  readonly name: string;

  readonly jobs: JobRecords<Tx>;
  readonly queue: JobQueue;
  readonly nodes: NodeRegistry;
  readonly locks: LockStore;

  /** For `RatchetBuckets`. */
  readonly buckets?: BucketStore | undefined;
  /** For `@Recurring` and `RecurringScheduler`. */
  readonly schedules?: ScheduleStore<Tx> | undefined;
  /** For `concurrency`, `rateLimit`, `limits` and `RatchetLimits`. */
  readonly limits?: LimitStore | undefined;
  /** For steps, signals and batches. */
  readonly steps?: StepStore<Tx> | undefined;
  /** Finds jobs that wait for each other. A store with `steps` needs it. */
  readonly waitGraph?: WaitGraph | undefined;
  /** For `RatchetStatistics`, the dashboard's charts and the backlog metrics. */
  readonly statistics?: StatisticsStore | undefined;
  /** Keeps the counts that workers report, if `statistics` needs them. */
  readonly tallies?: TallyStore | undefined;
  /** The facts for `explain` and `diagnose`. Without it, `explain` uses what the required parts know. */
  readonly reasons?: ReasonStore | undefined;
  /** Keeps what people did from the command line and the dashboard. */
  readonly actions?: ActionLog | undefined;
  /** For the command line. */
  readonly migrations?: Migrations | undefined;
  /** For the option `transaction` and for transactional handlers. */
  readonly transactions?: Transactions<Tx> | undefined;
  /** Lets `manualRatchet` clean up after a test. */
  readonly testing?: TestSupport | undefined;

  /** Creates or checks the tables, as the option `migrations` says. Many nodes may call it at once. */
  open(): Promise<void>;
  /** Ends what `open` and the parts have started. It takes a bounded time while the database is away, and may be called twice. */
  close(): Promise<void>;
  /** Ends what `connect` has started, such as a pool. It is called last, also when `open` or `close` has failed. */
  disconnect?(): Promise<void>;

  /** Creates the coordinator for an app that names none. Without one, nodes find the work of other nodes by polling. */
  coordinator?(): ClusterCoordinator;
  /** Prepares a worker thread for heartbeats. Without one, the main thread sends them with `nodes.beat`. */
  heartbeatThread?(): Promise<HeartbeatThread | NoHeartbeatThread | undefined>;
  /** Creates the store's own periodic work for one worker. */
  upkeep?(clock: Clock, logger: LineLogger): StoreUpkeep;
  /** Is asked when outcomes could not be recorded, or a transaction has failed. Returns `undefined` if the store cannot remove the cause of that error. Never throws. */
  repairFor?(error: unknown): Repair | undefined;
  /** Counts connections for the log line at boot. Never rejects. */
  countConnections?(coordinator: ClusterCoordinator): Promise<ConnectionCounts | undefined>;
  /** Says how the database is reached at this moment, for `explain` and `diagnose`. */
  load?(): { readonly pooled: boolean; readonly pool?: PoolLoad | undefined };
  /** Shows each request to the metrics. The reply rejects with a `StoreError`. Without it, only claims and outcomes are measured. */
  watchRequests?(watcher: (use: RequestUse, reply: Promise<unknown>) => void): void;
}

/**
 * Describes the app that connects to a store.
 *
 * @experimental
 */
export interface StoreContext {
  readonly nodeId: string;
  /** The module options of the same names, with their defaults. Durations are in milliseconds. */
  readonly worker: boolean | 'drain';
  readonly schema: string;
  readonly migrations: 'auto' | 'check' | 'off';
  readonly pool: { readonly exchange: number; readonly client: number };
  readonly startup: { readonly onDatabaseDown: 'wait' | 'fail'; readonly timeoutMs: number };
  readonly handlerTransactions: unknown;
  /** A node whose last heartbeat is older counts as dead, unless it has registered a longer grace. */
  readonly graceMs: number;
  /** The clock of this process, to compare with the store's. Do not read it before `open`. */
  readonly clock: Pick<Clock, 'now'>;
  /** The app's modules, in which a store can find the app's own database client. */
  readonly modules: ModulesContainer;
  readonly events: EngineEvents;
  /** Returns the limits of this process's handlers. Do not call it before `open`. */
  readonly declaredLimits: () => readonly DeclaredLimit[];
}

export interface ConnectionCounts {
  /** The connections that this process keeps open for the engine. */
  readonly engine: number;
  /** The connections that it may add under load. */
  readonly underLoad: number;
  /** The limit of the server. */
  readonly max: number;
}

export type RequestUse = 'claim' | 'record' | 'service' | 'heartbeat' | 'app';
