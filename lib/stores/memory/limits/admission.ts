/** An admission in the memory store. It gathers the first jobs of the key queues, and `store/rules/admission.ts` chooses among them. */
import { isDeepStrictEqual } from 'node:util';
import { uuidv7 } from 'uuidv7';
import { FAIR_ROUND_EVERY } from '../../../jobs/turns.js';
import type { AdmissionAnswer, AdmissionRequest, DeclaredLimit } from '../../../store/limit-store.js';
import {
  type Admissions,
  type Candidate,
  chooseAdmissions,
  type DueJob,
  goesFirst,
  type Permit,
  UNCONFIRMED_MS,
} from '../../../store/rules/admission.js';
import { canRun, isSuspect } from '../../../store/rules/claims.js';
import type { Contender } from '../cluster-table.js';
import type { MemoryJob } from '../memory-job.js';
import { claimedStreams, dueJobs, isAmong } from '../memory-queue.js';
import type { MemoryData } from '../memory-session.js';
import { isResumed, later, type Listed, type QueueStream } from './key-queues.js';

/** A bucket whose jobs wait for other jobs to end asks again after this time, even without a wakeup. */
const POLL_MS = 1_000;
/** A permit is left to another bucket for this long. A full or dead node must not stop the others. */
const OFFER_MS = 1_250;
/** A bucket that has left a permit checks after this time whether the permit was taken. */
const RECHECK_MS = 100;
/** A bucket that was too busy for an offer keeps its free slots for this long. */
const RESERVE_MS = 1_000;
/** An admission searches this often behind the queues whose permits go to other buckets. */
const MAX_ROUNDS = 5;

interface QueuedCandidate extends Candidate {
  readonly job: MemoryJob;
  /** The other bucket that would admit the job. */
  readonly rival?: Contender;
}

export function admit(data: MemoryData, request: AdmissionRequest, now: Date): AdmissionAnswer {
  const { bucket: ref, want, wantAhead, handlers, limits, priorityBoostMs } = request;
  const { mayClaim, ...standing } = data.cluster.standingOf(ref);
  const nothing = { ...standing, claimed: [], cutOff: false, counted: false, busy: false };
  const bucket = data.cluster.bucket(ref);
  const nowMs = now.getTime();
  // The handlers of the bucket's last admission have been called by now. Their starts count from here, which is never too early.
  const last = bucket?.contender?.start;
  if (last && !last.isConfirmed)
    Object.assign(last, { atMs: Math.min(nowMs, last.atMs + UNCONFIRMED_MS), isConfirmed: true });
  if (!bucket || !mayClaim) return { ...nothing, nextDueInMs: undefined, pendingInMs: undefined };
  const unlimited = claimedStreams(data.jobs, ref);
  let pendingMs = Math.min(...unlimited.map(({ jobs }) => jobs.first?.scheduledAt.getTime() ?? Infinity));
  const inMs = (ms: number): number | undefined => (ms === Infinity ? undefined : ms - nowMs);
  if (want + wantAhead === 0) return { ...nothing, nextDueInMs: 0, pendingInMs: inMs(pendingMs) };

  const own = (bucket.contender ??= {
    request,
    kind: JSON.stringify([ref.lane, ref.priority, handlers, limits, priorityBoostMs]),
    slots: 0,
  });
  const search = new Search(data, request, now);
  let choice = search.choose(() => rivalsOf(data, own, now));
  for (
    let round = 1;
    round < MAX_ROUNDS && choice.chosen.length === 0 && choice.leftPermits.size > 0;
    round += 1
  )
    choice = search.choose(() => rivalsOf(data, own, now));
  const { chosen, cutOff, hadPermits } = choice;

  const start = (own.start = { atMs: nowMs, isConfirmed: false });
  const served = { atMs: nowMs, id: uuidv7() };
  let counted = false;
  const claimed = chosen.map(({ job: { job }, begun }) => {
    const { wokenInARow, queues } = data.limits;
    const queue = queues.of(job);
    const turns = job.state.limits?.turns ?? [];
    for (const turn of turns) {
      counted = data.limits.countStart(turn, search.declared(turn.limit), start) || counted;
      wokenInARow.set(turn.limit, isResumed(job) ? (wokenInARow.get(turn.limit) ?? 0) + 1 : 0);
    }
    if (queue && turns.some(({ key, rateKey }) => key || rateKey)) queue.served = served;
    return data.jobs.claim(job, ref, now, { isAhead: !begun });
  });

  const hasLeft = search.leftPermits.size > 0;
  const missedOffer = nowMs - (own.offeredAtMs ?? nowMs) >= OFFER_MS;
  // A bucket that claims ahead has quick handlers, so it will have a free slot in a moment.
  const hasBufferRoom = want + wantAhead > Math.max(want, claimed.length);
  own.slots = Math.max(want - claimed.filter(({ begun }) => begun).length, hasBufferRoom ? 1 : 0);
  if (claimed.length > 0 || missedOffer || !(hadPermits || hasLeft)) own.offeredAtMs = undefined;
  // The bucket keeps slots free. Otherwise less urgent jobs would fill them before a permit is free.
  if (hadPermits || !search.hasDueQueues) own.reservedUntilMs = undefined;
  else if (missedOffer) own.reservedUntilMs = nowMs + RESERVE_MS;
  if (pendingMs <= nowMs && (own.reservedUntilMs ?? 0) > nowMs) pendingMs = own.reservedUntilMs ?? pendingMs;

  const nextMs = hadPermits ? nowMs : Math.min(search.nextMs, hasLeft ? nowMs + RECHECK_MS : Infinity);
  return { ...nothing, claimed, cutOff, counted, nextDueInMs: inMs(nextMs), pendingInMs: inMs(pendingMs) };
}

