/**
 * How Ratchet is put together: the providers of the core module, from the options to the running worker (worker-providers.ts). `engineProviders` is
 * the table of contents, and the rest of the file follows its order.
 */
import type { FactoryProvider, Provider } from '@nestjs/common';
import { DiscoveryService, ExternalContextCreator, ModulesContainer } from '@nestjs/core';
import { BrokerCoordinator } from '../cluster/brokers/broker-coordinator.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { healthToEvents } from '../cluster/coordinators/hearing.js';
import { DefaultNodeIdentity, NodeIdentityProvider } from '../cluster/node-identity.js';
import { LeaseStartupCoordinator } from '../cluster/startup-coordinator.js';
import { InvalidOptionError } from '../errors/boot-errors.js';
import { describeError } from '../errors/describe-error.js';
import { counted, showValue } from '../errors/wording.js';
import { refuseLocalCron } from './handlers/adopted-cron.js';
import { DiscoveredHandlers } from './handlers/invoker.js';
import { HandlerEnhancers } from './handlers/enhancers.js';
import { JobMetadataAccessor } from './handlers/job-metadata.accessor.js';
import { JobExplorer } from './handlers/job.explorer.js';
import { textFault } from '../support/input/reader.js';
import { NODE_ID_LENGTH } from '../support/input/values.js';
import { Intake, type IntakeOptions } from '../client/intake/intake.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { DefaultRetryPolicy } from '../jobs/retry-policy.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import { DebugPoints, EngineEvents } from '../events/engine-events.js';
import { publishOnChannels, RatchetEvents } from '../events/ratchet-events.js';
import { Operator } from '../admin/operator/operator.js';
import type { RatchetOptions } from './options.js';
import { type ResolvedOptions, resolveOptions } from './resolve-options.js';
import { listedNodes, PortReasonStore } from '../client/reasons/port-reason-store.js';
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
import { LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import { ReasonStore } from '../store/reason-store.js';
import { StatisticsStore } from '../store/statistics-store.js';
import type { StepStore } from '../store/step-store.js';
import { type Clock, realTime, SystemClock } from '../support/timing/clock.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { guardModuleGraph } from './boot-checks.js';
import {
  made,
  NODE_ID,
  OPEN_STORE,
  portProvider,
  RATCHET_OPTIONS,
  type RatchetPorts,
  RESOLVED_OPTIONS,
  STORE,
} from './ports.js';
import { acceptsLimits } from './job-store-adapter.js';
import { madeOf, type Services } from './services.js';
import { storeProviders } from './store-providers.js';
import type { StoreConnection } from '../store/store.js';
import { unlessMissing } from '../store/missing-part.js';
import { StoreCapabilityError } from '../errors/store-capability-error.js';
import type { Transactions } from '../store/transactions.js';
import { StreamEnds } from './stream-ends.js';
import { workerProviders } from './worker-providers.js';

/** @param core - the module that they are for, of which an app must have only one. */
export function engineProviders(ports: RatchetPorts, core: unknown): Provider[] {
  return [
    made(RESOLVED_OPTIONS, [RATCHET_OPTIONS, ModulesContainer], (raw: RatchetOptions, modules) => {
      guardModuleGraph(modules, core);
      return resolveOptions(raw, Boolean(ports.jobStore));
    }),
    ...portProviders(ports),
    made(NODE_ID, [NodeIdentityProvider], checkedNodeId),
    ...storeProviders(ports),
    ...eventProviders(),
    handlersProvider(),
    ...enqueueProviders(),
    // The figures of the cluster go by real time, as the database does.
    made(RatchetStatistics, [StatisticsStore], (store) => new RatchetStatistics(store, realTime)),
    ...workerProviders(ports),
    operatorProvider(),
  ];
}

/** The ports, by the user's providers or our own. */
function portProviders(ports: RatchetPorts): Provider[] {
  return [
    portProvider(ports, 'clock', { useFactory: () => new SystemClock() }),
    portProvider(ports, 'retryPolicy', { useFactory: () => new DefaultRetryPolicy() }),
    portProvider(ports, 'nodeIdentity', {
      inject: [RESOLVED_OPTIONS],
      useFactory: ({ nodeId }: ResolvedOptions) => new DefaultNodeIdentity(nodeId),
    }),
    portProvider(ports, 'startupCoordinator', {
      // Also the open store: whoever is asked in a factory of the app's needs the table.
      inject: [LockStore, NODE_ID, OPEN_STORE],
      useFactory: (locks: LockStore, nodeId: string) => new LeaseStartupCoordinator(locks, nodeId),
    }),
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

/** How the parts tell each other, the app and other nodes what happens. */
function eventProviders(): Provider[] {
  return [
    made(EngineEvents, [], engineEvents),
    made(RatchetEvents, [EngineEvents], ratchetEvents),
    StreamEnds,
    madeOf(
      LogKeeper,
      ['store', 'options', 'clock', 'events', 'nodeId'],
      ({ store, options, ...rest }) =>
        new LogKeeper({ ...rest, store: store.jobs, limits: options.engine.limits }),
    ),
    made(DebugPoints, [], () => new DebugPoints()),
    madeOf(
      ClusterMessages,
      ['coordinator', 'nodeId', 'options', 'events'],
      ({ coordinator, nodeId, options, events }) => {
        if (coordinator instanceof BrokerCoordinator) {
          const { schema, engine } = options;
          coordinator.serve({ schema, worker: engine.worker !== false, onHealth: healthToEvents(events) });
        }
        return new ClusterMessages(coordinator, nodeId);
      },
    ),
  ];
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

/** @param Registry - the test kit has a class of its own. */
export function handlersProvider(Registry = DiscoveredHandlers): FactoryProvider {
  return made(
    HandlerRegistry,
    [DiscoveryService, ExternalContextCreator, ModulesContainer, RESOLVED_OPTIONS],
    (discovery, creator, modules, options: ResolvedOptions) => {
      const { enhancers: wanted, recurringTimeZone: timeZone, engine, adoptCron } = options;
      const defaults = { timeZone, payloadBytes: engine.limits.payloadBytes };
      // Without enhancers, nothing of Nest's comes between a job and its method.
      const enhancers =
        wanted.guards || wanted.interceptors ? new HandlerEnhancers(creator, modules, wanted) : undefined;
      const explorer = new JobExplorer(discovery, new JobMetadataAccessor(adoptCron), enhancers, defaults);
      return new Registry(explorer, () => {
        if (adoptCron) refuseLocalCron(modules);
      });
    },
  );
}

/** What every process has: the way of a job into the store, the wait for its result, and what apps inject for both. */
function enqueueProviders(): Provider[] {
  const logger = loggerOf('RatchetIntake');
  return [
    madeOf(
      LaneWatch,
      ['store', 'options', 'handlers', 'clock'],
      ({ store, options, ...rest }) =>
        new LaneWatch({ ...rest, store: store.nodes, settings: options.engine, logger }),
    ),
    madeOf(
      Intake,
      [...INTAKE_SERVICES, 'lanes'],
      (given) => new Intake({ ...intakeOptions(given), lanes: given.lanes, logger }),
    ),
    made(
      JobMaker,
      [RESOLVED_OPTIONS, HandlerRegistry, STORE],
      ({ engine, idempotencyExpiryMs }: ResolvedOptions, handlers, store: StoreConnection) =>
        new JobMaker({
          payloadBytes: engine.limits.payloadBytes,
          idempotencyExpiryMs,
          handlers,
          refusesLimits: !acceptsLimits(store),
        }),
    ),
    madeOf(
      ResultWaiter,
      [...RESULT_SERVICES, 'boot'],
      ({ store, options, boot, ...rest }) =>
        // A hook that awaits a result must not wait for claims that wait for the hook.
        new ResultWaiter({
          ...rest,
          store: store.jobs,
          settings: options.engine,
          onFirstWait: () => boot.end(),
        }),
    ),
    madeOf(ReasonStore, ['store', 'buckets', 'options'], (given) => {
      const { store, options } = given;
      return store.reasons ?? portReasons(given, listedNodes(store.nodes, options.engine.heartbeat.graceMs));
    }),
    madeOf(StepParts, STEP_SERVICES, (given) => stepParts(given, given.store.steps)),
    madeOf(
      JobScheduler,
      ['store', 'intake', 'maker', 'messages', 'events', 'results', 'reasons', 'logs', 'steps'],
      (given) => new JobScheduler({ ...given, store: given.store.jobs }),
    ),
    madeOf(RecurringScheduler, [...RECURRING_SERVICES, 'intake'], (given) =>
      recurringScheduler(given, given.intake.transactions),
    ),
    made(
      RatchetBuckets,
      [BucketStore, ClusterMessages, EngineEvents],
      (store, messages, events) => new RatchetBuckets({ store, messages, events }),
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

// The test kit makes its own versions of these four services, with the same lists and functions.
export const INTAKE_SERVICES = ['store', 'options', 'messages', 'events'] as const;
export const RESULT_SERVICES = ['store', 'options', 'clock', 'events', 'messages', 'handlers'] as const;
export const STEP_SERVICES = ['store', 'intake', 'maker', 'messages', 'events'] as const;
export const RECURRING_SERVICES = [
  'schedules',
  'options',
  'maker',
  'messages',
  'events',
  'handlers',
  'results',
] as const;

export function intakeOptions({
  store,
  options,
  messages,
  events,
}: Services<typeof INTAKE_SERVICES>): IntakeOptions {
  const { transaction: ambient, intake: buffer } = options;
  return { store: store.jobs, transactions: transactionsOf(store), messages, events, ambient, buffer };
}

export function stepParts(
  { store: { jobs, waitGraph }, ...rest }: Services<typeof STEP_SERVICES>,
  steps: StepStore | undefined,
): StepParts | null {
  return steps && waitGraph ? new StepParts({ ...rest, store: steps, jobs, waitGraph }, rest.messages) : null;
}

export function recurringScheduler(
  { schedules: store, options, ...rest }: Services<typeof RECURRING_SERVICES>,
  transactions?: Transactions,
): RecurringScheduler {
  return new RecurringScheduler({ ...rest, store, timeZone: options.recurringTimeZone, transactions });
}

/** A store without transactions rejects each call that names one. */
function transactionsOf({ name, transactions }: StoreConnection): Transactions {
  return (
    transactions ?? {
      isOpen: (handle) => handle !== undefined && handle !== null,
      join() {
        throw new StoreCapabilityError(name, 'the option transaction', 'transactions');
      },
      close: () => Promise.resolve(),
    }
  );
}

/** Finds reasons through the other parts of a store. */
export function portReasons(
  { store: { jobs, waitGraph }, buckets }: Services<['store', 'buckets']>,
  nodes: ReturnType<typeof listedNodes>,
): ReasonStore {
  return new PortReasonStore({ store: jobs, nodes, buckets: unlessMissing(buckets), waitGraph });
}

/** What the dashboard and the command line read and act through. */
function operatorProvider(): Provider {
  return madeOf(
    Operator,
    ['scheduler', 'recurring', 'bucketControl', 'limitControl', 'statistics', 'events', 'store', 'options'],
    ({ store, options: { redact }, bucketControl: buckets, limitControl: limits, ...rest }) =>
      new Operator({
        ...rest,
        buckets,
        limits,
        redact,
        store: store.jobs,
        steps: store.steps,
        log: store.actions,
      }),
  );
}
