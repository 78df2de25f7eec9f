/**
 * Builds a worker from the app's store and services, for `nest/worker-providers.ts`. This is the only file that knows
 * all parts of a node. Each part gets its dependencies by name, so that the compiler refuses any that it does not use.
 * Nothing may be started here: `RatchetRuntime` and `WorkerNode` start the parts, in the right order.
 */
import { AwaitedEnds } from '../cluster/awaited-ends.js';
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { WakeupOrder } from '../cluster/wakeup-order.js';
import { failureHandlersOf } from '../jobs/definition/job-failure.js';
import { rankOf } from '../jobs/definition/priority.js';
import type { AnnotatedSchedule } from '../jobs/definition/recurrence.js';
import { NodeRecurring } from '../schedules/node-recurring.js';
import { ScheduleSweep } from '../schedules/schedule-upkeep.js';
import type { BucketStore } from '../store/buckets/bucket-store.js';
import { FaultLog } from '../store/faults/fault-log.js';
import type { LimitStore } from '../store/limits/limit-store.js';
import type { LockStore } from '../store/locks/lock-store.js';
import type { NodeRef } from '../store/nodes/membership.js';
import type { ScheduleStore } from '../store/schedules/schedule-store.js';
import { ClaimedJobs, ClaimSource } from '../store/wrappers/claimed-jobs.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import type { StoreConnection } from '../store/store.js';
import type { StoreUpkeep } from '../store/upkeep/store-upkeep.js';
import type { EncryptionSource } from '../events/encryption-status.js';
import type { PeriodicTask } from '../support/timing/periodic-task.js';
import { type BucketParts, WorkerBucket } from './buckets/bucket.js';
import { FallbackBuckets } from './node/fallback-buckets.js';
import { Rescuer } from './maintenance/rescuer.js';
import { Claimer } from './claiming/claimer.js';
import type { Breakers } from './limits/breakers.js';
import type { CorrectCost } from './execution/cost-reports.js';
import type { HoldLimit } from './execution/context.js';
import { ClaimGate } from './execution/claim-gate.js';
import type { Executor } from './execution/executor.js';
import type { HandlerTransactions } from './execution/handler-transactions.js';
import type { Beater } from './heartbeat/beater.js';
import { LateOutcomes } from './buckets/late-outcomes.js';
import { Archiver, type ArchiverParts } from './maintenance/archiver.js';
import { Maintenance } from './maintenance/maintenance.js';
import { NodeLimits } from './limits/node-limits.js';
import { BackgroundTasks } from './node/background-tasks.js';
import { BlockedLanes } from './node/blocked-lanes.js';
import { HandlerChanges } from './node/handler-changes.js';
import { ServedHandlers } from './buckets/served-handlers.js';
import { StuckJobs } from './node/stuck-jobs.js';
import { NodeBuckets } from './node/node-buckets.js';
import type { NodeCounters } from './basics/node-counters.js';
import { describeNode } from './node/node-description.js';
import { Registration } from './node/registration.js';
import { NodeStatsCollector } from './node/node-stats-collector.js';
import { WorkerNode } from './node/worker-node.js';
import { Recorder } from './recording/recorder.js';
import type { ParentWaker } from './buckets/running.js';
import type { WorkerParts } from './runtime.js';
import { NodeSlots, Suspects } from './buckets/slots.js';
import { StoreRetries } from './basics/store-retries.js';
import { OrphanedClaims } from './claiming/orphaned-claims.js';
import type { PayloadDecoder } from '../store/jobs/payload-decoder.js';

/** The services that the app supplies: everything that `RatchetRuntime` needs, plus the dependencies of its node. */
export interface WorkerInput extends Omit<WorkerParts, 'createNode'> {
  readonly store: StoreConnection;
  /** `locks`, `schedules`, `buckets` and `limits` are passed apart from `store`, because an app or the test kit can replace them. */
  readonly locks: LockStore;
  readonly schedules: ScheduleStore;
  readonly buckets: BucketStore;
  readonly limits: LimitStore;
  readonly messages: ClusterMessages;
  readonly transactions: Pick<
    HandlerTransactions,
    'fault' | 'openJobIds' | 'abandonAll' | 'exhaustedPool' | 'limit'
  >;
  /** Wakes jobs that are suspended, for example until their child jobs end. */
  readonly waker: ParentWaker & { readonly sweep: Pick<PeriodicTask, 'startNow' | 'stop'> };
  /** Counts outcomes for the statistics. */
  readonly tally: Pick<NodeCounters, 'started' | 'settled'>;
  readonly encryption: EncryptionSource | undefined;
  /** Undefined without the option `retention.archive`. */
  readonly archive: Pick<ArchiverParts, 'write' | 'timeoutMs'> | undefined;
  readonly payloads: PayloadDecoder;
  /** The version of this package. */
  readonly version: string;
  readonly groupMembers: readonly string[] | undefined;
  readonly createExecutor: (
    holdLimit: HoldLimit,
    breakers: Pick<Breakers, 'watch'>,
    correctCost: CorrectCost,
  ) => Executor;
  readonly createBeater: () => Promise<Beater>;
}

