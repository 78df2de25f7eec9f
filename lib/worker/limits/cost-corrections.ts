/**
 * Sends the corrections of costs from all executions of a node to the store, one request at a time. `NodeLimits` owns this class.
 *
 * A correction is not idempotent, so a request that has failed must err on the side of the limit. A higher cost is sent again until
 * the store confirms it, and a lower cost is given up.
 */
import { rankOf } from '../../jobs/definition/priority.js';
import { type CostCorrection, LIMITS_LANE, type LimitStore } from '../../store/limits/limit-store.js';
import { Alarm, inOwnContext } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';
import type { NodeBasics } from '../basics/node-basics.js';

export interface CostCorrectionsParts extends Pick<NodeBasics, 'clock' | 'logger' | 'messages'> {
  readonly store: Pick<LimitStore, 'correctCosts'>;
}

interface Entry {
  readonly correction: CostCorrection;
  readonly resolve: (slotMs: number | undefined) => void;
}

export class CostCorrections {
  #waiting: Entry[] = [];
  #isSending = false;
  #isStopped = false;
  #failures = 0;
  readonly #alarm: Alarm;

  constructor(private readonly parts: CostCorrectionsParts) {
    this.#alarm = new Alarm(parts.clock, { background: true });
  }

  /** Resolves to the slot of the changed entry, or to undefined if the first attempt has failed. Never rejects. */
  add(correction: CostCorrection): Promise<number | undefined> {
    const { promise, resolve } = Promise.withResolvers<number | undefined>();
    this.#waiting.push({ correction, resolve });
    this.#start();
    return promise;
  }

  stop(): void {
    this.#isStopped = true;
    this.#alarm.clear();
  }

  readonly #start = (): void => {
    if (this.#isSending) return;
    this.#isSending = true;
    // The request waits for the other corrections of this tick, such as those of a chunk.
    void inOwnContext(() => Promise.resolve().then(() => this.#send()));
  };

  async #send(): Promise<void> {
    const { store, logger, messages } = this.parts;
    while (this.#waiting.length > 0) {
      const sent = this.#waiting.splice(0);
      try {
        const { slotsMs, mayStartJobs } = await store.correctCosts(sent.map(({ correction }) => correction));
        this.#failures = 0;
        for (const [index, { resolve }] of sent.entries()) resolve(slotsMs[index]);
        if (mayStartJobs) messages.newWork(LIMITS_LANE, rankOf('normal'));
      } catch (error) {
        const unsaved = [...sent, ...this.#waiting];
        logger.warn('COSTS_NOT_SAVED', { count: unsaved.length, error });
        for (const { resolve } of unsaved) resolve(undefined);
        this.#waiting = unsaved.filter(({ correction }) => correction.amount > 0 && !this.#isStopped);
        this.#failures += 1;
        if (this.#waiting.length > 0) this.#alarm.set(faultDelayMs(this.#failures), this.#start);
        break;
      }
    }
    this.#isSending = false;
  }
}
