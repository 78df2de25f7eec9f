/**
 * Claims jobs that have concurrency or rate limits, in the memory store. Such a claim is called an admission, and
 * `MemoryLimits` starts it by calling `admit`. Jobs with limits wait in queues (see `key-queues.ts`). This file
 * collects the first jobs of those queues, and `store/rules/admission.ts` chooses which of them to claim.
 *
 * Buckets that share a limit but run different jobs are called rivals. A bucket may leave a free permit of the limit
 * for a rival, which is called an offer.
 */
import { isDeepStrictEqual } from 'node:util';
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import { withoutCosts } from '../../../jobs/rules/permits.js';
import type { AdmissionAnswer, AdmissionRequest } from '../../../store/limits/limit-store.js';
import {
  type Admissions,
  type Candidate,
  chooseAdmissions,
  type DueJob,
  goesFirst,
  groupRivals,
  laterPosition,
  type Quota,
  runsSameJobs,
} from '../../../store/rules/admission.js';
import { chargesOf, UNCONFIRMED_MS } from '../../../store/rules/budgets.js';
import { isSuspect } from '../../../store/rules/claims.js';
import {
  isFairRound,
  LimitSearch,
  MAX_ROUNDS,
  needsExpiry,
  OFFER_MS,
  POLL_MS,
  RECHECK_MS,
  RESERVE_MS,
  servesWork,
  slotsLeft,
} from '../../../store/rules/limit-search.js';
import { newId } from '../../../support/randomness.js';
import type { Contender } from '../cluster-table.js';
import type { MemoryJob } from '../memory-job.js';
import { claimableStreams, dueJobs, passesOnlyFilter } from '../memory-queue.js';
import type { MemoryData } from '../memory-session.js';
import { isResumed, type ListedQueue, type QueueStream } from './key-queues.js';

interface QueuedCandidate extends Candidate {
  readonly job: MemoryJob;
  /** The other buckets that could claim this job. Not set for the jobs that the requesting bucket can run. */
  readonly rivals?: readonly Contender[];
}

