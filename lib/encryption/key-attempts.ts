/**
 * Paces the attempts to get a data key, and remembers why an attempt failed. `KeyRing` calls this. However many jobs need
 * a key, at most one attempt for that key is in progress, and a failed attempt is repeated only after a growing delay.
 */
import { ratchetError } from '../errors/catalogue.js';
import { isKeyUnavailable } from '../errors/encryption-error.js';
import { errorMessage } from '../errors/describe-error.js';
import { type Clock, inOwnContext } from '../support/timing/clock.js';
import { retryDelayMs } from '../support/timing/retry.js';

const RETRIES = { firstMs: 500, maxMs: 10_000, jitter: 0 };
/** A key that nothing has needed for this long is no longer retried or reported. */
const FORGET_FAULT_MS = 5 * 60_000;

export interface KeyAttemptListener {
  /** @param isNew - False if the previous attempt for this key failed too. */
  failed(error: Error, isNew: boolean): void;
  recovered(): void;
}

interface KeyFault {
  readonly error: Error;
  readonly failures: number;
  readonly retryAtMs: number;
  neededAtMs: number;
}

export class KeyAttempts {
  readonly #faults = new Map<string, KeyFault>();
  readonly #running = new Map<string, Promise<void>>();

  constructor(
    private readonly clock: Clock,
    private readonly listener: KeyAttemptListener,
  ) {}

  /** The different error messages of the keys whose last attempt failed. */
  get problems(): string[] {
    return [...new Set([...this.#faults.values()].map(({ error }) => error.message))];
  }

  faultOf(id: string): Error | undefined {
    return this.#faults.get(id)?.error;
  }

  forget(id: string): void {
    this.#faults.delete(id);
  }

  /** Runs the work for a key that a caller needs, unless that work is already running or has just failed. Never rejects. */
  request(id: string, work: () => Promise<void>): Promise<void> {
    const nowMs = this.clock.monotonicMs();
    const fault = this.#faults.get(id);
    if (fault) fault.neededAtMs = nowMs;
    return fault && nowMs < fault.retryAtMs ? Promise.resolve() : this.run(id, work);
  }

  /** Returns the ids of the keys whose next attempt is due, and forgets the keys that nothing needs any more. */
  takeDue(): string[] {
    const nowMs = this.clock.monotonicMs();
    for (const [id, { neededAtMs }] of this.#faults)
      if (nowMs - neededAtMs > FORGET_FAULT_MS) this.forget(id);
    return [...this.#faults].flatMap(([id, { retryAtMs }]) => (nowMs >= retryAtMs ? id : []));
  }

  /** Runs the work unless it is already running. Never rejects. */
  run(id: string, work: () => Promise<void>): Promise<void> {
    let attempt = this.#running.get(id);
    if (!attempt) {
      attempt = inOwnContext(work)
        .then(
          () => this.#noteSuccess(id),
          (error: unknown) => this.#noteFault(id, error),
        )
        .finally(() => this.#running.delete(id));
      this.#running.set(id, attempt);
    }
    return attempt;
  }

  #noteSuccess(id: string): void {
    if (this.#faults.delete(id)) this.listener.recovered();
  }

  #noteFault(id: string, thrown: unknown): void {
    const error = isKeyUnavailable(thrown)
      ? (thrown as Error)
      : ratchetError(
          'ENCRYPTION_KEY_UNAVAILABLE',
          `The data key ${id} could not be read: ${errorMessage(thrown)}`,
        );
    const nowMs = this.clock.monotonicMs();
    const last = this.#faults.get(id);
    const failures = (last?.failures ?? 0) + 1;
    const retryAtMs = nowMs + retryDelayMs(RETRIES, failures);
    this.#faults.set(id, { error, failures, retryAtMs, neededAtMs: last?.neededAtMs ?? nowMs });
    this.listener.failed(error, !last);
  }
}
