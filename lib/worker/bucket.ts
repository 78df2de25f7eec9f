/**
 * A bucket as its node works in it. The claimer fills it, the recorder empties it, and they meet nowhere else:
 *
 *     claimer → buffer → running → outbox → recorder
 *
 * Its states, in memory (the store says `active` in the first two, and `completing` or later in the third):
 *
 * - `serving`: it is claimed into, and a slot that comes free starts the next job of its buffer.
 * - `held`: no heartbeat of the node was acknowledged within the grace. Nothing is claimed, or started from the buffer, until one is;
 *   then `serving`.
 * - `finishing`: the node drains, somebody drained the bucket by hand, or a fallback bucket is not needed any more. Its buffer goes
 *   back, as does what a claim in flight still brings; what runs may end. Once idle it is removed.
 * - `lost`: somebody took it away, with all its claims. Its executions are aborted, and keep their slots until they end.
 *
 * The last two are final. Outcomes are offered to the database in every state: the fence decides.
 */

import { setImmediate } from 'node:timers';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type {
  ClaimedJob,
  ClaimRef,
  ExchangeAnswer,
  ExchangeRequest,
  HandlerFilter,
} from '../store/exchange.js';
import type { JobQueue } from '../store/job-queue.js';
import type { Bucket } from './buckets/owned-bucket.js';
import type { WakeupHint } from '../store/cluster-coordinator.js';
import { errorText } from '../errors/describe-error.js';
import { cleanText } from '../errors/wording.js';
import { rankOf } from '../jobs/priority.js';
import { FailureStreak } from '../store/fault-log.js';
import type { BucketRef } from '../store/membership.js';
import { inOwnContext, Waiters } from '../support/timing/clock.js';
import type { Loop } from '../support/timing/loop.js';
import { JobBuffer } from './buffer.js';
import type { NodeLimits } from './node-limits.js';
import { Outbox } from './outbox.js';
import { Poll, type PollSituation } from './poll.js';
import { releaseOf, RunningJobs, type RunningParts } from './running.js';
import type { BucketSlots, NodeSlots } from './slots.js';
import { StreamPlaces, type StreamPlacesParts } from './stream-places.js';
import type { NodeBasics } from './node-basics.js';

export type BucketState = 'serving' | 'held' | 'finishing' | 'lost';

/** Jobs start one from the end of the other for no longer than this; then the rest of the process has its turn. */
const TIME_SLICE_MS = 5;

export interface BucketParts extends Pick<NodeBasics, 'clock' | 'events' | 'faults' | 'messages'> {
  readonly settings: WorkerSettings;
  readonly queue: Pick<JobQueue, 'features'>;
  readonly runnable: readonly HandlerFilter[];
  readonly slots: NodeSlots;
  readonly limits: NodeLimits;
  readonly claimer: Pick<Loop, 'poke'>;
  readonly recorder: Pick<Loop, 'poke'>;
  readonly running: RunningParts;
  readonly places: StreamPlacesParts;
}

export interface BucketOptions {
  readonly row: Bucket;
  readonly isFallback: boolean;
  readonly bufferSize: number;
  /** Somebody else has ended its serving. */
  readonly onEnded: (how: 'lost' | 'drained') => void;
}

export class WorkerBucket {
  readonly ref: BucketRef;
  /** Its record in the store, and the status that this node gave it. */
  readonly row: Bucket;
  readonly isFallback: boolean;
  readonly slots: BucketSlots;
  readonly poll: Poll;
  readonly places: StreamPlaces;
  readonly buffer: JobBuffer;
  readonly running: RunningJobs;
  readonly outbox = new Outbox();
  readonly claimFailures: FailureStreak;
  readonly recordFailures: FailureStreak;

  /** Why the database may have claims for it that it does not know. They are looked for before the next claim. */
  unsure: 'unknown_commit' | 'interval' | undefined;
  /** Its lane, as of the last answer. */
  paused = false;
  /** Its last admission has counted starts, and the next one must say that they have happened. */
  countedStarts = false;
  /** Its last admission left slots to jobs without limits that could not be had. */
  yieldedInVain = false;
  /** Claims whose turns are being found. */
  readonly #lackingTurns = new Set<ClaimedJob>();
  readonly #idleWaiters = new Waiters();
  readonly #recordedWaiters = new Waiters();
  #state: BucketState = 'serving';
  #sliceEndsMs: number | undefined;
  #toldIdle = false;
  /** The claimer's request that is on its way, with the cancels that have overtaken its answer. */
  #request: { slots: number; readonly canceled: Map<string, string | undefined> } | undefined;

