/**
 * Lists the providers of the core module that run jobs and report on the worker. `engineProviders` in providers.ts
 * includes this list.
 */
import type { Provider } from '@nestjs/common';
import { Spool } from '../client/enqueue/spool/spool.js';
import { KeyRing } from '../encryption/key-ring.js';
import { RatchetEncryption } from '../encryption/ratchet-encryption.js';
import { createBeater } from '../worker/heartbeat/worker-thread-beater.js';
import { type NodeInfo, RatchetMonitor } from '../events/ratchet-monitor.js';
import type { ResolvedOptions } from './resolve-options.js';
import { NodeCounters } from '../worker/basics/node-counters.js';
import type { NodeView } from '../store/nodes/membership.js';
import type { StoreConnection } from '../store/store.js';
import { PostgresStore } from '../stores/postgres/lazy-store.js';
import { defined } from '../support/collections/defined.js';
import { realTime } from '../support/timing/clock.js';
import { Executor } from '../worker/execution/executor.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { assembleWorker } from '../worker/assemble-worker.js';
import { type LateStore, RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import { nodeSteps } from '../worker/steps/node-steps.js';
import { PACKAGE_VERSION } from '../support/package-version.js';
import { BOOT_SERVICES, BootReport } from './boot-report.js';
import {
  isCreatedByModule,
  factoryProvider,
  OPEN_STORE,
  type RatchetPorts,
  RESOLVED_OPTIONS,
  WORKER_PARTS,
} from './ports.js';
import { providerWithServices, type Services } from './services.js';
import { PayloadDecoder } from '../store/jobs/payload-decoder.js';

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
  'keys',
  'encryption',
] as const;

/** Returns the providers of the worker. Only `RatchetRuntime` starts and stops the parts of the worker. */
export function workerProviders(ports: RatchetPorts): Provider[] {
  return [
    providerWithServices(
      HandlerTransactions,
      ['options', 'store', 'handlers', 'events', 'debug'],
      ({ options, store, handlers, events, debug }) =>
        // Transactions wait for a real database, so they use real time. The replaceable clock may be frozen in tests.
        new HandlerTransactions({
          store,
          handlers,
          events,
          debug,
          worker: options.engine.worker === true,
          isHiddenFromServices:
            options.transaction && !options.engine.context && !store.transactions?.context,
          clock: realTime,
        }),
    ),
    providerWithServices(
      BootReport,
      [...BOOT_SERVICES, 'coordinator'],
      async ({ coordinator, ...services }) => {
        const connections = await services.store.countConnections?.(coordinator);
        return new BootReport({ ...services, coordinator: coordinator.constructor.name, connections });
      },
    ),
    providerWithServices(WORKER_PARTS, WORKER_SERVICES, (injected) => workerParts(injected, ports)),
    factoryProvider(RatchetRuntime, [WORKER_PARTS], ratchetRuntime),
    factoryProvider(
      RatchetMonitor,
      [RatchetRuntime, OPEN_STORE, RESOLVED_OPTIONS, RatchetEncryption, Spool, KeyRing],
      ratchetMonitor,
    ),
  ];
}

type WorkerServices = Services<typeof WORKER_SERVICES>;

function workerParts(services: WorkerServices, ports: RatchetPorts): WorkerParts {
  const { options, store, clock, events, coordinator, logs, transactions, intake, steps } = services;
  const settings = options.engine;
  // The counters use real time instead of the replaceable clock, because the database uses real time too.
  const tally = new NodeCounters(store.tallies, realTime, events);
  const ownCoordinator = isCreatedByModule(ports.coordinator) ? coordinator : undefined;
  // An embedded server writes its data to disk when it stops. If the process ended first, the next start would have to wait.
  const isSlow = options.store instanceof PostgresStore && options.store.database.kind === 'embedded';
  const disconnect = { close: async () => store.disconnect?.(), isSlow };
  // These services may still write to the store while closing, so the store is closed after them.
  const writers = [logs, services.results, transactions, intake, steps.waker, tally, services.keys];
  const resources = [...writers, ownCoordinator, store, disconnect];
  const payloads = new PayloadDecoder(store.jobs);
  return assembleWorker({
    ...services,
    settings,
    payloads,
    lateStore: lateStoreOf(services),
    tally,
    archive: options.archive,
    waker: steps.waker,
    version: PACKAGE_VERSION,
    groupMembers: services.route.groupMembers,
    resources: resources.filter((resource) => resource !== undefined),
    createBeater: () => createBeater(store, clock, settings.heartbeat.stallMs, events.logger),
    createExecutor: (holdLimit, breakers, correctCost) =>
      new Executor({
        ...services,
        settings,
        payloads,
        holdLimit,
        correctCost,
        breakers,
        steps: nodeSteps(steps, {
          maxBytes: settings.limits.stepCacheBytes,
          onLoaded: (cached, unfetched) => events.meter?.resultsLoaded?.(cached, unfetched),
        }),
      }),
  });
}

function lateStoreOf({ background, options, keys }: WorkerServices): LateStore | null {
  return (
    background && {
      waiting: () => background.waiting,
      async whenReady() {
        await background.whenOpen(options.engine.worker !== false);
        // This hook found no database at boot.
        await keys.onApplicationBootstrap();
      },
    }
  );
}

function ratchetRuntime(parts: WorkerParts): RatchetRuntime {
  if (parts.settings.worker)
    parts.boot.expectInit(parts.clock, parts.events, parts.events.logger.named('RatchetRuntime'));
  return new RatchetRuntime(parts);
}

/** Creates the `RatchetMonitor`, which reports the state of this process and lists the nodes of the cluster. */
function ratchetMonitor(
  runtime: RatchetRuntime,
  { nodes }: Pick<StoreConnection, 'nodes'>,
  { engine, readiness }: ResolvedOptions,
  encryption: RatchetEncryption,
  spool: Spool | null,
  keys: KeyRing,
): RatchetMonitor {
  const { graceMs } = engine.heartbeat;
  return new RatchetMonitor({
    snapshot: () => ({
      ...runtime.snapshot(),
      ...defined({ encryption: encryption.status(), spool: spool?.status(), keyFault: keys.localKeyFault }),
      ...(!readiness.requireDatabase && { isReadyInOutage: true }),
    }),
    nodes: async () => (await nodes.nodes()).map((node) => nodeInfo(node, graceMs)),
  });
}

function nodeInfo({ state, graceMs: ownMs = 0, ...node }: NodeView, graceMs: number): NodeInfo {
  Reflect.deleteProperty(node, 'scheduleSettings');
  if (node.heartbeatAgeMs > Math.max(graceMs, ownMs)) return { ...node, status: 'stale' };
  return { ...node, status: state === 'draining' ? 'draining' : 'alive' };
}
