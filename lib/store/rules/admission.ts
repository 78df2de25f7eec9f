/**
 * Decides which jobs with limits a bucket may claim. A store reads the first jobs of the key queues that have room, calls
 * {@link chooseAdmissions}, and claims the chosen jobs before any other admission does.
 * PostgreSQL has the same rules in the functions `admit`, `rate_room` and `look_at_lines` of migrations 10 and 14.
 */
import { claimOrder, type PriorityRank } from '../../jobs/priority.js';
import { holdKeyOf, LOOP_EXECUTIONS, type Turn } from '../../jobs/turns.js';
import type { AdmissionRequest, LimitNumbers } from '../limit-store.js';

/** A start counts for so long beyond its window, until its node has confirmed that the handler was called. */
export const UNCONFIRMED_MS = 5_000;
const WOKEN_HEAD_START_MS = 0.001;
/** How soon a rate that waits for such a confirmation is checked again. */
const CONFIRMATION_MS = 20;

/** Something that a job needs to start: a place under a concurrency, a start under a rate, or the end of a pause or hold. */
export interface Permit {
  readonly kind: 'pause' | 'hold' | 'rate' | 'concurrency' | 'suspect';
  /** Jobs that compete for it have the same id. */
  readonly id: string;
  /** The number of jobs that can get it now. */
  readonly room: number;
  /** When it has room again, if only time can free it. */
  readonly freeAtMs?: number | undefined;
  /** A job that takes it must start at once, and cannot be claimed ahead. */
  readonly needsSlot?: boolean;
  /** It has no key, so all jobs under the limit need it. */
  readonly isShared?: boolean;
}

export interface Start {
  readonly atMs: number;
  readonly isConfirmed: boolean;
}

/** The current state of a limit for one key and rate key, with the numbers that apply now. */
export interface TurnStanding extends LimitNumbers {
  readonly isPaused: boolean;
  /** The jobs and handlers that hold a permit of the key. */
  readonly running: number;
  /** The starts under the rate key, the earliest first. */
  readonly starts: readonly Start[];
  /** The ends of the hold on all keys and of the hold on this key, or 0. */
  readonly allHeldUntilMs: number;
  readonly keyHeldUntilMs: number;
}

/** Lists what a job needs of one limit. */
export function permitsOf(turn: Turn, standing: TurnStanding, nowMs: number): Permit[] {
  const { limit, key, rateKey } = turn;
  const { concurrency, rateLimit, running, starts, allHeldUntilMs, keyHeldUntilMs } = standing;
  const permits: Permit[] = [];
  const add = (kind: Permit['kind'], of: string, fields: Omit<Permit, 'kind' | 'id'>): void =>
    void permits.push({ kind, id: `${kind} ${limit}\t${of}`, isShared: of === '', ...fields });
  if (standing.isPaused) add('pause', '', { room: 0 });
  if (allHeldUntilMs > nowMs) add('hold', '', { room: 0, freeAtMs: allHeldUntilMs });
  if (keyHeldUntilMs > nowMs) add('hold', holdKeyOf(turn), { room: 0, freeAtMs: keyHeldUntilMs });
  if (rateLimit) add('rate', rateKey, { ...rateRoom(starts, rateLimit, nowMs), needsSlot: true });
  if (concurrency)
    add('concurrency', key, { room: Math.max(0, concurrency - running), needsSlot: key === '' });
  return permits;
}

/** Says how many starts a rate allows now. With none, it also says when the next one is allowed. */
export function rateRoom(
  starts: readonly Start[],
  { max, durationMs }: NonNullable<LimitNumbers['rateLimit']>,
  nowMs: number,
): Pick<Permit, 'room' | 'freeAtMs'> {
  for (let index = Math.max(0, starts.length - max); index < starts.length; index += 1) {
    const { atMs, isConfirmed } = starts[index] as Start;
    if (atMs + durationMs + (isConfirmed ? 0 : UNCONFIRMED_MS) <= nowMs) continue;
    const room = max - (starts.length - index);
    return room > 0
      ? { room }
      : { room, freeAtMs: Math.max(atMs + durationMs, isConfirmed ? 0 : nowMs + CONFIRMATION_MS) };
  }
  return { room: max };
}

/** A sort position: a time, with an id to break ties. */
export interface Place {
  readonly atMs: number;
  readonly id: string;
}

/** A due job. Its place is its due time and its id. */
export interface DueJob extends Place {
  readonly priority: PriorityRank;
  /** The executions that it has started. */
  readonly executions: number;
}

export interface Candidate extends DueJob {
  /** The later of the job's own position and the last start of its key queue. So the backlog of one key delays no other key. */
  readonly since: Place;
  /** See {@link goesFirst}. */
  readonly goesFirst: boolean;
  /** It was running in two crashes or more. */
  readonly isSuspect: boolean;
  readonly permits: readonly Permit[];
}

/**
 * Whether a woken job goes before the backlog of its priority. Two kinds of jobs could do that for ever: a job that waits in a loop, and
 * the jobs of a key that has more of them than its last admission took. In one of `FAIR_ROUND_EVERY` rounds they wait like all others.
 */
export function goesFirst(
  job: { executions: number; isOrdered: boolean; wasQueueServed: boolean },
  isFairRound: boolean,
): boolean {
  return !isFairRound || (job.executions < LOOP_EXECUTIONS && (job.isOrdered || !job.wasQueueServed));
}

