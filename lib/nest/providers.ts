/**
 * Lists the providers of `RatchetCoreModule`, from the options to the running worker. The test kit reuses several of
 * them. Start reading at `engineProviders`, because the rest of the file follows its order. The providers for the store
 * and the worker are in store-providers.ts and worker-providers.ts.
 */
import type { FactoryProvider, Provider } from '@nestjs/common';
import { DiscoveryService, ExternalContextCreator, ModulesContainer } from '@nestjs/core';
import { BrokerCoordinator } from '../cluster/brokers/broker-coordinator.js';
import { BroadcastCoordinator, TRANSPORT_LOG } from '../cluster/coordinators/broadcast-coordinator.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { healthToEvents } from '../cluster/coordinators/connection-health.js';
import { DefaultNodeIdentity, NodeIdentityProvider } from '../cluster/node-identity.js';
import { LeaseStartupCoordinator } from '../cluster/startup-coordinator.js';
import { ratchetError } from '../errors/catalogue.js';
import { describeError, errorMessage } from '../errors/describe-error.js';
import { counted, wrongValue } from '../errors/wording.js';
import { refuseLocalCron } from './handlers/adopted-cron.js';
import { DiscoveredHandlers } from './handlers/invoker.js';
import { HandlerEnhancers } from './handlers/enhancers.js';
import { JobMetadataAccessor } from './handlers/job-metadata.accessor.js';
import { JobExplorer } from './handlers/job.explorer.js';
import { textFault } from '../support/input/reader.js';
import { NODE_ID_LENGTH } from '../support/input/values.js';
import { acrossTenants } from '../client/tenants/across-tenants.js';
import { Intake, type IntakeOptions } from '../client/enqueue/intake/intake.js';
import { ChildIntake, HandlerRegistry, plainNamesOf } from '../jobs/handler-registry.js';
import { DefinitionTags } from '../store/wrappers/definition-tags.js';
import { finished } from '../store/findings/quotes.js';
import { optionalTransactions } from '../jobs/definition/job-hooks.js';
import { DefaultRetryPolicy } from '../jobs/definition/retry-policy.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { DebugPoints, EngineEvents } from '../events/engine-events.js';
import { publishOnChannels, RatchetEvents } from '../events/ratchet-events.js';
import { Operator } from '../admin/operator/operator.js';
import type { RatchetOptions } from './root-options.js';
import { namingInstance, type ResolvedOptions, resolveOptions } from './resolve-options.js';
import { explain } from '../diagnosis/examiner.js';
import { StalledWaits } from '../client/results/stalled-waits.js';
import { SchedulerChildIntake } from '../client/enqueue/child-intake.js';
import { JobMaker } from '../client/enqueue/job-maker.js';
import { statisticsOfTenant } from '../client/tenants/tenant-scope.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/control/ratchet-buckets.js';
import { RatchetLimits } from '../client/control/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { JobStreams } from '../client/streams/job-streams.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { SpooledResults } from '../client/enqueue/spool/spooled-results.js';
import { TenantRemover } from '../client/tenants/tenant-remover.js';
import { StepParts, tenantNodesCheck } from '../client/workflows/step-parts.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { BucketStore } from '../store/buckets/bucket-store.js';
import { LimitStore } from '../store/limits/limit-store.js';
import { LockStore } from '../store/locks/lock-store.js';
import { ReasonStore } from '../store/operations/reason-store.js';
import type { StepStore } from '../store/steps/step-store.js';
import { type Clock, realTime, SystemClock } from '../support/timing/clock.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { connectOptions } from './app-providers.js';
import { guardModuleGraph } from './boot-checks.js';
import {
  factoryProvider,
  NODE_ID,
  OPEN_STORE,
  portProvider,
  RATCHET_OPTIONS,
  type Replacements,
  RESOLVED_OPTIONS,
} from './ports.js';
import { encryptionProviders } from './encryption-providers.js';
import { providerWithServices, type Services } from './services.js';
import { spoolProviders } from './spool-providers.js';
import { storeProviders } from './store-providers.js';
import type { StoreConnection } from '../store/store.js';
import type { Transactions } from '../store/transactions/transactions.js';
import { StreamEnds } from './stream-ends.js';
import { tenantChoiceProvider } from './tenant-choice-check.js';
import { workerProviders } from './worker-providers.js';
import { instanceField, InstanceRoute } from '../jobs/rules/instance-route.js';
import { InstanceDirectory } from './instances/instance-directory.js';

