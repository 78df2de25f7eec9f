import { tally } from '../../errors/wording.js';
import type { LaneBlockedEvent } from '../../events/ratchet-event-map.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { BucketStore } from '../../store/bucket-store.js';
import type { JobRecords } from '../../store/job-records.js';
import type { LimitStore } from '../../store/limit-store.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { WorkerBucket } from '../bucket.js';
import type { NodeLimits } from '../node-limits.js';
import type { SlotHolder } from '../running.js';
import type { LaneSlots } from '../slots.js';
import type { NodeBasics } from '../node-basics.js';

/** A lane is blocked when none of its slots has come free for this long while work is due. */
const BLOCKED_AFTER_MS = 5 * 60_000;
const LOOK_EVERY_MS = 10_000;

export interface BlockedLanesParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger' | 'faults'> {
  readonly jobs: Pick<JobRecords, 'now' | 'find'>;
  readonly bucketStore: Pick<BucketStore, 'lanes'> | undefined;
  readonly limitStore: Pick<LimitStore, 'startableNames'> | undefined;
  readonly lanes: readonly LaneSlots[];
  readonly buckets: { readonly all: readonly WorkerBucket[] };
  readonly settings: WorkerSettings;
  readonly handlers: HandlerRegistry;
  readonly limits: NodeLimits;
}

/**
 * Notices lanes whose due jobs cannot start because handlers that do not end hold every slot. It only tells: nobody can stop a
 * function from outside. The database is asked only while slots are held so.
 */
export class BlockedLanes {
  readonly task: PeriodicTask;
  /** As of the last look. */
  readonly #blocked = new Set<LaneSlots>();

  constructor(private readonly parts: BlockedLanesParts) {
    this.task = new PeriodicTask({
      clock: parts.clock,
      everyMs: LOOK_EVERY_MS,
      run: () => this.#look(),
      onError: (error) => void parts.faults.failed('the look for blocked lanes', error),
    });
  }

  /** A lane is no longer among them from the moment in which a slot is free. */
  report(): readonly LaneBlockedEvent[] {
    return [...this.#blocked].flatMap((lane) => {
      const holders = this.#blockers(lane);
      return holders.length > 0 ? [eventOf(lane, holders)] : [];
    });
  }

  async #look(): Promise<void> {
    for (const lane of this.parts.lanes) {
      const holders = this.#blockers(lane);
      if (holders.length === 0 || !(await this.#hasDueWork(lane))) this.#blocked.delete(lane);
      else if (!this.#blocked.has(lane)) this.#tell(lane, holders);
    }
  }

  /** The old executions that by themselves leave the lane no slot; none when they leave one. */
  #blockers({ lane, concurrency }: LaneSlots): readonly SlotHolder[] {
    const old = this.parts.buckets.all
      .flatMap(({ running }) => running.holders())
      .filter(({ ageMs }) => ageMs >= BLOCKED_AFTER_MS);
    const of = (name: string): SlotHolder[] => old.filter(({ job }) => job.lane === name);
    if (of(lane).length >= concurrency) return of(lane);
    const keptForOthers = this.parts.lanes
      .filter((other) => other.lane !== lane)
      .reduce((sum, other) => sum + Math.max(0, other.reserved - of(other.lane).length), 0);
    return old.length + keptForOthers >= this.parts.settings.concurrency ? old : [];
  }

  async #hasDueWork({ lane }: LaneSlots): Promise<boolean> {
    const { jobs, bucketStore, buckets, handlers } = this.parts;
    // Drained by hand, or paused: it would not start with a free slot either.
    const active = buckets.all.filter(({ ref, row }) => ref.lane === lane && row.status === 'active');
    if (active.length === 0) return false;
    if ((await bucketStore?.lanes())?.some((one) => one.name === lane && one.pausedAt)) return false;

    const names = handlers.all().map(({ definition }) => definition.name);
    const scheduled = { until: await jobs.now() };
    const due = { lanes: [lane], names, scheduled };
    if ((await jobs.find({ ...due, statuses: ['pending'] }, { limit: 1 })).jobs.length > 0) return true;
    if (!this.parts.limits.isActive) return false;
    // Only those whose limits have room wait for a slot.
    const startable = (await this.parts.limitStore?.startableNames(lane)) ?? [];
    return startable.some((name) => names.includes(name));
  }

  #tell(lane: LaneSlots, holders: readonly SlotHolder[]): void {
    const { events, logger } = this.parts;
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
