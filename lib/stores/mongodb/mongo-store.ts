/** Creates all parts of the MongoDB store for one app. `mongoStore` calls this file. */
import { StartUp } from '../../store/start-up.js';
import type { StoreConnection, StoreContext } from '../../store/store.js';
import { Waiters } from '../../support/timing/clock.js';
import { closeClient, linkClient } from './client.js';
import { Heartbeats } from './cluster/heartbeats.js';
import { MongoBuckets } from './cluster/mongo-buckets.js';
import { MongoCoordinator } from './cluster/mongo-coordinator.js';
import { MongoLocks } from './cluster/mongo-locks.js';
import { mongoNodes } from './cluster/mongo-nodes.js';
import { countConnections, locationOf, watchPool } from './connection-facts.js';
import { Database, type MongoTransaction } from './database.js';
import { MongoActionLog } from './history/mongo-action-log.js';
import { MongoArchive } from './history/mongo-archive.js';
import { upkeepOf } from './history/retention.js';
import { mongoJobRecords } from './jobs/mongo-job-records.js';
import { MongoLimits } from './limits/mongo-limits.js';
import { MongoMigrations } from './migrations.js';
import { MongoDataKeys } from './mongo-data-keys.js';
import { mongoTestSupport } from './mongo-test-support.js';
import type { MongoStoreOptions } from './options.js';
import { ClaimWriter } from './queue/claims.js';
import { MongoQueue } from './queue/mongo-queue.js';
import { MongoReasons } from './reasons/mongo-reasons.js';
import { mongoStreams } from './steps/streams.js';
import { mongoSteps } from './steps/mongo-steps.js';
import { MongoWaitGraph } from './steps/wait-graph.js';
import { MongoSchedules } from './schedules/mongo-schedules.js';
import { MongoTransactions } from './transactions/mongo-transactions.js';
import { MongoStatistics } from './statistics/mongo-statistics.js';

export async function connect(options: MongoStoreOptions, context: StoreContext): Promise<StoreConnection> {
  const link = await linkClient(options, context);
  const database = new Database(link, context);
  const migrations = new MongoMigrations(database);
  const startUp = new StartUp(
    { migrate: () => migrations.prepare(context.migrations) },
    context.startup,
    database.logger,
  );
  const opened = new Waiters();
  const whenOpen = opened.wait(false);
  const poolLoad = watchPool(link.client);
  const claims = new ClaimWriter(database);
  const heartbeats = new Heartbeats(database);
  const statistics = new MongoStatistics(database);
  const waitGraph = new MongoWaitGraph(database);
  const connection: StoreConnection<MongoTransaction> = {
    name: 'MongoDB',
    databaseName: database.db.databaseName,
    migrations,

    queue: new MongoQueue(database, claims),

    // Jobs and history
    jobs: mongoJobRecords(database),
    archive: new MongoArchive(database),
    actions: new MongoActionLog(database),
    dataKeys: new MongoDataKeys(database),
    upkeep: (_clock, logger) => upkeepOf(database, database.logger.writingTo(logger)),

    // Transactions
    transactions: new MongoTransactions(database, options.client),

    // Nodes
    nodes: mongoNodes(database, heartbeats),
    buckets: new MongoBuckets(database),
    locks: new MongoLocks(database),
    coordinator: () => new MongoCoordinator(database, whenOpen),
    heartbeatThread: () => Promise.resolve(heartbeats.thread()),
    location: () => locationOf(database),
    countConnections: (coordinator) =>
      countConnections(database, coordinator instanceof MongoCoordinator && coordinator.mayListen),
    load: () => ({ pooled: false, pool: poolLoad() }),

    schedules: new MongoSchedules(database),

    steps: mongoSteps(database),
    streams: mongoStreams(database),
    waitGraph,

    limits: new MongoLimits(database, claims),

    // Statistics and reasons
    statistics,
    tallies: statistics,
    reasons: new MongoReasons(database, migrations, waitGraph),
    testing: mongoTestSupport(database),

    async open() {
      context.bootFailed?.throwIfAborted();
      await startUp.run();
      // The client may have connected after the listener below has closed it. The engine then closes it again.
      context.bootFailed?.throwIfAborted();
      opened.notify();
    },
    close() {
      startUp.stop();
      database.close();
      return Promise.resolve();
    },
    async disconnect() {
      if (!link.isApps) await closeClient(link.client);
    },
    watchRequests(watcher) {
      database.watcher = watcher;
    },
  };
  context.bootFailed?.addEventListener('abort', () => {
    void connection.close().then(() => connection.disconnect?.());
  });
  return connection;
}