/**
 * Returns all providers of the core module.
 *
 * @param core - The class of the core module. The boot fails if another module provides one of Ratchet's tokens.
 */
export function engineProviders(ports: Replacements, core: unknown): Provider[] {
  return [
    factoryProvider(
      RESOLVED_OPTIONS,
      [RATCHET_OPTIONS, ModulesContainer, InstanceRoute, EngineEvents],
      (given: RatchetOptions, modules, { name }, events) => {
        guardModuleGraph(modules, core);
        const raw = connectOptions(given, modules, events);
        const options = namingInstance(name, () => resolveOptions(raw, Boolean(ports.store), name));
        events.logger.silence(options.silenceWarnings);
        return options;
      },
    ),
    ...portProviders(ports),
    factoryProvider(NODE_ID, [NodeIdentityProvider], checkedNodeId),
    ...storeProviders(ports),
    ...encryptionProviders(),
    ...eventProviders(),
    handlersProvider(),
    tenantChoiceProvider(),
    ...enqueueProviders(),
    ...spoolProviders(),
    // Statistics use real time instead of the replaceable clock, because the database uses real time too.
    providerWithServices(RatchetStatistics, STATISTICS_SERVICES, (given) =>
      ratchetStatistics(given, realTime),
    ),
    ...workerProviders(ports),
    operatorProvider(),
  ];
}

/**
 * Returns the providers of the replaceable parts (ports) that do not come from the store, such as the clock. Each
 * provider is the app's replacement, or else Ratchet's default.
 */
function portProviders(ports: Replacements): Provider[] {
  return [
    portProvider(ports, 'clock', { useFactory: () => new SystemClock() }),
    portProvider(ports, 'retryPolicy', { useFactory: () => new DefaultRetryPolicy() }),
    portProvider(ports, 'nodeIdentity', {
      inject: [RESOLVED_OPTIONS],
      useFactory: ({ nodeId }: ResolvedOptions) => new DefaultNodeIdentity(nodeId),
    }),
    portProvider(ports, 'startupCoordinator', {
      // Injecting OPEN_STORE waits for the migrations. A factory of the app may use the startup coordinator, and the
      // table of locks must exist by then.
      inject: [LockStore, NODE_ID, OPEN_STORE],
      useFactory: (locks: LockStore, nodeId: string) => new LeaseStartupCoordinator(locks, nodeId),
    }),
  ];
}

function checkedNodeId(identity: NodeIdentityProvider): string {
  const id: unknown = identity.nodeId();
  const fault = textFault(id, NODE_ID_LENGTH);
  if (!fault) return id as string;
  const problem = `returned an invalid id. The result of nodeId() ${wrongValue(id, fault)}`;
  throw ratchetError('INVALID_OPTION', [{ option: 'nodeIdentity', problem }]);
}

/** Returns the providers that pass events and messages within Ratchet, to the app, and to other nodes. */
function eventProviders(): Provider[] {
  return [
    factoryProvider(EngineEvents, [InstanceRoute], engineEvents),
    factoryProvider(RatchetEvents, [EngineEvents], ratchetEvents),
    StreamEnds,
    providerWithServices(
      LogKeeper,
      ['store', 'options', 'clock', 'events', 'nodeId'],
      ({ store, options, ...rest }) =>
        new LogKeeper({ ...rest, store: store.jobs, streams: store.streams, limits: options.engine.limits }),
    ),
    factoryProvider(DebugPoints, [], () => new DebugPoints()),
    providerWithServices(
      ClusterMessages,
      ['coordinator', 'nodeId', 'options', 'events'],
      ({ coordinator, nodeId, options, events }) => {
        if (coordinator instanceof BroadcastCoordinator)
          coordinator[TRANSPORT_LOG].logger = events.logger.named('RatchetCoordinator');
        if (coordinator instanceof BrokerCoordinator) {
          const { schema, engine } = options;
          coordinator.serve({
            schema,
            instance: engine.instance,
            worker: engine.worker !== false,
            onHealth: healthToEvents(events),
          });
        }
        return new ClusterMessages(coordinator, nodeId);
      },
    ),
  ];
}

