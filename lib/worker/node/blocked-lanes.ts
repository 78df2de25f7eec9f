/**
 * Detects blocked lanes: lanes whose due jobs cannot start, because long-running handlers occupy every slot.
 * `BackgroundTasks` starts the periodic check, and includes the result in its snapshot.
 */
import { listWithCounts } from '../../errors/wording.js';
import type { LaneBlockedEvent } from '../../events/ratchet-event-map.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { BucketStore } from '../../store/buckets/bucket-store.js';
import { FREE_AWAITED_JOBS } from '../../store/findings/fixes.js';
import { listed, roundedDuration } from '../../store/findings/words.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { LimitStore } from '../../store/limits/limit-store.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { WorkerBucket } from '../buckets/bucket.js';
import type { NodeLimits } from '../limits/node-limits.js';
import type { SlotHolder } from '../buckets/running.js';
import type { LaneSlots } from '../buckets/slots.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';
import type { StuckJobs } from './stuck-jobs.js';

/** A lane counts as blocked if jobs are due and none of its slots has become free for this long. */
const BLOCKED_AFTER_MS = 5 * 60_000;
/** This shorter time applies to handlers that await jobs of the lane, because those jobs need the handlers' slots. */
const DEADLOCKED_AFTER_MS = 10_000;
const CHECK_EVERY_MS = 10_000;

export interface BlockedLanesParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger' | 'faults'> {
  readonly jobs: Pick<JobRecords, 'now' | 'find'>;
  readonly bucketStore: Pick<BucketStore, 'lanes'>;
  readonly limitStore: Pick<LimitStore, 'startableNames'>;
  readonly served: Pick<ServedHandlers, 'lanes'>;
  readonly buckets: { readonly all: readonly WorkerBucket[] };
  readonly settings: WorkerSettings;
  readonly handlers: HandlerRegistry;
  readonly limits: NodeLimits;
  /** The check for stuck jobs shares the timer of this check. */
  readonly stuck: Pick<StuckJobs, 'check'>;
}

/**
 * Reports blocked lanes with an event and a warning. It cannot free a slot, because a running function cannot be
 * stopped from outside. The database is queried only while long-running handlers occupy all slots of a lane.
 */
export class BlockedLanes {
  readonly task: PeriodicTask;
  /** The lanes that were blocked at the last check. */
  readonly #blocked = new Set<string>();

  constructor(private readonly parts: BlockedLanesParts) {
    this.task = new PeriodicTask({
      clock: parts.clock,
      everyMs: CHECK_EVERY_MS,
      run: () => this.#check(),
      onError: (error) => void parts.faults.failed('check for blocked lanes', error),
    });
  }

