/**
 * Decides which jobs with limits a bucket may claim. Such a claim is called an admission. The jobs that wait for the
 * same limit keys form a queue. The memory store reads the first jobs of each queue that has free permits, calls
 * `chooseAdmissions`, and claims the chosen jobs before any other admission runs.
 *
 * PostgreSQL has the same rules in the SQL functions `choose_in_fair_order`, `rate_room` and `look_at_lines`.
 *
 * The order also holds between lanes, and between nodes with different handlers: a bucket leaves a permit free for a more
 * urgent or older job of another bucket. That job competes only after a bucket with a free slot has tried to claim it, so a
 * job that no node can run blocks no permit. If the other bucket is dead or busy, the permit stays unused for about a second.
 * A bucket that was too busy then keeps its next free slots empty for up to a second, so that jobs without limits cannot
 * always take them.
 */
import { isDeepStrictEqual } from 'node:util';
import { claimOrder, PRIORITY_RANKS, type PriorityRank } from '../../jobs/definition/priority.js';
import { holdKeyOf, type JobPermits, LOOP_EXECUTIONS, type Permit } from '../../jobs/rules/permits.js';
import type { AdmissionRequest, DeclaredLimit, HeldPermit, LimitNumbers } from '../limits/limit-store.js';
import {
  type Budget,
  CONFIRMATION_MS,
  type Spender,
  UNCONFIRMED_MS,
  weighCosts,
  type Weighing,
} from './budgets.js';

const WOKEN_HEAD_START_MS = 0.001;
/** The search for the jobs of other buckets counts at most this many free slots for each kind of bucket. */
const MAX_RIVAL_SLOTS = 1_000;
/** `LimitStore.hasWaitingJobs` reads at most this many queues, and returns true if there may be more. */
export const MAX_WAITING_READ = 1_000;

/**
 * One condition that a limit sets for giving out a permit. For example, the concurrency or the rate must allow another
 * job, or a pause or hold must be over.
 */
export interface Quota {
  readonly kind: 'pause' | 'hold' | 'rate' | 'cost' | 'concurrency' | 'breaker' | 'suspect';
  /** All jobs that compete for this quota use the same id. */
  readonly id: string;
  /** The number of jobs that this quota lets start now. For a rate with a cost, `budget` decides instead. */
  readonly capacity: number;
  readonly budget?: Budget;
  /** When the quota lets a job start again, if that depends only on time. */
  readonly freeAtMs?: number | undefined;
  /** True if a job that counts against this quota must start immediately, and so may not wait in the node's buffer. */
  readonly needsSlot?: boolean;
  /** True if the quota has no key, so all jobs under the limit count against it. */
  readonly isShared?: boolean;
}

export interface Start {
  readonly atMs: number;
  readonly isConfirmed: boolean;
}

/**
 * The current state of a limit for one concurrency key and one rate key, with the concurrency and rate that apply now.
 */
export interface LimitKeyState extends LimitNumbers {
  readonly isPaused: boolean;
  /** The number of jobs and hung handlers that hold a permit for the key. */
  readonly running: number;
  /** The job starts that count against the rate limit for this key, earliest first. */
  readonly starts: readonly Start[];
  /** Replaces `starts` if the rate has a cost. */
  readonly budget?: Budget | undefined;
  /**
   * When the hold on the whole limit ends, or 0 if there is none. `keyHeldUntilMs` is the same for the hold on this
   * key.
   */
  readonly allHeldUntilMs: number;
  readonly keyHeldUntilMs: number;
  /** The key of the job's circuit breaker, and how many jobs that breaker lets start once its hold is over. */
  readonly breaker?: { readonly key: string; readonly capacity: number } | undefined;
}

/** Lists the quotas that must all have capacity before a job gets this permit. */
export function quotasOf(permit: Permit, state: LimitKeyState, nowMs: number): Quota[] {
  const { limit, key, rateKey } = permit;
  const { concurrency, rateLimit, running, starts, budget, allHeldUntilMs, keyHeldUntilMs, breaker } = state;
  const quotas: Quota[] = [];
  const add = (kind: Quota['kind'], quotaKey: string, fields: Omit<Quota, 'kind' | 'id'>): void =>
    void quotas.push({ kind, id: quotaId(kind, limit, quotaKey), isShared: quotaKey === '', ...fields });
  if (state.isPaused) add('pause', '', { capacity: 0 });
  if (allHeldUntilMs > nowMs) add('hold', '', { capacity: 0, freeAtMs: allHeldUntilMs });
  if (keyHeldUntilMs > nowMs) add('hold', holdKeyOf(permit), { capacity: 0, freeAtMs: keyHeldUntilMs });
  if (budget) add('cost', rateKey, { capacity: Infinity, budget, needsSlot: true });
  else if (rateLimit) add('rate', rateKey, { ...rateCapacity(starts, rateLimit, nowMs), needsSlot: true });
  if (concurrency)
    add('concurrency', key, { capacity: Math.max(0, concurrency - running), needsSlot: key === '' });
  // A job in a node's buffer would still start after the breaker has opened.
  if (breaker) add('breaker', breaker.key, { capacity: breaker.capacity, needsSlot: true });
  return quotas;
}

