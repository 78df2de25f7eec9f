/** The providers of the core module that run jobs, and that report on it. providers.ts has the others. */
import { type Provider } from '@nestjs/common';
import { ClusterCoordinator } from '../store/cluster-coordinator.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { beaterOf } from '../worker/heartbeat/worker-thread-beater.js';
import { NodeIdentityProvider } from '../cluster/node-identity.js';
import { Intake } from '../client/intake/intake.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { RetryPolicy } from '../jobs/retry-policy.js';
import { DebugPoints, EngineEvents } from '../events/engine-events.js';
import { type NodeInfo, RatchetMonitor } from '../events/ratchet-monitor.js';
import { type ResolvedOptions } from './resolve-options.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { StepParts } from '../client/step-parts.js';
import { NodeTally } from '../worker/node/node-tally.js';
import { BucketStore } from '../store/bucket-store.js';
import { type NodeView } from '../store/job-store.js';
import { type StoreConnection } from '../store/store.js';
import { LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Clock, realTime, SystemClock } from '../support/timing/clock.js';
import { Executor } from '../worker/execution/execution.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { assembleWorker } from '../worker/assemble-worker.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import { nodeSteps } from '../worker/steps/node-steps.js';
import { PACKAGE_VERSION } from './boot-checks.js';
import { BootReport } from './boot-report.js';
import {
  isMadeHere,
  NODE_ID,
  OPEN_STORE,
  type RatchetPorts,
  RESOLVED_OPTIONS,
  WORKER_PARTS,
  made,
  madeByName,
} from './ports.js';

/** The ports, and the services that the worker shares with the rest of the app. */
const WORKER_TOKENS = {
  options: RESOLVED_OPTIONS,
  connection: OPEN_STORE,
  locks: LockStore,
  schedules: ScheduleStore,
  buckets: BucketStore,
  limits: LimitStore,
  coordinator: ClusterCoordinator,
  identity: NodeIdentityProvider,
  retryPolicy: RetryPolicy,
  clock: Clock,
  nodeId: NODE_ID,
  handlers: HandlerRegistry,
  messages: ClusterMessages,
  events: EngineEvents,
  debug: DebugPoints,
  boot: AppBoot,
  intake: Intake,
  children: ChildIntake,
  results: ResultWaiter,
  transactions: HandlerTransactions,
  logs: LogKeeper,
  steps: StepParts,
};

type Injected = Omit<Instances<typeof WORKER_TOKENS>, 'steps'> & {
  readonly options: ResolvedOptions;
  readonly connection: StoreConnection;
  readonly nodeId: string;
  readonly steps: StepParts | null;
};
type Instances<Tokens> = {
  [Name in keyof Tokens]: Tokens[Name] extends { prototype: infer T } ? T : unknown;
};

/** The runtime starts and stops everything else. */
export function workerProviders(ports: RatchetPorts): Provider[] {
  return [
    made(
      HandlerTransactions,
      [RESOLVED_OPTIONS, OPEN_STORE, HandlerRegistry, EngineEvents, DebugPoints],
      handlerTransactions,
    ),
    made(
      BootReport,
      [RESOLVED_OPTIONS, OPEN_STORE, HandlerRegistry, NODE_ID, ClusterCoordinator, HandlerTransactions],
      bootReport,
    ),
    madeByName(WORKER_PARTS, WORKER_TOKENS, (injected: Injected) => workerParts(injected, ports)),
    made(RatchetRuntime, [WORKER_PARTS], ratchetRuntime),
    made(RatchetMonitor, [RatchetRuntime, OPEN_STORE, RESOLVED_OPTIONS], ratchetMonitor),
  ];
}

function handlerTransactions(
  { engine }: ResolvedOptions,
  store: StoreConnection,
  handlers: HandlerRegistry,
  events: EngineEvents,
  debug: DebugPoints,
): HandlerTransactions {
  return new HandlerTransactions({
    store,
    handlers,
    worker: engine.worker === true,
    // Not the port, which stands still in tests: it waits for a database.
    clock: new SystemClock(),
    events,
    debug,
  });
}

async function bootReport(
  options: ResolvedOptions,
  store: StoreConnection,
  handlers: HandlerRegistry,
  nodeId: string,
  coordinator: ClusterCoordinator,
  transactions: HandlerTransactions,
): Promise<BootReport> {
  return new BootReport({
    options,
    handlers,
    nodeId,
    coordinator: coordinator.constructor.name,
    transactions,
    connections: await store.countConnections?.(coordinator),
  });
}

function workerParts(injected: Injected, ports: RatchetPorts): WorkerParts {
  const { options, connection, steps, results, retryPolicy, children, nodeId, ...services } = injected;
  const { clock, events, logs, transactions, intake, coordinator, handlers } = services;
  const settings = options.engine;
  // The counts go by real time, as the database does.
  const tally = connection.tallies && new NodeTally(connection.tallies, realTime, events);
  const ownCoordinator = isMadeHere(ports.coordinator) ? coordinator : undefined;
  const disconnect = { close: async () => connection.disconnect?.() };
  // The services may still write to the store while they close.
  const writers = [logs, results, transactions, intake, steps?.waker, tally];
  const resources = [...writers, ownCoordinator, connection, disconnect];
  const outages = connection.queue.features?.outages;
  const execution = { settings, handlers, retryPolicy, clock, children, transactions, logs, events };
  return assembleWorker({
    ...services,
    settings,
    store: connection,
    tally,
    waker: steps?.waker,
    version: PACKAGE_VERSION,
    drainsFirst: options.handlerTransactions !== undefined,
    resources: resources.filter((resource) => resource !== undefined),
    createBeater: () => beaterOf(connection, clock, settings.heartbeat.stallMs),
    createExecutor: (holdLimit) =>
      new Executor({ ...execution, nodeId, outages, holdLimit, steps: steps ? nodeSteps(steps) : undefined }),
  });
}

function ratchetRuntime(parts: WorkerParts): RatchetRuntime {
  if (parts.settings.worker) parts.boot.expectInit(parts.clock, parts.events, loggerOf('RatchetRuntime'));
  return new RatchetRuntime(parts);
}

/** The monitor of an application: its own engine, and the list of nodes. */
export function ratchetMonitor(
  runtime: RatchetRuntime,
  { nodes }: Pick<StoreConnection, 'nodes'>,
  { engine }: ResolvedOptions,
): RatchetMonitor {
  const { graceMs } = engine.heartbeat;
  return new RatchetMonitor({
    snapshot: () => runtime.snapshot(),
    nodes: async () => (await nodes.nodes()).map((node) => nodeInfo(node, graceMs)),
  });
}

function nodeInfo({ state, graceMs: ownMs = 0, ...node }: NodeView, graceMs: number): NodeInfo {
  if (node.heartbeatAgeMs > Math.max(graceMs, ownMs)) return { ...node, status: 'stale' };
  return { ...node, status: state === 'draining' ? 'draining' : 'alive' };
}