/** Returns the jobs that other buckets under the same limits would admit now. A tester's node does not poll, and takes no part. */
function rivalsOf(data: MemoryData, own: Contender, now: Date): QueuedCandidate[] {
  const { cluster } = data;
  const polls = ({ bucket }: AdmissionRequest): boolean => !!cluster.node(bucket.node)?.registration.graceMs;
  const found = new Map<string, QueuedCandidate>();
  for (const { contender: rival, ref } of polls(own.request) ? cluster.buckets.values() : []) {
    if (
      !rival?.slots ||
      rival.kind === own.kind ||
      !polls(rival.request) ||
      !cluster.standingOf(ref).mayClaim
    )
      continue;
    if (now.getTime() - (rival.offeredAtMs ?? Infinity) >= OFFER_MS) continue;
    if (!rival.request.limits.some(({ name }) => own.request.limits.some((limit) => limit.name === name)))
      continue;
    const request = { ...rival.request, want: rival.slots, wantAhead: 0, suspect: true, alone: false };
    for (const { job } of new Search(data, request, now).choose(() => []).chosen)
      if (!isFor(own.request, job.job)) found.set(job.id, { ...job, rival });
  }
  return [...found.values()];
}

/** Finds the jobs that one bucket could admit. It parks and unparks queues, but changes no job. */
class Search {
  /** When a queue that gave no job is worth the next check. */
  nextMs = Infinity;
  hasDueQueues = false;
  readonly leftPermits = new Set<string>();
  readonly #max: number;

  constructor(
    private readonly data: MemoryData,
    private readonly request: AdmissionRequest,
    private readonly now: Date,
  ) {
    this.#max = request.want + request.wantAhead;
  }

  declared(name: string): DeclaredLimit | undefined {
    return this.request.limits.find((limit) => limit.name === name);
  }

