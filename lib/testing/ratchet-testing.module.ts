/**
 * The module that users import in tests without a database. It runs the providers of `RatchetModule` on a memory store,
 * and replaces a few of those providers.
 */

import { type DynamicModule, type FactoryProvider, Module, type Provider } from '@nestjs/common';
import { ModulesContainer } from '@nestjs/core';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { ratchetError } from '../errors/catalogue.js';
import { optionalTransactions } from '../jobs/definition/job-hooks.js';
import { JobMaker } from '../client/enqueue/job-maker.js';
import { Intake } from '../client/enqueue/intake/intake.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { RatchetLimits } from '../client/control/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { DefaultNodeIdentity, NodeIdentityProvider } from '../cluster/node-identity.js';
import { LoneStartupCoordinator, StartupCoordinator } from '../cluster/startup-coordinator.js';
import { EngineEvents } from '../events/engine-events.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { connectOptions } from '../nest/app-providers.js';
import { guardModuleGraph } from '../nest/boot-checks.js';
import { BootReport } from '../nest/boot-report.js';
import type { RatchetSettings } from '../nest/options.js';
import {
  factoryProvider,
  PORT_TOKENS,
  type RatchetExtras,
  readExtras,
  RESOLVED_OPTIONS,
  WORKER_PARTS,
} from '../nest/ports.js';
import {
  engineProviders,
  ratchetStatistics,
  STATISTICS_SERVICES,
  INTAKE_SERVICES,
  intakeOptions,
  RECURRING_SERVICES,
  recurringScheduler,
} from '../nest/providers.js';
import { instanceMetadata } from '../nest/ratchet-core.module.js';
import { type ResolvedOptions, resolveOptions } from '../nest/resolve-options.js';
import { providerWithServices, type Services } from '../nest/services.js';
import { BucketStore } from '../store/buckets/bucket-store.js';
import type { Settlement } from '../store/queue/exchange.js';
import { LimitStore } from '../store/limits/limit-store.js';
import { LockStore } from '../store/locks/lock-store.js';
import { RatchetStore } from '../store/ratchet-store.js';
import { MemoryStore } from '../stores/memory/memory-store.js';
import { readOption } from '../support/input/option-section.js';
import { accept, isDate, isPlainObject } from '../support/input/reader.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { Clock, realTime } from '../support/timing/clock.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import type { JobSource } from './job-source.js';
import { manualProviders, TESTER_SERVICES, testerOf } from './manual-providers.js';
import { missingLocks, missingPart } from './missing-part.js';
import { ManualRuntime } from './manual-runtime.js';
import { type MockTransactionOption, MockTransactions, readMockTransaction } from './mock-transactions.js';
import { ImmediateIntake, privateStore } from './private-store.js';
import { RatchetTester } from './ratchet-tester.js';
import { readScheduleFilter, type SchedulesOption } from './test-schedules.js';
import { getRatchetToken } from '../nest/instances/instance-tokens.js';

/**
 * The options of `RatchetTestingModule.forRoot`. They include the settings of `RatchetModule`, so a test can reuse the
 * app's settings. Settings for connections, polling and shutdown are validated, but have no effect.
 */
export type RatchetTestingOptions = Omit<RatchetSettings, 'transaction'> &
  Pick<RatchetExtras, 'name' | 'group' | 'isGlobal' | 'imports' | 'extraProviders' | 'retryPolicy'> & {
    /**
     * The time at which the clock starts. The clock then only moves when the tester moves it.
     *
     * @defaultValue the current real time
     */
    startAt?: Date | undefined;
    /**
     * Which recurring schedules fire when the tester moves the clock: `false` for none, a list of ids, or a function
     * that is called with each id. `RatchetTester.fire` works for every schedule.
     *
     * @defaultValue `true`, so all schedules fire
     */
    schedules?: SchedulesOption | undefined;
    /**
     * The object that transactional handlers and steps get as their `transaction`, and handlers also as `ctx.manager`.
     * A function is called for each transaction, and returns the object. Jobs, signals, cancels and changes
     * of limits in the transaction take effect only if the handler or step succeeds.
     *
     * Changes to schedules take effect immediately. If the mock is itself a function, as a Knex transaction is, pass `() =>
     * mock`.
     *
     * @defaultValue none: transactional handlers and steps fail with `TESTING_NEEDS_DATABASE`
     */
    mockTransaction?: MockTransactionOption | undefined;
  };

/**
 * `RatchetTestingOptions`, but numbers, booleans and durations may also be strings.
 *
 * @inline
 */