export interface AdmissionFacts<Job extends Candidate> {
  readonly nowMs: number;
  /** The first due jobs of each key queue that has room at all of its permits. A strictly ordered queue has one job here. */
  readonly queues: readonly (readonly Job[])[];
  /** The first due jobs without limits that the bucket could claim. */
  readonly unlimited: readonly DueJob[];
  /** The jobs that other buckets would admit now, and that this bucket cannot run. */
  readonly rivals: readonly Job[];
}

export interface Admissions<Job> {
  /** The jobs to claim, in order. A job that has not `begun` is claimed ahead. */
  readonly chosen: readonly { readonly job: Job; readonly begun: boolean }[];
  /** The next job needs a free slot, and there is none. */
  readonly cutOff: boolean;
  /** Some job had all of its permits, even if its slot went to a job without limits. */
  readonly hadPermits: boolean;
  /** The ids of the permits that are left to better jobs of other buckets, and those jobs. */
  readonly leftPermits: ReadonlySet<string>;
  readonly leftTo: readonly Job[];
}

export function chooseAdmissions<Job extends Candidate>(
  request: Pick<AdmissionRequest, 'want' | 'wantAhead' | 'suspect' | 'alone' | 'priorityBoostMs'>,
  { nowMs, queues, unlimited, rivals }: AdmissionFacts<Job>,
): Admissions<Job> {
  const max = request.want + request.wantAhead;
  const heads = queues.flatMap(([head]) => head ?? []);
  // A woken job counts as a moment older than the oldest job of its priority.
  const firstMs = new Map<number, number>();
  const limited = [...heads, ...rivals].map(({ priority, since }) => ({ priority, atMs: since.atMs }));
  for (const { priority, atMs } of [...limited, ...unlimited])
    firstMs.set(priority, Math.min(atMs - WOKEN_HEAD_START_MS, firstMs.get(priority) ?? Infinity));
  const from = (job: Job, place: Place): DueJob => ({
    ...job,
    ...(job.goesFirst
      ? { atMs: firstMs.get(job.priority) ?? place.atMs, id: '' }
      : { atMs: place.atMs, id: place.id }),
  });
  const level = ({ priority, atMs }: DueJob): number =>
    claimOrder(priority, nowMs - atMs, request.priorityBoostMs);
  const inClaimOrder = (a: DueJob, b: DueJob): number => level(b) - level(a) || byPlace(a, b);
  const inFairOrder = (jobs: readonly Job[]): Job[] =>
    jobs
      .map((job) => ({ job, place: from(job, job.since) }))
      .sort(
        (a, b) =>
          inClaimOrder(a.place, b.place) || byPlace(a.job.since, b.job.since) || byPlace(a.job, b.job),
      )
      .map(({ job }) => job);

  const firstHeads = new Set(inFairOrder(heads).slice(0, max));
  const candidates = inFairOrder(queues.filter(([head]) => head && firstHeads.has(head)).flat());
  const suspects: Permit[] = [{ kind: 'suspect', id: 'suspect', room: Number(request.suspect) }];
  const crowded = findLosers(candidates, (job) =>
    job.isSuspect ? [...job.permits, ...suspects] : job.permits,
  );
  const own = candidates.filter((job) => !crowded.has(job));
  const outranked = findLosers(
    rivals.length > 0 ? inFairOrder([...own, ...rivals]) : [],
    (job) => job.permits,
  );
  const leftPermits = new Set(own.flatMap((job) => outranked.get(job) ?? []));
  const winners = own.filter((job) => !outranked.has(job));

  // The winners compete with unlimited jobs in claim order. The slots that they win are then assigned in fair order.
  const places = winners.map((job) => from(job, job)).sort(inClaimOrder);
  const slots = [
    ...places.map((place, index) => ({ place, job: winners[index] })),
    ...(request.alone || winners.length === 0 ? [] : unlimited).map((place) => ({ place, job: undefined })),
  ]
    .sort((a, b) => inClaimOrder(a.place, b.place))
    .slice(0, max);
  const cut = slots.findIndex(
    ({ place, job }, index) =>
      index >= request.want &&
      ((job ?? place).executions > 0 || job?.permits.some(({ needsSlot }) => needsSlot)),
  );
  return {
    chosen: slots
      .slice(0, cut < 0 ? max : cut)
      .flatMap(({ job }, index) => (job ? [{ job, begun: index < request.want }] : [])),
    cutOff: cut >= 0,
    hadPermits: winners.length > 0,
    leftPermits,
    leftTo: rivals.filter((job) => !outranked.has(job) && job.permits.some(({ id }) => leftPermits.has(id))),
  };
}

/** Hands out permits in the order of `jobs`, and returns the ids of the permits for which each job came too late. */
function findLosers<Job>(jobs: readonly Job[], needs: (job: Job) => readonly Permit[]): Map<Job, string[]> {
  const asked = new Map<string, number>();
  const losers = new Map<Job, string[]>();
  for (const job of jobs) {
    for (const { id, room } of needs(job)) {
      const count = (asked.get(id) ?? 0) + 1;
      asked.set(id, count);
      if (count > room) losers.set(job, [...(losers.get(job) ?? []), id]);
    }
  }
  return losers;
}

export function byPlace(a: Place, b: Place): number {
  return a.atMs - b.atMs || Number(a.id > b.id) - Number(a.id < b.id);
}

/** Returns a job's position in an ordered queue. A job that has run keeps the position of its enqueue, and a delayed job joins when it is due. */
export function orderedPlaceMs(executions: number, createdAt: Date, scheduledAt: Date): number {
  return executions > 0 ? createdAt.getTime() : Math.max(createdAt.getTime(), scheduledAt.getTime());
}
