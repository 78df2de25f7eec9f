/**
 * Tracks the health of a coordinator's connection, logs its outages, and computes the delay before a reconnect. The
 * PostgreSQL coordinator and the broker coordinators share this code.
 */
import { describeError } from '../../errors/describe-error.js';
import { asSentence } from '../../errors/wording.js';
import { neverThrowing } from '../../support/logging/line-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { realTime } from '../../support/timing/clock.js';
import { retryDelayMs } from '../../support/timing/retry.js';
import type { CoordinatorHealth } from '../../store/nodes/cluster-coordinator.js';
import type { TransportLog } from './broadcast-coordinator.js';

/** The intervals and timeouts of a coordinator's connection, in milliseconds. */
export interface ListenTiming {
  /** The time between two checks that the connection still receives messages. */
  readonly probeEveryMs: number;
  /** The maximum time to wait for a connection or for a reply. */
  readonly replyMs: number;
  readonly firstRetryMs: number;
  readonly lastRetryMs: number;
}

/** The default timing. With these values, a connection that dies silently is detected within 25 seconds. */
export const LISTEN_TIMING: ListenTiming = {
  probeEveryMs: 15_000,
  replyMs: 10_000,
  firstRetryMs: 200,
  lastRetryMs: 10_000,
};

/**
 * Returns a function that computes the delay before the next attempt to reconnect. Its argument is how long the lost
 * connection had been open.
 */
export function reconnectPace(timing: ListenTiming): (lastedMs: number) => number {
  const pace = { firstMs: timing.firstRetryMs, maxMs: timing.lastRetryMs, jitter: 0.5 };
  let failures = 0;
  return (lastedMs) => {
    // A connection that lasted longer than one check interval was healthy, so start again with the shortest delay.
    failures = lastedMs > timing.probeEveryMs ? 0 : failures + 1;
    return retryDelayMs(pace, failures + 1);
  };
}

export function reasonOf(error: unknown): string {
  // If a host has several addresses, as localhost does, Node.js throws an AggregateError without a message. Use the
  // first inner error in that case.
  const { errors } = Object(error) as { errors?: unknown };
  const { message, code } = describeError(Array.isArray(errors) ? (errors[0] ?? error) : error);
  return code === undefined || message.includes(code) ? message : `${message} (${code})`;
}

/**
 * Holds the health of a connection. An outage is logged once when it starts and once when it ends, however many
 * attempts to reconnect fail.
 */
export class ConnectionHealth {
  health: CoordinatorHealth = { state: 'none', detail: 'this process does not listen' };
  readonly #onHealth: (health: CoordinatorHealth) => void;
  #downAtMs = 0;

  /** @param onHealth - Called when the state of the connection changes. */
  constructor(
    private readonly log: TransportLog,
    onHealth: (health: CoordinatorHealth) => void = () => {},
  ) {
    this.#onHealth = neverThrowing(onHealth);
  }

  /**
   * Records that the connection works, and logs the end of an outage.
   *
   * @param activity - Describes the connection for the log line, such as `listening on channel ratchet`.
   */
  up(activity: string): void {
    if (this.health.state === 'down') {
      const seconds = ((realTime.monotonicMs() - this.#downAtMs) / 1_000).toFixed(1);
      this.log.log('up', asSentence(`${activity} again, after an outage of ${seconds} s`));
    }
    this.setHealth({ state: 'connected' });
  }

  down(reason: string, warning: string | undefined): void {
    if (this.health.state === 'down') {
      this.health = { ...this.health, detail: reason };
      return;
    }
    this.#downAtMs = realTime.monotonicMs();
    if (warning !== undefined) this.log.logger.warn('COORDINATOR_DOWN', { problem: warning });
    this.setHealth({ state: 'down', detail: reason });
  }

  setHealth(health: CoordinatorHealth): void {
    this.health = { ...health, since: realTime.now() };
    this.#onHealth(this.health);
  }
}

/**
 * Returns a callback that emits each change of health as a `coordinator` event. An idle node relies on wakeups, so it
 * must learn when to go back to frequent polling.
 */
export function healthToEvents(events: EngineEvents): (health: CoordinatorHealth) => void {
  return ({ state, detail = '' }) => {
    if (state === 'connected') events.emit('coordinator', { state: 'up', detail });
    if (state === 'down') events.emit('coordinator', { state, detail });
  };
}
