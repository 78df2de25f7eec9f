/**
 * Sorts claimed jobs into chunks, and decides when a chunk is due. `BucketChunks` and the test kit each keep one
 * `Gathering`. It holds a bounded number of jobs, and does no I/O.
 */
import { types } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { type ChunkSettings, chunkSizeFor } from '../../jobs/definition/chunks.js';
import type { ChunkHandler, RegisteredHandler } from '../../jobs/handler-registry.js';
import { extrasOf, type SavedOrigin } from '../../jobs/values/job-extras.js';
import { DEBOUNCE_SUFFIX } from '../../jobs/rules/job-rules.js';
import { keyText } from '../../jobs/definition/limits.js';
import { unscoped } from '../../jobs/rules/tenants.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { Alarm, type Clock, inTime, realTime } from '../../support/timing/clock.js';
import { copyOf } from '../execution/hooks.js';
import { timeToExpiryMs } from '../execution/stored-extras.js';

/**
 * If a handler has this many jobs in chunks, or twice its chunk size if that is more, its fullest chunks start early.
 * Otherwise many keys with few jobs each would pull the whole backlog into memory.
 */
const MAX_GATHERED_JOBS = 2_000;
/** The fullest chunks also start early if the JSON payloads of a handler's jobs have this total length. */
const MAX_GATHERED_BYTES = 64_000_000;
/** The share of a handler's jobs that starts early at those bounds. A larger share needs fewer claims to refill. */
const EARLY_SHARE = 0.25;
/** A released job may never return to this node, so the waits of at most this many such jobs are remembered. */
const MAX_REMEMBERED_WAITS = 20_000;
/** A job runs alone if decoding its payload takes longer than this, so that it does not hold up the other jobs. */
const MAX_DECODE_MS = 5_000;

export type HandlerWithChunk = RegisteredHandler & { readonly chunk: ChunkHandler };

export function hasChunk(handler: RegisteredHandler | undefined): handler is HandlerWithChunk {
  return handler?.chunk !== undefined;
}

/** Returns the handlers that have the option `chunk`, by job name. */
export function chunkHandlersOf(handlers: readonly RegisteredHandler[]): Map<string, HandlerWithChunk> {
  return new Map(handlers.filter(hasChunk).map((handler) => [handler.definition.name, handler]));
}

/** A job's decoded payload, and the key and tenant that all jobs of its chunk share. */
export interface Keyed {
  readonly payload: unknown;
  readonly key: unknown;
  readonly tenant?: string | undefined;
}

export interface GatheredJob {
  readonly job: ClaimedJob;
  readonly payload: unknown;
  readonly bytes: number;
  /** When the node claimed the job, on the monotonic clock. */
  readonly sinceMs: number;
}

export interface Chunk {
  readonly handler: HandlerWithChunk;
  readonly key: unknown;
  readonly tenant: string | undefined;
  /** The number of jobs that makes the chunk full. With `split`, retries gather apart in smaller chunks. */
  readonly size: number;
  /**
   * True if the chunk's only job has no valid payload or key. That job is run like a job without chunks, and its own
   * execution then reports the error.
   */
  readonly isAlone: boolean;
  readonly openedMs: number;
  jobs: GatheredJob[];
  /** True once there is no point in claiming more jobs for this chunk before it starts. */
  isComplete: boolean;
  /** True if a job of the chunk already counts against a rate limit, so the chunk must start very soon. */
  countsAgainstRate: boolean;
}

/** The chunks of one handler. `open` has those that still take jobs, by key and size. */
interface HandlerChunks {
  readonly open: Map<string, Chunk>;
  jobs: number;
  bytes: number;
}

/**
 * A chunk is *open* until it is full or taken. It is *due* once it is full, its `wait` is over, it cannot grow, or too
 * many jobs are gathered. A due chunk that is not full stays open while it waits for a slot.
 */
export class Gathering {
  readonly #byHandler = new Map<string, HandlerChunks>();
  /** The chunks that are not due yet, oldest first, each with the alarm for its `wait`. */
  readonly #waiting = new Map<Chunk, Alarm>();
  /** The due chunks, in the order in which they should start. */
  #due: Chunk[] = [];
  /** For each job that was taken out of a chunk, when the wait of that chunk would have ended. */
  readonly #earlierWaitEndsMs = new Map<string, number>();
  #size = 0;

  /**
   * @param maxRetries - The module's setting, for jobs that have no other.
   * @param onDue - Called when the `wait` of a chunk is over.
   */
  constructor(
    private readonly clock: Clock,
    private readonly maxRetries: number,
    private readonly onDue: () => void,
  ) {}

  /** The number of jobs in all chunks. */
  get size(): number {
    return this.#size;
  }

  get due(): readonly Chunk[] {
    return this.#due;
  }

  get waiting(): Iterable<Chunk> {
    return this.#waiting.keys();
  }

