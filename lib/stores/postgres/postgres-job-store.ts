/**
 * Merges the parts `jobs`, `queue` and `nodes` and the SQL-only methods into one `JobStore`, for postgres-store.ts.
 * Released apps patch the `JobStore` that they inject, and expect the engine to call the patched method. So the engine
 * must use this same object as all three parts. A new method of a part needs no change in this file.
 */
import { JobStore } from '../../store/job-store.js';
import type { HeartbeatThread } from '../../store/nodes/heartbeat-thread.js';
import { StartUp, type StartUpOptions } from '../../store/start-up.js';
import { enlist, reachedBy, transactionEnds, writerOf } from './callers-transaction.js';
import { beatProgram } from './cluster/heartbeat.js';
import { type PostgresNodes, postgresNodes } from './cluster/postgres-nodes.js';
import { type PostgresQueue, postgresQueue } from './exchange/postgres-queue.js';
import { fateOf, isClaimHeld, settleWithin } from './exchange/settle-within.js';
import { FailoverCheck } from './failover/failover-check.js';
import { ensurePartitions } from './history/partitions.js';
import { Retention } from './history/retention.js';
import { type InsertFirst, insertFirst } from './insert/insert-one.js';
import { type MigrationMode, Migrator } from './migrations/migrator.js';
import { type PostgresJobRecords, postgresJobRecords } from './postgres-job-records.js';
import { PostgresSession, type PostgresSessionOptions } from './session.js';

export interface PostgresJobStoreOptions extends PostgresSessionOptions {
  readonly migrations: MigrationMode;
  readonly startup: StartUpOptions;
}

type Parts = PostgresJobRecords & PostgresQueue & PostgresNodes;

export interface PostgresJobStore extends Parts, Required<Omit<JobStore, keyof Parts>> {
  /** The session that all other parts of the PostgreSQL store share, such as the lock, bucket and schedule stores. */
  readonly session: PostgresSession;
  /** Works like `enlist`, and inserts a job with the same statement. */
  readonly insertFirst: InsertFirst;
  /**
   * Returns the data that a worker thread needs to send heartbeats on its own connection. Returns `undefined` if the
   * connection settings cannot be passed to another thread.
   */
  beatProgram(): Promise<HeartbeatThread | undefined>;
}

type Methods = Omit<PostgresJobStore, 'features' | 'session'>;

const originals = new WeakSet<object>();

/**
 * Creates the job store for PostgreSQL 15 and later. Claims and outcomes use dedicated connections. Background work
 * that may have to wait has its own connection, the service connection. Calls from the app use the app's DataSource or
 * pool.
 */
export function postgresJobStore(options: PostgresJobStoreOptions): PostgresJobStore {
  const session = new PostgresSession(options);
  const failovers = new FailoverCheck(session);
  const retention = new Retention(session);
  const migrator = new Migrator(session, options.migrations);
  const startUp = new StartUp(migrator, options.startup, session.logger);
  const { features: jobFeatures, ...jobs } = postgresJobRecords(session, retention);
  const { features: queueFeatures, ...queue } = postgresQueue(session, failovers);
  const original: Methods = {
    ...jobs,
    ...queue,
    ...postgresNodes(session, failovers),

    open: () => startUp.run(),
    async close() {
      startUp.stop();
      retention.stop();
      await session.close();
    },
    beatProgram: () => beatProgram(session),
    async ensurePartitions(days) {
      const [row] = await session.service(ensurePartitions, [days, session.offsetMs]);
      return row?.['ahead'] as number;
    },

    enlist: (transaction) => enlist(session, transaction),
    insertFirst: (request) => insertFirst(session, request),
    transactionEnds: (ids) => transactionEnds(session, ids),
    writerOf: (transaction, jobId) => writerOf(session, transaction, jobId),
    reachedBy: (transaction) => reachedBy(session, transaction),
    stands: (claim, connection) => isClaimHeld(session, claim, connection),
    settleWithin: (transaction, settlement) =>
      session.withPartitions(() => settleWithin(session, transaction, settlement), transaction),
    noteCommitted: (settlement) =>
      session.recentWrites.settled([settlement], { recorded: [settlement.id], skipped: [] }),
    fateOf: (claim) => fateOf(session, claim),
    hasLostServer: () => failovers.hasLostServer(),
  };
  // The store inherits its methods and owns its fields, as an instance of a class does. A patch then leaves
  // `original` unchanged.
  originals.add(Object.setPrototypeOf(original, JobStore.prototype) as object);
  const features = { ...jobFeatures, ...queueFeatures };
  return Object.assign(Object.create(original) as Methods, { features, session });
}

/**
 * Returns the unpatched methods of a PostgreSQL job store, or `undefined` for an app's own `JobStore`. Like
 * `instanceof`, this function also recognizes a `Proxy` of the store, and an object that inherits from the store.
 */
export function originalOf(store: object): Methods | undefined {
  const prototype = Reflect.getPrototypeOf(store);
  if (!prototype) return undefined;
  return originals.has(prototype) ? (prototype as PostgresJobStore) : originalOf(prototype);
}
