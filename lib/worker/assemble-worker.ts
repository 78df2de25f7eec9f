/**
 * Builds a worker from the app's store and services, for `nest/worker-providers.ts`. This is the only file that knows
 * all parts of a node and passes each part its dependencies.
 * Nothing may be started here: `RatchetRuntime` and `WorkerNode` start the parts, in the right order.
 */
import { AwaitedEnds } from '../cluster/awaited-ends.js';
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { WakeupOrder } from '../cluster/wakeup-order.js';
import type { FeatureGate } from '../jobs/features.js';
import { failureHandlersOf } from '../jobs/job-failure.js';
import { rankOf } from '../jobs/priority.js';
import { NodeRecurring } from '../schedules/node-recurring.js';
import { ScheduleSweep } from '../schedules/schedule-registration.js';
import { lanesOfNode } from '../settings/lanes.js';
import type { BucketStore } from '../store/buckets/bucket-store.js';
import { FaultLog } from '../store/faults/fault-log.js';
import type { JobQueue } from '../store/queue/job-queue.js';
import type { LimitStore } from '../store/limits/limit-store.js';
import type { LockStore } from '../store/locks/lock-store.js';
import type { NodeRef } from '../store/nodes/membership.js';
import { unlessMissing } from '../store/missing-part.js';
import type { ScheduleStore } from '../store/schedules/schedule-store.js';
import { ENTRY_JOB_PREFIX } from '../store/jobs/spooled-job.js';
import type { StoreConnection } from '../store/store.js';
import type { EncryptionSource } from '../events/encryption-status.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import type { PeriodicTask } from '../support/timing/periodic-task.js';
import { KeyedMutex } from '../support/timing/keyed-mutex.js';
import { type BucketOptions, WorkerBucket } from './buckets/bucket.js';
import { FallbackBuckets } from './buckets/fallback-buckets.js';
import { Rescuer } from './buckets/rescuer.js';
import { chunkHandlersOf } from './chunks/gathering.js';
import { Claimer } from './claiming/claimer.js';
import type { Breakers } from './limits/breakers.js';
import type { HoldLimit } from './execution/context.js';
import type { Executor } from './execution/execution.js';
import type { HandlerTransactions } from './execution/handler-transactions.js';
import type { Beater } from './heartbeat/beater.js';
import { LateOutcomes } from './recording/late-outcomes.js';
import { Archiver, type ArchiverParts } from './maintenance/archiver.js';
import { Maintenance } from './maintenance/maintenance.js';
import { NodeLimits } from './limits/node-limits.js';
import { BlockedLanes } from './node/blocked-lanes.js';
import { NodeBuckets } from './node/node-buckets.js';
import type { NodeCounters } from './node/node-counters.js';
import { describeNode, Registration } from './node/registration.js';
import { NodeStatsCollector } from './node/node-stats-collector.js';
import { WorkerNode } from './node/worker-node.js';
import { Recorder } from './recording/recorder.js';
import type { ParentWaker } from './buckets/running.js';
import type { WorkerParts } from './runtime.js';
import { NodeSlots, Suspects } from './buckets/slots.js';
import { StoreRetries } from './node/store-retries.js';
import { OrphanedClaims } from './claiming/orphaned-claims.js';

/** The services that the app supplies: everything that `RatchetRuntime` needs, plus the dependencies of its node. */
export interface WorkerInput extends Omit<WorkerParts, 'createNode'> {
  readonly store: StoreConnection;
  /** `locks`, `schedules`, `buckets` and `limits` are passed apart from `store`, because an app can replace them. */
  readonly locks: LockStore;
  readonly schedules: ScheduleStore | undefined;
  readonly buckets: BucketStore | undefined;
  readonly limits: LimitStore | undefined;
  readonly messages: ClusterMessages;
  readonly transactions: Pick<
    HandlerTransactions,
    'fault' | 'openJobIds' | 'abandonAll' | 'exhaustedPool' | 'limit'
  >;
  /**
   * Wakes jobs that are suspended, for example until their child jobs end. It is `undefined` if the store does not
   * support steps.
   */
  readonly waker: (ParentWaker & { readonly sweep: PeriodicTask }) | undefined;
  /** Counts outcomes for the statistics. It is `undefined` if the store keeps no such counters. */
  readonly tally: NodeCounters | undefined;
  /** Undefined if the store cannot have nodes of an older release. */
  readonly features?: FeatureGate | undefined;
  readonly encryption?: EncryptionSource | undefined;
  /** Undefined without the option `retention.archive`. */
  readonly archive?: Pick<ArchiverParts, 'write' | 'timeoutMs'> | undefined;
  /** The version of this package. */
  readonly version: string;
  readonly createExecutor: (holdLimit: HoldLimit, breakers: Breakers | undefined) => Executor;
  readonly createBeater: () => Promise<Beater>;
}

