/**
 * Lists the providers of the core module that run jobs and report on the worker. `engineProviders` in providers.ts
 * includes this list.
 */
import type { Provider } from '@nestjs/common';
import { FeatureActivator } from '../client/feature-activator.js';
import { Spool } from '../client/spool/spool.js';
import { RatchetEncryption } from '../encryption/ratchet-encryption.js';
import { createBeater } from '../worker/heartbeat/worker-thread-beater.js';
import { type NodeInfo, RatchetMonitor } from '../events/ratchet-monitor.js';
import type { ResolvedOptions } from './resolve-options.js';
import { NodeCounters } from '../worker/node/node-counters.js';
import type { NodeView } from '../store/nodes/membership.js';
import type { StoreConnection } from '../store/store.js';
import { defined } from '../support/collections/defined.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { realTime } from '../support/timing/clock.js';
import { Executor } from '../worker/execution/execution.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { assembleWorker } from '../worker/assemble-worker.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import { nodeSteps } from '../worker/steps/node-steps.js';
import { PACKAGE_VERSION } from './boot-checks.js';
import { BootReport } from './boot-report.js';
import {
  isCreatedByModule,
  factoryProvider,
  OPEN_STORE,
  type RatchetPorts,
  RESOLVED_OPTIONS,
  WORKER_PARTS,
} from './ports.js';
import { providerWithServices, type Services } from './services.js';

/**
 * The services that the worker is built from. Some can be replaced by the app, and the worker shares others with the
 * rest of the app.
 */
const WORKER_SERVICES = [
  'options',
  'store',
  'background',
  'locks',
  'schedules',
  'buckets',
  'limits',
  'coordinator',
  'identity',
  'retryPolicy',
  'clock',
  'nodeId',
  'route',
  'handlers',
  'messages',
  'events',
  'debug',
  'boot',
  'intake',
  'children',
  'results',
  'transactions',
  'logs',
  'steps',
  'features',
  'keys',
  'encryption',
] as const;

/** Returns the providers of the worker. Only `RatchetRuntime` starts and stops the parts of the worker. */
export function workerProviders(ports: RatchetPorts): Provider[] {
  return [
    providerWithServices(
      HandlerTransactions,
      ['options', 'store', 'handlers', 'events', 'debug'],
      ({ options, ...rest }) =>
        // Transactions wait for a real database, so they use real time. The replaceable clock may be frozen in tests.
        new HandlerTransactions({ ...rest, worker: options.engine.worker === true, clock: realTime }),
    ),
    providerWithServices(
      BootReport,
      ['options', 'store', 'handlers', 'nodeId', 'coordinator', 'transactions'],
      async ({ store, coordinator, ...rest }) => {
        const connections = await store.countConnections?.(coordinator);
        return new BootReport({ ...rest, coordinator: coordinator.constructor.name, connections });
      },
    ),
    providerWithServices(WORKER_PARTS, WORKER_SERVICES, (injected) => workerParts(injected, ports)),
    factoryProvider(RatchetRuntime, [WORKER_PARTS], ratchetRuntime),
    factoryProvider(
      RatchetMonitor,
      [RatchetRuntime, OPEN_STORE, RESOLVED_OPTIONS, FeatureActivator, RatchetEncryption, Spool],
      ratchetMonitor,
    ),
  ];
}

function workerParts(injected: Services<typeof WORKER_SERVICES>, ports: RatchetPorts): WorkerParts {
  const {
    options,
    store: connection,
    background,
    features,
    keys,
    steps,
    results,
    retryPolicy,
    children,
    nodeId,
    route,
    ...services
  } = injected;
  const { clock, events, logs, transactions, intake, coordinator, handlers } = services;
  const settings = options.engine;
  // The counters use real time instead of the replaceable clock, because the database uses real time too.
  const tally = connection.tallies && new NodeCounters(connection.tallies, realTime, events);
  const ownCoordinator = isCreatedByModule(ports.coordinator) ? coordinator : undefined;
  const disconnect = { close: async () => connection.disconnect?.() };
  // These services may still write to the store while closing, so the store is closed after them.
  const writers = [features ?? undefined, logs, results, transactions, intake, steps?.waker, tally, keys];
  const resources = [...writers, ownCoordinator, connection, disconnect];
  const outages = connection.queue.features?.outages;
  const execution = { settings, handlers, retryPolicy, clock, children, transactions, logs, events };
  return assembleWorker({
    ...services,
    settings,
    store: connection,
    archive: options.archive,
    tally,
    features: features ?? undefined,
    waker: steps?.waker,
    lateStore: background && {
      waiting: () => background.waiting,
      async whenReady() {
        await background.whenOpen(settings.worker !== false);
        // These hooks found no database at boot.
        await Promise.all([keys.onApplicationBootstrap(), features?.onApplicationBootstrap()]);
      },
    },
    version: PACKAGE_VERSION,
    drainsFirst: options.handlerTransactions !== undefined,
    resources: resources.filter((resource) => resource !== undefined),
    createBeater: () => createBeater(connection, clock, settings.heartbeat.stallMs),
    createExecutor: (holdLimit, breakers) =>
      new Executor({
        ...execution,
        nodeId,
        route,
        outages,
        holdLimit,
        breakers,
        steps: steps ? nodeSteps(steps) : undefined,
      }),
  });
}

function ratchetRuntime(parts: WorkerParts): RatchetRuntime {
  if (parts.settings.worker) parts.boot.expectInit(parts.clock, parts.events, loggerOf('RatchetRuntime'));
  return new RatchetRuntime(parts);
}

/** Creates the `RatchetMonitor`, which reports the state of this process and lists the nodes of the cluster. */
function ratchetMonitor(
  runtime: RatchetRuntime,
  { nodes }: Pick<StoreConnection, 'nodes'>,
  { engine }: ResolvedOptions,
  features: FeatureActivator | null,
  encryption: RatchetEncryption,
  spool: Spool | null,
): RatchetMonitor {
  const { graceMs } = engine.heartbeat;
  return new RatchetMonitor({
    snapshot: () => ({
      ...runtime.snapshot(),
      ...(features?.waiting.length && { waitingFeatures: features.waiting }),
      ...defined({ encryption: encryption.status(), spool: spool?.status() }),
    }),
    nodes: async () => (await nodes.nodes()).map((node) => nodeInfo(node, graceMs)),
  });
}

function nodeInfo({ state, graceMs: ownMs = 0, ...node }: NodeView, graceMs: number): NodeInfo {
  if (node.heartbeatAgeMs > Math.max(graceMs, ownMs)) return { ...node, status: 'stale' };
  return { ...node, status: state === 'draining' ? 'draining' : 'alive' };
}
