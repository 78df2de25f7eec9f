/**
 * Warns about lanes that no live node serves, which usually means that a name is misspelled or that nodes are missing.
 * The enqueue path, the maintenance tasks and `FallbackBuckets` call it. It must never delay or fail an enqueue.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { counted, listFirst, listOf, nearest, showValue } from '../errors/wording.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import { JOB_PRIORITIES, priorityOf } from '../jobs/definition/priority.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { lanesOfNode } from '../settings/lanes.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { StarvingAnswer, StarvingStream } from '../store/upkeep/upkeep.js';
import type { NodeRegistry } from '../store/nodes/node-registry.js';
import type { Clock } from '../support/timing/clock.js';

/** How long the list of live nodes is cached before it is read again. */
const CHECK_EVERY_MS = 30_000;
/** The maximum number of names that a log line lists. Further names are only counted. */
const MAX_LISTED_NAMES = 10;
/**
 * The maximum number of unknown lane names that are remembered until they can be checked. Typos cannot explain more
 * names than this.
 */
const MAX_UNKNOWN_LANES = 1_000;
/** The store stops counting due jobs at this number. */
const MAX_COUNTED_JOBS = 1_000;

export interface LaneWatchParts {
  readonly store: Pick<NodeRegistry, 'nodes' | 'unservedLanes'>;
  readonly settings: WorkerSettings;
  /** The registered handlers. They are only read after Nest has discovered all of them. */
  readonly handlers: Pick<HandlerRegistry, 'all' | 'lanes' | 'watch'>;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly logger: EngineLogger;
}

/**
 * Detects lanes that no live node serves, in three situations:
 *
 * - An enqueue or a handler uses the lane ({@link LaneWatch.note}). For an unknown lane, the list of nodes is read in
 *   the background, at most once per `CHECK_EVERY_MS`. No warning is logged while there are no live nodes at all.
 * - Due jobs are waiting in the lane ({@link LaneWatch.sweep}).
 * - Due jobs have waited for a long time, and this node could run them ({@link LaneWatch.starving}). `FallbackBuckets`
 *   then opens a bucket for the lane.
 *
 * Waiting jobs only count if two consecutive checks find them, so that a starting cluster or a rolling deploy causes no
 * warning. The enqueue path and the worker each have their own instance, with their own logger.
 */
export class LaneWatch implements OnApplicationBootstrap {
  /**
   * The lanes that this process serves, plus the lanes of all nodes at the last check. This is a plain field for speed,
   * because every enqueue reads it.
   */
  served = new Set<string>();
  readonly #parts: LaneWatchParts;
  #knowsOwn = false;
  #nodes = 0;
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  #checking: Promise<void> | undefined;
  /**
   * The unknown lanes to check once the list of nodes has been read. Each value describes the enqueue or handler that
   * used the lane, so that the warning can name it.
   */
  readonly #unknownLanes = new Map<string, string>();
  /**
   * The lanes in which the last `sweep()` found due jobs but no node. Each value lists the job names that were logged
   * for the lane, if any.
   */
  #waiting = new Map<string, string | undefined>();
  #starving: readonly string[] = [];

  constructor(parts: LaneWatchParts) {
    this.#parts = parts;
  }

  /**
   * Checks the lanes of all registered handlers. In a process that runs no jobs, a misspelled lane in a job definition
   * would otherwise go unnoticed.
   */
  onApplicationBootstrap(): void {
    const { handlers } = this.#parts;
    // An enqueue during the boot may have read the lanes before all handlers were registered.
    for (const lane of this.#ownLanes()) this.served.add(lane);
    this.#checkHandlers(handlers.all());
    handlers.watch({
      added: (handler) => {
        for (const lane of this.#ownLanes([handler.definition.lane])) this.served.add(lane);
        this.#checkHandlers([handler]);
      },
    });
  }

  #checkHandlers(handlers: readonly RegisteredHandler[]): void {
    for (const [lane, own] of Map.groupBy(handlers, ({ definition }) => definition.lane)) {
      const names = new Set(own.map(({ owner }) => owner));
      this.#checkLane(
        lane,
        `Lane ${showValue(lane)} is set in the job definition of ${listFirst([...names], MAX_LISTED_NAMES)}`,
      );
    }
  }