export function quotaId(kind: Quota['kind'], limit: string, key: string): string {
  return `${kind} ${limit}\t${key}`;
}

/** True if the key of the permit has used up its concurrency. `quotasUnder` lists the quotas of that permit. */
export function isFull(
  { limit: name, concurrency }: HeldPermit,
  quotasUnder: (limit: DeclaredLimit) => Quota[],
): boolean {
  const quotas = quotasUnder({ name, concurrency, keyed: { concurrency: true, rateLimit: true }, jobs: [] });
  return quotas.some(({ kind, capacity }) => kind === 'concurrency' && capacity === 0);
}

/** True if a job with these limits needs one of the permits. */
export function needsOneOf(
  limits: Pick<JobPermits, 'turns'> | undefined,
  permits: readonly Pick<Permit, 'limit' | 'key'>[],
): boolean {
  return permits.some((one) =>
    limits?.turns.some(({ limit, key }) => limit === one.limit && key === one.key),
  );
}

/** Returns how many starts a rate allows now. If it allows none, the result also says when to try again. */
export function rateCapacity(
  starts: readonly Start[],
  { max, durationMs }: NonNullable<LimitNumbers['rateLimit']>,
  nowMs: number,
): Pick<Quota, 'capacity' | 'freeAtMs'> {
  for (let index = Math.max(0, starts.length - max); index < starts.length; index += 1) {
    const { atMs, isConfirmed } = starts[index] as Start;
    if (atMs + durationMs + (isConfirmed ? 0 : UNCONFIRMED_MS) <= nowMs) continue;
    const capacity = max - (starts.length - index);
    return capacity > 0
      ? { capacity }
      : { capacity, freeAtMs: Math.max(atMs + durationMs, isConfirmed ? 0 : nowMs + CONFIRMATION_MS) };
  }
  return { capacity: max };
}

/** A sort position: a time, with an id to break ties. */
export interface Position {
  readonly atMs: number;
  readonly id: string;
}

/** A job that is due. Its sort position is its due time and its id. */
export interface DueJob extends Position {
  readonly priority: PriorityRank;
  /** The number of executions that the job has started. */
  readonly executions: number;
}

export interface Candidate extends DueJob {
  /**
   * The job's due time, or the last start of a job with the same limit keys, whichever is later. Sorting by this value
   * keeps the backlog of one key from delaying other keys.
   */
  readonly since: Position;
  /**
   * True if the job is resuming after a sleep or a wait, and may start before the other due jobs of its priority. The
   * function `goesFirst` decides this.
   */
  readonly goesFirst: boolean;
  /** True if the job was running during two or more node crashes. */
  readonly isSuspect: boolean;
  readonly quotas: readonly Quota[];
  /** Set if the job has a rate with a cost. */
  readonly spender?: Spender | undefined;
  /** Only for the job of a rival: the priority that the trials of that rival share. */
  readonly trialPriority?: PriorityRank | undefined;
}

/**
 * Decides whether a job that resumes after a sleep or a wait starts before the other due jobs of its priority. Usually
 * it does. But the other jobs could starve if a job sleeps in a loop, or if one limit key has more resuming jobs than
 * the last claim took. In these two cases, resuming jobs lose their head start in one of every `FAIR_ROUND_EVERY`
 * claims.
 */
export function goesFirst(
  job: { executions: number; isOrdered: boolean; wasQueueServed: boolean },
  isFairRound: boolean,
): boolean {
  return !isFairRound || (job.executions < LOOP_EXECUTIONS && (job.isOrdered || !job.wasQueueServed));
}

