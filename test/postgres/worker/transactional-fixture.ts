import { type LoggerService, type Type } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import { JobScheduler, RatchetModule, RatchetRuntime } from 'nestjs-ratchet';
import { DataSource, type DataSourceOptions } from 'typeorm';
import { HandlerRegistry } from '../../../lib/jobs/handler-registry.js';
import { DebugPoints, EngineEvents } from '../../../lib/events/engine-events.js';
import { DataSourceTransactions } from '../../../lib/stores/postgres/transactions/data-source-transactions.js';
import { CallersTransactions } from '../../../lib/stores/postgres/transactions/callers-transactions.js';
import { sqlAppTransactions } from '../../../lib/stores/postgres/transactions/sql-app-transactions.js';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { testLogger } from '../../support/test-logger.js';
import { HandlerTransactions } from '../../../lib/worker/execution/handler-transactions.js';
import { ended } from '../../support/module/app.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { postgresJobStoreOf } from '../../support/postgres-job-store.js';
import { OPEN_STORE } from '../../../lib/nest/ports.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';

export interface TransactionalApp {
  readonly app: TestingModule;
  readonly source: DataSource;
  readonly scheduler: JobScheduler;
  readonly runtime: RatchetRuntime;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly store: PostgresJobStore;
  /** The job's end. */
  readonly ended: (id: string) => Promise<unknown>;
}

const silent: LoggerService = { log: () => undefined, warn: () => undefined, error: () => undefined };

/** Apps with a DataSource of their own, on one database with a table of notes. */
export class TransactionalFixture {
  database!: TestDatabase;
  readonly #open: { app: TestingModule; source: DataSource }[] = [];

  async open(): Promise<void> {
    this.database = await createMigratedDatabase();
    await this.database.query('create table note (text text)');
  }

  async boot(
    handlers: Type | Type[],
    {
      source: sourceOptions = {},
      options = {},
      make = (given) => new DataSource(given),
      url = this.database.url,
      guardMs,
    }: {
      source?: object;
      options?: object;
      make?: (options: DataSourceOptions) => DataSource;
      url?: string;
      /** How long a statement of ours may be without an answer on a connection of the DataSource. */
      guardMs?: number;
    } = {},
  ): Promise<TransactionalApp> {
    const source = make({ type: 'postgres', url, poolSize: 6, applicationName: 'the-app', ...sourceOptions });
    await source.initialize();
    const testing = Test.createTestingModule({
      imports: [
        RatchetModule.forRoot({
          dataSource: source,
          backoff: { type: 'fixed', delay: 5, jitter: 0 },
          maxRetries: 1,
          ...options,
        }),
      ],
      providers: [handlers].flat(),
    }).setLogger(silent);
    if (guardMs !== undefined) {
      testing.overrideProvider(HandlerTransactions).useFactory({
        factory: (
          { jobs: store }: { jobs: PostgresJobStore },
          registry: HandlerRegistry,
          events: EngineEvents,
          debug: DebugPoints,
        ) =>
          new HandlerTransactions({
            store: {
              name: 'PostgreSQL',
              transactions: Object.assign(new CallersTransactions(store, testLogger()), {
                forHandlers: sqlAppTransactions(
                  store,
                  new DataSourceTransactions(source, testLogger(), guardMs),
                ),
              }),
            },
            handlers: registry,
            worker: true,
            clock: new SystemClock(),
            events,
            debug,
          }),
        inject: [OPEN_STORE, HandlerRegistry, EngineEvents, DebugPoints],
      });
    }
    const app = await testing.compile();
    this.#open.push({ app, source });
    await app.init();
    return {
      app,
      source,
      scheduler: app.get(JobScheduler),
      runtime: app.get(RatchetRuntime),
      events: app.get(EngineEvents, { strict: false }),
      debug: app.get(DebugPoints, { strict: false }),
      store: postgresJobStoreOf(app),
      ended: (id) => ended(app, id),
    };
  }

  async notes(): Promise<string[]> {
    return (await this.database.query<{ text: string }>('select text from note order by text')).map(
      ({ text }) => text,
    );
  }

  async clear(): Promise<void> {
    for (const { app, source } of this.#open.splice(0)) {
      await app.close();
      if (source.isInitialized) await source.destroy();
    }
    await this.database.query('truncate note, ratchet.job');
  }

  async close(): Promise<void> {
    await this.clear();
    await this.database.drop();
  }
}
