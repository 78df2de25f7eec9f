/**
 * Loads the saved step results of one job, so that its handler can be replayed. `JobSteps` creates the loader. Large
 * results are fetched in pieces, shortly before the handler needs them, and are dropped once the handler has received
 * them. So a job with large results neither fills the heap nor delays the other jobs of its node. What
 * the node has cached from the job's earlier executions is not loaded again (see record-cache.ts).
 */
import { getHeapStatistics } from 'node:v8';
import { ratchetError } from '../../errors/catalogue.js';
import { isDecryptionFailure, isKeyUnavailable } from '../../errors/encryption-error.js';
import type { ClaimedJob, ClaimRef } from '../../store/queue/exchange.js';
import type { RecordPage, RecordsFingerprint, StepRecord, StepStore } from '../../store/steps/step-store.js';
import { isOutage } from '../../store/faults/store-fault.js';
import { nodeFlags } from '../../support/node-flags.js';
import { inOwnContext, realTime, Waiters, within } from '../../support/timing/clock.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';
import { KeyedMutex } from '../../support/timing/keyed-mutex.js';
import { type Journal, LOST } from './journal.js';
import type { CachedJob, RecordCache } from './record-cache.js';
import { isOfOlderRelease } from './records.js';
import { endOfUnreadable, Halt, type Replay } from './replay.js';
import type { AnswerRecord } from './step-value.js';

const PIECE_BYTES = 2_000_000;
/** The part of the heap limit that V8 reserves for the young generation. Long-lived results cannot use this space. */
const YOUNG_HEAP_BYTES = 64_000_000;
/**
 * A job fails while loading its saved step results if the heap is fuller than this fraction. This applies only once the
 * job has loaded at least a tenth of the heap's size.
 */
const MAX_HEAP_USE = 0.8;
/** While a job waits for enough memory to load its step results, it checks at this interval whether it was aborted. */
const CHECK_ABORT_MS = 250;
const MAX_DEFAULT_CACHE_BYTES = 128_000_000;

/** Returns the default of `limits.stepCacheBytes`. */
export const defaultCacheBytes = (): number => Math.min(usableHeapBytes() / 16, MAX_DEFAULT_CACHE_BYTES);

export const megabytes = (bytes: number): string => `${Math.round(bytes / 1e6)} MB`;

/**
 * Limits the memory that one node uses for replaying jobs with large step results. Each job counts with the total size
 * of its large results, because its handler may keep all of them in memory.
 */
export class LargeReplays {
  readonly #maxBytes = usableHeapBytes() / 8;
  readonly #freed = new Waiters();
  readonly #reads = new KeyedMutex();
  #usedBytes = 0;

