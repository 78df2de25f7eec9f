import { type Clock } from './clock.js';
import { inOwnContext } from './own-context.js';

/** One timer that can be set again. It rings in nobody's async context, whoever set it. */
export class Alarm {
  #cancel: (() => void) | undefined;
  #atMs = Infinity;

  /** @param options - `background`: it does not keep the process alive. */
  constructor(
    private readonly clock: Clock,
    private readonly options: { readonly background?: boolean } = {},
  ) {}

  get isSet(): boolean {
    return this.#cancel !== undefined;
  }

  /** The earlier setting is forgotten. With `Infinity` it never rings. */
  set(ms: number, ring: () => void, { background } = this.options): void {
    this.clear();
    if (ms === Infinity) return;
    this.#atMs = this.clock.monotonicMs() + ms;
    const rings = (): void => {
      this.#cancel = undefined;
      this.#atMs = Infinity;
      inOwnContext(ring);
    };
    this.#cancel = this.clock.timer(ms, rings, background);
  }

  /** As {@link Alarm.set}, unless it rings by then anyway. */
  setIfSooner(ms: number, ring: () => void): void {
    if (this.clock.monotonicMs() + ms < this.#atMs) this.set(ms, ring);
  }

  clear(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    this.#atMs = Infinity;
  }
}
