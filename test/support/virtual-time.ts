/**
 * Runs the real engine and the memory store on virtual time. Whenever no promise and no immediate is pending, the time jumps to the
 * earliest timer. So minutes of waiting cost nothing, the machine's load changes no result, and a seed repeats a run exactly.
 *
 * No global is patched. `install` replaces the two sources in `lib/support`, and a test waits with `sleep(realTime, ms)`.
 * The time does not wait for sockets, child processes or threads, so a test that uses those must stay on real time.
 */
import { AsyncResource } from 'node:async_hooks';
import { setImmediate } from 'node:timers';
import { V7Generator } from 'uuidv7';
import { replaceRandomSource } from '../../lib/support/randomness.js';
import { Clock, replaceTimeSource } from '../../lib/support/timing/clock.js';
import { Random } from './random.js';

/** Each reading of the clock takes about a nanosecond, because the engine orders events by their monotonic times. */
const READING_MS = 2 ** -20;
/** A process that is always busy must still see its timers fire, so this many ticks of the event loop take a millisecond. */
const BUSY_TICKS_PER_MS = 200;

interface Timer {
  readonly atMs: number;
  /** Carries the async context of the code that set the timer, as Node's timers do. */
  readonly resource: AsyncResource;
  readonly callback: () => void;
}

export interface VirtualTimeOptions {
  /** Decides the engine's jitter and ids. The default is 1. */
  readonly seed?: number;
  /** The date at which the time starts, in milliseconds since 1970. The default is the start of 2030. */
  readonly startMs?: number;
}

export class VirtualTime extends Clock {
  readonly #seed: number;
  readonly #startMs: number;
  #elapsedMs = 0;
  /** The next timer is the last. Timers with the same time fire in the order in which they were set. */
  readonly #timers: Timer[] = [];
  #isInstalled = false;
  #isTickPending = false;
  #busyTicks = 0;

  constructor({ seed = 1, startMs = Date.UTC(2030, 0, 1) }: VirtualTimeOptions = {}) {
    super();
    this.#seed = seed;
    this.#startMs = startMs;
  }

  /** The virtual milliseconds since the start. Unlike `monotonicMs`, reading this value takes no time. */
  get elapsedMs(): number {
    return this.#elapsedMs;
  }

  /** Makes the whole library follow this time, and starts to fire timers. */
  install(): this {
    const random = new Random(this.#seed);
    const ids = new V7Generator({ nextUint32: () => Math.floor(random.next() * 2 ** 32) });
    replaceTimeSource(this);
    replaceRandomSource({
      random: () => random.next(),
      newId: () => ids.generateOrResetWithTs(this.now().getTime()).toString(),
    });
    this.#isInstalled = true;
    this.#scheduleTick();
    return this;
  }

  /** Restores the real time. The remaining timers never fire. */
  uninstall(): void {
    this.#isInstalled = false;
    this.#timers.length = 0;
    replaceTimeSource(undefined);
    replaceRandomSource(undefined);
  }

  override monotonicMs(): number {
    return (this.#elapsedMs += READING_MS);
  }

  override now(): Date {
    return new Date(this.#startMs + Math.floor(this.#elapsedMs));
  }

  override timer(ms: number, callback: () => void): () => void {
    // Node's timers also wait at least one millisecond.
    const atMs = this.#elapsedMs + (ms >= 1 ? ms : 1);
    const timer = { atMs, resource: new AsyncResource('VirtualTimer'), callback };
    let index = this.#timers.length;
    while (index > 0 && this.#timers[index - 1]!.atMs <= atMs) index--;
    this.#timers.splice(index, 0, timer);
    this.#scheduleTick();
    return () => {
      const at = this.#timers.lastIndexOf(timer);
      if (at >= 0) this.#timers.splice(at, 1);
    };
  }

  #scheduleTick(): void {
    if (this.#isTickPending || !this.#isInstalled || this.#timers.length === 0) return;
    this.#isTickPending = true;
    setImmediate(() => this.#tick());
  }

  /** Runs as an immediate, so all promises have settled. Fires at most one timer. */
  #tick(): void {
    this.#isTickPending = false;
    const next = this.#timers.at(-1);
    if (!next || next.atMs === Infinity) return;
    const pending = process.getActiveResourcesInfo();
    this.#scheduleTick();
    // A dynamic import reads files, and the time must not depend on how long that takes.
    if (pending.some((kind) => kind.startsWith('FSReq') || kind === 'CloseReq')) return;
    if (pending.includes('Immediate')) {
      if (++this.#busyTicks % BUSY_TICKS_PER_MS === 0) this.#elapsedMs += 1;
      if (this.#busyTicks < BUSY_TICKS_PER_MS || next.atMs > this.#elapsedMs) return;
    } else {
      this.#busyTicks = 0;
    }
    this.#timers.pop();
    this.#elapsedMs = Math.max(this.#elapsedMs, next.atMs);
    next.resource.runInAsyncScope(next.callback);
  }
}
