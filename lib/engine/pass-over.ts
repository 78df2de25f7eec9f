import { isDeepStrictEqual } from 'node:util';
import { type PriorityRank } from '../jobs/priority.js';
import { type ForeignStream } from '../store/job-store.js';
import { type Places } from './floors.js';

/** The longest that claims start behind jobs of other nodes without a look from the heads of the streams. */
export const PASS_OVER_MS = 30_000;
/** A look follows every claim within this time. */
const LOOK_EVERY_MS = 1_000;
/** Sooner where claims come back short while theirs stand in the way. */
const LOOK_AGAIN_MS = 100;
/** A look is worth so many times its own duration: until then the next ones go on from where it ended. */
const LOOK_AGAIN_FACTOR = 20;

/**
 * A lane full of jobs that this node has no handler for would cost each claim a long walk, and would hide our own jobs
 * behind it. After claims somebody looks what stands at the heads of the streams; claims then start behind it. Pure.
 */
export class PassOver {
  #places: Places = {};
  #hidden = 0;
  #untilMs = Number.NEGATIVE_INFINITY;
  #lookedMs = Number.NEGATIVE_INFINITY;
  #gapAfterShortMs = LOOK_EVERY_MS;
  #fromHeadsAtMs = Number.NEGATIVE_INFINITY;
  /** The look that is under way. */
  #look: 'from_heads' | 'onward' = 'from_heads';

  /** Where claims start instead, while it holds. */
  places(nowMs: number): Places {
    if (nowMs >= this.#untilMs) this.#forget();
    return this.#places;
  }

  /** Rows that a claim must read, beyond what it wants, to come to ours. */
  get hidden(): number {
    return this.#hidden;
  }

  /** When to look after a claim. Also after a full one: another stream may have filled it. */
  lookAtMs(short: boolean): number {
    return this.#lookedMs + (short ? this.#gapAfterShortMs : LOOK_EVERY_MS);
  }

  /** Returns where the look starts. */
  beginLook(nowMs: number): Places {
    this.#lookedMs = nowMs;
    this.#look = nowMs >= this.#fromHeadsAtMs ? 'from_heads' : 'onward';
    return this.#look === 'onward' ? { ...this.places(nowMs) } : {};
  }

  /** What the look found, and how long it took. True: a claim may find more now. */
  looked(streams: readonly ForeignStream[], nowMs: number, tookMs: number): boolean {
    const before = { ...this.#places };
    const worthMs = LOOK_AGAIN_FACTOR * tookMs;
    if (this.#look === 'from_heads') {
      this.#forget();
      this.#untilMs = nowMs + PASS_OVER_MS;
      // Stays in the past when all was cleared during this look.
      this.#fromHeadsAtMs = this.#lookedMs + Math.min(worthMs, PASS_OVER_MS);
    }
    for (const stream of streams) {
      this.#places[stream.priority] = stream.resumeAt;
      this.#hidden = Math.max(this.#hidden, stream.hidden);
    }
    this.#gapAfterShortMs =
      streams.length === 0 ? LOOK_EVERY_MS : Math.min(LOOK_EVERY_MS, Math.max(LOOK_AGAIN_MS, worthMs));
    return streams.some(({ own }) => own) || !isDeepStrictEqual(this.#places, before);
  }

  /** Claims took the place further. */
  claimed(last: Places): void {
    for (const [key, place] of Object.entries(last)) {
      const priority = Number(key) as PriorityRank;
      if (this.#places[priority] !== undefined) this.#places[priority] = place;
    }
  }

  /** Something of ours may stand among the passed-over ones. */
  clear(): void {
    this.#forget();
    this.#lookedMs = Number.NEGATIVE_INFINITY;
    this.#fromHeadsAtMs = Number.NEGATIVE_INFINITY;
  }

  #forget(): void {
    this.#places = {};
    this.#hidden = 0;
  }
}
