/** How a worker paces its exchanges with a store. */

import { faultDelayMs } from '../timing/retry.js';
import { type FaultLog } from './fault-log.js';
import { type JobStore } from './job-store.js';
import { faultKindOf, type StoreFaultKind } from './store-fault.js';

/** Certain rollbacks are tried again at once, so many times in a row. */
const ROLLBACKS_AT_ONCE = 10;

/** The store's `exchange`, for callers who do not wait for each other. Unless it says that it takes more, it gets one at a time. */
export function exchangeOf(store: JobStore): JobStore['exchange'] {
  if (store.features?.concurrentExchanges) return (request) => store.exchange(request);
  let last: Promise<unknown> = Promise.resolve();
  return (request) => {
    const answer = last.then(() => store.exchange(request));
    last = answer.catch(() => undefined);
    return answer;
  };
}

/** The failures in a row of one sender of exchanges, and when it may try again. They stand in the node's health until they are over. */
export class FailureStreak {
  #count = 0;
  #untilMs = 0;

  /** @param who - tells it from the other senders. */
  constructor(
    private readonly faults: FaultLog,
    private readonly who: string,
  ) {}

  get count(): number {
    return this.#count;
  }

  waitMs(nowMs: number): number {
    return Math.max(0, this.#untilMs - nowMs);
  }

  /** @param atOnce - the sender knows what to do about it. */
  failed(where: 'exchange' | 'reconcile', error: unknown, nowMs: number, atOnce = false): void {
    this.#count += 1;
    const delayMs = atOnce || this.#passesAtOnce(faultKindOf(error)) ? 0 : faultDelayMs(this.#count);
    this.#untilMs = nowMs + delayMs;
    this.faults.failed(where, error, delayMs, this.who);
  }

  endWait(): void {
    this.#untilMs = 0;
  }

  worked(where: 'exchange' | 'reconcile'): void {
    if (where === 'exchange') this.#count = 0;
    this.faults.worked(where, this.who);
  }

  /** The sender is no more. */
  forget(): void {
    this.faults.forget(this.who);
  }

  /** A cut connection is opened again by the next statement, and a missing partition is made before it. */
  #passesAtOnce(kind: StoreFaultKind): boolean {
    if (kind === 'rolled_back') return this.#count <= ROLLBACKS_AT_ONCE;
    return this.#count === 1 && (kind === 'unknown' || kind === 'missing_partition');
  }
}