type TestingOptionsInput = WithStrings<
  RatchetTestingOptions,
  | 'context'
  | 'encryption'
  | 'handlerTransactions'
  | 'imports'
  | 'extraProviders'
  | 'retryPolicy'
  | 'startAt'
  | 'schedules'
  | 'mockTransaction'
>;

/**
 * Replaces `RatchetModule` in unit tests. It needs no database and keeps jobs in memory. Jobs run and time passes only
 * when you call {@link RatchetTester}.
 *
 * These features work as in production: due times, priorities and their ageing, retries, snoozes, timeouts, the dead
 * letter and `redrive`, `cancel`, business and idempotency keys, children, progress, limits and `RatchetLimits`, steps,
 * signals, batches, and recurring schedules from `@Recurring` or `RecurringScheduler`.
 *
 * A job that is enqueued in the app's own transaction is stored immediately, and a rollback does not remove it.
 * Transactional handlers and steps need the option `mockTransaction`, or a database with {@link manualRatchet}.
 *
 * @example
 * ```ts
 * const app = await Test.createTestingModule({
 *   imports: [RatchetTestingModule.forRoot()],
 *   providers: [InvoiceJobs, { provide: Mailer, useValue: mailer }],
 * }).compile();
 * await app.get(JobScheduler).enqueue(SendInvoice, { orderId: '7' });
 * expect(await RatchetTester.of(app).runNext()).toMatchObject({ outcome: 'succeeded' });
 * ```
 */
@Module({})
export class RatchetTestingModule {
  /**
   * Creates the module. Most options are validated when the module is compiled.
   *
   * @throws `INVALID_OPTION` if an option is invalid.
   * @throws `TESTING_NEEDS_DATABASE` if an option needs a database, such as `dataSource`.
   */
  static forRoot(options?: TestingOptionsInput): DynamicModule;
  /**
   * Creates the module. This overload does not accept strings for numbers or booleans. It comes last, so that
   * `Parameters<>` gives the exact option types.
   */
  static forRoot(options?: RatchetTestingOptions): DynamicModule;
  static forRoot(options: TestingOptionsInput = {}): DynamicModule {
    requireObject(options);
    const { isGlobal, ...identity } = readExtras({
      isGlobal: options.isGlobal,
      name: options.name,
      group: options.group,
    });
    const instance = instanceMetadata(identity, providers(options), options.extraProviders);
    return {
      module: RatchetTestingModule,
      global: isGlobal,
      imports: [...instance.imports, ...(options.imports ?? [])],
      providers: instance.providers,
      exports: [...instance.exports, getRatchetToken(RatchetTester, identity.name)],
    };
  }
}

/** Checks that the options are an object. The error does not show the value, which could be a URL with a password. */
function requireObject(options: unknown): void {
  if (isPlainObject(options)) return;
  const problem = 'must be an object, or be left out.';
  throw ratchetError('INVALID_OPTION', [{ option: 'options', problem }], undefined, 'RatchetTestingModule');
}

/** The options of `RatchetModule` that need a database. The testing module rejects them. */
const DATABASE_OPTIONS: readonly string[] = [
  'dataSource',
  'connection',
  'database',
  'transaction',
  ...Object.keys(PORT_TOKENS).filter((port) => port !== 'retryPolicy'),
];
const MODULE_ONLY_OPTIONS: readonly string[] = [
  'name',
  'group',
  'isGlobal',
  'imports',
  'extraProviders',
  'retryPolicy',
  'startAt',
  'schedules',
  'mockTransaction',
] satisfies (keyof RatchetTestingOptions)[];

/**
 * Validates the options in the same way as `RatchetModule`, and adds a memory store.
 *
 * @throws `INVALID_OPTION`, `TESTING_NEEDS_DATABASE`
 */
function resolveTestingOptions(options: TestingOptionsInput, clock: Clock): ResolvedOptions {
  const settings: Record<string, unknown> = {};
  for (const [key, value] of Object.entries<unknown>(options)) {
    if (optionalTransactions.has(value as object)) continue;
    if (DATABASE_OPTIONS.includes(key) && value !== undefined) {
      throw ratchetError('TESTING_NEEDS_DATABASE', `RatchetTestingModule.forRoot: ${key}`);
    }
    if (!MODULE_ONLY_OPTIONS.includes(key)) settings[key] = value;
  }
  const resolved = resolveOptions(
    { ...settings, store: new MemoryStore(clock, { isRealTime: false }) },
    false,
    options.name,
  );
  // A worker refuses to boot if it has transactional handlers but no database. Setting `worker: false` avoids that
  // check, so the test fails only when such a handler is about to run.
  return { ...resolved, handlerTransactions: undefined, engine: { ...resolved.engine, worker: false } };
}

