/** What the runners of schedules share: their dependencies, the wakeup that says a schedule has changed, and their timer. */

import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { rankOf } from '../jobs/priority.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { DebugPoints, EngineEvents } from '../events/engine-events.js';
import type { FaultLog } from '../store/fault-log.js';
import type { LockStore } from '../store/lock-store.js';
import type { ScheduleStore } from '../store/schedule-store.js';
import { Alarm, type Clock } from '../support/timing/clock.js';

/** What the running side of recurring schedules is made of. */
export interface RecurringParts {
  readonly store: ScheduleStore;
  readonly locks: LockStore;
  readonly messages: ClusterMessages;
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly logger: LineLogger;
  readonly faults: Pick<FaultLog, 'failed' | 'worked'>;
}

/** A reserved lane that holds no jobs. Its wakeups say that a schedule is due earlier than nodes may know. */
export const RECURRING_LANE = '#recurring';

/** Tells all nodes, this one first, that a schedule was made or changed: when it is due, or at once when that is not known. */
export function tellSchedule(messages: ClusterMessages, dueInMs = 0): void {
  messages.newWork(RECURRING_LANE, rankOf('normal'), dueInMs > 0 ? { dueInMs } : {});
}

/** Timers of Node may ring up to a millisecond early, and a look that comes too early is a request for nothing. */
const LATE_MS = 1;

/**
 * Rings once at the earliest of the times that it was told, however far ahead. It is only ever lowered: what is told are times
 * until something is due, and whoever finds nothing when it rings is told the next one by the database.
 */
export class ScheduleTimer {
  /** As it was told: the alarm is set a little later. */
  #atMs = 0;
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly ring: () => void,
  ) {
    this.#alarm = new Alarm(clock);
  }

  /** Milliseconds until it rings; undefined while it does not. */
  get leftMs(): number | undefined {
    return this.#alarm.isSet ? Math.max(0, this.#atMs - this.clock.monotonicMs()) : undefined;
  }

  /** Rings in so many milliseconds, unless it does so earlier. */
  lower(ms: number): void {
    const atMs = this.clock.monotonicMs() + Math.max(0, ms);
    if (this.#alarm.isSet && this.#atMs <= atMs) return;
    this.#atMs = atMs;
    this.#alarm.set(ms > 0 ? Math.ceil(ms) + LATE_MS : 0, this.ring);
  }

  clear(): void {
    this.#alarm.clear();
  }
}
