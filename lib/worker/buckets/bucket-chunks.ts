/**
 * Holds the jobs of one bucket that wait for their chunk, and starts the chunks. `WorkerBucket` passes claimed jobs to
 * it, and the claimer asks it which requests to send.
 *
 * A gathering job takes no slot, and a running chunk takes one. The lane's other jobs must not starve.
 */
import { types } from 'node:util';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { FaultLog } from '../../store/faults/fault-log.js';
import type { LimitStore } from '../../store/limits/limit-store.js';
import type { ClaimedJob, ClaimRef } from '../../store/queue/exchange.js';
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';
import type { JobBuffer } from './buffer.js';
import type { Admissions } from './poll.js';
import type { ServedHandlers } from './served-handlers.js';
import type { NodeLimits } from '../limits/node-limits.js';
import type { RunningJobs } from './running.js';
import { type BucketSlots, Suspects } from './slots.js';
import { endWaitsAtFullLimits } from '../chunks/full-limits.js';
import { type Chunk, Gathering, type HandlerWithChunk, type Keyed, keyedOf } from '../chunks/gathering.js';
import type { PayloadDecoder } from '../../store/jobs/payload-decoder.js';

/**
 * A chunk that has gathered for longer than this is checked against the database before it starts. The node may have
 * missed a pause or a cancel meanwhile.
 */
const TRUSTED_MS = 250;
/** Messages that jobs may have been paused cause at most one check of all gathered jobs in this time. */
const BETWEEN_CHECKS_MS = 100;
/** If the limits of all waiting chunks had room, the store is not asked about them again for this long. */
const BETWEEN_LIMIT_CHECKS_MS = 100;
/**
 * A job with a rate limit is released if it cannot start within this time. The database counts the claim against the
 * rate for the limit's window plus 5 s, so a later start could exceed the rate.
 */
const MAX_RATE_DELAY_MS = 4_000;

export interface BucketChunksParts {
  readonly clock: Clock;
  readonly faults: Pick<FaultLog, 'failed'>;
  readonly settings: Pick<WorkerSettings, 'maxRetries' | 'maxCrashRedeliveries' | 'context'>;
  readonly limits: Pick<NodeLimits, 'mayAdmit'>;
  readonly limitStore: Pick<LimitStore, 'fullPermits'>;
  readonly payloads: PayloadDecoder;
  readonly served: Pick<ServedHandlers, 'chunkHandlers'>;
}

/** The members of `WorkerBucket` that its chunks use. */
interface ChunksOwner {
  readonly slots: Pick<BucketSlots, 'free'>;
  readonly poll: { readonly mayHaveWork: boolean };
  readonly buffer: Pick<JobBuffer, 'size' | 'hasNext' | 'takeNamed'>;
  readonly outbox: { readonly capacity: number };
  readonly running: Pick<RunningJobs, 'startChunk' | 'awaitsStart'>;
  readonly admissions: Pick<Admissions, 'isUnconfirmed' | 'hasUnconfirmedStarts'>;
  releaseUnstarted(jobs: readonly ClaimedJob[]): void;
  wake(): void;
  changed(): void;
}

/** Asks the claimer for more jobs of one handler. */
export interface FillRequest {
  readonly handler: HandlerWithChunk;
  readonly want: number;
  /** True if the jobs have limits, so they must be claimed with an admission. */
  readonly needsPermits: boolean;
  /** Must be called when the request has ended. `mayHaveMore` is true if the claim may have left due jobs behind. */
  end(mayHaveMore: boolean): void;
}

/**
 * An ordinary claim takes only as many jobs as there are free slots. If it brings jobs for a chunk, a *fill* follows:
 * a claim for that handler alone, which asks for the jobs that its chunks still lack.
 *
 * A fill overtakes the jobs of other handlers, so the two sides take turns. The due chunks take all free slots. The
 * next free slot then goes to the buffer or to an ordinary claim, if the lane may have other work.
 */
