/**
 * Retries the database calls that a node cannot work without, such as registering itself or opening a bucket.
 * `WorkerNode`, `Registration` and `NodeBuckets` use it. Once the app has started, it must never give up until the node
 * stops.
 */
import { setMaxListeners } from 'node:events';
import type { FaultLog } from '../../store/faults/fault-log.js';
import { isOutage } from '../../store/faults/store-fault.js';
import { type Clock, sleep, Waiters } from '../../support/timing/clock.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';

/** Thrown instead of another retry when the node is stopping. */
export class NodeStopping extends Error {
  override readonly name = 'NodeStopping';
}

/**
 * Retries the database calls that a node cannot work without. During the app's startup, an error that retrying cannot
 * fix, such as a wrong password, is thrown. Once the calls run in the background, every error is retried. Someone may
 * still fix the cause, and a node that had given up would never work again.
 */
export class StoreRetries {
  readonly #stop = new AbortController();
  readonly #boot = new Waiters();
  #inBackground = false;

  constructor(
    private readonly clock: Clock,
    private readonly faults: FaultLog,
  ) {
    // Each bucket that waits for a retry adds a listener, so there can be more than Node's default limit.
    setMaxListeners(Infinity, this.#stop.signal);
  }

  /**
   * Resolves when the app's startup need not wait any longer: a call has failed and is being retried, or all startup
   * calls have succeeded.
   */
  whenInBackground(): Promise<void> {
    return this.#boot.wait(this.#inBackground);
  }

  /** Switches to background mode, in which every error is retried and only `NodeStopping` is thrown. */
  moveToBackground(): void {
    this.#inBackground = true;
    this.#boot.notify();
  }

  /** Ends all waits for a retry. The waiting calls reject with `NodeStopping`. */
  stop(): void {
    this.#stop.abort(new NodeStopping());
  }

  throwIfStopped(): void {
    this.#stop.signal.throwIfAborted();
  }

  /**
   * Runs `step` until it succeeds. `what` names the step in logs and health. `who` identifies the caller if several
   * callers run the same step.
   */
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

  /** Waits for the backoff after `failures` failures in a row. It is for callers that repeat several steps together. */
  async pause(failures: number): Promise<void> {
    await sleep(this.clock, faultDelayMs(failures), this.#stop.signal);
    this.throwIfStopped();
  }

  /** Awaits background work whose error no caller could handle. The error is logged, unless the node is stopping. */
  async logFailure(what: string, work: Promise<unknown>): Promise<void> {
    await work.catch((error: unknown) => {
      if (!(error instanceof NodeStopping)) this.faults.failed(what, error);
    });
  }
}
