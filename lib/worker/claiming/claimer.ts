/**
 * The claimer is the loop that claims jobs for all buckets of a node, whenever a bucket or a wakeup triggers it. It
 * sends two kinds of requests: an exchange claims jobs without limits, and an admission claims jobs with limits.
 *
 * If a reply is lost, the node must ask the database which jobs the bucket holds before it claims more. Otherwise the
 * jobs in the lost reply would stay claimed and never run.
 */
import { setImmediate } from 'node:timers';
import { STEP_IN_MS, type WakeupOrder } from '../../cluster/wakeup-order.js';
import { FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import type { Availability, Wakeup, WakeupHint } from '../../store/nodes/cluster-coordinator.js';
import type { ClaimSource } from '../../store/wrappers/claimed-jobs.js';
import {
  type ClaimedJob,
  type ExchangeAnswer,
  type ExchangeRequest,
  FEW_JOBS,
} from '../../store/queue/exchange.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { type AdmissionAnswer, LIMITS_LANE } from '../../store/limits/limit-store.js';
import { faultKindOf, mayBeOneRow } from '../../store/faults/store-fault.js';
import { inOwnContext } from '../../support/timing/clock.js';
import { Loop } from '../../support/timing/loop.js';
import type { WorkerBucket } from '../buckets/bucket.js';
import type { FillRequest } from '../buckets/bucket-chunks.js';
import type { NodeLimits } from '../limits/node-limits.js';
import { Suspects } from '../buckets/slots.js';
import type { OrphanedClaims } from './orphaned-claims.js';
import { SharedPoll } from './shared-poll.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * A claim takes at most this many jobs, however many slots are free, so that the reply arrives in time. The next claim
 * follows at once.
 */
export const MAX_JOBS_PER_CLAIM = 1_000;

/**
 * A job with a rate limit is released instead of started if the reply to its claim takes longer than this, for example
 * because the process froze. The database counts the claim against the rate for the limit's window plus 5 s, so a later
 * start could exceed the rate.
 */
const MAX_ADMISSION_AGE_MS = 4_500;

/** A claim that fills chunks reads past this many jobs of other handlers. */
const FILL_READS_PAST = 2_000;

export interface ClaimerParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'debug' | 'logger' | 'faults' | 'messages'
> {
  readonly source: Pick<ClaimSource, 'queue'>;
  readonly served: ServedHandlers;
  readonly limits: NodeLimits;
  readonly suspects: Suspects;
  readonly orphanedClaims: OrphanedClaims;
  readonly wakeupOrder: WakeupOrder;
}

/** The amounts that a request asks for. */
type Wanted = Pick<ExchangeRequest, 'want' | 'suspect'> & { readonly wantAhead: number };

/** One claim of a bucket, which consists of an admission, an exchange, or both. */
interface Claim {
  readonly bucket: WorkerBucket;
  readonly asked: Wanted & Pick<ExchangeRequest, 'expectsFew' | 'cursors'>;
  /** The generation of the cursors from which the claim reads. */
  readonly generation: number;
  /** True if another node was expected to claim first, and this bucket has waited for it. */
  readonly isSteppingIn: boolean;
}

/**
 * Each time this loop runs, every bucket that may have work and has capacity sends a claim, and these claims run
 * concurrently. A bucket without free slots does not poll. An idle bucket waits for a wakeup, the next due job or the
 * next poll.
 */
export class Claimer extends Loop {
  #unregister: (() => void)[] = [];
  #rounds = 0;
  readonly #sharedPoll: SharedPoll;
  /**
   * Incremented whenever a limit may have been paused, held or lowered. The claimer compares this counter before and
   * after a request for jobs with limits, to detect that a limit changed in between.
   */
  #limitChanges = 0;
  readonly #exchange = (request: ExchangeRequest): Promise<ExchangeAnswer> =>
    this.parts.source.queue.exchange(request);

  constructor(
    private readonly parts: ClaimerParts,
    private readonly buckets: ReadonlySet<WorkerBucket>,
  ) {
    super(parts.clock, (error) => void parts.faults.failed('worker loop', error));
    this.#sharedPoll = new SharedPoll(parts, buckets, this.trigger);
    this.followHandlers();
  }

  /** Starts to claim for the node's current handlers. */
  followHandlers(): void {
    const { served, wakeupOrder } = this.parts;
    const handlers = served.runnable.map((handler) => JSON.stringify(handler));
    // A node whose handler has no limits does not look for jobs with limits, so such nodes must form a separate group.
    for (const [name, { definition }] of served.claimable) if (definition.limits) handlers.push(name);
    wakeupOrder.leaveAll();
    for (const { lane, buckets } of served.lanes)
      wakeupOrder.serve(lane, [JSON.stringify(buckets), ...handlers]);
    for (const bucket of this.buckets) bucket.followHandlers();
  }

  /** Subscribes to wakeups and cancellations, from this process and from other nodes. */
  listen(): void {
    const { messages, events, wakeupOrder } = this.parts;
    this.#unregister = [
      messages.onWakeup((wakeup) => {
        events.meter?.woken();
        this.wake(wakeup, wakeup.lane, wakeupOrder.woken(wakeup));
        if (wakeup.ticket !== undefined) return;
        const { limits } = this.parts;
        if (wakeup.lane === FEATURE_LIMIT) limits.reserved.expect();
        else if (limits.isActive) this.#wakeForLimits(wakeup);
        else if (wakeup.behind) limits.reserved.checkSoon();
        limits.noteWakeup(wakeup.lane);
      }),
      messages.onAvailability((availability) => this.#noteAvailability(availability)),
      messages.onCatchUp(() => {
        this.wake({ behind: true });
        this.parts.limits.checkNow();
      }),
      messages.onSignal((signal) => {
        if (signal.kind === 'cancel') this.cancel(signal.jobId, signal.claimSeq);
      }),
      // Buckets poll more often while wakeups cannot arrive, so recompute the poll times when the coordinator's
      // connection changes.
      events.on('coordinator', this.trigger),
    ];
  }

  stopListening(): void {
    for (const unregister of this.#unregister.splice(0)) unregister();
  }

  /** Wakes the buckets of one lane, or all buckets if `lane` is left out. */
  wake(hint: WakeupHint = {}, lane?: string, stepInMs = 0): void {
    for (const bucket of this.buckets) {
      if (lane !== undefined && bucket.ref.lane !== lane) continue;
      // A pause or a drain sends a wakeup with the `behind` flag and no ticket. Prefetched jobs may then no longer be
      // allowed to start, so they must be checked again.
      if (hint.behind && hint.ticket === undefined) {
        bucket.buffer.requestCheck();
        bucket.chunks?.requestCheck();
      }
      bucket.wake(hint, stepInMs);
    }
  }

  /** Cancels a job on this node. Returns true if the job was running or buffered here. */
  cancel(jobId: string, claimSeq: string | undefined): boolean {
    let wasHere = false;
    for (const bucket of this.buckets) {
      if (!bucket.cancel(jobId, claimSeq)) continue;
      wasHere = true;
      this.parts.events.emit('execution_aborted', { jobId, claimSeq: claimSeq ?? '' });
    }
    return wasHere;
  }

  /**
   * Inserts new jobs as already claimed by this node, and resolves to true if they were committed. Returns `undefined`
   * if the node cannot start all of them now. Rejects only if the result of the commit is unknown.
   */
  insertClaimed(jobs: readonly NewJob[]): Promise<boolean> | undefined {
    const bucket = this.#bucketFor(jobs);
    return bucket && inOwnContext(() => this.#insertClaimed(bucket, jobs));
  }

  /**
   * Wakes the buckets of all lanes if a limit may now let another job start, because a limit can span lanes. Two kinds
   * of wakeup indicate this: one for `LIMITS_LANE`, and one with the `behind` flag, which is sent when jobs are rescued
   * or released.
   */
  #wakeForLimits({ lane, behind }: Wakeup): void {
    if (lane !== LIMITS_LANE && !behind) return;
    const hasChanged = lane === LIMITS_LANE && behind;
    if (hasChanged) this.#limitChanges += 1;
    for (const bucket of this.buckets) {
      // The permits of buffered jobs were granted before the limit changed, so release these jobs and their permits.
      if (hasChanged) bucket.releaseUnstarted(bucket.takeUnstarted(({ permits }) => permits !== undefined));
      bucket.wake();
    }
  }

  /**
   * Notes whether another node has free slots. If that node has none, a claim that this node has postponed may have to
   * be sent sooner.
   */
  #noteAvailability(availability: Availability): void {
    const stepInMs = this.parts.wakeupOrder.noteAvailability(availability);
    if (stepInMs === undefined) return;
    for (const { ref, poll } of this.buckets) {
      if (ref.lane === availability.lane && poll.isPostponed)
        poll.postpone(this.parts.clock.monotonicMs(), stepInMs);
    }
    this.trigger();
  }

  protected override round(): Promise<unknown> | number {
    const buckets = [...this.buckets];
    // A request in flight reserves slots that it may not need, so the free slots are known only between requests.
    if (!buckets.some(({ hasRequestInFlight }) => hasRequestInFlight)) {
      this.parts.wakeupOrder.announce((lane) =>
        buckets.some(({ ref, isAvailable }) => ref.lane === lane && isAvailable),
      );
    }
    const requests: Promise<void>[] = [];
    let restMs = Infinity;
    // Rotate the order of the buckets to be fair. The first bucket gets the free slots, and the chance to claim a
    // suspect (a job that was running in repeated crashes).
    for (const bucket of [...buckets.splice(this.#rounds % buckets.length), ...buckets]) {
      const next = this.#serve(bucket);
      if (typeof next === 'number') restMs = Math.min(restMs, next);
      else requests.push(next);
    }
    if (requests.length === 0) return restMs;
    this.#rounds += 1;
    return Promise.all(requests);
  }

  /**
   * Sends the most urgent database request that the bucket needs, such as a claim. If no request is needed now, returns
   * the milliseconds until the next one.
   */
  #serve(bucket: WorkerBucket): Promise<void> | number {
    const { poll, buffer, chunks, outbox, claimFailures } = bucket;
    const nowMs = this.parts.clock.monotonicMs();
    if (!poll.mayHaveWork && !bucket.hasRequestInFlight && poll.wakeIfDue(nowMs, bucket.pollSituation))
      this.#sharedPoll.start(nowMs);
    bucket.advance();
    if (bucket.hasRequestInFlight) return Infinity;
    if (claimFailures.waitMs(nowMs) > 0) return claimFailures.waitMs(nowMs);
    if (bucket.reconcileReason) {
      // The search for orphaned claims is not awaited, because the other buckets do not need to wait for it.
      void this.parts.orphanedClaims.adopt(bucket);
      return Infinity;
    }
    if (bucket.state !== 'serving') return bucket.rest(nowMs);
    if (buffer.needsCheck) return this.#check(bucket);
    const fill = chunks?.nextFill();
    if (fill) return this.#fill(bucket, fill);
    if (chunks?.needsCheck(nowMs)) return this.#check(bucket);
    if (poll.mayHaveWork) {
      const want = Math.min(bucket.freeSlots, MAX_JOBS_PER_CLAIM);
      const maxAhead = chunks?.isBackedUp ? 0 : MAX_JOBS_PER_CLAIM - want;
      const wantAhead = Math.min(buffer.wanted(nowMs, want > 0), maxAhead);
      // The outbox holds the job outcomes that are not saved yet, and no job starts while it is full. So do not claim
      // more jobs than the outbox has free space for.
      const fits = buffer.size + want + wantAhead <= outbox.capacity;
      if (fits && want + wantAhead > 0) return this.#claim(bucket, want, wantAhead);
    }
    if (bucket.admissions.mayConfirm) return this.#confirmStarts(bucket);
    // After a failed request, query the database even if no slot is free. Otherwise the node would not learn that the
    // database works again.
    return claimFailures.count > 0 ? this.#check(bucket) : bucket.rest(nowMs);
  }

  /**
   * Claims up to `want` jobs for free slots and `maxAhead` jobs for the buffer. If a job with limits can probably
   * start, this takes two requests. The first (the admission) claims jobs with limits, but leaves slots free for jobs
   * without limits that should run earlier. The second request fills those slots.
   */
  async #claim(bucket: WorkerBucket, want: number, maxAhead: number): Promise<void> {
    const claim = this.#beginClaim(bucket, want, maxAhead);
    const { asked } = claim;
    const plan = this.#planAdmission(bucket);
    const admission = plan === 'send' ? await this.#admit(bucket, asked) : undefined;
    const rest = plan === 'send' ? admission && remainingRequest(admission, asked) : asked;
    if (rest && bucket.state === 'serving') {
      const request = plan === 'check' ? { ...rest, checkAdmission: true } : rest;
      await this.#send(bucket, request, this.#exchange, (answer, nowMs) => {
        if (plan === 'check') bucket.admissions.scheduleNext(nowMs, answer.nextAdmissionInMs);
        this.#applyExchange(claim, rest, answer, admission);
      });
    } else if (admission) this.#applyAdmissionAlone(claim, admission);
    this.#endClaim(claim);
  }

  /** Decides what to ask for, and reserves the slots until `#endClaim`. */
  #beginClaim(bucket: WorkerBucket, want: number, maxAhead: number): Claim {
    const { suspects, clock } = this.parts;
    const { generation, ...from } = bucket.cursors.inUse();
    const isSteppingIn = bucket.poll.isSteppingIn(clock.monotonicMs());
    const expectsFew = bucket.poll.beginPoll(clock.monotonicMs());
    // A few jobs fit into the free slots, and a claim for the buffer would start the buffer's timer needlessly.
    const wantAhead = expectsFew && want > FEW_JOBS ? 0 : maxAhead;
    bucket.beginRequest(want, wantAhead > 0);
    const suspect = ![...this.buckets].some(({ outbox }) => outbox.hasSuspect) && suspects.beginClaim();
    const asked = { want, wantAhead, suspect, expectsFew, ...from };
    return { bucket, asked, generation, isSteppingIn };
  }

  /**
   * Decides how a claim treats jobs with limits. With `send`, an admission goes first. With `check`, the exchange asks
   * the store whether an admission is needed. With `skip`, the claim ignores these jobs.
   */
  #planAdmission({ admissions }: WorkerBucket): 'send' | 'check' | 'skip' {
    const { limits, clock, source } = this.parts;
    if (!limits.isActive || !limits.mayAdmit || !admissions.maySend) return 'skip';
    return admissions.isDue(clock.monotonicMs()) || !source.queue.features?.admissionCheck ? 'send' : 'check';
  }

  /** Applies the reply to the exchange of a claim. `sent` is what the admission, if there was one, has left to ask for. */
  #applyExchange(
    claim: Claim,
    sent: Wanted,
    answer: ExchangeAnswer,
    admission: AdmissionAnswer | undefined,
  ): void {
    const { bucket, asked, generation } = claim;
    const { claimed, nextDueInMs, nextAdmissionInMs, owned, paused } = answer;
    // The store has claimed nothing. `poll.mayHaveWork` stays true, so the next round sends the admission.
    if (nextAdmissionInMs === 0) return;
    const isShort = claimed.length < sent.want + sent.wantAhead && nextDueInMs !== 0;
    const isCutOff = nextDueInMs === 0 || admission?.cutOff === true;
    const count = (admission?.claimed.length ?? 0) + claimed.length;
    this.#noteResult(
      claim,
      count,
      isCutOff,
      sooner(nextDueInMs, admission?.nextDueInMs ?? nextAdmissionInMs),
    );
    bucket.admissions.claimEnded(isShort && admission?.nextDueInMs === 0);
    bucket.accept(claimed);
    // `cursors.claimed` schedules queries that cost more than a small claim, so only a full claim calls it.
    if (owned && !paused && !asked.expectsFew)
      bucket.cursors.claimed({ cursors: asked.cursors, generation }, claimed, isShort);
  }

  /** Notes the result of a claim that sends no exchange. `#admit` has already passed the jobs to the bucket. */
  #applyAdmissionAlone(claim: Claim, { claimed, cutOff, nextDueInMs, pendingInMs }: AdmissionAnswer): void {
    claim.bucket.admissions.claimEnded(false);
    this.#noteResult(
      claim,
      claimed.length,
      cutOff,
      sooner(nextDueInMs, pendingInMs && Math.max(0, pendingInMs)),
    );
  }

  /** Reports the number of claimed jobs to the buffer and the poll, which size and time the next claim. */
  #noteResult(claim: Claim, count: number, isCutOff: boolean, nextDueInMs: number | undefined): void {
    const { clock, events } = this.parts;
    const { bucket, asked, isSteppingIn } = claim;
    const how = count === asked.want + asked.wantAhead ? 'full' : isCutOff ? 'cut_off' : 'short';
    bucket.buffer.claimed(how, count);
    if (isSteppingIn && count > 0) events.meter?.steppedIn?.();
    bucket.poll.polled(clock.monotonicMs(), {
      count,
      more: how !== 'short' || nextDueInMs === 0,
      nextDueInMs,
    });
  }

  #endClaim({ bucket, asked }: Claim): void {
    if (asked.suspect) this.parts.suspects.endClaim();
    bucket.chunks?.endTurnOfOthers();
    bucket.endRequest();
  }

  /**
   * Claims jobs of one handler for its chunks, and reserves the one slot that a chunk needs. The claim skips the jobs
   * of other handlers, so it must move neither the bucket's cursors nor its next poll.
   */
  async #fill(bucket: WorkerBucket, fill: FillRequest): Promise<void> {
    const { cursors, cursorIds, readPast = 0 } = bucket.cursors.inUse();
    const { name, version } = fill.handler.definition;
    const want = Math.min(fill.want, MAX_JOBS_PER_CLAIM);
    const from = { cursors, cursorIds, readPast: readPast + FILL_READS_PAST };
    const asked = { want, handlers: [{ name, version }], ...from };
    const accept = (jobs: readonly ClaimedJob[]): void => {
      // A job that must run alone needs a slot of its own, so it is left to an ordinary claim.
      const alone = new Set(jobs.filter((job) => bucket.chunks?.mustRunAlone(job)));
      if (alone.size > 0) bucket.releaseUnstarted([...alone]);
      bucket.accept(jobs.filter((job) => !alone.has(job)));
      isDry = alone.size > 0 || jobs.length === 0;
    };
    // The assertion keeps TypeScript from assuming that `accept` never changes the value.
    let isDry = true as boolean;
    bucket.beginRequest(1, false);
    const answer = fill.needsPermits
      ? await this.#admit(bucket, asked, accept)
      : await this.#send(bucket, asked, this.#exchange, ({ claimed }) => accept(claimed));
    fill.end(!isDry && (answer?.claimed.length === want || answer?.nextDueInMs === 0));
    bucket.endRequest();
  }

  /**
   * Sends an admission, which claims jobs with limits. Resolves to `undefined` if the request failed.
   *
   * @param acceptFill - Set if the admission only fills chunks. This function then takes the claimed jobs.
   */
  #admit(
    bucket: WorkerBucket,
    asked: Partial<ExchangeRequest>,
    acceptFill?: (jobs: readonly ClaimedJob[]) => void,
  ): Promise<AdmissionAnswer | undefined> {
    const { admissions } = bucket;
    const uncalledIds = admissions.uncalledIds();
    const options = { alone: admissions.mayUseAllSlots, uncalledIds };
    const admit = async (request: ExchangeRequest) =>
      this.#postponeRepeat(bucket, request, await this.parts.limits.admit(request, options));
    const sentMs = this.parts.clock.monotonicMs();
    const changes = this.#limitChanges;
    if (!acceptFill) admissions.begin();
    return this.#send(bucket, asked, admit, ({ claimed, counted, nextDueInMs = Infinity }, nowMs) => {
      const isStale = ({ started }: ClaimedJob): boolean =>
        started ? counted && nowMs - sentMs > MAX_ADMISSION_AGE_MS : changes !== this.#limitChanges;
      const fresh = claimed.filter((job) => !isStale(job));
      const countedIds = counted ? claimed.flatMap(({ id, started }) => (started ? id : [])) : [];
      admissions.answered(nowMs + nextDueInMs, [...uncalledIds, ...countedIds]);
      if (fresh.length < claimed.length) bucket.releaseUnstarted(claimed.filter(isStale));
      if (acceptFill) return acceptFill(fresh);
      bucket.accept(fresh);
      bucket.markSlotsFilled(fresh.filter(({ started }) => started).length);
    });
  }

  /**
   * An admission that has claimed jobs asks to be repeated at once, because more jobs may be able to start. That is unlikely if
   * the admission has found the few jobs of a wakeup. The repeat is then postponed, and the claim after a newer wakeup replaces it.
   */
  #postponeRepeat<Answer extends AdmissionAnswer>(
    { poll }: WorkerBucket,
    { expectsFew, want }: ExchangeRequest,
    answer: Answer,
  ): Answer {
    const { claimed, cutOff, nextDueInMs } = answer;
    const hasFoundFew = claimed.length > 0 && claimed.length < Math.min(want, FEW_JOBS);
    if (!expectsFew || !hasFoundFew || cutOff || nextDueInMs !== 0) return answer;
    if (!poll.isPostponed) poll.postpone(this.parts.clock.monotonicMs(), STEP_IN_MS);
    return { ...answer, nextDueInMs: undefined };
  }

  /** Tells the database which of the jobs that count against a rate have actually started. Claims no new jobs. */
  async #confirmStarts(bucket: WorkerBucket): Promise<void> {
    bucket.beginRequest(0, false);
    await this.#admit(bucket, {});
    bucket.endRequest();
  }

  /**
   * Checks against the database whether the jobs in the buffer and in chunks may still start, and releases the jobs
   * that may not.
   */
  async #check(bucket: WorkerBucket): Promise<void> {
    const { buffer, chunks } = bucket;
    const check = [...buffer.beginCheck(), ...(chunks?.beginCheck() ?? [])];
    // A due chunk keeps its slot during the check. Otherwise another bucket could take the slot each time.
    bucket.beginRequest(chunks?.hasDue ? 1 : 0, false);
    await this.#send(bucket, { check }, this.#exchange, ({ gone, owned }, nowMs) => {
      // If a user has asked to pause one of these jobs, the release pauses it. Releasing a claim that this node no
      // longer holds is harmless, because the database ignores that release.
      if (owned)
        bucket.releaseUnstarted([...buffer.checked(gone, nowMs), ...(chunks?.checked(gone, nowMs) ?? [])]);
    });
    bucket.endRequest();
  }

  /** Sends a request for the bucket and applies the reply. Never rejects, and resolves to `undefined` on failure. */
  async #send<Answer extends ExchangeAnswer>(
    bucket: WorkerBucket,
    asked: Partial<ExchangeRequest>,
    send: (request: ExchangeRequest) => Promise<Answer>,
    applyReply: (answer: Answer, nowMs: number) => void,
  ): Promise<Answer | undefined> {
    const { clock, debug } = this.parts;
    const request = bucket.request(asked);
    let answer: Answer | undefined;

    try {
      const sentMs = clock.monotonicMs();
      await debug.reach('claim.sending', bucket.ref.id);
      answer = await send(request);
      await debug.reach('claim.answered', bucket.ref.id);
      const nowMs = clock.monotonicMs();
      applyReply(answer, nowMs);
      bucket.applyReply(request, answer, nowMs - sentMs);
      bucket.claimFailures.worked('exchange');
      return answer;
    } catch (error) {
      // A reply that was only partly applied is treated like a lost reply: both can leave orphaned claims.
      if (answer || faultKindOf(error) === 'unknown') bucket.markReplyLost();
      bucket.claimFailures.failed('exchange', error, clock.monotonicMs());
      return undefined;
    }
  }

  /**
   * Returns a bucket that can start all of these jobs now, or `undefined` if there is none. A bucket does not qualify
   * if its lane may have waiting jobs or a poll is due, because the new jobs could then overtake older ones.
   */
  #bucketFor(jobs: readonly NewJob[]): WorkerBucket | undefined {
    const { served, clock } = this.parts;
    const nowMs = clock.monotonicMs();
    const laneBuckets = [...this.buckets].filter(
      ({ ref, state }) => ref.lane === jobs[0]?.lane && state === 'serving',
    );
    if (
      laneBuckets.some(
        ({ poll, isPaused, pollSituation }) =>
          isPaused || poll.mayHaveWork || poll.nextInMs(nowMs, pollSituation) === 0,
      )
    )
      return undefined;
    const runsNow = ({ name, version, delayMs, runAt, limits, batch, fork }: NewJob): boolean => {
      const handler = served.claimable.get(name);
      return (
        delayMs === 0 &&
        !runAt &&
        handler !== undefined &&
        !limits &&
        !batch &&
        !fork &&
        !handler.definition.limits &&
        version <= handler.definition.version
      );
    };
    return laneBuckets.find(
      ({ ref, isFallback, hasRequestInFlight: isAsking, reconcileReason: unsure, freeSlots, poll }) =>
        !isAsking &&
        !unsure &&
        !isFallback &&
        // A bucket that may have to step in for another node keeps a slot free for the older job.
        Math.min(freeSlots - Number(poll.isPostponed), MAX_JOBS_PER_CLAIM) >= jobs.length &&
        jobs.every(
          (job) => job.lane === ref.lane && job.priority === (ref.priority ?? job.priority) && runsNow(job),
        ),
    );
  }

  async #insertClaimed(bucket: WorkerBucket, jobs: readonly NewJob[]): Promise<boolean> {
    const { source, clock, logger } = this.parts;
    let claimed: readonly ClaimedJob[] = [];
    bucket.beginRequest(jobs.length, false);
    try {
      claimed = await source.queue.insertClaimed(bucket.ref, jobs);
      return claimed.length > 0;
    } catch (error) {
      const kind = faultKindOf(error);
      if (kind === 'fatal' && !mayBeOneRow(error)) logger.warn('CLAIM_AT_INSERT_FAILED', { error });
      // Fall back to the normal insert. If the job itself is invalid, that insert fails too and reports the error to
      // the caller.
      if (kind !== 'unknown') return false;
      bucket.markReplyLost();
      bucket.claimFailures.failed('exchange', error, clock.monotonicMs());
      throw error;
    } finally {
      // Start the jobs in the next tick, so that the caller gets its job handle and listeners get the `enqueued` event
      // before the handler runs.
      setImmediate(() => {
        bucket.accept(claimed);
        bucket.endRequest();
      });
    }
  }
}

/**
 * After jobs with limits have been claimed, this builds a second request that fills the remaining capacity with jobs
 * that have no limits. Returns `undefined` if no capacity is left, or if no such job is due.
 */
function remainingRequest<Asked extends Wanted>(admission: AdmissionAnswer, asked: Asked): Asked | undefined {
  const { claimed, cutOff, pendingInMs = Infinity } = admission;
  const started = claimed.filter((job) => job.started).length;
  const want = asked.want - started;
  // If the claim of jobs with limits stopped early (`cutOff`), one of them may still be waiting for a slot. Do not
  // prefetch jobs without limits, because they would overtake it.
  const wantAhead = cutOff ? 0 : asked.wantAhead - (claimed.length - started);
  if (pendingInMs > 0 || want + wantAhead === 0) return undefined;
  return { ...asked, want, wantAhead, suspect: asked.suspect && !claimed.some((job) => Suspects.is(job)) };
}

function sooner(firstMs: number | undefined, secondMs: number | undefined): number | undefined {
  return firstMs === undefined ? secondMs : Math.min(firstMs, secondMs ?? Infinity);
}
