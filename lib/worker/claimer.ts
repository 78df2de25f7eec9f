/** The first of the two loops: it claims jobs. */
import { setImmediate } from 'node:timers';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import type { Wakeup, WakeupHint } from '../store/cluster-coordinator.js';
import type { JobQueue } from '../store/job-queue.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import type { ClaimedJob, ExchangeAnswer, ExchangeRequest } from '../store/exchange.js';
import type { NewJob } from '../store/new-job.js';
import { type AdmissionAnswer, LIMITS_LANE } from '../store/limit-store.js';
import { faultKindOf, mayBeOneRow } from '../store/store-fault.js';
import { inOwnContext } from '../support/timing/clock.js';
import { Loop } from '../support/timing/loop.js';
import type { WorkerBucket } from './bucket.js';
import type { NodeLimits } from './node-limits.js';
import { Suspects } from './slots.js';
import type { Strays } from './strays.js';
import type { NodeBasics } from './node-basics.js';

/** One claim takes no more, however many slots are free: its reply must arrive in time, and the next one leaves at once. */
export const MOST_CLAIMS = 1_000;

/** The database counts a start for a rate 5 s beyond its window. A node that hears of it later, as after a freeze, must not make it. */
const COUNTED_FOR_MS = 4_500;

export interface ClaimerParts extends NodeBasics {
  readonly queue: Pick<JobQueue, 'insertClaimed'>;
  readonly exchanger: Pick<JobQueue, 'exchange'>;
  readonly handlers: HandlerRegistry;
  readonly limits: NodeLimits;
  readonly suspects: Suspects;
  readonly strays: Strays;
}

/**
 * The loop that keeps a node supplied. In each round every bucket that may have work, and has room for it, sends one claim; they
 * travel together. A saturated bucket does not poll; an idle one waits for a wakeup, its next due job or its poll.
 *
 * It must never claim for a bucket whose last claim has an unknown commit: a blind retry would strand what the lost reply had claimed.
 */
export class Claimer extends Loop {
  #unregister: (() => void)[] = [];
  #rounds = 0;
  /** Rises when a limit may have been paused, held or lowered. */
  #limitChanges = 0;
  readonly #insertFault = new Throttle();
  readonly #exchange = (request: ExchangeRequest): Promise<ExchangeAnswer> =>
    this.parts.exchanger.exchange(request);

  constructor(
    private readonly parts: ClaimerParts,
    private readonly buckets: ReadonlySet<WorkerBucket>,
  ) {
    super(parts.clock, (error) => void parts.faults.failed('turn', error));
  }