export function admit(data: MemoryData, request: AdmissionRequest, now: Date): AdmissionAnswer {
  const { bucket: ref, want, wantAhead, handlers, limits, priorityBoostMs } = request;
  const { mayClaim, ...ownership } = data.cluster.ownershipOf(ref);
  const emptyReply = { ...ownership, claimed: [], cutOff: false, counted: false, busy: false };
  const bucket = data.cluster.bucket(ref);
  const nowMs = now.getTime();
  if (bucket?.contender) confirmStarts(data, bucket.contender, new Set(request.uncalledIds), nowMs);
  if (!bucket || !mayClaim) return { ...emptyReply, nextDueInMs: undefined, pendingInMs: undefined };
  const unlimited = claimableStreams(data.jobs, ref);
  let pendingMs = Math.min(...unlimited.map(({ jobs }) => jobs.first?.scheduledAt.getTime() ?? Infinity));
  const inMs = (ms: number): number | undefined => (ms === Infinity ? undefined : ms - nowMs);
  if (want + wantAhead === 0) return { ...emptyReply, nextDueInMs: 0, pendingInMs: inMs(pendingMs) };

  const before = bucket.contender;
  if (before && !runsSameJobs(before.request, request)) bucket.contender = undefined;
  const own = (bucket.contender ??= {
    request,
    kind: JSON.stringify([
      ref.lane,
      ref.priority,
      handlers,
      limits,
      featuresOf(data, request),
      priorityBoostMs,
    ]),
    slots: 0,
    starts: before?.starts ?? [],
  });
  const { breakers } = data.limits;
  breakers.noteEndedTrials((trial) => data.jobs.held(trial) !== undefined, now);
  const search = new CandidateSearch(data, request, now);
  let choice: Admissions<QueuedCandidate>;
  let needsSearch: boolean;
  let round = 0;
  do {
    choice = search.choose(() => rivalsOf(data, own, now));
    for (const budget of choice.weighing?.changed ?? []) data.limits.budgets.saveWait(budget);
    needsSearch = search.needsAnotherRound(choice);
    round += 1;
  } while (needsSearch && round < MAX_ROUNDS);
  const { chosen, cutOff, hadPermits } = choice;

  const served = { atMs: nowMs, id: newId() };
  let counted = false;
  const claimed = chosen.map(({ job: { job, spender }, started }) => {
    const { wokenInARow, queues } = data.limits;
    const queue = queues.of(job);
    const permits = job.state.limits?.turns ?? [];
    const charges = spender && chargesOf(spender, nowMs);
    const start = { jobId: job.id, atMs: nowMs, isConfirmed: false, charges };
    own.starts.push(start);
    for (const charge of charges?.filter(({ cost }) => cost > 0) ?? []) {
      data.limits.budgets.add({ ...charge, amount: charge.cost }, nowMs, job.id);
      counted = true;
    }
    for (const permit of permits) {
      counted = data.limits.countStart(permit, search.declared(permit.limit), start) || counted;
      wokenInARow.set(permit.limit, isResumed(job) ? (wokenInARow.get(permit.limit) ?? 0) + 1 : 0);
    }
    if (queue && permits.some(({ key, rateKey }) => key || rateKey)) queue.served = served;
    const claim = data.jobs.claim(job, ref, now, { isAhead: !started });
    let isTrial = false;
    for (const permit of permits) {
      const open = data.limits.openBreaker(permit, search.declared(permit.limit));
      if (open) breakers.beginTrial(permit.limit, open, claim);
      isTrial ||= open !== undefined;
    }
    return isTrial || charges
      ? { ...claim, ...(isTrial && { isTrial }), ...(charges && { charges }) }
      : claim;
  });

  const hasLeftPermits = search.leftPermits.size > 0;
  const missedOffer = nowMs - (own.offeredAtMs ?? nowMs) >= OFFER_MS;
  own.slots = slotsLeft(request, claimed);
  if (claimed.length > 0 || missedOffer || !(hadPermits || hasLeftPermits)) own.offeredAtMs = undefined;
  // If a bucket was too busy to take a permit that was left for it, the bucket reserves its slots for a while.
  // Otherwise, less urgent jobs without limits would fill the slots before the next permit is free.
  if (hadPermits || !search.hasDueQueues) own.reservedUntilMs = undefined;
  else if (missedOffer) own.reservedUntilMs = nowMs + RESERVE_MS;
  if (pendingMs <= nowMs && (own.reservedUntilMs ?? 0) > nowMs) pendingMs = own.reservedUntilMs ?? pendingMs;

  // After the last round, further budgets may hide jobs that could start.
  const hasMore = hadPermits || (needsSearch && !!choice.weighing?.spent.size);
  const nextMs = hasMore ? nowMs : Math.min(search.nextMs, hasLeftPermits ? nowMs + RECHECK_MS : Infinity);
  return { ...emptyReply, claimed, cutOff, counted, nextDueInMs: inMs(nextMs), pendingInMs: inMs(pendingMs) };
}

/**
 * Confirms the start times of the jobs whose handlers the bucket has called by now. The current time is a safe value,
 * because the real start cannot have been later.
 */
function confirmStarts(
  data: MemoryData,
  contender: Contender,
  uncalledIds: ReadonlySet<string>,
  nowMs: number,
): void {
  for (const start of contender.starts) {
    if (uncalledIds.has(start.jobId)) continue;
    Object.assign(start, { atMs: Math.min(nowMs, start.atMs + UNCONFIRMED_MS), isConfirmed: true });
    for (const charge of start.charges ?? []) data.limits.budgets.confirm(charge, start.jobId, nowMs);
  }
  contender.starts = contender.starts.filter(({ isConfirmed }) => !isConfirmed);
}

/**
 * Returns the jobs that compete with this bucket's jobs for a limit: other buckets would claim them now, and this
 * bucket cannot run them. Nodes of the test kit (registered without `graceMs`) do not poll, so they take no part in
 * this competition.
 */
function rivalsOf(data: MemoryData, own: Contender, now: Date): QueuedCandidate[] {
  const { cluster } = data;
  const polls = ({ bucket }: AdmissionRequest): boolean => !!cluster.node(bucket.node)?.registration.graceMs;
  const rivals: Contender[] = [];
  for (const { contender: rival, ref } of polls(own.request) ? cluster.buckets.values() : []) {
    if (
      !rival?.slots ||
      rival.kind === own.kind ||
      !polls(rival.request) ||
      !cluster.ownershipOf(ref).mayClaim
    )
      continue;
    if (now.getTime() - (rival.offeredAtMs ?? Infinity) >= OFFER_MS) continue;
    if (rival.request.limits.some(({ name }) => own.request.limits.some((limit) => limit.name === name)))
      rivals.push(rival);
  }
  const found = new Map<string, QueuedCandidate>();
  for (const { members, slots } of groupRivals(rivals)) {
    const request = { ...members[0].request, want: slots, wantAhead: 0, suspect: true, alone: false };
    const { chosen, trialPriority } = new CandidateSearch(data, request, now).choose(() => []);
    for (const { job } of chosen)
      if (!canRunJob(data, own.request, job.job))
        found.set(job.id, { ...job, trialPriority, rivals: members });
  }
  return [...found.values()];
}