  /**
   * Waits until `bytes` fit into the node's memory budget for step results, and reserves them. Returns a function that
   * releases them. One job reserves at most half of the budget, so that it does not block all other jobs.
   */
  async takeShare(bytes: number, isOver: () => boolean): Promise<() => void> {
    const share = Math.min(bytes, Math.floor(this.#maxBytes / 2));
    while (this.#usedBytes + share > this.#maxBytes) {
      await within(realTime, CHECK_ABORT_MS, this.#freed.wait());
      if (isOver()) throw new Halt();
    }
    this.#usedBytes += share;
    return () => {
      this.#usedBytes -= share;
      this.#freed.notify();
    };
  }

  /**
   * Runs the queries for large step results one at a time. The same connection also rescues the jobs of dead nodes, and
   * that work must not be delayed.
   */
  runExclusive<T>(read: () => Promise<T>): Promise<T> {
    return this.#reads.run(this, () => inOwnContext(read));
  }
}

export interface RecordLoaderParts {
  readonly job: ClaimedJob;
  readonly node: {
    readonly journal: Pick<Journal, 'load'>;
    readonly store: Pick<StepStore, 'loadPage' | 'loadResults'>;
    readonly largeReplays: LargeReplays;
    readonly recordCache: RecordCache;
    /** Gets the numbers of the large results that a replay finds in the cache, and that it has to fetch. */
    readonly onLoaded: (cached: number, unfetched: number) => void;
  };
}

export class RecordLoader {
  /**
   * The sizes of the results that are not fetched yet, by step name, in the order in which the handler will need them.
   */
  readonly #unfetched = new Map<string, number>();
  readonly #fetched = new Map<string, string | undefined>();
  /** The job's entry of the node's cache, from `load` until `close`. */
  #cached: CachedJob | undefined;
  #totalBytes = 0;
  #fetchedBytes = 0;
  #returnShare: (() => void) | undefined;

  constructor(
    private readonly parts: RecordLoaderParts,
    private readonly replay: Replay,
  ) {}

  /**
   * True if the job's step results are too large to load at once. `load` has then left out some results, which are
   * fetched later.
   */
  get isPiecewise(): boolean {
    return this.#totalBytes > PIECE_BYTES;
  }

  /**
   * Loads the saved state of all steps and waits of the job.
   *
   * @throws Halt if the claim is lost or the execution has ended.
   */
  async load(): Promise<readonly StepRecord[]> {
    const { node, job } = this.parts;
    const cached = (this.#cached = node.recordCache.take(job.id));
    if (!cached.fingerprint) {
      const small = await node.journal.load(this.#claim, this.replay.isOver);
      if (small === LOST) return this.replay.lose();
      if (small !== 'large') return small;
    }
    const records = await this.#loadWith(cached);
    const needsFetch = (record: StepRecord): boolean =>
      record.unloadedBytes !== undefined && !cached.resultOf(record);
    for (const { unloadedBytes = 0 } of records) this.#totalBytes += unloadedBytes;
    let unfetchedBytes = 0;
    for (const { name, unloadedBytes = 0 } of records.filter(needsFetch).sort(inAnswerOrder)) {
      this.#unfetched.set(name, unloadedBytes);
      unfetchedBytes += unloadedBytes;
    }
    node.onLoaded(cached.resultCount, this.#unfetched.size);
    if (unfetchedBytes === 0) return records;
    if (this.isPiecewise) {
      this.replay.heldUp.set(true);
      this.#returnShare = await node.largeReplays.takeShare(unfetchedBytes, this.replay.isOver);
      this.replay.heldUp.set(false);
      return records;
    }
    const whole: StepRecord[] = [];
    for (const record of records) whole.push(needsFetch(record) ? await this.withResult(record) : record);
    return whole;
  }

  /** Returns the record with its result from the node's cache, or else unchanged. */
  withCached(record: StepRecord): AnswerRecord {
    const parsed = this.#cached?.resultOf(record);
    return parsed ? { ...record, unloadedBytes: undefined, parsed } : record;
  }

  /**
   * Returns the record with its `value`, and fetches the value first if it was not loaded.
   *
   * @throws Halt if the claim is lost, the execution has ended, or the heap is nearly full.
   */
  async withResult(record: StepRecord): Promise<StepRecord> {
    const { name, unloadedBytes } = record;
    if (unloadedBytes === undefined) return record;
    if (!this.#fetched.has(name)) await this.#fetchPiece(name, unloadedBytes);
    const value = this.#fetched.get(name);
    this.#fetched.delete(name);
    if (this.#unfetched.size + this.#fetched.size === 0) this.#stopPrefetching();
    if (value !== undefined) this.#cached?.addResult(record, value);
    return { ...record, value, unloadedBytes: undefined };
  }

  /**
   * Drops the prefetched results and releases the memory budget. After this call, `withResult` fetches only the
   * requested result.
   *
   * @param willResume - True if the job is expected to run again, so that its records stay cached.
   */
  close(willResume: boolean): void {
    const { node, job } = this.parts;
    this.#stopPrefetching();
    if (this.#cached && willResume) node.recordCache.putBack(job.id, this.#cached);
    else this.#cached?.clear();
    this.#cached = undefined;
  }

  #stopPrefetching(): void {
    this.#unfetched.clear();
    this.#fetched.clear();
    this.#returnShare?.();
    this.#returnShare = undefined;
  }

  /** The job itself holds the decrypted payload, which no store may see. */
  get #claim(): ClaimRef {
    const { id, claimSeq } = this.parts.job;
    return { id, claimSeq };
  }

  /** Returns all records of the job, and brings its cache entry up to date. */
  async #loadWith(cached: CachedJob): Promise<StepRecord[]> {
    const { records, fingerprint, omitsKnown } = await this.#loadPages(cached.fingerprint);
    // The execution has ended meanwhile, and another execution may own the entry by now.
    if (this.#cached !== cached) throw new Halt();
    if (!omitsKnown) cached.clear();
    const all = [...cached.records, ...records];
    // The replay of an older release's records depends on the microtask in which each result arrives.
    if (records.some(isOfOlderRelease)) cached.clear();
    else if (fingerprint) cached.extend(records, fingerprint);
    return all;
  }

  async #loadPages(known: RecordsFingerprint | undefined): Promise<RecordPage> {
    const { store } = this.parts.node;
    const first = await this.#read(() => store.loadPage(this.#claim, undefined, known));
    const stillKnown = first.omitsKnown ? known : undefined;
    const records = [...first.records];
    for (let after = first.next; after !== undefined;) {
      const page = await this.#read(() => store.loadPage(this.#claim, after, stillKnown));
      if (stillKnown && !page.omitsKnown) return await this.#loadPages(undefined);
      records.push(...page.records);
      after = page.next;
    }
    return { ...first, records, next: undefined };
  }

  async #fetchPiece(first: string, firstBytes: number): Promise<void> {
    const { node } = this.parts;
    this.#requireFreeHeap();
    const names = [first];
    let bytes = firstBytes;
    this.#unfetched.delete(first);
    for (const [name, size] of this.#unfetched) {
      if (bytes + size > PIECE_BYTES) break;
      names.push(name);
      bytes += size;
      this.#unfetched.delete(name);
    }
    const results = await this.#read(() => node.store.loadResults(this.#claim, names));
    for (const name of names) this.#fetched.set(name, results.get(name));
    this.#fetchedBytes += bytes;
  }

  /**
   * Fails the job if its replay is about to fill the heap. A handler that keeps all results in memory would otherwise
   * crash the process, together with all other jobs of the node.
   */
  #requireFreeHeap(): void {
    const used = getHeapStatistics().used_heap_size;
    const usable = usableHeapBytes();
    if (this.#fetchedBytes < usable / 10 || used < usable * MAX_HEAP_USE || this.#unfetched.size === 0)
      return;
    const error = ratchetError(
      'STEPS_TOO_LARGE',
      'This node does not have enough memory to replay the job. ' +
        `The job's steps have recorded ${megabytes(this.#totalBytes)}, ` +
        `and the heap of ${megabytes(usable)} was nearly full after loading ${megabytes(this.#fetchedBytes)}. ` +
        'No steps were undone. Redrive the job on a node with a larger --max-old-space-size.',
    );
    this.replay.end({ left: 'failed', text: `${error.name}: ${error.message}` }, error);
    throw new Halt();
  }

  /** Runs a read, and retries it during a database outage until the execution ends. */
  async #read<T>(read: () => Promise<T | undefined>): Promise<T> {
    const { replay } = this;
    const unlessOver = (): Promise<T | undefined> => (replay.isOver() ? Promise.reject(new Halt()) : read());
    const answer = await retry(() => this.parts.node.largeReplays.runExclusive(unlessOver), {
      clock: realTime,
      delayMs: (error, failures) => (isOutage(error) ? faultDelayMs(failures) : undefined),
    }).catch((thrown: unknown) => {
      const error = thrown as Error;
      if (!isKeyUnavailable(error) && !isDecryptionFailure(error)) throw error;
      replay.end(endOfUnreadable(error), error);
      throw new Halt();
    });
    return answer ?? replay.lose();
  }
}

/**
 * Returns the room for long-lived values. V8 reports only the limit of both generations together. `--max-old-space-size`
 * does not shrink the young generation, which can then be the larger part of that limit.
 */
function usableHeapBytes(): number {
  const limit = getHeapStatistics().heap_size_limit;
  const oldMib = Number(nodeFlags().findLast(({ flag }) => flag === '--max-old-space-size')?.value);
  return Math.min(Math.max(limit - YOUNG_HEAP_BYTES, limit / 2), oldMib > 0 ? oldMib * 2 ** 20 : Infinity);
}

function inAnswerOrder(a: StepRecord, b: StepRecord): number {
  return (a.answerNo ?? 0) - (b.answerNo ?? 0) || a.no - b.no;
}
