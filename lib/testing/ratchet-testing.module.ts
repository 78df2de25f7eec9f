/** The module for tests without a database. It has the providers of `RatchetModule` on a memory store, and replaces a few of them. */

import { type DynamicModule, type FactoryProvider, Module, type Provider } from '@nestjs/common';
import { DiscoveryModule, ModulesContainer } from '@nestjs/core';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { Intake } from '../client/intake/intake.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { RatchetLimits } from '../client/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { DefaultNodeIdentity, NodeIdentityProvider } from '../cluster/node-identity.js';
import { LoneStartupCoordinator, StartupCoordinator } from '../cluster/startup-coordinator.js';
import { EngineEvents } from '../events/engine-events.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { guardModuleGraph } from '../nest/boot-checks.js';
import { BootReport } from '../nest/boot-report.js';
import { type Discovered, DiscoveredHandlers } from '../nest/handlers/invoker.js';
import type { RatchetSettings } from '../nest/options.js';
import {
  CONNECTION,
  made,
  NODE_ID,
  PORT_TOKENS,
  type RatchetExtras,
  readExtras,
  RESOLVED_OPTIONS,
  STORE,
  WORKER_PARTS,
} from '../nest/ports.js';
import {
  engineProviders,
  handlersProvider,
  INTAKE_SERVICES,
  intakeOptions,
  RECURRING_SERVICES,
  recurringScheduler,
} from '../nest/providers.js';
import { CORE_EXPORTS } from '../nest/ratchet-core.module.js';
import { type ResolvedOptions, resolveOptions } from '../nest/resolve-options.js';
import { madeOf } from '../nest/services.js';
import { BucketStore } from '../store/bucket-store.js';
import { JobStore } from '../store/job-store.js';
import { LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import { missingPart } from '../store/missing-part.js';
import { StatisticsStore } from '../store/statistics-store.js';
import { MemoryStore } from '../stores/memory/memory-store.js';
import { readOption } from '../support/input/option-section.js';
import { accept, isDate } from '../support/input/reader.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { Clock } from '../support/timing/clock.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import { manualProviders, TESTER_SERVICES, testerOf } from './manual-providers.js';
import { ManualRuntime } from './manual-runtime.js';
import { ImmediateIntake, privateConnection } from './private-store.js';
import { RatchetTester } from './ratchet-tester.js';
import { TestingNeedsDatabaseError } from './testing-errors.js';

/**
 * What `RatchetTestingModule.forRoot` takes: the settings of `RatchetModule`, so that a test can use the app's own. Those
 * about connections, polling and shutdown are checked and have no effect.
 */
export type RatchetTestingOptions = Omit<RatchetSettings, 'transaction'> &
  Pick<RatchetExtras, 'isGlobal' | 'imports' | 'extraProviders' | 'retryPolicy'> & {
    /** The time at the beginning. It stands still until the tester moves it. @defaultValue the real one */
    startAt?: Date | undefined;
  };

/** The same options, in which numbers, booleans and durations may be strings. */
type TestingOptionsInput = WithStrings<
  RatchetTestingOptions,
  'handlerTransactions' | 'imports' | 'extraProviders' | 'retryPolicy' | 'startAt'
>;

/**
 * `RatchetModule` for unit tests: no database, nothing runs by itself, time stands still. Jobs are kept in memory, run by the
 * engine's own executor when {@link RatchetTester} says so, and known to `JobScheduler` as usual: due times, priorities
 * and their ageing, retries, snoozes, timeouts, the dead letter and `redrive`, `cancel`, business and idempotency keys,
 * children, progress, limits and `RatchetLimits`, steps, signals and batches, recurring schedules (those of `@Recurring` and of `RecurringScheduler`).
 *
 * A job that is enqueued with `{ transaction }` is recorded at once, and a rollback is not seen.
 * What needs a database (a transactional handler or step) fails with `TESTING_NEEDS_DATABASE`: see {@link manualRatchet}.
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
   * @throws InvalidOptionError (when the module is compiled), TestingNeedsDatabaseError for options about a database.
   */
  static forRoot(options?: TestingOptionsInput): DynamicModule;
  /** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
  static forRoot(options?: RatchetTestingOptions): DynamicModule;
  static forRoot(options: TestingOptionsInput = {}): DynamicModule {
    return {
      module: RatchetTestingModule,
      global: readExtras({ isGlobal: options.isGlobal }).isGlobal,
      imports: [DiscoveryModule, ...(options.imports ?? [])],
      providers: [...(options.extraProviders ?? []), ...providers(options)],
      exports: [...CORE_EXPORTS, RatchetTester],
    };
  }
}

/** Known to `RatchetModule`, and impossible here. */
const NEED_DATABASE: readonly string[] = [
  'dataSource',
  'connection',
  'database',
  'store',
  'transaction',
  ...Object.keys(PORT_TOKENS).filter((port) => port !== 'retryPolicy'),
];
const OF_THE_MODULE: readonly string[] = [
  'isGlobal',
  'imports',
  'extraProviders',
  'retryPolicy',
  'startAt',
] satisfies (keyof RatchetTestingOptions)[];

/**
 * Checked as `RatchetModule` checks them.
 *
 * @throws InvalidOptionError, TestingNeedsDatabaseError
 */
function resolveTestingOptions(options: TestingOptionsInput, clock: Clock): ResolvedOptions {
  const settings: Record<string, unknown> = {};
  for (const [key, value] of Object.entries<unknown>(options)) {
    if (NEED_DATABASE.includes(key) && value !== undefined) {
      throw new TestingNeedsDatabaseError(`RatchetTestingModule.forRoot: ${key}`);
    }
    if (!OF_THE_MODULE.includes(key)) settings[key] = value;
  }
  const resolved = resolveOptions({ ...settings, store: new MemoryStore(clock, { isRealTime: false }) });
  // A process without a worker may have transactional handlers and no database. The tester rejects them when they are to run.
  return { ...resolved, handlerTransactions: undefined, engine: { ...resolved.engine, worker: false } };
}

/** The node that events and executions name. */
const TESTING_NODE = 'testing';

function providers(options: TestingOptionsInput): Provider[] {
  const own = ownProviders(options);
  // The boot report and the lane watch only write log lines about a cluster.
  const leftOut = new Set<unknown>([BootReport, LaneWatch, ...own.map(({ provide }) => provide)]);
  const ordinary = engineProviders({ retryPolicy: options.retryPolicy }, RatchetTestingModule).filter(
    (provider) => !('provide' in provider && leftOut.has(provider.provide)),
  );
  return [AppBoot, ...ordinary, ...own];
}

function ownProviders(options: TestingOptionsInput): FactoryProvider[] {
  const startAt = readOption(options.startAt ?? new Date(), 'startAt', accept.when(isDate, 'a Date'));
  const startMs = startAt.getTime();
  return [
    ...manualProviders(() => startMs),
    made(RESOLVED_OPTIONS, [ModulesContainer, Clock], (modules, clock) => {
      guardModuleGraph(modules, RatchetTestingModule);
      return resolveTestingOptions(options, clock);
    }),
    made(NODE_ID, [], () => TESTING_NODE),
    made(NodeIdentityProvider, [], () => new DefaultNodeIdentity(TESTING_NODE)),
    made(StartupCoordinator, [], () => new LoneStartupCoordinator()),
    handlersProvider(HandlersUnderTest),
    ...[JobStore, LockStore, BucketStore].map(needsDatabase),
    made(STORE, [CONNECTION, HandlerRegistry, EngineEvents], privateConnection),
    madeOf(
      Intake,
      [...INTAKE_SERVICES, 'clock'],
      (given) => new ImmediateIntake({ ...intakeOptions(given), clock: given.clock }),
    ),
    // Without the intake's transactions, a change of a schedule ignores the transaction that it names.
    madeOf(RecurringScheduler, RECURRING_SERVICES, recurringScheduler),
    // Without the events of the app, a pause or hold that a test sets up is not among the events that it asserts.
    made(
      RatchetLimits,
      [LimitStore, ClusterMessages],
      (store, messages) => new RatchetLimits({ store, messages }),
    ),
    // Answers are reused for some seconds, which must pass on the tester's clock.
    made(RatchetStatistics, [StatisticsStore, Clock], (store, clock) => new RatchetStatistics(store, clock)),
    madeOf(RatchetTester, TESTER_SERVICES, testerOf),
    made(
      RatchetRuntime,
      [WORKER_PARTS, RatchetTester],
      (parts: WorkerParts, tester) => new ManualRuntime(parts, tester),
    ),
  ];
}

/** Provides a port whose every method says that there is no database. */
function needsDatabase(port: abstract new () => object): FactoryProvider {
  return made(port, [], () =>
    missingPart<object>(port, (method) => new TestingNeedsDatabaseError(`${port.name}.${method}`)),
  );
}

/**
 * Handlers of an application that may never be initialised: many unit tests stop at `compile()`. By then every provider is made, so
 * that the first look is kept; a look for each job would take longer than the job.
 */
class HandlersUnderTest extends DiscoveredHandlers {
  #early: Discovered | undefined;

  protected override early(): Discovered {
    return (this.#early ??= super.early());
  }
}