/**
 * Finds the jobs with limits that a bucket could claim. A search may set aside queues that lack a permit and bring them
 * back later, but it never changes a job.
 */
class CandidateSearch extends LimitSearch {
  constructor(
    private readonly data: MemoryData,
    private readonly request: AdmissionRequest,
    private readonly now: Date,
  ) {
    super(request, data.limits);
  }

  choose(findRivals: () => QueuedCandidate[]): Admissions<QueuedCandidate> {
    const { data, request, now } = this;
    const queues = [...data.limits.queues.streams.values()]
      .filter(({ work: of }) => servesWork(request, of))
      .flatMap((stream) => this.#search(stream));
    const [unlimited, rivals] =
      queues.length > 0
        ? [dueJobs(data.jobs, { ...request, suspect: false }, this.max, now).map(dueJobOf), findRivals()]
        : [[], []];
    const choice = chooseAdmissions(request, { nowMs: now.getTime(), queues, unlimited, rivals });
    for (const rival of choice.leftTo.flatMap((job) => job.rivals ?? [])) rival.offeredAtMs ??= now.getTime();
    return choice;
  }

  /**
   * Returns the first jobs of the first few queues in `stream`, as one list for each queue. If a limit has no free
   * permit for a queue, that queue is left out, and is set aside (parked) until a permit is free.
   */
  #search(stream: QueueStream): QueuedCandidate[][] {
    const nowMs = this.now.getTime();
    for (;;) {
      const hasUnparked = this.#unpark(stream);
      const found: QueuedCandidate[][] = [];
      const toPark: [ListedQueue, Quota][] = [];
      let maxQueues = this.max;
      let hasSkipped = false;
      for (const listed of stream.ready) {
        if (isReservedForOthers(this.data, this.request, listed.head)) {
          hasSkipped = true;
          continue;
        }
        if (listed.atMs > nowMs) this.nextMs = Math.min(this.nextMs, listed.atMs);
        if (listed.atMs > nowMs || found.length >= maxQueues) break;
        this.hasDueQueues = true;
        const quotas = this.#quotasOf(listed.head);
        const lacking = quotas.find(({ capacity }) => capacity === 0);
        if (lacking) toPark.push([listed, lacking]);
        const jobs = lacking ? [] : this.#firstJobs(listed, quotas, found.length + 1);
        if (jobs.length > 0) found.push(jobs);
        if (!lacking) this.nextMs = Math.min(this.nextMs, nowMs + POLL_MS);
        // A limit without a key is shared by all its queues, so read no more queues than that limit has free permits.
        if (jobs.length > 0)
          maxQueues = Math.min(
            maxQueues,
            this.maxJobs(quotas),
            ...quotas.map(({ capacity, isShared }) => (isShared ? capacity : Infinity)),
          );
      }
      for (const [listed, quota] of toPark) stream.put(listed, quota);
      // A queue that was woken because one limit has room may be blocked by another limit, or reserved for other
      // nodes. Search again, so that the next waiting queue can use the first limit's free permit.
      if (hasUnparked && (toPark.length > 0 || (hasSkipped && found.length === 0))) continue;
      const timed = stream.gates.from(({ atMs }) => atMs > nowMs).next().value;
      this.nextMs = Math.min(
        this.nextMs,
        timed?.atMs ?? Infinity,
        stream.gates.first?.atMs === 0 ? nowMs + POLL_MS : Infinity,
      );
      this.hasDueQueues ||= stream.gates.size > 0;
      return found;
    }
  }