function engineEvents({ name }: InstanceRoute): EngineEvents {
  const logger = loggerOf('RatchetEvents');
  return new EngineEvents((event, error) => {
    logger.error(
      `A listener of the internal event "${event}" threw an error: ${errorMessage(error)}`,
      describeError(error).stack,
    );
  }, instanceField(name).instance);
}

/**
 * The minimum time between two log lines about failed listeners of the same event. A listener that fails for every job
 * must not flood the log.
 */
const LISTENER_ERROR_LOG_GAP_MS = 1_000;

/** Creates the `RatchetEvents` that apps inject. Errors thrown by the app's listeners are logged. */
export function ratchetEvents(engine: EngineEvents, clock: Clock = realTime): RatchetEvents {
  const logger = loggerOf('RatchetEvents');
  const throttles = new Map<string, Throttle>();
  const report = (event: string, error: unknown): void => {
    const throttle = throttles.get(event) ?? new Throttle({ clock, gapMs: LISTENER_ERROR_LOG_GAP_MS });
    throttles.set(event, throttle);
    if (!throttle.allows()) return;
    const heldBack = throttle.takeHeldBack();
    const { stack } = describeError(error);
    const suppressed =
      heldBack > 0
        ? ` Listeners of this event failed ${counted(heldBack, 'more time')} since the previous log line.`
        : '';
    logger.error(
      `A listener of the event '${event}' failed. Jobs are not affected.${suppressed} ` +
        `The error was: ${errorMessage(error)}`,
      stack,
    );
  };
  publishOnChannels(engine);
  return new RatchetEvents(engine, report, (error) => report('events$', error));
}

/** Returns the provider that discovers the app's handlers. */
export function handlersProvider(): FactoryProvider {
  return factoryProvider(
    HandlerRegistry,
    [
      DiscoveryService,
      ExternalContextCreator,
      ModulesContainer,
      RESOLVED_OPTIONS,
      InstanceRoute,
      InstanceDirectory,
      EngineEvents,
    ],
    (discovery, creator, modules, options: ResolvedOptions, route, directory, events) => {
      const logger = events.logger.named('RatchetHandlers');
      const { enhancers: wanted, recurringTimeZone: timeZone, engine, adoptCron } = options;
      const defaults = {
        timeZone,
        payloadBytes: engine.limits.payloadBytes,
        overrides: options.overrides,
      };
      const enhancers = new HandlerEnhancers(creator, modules, wanted, logger, engine.context);
      if (adoptCron) directory.adoptCron(route.name);
      const { builtInHandlers } = directory.entry(route.name);
      const explorer = new JobExplorer(
        discovery,
        new JobMetadataAccessor(adoptCron),
        enhancers,
        defaults,
        route,
        builtInHandlers,
      );
      const check = adoptCron ? () => refuseLocalCron(modules) : undefined;
      return new DiscoveredHandlers(explorer, check, options.overrides.jobs.replacedLanes);
    },
  );
}

/**
 * Returns the providers that every process has, even with `worker: false`. These providers enqueue, query and manage
 * jobs, and wait for results.
 */