export interface AdmissionFacts<Job extends Candidate> {
  readonly nowMs: number;
  /**
   * The jobs that wait for the same limit keys form a queue. This field has the first due jobs of each queue whose
   * permits are all available. A strictly ordered queue contributes only one job.
   */
  readonly queues: readonly (readonly Job[])[];
  /** The first due jobs without limits that the bucket could claim. */
  readonly unlimited: readonly DueJob[];
  /**
   * The jobs with limits that other buckets would claim now, and that this bucket cannot run. They compete with this
   * bucket's jobs for permits.
   */
  readonly rivals: readonly Job[];
}

export interface Admissions<Job> {
  /** The jobs to claim, in order. If `started` is false, the job goes into the node's buffer instead of starting. */
  readonly chosen: readonly { readonly job: Job; readonly started: boolean }[];
  /** True if `chosen` ends early, because no slot is free and the next job may not wait in the node's buffer. */
  readonly cutOff: boolean;
  /** True if at least one job got all of its permits, even if a job without limits then won its slot. */
  readonly hadPermits: boolean;
  /**
   * The ids of the permits that this bucket leaves unused, because jobs of other buckets should get them first.
   * `leftTo` lists those jobs.
   */
  readonly leftPermits: ReadonlySet<string>;
  readonly leftTo: readonly Job[];
  /** Undefined if no job has a rate with a cost. */
  readonly weighing: Weighing | undefined;
  /** The priority that this bucket's trials share, if it has any. */
  readonly trialPriority: PriorityRank | undefined;
}

export function chooseAdmissions<Job extends Candidate>(
  request: Pick<AdmissionRequest, 'want' | 'wantAhead' | 'suspect' | 'alone' | 'priorityBoostMs'>,
  { nowMs, queues, unlimited, rivals }: AdmissionFacts<Job>,
): Admissions<Job> {
  const max = request.want + request.wantAhead;
  const heads = queues.flatMap(([head]) => head ?? []);
  // A job that resumes after a sleep or a wait should start first. So treat it as slightly older than the oldest job of
  // its priority.
  const firstMs = new Map<number, number>();
  const limited = [...heads, ...rivals].map(({ priority, since }) => ({ priority, atMs: since.atMs }));
  for (const { priority, atMs } of [...limited, ...unlimited])
    firstMs.set(priority, Math.min(atMs - WOKEN_HEAD_START_MS, firstMs.get(priority) ?? Infinity));
  const trialPriority = PRIORITY_RANKS.findLast((rank) =>
    heads.some((job) => job.priority === rank && wouldBeTrial(job)),
  );
  const positioned = (job: Job, { atMs, id }: Position, ofTrials = trialPriority): DueJob => {
    if (wouldBeTrial(job)) return { ...job, atMs, id, priority: ofTrials ?? job.priority };
    return job.goesFirst ? { ...job, atMs: firstMs.get(job.priority) ?? atMs, id: '' } : { ...job, atMs, id };
  };
  const level = ({ priority, atMs }: DueJob): number =>
    claimOrder(priority, nowMs - atMs, request.priorityBoostMs);
  const inClaimOrder = (a: DueJob, b: DueJob): number => level(b) - level(a) || byPosition(a, b);
  const inFairOrder = (jobs: readonly Job[], ofTrials?: PriorityRank): Job[] =>
    jobs
      .map((job) => ({ job, position: positioned(job, job.since, ofTrials) }))
      .sort(
        (a, b) =>
          inClaimOrder(a.position, b.position) ||
          byPosition(a.job.since, b.job.since) ||
          byPosition(a.job, b.job),
      )
      .map(({ job }) => job);

  const firstHeads = new Set(inFairOrder(heads).slice(0, max));
  const candidates = inFairOrder(queues.filter(([head]) => head && firstHeads.has(head)).flat());
  const suspects: Quota[] = [{ kind: 'suspect', id: 'suspect', capacity: Number(request.suspect) }];
  const crowded = findLosers(candidates, (job) =>
    job.isSuspect ? [...job.quotas, ...suspects] : job.quotas,
  );
  const permitted = candidates.filter((job) => !crowded.has(job));
  const spenders = permitted.flatMap(({ spender }) => spender ?? []);
  const weighing = spenders.length > 0 ? weighCosts(spenders, nowMs, request.priorityBoostMs) : undefined;
  const own = weighing ? permitted.filter(({ id }) => !weighing.refused.has(id)) : permitted;
  // Each bucket must rank these jobs alike, or two buckets would leave a permit to each other. So the priority of the trials
  // comes only from the jobs that both buckets see.
  const contest = rivals.length > 0 ? [...own, ...rivals] : [];
  const sharedPriority = PRIORITY_RANKS.findLast((rank) =>
    contest.some((job) => wouldBeTrial(job) && (job.trialPriority ?? trialPriority) === rank),
  );
  const outranked = findLosers(inFairOrder(contest, sharedPriority), (job) => job.quotas);
  const leftPermits = new Set(own.flatMap((job) => outranked.get(job) ?? []));
  const winners = own.filter((job) => !outranked.has(job));

  // Jobs with limits (`winners`) and jobs without limits compete for the free slots, by priority and due time. This
  // only decides how many slots go to `winners`. Those slots are filled in the order of `winners`, which is fair across
  // limit keys.
  const positions = winners.map((job) => positioned(job, job)).sort(inClaimOrder);
  const slots = [
    ...positions.map((position, index) => ({ position, job: winners[index] })),
    ...(request.alone || winners.length === 0 ? [] : unlimited).map((position) => ({
      position,
      job: undefined,
    })),
  ]
    .sort((a, b) => inClaimOrder(a.position, b.position))
    .slice(0, max);
  const cut = slots.findIndex(
    ({ position, job }, index) =>
      index >= request.want &&
      ((job ?? position).executions > 0 || job?.quotas.some(({ needsSlot }) => needsSlot)),
  );
  return {
    chosen: slots
      .slice(0, cut < 0 ? max : cut)
      .flatMap(({ job }, index) => (job ? [{ job, started: index < request.want }] : [])),
    cutOff: cut >= 0,
    hadPermits: winners.length > 0,
    weighing,
    trialPriority,
    leftPermits,
    leftTo: rivals.filter((job) => !outranked.has(job) && job.quotas.some(({ id }) => leftPermits.has(id))),
  };
}