  constructor(
    private readonly parts: BucketParts,
    private readonly options: BucketOptions,
  ) {
    const { row, bufferSize } = options;
    const { ref } = row;
    this.row = row;
    this.isFallback = options.isFallback;
    this.ref = ref;
    // A fallback bucket comes first: nobody else runs what waits there.
    this.slots = parts.slots.of(ref.lane, {
      first: options.isFallback, // Told in the midst of another bucket's step: it goes on in the next turn of the event loop.
      onRoom: () => this.#beginTimeSlice(),
    });
    this.poll = new Poll(parts.settings.poll);
    this.places = new StreamPlaces(parts.places, ref, () => this.wake());
    this.buffer = new JobBuffer(parts.clock, parts.queue.features?.claimAhead ? bufferSize : 0, {
      onSurplus: (jobs) => this.giveBack(jobs),
      onDoubt: parts.claimer.poke,
    });
    this.running = new RunningJobs(parts.running, ref, this.slots, this.outbox, {
      onReport: parts.recorder.poke,
      onLateStart: () => this.countedStarts && this.wake(),
      onSlotFree: (tookMs, nowMs) => this.#slotFree(tookMs, nowMs),
      onDueIn: (delayMs) => this.dueAgain(delayMs),
    });
    this.claimFailures = new FailureStreak(parts.faults, `claims of ${ref.id}`);
    this.recordFailures = new FailureStreak(parts.faults, `outcomes of ${ref.id}`);
  }

  get state(): BucketState {
    return this.#state;
  }

  /** A request that may bring claims is on its way. There is never more than one. */
  get isAsking(): boolean {
    return this.#request !== undefined;
  }

  /** `finishing` or `lost`. */
  get hasEnded(): boolean {
    return this.#state === 'finishing' || this.#state === 'lost';
  }

  /** Nothing is on its way from the database or to it, but for outcomes that it refuses. */
  get isRecorded(): boolean {
    return (
      this.outbox.size === this.outbox.parked && !this.isAsking && !this.unsure && !this.running.committing
    );
  }

  get isIdle(): boolean {
    return this.running.size + this.buffer.size + this.#lackingTurns.size === 0 && this.isRecorded;
  }

  /** Slots that a claim may fill. What waits in the buffer is more urgent, and what could not be recorded must not begin. */
  get freeSlots(): number {
    return this.buffer.size > 0 ? 0 : Math.min(this.slots.free, this.outbox.room);
  }

  get pollSituation(): PollSituation {
    return {
      claiming: this.#state === 'serving',
      // Only one that wants to claim is told of room: what other buckets have taken must not keep it from looking.
      freeSlots: this.poll.mayHaveWork ? this.freeSlots : Infinity,
      wakeupsExpected: this.parts.messages.connected,
    };
  }

  whenRecorded(): Promise<void> {
    return this.#recordedWaiters.wait(this.isRecorded);
  }

  whenIdle(): Promise<void> {
    return this.#idleWaiters.wait(this.isIdle);
  }

  /** Every claim that it has an account of. */
  known(): ClaimRef[] {
    const all = [
      ...this.buffer.jobs(),
      ...this.#lackingTurns,
      ...this.running.standing(),
      ...this.outbox.claims(),
    ];
    return all.map(({ id, claimSeq }) => ({ id, claimSeq }));
  }

