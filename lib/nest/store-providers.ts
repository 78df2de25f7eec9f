/**
 * Lists the providers that connect to the app's store and open it. These providers also offer the parts of the store
 * under their own tokens. `engineProviders` includes this list.
 */
import type { Provider } from '@nestjs/common';
import { ModuleRef, ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../errors/catalogue.js';
import { optionalTransactions } from '../jobs/definition/job-hooks.js';
import { withInstanceName } from '../errors/instance-error.js';
import { EngineEvents } from '../events/engine-events.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { BucketStore } from '../store/buckets/bucket-store.js';
import { declaredLimits, LimitStore } from '../store/limits/limit-store.js';
import { RatchetStore } from '../store/ratchet-store.js';
import { ScheduleStore } from '../store/schedules/schedule-store.js';
import { StatisticsStore } from '../store/operations/statistics-store.js';
import type { StoreConnection, StoreContext } from '../store/store.js';
import { hasMethods } from '../support/input/shapes.js';
import { Clock } from '../support/timing/clock.js';
import { BackgroundOpen } from './background-open.js';
import {
  CONNECTION,
  factoryProvider,
  NODE_ID,
  OPEN_STORE,
  type PortOf,
  portProvider,
  type Replacements,
  RESOLVED_OPTIONS,
  STORE_CONTEXT,
} from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';
import { providerWithServices } from './services.js';
import { getRatchetToken } from './instances/instance-tokens.js';
import { exclusiveStore } from './instances/exclusive-store.js';
import { InstanceDirectory } from './instances/instance-directory.js';

type RequiredKeys<T> = { [Key in keyof T]-?: undefined extends T[Key] ? never : Key }[keyof T];

/** The compiler asks for every required member of a connection. */
// prettier-ignore
const REQUIRED_MEMBERS = Object.keys({
  name: 0, jobs: 0, queue: 0, nodes: 0, locks: 0, buckets: 0, schedules: 0, limits: 0, steps: 0, streams: 0,
  waitGraph: 0, statistics: 0, tallies: 0, reasons: 0, actions: 0, dataKeys: 0, archive: 0, testing: 0,
  open: 0, close: 0, coordinator: 0, location: 0,
} satisfies Record<RequiredKeys<StoreConnection>, 0>) as (keyof StoreConnection)[];

export function storeProviders(ports: Replacements): Provider[] {
  /**
   * Returns the provider of a port, which is a part of Ratchet that the app can replace. The port's default comes from
   * the store. The provider does not wait for the store to open, because a custom provider of the app may inject this
   * port.
   *
   * The provider also injects `RatchetStore`, because Nest reports only direct dependency cycles. Without that injection, a
   * custom store that injects this port would hang the boot without an error.
   */
  const fromStore = <Port extends keyof Replacements>(
    port: Port,
    useFactory: (store: StoreConnection) => PortOf<Port>,
  ) => portProvider(ports, port, { inject: [CONNECTION, RatchetStore], useFactory });
  return [
    factoryProvider(
      STORE_CONTEXT,
      [
        RESOLVED_OPTIONS,
        NODE_ID,
        ModulesContainer,
        ModuleRef,
        EngineEvents,
        HandlerRegistry,
        InstanceDirectory,
      ],
      storeContext,
    ),
    factoryProvider(BackgroundOpen, [RESOLVED_OPTIONS, InstanceDirectory, EngineEvents], backgroundOpen),
    portProvider(ports, 'store', {
      inject: [RESOLVED_OPTIONS],
      // The options lack a store only if the app has replaced this provider.
      useFactory: ({ store }: ResolvedOptions) => store as RatchetStore,
    }),
    factoryProvider(
      CONNECTION,
      [RatchetStore, RESOLVED_OPTIONS, STORE_CONTEXT, InstanceDirectory, BackgroundOpen],
      connect,
    ),
    factoryProvider(OPEN_STORE, [CONNECTION, RESOLVED_OPTIONS], open),
    fromStore('lockStore', (store) => store.locks),
    fromStore('coordinator', (store) => store.coordinator()),
    providerWithServices(ScheduleStore, ['store'], ({ store }) => store.schedules),
    providerWithServices(BucketStore, ['store'], ({ store }) => store.buckets),
    providerWithServices(StatisticsStore, ['store'], ({ store }) => store.statistics),
    providerWithServices(LimitStore, ['store'], ({ store }) => store.limits),
  ];
}

/**
 * With `migrations: 'off'`, the boot must not depend on the database. But one of several instances must not use its
 * tables before `exclusiveStore` has checked them. So such an instance opens its store in the background too.
 */
function backgroundOpen(
  options: ResolvedOptions,
  { entries }: InstanceDirectory,
  { logger }: EngineEvents,
): BackgroundOpen | null {
  const checksLate = options.migrations === 'off' && entries.length > 1;
  return checksLate || options.startup.onDatabaseDown === 'continue'
    ? new BackgroundOpen(options, logger.named('RatchetStore'))
    : null;
}

function storeContext(
  { engine, schema, migrations, pool, startup, handlerTransactions }: ResolvedOptions,
  nodeId: string,
  modules: ModulesContainer,
  moduleRef: ModuleRef,
  events: EngineEvents,
  handlers: HandlerRegistry,
  { bootFailure }: InstanceDirectory,
): StoreContext {
  const clockToken = getRatchetToken(Clock, engine.instance);
  return {
    nodeId,
    worker: engine.worker,
    schema,
    migrations,
    pool,
    // With `'continue'`, `BackgroundOpen` repeats the attempts, so the store must not wait.
    startup: { ...startup, onDatabaseDown: startup.onDatabaseDown === 'wait' ? 'wait' : 'fail' },
    handlerTransactions,
    graceMs: engine.heartbeat.graceMs,
    // The clock is looked up on each use instead of being injected. A custom clock may inject `LockStore`, which would
    // create a cycle.
    clock: { now: () => moduleRef.get<Clock>(clockToken).now() },
    modules,
    events,
    declaredLimits: () => declaredLimits(handlers.all()),
    bootFailed: bootFailure.signal,
  };
}

/** Connects to the store, and checks that it has all required parts. */
async function connect(
  store: RatchetStore,
  options: ResolvedOptions,
  context: StoreContext,
  directory: InstanceDirectory,
  background: BackgroundOpen | null,
): Promise<StoreConnection> {
  if (!hasMethods(store, 'connect')) {
    const problem =
      'must provide a Store, such as memoryStore(), but the value of the provider RatchetStore has no method connect. ' +
      'See node_modules/nestjs-ratchet/docs/stores.md.';
    throw withInstanceName(
      ratchetError('INVALID_OPTION', [{ option: 'store', problem }]),
      options.engine.instance,
    );
  }
  const connecting = async (): Promise<Partial<StoreConnection> | undefined> => await store.connect(context);
  const connection = await connecting().catch((error: unknown) => {
    throw withInstanceName(error, options.engine.instance);
  });
  const lacking = REQUIRED_MEMBERS.filter((part) => !connection?.[part]);
  if (lacking.length === 0) {
    const exclusive = exclusiveStore(connection as StoreConnection, options, directory);
    return background?.guard(exclusive) ?? exclusive;
  }
  await connection?.disconnect?.();
  const problem =
    `returned an incomplete connection. The result of connect() must also have ${lacking.join(', ')}. ` +
    'See node_modules/nestjs-ratchet/docs/writing-a-store.md.';
  throw ratchetError('INVALID_OPTION', [{ option: 'store', problem }]);
}

/**
 * Opens the store. If that fails, the store is closed here, because Nest calls no shutdown hooks for an app that did
 * not start.
 */
async function open(store: StoreConnection, options: ResolvedOptions): Promise<StoreConnection> {
  try {
    requireSupport(store, options);
    await store.open();
    return store;
  } catch (error) {
    for (const end of ['close', 'disconnect'] as const)
      await Promise.resolve()
        .then(() => store[end]?.())
        .catch(() => undefined);
    throw withInstanceName(error, options.engine.instance);
  }
}

/** Rejects the module options that need something that the store lacks. */
function requireSupport(store: StoreConnection, options: ResolvedOptions): void {
  const refuse = (option: string, lack: string): never => {
    throw ratchetError('STORE_UNSUPPORTED', store.name, `the module option ${option}`, lack);
  };
  if (options.transaction && !store.transactions && !optionalTransactions.has(options.transaction))
    refuse('transaction', 'transactions');
  if (options.handlerTransactions && !store.transactions?.forHandlers)
    refuse('handlerTransactions', 'transactions for handlers');
}
