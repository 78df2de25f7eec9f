import type { OnApplicationBootstrap } from '@nestjs/common';
import { counted, nearest, showValue } from '../errors/wording.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { JOB_PRIORITIES, priorityOf } from '../jobs/priority.js';
import { guardedLogger, type LineLogger } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { lanesOfNode } from '../settings/lanes.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { StarvingAnswer, StarvingStream } from '../store/upkeep.js';
import type { NodeRegistry } from '../store/node-registry.js';
import type { Clock } from '../support/timing/clock.js';

/** What a look at the nodes has found is good for so long. */
const LOOK_EVERY_MS = 30_000;
/** A lane is told once in so long. */
const LINE_EVERY_MS = 60_000;
/** A line names so many, and counts the rest. */
const MOST_NAMED = 10;
/** More lanes at once are no misspelling. */
const MOST_DOUBTED = 1_000;
/** From so many jobs on the store has stopped counting. */
const COUNTED = 1_000;

const SERVE_IT =
  'let a node serve the lane (option "serveLanes" where it has one, else "lanes" or a handler whose definition names it)';

export interface LaneWatchParts {
  readonly store: Pick<NodeRegistry, 'nodes' | 'unservedLanes'>;
  readonly settings: WorkerSettings;
  /** Asked once discovery is done. */
  readonly handlers: Pick<HandlerRegistry, 'all' | 'lanes'>;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly logger: Pick<LineLogger, 'warn'>;
}

/**
 * Notices lanes that no live node serves, and warns of them: as a rule a name is misspelt, or nodes are missing. There are three occasions:
 *
 * - An enqueue or a handler names the lane ({@link LaneWatch.note}). Nobody waits for the answer: an unknown lane makes it read the list
 *   of nodes, in the background and now and then. While no node lives, it says nothing.
 * - Due jobs wait in it ({@link LaneWatch.sweep}).
 * - They have waited for long, and this node could run them ({@link LaneWatch.starving}): `FallbackBuckets` acts on that.
 *
 * Waiting jobs count only when two looks in a row find them, so that a cluster that starts or rolls is no news.
 * Intake and the node each have an instance, which logs under their name.
 */
export class LaneWatch implements OnApplicationBootstrap {
  /** The lanes of this process and, as of the last look, of all nodes. A field, since every enqueue reads it. */
  served: ReadonlySet<string> = new Set();
  readonly #parts: LaneWatchParts;
  #knowsOwn = false;
  #nodes = 0;
  #lookedAtMs = Number.NEGATIVE_INFINITY;
  #looking: Promise<void> | undefined;
  /** Lanes to judge when the look is done, with who named them. */
  readonly #doubted = new Map<string, string>();
  readonly #lines: Throttle;
  /** The lanes that the last sweep found, with the names of jobs that were told, if any were. */
  #waiting = new Map<string, string | undefined>();
  #starving: readonly string[] = [];

  constructor(parts: LaneWatchParts) {
    this.#parts = { ...parts, logger: guardedLogger(parts.logger) };
    this.#lines = new Throttle({ clock: parts.clock, gapMs: LINE_EVERY_MS });
  }

  /** Handlers, too, name lanes: in a process that runs none of them, nothing else would say so. */
  onApplicationBootstrap(): void {
    const owners = new Map<string, string[]>();
    for (const { definition, owner } of this.#parts.handlers.all())
      owners.set(definition.lane, [...(owners.get(definition.lane) ?? []), owner]);
    for (const [lane, names] of owners) {
      this.#doubt(lane, `the definition of ${listed([...new Set(names)])} names lane ${showValue(lane)}`);
    }
  }

  /** A job goes into the lane. Cannot throw. */
  note(lane: string): void {
    if (this.served.has(lane) || this.#doubted.has(lane)) return;
    if (this.#nodes === 0 && this.#hasJustLooked()) return;
    this.#doubt(lane, `a job was enqueued into lane ${showValue(lane)}`);
  }

  /** One node of the cluster does it, every minute. A lane is told once, and again when other names of jobs turn up in it. */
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
        `lane "${lane}": ${due}${due >= COUNTED ? ' or more' : ''} due jobs that no running node serves, the oldest for ` +
          `${Math.round(oldestMs / 1_000)} s: ${list}; ${SERVE_IT}, correct the lane where they are enqueued, or cancel them`,
      );
    }
  }