  chunks(): Chunk[] {
    return [...this.#due, ...this.#waiting.keys()];
  }

  /** Adds a job to the open chunk of its key, and returns that chunk. Without `keyed`, the job will run alone. */
  add(handler: HandlerWithChunk, job: ClaimedJob, keyed: Keyed | undefined, sinceMs: number): Chunk {
    const own = this.#chunksOf(handler);
    const size = this.sizeFor(handler, job);
    const chunk =
      (keyed && own.open.get(idOf({ key: keyed.key, tenant: keyed.tenant, size }))) ??
      this.#open(handler, keyed, size);
    const bytes = (JSON.stringify(job.payload) as string | undefined)?.length ?? 0;
    chunk.jobs.push({ job, payload: keyed?.payload, bytes, sinceMs });
    own.jobs += 1;
    own.bytes += bytes;
    this.#size += 1;
    if (chunk.isAlone || chunk.jobs.length >= size) {
      chunk.isComplete = true;
      this.#close(chunk);
      this.markDue(chunk);
    } else if (handler.chunk.waitMs === 0 || keepsOthersOut(job, chunk)) this.markDue(chunk);
    else this.#shortenWait(chunk, job, sinceMs);
    this.#freeCapacity(handler);
    return chunk;
  }

  /** Returns the size of the chunks that the job may join. */
  sizeFor({ chunk, definition }: HandlerWithChunk, job: Pick<ClaimedJob, 'failures' | 'maxRetries'>): number {
    return chunkSizeFor(chunk, job.failures, job.maxRetries ?? definition.maxRetries ?? this.maxRetries);
  }

  /** Returns how many more jobs the open chunks of a handler can take. */
  missing(handler: HandlerWithChunk): number {
    let missing = 0;
    const capacity = Math.max(0, this.#capacityOf(handler));
    for (const { jobs, size } of this.#chunksOf(handler).open.values()) {
      missing += size - jobs.length;
      if (missing >= capacity) return capacity;
    }
    return missing;
  }

  /** Ends the wait of a chunk. Does nothing if the chunk is already due, or was taken. */
  markDue(chunk: Chunk): void {
    if (this.#stopWaiting(chunk)) this.#due.push(chunk);
  }

  /** Makes a chunk due now, before all other chunks. */
  hurry(chunk: Chunk): void {
    if (this.#due[0] === chunk) return;
    this.markDue(chunk);
    this.#due = [chunk, ...this.#due.filter((other) => other !== chunk)];
  }

  /** Removes a chunk with its jobs, so that the caller can start it. */
  take(chunk: Chunk): void {
    this.#discount(chunk, chunk.jobs);
    if (this.#earlierWaitEndsMs.size > 0)
      for (const { job } of chunk.jobs) this.#earlierWaitEndsMs.delete(job.id);
    this.#remove(chunk);
    this.#freeCapacity(chunk.handler);
  }

  /** Removes and returns the jobs that `which` selects. */
  takeJobs(which: (job: ClaimedJob) => boolean): ClaimedJob[] {
    return this.chunks().flatMap((chunk) => {
      const taken = chunk.jobs.filter(({ job }) => which(job));
      if (taken.length === 0) return [];
      this.#discount(chunk, taken);
      this.#rememberWait(chunk, taken);
      chunk.jobs = chunk.jobs.filter(({ job }) => !which(job));
      if (chunk.jobs.length === 0) this.#remove(chunk);
      return taken.map(({ job }) => job);
    });
  }

  #chunksOf({ definition: { name } }: HandlerWithChunk): HandlerChunks {
    let own = this.#byHandler.get(name);
    if (!own) this.#byHandler.set(name, (own = { open: new Map(), jobs: 0, bytes: 0 }));
    return own;
  }

  #open(handler: HandlerWithChunk, keyed: Keyed | undefined, size: number): Chunk {
    const chunk: Chunk = {
      handler,
      key: keyed?.key,
      tenant: keyed?.tenant,
      size,
      isAlone: !keyed,
      openedMs: this.clock.monotonicMs(),
      jobs: [],
      isComplete: false,
      countsAgainstRate: false,
    };
    const alarm = new Alarm(this.clock, { background: true });
    this.#waiting.set(chunk, alarm);
    if (keyed) this.#chunksOf(handler).open.set(idOf(chunk), chunk);
    alarm.set(handler.chunk.waitMs, () => this.#endWait(chunk));
    return chunk;
  }

  /**
   * A job waits for at most half of the time until it expires. A job that was released while it waited, as after each
   * change of a limit, continues its earlier wait. Otherwise frequent changes would keep the job from ever starting.
   */
  #shortenWait(chunk: Chunk, job: ClaimedJob, sinceMs: number): void {
    const nowMs = this.clock.monotonicMs();
    const untilExpiryMs = timeToExpiryMs(job, chunk.handler) - (nowMs - sinceMs);
    const leftMs = Math.min(untilExpiryMs / 2, (this.#earlierWaitEndsMs.get(job.id) ?? Infinity) - nowMs);
    if (leftMs < Infinity)
      this.#waiting.get(chunk)?.setIfSooner(Math.max(0, leftMs), () => this.#endWait(chunk));
  }

  #rememberWait({ openedMs, handler }: Chunk, jobs: readonly GatheredJob[]): void {
    const ends = this.#earlierWaitEndsMs;
    if (ends.size > MAX_REMEMBERED_WAITS) ends.clear();
    for (const { job } of jobs) if (!ends.has(job.id)) ends.set(job.id, openedMs + handler.chunk.waitMs);
  }

  #endWait(chunk: Chunk): void {
    this.markDue(chunk);
    this.onDue();
  }

  #capacityOf(handler: HandlerWithChunk): number {
    const { jobs, bytes } = this.#chunksOf(handler);
    return bytes >= MAX_GATHERED_BYTES ? 0 : Math.max(MAX_GATHERED_JOBS, 2 * handler.chunk.size) - jobs;
  }

  /** Makes the fullest chunks of a handler due, if the handler has too many jobs and none of them is about to start. */
  #freeCapacity(handler: HandlerWithChunk): void {
    if (this.#capacityOf(handler) > 0 || this.#due.some((chunk) => chunk.handler === handler)) return;
    const { open, jobs } = this.#chunksOf(handler);
    let left = jobs * EARLY_SHARE;
    for (const chunk of [...open.values()].sort((one, other) => other.jobs.length - one.jobs.length)) {
      if (left <= 0) return;
      left -= chunk.jobs.length;
      chunk.isComplete = true;
      this.markDue(chunk);
    }
  }

  #stopWaiting(chunk: Chunk): boolean {
    this.#waiting.get(chunk)?.clear();
    return this.#waiting.delete(chunk);
  }

  #close(chunk: Chunk): void {
    const { open } = this.#chunksOf(chunk.handler);
    if (open.get(idOf(chunk)) === chunk) open.delete(idOf(chunk));
  }

