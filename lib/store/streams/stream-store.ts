/**
 * Declares the part of a store that keeps the values of `ctx.emit`. `worker/streams/` writes them, and `client/streams/`
 * reads them. A job's stream is a list of numbered entries that only grows. An entry never changes, and lasts as long as its job.
 */
import type { ClaimRef } from '../queue/claim-ref.js';
import type { Unserved } from '../steps/step-store.js';
import type { StreamEntry } from './stream-entry.js';

export interface StreamAppend extends ClaimRef {
  readonly entry: StreamEntry;
  /** If true, the job's extras get `hasStream`, at the latest together with the entry, and even if its number is taken. */
  readonly marksJob: boolean;
}

/** Describes a stream without its values. Reading it must not get slower with the number of entries that have no `changes`. */
export interface StreamOutline {
  /** The `changes` of all entries, oldest first. */
  readonly changes: readonly string[];
  /** The number of the last entry, or 0 if the job has no stream. */
  readonly lastNo: number;
}

/** Asks for the entries of a job with the numbers from `from` to `from + count - 1`. */
export interface StreamRange {
  readonly jobId: string;
  readonly from: number;
  readonly count: number;
}

export interface ReadEntry extends StreamEntry {
  readonly jobId: string;
  /** Set if `values` cannot be decrypted. */
  readonly unreadable?: Error;
}

export interface StreamPage {
  /** The entries in any order. An entry that lies in several ranges may be listed several times. */
  readonly entries: readonly ReadEntry[];
  /** True if entries may have been left out because of `maxBytes`. */
  readonly isCut: boolean;
}

/** Stores what jobs emit. A store deletes a stream after its job, and from the first entry to the last. */
export interface StreamStore {
  /**
   * Adds one entry to the stream of each job, if the claim is still held. Each job appears at most once, and the call may
   * be repeated. A job also counts as `lost` if another writer has used the entry's number.
   */
  append(appends: readonly StreamAppend[]): Promise<Unserved>;
  /** Returns the outline of each job's stream, in the order of the ids. A worker must not wait for the app's connections. */
  outlines(jobIds: readonly string[], caller: 'worker' | 'app'): Promise<readonly StreamOutline[]>;
  /** Reads the entries that exist in these ranges. The reply ends with the entry that brings its values above `maxBytes`. */
  read(ranges: readonly StreamRange[], maxBytes: number): Promise<StreamPage>;
  /** Deletes the streams of those of the jobs that no longer exist, because they have succeeded with `history: 'drop'`. */
  deleteDropped(jobIds: readonly string[]): Promise<void>;
}
