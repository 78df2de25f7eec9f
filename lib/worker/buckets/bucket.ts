/**
 * The in-memory side of a bucket, which holds the jobs that this node has claimed from one lane. `NodeBuckets` opens
 * and removes buckets. The claimer (the loop that claims jobs) fills a bucket, and the recorder (the loop that writes
 * outcomes) empties it. The outbox holds the outcomes that are not written yet.
 *
 *     claimer → gate → buffer → running → outbox → recorder
 *
 * Jobs whose handler has the option `chunk` wait in `BucketChunks` before they run.
 */

import { setImmediate } from 'node:timers';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { ClaimedJob, ClaimRef, ExchangeAnswer, ExchangeRequest } from '../../store/queue/exchange.js';
import type { JobQueue } from '../../store/queue/job-queue.js';
import type { OwnedBucket } from './owned-bucket.js';
import type { WakeupHint } from '../../store/nodes/cluster-coordinator.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { FailureStreak } from '../../store/faults/fault-log.js';
import type { BucketRef } from '../../store/nodes/membership.js';
import { inOwnContext, Waiters } from '../../support/timing/clock.js';
import type { Loop } from '../../support/timing/loop.js';
import { JobBuffer } from './buffer.js';
import { BucketChunks, type BucketChunksParts } from './bucket-chunks.js';
import type { Refusal } from '../basics/refusal.js';
import type { ClaimGate } from '../execution/claim-gate.js';
import type { NodeLimits } from '../limits/node-limits.js';
import { type JobFacts, Outbox } from './outbox.js';
import { Admissions, Poll, type PollSituation } from './poll.js';
import { releaseOf, RunningJobs, type RunningParts } from './running.js';
import type { BucketSlots, NodeSlots } from './slots.js';
import { StreamCursors, type StreamCursorsParts } from './stream-cursors.js';
import type { ServedHandlers } from './served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * The state of a bucket in memory. The store has the status `active` for the first two, and `completing` or a later
 * status for `finishing`.
 *
 * - `serving`: The bucket claims jobs, and a slot that becomes free starts the next job from the buffer.
 * - `held`: No heartbeat of the node was acknowledged within the grace period. The bucket neither claims jobs nor
 *   starts buffered jobs. The next acknowledged heartbeat makes it `serving` again.
 * - `finishing`: The node is draining, the bucket was drained by hand, or it is a fallback bucket that is no longer
 *   needed. Buffered jobs and jobs that still arrive are released. Running jobs may finish, and then the bucket is
 *   removed.
 * - `lost`: The bucket and all of its claims were taken away from this node. Running jobs are aborted, but keep their
 *   slots until their handlers return.
 *
 * A bucket that is `finishing` or `lost` never serves again. Outcomes are sent in every state, because the fence in the
 * database decides whether they still count.
 */
export type BucketState = 'serving' | 'held' | 'finishing' | 'lost';

/** `unknown_commit` means that a reply was lost, and `interval` that the periodic scan has found an orphaned claim. */
type ReconcileReason = 'unknown_commit' | 'interval';

/** A bucket starts buffered jobs back to back for at most this long. Then it yields to the event loop. */
const TIME_SLICE_MS = 5;

export interface BucketParts extends Pick<NodeBasics, 'clock' | 'events' | 'faults' | 'messages'> {
  readonly settings: WorkerSettings;
  readonly queue: Pick<JobQueue, 'features'>;
  readonly served: ServedHandlers;
  readonly slots: NodeSlots;
  readonly limits: NodeLimits;
  readonly gate: ClaimGate;
  readonly claimer: Pick<Loop, 'trigger' | 'triggerIn'>;
  readonly recorder: Pick<Loop, 'trigger'>;
  readonly running: RunningParts;
  readonly cursors: StreamCursorsParts;
  readonly chunks: BucketChunksParts;
}

export interface BucketOptions {
  readonly row: OwnedBucket;
  readonly isFallback: boolean;
  readonly bufferSize: number;
  /** Called when the bucket was ended from outside this node: it was taken away, or drained by hand. */
  readonly onEnded: (how: 'lost' | 'drained') => void;
}