/** The handlers, schedules and lanes of a node, and the logs that the node's parts share. */
interface NodePlan {
  readonly served: ServedHandlers;
  readonly annotated: readonly AnnotatedSchedule[];
  readonly logger: EngineLogger;
  readonly faults: FaultLog;
}

type Claiming = ReturnType<typeof assembleClaiming>;
type Recording = ReturnType<typeof assembleRecording>;

/**
 * Returns the parts for `RatchetRuntime`. The node itself is built only when the runtime starts, because the handlers
 * have not been discovered before that.
 */
export function assembleWorker(input: WorkerInput): WorkerParts {
  return { ...input, createNode: (logger) => assembleNode(input, planNode(input, logger)) };
}

function planNode({ settings, handlers, clock, events }: WorkerInput, logger: EngineLogger): NodePlan {
  return {
    served: new ServedHandlers(handlers, settings),
    annotated: settings.worker === true ? handlers.schedules() : [],
    logger,
    faults: new FaultLog(clock, logger, events),
  };
}

function assembleNode(input: WorkerInput, plan: NodePlan): WorkerNode {
  const { store, settings, messages, clock, events, debug, transactions, coordinator, encryption } = input;
  const { served, logger, faults } = plan;
  const claiming = assembleClaiming(input, plan);
  const { claimer, limits, source, slots } = claiming;
  const executor = input.createExecutor(
    (name, key, forMs) => limits.hold(name, key, forMs),
    {
      watch: (...execution) => limits.breakers?.watch(...execution),
    },
    (correction) => limits.costs.add(correction),
  );
  const recording = assembleRecording(input, plan, claiming);
  const { registration, retries, buckets } = assembleMembership(input, plan, {
    members: claiming.members,
    claimer,
    recorder: recording.recorder,
    bucketParts: bucketPartsOf(input, plan, claiming, recording, executor),
    node: () => node,
  });
  const recurring = assembleRecurring(input, plan, executor, registration);
  const rescuer = assembleRescuer(input, plan);
  const changes = new HandlerChanges({
    clock,
    logger,
    registry: input.handlers,
    drainTimeoutMs: settings.drainTimeoutMs,
    served,
    source,
    nodes: input.store.nodes,
    registration,
    retries,
    limits,
    slots,
    buckets,
    claimer,
    hungHandlers: executor.hungHandlers,
  });
  if (settings.worker === true) input.handlers.watch(changes);
  executor.hungHandlers.limit(slots, () => changes.updateClaims());
  const node: WorkerNode = new WorkerNode({
    clock,
    events,
    debug,
    logger,
    faults,
    messages,
    nodes: store.nodes,
    settings,
    served,
    changes,
    registration,
    retries,
    buckets,
    claimer,
    executor,
    limits,
    lateOutcomes: recording.lateOutcomes,
    recurring,
    rescuer,
    background: assembleBackground(input, plan, claiming, { buckets, recurring, rescuer }),
    intake: input.intake,
    transactions,
    createBeater: input.createBeater,
    createStatsCollector: () =>
      new NodeStatsCollector({
        clock,
        store,
        settings,
        coordinator,
        executor,
        served,
        transactions,
        encryption,
      }),
  });
  store.queue.watchFailovers?.({
    jobIdsInTransaction: () => transactions.openJobIds(),
    failedOver: (failover) => node.failedOver(failover),
  });
  return node;
}

