/** Apps with transactional handlers, on the store of a spec file. Use it only in tests that need a store with transactions. */
import { type LoggerService, type Provider } from '@nestjs/common';
import { Test, type TestingModule, type TestingModuleBuilder } from '@nestjs/testing';
import {
  JobScheduler,
  RatchetModule,
  type RatchetModuleOptions,
  RatchetRuntime,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { DebugPoints, EngineEvents } from '../../../lib/events/engine-events.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { ended } from '../../support/module/app.js';
import { connectionOf } from '../../support/handler-app.js';
import { type AppOrm } from '../../support/stores/store-entry.js';
import { StoreFixture } from './store-fixture.js';

export interface TransactionalApp {
  readonly app: TestingModule;
  readonly scheduler: JobScheduler;
  readonly runtime: RatchetRuntime;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly connection: StoreConnection;
  /** Resolves with the job once its end is recorded. */
  readonly ended: (id: string) => Promise<unknown>;
}

interface BootOptions {
  /** One of the store's `appClients`. The default is the first. */
  readonly client?: string;
  /** The size of the app's pool. */
  readonly connections?: number;
  /** Module options. */
  readonly options?: object;
  readonly prepare?: (builder: TestingModuleBuilder) => TestingModuleBuilder;
}

const silent: LoggerService = { log: () => undefined, warn: () => undefined, error: () => undefined };

export class TransactionalApps extends StoreFixture {
  #orm!: AppOrm;

  async boot(providers: Provider | Provider[], given: BootOptions = {}): Promise<TransactionalApp> {
    const { client, connections = 6, options, prepare = (builder) => builder } = given;
    this.#orm = await this.testStore.appOrm({ client, connections });
    const ratchet = RatchetModule.forRoot({
      ...this.#orm.options,
      backoff: { type: 'fixed', delay: 5, jitter: 0 },
      maxRetries: 1,
      ...options,
    } as RatchetModuleOptions);
    const builder = Test.createTestingModule({ imports: [ratchet], providers: [providers].flat() });
    const app = await prepare(builder.setLogger(silent)).compile();
    this.afterTest(() => app.close());
    await app.init();
    return {
      app,
      scheduler: app.get(JobScheduler),
      runtime: app.get(RatchetRuntime),
      events: app.get(EngineEvents),
      debug: app.get(DebugPoints),
      connection: connectionOf(app),
      ended: (id) => ended(app, id),
    };
  }

  /** Writes a note of the app inside a handler's transaction. */
  write(ctx: TransactionalJobContext, text: string): Promise<void> {
    return this.#orm.write(ctx.transaction, text);
  }

  /** Returns the committed notes. */
  notes(): Promise<string[]> {
    return this.#orm.committed();
  }
}