/**
 * True if a breaker of the job is open. Such jobs get no head start and share one priority, so the job that has been due
 * the longest is the trial, and jobs that always fail cannot take every trial. The shared priority is the highest among
 * them, because the urgent jobs wait for that trial too.
 */
function wouldBeTrial({ quotas }: Candidate): boolean {
  return quotas.some(({ kind, capacity }) => kind === 'breaker' && capacity < Infinity);
}

/**
 * Hands out the capacity of the quotas in the order of `jobs`. Returns the jobs for which a quota was used up, each with
 * the ids of those quotas.
 */
function findLosers<Job>(jobs: readonly Job[], needs: (job: Job) => readonly Quota[]): Map<Job, string[]> {
  const demand = new Map<string, number>();
  const losers = new Map<Job, string[]>();
  for (const job of jobs) {
    for (const { id, capacity } of needs(job)) {
      const count = (demand.get(id) ?? 0) + 1;
      demand.set(id, count);
      if (count > capacity) losers.set(job, [...(losers.get(job) ?? []), id]);
    }
  }
  return losers;
}

export function laterPosition(position: Position, other: Position | undefined): Position {
  return other && byPosition(other, position) > 0 ? other : position;
}

export function byPosition(a: Position, b: Position): number {
  return a.atMs - b.atMs || Number(a.id > b.id) - Number(a.id < b.id);
}

/**
 * Returns the time by which a job is sorted among the ordered jobs of its limit key. A job that has already run is
 * sorted by its enqueue time. A delayed job that has not run yet is sorted by its due time.
 */
export function orderedPositionMs(executions: number, createdAt: Date, scheduledAt: Date): number {
  return executions > 0 ? createdAt.getTime() : Math.max(createdAt.getTime(), scheduledAt.getTime());
}

/**
 * Groups the rivals that can run the same jobs, and adds up the free slots of each group. A group must be searched as one
 * bucket, because separate searches would all find the same first jobs.
 */
export function groupRivals<Rival extends { readonly kind: string; readonly slots: number }>(
  rivals: readonly Rival[],
): { members: [Rival, ...Rival[]]; slots: number }[] {
  const groups = new Map<string, { members: [Rival, ...Rival[]]; slots: number }>();
  for (const rival of rivals) {
    const group = groups.get(rival.kind);
    group?.members.push(rival);
    const slots = Math.min(MAX_RIVAL_SLOTS, (group?.slots ?? 0) + rival.slots);
    groups.set(rival.kind, { members: group?.members ?? [rival], slots });
  }
  return [...groups.values()];
}

/** True if a bucket's handlers and limits are unchanged, so that what its rivals know about the bucket is still right. */
export function runsSameJobs(before: AdmissionRequest, now: AdmissionRequest): boolean {
  return isDeepStrictEqual(before.handlers, now.handlers) && isDeepStrictEqual(before.limits, now.limits);
}