export class WorkerBucket {
  readonly ref: BucketRef;
  /** The bucket's row in the store, with the status that this node last gave it. */
  readonly row: OwnedBucket;
  readonly isFallback: boolean;
  readonly slots: BucketSlots;
  readonly poll: Poll;
  readonly admissions: Admissions = new Admissions(this);
  cursors: StreamCursors;
  readonly buffer: JobBuffer;
  /** Undefined until a handler of the node has the option `chunk`. */
  chunks: BucketChunks | undefined;
  readonly running: RunningJobs;
  readonly outbox = new Outbox();
  readonly claimFailures: FailureStreak;
  readonly recordFailures: FailureStreak;

  /** Jobs that the gate has refused. A job stays here while the gate computes its limit keys. */
  readonly #refused = new Set<ClaimedJob>();
  readonly #idleWaiters = new Waiters();
  readonly #recordedWaiters = new Waiters();
  #state: BucketState = 'serving';
  #reconcileReason: ReconcileReason | undefined;
  #isPaused = false;
  #sliceEndsMs: number | undefined;
  #idleEmitted = false;
  /** True if a job of this bucket will be due again, for example for a retry, and no other node knows when. */
  #hasUnsharedDueTime = false;
  /** True from the removal of a handler with running jobs until the bucket is idle. Other nodes must run their retries. */
  #hasLostHandler = false;
  /**
   * The claim request that is waiting for its reply. `slots` is the number of slots reserved for it. `canceled` lists
   * the jobs that were canceled meanwhile, as a map from job id to `claimSeq`. `withdrawn` names the handlers that were
   * removed meanwhile, whose successors may have another version or other limits.
   */
  #request:
    | { slots: number; readonly canceled: Map<string, string | undefined>; withdrawn?: Set<string> }
    | undefined;
  readonly #mayStartChunk = (nowMs: number): boolean => this.#mayStart() && nowMs < this.#beginTimeSlice();

  constructor(
    private readonly parts: BucketParts,
    private readonly options: BucketOptions,
  ) {
    const { row, bufferSize } = options;
    const { ref } = row;
    this.row = row;
    this.isFallback = options.isFallback;
    this.ref = ref;
    this.slots = parts.slots.forBucket(ref.lane, {
      // A fallback bucket gets free slots first, because no other bucket runs the jobs of its lane.
      first: options.isFallback,
      // This callback can run in the middle of another bucket's work, so continue in the next event loop tick.
      onSlotsFree: () => this.#beginTimeSlice(),
    });
    this.poll = new Poll(parts.settings.poll);
    this.cursors = new StreamCursors(parts.cursors, ref, () => this.wake());
    this.buffer = new JobBuffer(parts.clock, bufferSize, {
      onSurplus: (jobs) => this.releaseUnstarted(jobs),
      onCheckRequired: parts.claimer.trigger,
    });
    this.running = new RunningJobs(parts.running, ref, this.slots, this.outbox, {
      onReport: parts.recorder.trigger,
      onLateStart: () => this.admissions.hasUnconfirmedStarts && this.wake(),
      onSlotFree: (tookMs, nowMs) => this.#slotFree(tookMs, nowMs),
      onDueIn: (delayMs) => this.dueAgain(delayMs),
    });
    if (parts.served.chunkHandlers.size > 0) this.chunks = new BucketChunks(parts.chunks, this);
    this.claimFailures = new FailureStreak(parts.faults, `claims of ${ref.id}`);
    this.recordFailures = new FailureStreak(parts.faults, `outcomes of ${ref.id}`);
  }

  get state(): BucketState {
    return this.#state;
  }

  /** True if the bucket's lane is paused, according to the latest reply from the database. */
  get isPaused(): boolean {
    return this.#isPaused;
  }

  /**
   * Set when the database may hold claims for this bucket that the node does not know about, and says why. The claimer
   * looks for these orphaned claims before it claims again.
   */
  get reconcileReason(): ReconcileReason | undefined {
    return this.#reconcileReason;
  }

  /** True while a request that may return claimed jobs is in flight. A bucket has at most one such request. */
  get hasRequestInFlight(): boolean {
    return this.#request !== undefined;
  }

  /** True if the bucket is `finishing` or `lost`, so it will never claim again. */
  get hasEnded(): boolean {
    return this.#state === 'finishing' || this.#state === 'lost';
  }

