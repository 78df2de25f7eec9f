/**
 * Learns from the database how callers' transactions have ended: one question for all that are open. It is a hint and nothing may
 * be correct because of it: without it a job is found by the next poll.
 */
import type { ClientTransaction } from '../clients/client.js';
import type { LineLogger } from '../../../support/logging/line-logger.js';
import { redactedMessage } from '../../../support/logging/redact-error.js';
import { Throttle } from '../../../support/logging/throttle.js';
import type { JobStore } from '../../../store/job-store.js';
import { Alarm, type Clock, inOwnContext, realTime, within } from '../../../support/timing/clock.js';

/** The wait after a write. It doubles with each question that finds a transaction open. */
const FIRST_MS = 50;
const LONGEST_MS = 1_000;

interface Watched {
  readonly listeners: ((committed: boolean) => void)[];
  readonly stopListening: (() => void) | undefined;
}

export class CommitWatch {
  readonly #open = new Map<string, Watched>();
  readonly #alarm: Alarm;
  readonly #once = new Throttle();
  #lastWriteMs = 0;
  #asking: Promise<void> | undefined;
  #askAgain = false;
  #closed = false;

  constructor(
    private readonly store: Pick<JobStore, 'transactionEnds'>,
    private readonly logger: LineLogger,
    private readonly clock: Clock = realTime,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  /** Calls `listener`, which must not throw, once that transaction or savepoint is over. */
  add(id: string, listener: (committed: boolean) => void, onEnd?: ClientTransaction['onEnd']): void {
    if (this.#closed) return;
    const watched = this.#open.get(id) ?? { listeners: [], stopListening: onEnd?.(this.askNow) };
    watched.listeners.push(listener);
    this.#open.set(id, watched);
    this.#lastWriteMs = this.clock.monotonicMs();
    this.#alarm.setIfSooner(FIRST_MS, this.askNow);
  }

  /** One of them may have ended. A question that is on its way may not have seen that. */
  readonly askNow = (): void => {
    if (this.#open.size === 0) return;
    this.#askAgain = true;
    this.#asking ??= inOwnContext(() => this.#askWhileWanted());
  };

  /** Asks a last time: a script that commits and closes must still wake the workers. */
  async close(): Promise<void> {
    this.#closed = true;
    this.askNow();
    if (this.#asking) await within(this.clock, LONGEST_MS, this.#asking);
    this.#alarm.clear();
    for (const { stopListening } of this.#open.values()) stopListening?.();
    this.#open.clear();
  }

  async #askWhileWanted(): Promise<void> {
    while (this.#askAgain && this.#open.size > 0) {
      this.#askAgain = false;
      await this.#ask();
    }
    this.#asking = undefined;
    if (this.#open.size === 0) return this.#alarm.clear();
    const quietMs = this.clock.monotonicMs() - this.#lastWriteMs;
    this.#alarm.setIfSooner(Math.min(Math.max(quietMs, FIRST_MS), LONGEST_MS), this.askNow);
  }

  async #ask(): Promise<void> {
    try {
      for (const { id, committed } of await this.store.transactionEnds([...this.#open.keys()])) {
        const watched = this.#open.get(id);
        this.#open.delete(id);
        watched?.stopListening?.();
        for (const listener of watched?.listeners ?? []) listener(committed);
      }
      this.#once.forget();
    } catch (error) {
      if (this.#closed || !this.#once.allows()) return;
      this.logger.warn(
        `cannot ask whether transactions with new jobs are committed; until it works again, such jobs start at the next poll: ${redactedMessage(error)}`,
      );
    }
  }
}