  /**
   * Moves queues that were blocked by a limit back to the list of ready queues, as far as the limit now has free
   * permits. Returns `true` if any queue was moved.
   */
  #unpark(stream: QueueStream): boolean {
    const gates = [];
    // A gate groups the queues that wait for the same permit, and stores when that permit becomes free. Check all gates
    // that are due, and one more. That gate's time may be wrong if it was computed by a node with different limit
    // settings.
    // A budget is only checked when its time has come, because only a choice can tell whether a job fits.
    for (const gate of stream.gates) {
      const isDue = gate.atMs <= this.now.getTime();
      if (isDue || !gate.isForBudget) gates.push(gate);
      if (!isDue) break;
    }
    let hasUnparked = false;
    for (const gate of gates) {
      const head = gate.queues.first?.head;
      const quota = head && this.#quotasOf(head).find(({ id }) => id === gate.id);
      if (quota && (quota.freeAtMs ?? 0) !== gate.atMs) stream.updateGateTime(gate, quota);
      for (
        let capacity = Math.min(quota?.capacity ?? Infinity, this.max);
        capacity > 0 && gate.queues.first;
        capacity -= 1
      ) {
        stream.put(gate.queues.first);
        hasUnparked = true;
      }
    }
    return hasUnparked;
  }

  /**
   * Returns the jobs that could start from the front of one queue. A strictly ordered queue gives only its first job.
   * For other queues, the number of jobs is capped by the free permits, and shrinks as `rank` (the queue's position in
   * the search) grows.
   */
  #firstJobs({ queue, head }: ListedQueue, quotas: readonly Quota[], rank: number): QueuedCandidate[] {
    const { data, request, now } = this;
    const { turns: permits = [], order } = head.state.limits ?? {};
    const isOrdered = order !== 'none';
    const [first] = permits;
    const isStrict =
      isOrdered && first && data.limits.numbersAt(first, this.declared(first.limit))?.concurrency === 1;
    const count = this.countToRead(quotas, rank);
    const isFair = isFairRound(permits, data.limits.wokenInARow);
    const hasBudget = quotas.some(({ budget }) => budget);
    const found: QueuedCandidate[] = [];
    for (const { job, atMs } of queue.jobs) {
      if (atMs > now.getTime()) break;
      if (!passesOnlyFilter(job, request)) continue;
      const { state } = job;
      const isLikeHead =
        !isOrdered ||
        job === head ||
        isDeepStrictEqual(withoutCosts(state.limits?.turns), withoutCosts(permits));
      const mayStart =
        state.status === 'pending' && state.scheduledAt <= now && (request.suspect || !isSuspect(state));
      if (mayStart && isLikeHead && canRunJob(data, request, job)) {
        const due = dueJobOf(job);
        const since = laterPosition(due, queue.served);
        const first =
          isResumed(job) && goesFirst({ ...due, isOrdered, wasQueueServed: since !== due }, isFair);
        const spender = hasBudget
          ? this.spenderOf(
              quotas,
              {
                jobId: job.id,
                claimSeq: state.claimSeq,
                queue: queue.id,
                priority: job.priority,
                sinceMs: since.atMs,
                permits: state.limits?.turns,
                isResumed: isResumed(job),
              },
              needsExpiry(quotas) ? { ...state, name: job.job.name, metadata: job.job.metadata } : undefined,
            )
          : undefined;
        found.push({ ...due, job, since, quotas, spender, goesFirst: first, isSuspect: isSuspect(state) });
      }
      if (isStrict || found.length === count) break;
    }
    return found;
  }

  #quotasOf(job: MemoryJob): Quota[] {
    return this.quotasOf(job.state.limits?.turns ?? [], isResumed(job));
  }
}

function canRunJob(data: MemoryData, request: AdmissionRequest, job: MemoryJob): boolean {
  const { name, version } = job.job;
  return (
    servesWork(request, { name, version, priority: job.priority, lane: job.state.lane }) &&
    !isReservedForOthers(data, request, job)
  );
}

/** True if the job is reserved for the nodes that know a feature, and the requesting node is not one of them. */
function isReservedForOthers(data: MemoryData, request: AdmissionRequest, { state }: MemoryJob): boolean {
  return !!state.limits?.turns.some(
    ({ limit, key }) => limit === FEATURE_LIMIT && !featuresOf(data, request).includes(key),
  );
}

function featuresOf({ cluster }: MemoryData, { bucket }: AdmissionRequest): readonly string[] {
  return cluster.node(bucket.node)?.registration.features ?? [];
}

function dueJobOf({ id, priority, state: { scheduledAt, executions } }: MemoryJob): DueJob {
  return { id, priority, atMs: scheduledAt.getTime(), executions };
}