/** Builds the claimer, which is the loop that fills the buckets with jobs, and the parts that it consults. */
function assembleClaiming(input: WorkerInput, { served, logger, faults }: NodePlan) {
  const { settings, handlers, messages, clock, events, debug } = input;
  const { nodes, jobs, queue } = input.store;
  const claimed = new ClaimedJobs(jobs, handlers, events.logger, settings);
  const source = new ClaimSource(queue, input.limits, claimed);
  const wake = (): void => claimer.wake();
  const limits = new NodeLimits({
    clock,
    events,
    logger,
    faults,
    messages,
    nodes,
    jobs,
    store: input.limits,
    examination: input.store.reasons.examination,
    source,
    settings,
    wake,
  });
  limits.setHandlers(served.all);
  const slots = new NodeSlots(settings.concurrency, served.lanes);
  const suspects = new Suspects(wake);
  // `NodeBuckets` adds and removes the buckets, and the loops read this set.
  const members = new Set<WorkerBucket>();
  const orphanedClaims = new OrphanedClaims({ clock, events, debug, logger, faults, source }, members);
  const wakeupOrder = new WakeupOrder(messages, clock);
  const claimer = new Claimer(
    {
      clock,
      events,
      debug,
      logger,
      faults,
      messages,
      source,
      served,
      limits,
      suspects,
      orphanedClaims,
      wakeupOrder,
    },
    members,
  );
  return { claimer, limits, source, slots, suspects, orphanedClaims, members };
}

/** Builds the recorder, which is the loop that writes the outcomes of jobs. */
function assembleRecording(
  { store, settings, messages, clock, events, debug, tally, waker }: WorkerInput,
  { faults }: NodePlan,
  { limits, orphanedClaims, members }: Claiming,
) {
  const lateOutcomes = new LateOutcomes(store.queue, events);
  const recorder = new Recorder(
    {
      clock,
      events,
      debug,
      faults,
      messages,
      store,
      exchanger: store.queue,
      settings,
      limits,
      lateOutcomes,
      orphanedClaims,
      tally,
      waker,
    },
    members,
  );
  return { recorder, lateOutcomes };
}

/** Returns the parts that all buckets of the node share. */
function bucketPartsOf(
  {
    store: { jobs, steps, queue, limits: limitStore },
    payloads,
    settings,
    messages,
    clock,
    events,
    debug,
    tally,
    waker,
  }: WorkerInput,
  { served, logger, faults }: NodePlan,
  { claimer, limits, suspects, slots }: Claiming,
  { recorder, lateOutcomes }: Recording,
  executor: Executor,
): BucketParts {
  return {
    clock,
    events,
    faults,
    messages,
    settings,
    queue,
    served,
    slots,
    limits,
    gate: new ClaimGate({
      clock,
      events,
      logger,
      messages,
      settings,
      predecessors: { jobs, steps },
      payloads,
    }),
    claimer,
    recorder,
    running: { clock, events, executor, suspects, limits, lateOutcomes, tally, waker },
    cursors: { clock, events, debug, logger, faults, queue, served },
    chunks: { clock, faults, settings, limits, limitStore, served, payloads },
  };
}

/** Builds the parts that register the node in the cluster and keep its buckets open. */
function assembleMembership(
  { store: { nodes }, settings, identity, version, groupMembers, messages, clock, events }: WorkerInput,
  { served, annotated, logger, faults }: NodePlan,
  {
    members,
    claimer,
    recorder,
    bucketParts,
    node,
  }: {
    readonly members: Set<WorkerBucket>;
    readonly claimer: Claimer;
    readonly recorder: Recorder;
    readonly bucketParts: BucketParts;
    /** Returns the node, which is built after these parts. */
    readonly node: () => WorkerNode;
  },
) {
  const retries = new StoreRetries(clock, faults);
  const registration = new Registration({
    events,
    logger,
    store: nodes,
    retries,
    id: identity.nodeId(),
    describe: () =>
      describeNode(version, settings, served.lanes, served.all, annotated, groupMembers, node().bootedAtMs),
    isDrainedByHand: (): boolean => buckets.isDrainedByHand,
    onRenamed: (ref) => node().renamed(ref),
  });
  const buckets = new NodeBuckets(
    {
      clock,
      events,
      logger,
      faults,
      messages,
      nodes,
      served,
      registration,
      retries,
      claimer,
      recorder,
      createBucket: (options) => new WorkerBucket(bucketParts, options),
      beatNow: () => node().beatNow(),
    },
    members,
  );
  return { registration, retries, buckets };
}

/** Returns undefined if the node runs no jobs. */
function assembleRecurring(
  { store: { nodes }, schedules, locks, settings, messages, clock, events, debug }: WorkerInput,
  { annotated, logger, faults }: NodePlan,
  executor: Executor,
  registration: Registration,
): NodeRecurring | undefined {
  if (settings.worker !== true) return undefined;
  return new NodeRecurring({
    clock,
    events,
    debug,
    logger,
    faults,
    messages,
    store: schedules,
    nodes,
    locks,
    graceMs: settings.heartbeat.graceMs,
    convergenceMs: settings.recurring.convergenceMs,
    annotated,
    run: (job) => executor.start(job),
    confirmSchedules: () => registration.confirmSchedules(),
  });
}

