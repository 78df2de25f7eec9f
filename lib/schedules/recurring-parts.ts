/**
 * The code that the schedule runners share: their dependencies, their timer, and the wakeup that announces a changed
 * schedule. `ScheduleControl` sends that wakeup too.
 */

import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { rankOf } from '../jobs/definition/priority.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import type { DebugPoints, EngineEvents } from '../events/engine-events.js';
import type { FaultLog } from '../store/faults/fault-log.js';
import type { LockStore } from '../store/locks/lock-store.js';
import type { ScheduleStore } from '../store/schedules/schedule-store.js';
import { Alarm, type Clock } from '../support/timing/clock.js';
import { durationMs } from '../support/input/values.js';
import { MAX_HEARTBEAT_GRACE } from '../settings/worker-settings.js';

/** The dependencies of the classes that fire recurring schedules. */
export interface RecurringParts {
  readonly store: ScheduleStore;
  readonly locks: LockStore;
  readonly messages: ClusterMessages;
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly logger: EngineLogger;
  readonly faults: Pick<FaultLog, 'failed' | 'worked'>;
}

/**
 * A reserved lane that never holds jobs. A wakeup for this lane means that a schedule may be due earlier than nodes
 * expect.
 */
export const RECURRING_LANE = '#recurring';

/**
 * Notifies all nodes, including this one, that a schedule was created or changed. `dueInMs` is the time until the
 * schedule is due. If that time is unknown, leave it out, and nodes check immediately.
 */
export function notifyScheduleDue(messages: ClusterMessages, dueInMs = 0): void {
  // Other nodes need no message about a distant time, because each heartbeat reply has the next due time.
  const reached = dueInMs > (durationMs(MAX_HEARTBEAT_GRACE) ?? Infinity) ? messages.local : messages;
  reached.newWork(RECURRING_LANE, rankOf('normal'), dueInMs > 0 ? { dueInMs } : {});
}

/**
 * Added to each delay, because Node.js timers can fire up to 1 ms early. A check that comes too early wastes a query.
 */
const LATE_MS = 1;

/**
 * A timer that fires once, at the earliest of the requested times, however far ahead that is. A request can only move
 * the timer earlier. Firing too early is harmless, because the database then reports the next due time.
 */
export class ScheduleTimer {
  /** The requested time, on the monotonic clock. The alarm itself is set `LATE_MS` later. */
  #atMs = 0;
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly onFire: () => void,
  ) {
    this.#alarm = new Alarm(clock);
  }

  /** The milliseconds until the timer fires, or `undefined` if the timer is not set. */
  get leftMs(): number | undefined {
    return this.#alarm.isSet ? Math.max(0, this.#atMs - this.clock.monotonicMs()) : undefined;
  }

  /** Sets the timer to fire in `ms` milliseconds, unless it is already set to fire earlier. */
  lower(ms: number): void {
    const atMs = this.clock.monotonicMs() + Math.max(0, ms);
    if (this.#alarm.isSet && this.#atMs <= atMs) return;
    this.#atMs = atMs;
    this.#alarm.set(ms > 0 ? Math.ceil(ms) + LATE_MS : 0, this.onFire);
  }

  clear(): void {
    this.#alarm.clear();
  }
}