  /** Hears of work and of cancels, in this process and the cluster. */
  listen(): void {
    const { messages, events } = this.parts;
    this.#unregister = [
      messages.onWakeup((wakeup) => {
        events.meter?.woken();
        this.wake(wakeup, wakeup.lane);
        if (this.parts.limits.isActive) this.#wakeForLimits(wakeup);
      }),
      messages.onCatchUp(() => this.wake({ behind: true })),
      messages.onSignal((signal) => {
        if (signal.kind === 'cancel') this.cancel(signal.jobId, signal.claimSeq);
      }),
      // Without wakeups buckets poll more often.
      events.on('coordinator', this.poke),
    ];
  }

  stopListening(): void {
    for (const unregister of this.#unregister.splice(0)) unregister();
  }

  /** The buckets of one lane, or all. */
  wake(hint: WakeupHint = {}, lane?: string): void {
    for (const bucket of this.buckets) {
      if (lane !== undefined && bucket.ref.lane !== lane) continue;
      // Whoever pauses or drains something says `behind`.
      if (hint.behind) bucket.buffer.doubt();
      bucket.wake(hint);
    }
  }

  /** Returns whether the job was running or buffered on this node. */
  cancel(jobId: string, claimSeq: string | undefined): boolean {
    let wasHere = false;
    for (const bucket of this.buckets) {
      if (!bucket.cancel(jobId, claimSeq)) continue;
      wasHere = true;
      this.parts.events.emit('canceled', { jobId, claimSeq: claimSeq ?? '' });
    }
    return wasHere;
  }

  /** Takes new jobs of this process as its own claims, if it can start them now. `JobTaker` of the intake describes the result. */
  insertClaimed(jobs: readonly NewJob[]): Promise<boolean> | undefined {
    const bucket = this.parts.queue.insertClaimed && this.#bucketFor(jobs);
    return bucket && inOwnContext(() => this.#insertClaimed(bucket, jobs));
  }

  /** A turn may be free for any lane: also after a rescue or a release, which say `behind`. */
  #wakeForLimits({ lane, behind }: Wakeup): void {
    if (lane !== LIMITS_LANE && !behind) return;
    const hasChanged = lane === LIMITS_LANE && behind;
    if (hasChanged) this.#limitChanges += 1;
    for (const bucket of this.buckets) {
      // What was admitted and has not begun gives its turns back.
      if (hasChanged) bucket.giveBack(bucket.buffer.takeAll(({ turns }) => turns !== undefined));
      bucket.wake();
    }
  }

  protected override round(): Promise<unknown> | number {
    const buckets = [...this.buckets];
    const requests: Promise<void>[] = [];
    let restMs = Infinity;
    // They take turns at being the first, who finds the free slots and may ask for a suspect.
    for (const bucket of [...buckets.splice(this.#rounds % buckets.length), ...buckets]) {
      const next = this.#serve(bucket);
      if (typeof next === 'number') restMs = Math.min(restMs, next);
      else requests.push(next);
    }
    if (requests.length === 0) return restMs;
    this.#rounds += 1;
    return Promise.all(requests);
  }

  /** Sends what the bucket needs most, or says in how many milliseconds it will need something. */
  #serve(bucket: WorkerBucket): Promise<void> | number {
    const { poll, buffer, outbox, claimFailures } = bucket;
    const nowMs = this.parts.clock.monotonicMs();
    if (!poll.mayHaveWork && !bucket.isAsking) poll.wakeIfDue(nowMs, bucket.pollSituation);
    bucket.advance();
    if (bucket.isAsking) return Infinity;
    if (claimFailures.waitMs(nowMs) > 0) return claimFailures.waitMs(nowMs);
    if (bucket.unsure) {
      // Not awaited, because the other buckets need not wait for it.
      void this.parts.strays.adopt(bucket);
      return Infinity;
    }
    if (bucket.state !== 'serving') return bucket.rest(nowMs);
    if (buffer.isInDoubt) return this.#check(bucket);
    if (poll.mayHaveWork) {
      const want = Math.min(bucket.freeSlots, MOST_CLAIMS);
      const wantAhead = Math.min(buffer.wanted(nowMs, want > 0), MOST_CLAIMS - want);
      // What could not start for a full outbox would only wait here.
      const fits = buffer.size + want + wantAhead <= outbox.room;
      if (fits && want + wantAhead > 0) return this.#claim(bucket, want, wantAhead);
    }
    if (bucket.countedStarts && bucket.mayAdmit) return this.#confirmStarts(bucket);
    // With all slots taken it would not learn that a fault is over.
    return claimFailures.count > 0 ? this.#check(bucket) : bucket.rest(nowMs);
  }

  /** On a node with limits an admission goes first. It leaves the slots free that belong to jobs without limits, by claim order. */
  async #claim(bucket: WorkerBucket, want: number, wantAhead: number): Promise<void> {
    const { suspects, limits, clock } = this.parts;
    const { poll, places, buffer } = bucket;
    const { generation, ...from } = places.inUse();
    bucket.beginRequest(want, wantAhead > 0);
    const suspect = ![...this.buckets].some(({ outbox }) => outbox.hasSuspect) && suspects.ask();
    const asked = { want, wantAhead, suspect, ...from };
    const learn = (count: number, isCutOff: boolean, nextDueInMs: number | undefined): void => {
      const how = count === want + wantAhead ? 'full' : isCutOff ? 'cut_off' : 'short';
      buffer.claimed(how, count);
      poll.looked(clock.monotonicMs(), {
        found: count > 0,
        more: how !== 'short' || nextDueInMs === 0,
        nextDueInMs,
      });
    };

    poll.looking();

    const admits = limits.isActive && limits.mayAdmit && bucket.mayAdmit;
    const admission = admits ? await this.#admit(bucket, asked) : undefined;
    const rest = admits ? admission && leftBy(admission, asked) : asked;
    const admitted = admission?.claimed.length ?? 0;
    if (rest && bucket.state === 'serving') {
      await this.#ask(bucket, rest, this.#exchange, ({ claimed, nextDueInMs, owned, paused }) => {
        const isShort = claimed.length < rest.want + rest.wantAhead && nextDueInMs !== 0;
        const isCutOff = nextDueInMs === 0 || admission?.cutOff === true;
        learn(admitted + claimed.length, isCutOff, sooner(nextDueInMs, admission?.nextDueInMs));
        bucket.yieldedInVain = isShort && admission?.nextDueInMs === 0;
        bucket.accept(claimed);
        if (owned && !paused) places.claimed({ floors: from.floors, generation }, claimed, isShort);
      });
    } else if (admission) {
      bucket.yieldedInVain = false;
      const { cutOff, nextDueInMs, pendingInMs } = admission;
      learn(admitted, cutOff, sooner(nextDueInMs, pendingInMs && Math.max(0, pendingInMs)));
    }
    if (suspect) suspects.asked();
    bucket.endRequest();
  }

  /** Undefined: it failed. */
  #admit(bucket: WorkerBucket, asked: Partial<ExchangeRequest>): Promise<AdmissionAnswer | undefined> {
    const admit = (request: ExchangeRequest) => this.parts.limits.admit(request, bucket.yieldedInVain);
    const sentMs = this.parts.clock.monotonicMs();
    const changes = this.#limitChanges;
    return this.#ask(bucket, asked, admit, ({ claimed, counted }, nowMs) => {
      const isStale = ({ begun }: ClaimedJob): boolean =>
        begun ? counted && nowMs - sentMs > COUNTED_FOR_MS : changes !== this.#limitChanges;
      const fresh = claimed.filter((job) => !isStale(job));
      bucket.countedStarts = counted;
      if (fresh.length < claimed.length) bucket.giveBack(claimed.filter(isStale));
      bucket.accept(fresh);
      bucket.filled(fresh.filter(({ begun }) => begun).length);
    });
  }

  /** An admission of nothing. */
  async #confirmStarts(bucket: WorkerBucket): Promise<void> {
    bucket.beginRequest(0, false);
    await this.#admit(bucket, {});
    bucket.endRequest();
  }

  async #check(bucket: WorkerBucket): Promise<void> {
    const { buffer } = bucket;
    bucket.beginRequest(0, false);
    await this.#ask(bucket, { check: buffer.beginCheck() }, this.#exchange, ({ gone, owned }, nowMs) => {
      // One that is to pause does so when it is given back; the fence drops the others.
      if (owned) bucket.giveBack(buffer.checked(gone, nowMs));
    });
    bucket.endRequest();
  }

  /** Never rejects. Undefined: it failed. */
  async #ask<Answer extends ExchangeAnswer>(
    bucket: WorkerBucket,
    asked: Partial<ExchangeRequest>,
    send: (request: ExchangeRequest) => Promise<Answer>,
    workIn: (answer: Answer, nowMs: number) => void,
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
      workIn(answer, nowMs);
      bucket.answered(request, answer, nowMs - sentMs);
      bucket.claimFailures.worked('exchange');
      return answer;
    } catch (error) {
      // An answer that was not worked in to its end is as good as a lost one.
      if (answer || faultKindOf(error) === 'unknown') bucket.unsure = 'unknown_commit';
      bucket.claimFailures.failed('exchange', error, clock.monotonicMs());
      return undefined;
    }
  }

  /** One that could start all of them now, without passing a job that this node knows to be waiting, or a poll that is due. */
  #bucketFor(jobs: readonly NewJob[]): WorkerBucket | undefined {
    const { handlers, clock } = this.parts;
    const nowMs = clock.monotonicMs();
    const ofLane = [...this.buckets].filter(
      ({ ref, state }) => ref.lane === jobs[0]?.lane && state === 'serving',
    );
    if (
      ofLane.some(
        ({ poll, paused, pollSituation }) =>
          paused || poll.mayHaveWork || poll.nextInMs(nowMs, pollSituation) === 0,
      )
    )
      return undefined;
    const runsNow = ({ name, version, delayMs, runAt, limits, batch }: NewJob): boolean => {
      const handler = handlers.find(name);
      return (
        delayMs === 0 &&
        !runAt &&
        handler !== undefined &&
        !handler.ofNode &&
        !limits &&
        !batch &&
        !handler.definition.limits &&
        version <= handler.definition.version
      );
    };
    return ofLane.find(
      ({ ref, isFallback, isAsking, unsure, freeSlots }) =>
        !isAsking &&
        !unsure &&
        !isFallback &&
        Math.min(freeSlots, MOST_CLAIMS) >= jobs.length &&
        jobs.every(
          (job) => job.lane === ref.lane && job.priority === (ref.priority ?? job.priority) && runsNow(job),
        ),
    );
  }

  async #insertClaimed(bucket: WorkerBucket, jobs: readonly NewJob[]): Promise<boolean> {
    const { queue, clock, logger } = this.parts;
    let claimed: readonly ClaimedJob[] = [];
    bucket.beginRequest(jobs.length, false);
    try {
      claimed = (await queue.insertClaimed?.(bucket.ref, jobs)) ?? [];
      return claimed.length > 0;
    } catch (error) {
      const kind = faultKindOf(error);
      if (kind === 'fatal' && !mayBeOneRow(error) && this.#insertFault.allows()) {
        logger.warn(
          `a job could not be inserted as a claim: ${redactedMessage(error)}; it takes the usual way, which is slower (said once)`,
        );
      }
      // What is wrong with the job the usual insert meets again, and tells the caller.
      if (kind !== 'unknown') return false;
      bucket.unsure = 'unknown_commit';
      bucket.claimFailures.failed('exchange', error, clock.monotonicMs());
      throw error;
    } finally {
      // The caller has its handle, and listeners have heard of the enqueue, before the handler's first line.
      setImmediate(() => {
        bucket.accept(claimed);
        bucket.endRequest();
      });
    }
  }
}

type Wanted = Pick<ExchangeRequest, 'want' | 'suspect'> & { readonly wantAhead: number };

/** What to ask for among the jobs without limits. Undefined: nothing, or none of them is due. */
function leftBy<Asked extends Wanted>(admission: AdmissionAnswer, asked: Asked): Asked | undefined {
  const { claimed, cutOff, pendingInMs = Infinity } = admission;
  const begun = claimed.filter((job) => job.begun).length;
  const want = asked.want - begun;
  // Nothing is claimed ahead past a job that waits for a slot.
  const wantAhead = cutOff ? 0 : asked.wantAhead - (claimed.length - begun);
  if (pendingInMs > 0 || want + wantAhead === 0) return undefined;
  return { ...asked, want, wantAhead, suspect: asked.suspect && !claimed.some((job) => Suspects.is(job)) };
}

function sooner(oneMs: number | undefined, otherMs: number | undefined): number | undefined {
  return oneMs === undefined ? otherMs : Math.min(oneMs, otherMs ?? Infinity);
}
