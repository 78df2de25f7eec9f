import { afterEach, beforeEach } from '@jest/globals';
import { type INestApplicationContext, Module, type ModuleMetadata, type Type } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import {
  Job,
  type JobContext,
  type JobDefinition,
  JobScheduler,
  RatchetModule,
  type RatchetModuleOptions,
} from 'nestjs-ratchet';
import { OPEN_STORE } from '../../lib/nest/ports.js';
import { type StoreConnection } from '../../lib/store/store.js';
import { chance } from '../../lib/support/randomness.js';
import { captureLogs } from './engine-node.js';
import { createTestStore, type TestStore } from './test-store.js';
import { isVirtualTime } from './time.js';

type Handler = (payload: never, context: JobContext) => unknown;
/** By the name of the job, which is defined in place unless a definition is given. */
type Handlers = Record<
  string,
  Handler | readonly [definition: JobDefinition, handler: Handler, options?: { transactional: true }]
>;
export type Options = Partial<Omit<RatchetModuleOptions, 'dataSource' | 'database'>>;

/**
 * Real apps with the given handlers, by the public interface alone. Each test gets a new store of the kind that `RATCHET_TEST_STORE`
 * names. Registers its own hooks.
 */
export class HandlerApps {
  testStore!: TestStore;
  #logs: ReturnType<typeof captureLogs> = [];
  readonly #open: INestApplicationContext[] = [];

  constructor() {
    beforeEach(async () => {
      this.testStore = await this.createStore();
      this.#logs = captureLogs();
    });
    afterEach(async () => {
      for (const app of this.#open.splice(0)) await app.close();
      await this.testStore.drop();
    });
  }

  /** Lines above the level debug. */
  lines(pattern: RegExp): string[] {
    return this.#logs
      .filter(({ level, line }) => level !== 'debug' && pattern.test(line))
      .map(({ line }) => line);
  }

  /** The root module of such an app. */
  module(handlers: Handlers, options: Options = {}, more: ModuleMetadata = {}): Type {
    class Jobs {}
    for (const [name, given] of Object.entries(handlers)) {
      const [definition, handler, jobOptions] = typeof given === 'function' ? [undefined, given] : given;
      // A function of its own: the decorator marks it.
      const value = handler.bind(undefined);
      Object.defineProperty(Jobs.prototype, name, { value });
      ((definition ? Job(definition, jobOptions) : Job(name)) as MethodDecorator)(Jobs.prototype, name, {
        value,
      });
    }
    // The default id is random, and the ids decide which node a wakeup chooses. A run on virtual time must repeat exactly.
    const nodeId = isVirtualTime() ? { nodeId: `test-${chance.random().toString(16).slice(2, 10)}` } : {};
    const all = { ...this.storeOption(), ...nodeId, ...options } as RatchetModuleOptions;
    @Module({
      imports: [RatchetModule.forRoot(all), ...(more.imports ?? [])],
      providers: [Jobs, ...(more.providers ?? [])],
    })
    class App {}
    return App;
  }

  /** Made, and not initialized. */
  async create(module: Type): Promise<INestApplicationContext> {
    const app = await NestFactory.create(module, { abortOnError: false });
    this.#open.push(app);
    return app;
  }

  async boot(
    ...given: Parameters<HandlerApps['module']>
  ): Promise<{ app: INestApplicationContext; scheduler: JobScheduler }> {
    const app = await NestFactory.createApplicationContext(this.module(...given), { abortOnError: false });
    this.#open.push(app);
    return { app, scheduler: app.get(JobScheduler) };
  }

  protected createStore(): Promise<TestStore> {
    return createTestStore();
  }

  protected storeOption(): Options {
    return { store: this.testStore.store };
  }
}

/** Returns the connection that an app runs on. A test can spy on its parts. */
export function connectionOf(app: INestApplicationContext): StoreConnection {
  return app.get<StoreConnection>(OPEN_STORE);
}
