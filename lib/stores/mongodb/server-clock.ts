/**
 * Tracks the server's clock, because an insert and the shared rules need the time as a value and cannot use `$$NOW`.
 * `Database` feeds it with the times in the server's replies. The estimate is never ahead of the server, so no job
 * starts early. It is behind by at most the quickest recent reply. The wall clock of this process is never read.
 */
import { realTime } from '../../support/timing/clock.js';

/** After this long without a reading, the clock is read again. Clocks drift by far less than a millisecond in this time. */
const MAX_AGE_MS = 10_000;
/**
 * A slower reply may have waited for a busy process, as during its boot. The estimate would then be behind by that wait, and a
 * job could receive a signal from before its enqueue.
 */
const QUICK_REPLY_MS = 2;
/** A distant server never replies quickly, so the best of this many readings is accepted. */
export const MAX_READINGS = 5;

export class ServerClock {
  /** The offset that tests add with `travel`. */
  offsetMs = 0;
  /** The server's time minus the monotonic time of this process. */
  #differenceMs = -Infinity;
  #readAtMs = -Infinity;
  #missingReadings = MAX_READINGS;

  get isStale(): boolean {
    return this.#missingReadings > 0 || realTime.monotonicMs() - this.#readAtMs > MAX_AGE_MS;
  }

  /** Takes a time of the server, without the offset, from the reply to a request that was sent at the monotonic time `sentAtMs`. */
  observe(serverTime: Date, sentAtMs: number): void {
    const receivedAtMs = realTime.monotonicMs();
    const lowestMs = serverTime.getTime() - receivedAtMs;
    const highestMs = serverTime.getTime() + 1 - sentAtMs;
    // An earlier reading stays if it is more exact. It is dropped if this reading contradicts it, as after an election.
    const isContradicted = this.#differenceMs > highestMs;
    this.#differenceMs = isContradicted ? lowestMs : Math.max(this.#differenceMs, lowestMs);
    this.#readAtMs = receivedAtMs;
    if (isContradicted) this.#missingReadings = MAX_READINGS;
    this.#missingReadings = receivedAtMs - sentAtMs <= QUICK_REPLY_MS ? 0 : this.#missingReadings - 1;
  }

  /** Returns the store's time at a monotonic time of this process, which is now by default. */
  at(monotonicMs = realTime.monotonicMs()): Date {
    return new Date(Math.floor(monotonicMs + this.#differenceMs) + this.offsetMs);
  }

  /** The store's exact time as an aggregation expression. Use it wherever a late write must not succeed, as for leases. */
  get expression(): string | { $add: [string, number] } {
    return this.offsetMs === 0 ? '$$NOW' : { $add: ['$$NOW', this.offsetMs] };
  }
}