function enqueueProviders(): Provider[] {
  return [
    providerWithServices(
      LaneWatch,
      ['store', 'options', 'handlers', 'clock', 'events'],
      ({ store, options, events, ...rest }) =>
        new LaneWatch({
          ...rest,
          store: store.nodes,
          settings: options.engine,
          logger: events.logger.named('RatchetIntake', rest.clock),
        }),
    ),
    providerWithServices(
      Intake,
      [...INTAKE_SERVICES, 'lanes', 'spool'],
      (given) => new Intake({ ...intakeOptions(given), lanes: given.lanes, spool: given.spool }),
    ),
    providerWithServices(
      JobMaker,
      ['options', 'handlers', 'route', 'events'],
      ({ options, handlers, route, events }) =>
        new JobMaker({
          logger: events.logger.named('RatchetTenants'),
          route,
          payloadBytes: options.engine.limits.payloadBytes,
          idempotencyExpiryMs: options.idempotencyExpiryMs,
          handlers,
          overrides: options.overrides.jobs,
          context: options.engine.context,
        }),
    ),
    providerWithServices(
      ResultWaiter,
      [...RESULT_SERVICES, 'boot', 'reasons'],
      ({ store, options, boot, reasons, ...rest }) =>
        // Jobs are normally claimed only after all bootstrap hooks have finished. A hook that awaits a result would
        // deadlock, so the first wait for a result lets claiming start.
        new ResultWaiter({
          ...rest,
          store: store.jobs,
          settings: options.engine,
          mayRun: (name) => options.engine.worker === true && rest.handlers.find(name) !== undefined,
          isNotified: () => options.engine.worker !== false && rest.messages.connected,
          onFirstWait: () => boot.end(),
          stalls: new StalledWaits(
            (id) => explain(reasons, id).then(finished),
            rest.events.logger.named('RatchetResults'),
          ),
        }),
    ),
    providerWithServices(ReasonStore, ['store'], ({ store }) => store.reasons),
    providerWithServices(StepParts, STEP_SERVICES, (given) => stepParts(given, given.store.steps)),
    providerWithServices(
      TenantRemover,
      ['store', 'schedules', 'steps', 'results', 'maker', 'messages', 'events'],
      (given) => new TenantRemover(given),
    ),
    providerWithServices(
      JobScheduler,
      [
        'remover',
        'store',
        'intake',
        'maker',
        'messages',
        'events',
        'results',
        'reasons',
        'logs',
        'restorer',
        'spoolReasons',
        'steps',
        'options',
        'encryption',
        'handlers',
        'plainInstance',
        'clock',
      ],
      ({ store, options, encryption, handlers, plainInstance, clock, ...rest }) =>
        // A node reports its encryption with its heartbeats, so `diagnose` asks only a process without a node directly.
        new JobScheduler({
          ...rest,
          buckets: store.buckets,
          store: definitionTags({ store, options, handlers, ...rest }).inRecords(),
          mayHaveTenants: mayHaveTenants(options),
          plainJobRules: () => ({
            plainNames: plainNamesOf(handlers.all()),
            encryptingInstance: plainInstance.encryptingInstance,
          }),
          streams: new JobStreams({
            store: store.streams,
            jobs: store.jobs,
            results: rest.results,
            clock,
            events: rest.events,
          }),
          spooledResults: new SpooledResults(store.jobs, rest.results),
          encryption: options.engine.worker ? undefined : encryption,
        }),
    ),
    providerWithServices(RecurringScheduler, RECURRING_SERVICES, (given) =>
      recurringScheduler(given, given.intake.transactions),
    ),
    factoryProvider(
      RatchetBuckets,
      [BucketStore, ClusterMessages, EngineEvents, Intake],
      (store, messages, events, intake) => new RatchetBuckets({ store, messages, events, intake }),
    ),
    factoryProvider(
      RatchetLimits,
      [LimitStore, ClusterMessages, HandlerRegistry, EngineEvents, Intake, JobMaker],
      (store, messages, handlers, events, intake, maker) =>
        new RatchetLimits({
          store,
          messages,
          handlers,
          events,
          intake,
          maker,
          tenantField: maker.context?.tenant,
        }),
    ),
    factoryProvider(
      ChildIntake,
      [Intake, JobMaker, ResultWaiter, EngineEvents],
      (intake, maker, results, events) => new SchedulerChildIntake(intake, maker, results, events),
    ),
  ];
}

// Each of the following lists names the dependencies of one service. A function further down builds or configures that
// service. The test kit reuses the lists and the functions to build its own versions of these services.
export const INTAKE_SERVICES = ['store', 'options', 'messages', 'events'] as const;
export const RESULT_SERVICES = ['store', 'options', 'clock', 'events', 'messages', 'handlers'] as const;
export const STEP_SERVICES = ['store', 'intake', 'maker', 'messages', 'events', 'results'] as const;
export const STATISTICS_SERVICES = [
  'options',
  'statisticsStore',
  'store',
  'handlers',
  'route',
  'events',
  'maker',
] as const;
export const RECURRING_SERVICES = [
  'store',
  'schedules',
  'options',
  'maker',
  'messages',
  'events',
  'handlers',
  'results',
  'intake',
] as const;

