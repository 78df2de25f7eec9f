/** What the coordinators with a connection of their own share: how it is kept up, and how its ups and downs are told. */
import { describeError } from '../../errors/describe-error.js';
import { neverThrowing } from '../../support/logging/line-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { realTime } from '../../support/timing/clock.js';
import { retryDelayMs } from '../../support/timing/retry.js';
import type { CoordinatorHealth } from '../../store/cluster-coordinator.js';
import { TransportLog } from './broadcast-coordinator.js';

/** Milliseconds. */
export interface ListenTiming {
  /** From one question whether the connection still listens to the next. */
  readonly probeEveryMs: number;
  /** The longest wait for an answer, or for a connection. */
  readonly replyMs: number;
  readonly firstRetryMs: number;
  readonly lastRetryMs: number;
}

/** A connection that falls silent is noticed within 25 seconds. */
export const LISTEN_TIMING: ListenTiming = {
  probeEveryMs: 15_000,
  replyMs: 10_000,
  firstRetryMs: 200,
  lastRetryMs: 10_000,
};

/** Makes the function that says, of each connection that has ended after so long, how long to wait for the next. */
export function reconnectPace(timing: ListenTiming): (lastedMs: number) => number {
  const pace = { firstMs: timing.firstRetryMs, mostMs: timing.lastRetryMs, jitter: 0.5 };
  let failures = 0;
  return (lastedMs) => {
    // One that lasted was a good one: what ended it may be over.
    failures = lastedMs > timing.probeEveryMs ? 0 : failures + 1;
    return retryDelayMs(pace, failures + 1);
  };
}

export function reasonOf(error: unknown): string {
  // For a host with several addresses, such as localhost, Node gathers the errors in one without a message.
  const { errors } = Object(error) as { errors?: unknown };
  const { message, code } = describeError(Array.isArray(errors) ? (errors[0] ?? error) : error);
  return code === undefined || message.includes(code) ? message : `${message} (${code})`;
}

/** The health of a connection. An outage makes one line when it begins and one when it ends, however many attempts fail. */
export class Hearing {
  health: CoordinatorHealth = { state: 'none', detail: 'this process does not listen' };
  readonly #log = new TransportLog();
  readonly #onHealth: (health: CoordinatorHealth) => void;
  #downAtMs = 0;

  /** @param onHealth - called when the state changes. */
  constructor(onHealth: (health: CoordinatorHealth) => void = () => {}) {
    this.#onHealth = neverThrowing(onHealth);
  }

  /** @param doing - `listening on channel …` */
  up(doing: string): void {
    if (this.health.state === 'down') {
      const seconds = ((realTime.monotonicMs() - this.#downAtMs) / 1_000).toFixed(1);
      this.#log.log('up', `${doing} again, after ${seconds} s`);
    }
    this.turn({ state: 'connected' });
  }

  down(reason: string, warning: string | undefined): void {
    if (this.health.state === 'down') {
      this.health = { ...this.health, detail: reason };
      return;
    }
    this.#downAtMs = realTime.monotonicMs();
    if (warning !== undefined) this.#log.warn('down', warning);
    this.turn({ state: 'down', detail: reason });
  }

  turn(health: CoordinatorHealth): void {
    this.health = { ...health, since: new Date() };
    this.#onHealth(this.health);
  }
}

/** Tells the engine of a change: a node in deep idle must go back to polling when messages stop. */
export function healthToEvents(events: EngineEvents): (health: CoordinatorHealth) => void {
  return ({ state, detail = '' }) => {
    if (state === 'connected') events.emit('coordinator', { state: 'up', detail });
    if (state === 'down') events.emit('coordinator', { state, detail });
  };
}
