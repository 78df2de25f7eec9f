import { FallbackBuckets, type FallbackHost } from '../buckets/fallback-buckets.js';
import { LaneWatch } from '../../client/lane-watch.js';
import { Rescuer } from '../buckets/rescuer.js';
import { AwaitedEnds } from '../../cluster/awaited-ends.js';
import { failureHandlersOf } from '../../jobs/job-failure.js';
import { rankOf } from '../../jobs/priority.js';
import { Maintenance } from '../maintenance/maintenance.js';
import { type RatchetSnapshot } from '../../events/ratchet-monitor.js';
import { type ServedLane } from '../../settings/lanes.js';
import { NodeRecurring } from '../../schedules/node-recurring.js';
import { ScheduleSweep } from '../../schedules/schedule-registration.js';
import { type NodeRef } from '../../store/job-store.js';
import { unlessMissing } from '../../store/missing-part.js';
import { type ScheduleStore } from '../../store/schedule-store.js';
import { type StoreUpkeep } from '../../store/store-upkeep.js';
import { type NodeParts } from '../parts.js';
import { BlockedLanes } from './blocked-lanes.js';
import { type NodeBuckets } from './node-buckets.js';

/** Nodes that began within this time of each other know the same. */
const SAME_START_MS = 1_000;

/** What a node does beside its jobs: recurring schedules, housekeeping, rescues, and the watches for lanes that starve or are blocked. */
export class BackgroundTasks {
  /** Undefined: the node has no schedules, and nowhere to look for those of others. */
  readonly recurring: NodeRecurring | undefined;
  readonly rescuer: Rescuer;
  readonly awaitedEnds: AwaitedEnds;
  readonly #node: NodeParts;
  readonly #laneWatch: LaneWatch;
  readonly #fallback: FallbackBuckets | undefined;
  readonly #blocked: BlockedLanes;
  #maintenance: Maintenance | undefined;
  readonly #upkeep: StoreUpkeep | undefined;

  constructor(node: NodeParts, lanes: readonly ServedLane[], buckets: NodeBuckets) {
    this.#node = node;
    this.recurring = node.settings.worker === true ? recurringOf(node) : undefined;
    this.rescuer = rescuerOf(node);
    this.awaitedEnds = new AwaitedEnds(node);
    this.#laneWatch = new LaneWatch({ ...node, store: node.store.nodes });
    this.#upkeep = node.store.upkeep?.(node.clock, node.logger);
    this.#fallback = node.runnable.length > 0 ? fallbackBucketsOf(node, this.#laneWatch, buckets) : undefined;
    this.#blocked = new BlockedLanes(node, lanes, buckets);
  }

  /** Begins, or goes on under another name. */
  start(ref: NodeRef): void {
    void this.#maintenance?.stop();
    this.#maintenance = this.#maintenanceOf(ref);
    this.#maintenance.start();
    this.recurring?.attend(ref);
    this.#fallback?.attend(ref);
    this.awaitedEnds.start();
    this.#blocked.task.start();
    this.#node.limits.task.startNow();
    this.#node.waker?.sweep.startNow();
  }

  /** Nothing acts by itself any more. Ends that others await are still told. */
  async stop(): Promise<void> {
    await Promise.all([
      this.#maintenance?.stop(),
      this.recurring?.stop(),
      this.#fallback?.stop(),
      this.#blocked.task.stop(),
      this.#node.limits.task.stop(),
      this.#node.waker?.sweep.stop(),
      this.rescuer.stop(),
    ]);
  }

  report(): Pick<RatchetSnapshot, 'partitions' | 'blocked'> {
    const blocked = this.#blocked.report();
    return { ...(blocked.length > 0 && { blocked }), ...this.#upkeep?.report?.() };
  }

  #maintenanceOf(node: NodeRef): Maintenance {
    const { store, buckets, locks, clock, events, settings, faults, logger } = this.#node;
    const { historyMs, historyBytes, executionsMs, deadLetterMs } = settings.retention;
    const { convergenceMs } = settings.recurring;
    const schedules = schedulesOf(this.#node);
    return new Maintenance({
      node,
      jobs: store.jobs,
      nodes: store.nodes,
      upkeep: this.#upkeep,
      locks,
      clock,
      events,
      logger,
      buckets,
      lanes: this.#laneWatch,
      schedules: schedules && new ScheduleSweep({ store: schedules, convergenceMs, historyMs, logger }),
      retention: { historyMs, historyBytes, executionMs: executionsMs, deadLetterMs },
      maxCrashRedeliveries: settings.maxCrashRedeliveries,
      onError: (task, error) => void faults.failed(task, error),
    });
  }
}

function rescuerOf({
  store,
  clock,
  events,
  settings,
  logger,
  messages,
  faults,
  handlers,
}: NodeParts): Rescuer {
  // One for each lane wakes every stream of it.
  const wake = (lanes: Iterable<string>): void => {
    for (const lane of new Set(lanes)) messages.newWork(lane, rankOf('normal'), { behind: true });
  };
  // A rescue does not say which jobs of failure handlers it has inserted.
  events.on('rescued', ({ failed }) => {
    if (failed > 0) wake(failureHandlersOf(handlers.all()).map(({ lane }) => lane));
  });
  return new Rescuer({
    store: store.nodes,
    clock,
    events,
    logger,
    graceMs: settings.heartbeat.graceMs,
    maxCrashRedeliveries: settings.maxCrashRedeliveries,
    onWork: wake,
    onFault: (error) => void faults.failed('rescue', error),
  });
}

function fallbackBucketsOf(
  { store, clock, events, settings, logger, faults, runnable }: NodeParts,
  lanes: LaneWatch,
  host: FallbackHost,
): FallbackBuckets {
  return new FallbackBuckets({
    store: store.nodes,
    clock,
    events,
    logger,
    host,
    handlers: runnable,
    lanes,
    afterMs: settings.fallbackAfterMs,
    onFault: (error) => void faults.failed('the look for lanes that nobody serves', error),
  });
}

function recurringOf(node: NodeParts): NodeRecurring | undefined {
  const { locks, messages, clock, events, debug, logger, faults, executor } = node;
  const annotated = node.handlers.schedules();
  // One that is annotated although the store is missing is told so when it registers.
  const store = annotated.length > 0 ? node.schedules : schedulesOf(node);
  if (!store) return undefined;
  return new NodeRecurring({
    annotated,
    store,
    locks,
    messages,
    clock,
    events,
    debug,
    logger,
    faults,
    run: (job) => executor.start(job),
    othersRun: (ref) => othersRun(node, ref),
  });
}

/** Where the cluster's schedules are, if they are anywhere. */
function schedulesOf({ schedules }: NodeParts): ScheduleStore | undefined {
  return unlessMissing(schedules);
}

/** Whether nodes live that began before this one, all by the database's clock. */
async function othersRun({ store, settings }: NodeParts, ref: NodeRef): Promise<boolean> {
  const nodes = await store.nodes.nodes();
  const own = nodes.find(({ id }) => id === ref.id);
  return nodes.some(({ id, state, startedAt, heartbeatAgeMs }) => {
    const earlierMs = own ? own.startedAt.getTime() - startedAt.getTime() : 0;
    const alive = state === 'running' && heartbeatAgeMs < settings.heartbeat.graceMs;
    return id !== ref.id && alive && earlierMs > SAME_START_MS;
  });
}