export function intakeOptions({
  store,
  options,
  messages,
  events,
}: Services<typeof INTAKE_SERVICES>): IntakeOptions {
  const context = store.transactions?.context;
  const { transaction = context?.current.bind(context), intake: buffer } = options;
  const isSuspended = transaction && optionalTransactions.get(transaction);
  const withContext = () => transaction?.() ?? (isSuspended?.() ? undefined : context?.current());
  return {
    store: store.jobs,
    transactions: transactionsOf(store),
    messages,
    events,
    ambient: isSuspended ? store.transactions && withContext : transaction,
    // The app's own option can suspend a transaction in ways that Ratchet cannot see, so only that option decides.
    joinsCallbacks: !transaction || isSuspended !== undefined,
    buffer,
  };
}

/** The command line does not know the app's option `context`. Only the command line has these two forms of `encryption`. */
function mayHaveTenants({ engine, mayLackKeys, encryption }: Services<['options']>['options']): boolean {
  return Boolean(engine.context?.tenant ?? mayLackKeys ?? encryption?.isPassive);
}

export function ratchetStatistics(
  given: Services<typeof STATISTICS_SERVICES>,
  clock: Clock,
): RatchetStatistics {
  const { statisticsStore, route, options, maker } = given;
  const store = definitionTags(given).inStatistics(statisticsStore);
  if (!mayHaveTenants(options)) return new RatchetStatistics(store, clock, route);
  return new RatchetStatistics(store, clock, route, {
    callerTenant: () => maker.origins.callerTenant(),
    storeOf: (tenant) => statisticsOfTenant(store, given.store.jobs, tenant, maker.context?.tenant),
  });
}

function definitionTags(given: Services<['store', 'handlers', 'events', 'options']>): DefinitionTags {
  const { store, handlers, events, options } = given;
  return new DefinitionTags(store.jobs, handlers, events.logger, options.engine.context?.tenant);
}

export function stepParts(
  { store: { jobs, streams, waitGraph, reasons }, ...rest }: Services<typeof STEP_SERVICES>,
  steps: StepStore,
): StepParts {
  return new StepParts(
    { ...rest, store: steps, jobs, streams, waitGraph },
    rest.messages,
    tenantNodesCheck(reasons, rest.events.logger),
  );
}

export function recurringScheduler(
  { schedules: store, options, ...rest }: Services<typeof RECURRING_SERVICES>,
  transactions?: Transactions,
): RecurringScheduler {
  return new RecurringScheduler({
    ...rest,
    store,
    jobs: rest.store.jobs,
    timeZone: options.recurringTimeZone,
    transactions,
  });
}

/**
 * Returns the transaction support of a store. For a store without such support, returns a stub that throws whenever a
 * transaction is passed.
 */
function transactionsOf({ name, transactions }: StoreConnection): Transactions {
  return (
    transactions ?? {
      isOpen: (handle) => handle !== undefined && handle !== null,
      join() {
        throw ratchetError('STORE_UNSUPPORTED', name, 'the option transaction', 'transactions');
      },
      close: () => Promise.resolve(),
    }
  );
}

/**
 * Returns the provider of `Operator`, through which the dashboard and the command line read data and perform actions.
 */
function operatorProvider(): Provider {
  return providerWithServices(
    Operator,
    [
      'remover',
      'scheduler',
      'recurring',
      'bucketControl',
      'limitControl',
      'statistics',
      'events',
      'store',
      'options',
      'encryption',
      'handlers',
    ],
    ({ store, options, handlers, bucketControl: buckets, limitControl: limits, ...rest }) =>
      new Operator({
        ...rest,
        scheduler: acrossTenants(rest.scheduler),
        recurring: acrossTenants(rest.recurring),
        statistics: acrossTenants(rest.statistics),
        buckets,
        limits,
        redact: options.redact,
        hasTenants: options.engine.context?.tenant !== undefined,
        examination: options.encryption || options.mayLackKeys ? store.reasons.examination : undefined,
        store: definitionTags({ store, options, handlers, ...rest }).inRecords(),
        steps: store.steps,
        reasons: store.reasons,
        log: store.actions,
        searcher: store.statistics,
        streams: store.streams,
        instance: options.engine.instance,
        archiving: { archive: store.archive, examination: store.reasons.examination },
      }),
  );
}
