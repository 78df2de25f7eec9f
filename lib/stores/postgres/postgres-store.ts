/** Connects to PostgreSQL, and creates all parts of the store. lazy-store.ts loads this file on demand. */
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import type { StoreConnection, StoreContext } from '../../store/store.js';
import { toStoreError } from './connections/classify-fault.js';
import type { DatabaseChoice } from './database-choice.js';
import { openDatabase } from './database.js';
import { partitionRepair, PartitionUpkeep } from './history/partition-upkeep.js';
import { PostgresArchive } from './history/postgres-archive.js';
import { PostgresWaitGraph } from './limits/postgres-wait-graph.js';
import { locationOf } from './location.js';
import { loginOf } from './login.js';
import { MIGRATIONS } from './migrations/index.js';
import { Migrator } from './migrations/migrator.js';
import { PostgresActionLog } from './history/postgres-action-log.js';
import { PostgresDataKeys } from './postgres-data-keys.js';
import { PostgresBucketStore } from './cluster/postgres-bucket-store.js';
import { type PostgresJobStore, postgresJobStore } from './postgres-job-store.js';
import { postgresLimitStore } from './limits/postgres-limit-store.js';
import { PostgresLockStore } from './cluster/postgres-lock-store.js';
import { postgresScheduleStore } from './schedules/postgres-schedule-store.js';
import { PostgresStatisticsStore } from './statistics/postgres-statistics-store.js';
import { postgresStreamStore } from './steps/streams.js';
import { postgresStepStore } from './steps/postgres-step-store.js';
import { postgresTestSupport } from './postgres-test-support.js';
import { PostgresReasonStore } from './reasons/postgres-reason-store.js';
import { maxConnections } from './sql/statements.js';
import { CallersTransactions } from './transactions/callers-transactions.js';
import { PostgresCoordinator } from './wakeups/postgres-coordinator.js';
import { healthToEvents } from '../../cluster/coordinators/connection-health.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/**
 * The number of connections that a worker keeps open: one for claims, one for heartbeats, and the service connection
 * for all work that may have to wait.
 */
const WORKER_CONNECTIONS = 3;

export async function connect(
  database: DatabaseChoice,
  context: StoreContext,
): Promise<StoreConnection<StoreTransaction>> {
  const link = await openDatabase(database, context);
  const jobStore = postgresJobStore({
    schema: context.schema,
    migrations: context.migrations,
    engine: link.engine,
    client: link.client,
    exchangeConnections: context.pool.exchange,
    nodeLabel: context.nodeId,
    startup: context.startup,
    logger: context.events.logger,
  });
  const { events, handlerTransactions, modules } = context;
  const transactions = new CallersTransactions(jobStore, events.logger, link, handlerTransactions, modules);
  return {
    ...partsOf(jobStore, context),
    transactions,
    disconnect: () => {
      // A failed boot disconnects without closing the transactions.
      transactions.stopFollowing();
      return link.close();
    },
  };
}

/** Returns the partition maintenance and the heartbeat thread. */
export function workerSupportOf(
  jobStore: Pick<PostgresJobStore, 'ensurePartitions' | 'beatProgram'>,
  logger: EngineLogger,
): Pick<StoreConnection, 'upkeep' | 'repairFor' | 'heartbeatThread'> {
  const reason =
    'the connection settings contain functions (stream or ssl callbacks), which cannot be passed to another thread';
  return {
    upkeep: (clock, lines) => new PartitionUpkeep(jobStore, clock, logger.writingTo(lines)),
    repairFor: (error) => partitionRepair(jobStore, error),
    heartbeatThread: async () => (await jobStore.beatProgram()) ?? { reason },
  };
}

/** Returns the parts that need nothing of the app's database client. */
export function partsOf(
  jobStore: PostgresJobStore,
  context: StoreContext,
): StoreConnection<StoreTransaction> {
  const { session } = jobStore;
  const { nodeId, worker } = context;
  const migrator = new Migrator(session, 'auto');
  const statistics = new PostgresStatisticsStore(session, context.declaredLimits);
  return {
    name: 'PostgreSQL',
    jobs: jobStore,
    queue: jobStore,
    nodes: jobStore,
    locks: new PostgresLockStore(session),
    buckets: new PostgresBucketStore(session),
    schedules: postgresScheduleStore(session),
    limits: postgresLimitStore(session),
    steps: postgresStepStore(session),
    streams: postgresStreamStore(session),
    waitGraph: new PostgresWaitGraph(session),
    statistics,
    tallies: statistics,
    reasons: new PostgresReasonStore(session, context.clock, context.graceMs),
    migrations: {
      all: MIGRATIONS,
      login: () => loginOf(session.client),
      version: () => migrator.version(),
      migrate: () => migrator.migrate(),
    },
    actions: new PostgresActionLog(session),
    dataKeys: new PostgresDataKeys(session),
    archive: new PostgresArchive(session),
    testing: postgresTestSupport(jobStore, context.graceMs),
    ...workerSupportOf(jobStore, session.logger),
    open: () => jobStore.open(),
    close: () => jobStore.close(),
    coordinator: () =>
      new PostgresCoordinator({
        session,
        nodeId,
        worker: worker !== false,
        onHealth: healthToEvents(context.events),
      }),
    location: () => locationOf(session.client, session.schemaName),
    async countConnections(coordinator) {
      const max = await maxConnections(session.client).catch(() => undefined);
      if (max === undefined) return undefined;
      const listening = coordinator instanceof PostgresCoordinator ? 1 : 0;
      const engine = worker ? WORKER_CONNECTIONS + listening : 0;
      return {
        engine,
        underLoad: worker === true ? context.pool.exchange : 0,
        max,
        maxSetting: 'max_connections',
      };
    },
    load: () => ({ pooled: session.engine.pooled, pool: session.client.load?.() }),
    watchRequests(watcher) {
      session.engine.watcher = (use, reply) =>
        watcher(
          use,
          reply.catch((error: unknown) => Promise.reject(toStoreError(error))),
        );
    },
  };
}
