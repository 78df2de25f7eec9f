import { tally } from '../errors/counted.js';
import { type LaneBlockedEvent } from '../observability/ratchet-event-map.js';
import { Alarm } from '../timing/alarm.js';
import { type EngineParts } from './engine-parts.js';
import { type ExchangeLoop } from './exchange-loop.js';
import { type LineLogger } from '../logging/line-logger.js';
import { type LaneSlots } from './node-slots.js';
import { type SlotHolder } from './running-claims.js';

/** A lane is blocked when none of its slots has come free for this long while work is due. */
const BLOCKED_AFTER_MS = 5 * 60_000;
const LOOK_EVERY_MS = 10_000;

export interface BlockedLanesParts extends Pick<
  EngineParts,
  'store' | 'buckets' | 'clock' | 'events' | 'settings' | 'handlers'
> {
  readonly lanes: readonly LaneSlots[];
  readonly loops: () => readonly ExchangeLoop[];
  readonly logger: LineLogger;
  readonly onFault: (error: unknown) => void;
}

/**
 * Notices lanes whose due jobs cannot start because handlers that do not end hold every slot. It only tells: nobody can stop a
 * function from outside. The database is asked only while slots are held so.
 */
export class BlockedLanes {
  readonly #parts: BlockedLanesParts;
  readonly #alarm: Alarm;
  /** As of the last look. */
  readonly #blocked = new Set<LaneSlots>();
  #stopped = false;

  constructor(parts: BlockedLanesParts) {
    this.#parts = parts;
    this.#alarm = new Alarm(parts.clock);
  }

  start(): void {
    if (this.#stopped) return;
    this.#alarm.set(LOOK_EVERY_MS, () => {
      void this.#look()
        .catch(this.#parts.onFault)
        .finally(() => this.start());
    });
  }

  stop(): void {
    this.#stopped = true;
    this.#alarm.clear();
  }

  /** A lane is no longer among them from the moment in which a slot is free. */
  report(): readonly LaneBlockedEvent[] {
    return [...this.#blocked].flatMap((lane) => {
      const holders = this.#blockers(lane);
      return holders.length > 0 ? [eventOf(lane, holders)] : [];
    });
  }

  async #look(): Promise<void> {
    for (const lane of this.#parts.lanes) {
      const holders = this.#blockers(lane);
      if (holders.length === 0 || !(await this.#hasDueWork(lane))) this.#blocked.delete(lane);
      else if (!this.#blocked.has(lane)) this.#tell(lane, holders);
    }
  }

  /** The old executions that by themselves leave the lane no slot; none when they leave one. */
  #blockers({ lane, concurrency }: LaneSlots): readonly SlotHolder[] {
    const { loops, lanes, settings } = this.#parts;
    const old = loops().flatMap(({ claims }) => claims.olderThan(BLOCKED_AFTER_MS));
    const of = (name: string): SlotHolder[] => old.filter(({ job }) => job.lane === name);
    if (of(lane).length >= concurrency) return of(lane);
    const keptForOthers = lanes
      .filter((other) => other.lane !== lane)
      .reduce((sum, other) => sum + Math.max(0, other.reserved - of(other.lane).length), 0);
    return old.length + keptForOthers >= settings.concurrency ? old : [];
  }

  async #hasDueWork({ lane }: LaneSlots): Promise<boolean> {
    const { store, buckets, handlers, loops } = this.#parts;
    // Drained by hand, or paused: it would not start with a free slot either.
    const active = loops().filter(({ bucket }) => bucket.ref.lane === lane && bucket.status === 'active');
    if (active.length === 0) return false;
    if ((await buckets?.lanes())?.some((one) => one.name === lane && one.pausedAt)) return false;
    if (active.some(({ buffered }) => buffered > 0)) return true;
    const names = handlers.all().map(({ definition }) => definition.name);
    const scheduled = { until: await store.now() };
    const { jobs } = await store.find(
      { statuses: ['pending'], lanes: [lane], names, scheduled },
      { limit: 1 },
    );
    return jobs.length > 0;
  }

  #tell(lane: LaneSlots, holders: readonly SlotHolder[]): void {
    const { events, logger } = this.#parts;
    const blocked = eventOf(lane, holders);
    this.#blocked.add(lane);
    events.emit('lane_blocked', blocked);
    logger.warn(
      `lane "${lane.lane}" is blocked: jobs are due, all slots are taken, and none has come free for ${Math.floor(blocked.sinceMs / 60_000)} minutes; ` +
        `held by ${tally(holders.map(({ job }) => job.name))}; if they hang, restart this process, give them a timeout and ` +
        'let them stop at ctx.signal; if they are slow, raise concurrency or give them a lane of their own',
    );
  }
}

function eventOf({ lane }: LaneSlots, holders: readonly SlotHolder[]): LaneBlockedEvent {
  return {
    lane,
    handlers: [...new Set(holders.map(({ job }) => job.name))].sort(),
    running: holders.length,
    aborted: holders.filter(({ aborted }) => aborted).length,
    sinceMs: Math.round(Math.min(...holders.map(({ ageMs }) => ageMs))),
  };
}
