/**
 * How Ratchet is put together: the providers of the core module, from the options to the running worker (worker-providers.ts). `engineProviders` is
 * the table of contents, and the rest of the file follows its order.
 */
import { type Provider } from '@nestjs/common';
import { DiscoveryService, ExternalContextCreator, ModulesContainer } from '@nestjs/core';
import { BrokerCoordinator } from '../cluster/brokers/broker-coordinator.js';
import { LaneWatch } from '../client/lane-watch.js';
import { ClusterCoordinator } from '../cluster/cluster-coordinator.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { healthToEvents } from '../cluster/coordinators/hearing.js';
import { defaultCoordinator } from '../stores/postgres/wakeups/postgres-coordinator.js';
import { DefaultNodeIdentity, NodeIdentityProvider } from '../cluster/node-identity.js';
import { LeaseStartupCoordinator } from '../cluster/startup-coordinator.js';
import { InvalidOptionError } from '../errors/boot-errors.js';
import { describeError } from '../errors/describe-error.js';
import { counted, showValue } from '../errors/wording.js';
import { refuseLocalCron } from './handlers/adopted-cron.js';
import { DiscoveredHandlers } from './handlers/invoker.js';
import { explorerOf } from './handlers/job.explorer.js';
import { textFault } from '../support/input/reader.js';
import { NODE_ID_LENGTH } from '../support/input/values.js';
import { Intake } from '../client/intake/intake.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { DefaultRetryPolicy } from '../jobs/retry-policy.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import { DebugPoints, EngineEvents } from '../events/engine-events.js';
import { publishOnChannels, RatchetEvents } from '../events/ratchet-events.js';
import { Operator } from '../admin/operator/operator.js';
import { type RatchetOptions } from './options.js';
import { type ResolvedOptions, resolveOptions } from './resolve-options.js';
import { PostgresWaitGraph } from '../stores/postgres/limits/postgres-wait-graph.js';
import { PostgresActionLog } from '../stores/postgres/postgres-action-log.js';
import { PostgresBucketStore } from '../stores/postgres/postgres-bucket-store.js';
import { PostgresJobStore } from '../stores/postgres/postgres-job-store.js';
import { PostgresLimitStore } from '../stores/postgres/postgres-limit-store.js';
import { PostgresLockStore } from '../stores/postgres/postgres-lock-store.js';
import { PostgresScheduleStore } from '../stores/postgres/postgres-schedule-store.js';
import { PostgresStatisticsStore } from '../stores/postgres/postgres-statistics-store.js';
import { PostgresStepStore } from '../stores/postgres/postgres-step-store.js';
import { PostgresReasonStore } from '../stores/postgres/reasons/postgres-reason-store.js';
import { INLINE_PAYLOAD_BYTES } from '../stores/postgres/sql.js';
import { listedNodes, PortReasonStore } from '../client/reasons/port-reason-store.js';
import { SchedulerChildIntake } from '../client/child-intake.js';
import { JobMaker } from '../client/job-maker.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/ratchet-buckets.js';
import { RatchetLimits } from '../client/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { StepParts } from '../client/step-parts.js';
import { NodeTally } from '../worker/node/node-tally.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { BucketStore } from '../store/bucket-store.js';
import { JobStore } from '../store/job-store.js';
import { declaredLimits, LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import {
  MissingBucketStore,
  MissingLimitStore,
  MissingScheduleStore,
  MissingStatisticsStore,
} from '../store/missing-stores.js';
import { ReasonStore } from '../store/reason-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { StatisticsStore } from '../store/statistics-store.js';
import { Clock, realTime, SystemClock } from '../support/timing/clock.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { guardModuleGraph } from './boot-checks.js';
import { openDatabase, type RatchetDatabaseLink } from '../stores/postgres/database.js';
import {
  DATABASE,
  NODE_ID,
  OPEN_STORE,
  portProvider,
  RATCHET_OPTIONS,
  type RatchetPorts,
  RESOLVED_OPTIONS,
  made,
} from './ports.js';
import { StreamEnds } from './stream-ends.js';
import { workerProviders } from './worker-providers.js';

/** @param core - the module that they are for, of which an app must have only one. */
export function engineProviders(ports: RatchetPorts, core: unknown): Provider[] {
  return [
    made(RESOLVED_OPTIONS, [RATCHET_OPTIONS, ModulesContainer], (raw: RatchetOptions, modules) => {
      guardModuleGraph(modules, core);
      return resolveOptions(raw);
    }),
    ...portProviders(ports),
    ...databaseProviders(),
    ...eventProviders(),
    made(HandlerRegistry, [...HANDLERS_INJECT], discoveredHandlers),
    ...enqueueProviders(),
    ...statisticsProviders(),
    ...workerProviders(ports),
    operatorProvider(),
  ];
}

/** The ports, by the user's providers or our own. */
function portProviders(ports: RatchetPorts): Provider[] {
  return [
    portProvider(ports, 'clock', { useFactory: () => new SystemClock() }),
    portProvider(ports, 'coordinator', {
      inject: [RESOLVED_OPTIONS, JobStore, NODE_ID, EngineEvents],
      useFactory: ({ engine }: ResolvedOptions, store: JobStore, nodeId: string, events: EngineEvents) =>
        defaultCoordinator({ store, nodeId, worker: engine.worker !== false, events }),
    }),
    portProvider(ports, 'retryPolicy', { useFactory: () => new DefaultRetryPolicy() }),
    portProvider(ports, 'nodeIdentity', {
      inject: [RESOLVED_OPTIONS],
      useFactory: ({ nodeId }: ResolvedOptions) => new DefaultNodeIdentity(nodeId),
    }),
    portProvider(ports, 'jobStore', {
      inject: [RESOLVED_OPTIONS, DATABASE, NODE_ID],
      useFactory: postgresJobStore,
    }),
    portProvider(ports, 'lockStore', { inject: [JobStore], useFactory: postgresLockStore }),
    portProvider(ports, 'scheduleStore', { inject: [JobStore], useFactory: postgresScheduleStore }),
    portProvider(ports, 'bucketStore', { inject: [JobStore], useFactory: postgresBucketStore }),
    portProvider(ports, 'startupCoordinator', {
      // Also the open store: whoever is asked in a factory of the app's needs the table.
      inject: [LockStore, NODE_ID, OPEN_STORE],
      useFactory: (locks: LockStore, nodeId: string) => new LeaseStartupCoordinator(locks, nodeId),
    }),
  ];
}

function postgresJobStore(options: ResolvedOptions, database: RatchetDatabaseLink, nodeId: string): JobStore {
  return new PostgresJobStore({
    schema: options.schema,
    migrations: options.migrations,
    engine: database.engine,
    client: database.client,
    exchangeConnections: options.pool.exchange,
    nodeLabel: nodeId,
    startup: options.startup,
    inlinePayloadBytes: INLINE_PAYLOAD_BYTES,
  });
}

function postgresLockStore(store: JobStore): LockStore {
  if (store instanceof PostgresJobStore) return new PostgresLockStore(store);
  throw new InvalidOptionError([
    {
      option: 'lockStore',
      problem: 'is not given, and the one for PostgreSQL needs its jobStore; give a lockStore too',
    },
  ]);
}

/** An app with a store of its own may have no recurring schedules: it is told when it needs what is missing. */
function postgresScheduleStore(store: JobStore): ScheduleStore {
  return store instanceof PostgresJobStore ? new PostgresScheduleStore(store) : new MissingScheduleStore();
}

/** Likewise: it is needed only by those who use `RatchetBuckets`. */
function postgresBucketStore(store: JobStore): BucketStore {
  return store instanceof PostgresJobStore ? new PostgresBucketStore(store) : new MissingBucketStore();
}

/** The way to the database, the name that this process has there, and the store once it is migrated. */
function databaseProviders(): Provider[] {
  return [
    made(DATABASE, [RESOLVED_OPTIONS, ModulesContainer], openDatabase),
    made(NODE_ID, [NodeIdentityProvider], checkedNodeId),
    made(OPEN_STORE, [JobStore, DATABASE], openStore),
  ];
}

function checkedNodeId(identity: NodeIdentityProvider): string {
  const id: unknown = identity.nodeId();
  const fault = textFault(id, NODE_ID_LENGTH);
  if (fault) {
    throw new InvalidOptionError([
      { option: 'nodeIdentity', problem: `nodeId() returned ${showValue(id)}; allowed: ${fault}` },
    ]);
  }
  return id as string;
}

/** Whatever was opened before the failure is closed: Nest calls no shutdown hook of an app that did not come up. */
async function openStore(store: JobStore, database: RatchetDatabaseLink): Promise<JobStore> {
  try {
    await store.open();
    return store;
  } catch (error) {
    await store.close().catch(() => undefined);
    await database.close().catch(() => undefined);
    throw error;
  }
}

/** How the parts tell each other, the app and other nodes what happens. */
function eventProviders(): Provider[] {
  return [
    made(EngineEvents, [], engineEvents),
    made(RatchetEvents, [EngineEvents], ratchetEvents),
    StreamEnds,
    made(
      LogKeeper,
      [OPEN_STORE, Clock, EngineEvents, NODE_ID, RESOLVED_OPTIONS],
      (store: JobStore, clock, events, nodeId: string, { engine }: ResolvedOptions) =>
        new LogKeeper({ store, clock, events, nodeId, limits: engine.limits }),
    ),
    made(DebugPoints, [], () => new DebugPoints()),
    made(ClusterMessages, [ClusterCoordinator, NODE_ID, RESOLVED_OPTIONS, EngineEvents], clusterMessages),
  ];
}

function clusterMessages(
  coordinator: ClusterCoordinator,
  nodeId: string,
  { schema, engine }: ResolvedOptions,
  events: EngineEvents,
): ClusterMessages {
  if (coordinator instanceof BrokerCoordinator) {
    coordinator.serve({ schema, worker: engine.worker !== false, onHealth: healthToEvents(events) });
  }
  return new ClusterMessages(coordinator, nodeId);
}

function engineEvents(): EngineEvents {
  const logger = loggerOf('RatchetEvents');
  return new EngineEvents((event, error) => {
    logger.error(`a listener of "${event}" threw: ${redactedMessage(error)}`, describeError(error).stack);
  });
}

/** Between two lines about one event: a listener that fails for every job must not bury the log. */
const LINE_EVERY_MS = 1_000;

/** The events of the application, whose listeners' errors are logged. */
export function ratchetEvents(engine: EngineEvents, clock: Clock = realTime): RatchetEvents {
  const logger = loggerOf('RatchetEvents');
  const lines = new Map<string, Throttle>();
  const report = (event: string, error: unknown): void => {
    const throttle = lines.get(event) ?? new Throttle({ clock, gapMs: LINE_EVERY_MS });
    lines.set(event, throttle);
    if (!throttle.allows()) return;
    const heldBack = throttle.takeHeldBack();
    const { stack } = describeError(error);
    const left = heldBack > 0 ? ` (and ${counted(heldBack, 'time')} since the line before)` : '';
    logger.error(
      `a listener of '${event}' failed, which changes nothing else${left}: ${redactedMessage(error)}`,
      stack,
    );
  };
  publishOnChannels(engine);
  return new RatchetEvents(engine, report, (error) => report('events$', error));
}

/** What {@link discoveredHandlers} is given. */
export const HANDLERS_INJECT = [
  DiscoveryService,
  ExternalContextCreator,
  ModulesContainer,
  RESOLVED_OPTIONS,
] as const;

/** The handlers of an application, by its own options. */
function discoveredHandlers(
  discovery: DiscoveryService,
  creator: ExternalContextCreator,
  modules: ModulesContainer,
  options: ResolvedOptions,
): DiscoveredHandlers {
  return new DiscoveredHandlers(...handlerParts(discovery, creator, modules, options));
}

/** What {@link DiscoveredHandlers} is made of. */
export function handlerParts(
  discovery: DiscoveryService,
  creator: ExternalContextCreator,
  modules: ModulesContainer,
  { enhancers, recurringTimeZone: timeZone, engine, adoptCron }: ResolvedOptions,
): ConstructorParameters<typeof DiscoveredHandlers> {
  const defaults = { timeZone, payloadBytes: engine.limits.payloadBytes };
  const explorer = explorerOf(discovery, creator, modules, enhancers, defaults, adoptCron);
  return [
    explorer,
    () => {
      if (adoptCron) refuseLocalCron(modules);
    },
  ];
}

/** What every process has: the way of a job into the store, the wait for its result, and what apps inject for both. */
function enqueueProviders(): Provider[] {
  return [
    made(
      LaneWatch,
      [RESOLVED_OPTIONS, OPEN_STORE, HandlerRegistry, Clock],
      ({ engine: settings }: ResolvedOptions, store: JobStore, handlers, clock) =>
        new LaneWatch({ store, settings, handlers, clock, logger: loggerOf('RatchetIntake') }),
    ),
    made(
      Intake,
      [OPEN_STORE, ClusterMessages, EngineEvents, DATABASE, RESOLVED_OPTIONS, LaneWatch],
      (
        store: JobStore,
        messages,
        events,
        { dataSource }: RatchetDatabaseLink,
        { transaction: ambient, intake: buffer }: ResolvedOptions,
        lanes,
      ) => {
        const logger = loggerOf('RatchetIntake');
        return new Intake({ store, messages, events, dataSource, ambient, lanes, buffer, logger });
      },
    ),
    made(
      JobMaker,
      [RESOLVED_OPTIONS, HandlerRegistry, JobStore],
      ({ engine, idempotencyExpiryMs }: ResolvedOptions, handlers, { features }) =>
        new JobMaker({
          payloadBytes: engine.limits.payloadBytes,
          idempotencyExpiryMs,
          handlers,
          refusesLimits: !features?.limits,
        }),
    ),
    made(
      ResultWaiter,
      [OPEN_STORE, Clock, EngineEvents, ClusterMessages, RESOLVED_OPTIONS, HandlerRegistry, AppBoot],
      (store: JobStore, clock, events, messages, { engine }: ResolvedOptions, handlers, boot) =>
        // A hook that awaits a result must not wait for claims that wait for the hook.
        new ResultWaiter({
          store,
          clock,
          events,
          messages,
          settings: engine,
          handlers,
          onFirstWait: () => boot.end(),
        }),
    ),
    made(ReasonStore, [OPEN_STORE, BucketStore, DATABASE, Clock, RESOLVED_OPTIONS], reasonStore),
    made(
      StepParts,
      [OPEN_STORE, Intake, JobMaker, ClusterMessages, EngineEvents],
      (store: JobStore, intake, maker, messages, events) =>
        store instanceof PostgresJobStore
          ? new StepParts({
              store,
              steps: new PostgresStepStore(store.session),
              waitGraph: new PostgresWaitGraph(store.session),
              intake,
              maker,
              messages,
              events,
            })
          : null,
    ),
    made(
      JobScheduler,
      [
        Intake,
        JobMaker,
        OPEN_STORE,
        ClusterMessages,
        EngineEvents,
        ResultWaiter,
        ReasonStore,
        LogKeeper,
        StepParts,
      ],
      (intake, maker, store: JobStore, messages, events, results, reasons, logs, steps: StepParts | null) =>
        new JobScheduler({ intake, maker, store, messages, events, results, reasons, logs, steps }),
    ),
    made(
      RecurringScheduler,
      [
        ScheduleStore,
        JobMaker,
        ClusterMessages,
        EngineEvents,
        HandlerRegistry,
        ResultWaiter,
        RESOLVED_OPTIONS,
        Intake,
      ],
      recurringScheduler,
    ),
    made(
      RatchetBuckets,
      [BucketStore, ClusterMessages, EngineEvents],
      (store, messages, events) => new RatchetBuckets({ store, messages, events }),
    ),
    made(LimitStore, [OPEN_STORE], (store: JobStore) =>
      store instanceof PostgresJobStore ? new PostgresLimitStore(store.session) : new MissingLimitStore(),
    ),
    made(
      RatchetLimits,
      [LimitStore, ClusterMessages, HandlerRegistry, EngineEvents],
      (store, messages, handlers, events) => new RatchetLimits({ store, messages, handlers, events }),
    ),
    made(
      ChildIntake,
      [Intake, JobMaker, ResultWaiter, EngineEvents],
      (intake, maker, results, events) => new SchedulerChildIntake(intake, maker, results, events),
    ),
  ];
}

function reasonStore(
  store: JobStore,
  buckets: BucketStore,
  { client }: RatchetDatabaseLink,
  clock: Clock,
  { engine }: ResolvedOptions,
): ReasonStore {
  const { graceMs } = engine.heartbeat;
  if (store instanceof PostgresJobStore)
    return new PostgresReasonStore(store.session, client, clock, graceMs);
  return new PortReasonStore({
    store,
    now: () => store.now(),
    nodes: listedNodes(store, graceMs),
    buckets,
  });
}

/** The `RecurringScheduler` of an application. */
export function recurringScheduler(
  store: ScheduleStore,
  maker: JobMaker,
  messages: ClusterMessages,
  events: EngineEvents,
  handlers: HandlerRegistry,
  results: ResultWaiter,
  { recurringTimeZone: timeZone }: ResolvedOptions,
  intake: Intake | undefined,
): RecurringScheduler {
  return new RecurringScheduler({
    store,
    maker,
    messages,
    events,
    handlers,
    results,
    timeZone,
    transactions: intake?.transactions,
  });
}

/** Figures of the cluster, and this node's share in them. Both go by real time, as the database does. */
function statisticsProviders(): Provider[] {
  return [
    made(StatisticsStore, [OPEN_STORE, HandlerRegistry], (store: JobStore, handlers: HandlerRegistry) =>
      store instanceof PostgresJobStore
        ? new PostgresStatisticsStore(store.session, () => declaredLimits(handlers.all()))
        : new MissingStatisticsStore(),
    ),
    made(RatchetStatistics, [StatisticsStore], (store) => new RatchetStatistics(store, realTime)),
    made(NodeTally, [StatisticsStore, EngineEvents], (store, events) =>
      store instanceof PostgresStatisticsStore ? new NodeTally(store, realTime, events) : null,
    ),
  ];
}

/** What the dashboard and the command line read and act through. */
export function operatorProvider(): Provider {
  return made(
    Operator,
    [
      JobScheduler,
      RecurringScheduler,
      RatchetBuckets,
      RatchetLimits,
      RatchetStatistics,
      EngineEvents,
      JobStore,
      RESOLVED_OPTIONS,
    ],
    (scheduler, recurring, buckets, limits, statistics, events, store, { redact }: ResolvedOptions) => {
      const session = store instanceof PostgresJobStore ? store.session : undefined;
      const [log, steps] = session ? [new PostgresActionLog(session), new PostgresStepStore(session)] : [];
      return new Operator({
        scheduler,
        recurring,
        buckets,
        limits,
        statistics,
        steps,
        store,
        events,
        redact,
        log,
      });
    },
  );
}