  /**
   * Records that a job is being enqueued into `lane`, and warns in the background if no node serves that lane. Never
   * throws.
   */
  note(lane: string): void {
    if (this.served.has(lane) || this.#unknownLanes.has(lane)) return;
    if (this.#nodes === 0 && this.#hasJustChecked()) return;
    this.#checkLane(lane, `A job was enqueued into lane ${showValue(lane)}`);
  }

  /**
   * Warns about due jobs in lanes that no node serves. One node of the cluster calls this every minute. Each lane is
   * logged once, and again when the names of its waiting jobs change.
   */
  async sweep(): Promise<void> {
    const { store, logger } = this.#parts;
    const found = await store.unservedLanes();
    const before = this.#waiting;
    this.#waiting = new Map();
    for (const { lane, due, oldestMs, names } of found) {
      const list = before.has(lane) ? [...names].sort().join(', ') : undefined;
      this.#waiting.set(lane, list);
      if (list === undefined || list === before.get(lane)) continue;
      logger.warn('LANE_JOBS_WAITING', {
        lane,
        jobs: dueJobs(due),
        names: list,
        seconds: Math.round(oldestMs / 1_000),
      });
    }
  }

  /**
   * Returns the starving lanes that this node is allowed to serve. A lane is starving if its due jobs have waited too
   * long for a node. `now` lists all such lanes, and `still` lists those that were also starving at the previous check.
   */
  starving({ streams }: StarvingAnswer): { now: readonly string[]; still: readonly string[] } {
    const { serveLanes } = this.#parts.settings;
    const now = [...new Set(streams.map(({ lane }) => lane))].filter(
      (lane) => serveLanes?.includes(lane) ?? true,
    );
    const still = now.filter((lane) => this.#starving.includes(lane));
    this.#starving = now;
    return { now, still };
  }

  /**
   * Logs a warning that this node has started to run the jobs of `lane` as a fallback, because no node serves that
   * lane. The warning lists the waiting jobs and the fix.
   */
  logFallback(lane: string, { streams, served }: StarvingAnswer): void {
    const laneStreams = streams.filter((stream) => stream.lane === lane);
    this.#parts.logger.warn('LANE_FALLBACK', fallbackDetails(lane, laneStreams, served));
  }

  /** Resolves when the list of nodes is no longer being read. Only tests call this. */
  async settled(): Promise<void> {
    await this.#checking;
  }

  #checkLane(lane: string, what: string): void {
    if (!this.#knowsOwn) this.served = new Set(this.#ownLanes());
    this.#knowsOwn = true;
    if (this.served.has(lane) || this.#unknownLanes.size >= MAX_UNKNOWN_LANES) return;
    if (!this.#unknownLanes.has(lane)) this.#unknownLanes.set(lane, what);
    if (this.#checking) return;
    if (this.#hasJustChecked()) this.#warnAboutUnknownLanes();
    else this.#checking = this.#readNodes().finally(() => (this.#checking = undefined));
  }

  #ownLanes(ofHandlers?: readonly string[]): readonly string[] {
    const { settings, handlers } = this.#parts;
    return settings.worker === true
      ? lanesOfNode(settings, ofHandlers ?? handlers.lanes()).map(({ lane }) => lane)
      : [];
  }

  #hasJustChecked(): boolean {
    return this.#parts.clock.monotonicMs() - this.#checkedAtMs < CHECK_EVERY_MS;
  }

  /** Reads the lanes of all live nodes, and then checks the unknown lanes against them. Never rejects. */
  async #readNodes(): Promise<void> {
    const { store, clock } = this.#parts;
    try {
      const found = await store.nodes();
      this.#nodes = found.length;
      this.served = new Set([...this.#ownLanes(), ...found.flatMap(({ lanes }) => lanes)]);
    } catch {
      // Ignore the error, because this query only serves a warning. If the database is unreachable, the enqueue itself
      // reports that.
      this.#nodes = 0;
    }
    this.#checkedAtMs = clock.monotonicMs();
    this.#warnAboutUnknownLanes();
  }

  #warnAboutUnknownLanes(): void {
    const unknownLanes = [...this.#unknownLanes];
    this.#unknownLanes.clear();
    if (this.#nodes === 0) return;
    for (const [lane, what] of unknownLanes) {
      if (!this.served.has(lane)) this.#warnUnserved(lane, what);
    }
  }

  #warnUnserved(lane: string, what: string): void {
    const served = [...this.served].sort();
    const near = nearest(lane, served);
    const shown = served.map((name) => showValue(name));
    const others =
      served.length === 0
        ? 'The live nodes serve no lanes at all.'
        : `Served lanes: ${listFirst(shown, MAX_LISTED_NAMES)}.`;
    this.#parts.logger.warn('LANE_UNSERVED', { lane, what, near, others });
  }
}

/** Says for a fallback bucket which jobs are waiting, for how long, and what the configuration lacks. */
function fallbackDetails(lane: string, streams: readonly StarvingStream[], served: readonly string[]) {
  const waiting = streams.map(
    ({ priority, due, oldestMs, names }) =>
      `${dueJobs(due)} of priority ${priorityOf(priority)} ` +
      `(${[...names].sort().join(', ')}; the oldest has been due for ${Math.round(oldestMs / 1_000)} s)`,
  );
  const jobs = listOf(waiting, 'and');
  if (!served.includes(lane)) {
    const fix = 'Add the lane to the lanes option, or fix the lane name where the jobs are enqueued.';
    return { what: `lane "${lane}"`, jobs, fix, near: nearest(lane, served) };
  }
  const priorities = JOB_PRIORITIES.filter((name) =>
    streams.some(({ priority }) => priorityOf(priority) === name),
  );
  const options = priorities.map((name) => `lanes.${lane}.buckets.${name}`);
  const fix = `Set ${listOf(options, 'and')} to at least 1 on some node, or cancel the jobs.`;
  return { what: `priority ${listOf(priorities, 'or')} of lane "${lane}"`, jobs, fix, near: undefined };
}

function dueJobs(count: number): string {
  return count >= MAX_COUNTED_JOBS ? `${count} or more due jobs` : counted(count, 'due job');
}
