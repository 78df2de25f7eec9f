import { setMaxListeners } from 'node:events';
import type { FaultLog } from '../store/fault-log.js';
import { isOutage } from '../store/store-fault.js';
import { type Clock, sleep, Waiters } from '../support/timing/clock.js';
import { faultDelayMs, retry } from '../support/timing/retry.js';

/** Thrown in place of a further try. */
export class NodeStopping extends Error {
  override readonly name = 'NodeStopping';
}

/**
 * Repeats the steps that a node cannot do without, until the database lets them through. While the boot of the application still waits
 * for them, a fault that no waiting mends is thrown. In the background nobody would hear it, so everything is waited out: a password,
 * a grant or a database that went can come back, and a node that gave up would be dead for ever.
 */
export class StoreRetries {
  readonly #stop = new AbortController();
  readonly #boot = new Waiters();
  #inBackground = false;

  constructor(
    private readonly clock: Clock,
    private readonly faults: FaultLog,
  ) {
    // One for each bucket that waits.
    setMaxListeners(Infinity, this.#stop.signal);
  }

  /** The first wait has begun, or the steps of the boot are done. */
  whenInBackground(): Promise<void> {
    return this.#boot.wait(this.#inBackground);
  }

  /** From now on nothing but {@link NodeStopping} is thrown. */
  moveToBackground(): void {
    this.#inBackground = true;
    this.#boot.tell();
  }

  /** Every wait ends now. */
  stop(): void {
    this.#stop.abort(new NodeStopping());
  }

  throwIfStopped(): void {
    this.#stop.signal.throwIfAborted();
  }

  /** `who`: which of several that take the same step. */
  readonly until = async <T>(what: string, step: () => Promise<T>, who = ''): Promise<T> => {
    const delayMs = (error: unknown, failures: number): number | undefined => {
      this.throwIfStopped();
      if (!this.#inBackground && !isOutage(error)) return undefined;
      const ms = faultDelayMs(failures);
      this.faults.failed(what, error, ms, who);
      this.moveToBackground();
      return ms;
    };
    const value = await retry(step, { clock: this.clock, delayMs, signal: this.#stop.signal });
    this.faults.worked(what, who);
    return value;
  };

  /** The wait after the n-th failure in a row, for whoever repeats more than one step. */
  async pause(failures: number): Promise<void> {
    await sleep(this.clock, faultDelayMs(failures), this.#stop.signal);
    this.throwIfStopped();
  }

  /** For work that nobody could answer for: its failure is logged, unless the node stops. */
  async logged(what: string, work: Promise<unknown>): Promise<void> {
    await work.catch((error: unknown) => {
      if (!(error instanceof NodeStopping)) this.faults.failed(what, error);
    });
  }
}