  /** The lanes of an answer that this node may serve: all that starve `now`, and those that did at the last look and `still` do. */
  starving({ streams }: StarvingAnswer): { now: readonly string[]; still: readonly string[] } {
    const { serveLanes } = this.#parts.settings;
    const now = [...new Set(streams.map(({ lane }) => lane))].filter(
      (lane) => serveLanes?.includes(lane) ?? true,
    );
    const still = now.filter((lane) => this.#starving.includes(lane));
    this.#starving = now;
    return { now, still };
  }

  /** This node has opened a fallback bucket because of that answer. */
  tellFallback(lane: string, { streams, served }: StarvingAnswer): void {
    const ofLane = streams.filter((stream) => stream.lane === lane);
    this.#parts.logger.warn(fallbackLine(lane, ofLane, served));
  }

  /** Resolves when no look at the nodes is under way. For tests. */
  async settled(): Promise<void> {
    await this.#looking;
  }

  #doubt(lane: string, what: string): void {
    if (!this.#knowsOwn) this.served = new Set(this.#ownLanes());
    this.#knowsOwn = true;
    if (this.served.has(lane) || this.#doubted.size >= MOST_DOUBTED) return;
    if (!this.#doubted.has(lane)) this.#doubted.set(lane, what);
    if (this.#looking) return;
    if (this.#hasJustLooked()) this.#judge();
    else this.#looking = this.#look().finally(() => (this.#looking = undefined));
  }

  #ownLanes(): readonly string[] {
    const { settings, handlers } = this.#parts;
    return settings.worker === true ? lanesOfNode(settings, handlers.lanes()).map(({ lane }) => lane) : [];
  }

  #hasJustLooked(): boolean {
    return this.#parts.clock.monotonicMs() - this.#lookedAtMs < LOOK_EVERY_MS;
  }

  /** Never rejects. */
  async #look(): Promise<void> {
    const { store, clock } = this.#parts;
    try {
      const found = await store.nodes();
      this.#nodes = found.length;
      this.served = new Set([...this.#ownLanes(), ...found.flatMap(({ lanes }) => lanes)]);
    } catch {
      // Whoever enqueues hears of a database that is away; this is a line of the log.
      this.#nodes = 0;
    }
    this.#lookedAtMs = clock.monotonicMs();
    this.#judge();
  }

  #judge(): void {
    const doubted = [...this.#doubted];
    this.#doubted.clear();
    if (this.#nodes === 0) return;
    for (const [lane, what] of doubted) {
      if (!this.served.has(lane) && this.#lines.allows(lane)) this.#tell(lane, what);
    }
  }

  #tell(lane: string, what: string): void {
    const served = [...this.served].sort();
    const near = nearest(lane, served);
    const others = served.length === 0 ? 'none' : listed(served.map((name) => showValue(name)));
    const meant = near === undefined ? '' : ` did you mean ${showValue(near)}?`;
    this.#parts.logger.warn(
      `${what}, which no live node serves;${meant} served are ${others}; correct the name, or ${SERVE_IT}`,
    );
  }
}

/** For a lane that a person has named in an action. While no node serves any lane, nothing can be said. */
export function misspeltLane(lane: string, served: readonly string[]): string | undefined {
  if (served.length === 0 || served.includes(lane)) return undefined;
  const near = nearest(lane, served);
  return `no node serves lane ${showValue(lane)}${near === undefined ? '' : `; did you mean ${showValue(near)}?`}`;
}

function listed(names: readonly string[]): string {
  const more = names.length > MOST_NAMED ? `, and ${names.length - MOST_NAMED} more` : '';
  return names.slice(0, MOST_NAMED).join(', ') + more;
}

/** One line: which jobs, since when, and what is missing in the configuration. */
function fallbackLine(lane: string, streams: readonly StarvingStream[], served: readonly string[]): string {
  const jobs = streams.map(({ priority, due, oldestMs, names }) => {
    const count = due >= COUNTED ? `${due} or more due jobs` : counted(due, 'due job');
    return `${count} of priority ${priorityOf(priority)}, the oldest for ${Math.round(oldestMs / 1_000)} s (${[...names].sort().join(', ')})`;
  });
  const rest = 'a fallback bucket of this node runs them until one does';
  const near = nearest(lane, served);
  if (!served.includes(lane)) {
    return (
      `no live node serves lane "${lane}": ${jobs.join('; ')}; ${rest}; add it to lanes, or fix the name where they are enqueued` +
      (near === undefined ? '' : `; nearest: ${near}`)
    );
  }
  const priorities = JOB_PRIORITIES.filter((name) =>
    streams.some(({ priority }) => priorityOf(priority) === name),
  );
  const options = priorities.map((name) => `lanes.${lane}.buckets.${name}`);
  return (
    `no live node serves priority ${priorities.join(', ')} of lane "${lane}": ${jobs.join('; ')}; ${rest}; ` +
    `give ${options.join(', ')} a bucket on some node, or cancel them`
  );
}
