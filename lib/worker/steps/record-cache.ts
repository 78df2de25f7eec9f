/**
 * Keeps the step records and results of suspended jobs in the memory of one node, so that the next replay loads only what
 * is new. `RecordLoader` calls this file. Nothing here is ever invalidated. Instead, every load sends the fingerprint of
 * the cached records, and the store says whether they are still the stored ones (see `RecordsFingerprint`).
 *
 * An execution takes its job's entry out of the cache, and puts it back when the job is suspended. The entry's bytes
 * count all the time. If the cache is full, the entries that have been unused for the longest time are dropped.
 */
import { ParsedResult, textBytesOf } from '../../jobs/values/parsed-result.js';
import { isAnsweredUpTo } from '../../store/rules/known-records.js';
import type { RecordsFingerprint, StepRecord } from '../../store/steps/step-store.js';

/** An upper estimate of the heap that one entry or one record needs, besides its strings. */
const RECORD_BYTES = 400;

export class RecordCache {
  /** The entries that no execution is using, the oldest first. */
  readonly #idle = new Map<string, CachedJob>();
  #idleBytes = 0;
  #usedBytes = 0;

  constructor(private readonly maxBytes: number) {}

  get bytes(): number {
    return this.#usedBytes;
  }

  /** Returns the job's entry, which may be empty. The caller must pass the entry to `putBack`, or else clear it. */
  take(jobId: string): CachedJob {
    return this.#remove(jobId) ?? new CachedJob(this);
  }

  putBack(jobId: string, entry: CachedJob): void {
    if (!entry.fingerprint) return;
    this.#remove(jobId)?.clear();
    this.#idle.set(jobId, entry);
    this.#idleBytes += entry.bytes;
  }

  /** Makes room for an entry that is in use. Returns false, and drops nothing, if the bytes cannot fit. */
  reserve(bytes: number): boolean {
    if (this.#usedBytes - this.#idleBytes + bytes > this.maxBytes) return false;
    this.#usedBytes += bytes;
    for (const jobId of this.#idle.keys()) {
      if (this.#usedBytes <= this.maxBytes) break;
      this.#remove(jobId)?.clear();
    }
    return true;
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes;
  }

  #remove(jobId: string): CachedJob | undefined {
    const entry = this.#idle.get(jobId);
    this.#idle.delete(jobId);
    this.#idleBytes -= entry?.bytes ?? 0;
    return entry;
  }
}

/** Holds all records of one job that `fingerprint` identifies, and as many of their large results as fit. */
export class CachedJob {
  fingerprint: RecordsFingerprint | undefined;
  bytes = 0;
  readonly #records = new Map<string, StepRecord>();
  readonly #results = new Map<string, ParsedResult>();
  /** True once a result has not fitted in this execution. Later results are then not parsed in vain. */
  #isFull = false;

  constructor(private readonly cache: RecordCache) {}

  get records(): Iterable<StepRecord> {
    return this.#records.values();
  }

  get resultCount(): number {
    return this.#results.size;
  }

  /** Adds the records that a load has returned besides the cached ones. If those do not fit, the entry stays as it is. */
  extend(loaded: readonly StepRecord[], fingerprint: RecordsFingerprint): void {
    this.#isFull = false;
    const added = loaded.filter((record) => isAnsweredUpTo(record, fingerprint.lastAnswerNo));
    const bytes = added.reduce((sum, record) => sum + bytesOf(record), this.fingerprint ? 0 : RECORD_BYTES);
    if (!this.#reserve(bytes)) return;
    for (const record of added) this.#records.set(record.name, record);
    this.fingerprint = fingerprint;
  }

  resultOf(record: StepRecord): ParsedResult | undefined {
    return this.#has(record) ? this.#results.get(record.name) : undefined;
  }

  /** Keeps a large result that was fetched after its record, if the record is cached and the result fits. */
  addResult(record: StepRecord, text: string): void {
    if (!this.#has(record) || this.#results.has(record.name) || this.#isFull) return;
    const result = new ParsedResult(text);
    if (this.#reserve(result.bytes)) this.#results.set(record.name, result);
    else this.#isFull = true;
  }

  clear(): void {
    this.cache.release(this.bytes);
    this.bytes = 0;
    this.fingerprint = undefined;
    this.#records.clear();
    this.#results.clear();
  }

  /** After a redrive, the execution may have written a new record under a cached name. That record has a new number. */
  #has({ name, answerNo }: StepRecord): boolean {
    return answerNo !== undefined && this.#records.get(name)?.answerNo === answerNo;
  }

  #reserve(bytes: number): boolean {
    const fits = this.cache.reserve(bytes);
    if (fits) this.bytes += bytes;
    return fits;
  }
}

function bytesOf({ name, value, error }: StepRecord): number {
  return RECORD_BYTES + textBytesOf(name) + textBytesOf(value) + textBytesOf(error);
}