  /**
   * Returns the blocked lanes. A lane is left out as soon as it has a free slot, without waiting for the next check.
   */
  report(): readonly LaneBlockedEvent[] {
    return this.parts.served.lanes.flatMap((lane) => {
      const holders = this.#blocked.has(lane.lane) ? this.#blockers(lane) : [];
      return holders.length > 0 ? [this.#eventOf(lane, holders)] : [];
    });
  }

  async #check(): Promise<void> {
    for (const lane of this.parts.served.lanes) {
      const holders = this.#blockers(lane);
      if (holders.length === 0 || !(await this.#hasDueWork(lane, holders))) this.#blocked.delete(lane.lane);
      else if (!this.#blocked.has(lane.lane)) this.#reportBlocked(lane, holders);
    }
    await this.parts.stuck.check();
  }

  /**
   * Returns the long-running executions if they occupy every slot that the lane could use. Otherwise returns an empty
   * list.
   */
  #blockers({ lane, concurrency }: LaneSlots): readonly SlotHolder[] {
    const old = this.parts.buckets.all
      .flatMap(({ running }) => running.holders())
      .filter((holder) => holder.ageMs >= BLOCKED_AFTER_MS || this.#awaitedBy([holder], lane).length > 0);
    const oldInLane = (name: string): SlotHolder[] => old.filter(({ job }) => job.lane === name);
    if (oldInLane(lane).length >= concurrency) return oldInLane(lane);
    const keptForOthers = this.parts.served.lanes
      .filter((other) => other.lane !== lane)
      .reduce((sum, other) => sum + Math.max(0, other.reserved - oldInLane(other.lane).length), 0);
    return old.length + keptForOthers >= this.parts.settings.concurrency ? old : [];
  }

  /** Returns the names of the lane's jobs whose results the handlers have been awaiting for a while. */
  #awaitedBy(holders: readonly SlotHolder[], lane: string): string[] {
    const waits = holders
      .flatMap(({ resultWaits }) => [...resultWaits])
      .filter(
        (wait) => wait.lane === lane && this.parts.clock.monotonicMs() - wait.beganMs >= DEADLOCKED_AFTER_MS,
      );
    return [...new Set(waits.map(({ name }) => name))].sort();
  }

  async #hasDueWork({ lane }: LaneSlots, holders: readonly SlotHolder[]): Promise<boolean> {
    const { jobs, bucketStore, buckets, handlers } = this.parts;
    // A lane that is drained or paused is not blocked, because its jobs would not start even with a free slot.
    const active = buckets.all.filter(({ ref, row }) => ref.lane === lane && row.status === 'active');
    if (active.length === 0) return false;
    if ((await bucketStore.lanes()).some((stored) => stored.name === lane && stored.pausedAt)) return false;

    // In the first five minutes, only awaited jobs that are due prove a deadlock. A delayed or running job needs no slot.
    const isEarly = holders.some(({ ageMs }) => ageMs < BLOCKED_AFTER_MS);
    const awaited = this.#awaitedBy(holders, lane);
    const names = handlers
      .all()
      .map(({ definition }) => definition.name)
      .filter((name) => !isEarly || awaited.includes(name));
    if (names.length === 0) return false;
    const scheduled = { until: await jobs.now() };
    const due = { lanes: [lane], names, scheduled };
    if ((await jobs.find({ ...due, statuses: ['pending'] }, { limit: 1 })).jobs.length > 0) return true;
    if (!this.parts.limits.isActive) return false;
    // A job with limits is waiting for a slot only if its limits would allow it to start.
    const startable = await this.parts.limitStore.startableNames(lane);
    return startable.some((name) => names.includes(name));
  }

  #reportBlocked(lane: LaneSlots, holders: readonly SlotHolder[]): void {
    const { events, logger } = this.parts;
    const blocked = this.#eventOf(lane, holders);
    this.#blocked.add(lane.lane);
    events.emit('lane_blocked', blocked);
    const fix = blocked.awaited
      ? `These handlers await jobs named ${listed(blocked.awaited)}. ${FREE_AWAITED_JOBS}`
      : 'If these jobs hang, restart this process, give them a timeout, and make them stop when ctx.signal is aborted. ' +
        'If they are only slow, raise concurrency or move them to a separate lane.';
    const names = listWithCounts(holders.map(({ job }) => job.name));
    logger.warn('LANE_BLOCKED', {
      lane: lane.lane,
      duration: roundedDuration(blocked.sinceMs),
      holders: names,
      fix,
    });
  }

  #eventOf({ lane }: LaneSlots, holders: readonly SlotHolder[]): LaneBlockedEvent {
    const isDeadlock = holders.every((holder) => this.#awaitedBy([holder], lane).length > 0);
    return {
      lane,
      handlers: [...new Set(holders.map(({ job }) => job.name))].sort(),
      running: holders.length,
      aborted: holders.filter(({ aborted }) => aborted).length,
      ...(isDeadlock && { awaited: this.#awaitedBy(holders, lane) }),
      sinceMs: Math.round(Math.min(...holders.map(({ ageMs }) => ageMs))),
    };
  }
}