/**
 * Returns the parts for `RatchetRuntime`. The node itself is built only when the runtime starts, because the handlers
 * have not been discovered before that.
 */
export function assembleWorker(input: WorkerInput): WorkerParts {
  return { ...input, createNode: (logger) => assembleNode(input, logger) };
}

function assembleNode(input: WorkerInput, logger: LineLogger): WorkerNode {
  const { store, locks, settings, handlers, messages, clock, events, debug, transactions, waker, tally } =
    input;
  const { jobs, queue, nodes } = store;
  const { maxCrashRedeliveries } = settings;
  const { graceMs } = settings.heartbeat;
  const limitStore = unlessMissing(input.limits);
  const bucketStore = unlessMissing(input.buckets);
  // A node with `worker: 'drain'` only rescues the jobs of stopped nodes, so it announces no handlers.
  const runsJobs = settings.worker === true;
  const ownHandlers = runsJobs ? handlers.all() : [];
  const annotated = runsJobs ? handlers.schedules() : [];
  // Entries of a spool wait in their slots during an outage, so they must leave slots for the other jobs of the spare.
  const movers = ownHandlers.filter(({ definition }) => definition.name.startsWith(ENTRY_JOB_PREFIX));
  const entryLane = movers.length < ownHandlers.length ? movers[0]?.definition.lane : undefined;
  const lanes = lanesOfNode(settings, runsJobs ? handlers.lanes() : [], entryLane);
  const runnable = ownHandlers.map(({ definition: { name, version } }) => ({ name, version }));
  const faults = new FaultLog(clock, logger, events);
  const retries = new StoreRetries(clock, faults);
  const basics = { clock, events, debug, logger, faults, messages };

  // The claimer is the loop that fills the buckets with jobs, and the recorder is the loop that writes their outcomes.
  const wake = (): void => claimer.wake();
  const limits = new NodeLimits({
    ...basics,
    nodes,
    store: limitStore,
    handlers: ownHandlers,
    settings,
    wake,
  });
  const executor = input.createExecutor((name, key, forMs) => limits.hold(name, key, forMs), limits.breakers);
  const slots = new NodeSlots(settings.concurrency, lanes);
  const suspects = new Suspects(wake);
  const lateOutcomes = new LateOutcomes(queue, events);
  const exchanger = exchangerOf(queue);
  const workerBuckets = new Set<WorkerBucket>();
  const orphanedClaims = new OrphanedClaims({ ...basics, queue }, workerBuckets);
  const wakeupOrder = new WakeupOrder(messages, clock);
  for (const { lane, buckets: served } of lanes)
    wakeupOrder.serve(lane, [JSON.stringify(served), ...runnable.map((handler) => JSON.stringify(handler))]);
  const claimer = new Claimer(
    { ...basics, queue, exchanger, handlers, limits, suspects, orphanedClaims, wakeupOrder },
    workerBuckets,
  );
  const outcomes = { limits, lateOutcomes, tally, waker };
  const recorder = new Recorder(
    { ...basics, ...outcomes, store, exchanger, orphanedClaims, settings },
    workerBuckets,
  );
  const bucketParts = { ...basics, settings, queue, runnable, slots, limits, claimer, recorder };
  const chunkHandlers = chunkHandlersOf(ownHandlers);
  const running = { clock, events, ...outcomes, executor, suspects };
  const cursors = { ...basics, queue, runnable, passedOver: new Throttle() };
  const createBucket = (options: BucketOptions) =>
    new WorkerBucket({ ...bucketParts, chunkHandlers, running, cursors }, options);

  // These parts register the node in the cluster and manage its buckets.
  const registration = new Registration({
    ...basics,
    store: nodes,
    retries,
    id: input.identity.nodeId(),
    description: describeNode(input.version, settings, lanes, ownHandlers, annotated),
    isDrainedByHand: (): boolean => buckets.isDrainedByHand,
    onRenamed: (ref): void => node.renamed(ref),
  });
  const beatNow = (): void => node.beatNow();
  const buckets = new NodeBuckets(
    { ...basics, nodes, lanes, registration, retries, claimer, recorder, createBucket, beatNow },
    workerBuckets,
  );

  // These are the node's background tasks.
  const scheduleStore = unlessMissing(input.schedules);
  // If the store does not support schedules, `input.schedules` is a placeholder that throws. A node that has
  // `@Recurring` methods uses the placeholder on purpose, so that the user gets an error when they are registered.
  const recurringStore = annotated.length > 0 ? input.schedules : scheduleStore;
  const recurring =
    runsJobs && recurringStore
      ? new NodeRecurring({
          ...basics,
          store: recurringStore,
          nodes,
          locks,
          graceMs,
          annotated,
          features: input.features,
          run: (job) => executor.start(job),
        })
      : undefined;
  const failureLanes = failureHandlersOf(handlers.all()).map(({ lane }) => lane);
  // One wakeup for each lane is enough, because a wakeup reaches the jobs of all priorities in the lane.
  const wakeLanes = (names: readonly string[]): void => {
    for (const lane of new Set(names)) messages.newWork(lane, rankOf('normal'), { behind: true });
  };
  const rescuer = new Rescuer({
    ...basics,
    store: nodes,
    graceMs,
    maxCrashRedeliveries,
    onWork: wakeLanes,
    onFault: (error) => void faults.failed('rescue', error),
  });
  // When the jobs of a dead node are rescued, some may move to the dead letter. That can enqueue jobs for their failure
  // handlers. The `rescued` event does not say in which lanes, so wake the lanes of all failure handlers.
  events.on('rescued', ({ failed }) => {
    if (failed > 0) wakeLanes(failureLanes);
  });
  const laneWatch = new LaneWatch({ store: nodes, settings, handlers, clock, logger });
  const fallback = new FallbackBuckets({
    ...basics,
    store: nodes,
    host: buckets,
    handlers: runnable,
    lanes: laneWatch,
    afterMs: settings.fallbackAfterMs,
    onFault: (error) => void faults.failed('check for unserved lanes', error),
  });
  const watched = { jobs, bucketStore, limitStore, settings, handlers, limits, lanes, buckets };
  const upkeep = store.upkeep?.(clock, logger);
  const { historyMs, historyBytes, executionsMs, deadLetterMs } = settings.retention;
  const retention = { historyMs, historyBytes, executionMs: executionsMs, deadLetterMs };
  const createArchiver = (nodeId: string): Archiver | undefined =>
    input.archive &&
    store.archive &&
    new Archiver({
      ...basics,
      ...input.archive,
      nodeId,
      store: store.archive,
      jobs,
      retention,
      isEncrypted: Boolean(settings.encryption),
    });
  const createMaintenance = (ref: NodeRef): Maintenance =>
    new Maintenance({
      ...basics,
      node: ref,
      jobs,
      nodes,
      locks,
      upkeep,
      buckets: bucketStore,
      lanes: laneWatch,
      schedules:
        scheduleStore &&
        new ScheduleSweep({ store: scheduleStore, ...settings.recurring, historyMs, logger }),
      retention,
      archiver: createArchiver(ref.id),
      maxCrashRedeliveries,
      onError: (task, error) => void faults.failed(task, error),
    });

  const { intake, coordinator, createBeater } = input;
  const membership = { nodes, settings, lanes, registration, retries, buckets, createBeater };
  const work = { claimer, executor, limits, lateOutcomes, intake, transactions };
  const background = { recurring, rescuer, upkeep, createMaintenance, sweep: waker?.sweep };
  const node: WorkerNode = new WorkerNode({
    ...basics,
    ...membership,
    ...work,
    ...background,
    orphanedClaimWatch: orphanedClaims.watch,
    fallback: runnable.length > 0 ? fallback : undefined,
    awaitedEnds: new AwaitedEnds(basics),
    blocked: new BlockedLanes({ ...basics, ...watched }),
    createStatsCollector: () =>
      new NodeStatsCollector({
        clock,
        store,
        settings,
        coordinator,
        executor,
        chunkHandlers,
        transactions,
        encryption: input.encryption,
      }),
  });
  queue.watchFailovers?.({
    jobIdsInTransaction: () => transactions.openJobIds(),
    failedOver: (failover) => node.failedOver(failover),
  });
  return node;
}

/**
 * Returns the object that sends `exchange` requests, which claim jobs or record their outcomes. One loop claims and
 * another records, and they do not wait for each other. So a mutex sends the requests one at a time, unless the store
 * has the feature `concurrentExchanges`.
 */
function exchangerOf(queue: JobQueue): Pick<JobQueue, 'exchange'> {
  if (queue.features?.concurrentExchanges) return queue;
  const mutex = new KeyedMutex();
  return { exchange: (request) => mutex.run(queue, () => queue.exchange(request)) };
}