function assembleRescuer(
  { store, settings, handlers, messages, clock, events, waker }: WorkerInput,
  { logger, faults }: NodePlan,
): Rescuer {
  // One wakeup for each lane is enough, because a wakeup reaches the jobs of all priorities in the lane.
  const wakeLanes = (names: readonly string[]): void => {
    for (const lane of new Set(names)) messages.newWork(lane, rankOf('normal'), { behind: true });
  };
  // When the jobs of a dead node are rescued, some may move to the dead letter. That can enqueue jobs for their failure
  // handlers. The `rescued` event does not say in which lanes, so wake the lanes of all failure handlers.
  events.on('rescued', ({ failed }) => {
    if (failed > 0) wakeLanes(failureHandlersOf(handlers.all()).map(({ lane }) => lane));
  });
  events.on('job_failed_in_rescue', ({ jobId }) => waker.childEnded(jobId));
  return new Rescuer({
    clock,
    events,
    logger,
    store: store.nodes,
    graceMs: settings.heartbeat.graceMs,
    maxCrashRedeliveries: settings.maxCrashRedeliveries,
    onWork: wakeLanes,
    onFault: (error) => void faults.failed('rescue', error),
  });
}

function assembleBackground(
  input: WorkerInput,
  plan: NodePlan,
  { limits, orphanedClaims }: Claiming,
  {
    buckets,
    recurring,
    rescuer,
  }: {
    readonly buckets: NodeBuckets;
    readonly recurring: NodeRecurring | undefined;
    readonly rescuer: Rescuer;
  },
): BackgroundTasks {
  const { store, settings, handlers, messages, clock, events } = input;
  const { served, logger, faults } = plan;
  const laneWatch = new LaneWatch({
    store: store.nodes,
    settings,
    handlers,
    clock,
    logger,
  });
  const fallback = new FallbackBuckets({
    clock,
    events,
    logger,
    store: store.nodes,
    host: buckets,
    served,
    lanes: laneWatch,
    afterMs: settings.fallbackAfterMs,
    onFault: (error) => void faults.failed('check for unserved lanes', error),
  });
  const stuck = new StuckJobs({
    clock,
    logger,
    events,
    jobs: store.jobs,
    buckets,
    schedules: input.schedules,
    hasTenants: settings.context?.tenant !== undefined,
  });
  const blocked = new BlockedLanes({
    stuck,
    clock,
    events,
    logger,
    faults,
    jobs: store.jobs,
    bucketStore: input.buckets,
    limitStore: input.limits,
    settings,
    handlers,
    limits,
    served,
    buckets,
  });
  const upkeep = store.upkeep?.(clock, logger.lines);
  return new BackgroundTasks({
    orphanedClaimWatch: orphanedClaims.watch,
    createMaintenance: (node) => assembleMaintenance(input, plan, node, upkeep, laneWatch),
    upkeep,
    recurring,
    fallback,
    awaitedEnds: new AwaitedEnds({ messages, events, clock }),
    blocked,
    stuck,
    limits,
    sweep: input.waker.sweep,
    rescuer,
  });
}

/** Builds the maintenance for one identity of the node, because the leases of its tasks name that identity. */
function assembleMaintenance(
  { store, locks, buckets, schedules, archive, settings, clock, events }: WorkerInput,
  { logger, faults }: NodePlan,
  node: NodeRef,
  upkeep: StoreUpkeep | undefined,
  lanes: LaneWatch,
): Maintenance {
  const { jobs, nodes } = store;
  const { historyMs, historyBytes, executionsMs, deadLetterMs } = settings.retention;
  const { convergenceMs } = settings.recurring;
  const retention = { historyMs, historyBytes, executionMs: executionsMs, deadLetterMs };
  const archiver =
    archive &&
    new Archiver({
      clock,
      events,
      logger,
      write: archive.write,
      timeoutMs: archive.timeoutMs,
      nodeId: node.id,
      store: store.archive,
      jobs,
      retention,
      isEncrypted: Boolean(settings.encryption),
    });
  return new Maintenance({
    clock,
    events,
    logger,
    node,
    jobs,
    nodes,
    locks,
    upkeep,
    buckets,
    lanes,
    schedules: new ScheduleSweep({ store: schedules, convergenceMs, historyMs, logger }),
    retention,
    archiver,
    reasons: store.reasons,
    maxCrashRedeliveries: settings.maxCrashRedeliveries,
    onError: (task, error) => void faults.failed(task, error),
  });
}