  /**
   * True if the database is up to date: no claim or commit is in flight or has an unknown result, and all outcomes are
   * written. Outcomes that the database keeps rejecting are ignored.
   */
  get isRecorded(): boolean {
    return (
      this.outbox.size === this.outbox.parked &&
      !this.hasRequestInFlight &&
      !this.#reconcileReason &&
      !this.running.committing
    );
  }

  get isIdle(): boolean {
    const unstarted = this.buffer.size + this.#refused.size + (this.chunks?.size ?? 0);
    return this.running.size + unstarted === 0 && this.isRecorded;
  }

  /**
   * The number of slots that a claim may fill. Buffered jobs go first, so this is 0 while the buffer has jobs. The
   * number never exceeds the free space in `outbox`, the queue of unwritten outcomes. A job must not start if its
   * outcome could not be queued.
   */
  get freeSlots(): number {
    if (this.buffer.size > 0) return 0;
    return Math.min(this.chunks?.slotsForOthers ?? this.slots.free, this.outbox.capacity);
  }

  /** True if the bucket would start a new job of its lane at once. */
  get isAvailable(): boolean {
    return this.#state === 'serving' && this.freeSlots > 0 && this.claimFailures.count === 0;
  }

  get pollSituation(): PollSituation {
    return {
      claiming: this.#state === 'serving',
      // If the bucket knows of no due jobs, report unlimited slots, so that it keeps polling even when all slots are
      // taken. Such a bucket is not notified when a slot becomes free.
      freeSlots: this.poll.mayHaveWork ? this.freeSlots : Infinity,
      areSlotsReserved: this.slots.areSomeReserved,
      wakeupsExpected: this.parts.messages.connected,
    };
  }

  whenRecorded(): Promise<void> {
    return this.#recordedWaiters.wait(this.isRecorded);
  }

  whenIdle(): Promise<void> {
    return this.#idleWaiters.wait(this.isIdle);
  }

  /** Returns every claim that this bucket knows about, whether the job is buffered, running or finished. */
  knownClaims(): ClaimRef[] {
    const all = [
      ...this.buffer.jobs(),
      ...this.#refused,
      ...(this.chunks?.jobs() ?? []),
      ...this.running.heldClaims(),
      ...this.outbox.claims(),
    ];
    return all.map(({ id, claimSeq }) => ({ id, claimSeq }));
  }