export class BucketChunks {
  readonly #gathering: Gathering;
  /** The jobs whose payloads are being decoded, each with true if the job counts against a rate limit. */
  readonly #decoding = new Map<ClaimedJob, boolean>();
  /** The handlers for which a fill is likely to find jobs, each with true if its latest job had limits. */
  readonly #promising = new Map<HandlerWithChunk, boolean>();
  readonly #checkAlarm: Alarm;
  readonly #limitsAlarm: Alarm;
  /** When the store may next be asked whether limits are full. `Infinity` while it is being asked. */
  #nextLimitCheckMs = -Infinity;
  #needsLimitCheck = false;
  #hasHadTurn = false;
  #checkedMs = -Infinity;
  #checkRequestedAtMs = -Infinity;
  /** True if a message has said that jobs may have been paused, and no check has been sent since. */
  #isCheckRequested = false;

  constructor(
    private readonly parts: BucketChunksParts,
    private readonly bucket: ChunksOwner,
  ) {
    this.#gathering = new Gathering(parts.clock, parts.settings.maxRetries, () => bucket.changed());
    this.#checkAlarm = new Alarm(parts.clock, { background: true });
    this.#limitsAlarm = new Alarm(parts.clock, { background: true });
  }

  get size(): number {
    return this.#gathering.size + this.#decoding.size;
  }

  get hasDue(): boolean {
    return this.#gathering.due.length > 0;
  }

  /** True if jobs arrive faster than their chunks start, so the bucket must not claim ahead. */
  get isBackedUp(): boolean {
    return this.hasDue || this.#decoding.size > 0;
  }

  /**
   * The number of free slots that the buffer or an ordinary claim may use. A job whose payload is being decoded counts
   * as using a slot, so that a slow schema cannot make the bucket claim without bound.
   */
  get slotsForOthers(): number {
    return this.#nextChunk() ? 0 : Math.max(0, this.bucket.slots.free - this.#decoding.size);
  }

