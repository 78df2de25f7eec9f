/**
 * Warns about lanes that no live node serves, which usually means that a name is misspelled or that nodes are missing.
 * The enqueue path, the maintenance tasks and `FallbackBuckets` call it. It must never delay or fail an enqueue.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { counted, listOf, nearest, showValue } from '../errors/wording.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import { JOB_PRIORITIES, priorityOf } from '../jobs/priority.js';
import { guardedLogger, type LineLogger } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { lanesOfNode } from '../settings/lanes.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { StarvingAnswer, StarvingStream } from '../store/upkeep/upkeep.js';
import type { NodeRegistry } from '../store/nodes/node-registry.js';
import type { Clock } from '../support/timing/clock.js';
import { withRunbook } from '../store/findings/finding.js';

/** How long the list of live nodes is cached before it is read again. */
const CHECK_EVERY_MS = 30_000;
/** The minimum time between two warnings about the same lane name. */
const LOG_EVERY_MS = 60_000;
/** The maximum number of names that a log line lists. Further names are only counted. */
const MAX_LISTED_NAMES = 10;
/**
 * The maximum number of unknown lane names that are remembered until they can be checked. Typos cannot explain more
 * names than this.
 */
const MAX_UNKNOWN_LANES = 1_000;
/** The store stops counting due jobs at this number. */
const MAX_COUNTED_JOBS = 1_000;

const HOW_TO_SERVE =
  'To serve the lane, add it to the serveLanes option of a node. On a node without serveLanes, ' +
  'add it to the lanes option, or register a handler whose job definition uses the lane.';

export interface LaneWatchParts {
  readonly store: Pick<NodeRegistry, 'nodes' | 'unservedLanes'>;
  readonly settings: WorkerSettings;
  /** The registered handlers. They are only read after Nest has discovered all of them. */
  readonly handlers: Pick<HandlerRegistry, 'all' | 'lanes' | 'watch'>;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly logger: Pick<LineLogger, 'warn'>;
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
  readonly #lines: Throttle;
  /**
   * The lanes in which the last `sweep()` found due jobs but no node. Each value lists the job names that were logged
   * for the lane, if any.
   */
  #waiting = new Map<string, string | undefined>();
  #starving: readonly string[] = [];

  constructor(parts: LaneWatchParts) {
    this.#parts = { ...parts, logger: guardedLogger(parts.logger) };
    this.#lines = new Throttle({ clock: parts.clock, gapMs: LOG_EVERY_MS });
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
    const owners = new Map<string, Set<string>>();
    for (const { definition, owner } of handlers)
      owners.set(definition.lane, (owners.get(definition.lane) ?? new Set<string>()).add(owner));
    for (const [lane, names] of owners) {
      this.#checkLane(lane, `Lane ${showValue(lane)} is set in the job definition of ${listed([...names])}`);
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
      logger.warn(
        withRunbook(
          'lane_unserved',
          `No running node serves lane "${lane}", which has ` +
            `${due >= MAX_COUNTED_JOBS ? `${due} or more due jobs` : counted(due, 'due job')} (${list}). ` +
            `The oldest job has been due for ${Math.round(oldestMs / 1_000)} s. ` +
            `Serve the lane, fix the lane name where the jobs are enqueued, or cancel the jobs. ${HOW_TO_SERVE}`,
        ),
      );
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
    this.#parts.logger.warn(withRunbook('lane_fallback', fallbackLine(lane, laneStreams, served)));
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
      if (!this.served.has(lane) && this.#lines.allows(lane)) this.#warnUnserved(lane, what);
    }
  }

  #warnUnserved(lane: string, what: string): void {
    const served = [...this.served].sort();
    const near = nearest(lane, served);
    const others =
      served.length === 0
        ? 'The live nodes serve no lanes at all.'
        : `Served lanes: ${listed(served.map((name) => showValue(name)))}.`;
    const meant = near === undefined ? '' : ` Did you mean ${showValue(near)}?`;
    this.#parts.logger.warn(
      withRunbook(
        'lane_unserved',
        `${what}, but no live node serves this lane.${meant} ${others} Fix the name, or serve the lane. ${HOW_TO_SERVE}`,
      ),
    );
  }
}

/**
 * Returns a warning if no node serves the lane that a user named in an action, such as a pause. Returns `undefined` if
 * the lane is served, or if `served` is empty and so there are no names to compare with.
 */
export function unservedLaneWarning(lane: string, served: readonly string[]): string | undefined {
  if (served.length === 0 || served.includes(lane)) return undefined;
  const near = nearest(lane, served);
  return `No node serves lane ${showValue(lane)}.${near === undefined ? '' : ` Did you mean ${showValue(near)}?`}`;
}

function listed(names: readonly string[]): string {
  const more = names.length > MAX_LISTED_NAMES ? `, and ${names.length - MAX_LISTED_NAMES} more` : '';
  return names.slice(0, MAX_LISTED_NAMES).join(', ') + more;
}

/** Builds the warning for a fallback bucket: which jobs are waiting, for how long, and what the configuration lacks. */
function fallbackLine(lane: string, streams: readonly StarvingStream[], served: readonly string[]): string {
  const jobs = streams.map(({ priority, due, oldestMs, names }) => {
    const count = due >= MAX_COUNTED_JOBS ? `${due} or more due jobs` : counted(due, 'due job');
    return (
      `${count} of priority ${priorityOf(priority)} ` +
      `(${[...names].sort().join(', ')}; the oldest has been due for ${Math.round(oldestMs / 1_000)} s)`
    );
  });
  const rest = 'Until that is fixed, this node runs the jobs in a fallback bucket.';
  const near = nearest(lane, served);
  if (!served.includes(lane)) {
    return (
      `No live node serves lane "${lane}", which has ${listOf(jobs, 'and')}. ${rest} ` +
      'Add the lane to the lanes option, or fix the lane name where the jobs are enqueued.' +
      (near === undefined ? '' : ` Did you mean "${near}"?`)
    );
  }
  const priorities = JOB_PRIORITIES.filter((name) =>
    streams.some(({ priority }) => priorityOf(priority) === name),
  );
  const options = priorities.map((name) => `lanes.${lane}.buckets.${name}`);
  return (
    `No live node serves priority ${listOf(priorities, 'or')} of lane "${lane}", ` +
    `which has ${listOf(jobs, 'and')}. ${rest} ` +
    `Set ${listOf(options, 'and')} to at least 1 on some node, or cancel the jobs.`
  );
}
