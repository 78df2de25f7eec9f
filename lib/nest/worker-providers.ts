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
import { unlessMissing } from '../store/missing-part.js';
import { type StoreConnection } from '../store/store.js';
import { LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { Clock, SystemClock } from '../support/timing/clock.js';
import { Executor } from '../worker/execution/execution.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { type WorkerParts } from '../worker/parts.js';
import { RatchetRuntime } from '../worker/runtime.js';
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
} from './ports.js';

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
    workerParts(ports),
    made(RatchetRuntime, [WORKER_PARTS], (parts: WorkerParts) => new RatchetRuntime(parts)),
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

function workerParts(ports: RatchetPorts): Provider {
  return made(
    WORKER_PARTS,
    [
      RESOLVED_OPTIONS,
      OPEN_STORE,
      LockStore,
      HandlerRegistry,
      NodeIdentityProvider,
      RetryPolicy,
      ChildIntake,
      ClusterMessages,
      ClusterCoordinator,
      Clock,
      EngineEvents,
      DebugPoints,
      NodeTally,
      Intake,
      ResultWaiter,
      HandlerTransactions,
      ScheduleStore,
      BucketStore,
      AppBoot,
      LogKeeper,
      NODE_ID,
      LimitStore,
      StepParts,
    ],
    (
      { engine: settings, handlerTransactions }: ResolvedOptions,
      connection: StoreConnection,
      locks,
      handlers,
      identity,
      retryPolicy,
      children,
      messages,
      coordinator,
      clock,
      events,
      debug,
      tally: NodeTally | null,
      intake,
      results,
      transactions,
      schedules,
      buckets,
      boot,
      logs,
      nodeId: string,
      limits,
      steps: StepParts | null,
    ): WorkerParts => ({
      waker: steps?.waker,
      limitStore: unlessMissing(limits),
      logs,
      boot,
      drainsFirst: handlerTransactions !== undefined,
      settings,
      store: connection,
      schedules,
      buckets: unlessMissing(buckets),
      locks,
      handlers,
      identity,
      messages,
      intake,
      coordinator,
      clock,
      events,
      debug,
      tally: tally ?? undefined,
      version: PACKAGE_VERSION,
      connections: () => ({
        pooled: connection.load?.().pooled ?? false,
        pool: transactions.exhaustedPool ?? connection.load?.().pool,
        transactional: transactions.limit,
      }),
      transactions,
      beater: () => beaterOf(connection, clock, settings.heartbeat.stallMs),
      executor: (holdLimit) =>
        new Executor({
          holdLimit,
          steps: steps ? nodeSteps(steps) : undefined,
          outages: connection.queue.features?.outages,
          settings,
          handlers,
          retryPolicy,
          clock,
          children,
          transactions,
          nodeId,
          logs,
          events,
        }),
      resources: [
        logs,
        results,
        transactions,
        intake,
        ...(steps ? [steps.waker] : []),
        ...(tally ? [tally] : []),
        ...(isMadeHere(ports.coordinator) ? [coordinator] : []),
        connection,
        { close: async () => connection.disconnect?.() },
      ],
    }),
  );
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