  /** Some of the slots that the request has kept are in use now. */
  filled(slots: number): void {
    if (!this.#request) return;
    const count = Math.min(slots, this.#request.slots);
    this.#request.slots -= count;
    this.slots.unreserve(count);
  }

  /** A request for nothing, for either loop to fill in. */
  request(asked: Partial<ExchangeRequest>): ExchangeRequest {
    const {
      runnable: handlers,
      settings: { priorityBoostMs },
    } = this.parts;
    return {
      bucket: this.ref,
      handlers,
      priorityBoostMs,
      settle: [],
      progress: [],
      want: 0,
      floors: {},
      suspect: false,
      wait: false,
      ...asked,
    };
  }

  /** Keeps so many slots for what it brings, until {@link WorkerBucket.endRequest}. */
  beginRequest(slots: number, mayFillBuffer: boolean): void {
    if (mayFillBuffer) this.buffer.expect(this.parts.clock.monotonicMs());
    this.#request = { slots: this.slots.reserve(slots), canceled: new Map() };
  }

  endRequest(): void {
    this.slots.unreserve(this.#request?.slots ?? 0);
    this.#request = undefined;
    this.buffer.expectNone();
    this.changed();
  }

  /** What every answer says of the bucket itself, whichever loop has asked. */
  answered(request: ExchangeRequest, answer: ExchangeAnswer, tookMs: number): void {
    this.paused = answer.paused;
    if (!answer.owned) this.lose();
    else if (answer.completing && !this.hasEnded) {
      this.finish();
      this.row.completesByHand();
      this.options.onEnded('drained');
    } else if (answer.paused) this.giveBack(this.buffer.takeAll());
    this.parts.events.emit('turn', {
      bucket: this.ref.id,
      lane: this.ref.lane,
      sent: request.settle.length,
      recorded: answer.recorded.length,
      skipped: answer.skipped.length,
      lost: answer.lost.length,
      wanted: request.want + (request.wantAhead ?? 0),
      claimed: answer.claimed.length,
      tookMs,
    });
  }

  /** Not before the starts that the last admission has counted have happened: the next one says that they have. */
  get mayAdmit(): boolean {
    return !(this.countedStarts && this.running.awaitsStart);
  }

  /** New claims: what has begun by its claim starts now, the rest waits. */
  accept(jobs: readonly ClaimedJob[]): void {
    const nowMs = this.parts.clock.monotonicMs();
    const { limits } = this.parts;
    const canceled = this.#request?.canceled;
    for (const job of jobs) {
      if (canceled?.has(job.id) && (canceled.get(job.id) ?? job.claimSeq) === job.claimSeq)
        this.#dropCanceled(job);
      else if (this.hasEnded) this.giveBack([job]);
      else if (limits.isActive && limits.lacksTurns(job)) void this.#sendToWait(job);
      else if (job.begun) this.running.start(job, 0);
      else this.buffer.add(job, nowMs);
    }
  }

  /** Claims whose handlers were never called go back, uncharged. */
  giveBack(jobs: readonly ClaimedJob[]): void {
    for (const job of jobs) this.outbox.add(job, releaseOf(job, this.ref));
    this.parts.recorder.poke();
  }

  /** There may be work: now, later, or behind the floors. */
  wake({ dueInMs = 0, behind }: WakeupHint = {}): void {
    if (behind) this.places.behind();
    if (dueInMs > 0) this.poll.dueIn(this.parts.clock.monotonicMs(), dueInMs);
    else this.poll.wake();
    this.parts.claimer.poke();
  }

  /** A job that it had is pending again: after a delay or, released, in its old place. */
  dueAgain(delayMs: number | undefined): void {
    const hint = delayMs === undefined ? { behind: true } : { dueInMs: delayMs };
    this.wake(hint);
    if (delayMs === undefined || this.hasEnded) this.#tellOthers(hint);
  }

  /** Without `claimSeq`: whatever claim of the job. True when it was here. */
  cancel(jobId: string, claimSeq: string | undefined): boolean {
    const isIt = (job: ClaimRef): boolean => job.id === jobId && (claimSeq ?? job.claimSeq) === job.claimSeq;
    const buffered = this.buffer.takeAll(isIt);
    for (const job of buffered) this.#dropCanceled(job);
    if (this.running.abort('canceled', isIt) || buffered.length > 0) return true;
    this.#request?.canceled.set(jobId, claimSeq);
    return false;
  }

  /**
   * The database has crashed or failed over, and the claims that `isVoid` picks are no longer held. A job whose outcome was lost may be
   * claimed for this bucket again, and a job whose claim was lost is behind the cursors.
   */
  afterFailover(isVoid: (claim: ClaimRef) => boolean): void {
    this.buffer.takeAll(isVoid);
    this.running.abort('lost', isVoid);
    this.unsure ??= 'unknown_commit';
    this.dueAgain(undefined);
  }

  /** Between `serving` and `held`. */
  hold(held: boolean): void {
    if (this.hasEnded) return;
    this.#state = held ? 'held' : 'serving';
    this.wake();
  }

  /** To `finishing`. */
  finish(): void {
    if (this.hasEnded) return;
    this.#state = 'finishing';
    this.places.stop();
    this.giveBack(this.buffer.takeAll());
    this.slots.wants(false);
    this.parts.claimer.poke();
    // It may have been the only one who knew.
    const dueInMs = this.poll.dueInMs(this.parts.clock.monotonicMs());
    if (dueInMs < Infinity) this.#tellOthers({ dueInMs });
  }

  /** To `lost`. */
  lose(): void {
    if (this.#state === 'lost') return;
    this.buffer.takeAll();
    this.finish();
    this.#state = 'lost';
    this.running.abort('lost');
    this.parts.events.emit('deposed', { bucket: this.ref.id, lane: this.ref.lane });
    this.options.onEnded('lost');
  }

  /** The last step of `finishing`: gives back what still runs, and what the database refuses to record. Returns how many ran. */
  release(): number {
    this.outbox.beginLastFlush();
    this.parts.recorder.poke();
    return this.running.release();
  }

  /** Neither loop serves it any more. */
  close(): void {
    this.finish();
    this.claimFailures.forget();
    this.recordFailures.forget();
    this.parts.faults.forget(this.ref.id);
  }

  /** A loop has worked an answer in, or a failure. */
  changed(): void {
    this.advance();
    this.#tellWaiters();
  }

  /** Starts what can start, and asks for the slots that it lacks. */
  advance(): void {
    const nowMs = this.parts.clock.monotonicMs();
    this.#startBuffered(nowMs);
    const mayClaim = this.poll.mayHaveWork && !this.isAsking && this.claimFailures.waitMs(nowMs) === 0;
    this.slots.wants(this.#mayStart() && (mayClaim || this.buffer.size > 0));
  }

  /** The claimer has nothing to ask for it. Returns for how many milliseconds. */
  rest(nowMs: number): number {
    const { events } = this.parts;
    const { id, lane } = this.ref;
    const situation = this.pollSituation;
    const pace = this.poll.newPace(situation);
    if (pace) events.emit('pace', { bucket: id, lane, ...pace });
    if (!this.#toldIdle && this.isIdle) {
      this.#toldIdle = true;
      events.emit('idle', { bucket: id, lane });
    }
    return this.poll.mayHaveWork ? Infinity : this.poll.nextInMs(nowMs, situation);
  }

  /** Gives a claim back, to wait for its limits. A job for which no key can be found fails. Never rejects. */
  async #sendToWait(job: ClaimedJob): Promise<void> {
    const { limits, settings } = this.parts;
    const { id, claimSeq, name, version, lane, priority } = job;
    this.#lackingTurns.add(job);
    try {
      const turns = await limits.turnsFor(job);
      // Not begun: should its claim be lost, there was no execution to lose.
      const waits = turns && { ...turns, name, version, lane, priority };
      this.outbox.add({ ...job, begun: false }, { id, claimSeq, outcome: 'released', limits: waits });
    } catch (error) {
      this.outbox.add(job, {
        id,
        claimSeq,
        outcome: 'failed',
        error: cleanText(errorText(error), settings.limits.errorBytes),
      });
    }
    this.#lackingTurns.delete(job);
    this.parts.recorder.poke();
  }

  /** The cancel has kept the permits of the claim, because the database cannot know that its handler was never called. */
  #dropCanceled(job: ClaimedJob): void {
    if (job.turns) this.parts.limits.releaseKept(job);
  }

  #slotFree(tookMs: number, nowMs: number): void {
    this.buffer.count(tookMs, nowMs);
    this.#startBuffered(nowMs);
    this.#tellWaiters();
  }

  #mayStart(): boolean {
    return this.#state === 'serving' && this.outbox.room > 0;
  }

  #startBuffered(fromMs: number): void {
    let nowMs = fromMs;
    while (
      this.#mayStart() &&
      this.buffer.hasNext(nowMs) &&
      this.slots.free > 0 &&
      nowMs < this.#beginTimeSlice()
    ) {
      const { job, sinceMs } = this.buffer.next();
      this.running.start(job, nowMs - sinceMs);
      // Its handler may have blocked the process.
      nowMs = this.parts.clock.monotonicMs();
    }
  }

  /** Unless one is running. Returns its end; whatever is left then goes on in the next turn of the event loop. */
  #beginTimeSlice(): number {
    if (this.#sliceEndsMs !== undefined) return this.#sliceEndsMs;
    setImmediate(() => {
      this.#sliceEndsMs = undefined;
      inOwnContext(() => this.advance());
    });
    this.parts.claimer.poke();
    return (this.#sliceEndsMs = this.parts.clock.monotonicMs() + TIME_SLICE_MS);
  }

  #tellWaiters(): void {
    this.#toldIdle = false;
    this.parts.claimer.poke();
    if (!this.isRecorded) return;
    this.#recordedWaiters.tell();
    if (this.isIdle) this.#idleWaiters.tell();
  }

  #tellOthers(hint: WakeupHint): void {
    this.parts.messages.newWorkElsewhere(this.ref.lane, rankOf('normal'), hint);
  }
}
