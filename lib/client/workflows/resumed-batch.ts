/**
 * Decides which payloads of a `ctx.all` an earlier execution has already enqueued. `Batches` passes in each payload of
 * the new list. That list may have lost, gained or reordered items, so payloads are compared, and not positions. Each
 * enqueued job stands for one equal payload. This file does no I/O.
 *
 * Payloads with a time or a random id are never equal. So while no payload has been equal, those that resemble an
 * enqueued one are held back. They are skipped if they repeat the enqueued ones position by position. Otherwise nobody
 * can tell which are missing, and the call fails.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { CapturedPayload } from '../../jobs/values/captured-payload.js';
import { partsOf, type PayloadPrint, printOf, type PrintParts } from './payload-prints.js';

const CHANGING_PAYLOADS =
  'differ from the enqueued ones in times or ids, and do not repeat them in the same order';
const DELETED_JOBS = 'have changed, and the enqueued jobs are no longer stored';

export class ResumedBatch {
  /** The number of enqueued jobs that no payload has matched yet, by the hash of their payload. */
  readonly #unmatched = new Map<string, number>();
  readonly #outlines = new Set<string>();
  /** Says in how many enqueued payloads each time or long id occurs. */
  readonly #valueCounts = new Map<string, number>();
  /** False if jobs were deleted whose payloads nobody has noted, as in a batch that release 0.4.0 has begun. */
  readonly #isComplete: boolean;
  #held: CapturedPayload[] = [];
  /** What each held payload has in common with the job at its position. Undefined once a payload has had another outline. */
  #common: Set<string> | undefined = new Set();
  #isDecided = false;
  #readCount = 0;

  constructor(
    private readonly call: string,
    private readonly sent: readonly (PayloadPrint | undefined)[],
  ) {
    this.#isComplete = !sent.includes(undefined);
    for (const print of sent) {
      if (print === undefined) continue;
      const { whole, outline, values } = partsOf(print);
      increment(this.#unmatched, whole);
      if (values.length > 0) this.#outlines.add(outline);
      for (const value of values) increment(this.#valueCounts, value);
    }
  }

  /**
   * Takes the next payload of the list, and returns the payloads to enqueue now.
   *
   * @throws `INVALID_STEP` if the missing payloads cannot be found.
   */
  take(payload: CapturedPayload): readonly CapturedPayload[] {
    const index = this.#readCount++;
    // The enqueue reports an invalid payload.
    if (payload.json === undefined || (this.#isComplete && this.#unmatched.size === 0)) return [payload];
    const parts = partsOf(printOf(payload.json));
    if (!this.#isComplete) return this.#isSentAt(index, parts) ? [] : [payload];
    if (this.#takeEqual(parts)) {
      this.#isDecided = true;
      return this.#held.splice(0);
    }
    if (this.#isDecided || (this.#held.length === 0 && !this.#resembles(parts))) return [payload];
    this.#hold(payload, parts);
    return [];
  }

  /** @throws `INVALID_STEP` if the list has ended, and some of its payloads may or may not have been enqueued. */
  finish(): void {
    if (this.#held.length > 0) throw this.#refusal(CHANGING_PAYLOADS);
    if (!this.#isComplete && this.#readCount < this.sent.length) throw this.#refusal(DELETED_JOBS);
  }

  #takeEqual({ whole }: PrintParts): boolean {
    const count = this.#unmatched.get(whole);
    if (count === undefined) return false;
    if (count > 1) this.#unmatched.set(whole, count - 1);
    else this.#unmatched.delete(whole);
    return true;
  }

  /** An outline that all payloads share, as in `{ id }` with a UUID, says nothing about one payload. */
  #resembles({ outline, values }: PrintParts): boolean {
    if (!this.#outlines.has(outline)) return false;
    const isTelling = this.sent.length === 1 || this.#tellsApart(this.#outlines);
    return isTelling || values.some((value) => this.#valueCounts.get(value) === 1);
  }

  #hold(payload: CapturedPayload, { outline, values }: PrintParts): void {
    const earlier = partsOf(this.sent[this.#held.length] ?? '');
    if (outline !== earlier.outline) this.#common = undefined;
    this.#common?.add(outline + values.filter((value, at) => value === earlier.values[at]).join());
    if (this.#held.push(payload) !== this.sent.length || !this.#common || !this.#tellsApart(this.#common))
      return;
    this.#held = [];
    this.#unmatched.clear();
  }

  /** True if there are too many different hashes for another list to have them by chance. */
  #tellsApart(hashes: ReadonlySet<string>): boolean {
    return hashes.size > Math.max(1, this.sent.length / 10);
  }

  /** Without all payloads, only positions can be compared. The jobs that are still stored must confirm them. */
  #isSentAt(index: number, { outline }: PrintParts): boolean {
    const print = this.sent[index];
    if (print !== undefined && partsOf(print).outline !== outline) throw this.#refusal(DELETED_JOBS);
    return index < this.sent.length;
  }

  #refusal(problem: string): Error {
    const allowed =
      `cannot be continued. An earlier execution has enqueued ${this.sent.length} of them, but the payloads now ${problem}. ` +
      'Read the list in a ctx.step, or keep the current time and random values out of the payloads.';
    return ratchetError('INVALID_STEP', this.call, 'payloads', 'a changed list', allowed);
  }
}

function increment(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