  /**
   * Releases this many of the slots that were reserved for the claim request in flight, because running jobs now occupy
   * them.
   */
  markSlotsFilled(slots: number): void {
    if (!this.#request) return;
    const count = Math.min(slots, this.#request.slots);
    this.#request.slots -= count;
    this.slots.unreserve(count);
  }

  /** Builds a request for this bucket. Fields that the caller leaves out claim nothing and record nothing. */
  request(fields: Partial<ExchangeRequest>): ExchangeRequest {
    const { served, settings } = this.parts;
    return {
      bucket: this.ref,
      handlers: served.runnable,
      priorityBoostMs: settings.priorityBoostMs,
      settle: [],
      progress: [],
      want: 0,
      cursors: {},
      suspect: false,
      wait: false,
      ...fields,
    };
  }

  /** Marks a claim request as in flight, and reserves `slots` slots for its jobs until `endRequest` is called. */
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

  /**
   * Updates the bucket if a reply from the database says that the bucket is lost, drained or paused. Called for every
   * reply, whether the request claimed jobs or recorded outcomes.
   */
  applyReply(request: ExchangeRequest, answer: ExchangeAnswer, tookMs: number): void {
    this.#isPaused = answer.paused;
    const last = answer.claimed.at(-1);
    if (last) this.buffer.measure(tookMs, last);
    if (!answer.owned) this.lose();
    else if (answer.completing && !this.hasEnded) {
      this.finish();
      this.row.markDrainedByHand();
      this.options.onEnded('drained');
    } else if (answer.paused) this.releaseUnstarted(this.takeUnstarted());
    this.parts.events.emit('round_trip', {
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

  /** Notes that a claim may have been committed although its reply did not arrive. This replaces any other reason. */
  markReplyLost(): void {
    this.#reconcileReason = 'unknown_commit';
  }

  /** Makes the claimer look for orphaned claims. If a search is already required, its reason stays. */
  requireReconcile(reason: ReconcileReason): void {
    this.#reconcileReason ??= reason;
  }

  markReconciled(): void {
    this.#reconcileReason = undefined;
  }

  /** Takes newly claimed jobs. Jobs claimed for a free slot start at once, and jobs claimed ahead go to the buffer. */
  accept(jobs: readonly ClaimedJob[]): void {
    const nowMs = this.parts.clock.monotonicMs();
    const { canceled, withdrawn } = this.#request ?? {};
    for (const job of jobs) {
      const handler = this.parts.served.claimable.get(job.name);
      if (canceled?.has(job.id) && (canceled.get(job.id) ?? job.claimSeq) === job.claimSeq)
        this.#dropCanceled(job);
      else if (this.hasEnded || !handler || withdrawn?.has(job.name)) this.releaseUnstarted([job]);
      else this.#take(job, handler, nowMs);
    }
  }

  /** Claims from the oldest job again, because the cursors may have skipped the jobs of a new handler. */
  followHandlers(): void {
    if (this.hasEnded) return;
    const { served, chunks, cursors } = this.parts;
    if (served.chunkHandlers.size > 0) this.chunks ??= new BucketChunks(chunks, this);
    this.cursors.stop();
    this.cursors = new StreamCursors(cursors, this.ref, () => this.wake());
    this.wake();
  }

  /** Leaves the jobs of a removed or hung handler to the other nodes, unless those jobs have started. */
  withdraw(name: string): void {
    if (this.hasEnded) return;
    if (this.#request) (this.#request.withdrawn ??= new Set()).add(name);
    this.#hasLostHandler ||= this.unrecordedJobs().some((job) => job.name === name);
    this.chunks?.forget(name);
    this.releaseUnstarted(this.takeUnstarted((job) => job.name === name));
    // The other nodes do not know when the retries of this bucket are due.
    this.#wakeOtherNodes({ behind: true });
  }

  /** Returns the jobs that are running, or whose outcomes are not written yet. */
  unrecordedJobs(): JobFacts[] {
    return [...this.running.jobs(), ...this.outbox.claims()];
  }

  /** Removes and returns the jobs that wait in the buffer or for their chunk, or those that `which` selects. */
  takeUnstarted(which?: (job: ClaimedJob) => boolean): ClaimedJob[] {
    return [...this.buffer.takeAll(which), ...(this.chunks?.takeAll(which) ?? [])];
  }

  /** Releases claimed jobs whose handlers were never called. This does not count as an attempt. */
  releaseUnstarted(jobs: readonly ClaimedJob[]): void {
    for (const job of jobs) {
      this.outbox.add(job, releaseOf(job, this.ref));
      this.parts.limits.notStarted(job);
    }
    this.parts.recorder.trigger();
  }

  /**
   * Notifies the bucket that there may be work, now or after `dueInMs`. Each claim scans the pending jobs from where
   * the last claim stopped. `behind` means that the new job may sort before that position, so a normal claim would miss
   * it.
   *
   * @param stepInMs - If above 0, another node should claim first, and this bucket claims after this time.
   */
  wake({ dueInMs = 0, behind, ticket, hasLimits }: WakeupHint = {}, stepInMs = 0): void {
    if (behind) this.cursors.behind();
    // A bucket that steps in usually finds nothing, so it leaves the store to say whether an admission is needed.
    if (dueInMs <= 0 && stepInMs <= 0 && (ticket === undefined || hasLimits)) this.admissions.wake();
    const { clock, claimer } = this.parts;
    if (dueInMs > 0) this.poll.dueIn(clock.monotonicMs(), dueInMs);
    else if (stepInMs <= 0) this.poll.wake(ticket !== undefined);
    else return claimer.triggerIn(this.poll.postpone(clock.monotonicMs(), stepInMs));
    claimer.trigger();
  }

  /**
   * Notes that a job of this bucket is pending again, and is due after `delayMs`. If `delayMs` is `undefined`, the job
   * has kept its old due time, as after a release.
   */
  dueAgain(delayMs: number | undefined): void {
    const hint = delayMs === undefined ? { behind: true } : { dueInMs: delayMs };
    this.wake(hint);
    if (delayMs === undefined || this.hasEnded || this.#hasLostHandler) this.#wakeOtherNodes(hint);
    else this.#hasUnsharedDueTime = true;
  }

  /**
   * Cancels a job in this bucket, and returns true if the job was running or buffered here. Without `claimSeq`, any
   * claim of the job matches.
   */
  cancel(jobId: string, claimSeq: string | undefined): boolean {
    const matches = (job: ClaimRef): boolean =>
      job.id === jobId && (claimSeq ?? job.claimSeq) === job.claimSeq;
    const buffered = this.takeUnstarted(matches);
    for (const job of buffered) this.#dropCanceled(job);
    // The canceled job may have been in a due chunk, which kept the bucket from claiming.
    if (this.chunks && buffered.length > 0) this.#notifyWaiters();
    if (this.running.abort('canceled', matches) || buffered.length > 0) return true;
    this.#request?.canceled.set(jobId, claimSeq);
    return false;
  }

  /**
   * Called after the database has crashed or failed over, and may have lost commits. Drops the claims that `isVoid`
   * selects, and then looks for two kinds of jobs:
   *
   * - If a job's outcome was lost, the job may be assigned to this bucket again.
   * - If a job's claim was lost, the job is pending again, at a position that this bucket has already scanned.
   */
  afterFailover(isVoid: (claim: ClaimRef) => boolean): void {
    this.takeUnstarted(isVoid);
    this.running.abort('lost', isVoid);
    this.requireReconcile('unknown_commit');
    this.dueAgain(undefined);
  }

  /** Suspends or resumes the bucket. In the state `held`, the bucket claims no jobs and starts no buffered jobs. */
  hold(held: boolean): void {
    if (this.hasEnded) return;
    this.#state = held ? 'held' : 'serving';
    this.wake();
  }

  /** Moves the bucket to the state `finishing`, which stops claims and releases the buffered jobs. */
  finish(): void {
    if (this.hasEnded) return;
    this.#state = 'finishing';
    this.cursors.stop();
    this.releaseUnstarted(this.takeUnstarted());
    this.slots.wants(false);
    this.parts.claimer.trigger();
    // This bucket may be the only one that knows when the next job is due, so pass that time on to other nodes.
    const dueInMs = this.poll.dueInMs(this.parts.clock.monotonicMs());
    if (dueInMs < Infinity) this.#wakeOtherNodes({ dueInMs });
  }

  /** Marks the bucket as taken away from this node (`lost`). Drops the buffered jobs and aborts the running jobs. */
  lose(): void {
    if (this.#state === 'lost') return;
    this.takeUnstarted();
    this.finish();
    this.#state = 'lost';
    this.running.abort('lost');
    this.parts.events.emit('bucket_superseded', { bucket: this.ref.id, lane: this.ref.lane });
    this.options.onEnded('lost');
  }

  /**
   * Releases the jobs that are still running, and any job whose outcome the database keeps rejecting. This is the last
   * step of draining a bucket. Returns the number of running jobs that were released.
   */
  release(): number {
    this.outbox.beginLastFlush();
    this.parts.recorder.trigger();
    return this.running.release();
  }

  /** Cleans up when the worker no longer claims jobs or records outcomes for this bucket. */
  close(): void {
    this.finish();
    this.claimFailures.forget();
    this.recordFailures.forget();
    this.parts.faults.forget(this.ref.id);
  }

  /**
   * Starts buffered jobs, and notifies any code that waits for this bucket to change. Called after a database reply or
   * a failed request, for example.
   */
  changed(): void {
    this.advance();
    this.#notifyWaiters();
  }

  /**
   * Starts as many buffered jobs as possible, and reports to the node's slot pool whether the bucket wants more slots.
   */
  advance(): void {
    const nowMs = this.parts.clock.monotonicMs();
    this.#startBuffered(nowMs);
    const mayClaim =
      this.poll.mayHaveWork && !this.hasRequestInFlight && this.claimFailures.waitMs(nowMs) === 0;
    const hasJobs = this.buffer.size > 0 || this.chunks?.hasDue === true;
    this.slots.wants(this.#mayStart() && (mayClaim || hasJobs));
  }

  /**
   * Called when there is no claim to send for this bucket. Emits the `pace` and `idle` events if needed, and returns
   * the milliseconds until the next poll.
   */
  rest(nowMs: number): number {
    const { events } = this.parts;
    const { id, lane } = this.ref;
    if (this.#hasUnsharedDueTime) this.#shareDueTimeIfFull(nowMs);
    const situation = this.pollSituation;
    const pace = this.poll.newPace(situation);
    if (pace) events.emit('pace', { bucket: id, lane, ...pace });
    if (!this.#idleEmitted && this.isIdle) {
      this.#idleEmitted = true;
      this.#hasLostHandler = false;
      events.emit('idle', { bucket: id, lane });
    }
    return this.poll.mayHaveWork ? Infinity : this.poll.nextInMs(nowMs, situation);
  }

  /** Starts, gathers or buffers a job, unless the gate refuses the job. */
  #take(job: ClaimedJob, handler: RegisteredHandler, nowMs: number): void {
    const { gate, limits } = this.parts;
    const refusal =
      limits.ignored.check(job, handler) ??
      gate.check(job, handler.definition, limits.twins?.detours.get(job));
    if (refusal) void this.#settleRefused(job, refusal);
    else if (!job.started) this.buffer.add(job, nowMs);
    else if (!this.chunks?.gather(job, nowMs)) this.running.start(job, 0);
  }

  async #settleRefused(job: ClaimedJob, refusal: Refusal | Promise<Refusal>): Promise<void> {
    this.#refused.add(job);
    this.parts.limits.notStarted(job);
    const { settlement } = await refusal;
    // Mark the job as not started. If the node then loses the claim, no lost execution is reported.
    this.outbox.add(settlement.outcome === 'failed' ? job : { ...job, started: false }, settlement);
    this.#refused.delete(job);
    this.parts.recorder.trigger();
  }

  /**
   * Drops a job that was canceled before starting, and frees the job's permits. The database did not free the permits
   * when it canceled the job, because it cannot know that the handler was never called.
   */
  #dropCanceled(job: ClaimedJob): void {
    this.parts.running.lateOutcomes.noteStopped(job, 'released');
    if (job.permits) this.parts.limits.releaseKept(job);
    this.parts.limits.notStarted(job);
  }

  #slotFree(tookMs: number, nowMs: number): void {
    this.buffer.count(tookMs, nowMs);
    this.#startBuffered(nowMs);
    this.#notifyWaiters();
  }

  #mayStart(): boolean {
    return this.#state === 'serving' && this.outbox.capacity > 0;
  }

  #startBuffered(fromMs: number): void {
    const { chunks } = this;
    let nowMs = fromMs;
    chunks?.startDue(this.#mayStartChunk);
    while (
      this.#mayStart() &&
      this.buffer.hasNext(nowMs) &&
      (chunks?.slotsForOthers ?? this.slots.free) > 0 &&
      nowMs < this.#beginTimeSlice()
    ) {
      const { job, sinceMs } = this.buffer.next();
      if (!chunks?.gather(job, sinceMs)) this.running.start(job, nowMs - sinceMs);
      chunks?.endTurnOfOthers();
      chunks?.startDue(this.#mayStartChunk);
      // Read the clock again, because the handler may have blocked the event loop.
      nowMs = this.parts.clock.monotonicMs();
    }
  }

  /**
   * Opens a time slice for starting jobs if none is open, and returns the end time of the slice. Jobs that do not fit
   * into the slice start in the next event loop tick.
   */
  #beginTimeSlice(): number {
    if (this.#sliceEndsMs !== undefined) return this.#sliceEndsMs;
    setImmediate(() => {
      this.#sliceEndsMs = undefined;
      this.buffer.noteTick(this.parts.clock.monotonicMs());
      inOwnContext(() => this.advance());
    });
    this.parts.claimer.trigger();
    return (this.#sliceEndsMs = this.parts.clock.monotonicMs() + TIME_SLICE_MS);
  }

  #notifyWaiters(): void {
    this.#idleEmitted = false;
    this.parts.claimer.trigger();
    if (!this.isRecorded) return;
    this.#recordedWaiters.notify();
    if (this.isIdle) this.#idleWaiters.notify();
  }

  /**
   * Sends the next due time to the other nodes if no slot is free, because this bucket may then be unable to start a
   * retry on time.
   */
  #shareDueTimeIfFull(nowMs: number): void {
    if (this.freeSlots > 0) return;
    this.#hasUnsharedDueTime = false;
    const dueInMs = this.poll.dueInMs(nowMs);
    if (dueInMs < Infinity) this.#wakeOtherNodes({ dueInMs });
  }

  #wakeOtherNodes(hint: WakeupHint): void {
    this.parts.messages.newWorkElsewhere(this.ref.lane, rankOf('normal'), hint);
  }
}
