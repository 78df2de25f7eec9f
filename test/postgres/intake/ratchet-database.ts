import { type DataSource } from 'typeorm';
import { NoCoordinator, type Wakeup } from '../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { connectionConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { DataSourceSqlClient } from '../../../lib/stores/postgres/connections/data-source-sql-client.js';
import { postgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { SchedulerChildIntake } from '../../../lib/client/enqueue/child-intake.js';
import { JobMaker } from '../../../lib/client/enqueue/job-maker.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { testLogger } from '../../support/test-logger.js';
import { testIntake, testScheduler } from '../../support/client-parts.js';
import { resultWaiter } from '../../support/results.js';
import { TYPEORM_VERSIONS } from './typeorm-versions.js';
import { CallersTransactions } from '../../../lib/stores/postgres/transactions/callers-transactions.js';

/** The way in of an app: its database, its DataSource, the store, the intake and the scheduler over them. */
export async function createRatchetDatabase(
  options: { make?: (url: string) => DataSource; ambient?: () => unknown } = {},
) {
  const database = await createMigratedDatabase();
  const source = (options.make ?? TYPEORM_VERSIONS[0].make)(database.url);
  await source.initialize();
  const store = postgresJobStore({
    schema: 'ratchet',
    migrations: 'auto',
    engine: connectionConfigOf(source),
    client: new DataSourceSqlClient(source),
    logger: testLogger(),
    exchangeConnections: 1,
    nodeLabel: 'test',
    startup: { onDatabaseDown: 'fail', timeoutMs: 10_000 },
  });
  await store.open();
  const wakeups: Wakeup[] = [];
  const messages = new ClusterMessages(new NoCoordinator(), 'test');
  messages.onWakeup((wakeup) => wakeups.push(wakeup));
  const events = new EngineEvents();
  const intake = testIntake({
    store,
    messages,
    events,
    transactions: new CallersTransactions(store, testLogger(), { dataSource: source }),
    ambient: options.ambient,
  });
  const maker = new JobMaker({ payloadBytes: 1_000_000, idempotencyExpiryMs: 86_400_000 });
  const results = resultWaiter({ store, messages, events });
  return {
    database,
    source,
    store,
    messages,
    wakeups,
    intake,
    events,
    results,
    children: new SchedulerChildIntake(intake, maker, results, events),
    scheduler: testScheduler({ intake, maker, store, messages, events, results }),
    /** Ids of live jobs with what tells them apart, in order of id. */
    live: () =>
      database.query<{ id: string; name: string; business_key: string | null }>(
        'select id, name, business_key from ratchet.job order by id',
      ),
    async close() {
      await results.close();
      await intake.close();
      await store.close();
      await source.destroy();
      await database.drop();
    },
  };
}

export type RatchetDatabase = Awaited<ReturnType<typeof createRatchetDatabase>>;
