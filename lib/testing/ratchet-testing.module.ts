/** The module for tests without a database: its options, its providers, and what stands in for the ports. */

import { type DynamicModule, Module, type Provider } from '@nestjs/common';
import {
  DiscoveryModule,
  type DiscoveryService,
  type ExternalContextCreator,
  ModulesContainer,
} from '@nestjs/core';
import { ClusterCoordinator, NoCoordinator } from '../store/cluster-coordinator.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { DefaultNodeIdentity, NodeIdentityProvider } from '../cluster/node-identity.js';
import { LoneStartupCoordinator, StartupCoordinator } from '../cluster/startup-coordinator.js';
import { type Discovered, DiscoveredHandlers } from '../nest/handlers/invoker.js';
import { readOption } from '../support/input/option-section.js';
import { accept, isDate } from '../support/input/reader.js';
import { type WithStrings } from '../support/input/with-strings.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { DefaultRetryPolicy, RetryPolicy } from '../jobs/retry-policy.js';
import { guardModuleGraph } from '../nest/boot-checks.js';
import {
  OPEN_STORE,
  PORT_TOKENS,
  portProvider,
  type RatchetExtras,
  readExtras,
  RESOLVED_OPTIONS,
} from '../nest/ports.js';
import {
  handlerParts,
  HANDLERS_INJECT,
  operatorProvider,
  ratchetEvents,
  recurringScheduler,
} from '../nest/providers.js';
import { ratchetMonitor } from '../nest/worker-providers.js';
import { StreamEnds } from '../nest/stream-ends.js';
import { EngineEvents } from '../events/engine-events.js';
import { RatchetEvents } from '../events/ratchet-events.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import { Operator } from '../admin/operator/operator.js';
import { type RatchetSettings } from '../nest/options.js';
import { type ResolvedOptions, resolveOptions } from '../nest/resolve-options.js';
import { loneNode, PortReasonStore } from '../client/reasons/port-reason-store.js';
import { SchedulerChildIntake } from '../client/child-intake.js';
import { JobMaker } from '../client/job-maker.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/ratchet-buckets.js';
import { RatchetLimits } from '../client/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { StepParts } from '../client/step-parts.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { BucketStore } from '../store/bucket-store.js';
import { type StoreConnection } from '../store/store.js';
import { JobStore } from '../store/job-store.js';
import { LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import { ReasonStore } from '../store/reason-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { Clock } from '../support/timing/clock.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { JobList } from './list/job-list.js';
import { ListJobSource } from './list-job-source.js';
import { ListStatistics } from './list/list-statistics.js';
import { ListWaitGraph } from './list/list-wait-graph.js';
import { LIST_NODE } from './list/listed-job.js';
import { ScheduleList } from './list/schedule-list.js';
import { ManualRuntime, testResults } from './manual-runtime.js';
import { RatchetTester } from './ratchet-tester.js';
import { TestSteps } from './test-steps.js';
import { TestingNeedsDatabaseError } from './testing-errors.js';
import { VirtualClock } from './virtual-clock.js';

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
 * `RatchetModule` for unit tests: no database, nothing runs by itself, time stands still. Jobs are kept in a list, run by the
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
      exports: [
        JobScheduler,
        RecurringScheduler,
        RatchetBuckets,
        RatchetLimits,
        Operator,
        RatchetEvents,
        RatchetMonitor,
        RatchetStatistics,
        RatchetRuntime,
        RatchetTester,
        ...Object.values(PORT_TOKENS),
      ],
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
  'jobStore',
  'lockStore',
  'scheduleStore',
  'bucketStore',
  'startupCoordinator',
  'coordinator',
  'nodeIdentity',
  'clock',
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
function resolveTestingOptions(options: TestingOptionsInput): ResolvedOptions {
  const settings: Record<string, unknown> = {};
  for (const [key, value] of Object.entries<unknown>(options)) {
    if (NEED_DATABASE.includes(key) && value !== undefined) {
      throw new TestingNeedsDatabaseError(`RatchetTestingModule.forRoot: ${key}`);
    }
    if (!OF_THE_MODULE.includes(key)) settings[key] = value;
  }
  // Nothing is ever opened by that name: the check asks for a database, and there is none.
  return resolveOptions({ ...settings, dataSource: 'none' });
}

function providers(options: TestingOptionsInput): Provider[] {
  const startMs = readOption(
    options.startAt ?? new Date(),
    'startAt',
    accept.ofType(isDate, 'a Date'),
  ).getTime();
  return [
    {
      provide: RESOLVED_OPTIONS,
      inject: [ModulesContainer],
      useFactory: (modules: ModulesContainer) => {
        guardModuleGraph(modules, RatchetTestingModule);
        return resolveTestingOptions(options);
      },
    },
    { provide: Clock, useFactory: () => new VirtualClock(() => startMs) },
    { provide: JobStore, useFactory: () => refusal<JobStore>('JobStore') },
    {
      provide: OPEN_STORE,
      inject: [JobStore],
      useFactory: (store: JobStore) => ({ jobs: store, nodes: store }),
    },
    { provide: LockStore, useFactory: () => refusal<LockStore>('LockStore') },
    { provide: BucketStore, useFactory: () => refusal<BucketStore>('BucketStore') },
    {
      provide: ScheduleStore,
      inject: [JobList, HandlerRegistry],
      useFactory: (list: JobList, handlers: HandlerRegistry) => new ScheduleList(list, handlers),
    },
    { provide: ClusterCoordinator, useClass: NoCoordinator },
    { provide: StartupCoordinator, useClass: LoneStartupCoordinator },
    operatorProvider(),
    { provide: NodeIdentityProvider, useFactory: () => new DefaultNodeIdentity(LIST_NODE) },
    portProvider({ retryPolicy: options.retryPolicy }, 'retryPolicy', {
      useFactory: () => new DefaultRetryPolicy(),
    }),
    { provide: HandlerRegistry, inject: [...HANDLERS_INJECT], useFactory: handlersUnderTest },
    {
      provide: ClusterMessages,
      inject: [ClusterCoordinator],
      useFactory: (coordinator: ClusterCoordinator) => new ClusterMessages(coordinator, LIST_NODE),
    },
    { provide: EngineEvents, useFactory: () => new EngineEvents() },
    { provide: RatchetEvents, inject: [EngineEvents], useFactory: ratchetEvents },
    {
      provide: JobList,
      inject: [Clock, EngineEvents, HandlerRegistry],
      useFactory: (clock: Clock, events: EngineEvents, handlers: HandlerRegistry) =>
        new JobList(clock, events, handlers),
    },
    { provide: LimitStore, inject: [JobList], useFactory: (list: JobList) => list.limits },
    {
      provide: RatchetLimits,
      inject: [LimitStore, ClusterMessages],
      useFactory: (store: LimitStore, messages: ClusterMessages) => new RatchetLimits({ store, messages }),
    },
    StreamEnds,
    {
      provide: LogKeeper,
      inject: [JobList, Clock, EngineEvents, RESOLVED_OPTIONS],
      useFactory: (store: JobList, clock: Clock, events: EngineEvents, { engine }: ResolvedOptions) =>
        new LogKeeper({ store, clock, events, nodeId: LIST_NODE, limits: engine.limits }),
    },
    {
      provide: JobMaker,
      inject: [RESOLVED_OPTIONS, HandlerRegistry],
      useFactory: ({ engine, idempotencyExpiryMs }: ResolvedOptions, handlers: HandlerRegistry) =>
        new JobMaker({ payloadBytes: engine.limits.payloadBytes, idempotencyExpiryMs, handlers }),
    },
    {
      provide: ResultWaiter,
      inject: [JobList, Clock, ClusterMessages, EngineEvents, RESOLVED_OPTIONS, HandlerRegistry],
      useFactory: (
        store: JobList,
        clock: Clock,
        messages: ClusterMessages,
        events: EngineEvents,
        { engine }: ResolvedOptions,
        handlers: HandlerRegistry,
      ) => testResults({ store, clock, messages, events, settings: engine, handlers }),
    },
    {
      provide: ReasonStore,
      inject: [JobList, HandlerRegistry],
      useFactory: (store: JobList, handlers: HandlerRegistry) =>
        new PortReasonStore({
          store,
          now: () => store.now,
          nodes: loneNode(LIST_NODE, handlers),
          waitGraph: new ListWaitGraph(store),
        }),
    },
    {
      provide: StepParts,
      inject: [JobList, JobMaker, ClusterMessages, EngineEvents],
      useFactory: (list: JobList, maker: JobMaker, messages: ClusterMessages, events: EngineEvents) =>
        new StepParts({
          store: list,
          steps: list.steps,
          waitGraph: new ListWaitGraph(list),
          intake: list,
          maker,
          messages,
          events,
        }),
    },
    {
      provide: JobScheduler,
      inject: [
        JobList,
        JobMaker,
        ClusterMessages,
        EngineEvents,
        ResultWaiter,
        ReasonStore,
        LogKeeper,
        StepParts,
      ],
      useFactory: (
        list: JobList,
        maker: JobMaker,
        messages: ClusterMessages,
        events: EngineEvents,
        results: ResultWaiter,
        reasons: ReasonStore,
        logs: LogKeeper,
        steps: StepParts,
      ) =>
        new JobScheduler({
          intake: list,
          store: list,
          maker,
          messages,
          events,
          results,
          reasons,
          logs,
          steps,
        }),
    },
    {
      provide: RecurringScheduler,
      inject: [
        ScheduleStore,
        JobMaker,
        ClusterMessages,
        EngineEvents,
        HandlerRegistry,
        ResultWaiter,
        RESOLVED_OPTIONS,
      ],
      useFactory: recurringScheduler,
    },
    {
      provide: RatchetBuckets,
      inject: [BucketStore, ClusterMessages, EngineEvents],
      useFactory: (store: BucketStore, messages: ClusterMessages, events: EngineEvents) =>
        new RatchetBuckets({ store, messages, events }),
    },
    {
      provide: RatchetStatistics,
      inject: [JobList, Clock],
      useFactory: (list: JobList, clock: Clock) =>
        new RatchetStatistics(new ListStatistics(list, clock), clock),
    },
    {
      provide: ChildIntake,
      inject: [JobList, JobMaker, ResultWaiter, EngineEvents],
      useFactory: (list: JobList, maker: JobMaker, results: ResultWaiter, events: EngineEvents) =>
        new SchedulerChildIntake(list, maker, results, events),
    },
    {
      provide: RatchetTester,
      inject: [
        RESOLVED_OPTIONS,
        JobList,
        Clock,
        HandlerRegistry,
        RetryPolicy,
        ChildIntake,
        ClusterMessages,
        EngineEvents,
        ScheduleStore,
        LogKeeper,
        ResultWaiter,
        StepParts,
      ],
      useFactory: (
        { engine: settings }: ResolvedOptions,
        list: JobList,
        clock: VirtualClock,
        handlers: HandlerRegistry,
        retryPolicy: RetryPolicy,
        children: ChildIntake,
        messages: ClusterMessages,
        events: EngineEvents,
        schedules: ScheduleStore,
        logs: LogKeeper,
        results: ResultWaiter,
        steps: StepParts,
      ) => {
        const source = new ListJobSource(list, settings.priorityBoostMs, handlers, schedules);
        const app = { clock, settings, handlers, retryPolicy, children, messages, events };
        return new RatchetTester({
          ...app,
          source,
          logs,
          results,
          steps: new TestSteps(steps),
          nodeId: LIST_NODE,
        });
      },
    },
    {
      provide: RatchetMonitor,
      inject: [RatchetRuntime, OPEN_STORE, RESOLVED_OPTIONS],
      useFactory: ratchetMonitor,
    },
    {
      provide: RatchetRuntime,
      inject: [
        RESOLVED_OPTIONS,
        RatchetTester,
        OPEN_STORE,
        LockStore,
        HandlerRegistry,
        NodeIdentityProvider,
        ClusterMessages,
        ClusterCoordinator,
        EngineEvents,
        ResultWaiter,
        StepParts,
      ],
      useFactory: (
        { engine: settings }: ResolvedOptions,
        tester: RatchetTester,
        store: StoreConnection,
        locks: LockStore,
        handlers: HandlerRegistry,
        identity: NodeIdentityProvider,
        messages: ClusterMessages,
        coordinator: ClusterCoordinator,
        events: EngineEvents,
        results: ResultWaiter,
        { waker }: StepParts,
      ) => {
        const nothing = (): Promise<void> => Promise.resolve();
        const idle = {
          logs: { flush: nothing },
          intake: { flush: nothing, abandon: () => {}, offerTo: () => {} },
        };
        const engine = { settings, store, locks, handlers, identity, messages, coordinator, events };
        return new ManualRuntime(
          { ...engine, ...idle, boot: new AppBoot(), drainsFirst: false, resources: [results, waker] },
          tester,
        );
      },
    },
  ];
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

/** Factory of the provider. */
function handlersUnderTest(
  discovery: DiscoveryService,
  creator: ExternalContextCreator,
  modules: ModulesContainer,
  options: ResolvedOptions,
): HandlersUnderTest {
  return new HandlersUnderTest(...handlerParts(discovery, creator, modules, options));
}

/** Asked by Nest, by `await` and by printers of every object they meet. */
const ASKED_OF_EVERYTHING = new Set<string | symbol>([
  'then',
  'constructor',
  'toJSON',
  'toString',
  'onModuleInit',
  'onApplicationBootstrap',
  'onModuleDestroy',
  'beforeApplicationShutdown',
  'onApplicationShutdown',
]);

/** Stands where a port would be, and says at the first call that there is none. */
function refusal<T extends object>(port: string): T {
  const target: object = {};
  return new Proxy(target, {
    get(_, key): unknown {
      if (typeof key === 'symbol' || ASKED_OF_EVERYTHING.has(key)) return Reflect.get(target, key);
      return () => {
        throw new TestingNeedsDatabaseError(`${port}.${key}`);
      };
    },
  }) as T;
}