  choose(findRivals: () => QueuedCandidate[]): Admissions<QueuedCandidate> {
    const { data, request, now } = this;
    const queues = [...data.limits.queues.streams.values()]
      .filter(({ of }) => isServed(request, of))
      .flatMap((stream) => this.#search(stream));
    const [unlimited, rivals] =
      queues.length > 0
        ? [dueJobs(data.jobs, { ...request, suspect: false }, this.#max, now).map(dueJobOf), findRivals()]
        : [[], []];
    const choice = chooseAdmissions(request, { nowMs: now.getTime(), queues, unlimited, rivals });
    for (const id of choice.leftPermits) this.leftPermits.add(id);
    for (const { rival } of choice.leftTo) if (rival) rival.offeredAtMs ??= now.getTime();
    return choice;
  }

  /** Returns the first jobs of the first queues of a stream that have room at all of their permits. */
  #search(stream: QueueStream): QueuedCandidate[][] {
    const nowMs = this.now.getTime();
    for (;;) {
      const hasUnparked = this.#unpark(stream);
      const found: QueuedCandidate[][] = [];
      const toPark: [Listed, Permit][] = [];
      let enough = this.#max;
      for (const listed of stream.ready) {
        if (listed.atMs > nowMs) this.nextMs = Math.min(this.nextMs, listed.atMs);
        if (listed.atMs > nowMs || found.length >= enough) break;
        this.hasDueQueues = true;
        const permits = this.#permitsOf(listed.head);
        const lacking = permits.find(({ room }) => room === 0);
        if (lacking) toPark.push([listed, lacking]);
        const jobs = lacking ? [] : this.#firstJobs(listed, permits, found.length + 1);
        if (jobs.length > 0) found.push(jobs);
        if (!lacking) this.nextMs = Math.min(this.nextMs, nowMs + POLL_MS);
        // No more queues can start a job than a permit that all of them need has room for.
        if (jobs.length > 0)
          enough = Math.min(enough, ...permits.map(({ room, isShared }) => (isShared ? room : Infinity)));
      }
      for (const [listed, permit] of toPark) stream.put(listed, permit);
      // An unparked queue that lacks another permit leaves its room to the next one.
      if (hasUnparked && toPark.length > 0) continue;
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

  /** Makes as many parked queues ready as their permits have room for. Returns whether there were any. */
  #unpark(stream: QueueStream): boolean {
    const gates = [];
    // The first closed gate is checked too, because this node's limits may differ from those that closed it.
    for (const gate of stream.gates) if (gates.push(gate) && gate.atMs > this.now.getTime()) break;
    let hasUnparked = false;
    for (const gate of gates) {
      const head = gate.queues.first?.head;
      const permit = head && this.#permitsOf(head).find(({ id }) => id === gate.id);
      if (permit && (permit.freeAtMs ?? 0) !== gate.atMs) stream.rest(gate, permit);
      for (
        let room = Math.min(permit?.room ?? Infinity, this.#max);
        room > 0 && gate.queues.first;
        room -= 1
      ) {
        stream.put(gate.queues.first);
        hasUnparked = true;
      }
    }
    return hasUnparked;
  }

  /** A strictly ordered queue offers only its first job. Other queues offer as many as they have permits for, and fewer as their rank increases. */
  #firstJobs({ queue, head }: Listed, permits: readonly Permit[], rank: number): QueuedCandidate[] {
    const { data, request, now } = this;
    const { turns = [], order } = head.state.limits ?? {};
    const isOrdered = order !== 'none';
    const first = this.declared(turns[0]?.limit ?? '');
    const isStrict = isOrdered && first && data.limits.numbersOf(first).concurrency === 1;
    const count = Math.min(
      this.#max,
      Math.floor((3 * this.#max) / rank) + 1,
      ...permits.map(({ room }) => room),
    );
    const isFairRound = turns.some(
      ({ limit }) => (data.limits.wokenInARow.get(limit) ?? 0) >= FAIR_ROUND_EVERY - 1,
    );
    const found: QueuedCandidate[] = [];
    for (const { job, atMs } of queue.jobs) {
      if (atMs > now.getTime()) break;
      if (!isAmong(job, request)) continue;
      const { state } = job;
      const isLikeHead = !isOrdered || job === head || isDeepStrictEqual(state.limits?.turns, turns);
      const mayStart =
        state.status === 'pending' && state.scheduledAt <= now && (request.suspect || !isSuspect(state));
      if (mayStart && isLikeHead && isFor(request, job)) {
        const due = dueJobOf(job);
        const since = later(due, queue.served);
        const first =
          isResumed(job) && goesFirst({ ...due, isOrdered, wasQueueServed: since !== due }, isFairRound);
        found.push({ ...due, job, since, permits, goesFirst: first, isSuspect: isSuspect(state) });
      }
      if (isStrict || found.length === count) break;
    }
    return found;
  }

  #permitsOf({ state }: MemoryJob): Permit[] {
    return (state.limits?.turns ?? [])
      .flatMap((turn) => this.data.limits.permits(turn, this.declared(turn.limit), this.now))
      .map((permit) => (this.leftPermits.has(permit.id) ? { ...permit, room: 0 } : permit));
  }
}

function isServed({ bucket, handlers }: AdmissionRequest, work: QueueStream['of']): boolean {
  return (
    work.lane === bucket.lane &&
    (bucket.priority ?? work.priority) === work.priority &&
    canRun(handlers, work)
  );
}

function isFor(
  request: AdmissionRequest,
  { job: { name, version, priority }, state: { lane } }: MemoryJob,
): boolean {
  return isServed(request, { name, version, priority, lane });
}

function dueJobOf({ id, priority, state: { scheduledAt, executions } }: MemoryJob): DueJob {
  return { id, priority, atMs: scheduledAt.getTime(), executions };
}