  #remove(chunk: Chunk): void {
    this.#close(chunk);
    if (!this.#stopWaiting(chunk)) this.#due.splice(this.#due.indexOf(chunk), 1);
  }

  #discount({ handler }: Chunk, jobs: readonly GatheredJob[]): void {
    const own = this.#chunksOf(handler);
    own.jobs -= jobs.length;
    this.#size -= jobs.length;
    for (const { bytes } of jobs) own.bytes -= bytes;
  }
}

function idOf({ key, tenant = '', size }: Pick<Chunk, 'key' | 'tenant' | 'size'>): string {
  return `${size} ${tenant}\0${typeof key} ${String(key)}`;
}

/**
 * True if the job keeps further jobs from being claimed, as the trial of a breaker does. A debounced job only keeps out
 * the jobs of its own debounce key, which matters if all jobs of the chunk have that key.
 */
function keepsOthersOut({ isTrial, permits = [] }: ClaimedJob, chunk: Chunk): boolean {
  if (isTrial) return true;
  const ownKeys = ['', keyText(chunk.key), chunk.handler.definition.perTenant !== false && chunk.tenant];
  return permits.some(
    ({ limit, key }) => limit.endsWith(DEBOUNCE_SUFFIX) && ownKeys.includes(unscoped(key).key),
  );
}

/**
 * Decodes a job's payload and computes its key. The result is `undefined` if either fails, and is a promise only if
 * `decode` returns one. Never throws or rejects.
 */
export function keyedOf(
  { definition, chunk }: HandlerWithChunk,
  { version, metadata, unreadable }: Pick<ClaimedJob, 'version' | 'metadata' | 'unreadable'>,
  decode: () => unknown,
): Keyed | undefined | Promise<Keyed | undefined> {
  // Only a job with recorded steps has a higher version than its handler.
  if (version > definition.version || unreadable) return undefined;
  const { context, tenant } = extrasOf(metadata) ?? {};
  const withKey = (decoded: unknown): Keyed => ({
    payload: decoded,
    key: chunkKeyOf(definition.name, chunk, decoded, { tenant, context }),
    tenant,
  });
  try {
    const decoded = decode();
    if (!types.isPromise(decoded)) return withKey(decoded);
    return inTime(realTime, MAX_DECODE_MS, decoded, () => new Error('The payload was not decoded in time.'))
      .then(withKey)
      .catch(() => undefined);
  } catch {
    return undefined;
  }
}

/**
 * Calls the `key` function of a handler.
 *
 * @throws `INVALID_CHUNK_KEY`
 */
export function chunkKeyOf(
  jobName: string,
  { key: keyOf }: ChunkSettings,
  payload: unknown,
  origin: SavedOrigin,
): unknown {
  let key: unknown;
  try {
    key = keyOf?.(payload, copyOf(origin.context));
  } catch (cause) {
    throw ratchetError('INVALID_CHUNK_KEY', jobName, `threw an error: ${describeError(cause).message}`, {
      cause,
    });
  }
  if (key === null || (typeof key !== 'object' && typeof key !== 'function')) return key;
  if (!types.isPromise(key)) throw ratchetError('INVALID_CHUNK_KEY', jobName, 'returned an object');
  // Nothing else awaits this promise, so its rejection would be unhandled.
  key.catch(() => undefined);
  throw ratchetError('INVALID_CHUNK_KEY', jobName, 'returned a promise, but it must be synchronous');
}