  /** True if some job already counts against a rate limit, but its handler has not been called yet. */
  get awaitsStart(): boolean {
    const { due } = this.#gathering;
    return due.some((chunk) => chunk.countsAgainstRate) || [...this.#decoding.values()].includes(true);
  }

  jobs(): ClaimedJob[] {
    const gathered = this.#gathering.chunks().flatMap(({ jobs }) => jobs.map(({ job }) => job));
    return [...gathered, ...this.#decoding.keys()];
  }

  /**
   * True if the job may be what crashes the process, or if one more crash would move it to the dead letter. Such a job
   * shares no call, so that it cannot take other jobs with it.
   */
  mustRunAlone(job: ClaimedJob): boolean {
    return job.crashes > 0 && (Suspects.is(job) || job.crashes >= this.parts.settings.maxCrashRedeliveries);
  }

  /** Takes a claimed job for a chunk. Returns false if the caller must start the job by itself. */
  gather(job: ClaimedJob, sinceMs: number): boolean {
    const handler = this.parts.served.chunkHandlers.get(job.name);
    if (!handler || this.mustRunAlone(job)) return false;
    const hasPermits = job.permits !== undefined;
    const countsAgainstRate = this.bucket.admissions.isUnconfirmed(job.id);
    const add = (keyed: Keyed | undefined): void => {
      const chunk = this.#gathering.add(handler, job, keyed, sinceMs);
      if (hasPermits) this.#requestLimitCheck();
      if (!countsAgainstRate || chunk.countsAgainstRate) return;
      chunk.countsAgainstRate = true;
      this.#gathering.hurry(chunk);
    };
    this.#promising.set(handler, hasPermits);
    // The app's schema and key function must not see the async context of the job that happened to free a slot.
    const keyed = inOwnContext(() =>
      keyedOf(handler, job, () => this.parts.payloads.decode(handler.definition, job)),
    );
    if (!types.isPromise(keyed)) add(keyed);
    else {
      this.#decoding.set(job, countsAgainstRate);
      void keyed.then((decoded) => {
        if (this.#decoding.delete(job)) add(decoded);
        inOwnContext(() => this.bucket.changed());
      });
    }
    return true;
  }

  takeAll(which: (job: ClaimedJob) => boolean = () => true): ClaimedJob[] {
    const decoding = [...this.#decoding.keys()].filter(which);
    for (const job of decoding) this.#decoding.delete(job);
    return [...this.#gathering.takeJobs(which), ...decoding];
  }

  /** Sends no more fills for a handler. */
  forget(name: string): void {
    for (const handler of this.#promising.keys())
      if (handler.definition.name === name) this.#promising.delete(handler);
  }

  /** Notes that the buffer or an ordinary claim has had the chance to use a slot. */
  endTurnOfOthers(): void {
    this.#hasHadTurn = false;
    // Another job may have taken a last permit, here or on a node that got the same wakeup.
    if (this.#gathering.size > 0) this.#requestLimitCheck();
  }

  /** Starts due chunks in the free slots, unless it is the turn of the lane's other jobs. */
  startDue(mayStart: (nowMs: number) => boolean): void {
    const { bucket, parts } = this;
    let hasStarted = false;
    for (let chunk = this.#nextChunk(); chunk && bucket.slots.free > 0; chunk = this.#nextChunk()) {
      const nowMs = parts.clock.monotonicMs();
      if (this.#awaitsJobs(chunk, nowMs) || !this.#isTrusted(chunk, nowMs) || !mayStart(nowMs)) break;
      this.#gathering.take(chunk);
      if (chunk.countsAgainstRate && nowMs - this.#rateCountsSinceMs(chunk) > MAX_RATE_DELAY_MS)
        bucket.releaseUnstarted(chunk.jobs.map(({ job }) => job));
      else bucket.running.startChunk(chunk, parts.settings.context);
      // The bucket has held back its admissions for this chunk.
      if (chunk.countsAgainstRate) bucket.wake();
      hasStarted = true;
    }
    this.#hasHadTurn ||= hasStarted;
  }

  /** Returns the fill that the claimer should send now, if any. Without a free slot, other nodes should get the jobs. */
  nextFill(): FillRequest | undefined {
    const { slots, buffer } = this.bucket;
    if (this.#gathering.size === 0 || this.#decoding.size > 0 || slots.free === 0) return undefined;
    const next = this.#nextChunk();
    if (next) return next.isComplete ? undefined : this.#fillOf(next.handler, hasPermits(next));
    if (this.hasDue || buffer.size > 0) return undefined;
    for (const [handler, needsPermits] of this.#promising) {
      const fill = this.#fillOf(handler, needsPermits);
      if (fill) return fill;
    }
    return undefined;
  }

  /** Requests a check against the database, because a message says that jobs may have been paused. */
  requestCheck(): void {
    if (this.size === 0) return;
    this.#isCheckRequested = true;
    this.#checkRequestedAtMs = this.parts.clock.monotonicMs();
    this.#checkAlarm.setIfSooner(BETWEEN_CHECKS_MS + 1, () => this.bucket.changed());
  }

  needsCheck(nowMs: number): boolean {
    if (this.#isCheckRequested && this.size > 0 && nowMs - this.#checkedMs >= BETWEEN_CHECKS_MS) return true;
    const next = this.#nextChunk();
    return next !== undefined && this.bucket.slots.free > 0 && !this.#isTrusted(next, nowMs);
  }

  /** Begins a check against the database, and returns the claims to check. */
  beginCheck(): ClaimRef[] {
    this.#isCheckRequested = false;
    return this.jobs().map(({ id, claimSeq }) => ({ id, claimSeq }));
  }

  /** Ends the check. Removes and returns the jobs whose ids are in `gone`, because those jobs must not start. */
  checked(gone: readonly string[], nowMs: number): ClaimedJob[] {
    const ids = new Set(gone);
    this.#checkedMs = nowMs;
    return ids.size === 0 ? [] : this.takeAll(({ id }) => ids.has(id));
  }

  #requestLimitCheck(): void {
    this.#needsLimitCheck = true;
    const inMs = Math.max(0, this.#nextLimitCheckMs - this.parts.clock.monotonicMs());
    this.#limitsAlarm.setIfSooner(inMs, () => void this.#checkLimits());
  }

  /** Never rejects. After a failure, the bucket's next claim requests another check. */
  async #checkLimits(): Promise<void> {
    const { limitStore, faults, clock } = this.parts;
    this.#needsLimitCheck = false;
    if (![...this.#gathering.waiting].some(hasPermits)) return;
    this.#nextLimitCheckMs = Infinity;
    const isAnyFull = await endWaitsAtFullLimits(this.#gathering, limitStore).catch((error: unknown) => {
      if (this.size > 0) faults.failed('check of full limits', error);
      return false;
    });
    this.#nextLimitCheckMs = clock.monotonicMs() + (isAnyFull ? 0 : BETWEEN_LIMIT_CHECKS_MS);
    if (isAnyFull) this.bucket.changed();
    // The assertion keeps TypeScript from assuming that nothing has changed the value during the request.
    if (this.#needsLimitCheck as boolean) this.#requestLimitCheck();
  }

  /** Returns the chunk that gets the next free slot, or `undefined` if the lane's other jobs get that slot. */
  #nextChunk(): Chunk | undefined {
    const [next] = this.#gathering.due;
    const { poll, buffer } = this.bucket;
    const isTurnOfOthers = this.#hasHadTurn && (poll.mayHaveWork || buffer.size > 0);
    return isTurnOfOthers ? undefined : next;
  }

  #isTrusted({ openedMs }: Chunk, nowMs: number): boolean {
    const confirmedMs = Math.max(openedMs, this.#checkedMs);
    return confirmedMs >= Math.max(this.#checkRequestedAtMs, nowMs - TRUSTED_MS);
  }

  #rateCountsSinceMs({ jobs }: Chunk): number {
    return Math.min(...jobs.map(({ job, sinceMs }) => (job.permits ? sinceMs : Infinity)));
  }

  /** Fills a due chunk from the buffer. Returns true if more jobs are on their way, so the chunk should not start yet. */
  #awaitsJobs(chunk: Chunk, nowMs: number): boolean {
    const { buffer } = this.bucket;
    const { handler } = chunk;
    while (!chunk.isComplete && this.#decoding.size === 0 && buffer.size > 0) {
      // The buffer has no next job while it is being checked against the database.
      if (!buffer.hasNext(nowMs)) return true;
      const taken = buffer.takeNamed(handler.definition.name, this.#gathering.missing(handler));
      if (taken.length === 0) break;
      for (const { job, sinceMs } of taken) this.gather(job, sinceMs);
    }
    if (chunk.isComplete) return false;
    return this.#decoding.size > 0 || this.#fillOf(handler, hasPermits(chunk)) !== undefined;
  }

  #fillOf(handler: HandlerWithChunk, needsPermits: boolean): FillRequest | undefined {
    const { poll, outbox } = this.bucket;
    if (!poll.mayHaveWork || (needsPermits && !this.#mayAdmit())) return undefined;
    const want = Math.min(this.#gathering.missing(handler), outbox.capacity);
    if (want === 0) return undefined;
    const due = this.#gathering.due.filter((chunk) => chunk.handler === handler);
    const end = (mayHaveMore: boolean): void => {
      if (!mayHaveMore) this.#promising.delete(handler);
      if (!mayHaveMore || this.#gathering.missing(handler) === 0)
        for (const chunk of due) chunk.isComplete = true;
      for (const chunk of this.#gathering.due) chunk.isComplete ||= chunk.countsAgainstRate;
    };
    return { handler, want, needsPermits, end };
  }

  /**
   * A chunk that counts against a rate limit must start soon, but gets one fill first. Otherwise such a chunk could
   * never have more jobs than there are free slots.
   */
  #mayAdmit(): boolean {
    const { admissions, running } = this.bucket;
    if (!this.parts.limits.mayAdmit) return false;
    if (!admissions.hasUnconfirmedStarts) return true;
    const { due } = this.#gathering;
    return !running.awaitsStart && !due.some((chunk) => chunk.countsAgainstRate && chunk.isComplete);
  }
}

function hasPermits({ jobs }: Chunk): boolean {
  return jobs.at(-1)?.job.permits !== undefined;
}