/** The node id that appears in events and executions. */
const TESTING_NODE = 'testing';

function providers(options: TestingOptionsInput): Provider[] {
  const own = ownProviders(options);
  // `BootReport` and `LaneWatch` are left out, because they only write log lines about a cluster.
  const leftOut = new Set<unknown>([BootReport, LaneWatch, ...own.map(({ provide }) => provide)]);
  const ordinary = engineProviders({ retryPolicy: options.retryPolicy }, RatchetTestingModule).filter(
    (provider) => !('provide' in provider && leftOut.has(provider.provide)),
  );
  return [...ordinary, ...own];
}

function ownProviders(options: TestingOptionsInput): FactoryProvider[] {
  const startAt = readOption(options.startAt ?? realTime.now(), 'startAt', accept.when(isDate, 'a Date'));
  const startMs = startAt.getTime();
  const fires = readOption(options.schedules, 'schedules', readScheduleFilter);
  const { mockTransaction } = options;
  if (mockTransaction !== undefined) readOption(mockTransaction, 'mockTransaction', readMockTransaction);
  return [
    ...manualProviders(() => startMs),
    factoryProvider(RESOLVED_OPTIONS, [ModulesContainer, Clock, EngineEvents], (modules, clock, events) => {
      guardModuleGraph(modules, RatchetTestingModule);
      const resolved = resolveTestingOptions(connectOptions(options, modules, events), clock);
      events.logger.silence(resolved.silenceWarnings);
      return resolved;
    }),
    factoryProvider(NodeIdentityProvider, [], () => new DefaultNodeIdentity(TESTING_NODE)),
    factoryProvider(StartupCoordinator, [], () => new LoneStartupCoordinator()),
    factoryProvider(LockStore, [], missingLocks),
    factoryProvider(BucketStore, [], () => missingPart(BucketStore)),
    factoryProvider(
      RatchetStore,
      [RESOLVED_OPTIONS, HandlerRegistry, EngineEvents],
      ({ store }: ResolvedOptions, handlers, events) => privateStore(store as MemoryStore, handlers, events),
    ),
    providerWithServices(
      Intake,
      [...INTAKE_SERVICES, 'clock'],
      (given) =>
        new ImmediateIntake({
          ...intakeOptions(given),
          clock: given.clock,
          mocks: new MockTransactions(mockTransaction),
        }),
    ),
    // In tests, `RecurringScheduler` has no access to transactions. It ignores a `transaction` that is passed to
    // `create`, `update` and similar methods.
    providerWithServices(RecurringScheduler, RECURRING_SERVICES, recurringScheduler),
    // In tests, `RatchetLimits` emits no events. Pausing a limit in a test's setup then adds nothing to the events that
    // the test asserts.
    factoryProvider(
      RatchetLimits,
      [LimitStore, ClusterMessages, Intake, JobMaker],
      (store, messages, intake, maker) =>
        new RatchetLimits({ store, messages, intake, maker, tenantField: maker.context?.tenant }),
    ),
    // Statistics are cached for a few seconds, and that cache must expire by the tester's clock.
    providerWithServices(RatchetStatistics, [...STATISTICS_SERVICES, 'clock'], (given) =>
      ratchetStatistics(given, given.clock),
    ),
    providerWithServices(RatchetTester, [...TESTER_SERVICES, 'debug'], (app) =>
      testerOf(app, { fires, transactionsOf: (source) => mockHandlerTransactions(app, source) }),
    ),
    factoryProvider(
      RatchetRuntime,
      [WORKER_PARTS, RatchetTester],
      (parts: WorkerParts, tester) => new ManualRuntime(parts, tester),
    ),
  ];
}

/** Returns `undefined` if the test has not set the option `mockTransaction`. */
function mockHandlerTransactions(
  { intake, handlers, events, debug }: Services<['intake', 'handlers', 'events', 'debug']>,
  source: JobSource,
): HandlerTransactions | undefined {
  const settle = async (settlement: Settlement): Promise<boolean> =>
    (await source.settle(settlement)) !== 'lost';
  const forHandlers = (intake as ImmediateIntake).mocks.forHandlers(settle);
  if (!forHandlers) return undefined;
  const store = { name: 'memory', transactions: { ...intake.transactions, forHandlers } };
  return new HandlerTransactions({ store, handlers, events, debug, worker: false, clock: realTime });
}
