/**
 * Contains what the memory store and the MongoDB store share when they search for jobs with limits: how many jobs they
 * read, and when they look again. `admission.ts` then chooses among the jobs that were found.
 */
import { FAIR_ROUND_EVERY, type Permit } from '../../jobs/rules/permits.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { AdmissionAnswer, AdmissionRequest, DeclaredLimit } from '../limits/limit-store.js';
import type { Admissions, Quota } from './admission.js';
import type { Spender } from './budgets.js';
import { canRun } from './claims.js';
import type { LimitView } from './limit-view.js';

/**
 * While a concurrency limit is full and jobs wait for it, the bucket polls at this interval, even if no wakeup arrives.
 */
export const POLL_MS = 1_000;
/**
 * When a bucket leaves a limit's free permit for another bucket, the permit stays reserved for this long. The
 * reservation must expire, so that a busy or dead node cannot block the other nodes.
 */
export const OFFER_MS = 1_250;
/**
 * After a bucket has left a permit for another bucket, it waits this long and then checks whether the permit was taken.
 */
export const RECHECK_MS = 100;
/**
 * How long a bucket keeps slots free for jobs with limits, after it was too busy to take a permit that another bucket
 * had left for it.
 */
export const RESERVE_MS = 1_000;
/**
 * One claim searches for jobs with limits at most this many times. A search is repeated if it chose no job and left
 * permits to other buckets, or has found a budget that lacks room. The repeat skips the queues that need those permits.
 */
export const MAX_ROUNDS = 5;

export interface ExpiryFacts {
  readonly name: string;
  /** Set once the job has stored a record. */
  readonly versionMark?: number | undefined;
  readonly metadata?: string | undefined;
  readonly scheduledAt: Date;
  readonly firstDueAt?: Date | undefined;
}

/** True if the search must know when a job with these quotas expires. A job that is refused is checked again within a second. */
export function needsExpiry(quotas: readonly Quota[]): boolean {
  return quotas.some(({ budget }) => budget?.waiter);
}

export abstract class LimitSearch {
  /** The earliest time at which another search might find more jobs. */
  nextMs = Infinity;
  hasDueQueues = false;
  /** The permits that the bucket leaves to other buckets. */
  readonly leftPermits = new Set<string>();
  protected readonly max: number;
  /** For each budget that lacks room for a job, when to check it again. */
  readonly #spentBudgets = new Map<string, number>();

  constructor(
    private readonly asked: Pick<AdmissionRequest, 'want' | 'wantAhead' | 'limits'>,
    private readonly view: LimitView,
  ) {
    this.max = asked.want + asked.wantAhead;
  }

  declared(name: string): DeclaredLimit | undefined {
    return this.asked.limits.find((limit) => limit.name === name);
  }

  /** Takes note of the permits that the next search must skip. Returns true if that search is needed. */
  needsAnotherRound({ chosen, leftPermits, weighing }: Admissions<unknown>): boolean {
    for (const id of leftPermits) this.leftPermits.add(id);
    for (const [id, checkAtMs] of weighing?.spent ?? []) {
      this.#spentBudgets.set(id, checkAtMs);
      this.nextMs = Math.min(this.nextMs, checkAtMs);
    }
    return chosen.length === 0 && leftPermits.size + (weighing?.spent.size ?? 0) > 0;
  }

  protected get hasSpentBudgets(): boolean {
    return this.#spentBudgets.size > 0;
  }

  /** @param isResumed - True for the queues of jobs that continue after a wait, which no budget holds back. */
  protected quotasOf(permits: readonly Permit[], isResumed: boolean): Quota[] {
    return permits
      .flatMap((permit) => this.view.quotas(permit, this.declared(permit.limit)))
      .map((quota) => {
        const freeAtMs = quota.budget && !isResumed ? this.#spentBudgets.get(quota.id) : undefined;
        if (freeAtMs !== undefined) return { ...quota, capacity: 0, freeAtMs };
        return this.leftPermits.has(quota.id) ? { ...quota, capacity: 0 } : quota;
      });
  }

  /** Describes a job for `weighCosts`. A job that was stored without its costs needs nothing, because its claim only computes them. */
  protected spenderOf(
    quotas: readonly Quota[],
    job: Omit<Spender, 'needs'> & {
      readonly permits: readonly Permit[] | undefined;
      readonly isResumed: boolean;
    },
    expiry: ExpiryFacts | undefined,
  ): Spender {
    const { permits, isResumed, ...facts } = job;
    const expiresAtMs = expiry && this.#expiresAtMs(expiry);
    const isFree = isResumed || (expiresAtMs ?? Infinity) + 1 <= this.view.now.getTime();
    const costOf = (name: string): number | undefined =>
      isFree ? undefined : permits?.find(({ limit }) => limit === name)?.cost;
    return {
      ...facts,
      expiresAtMs,
      needs: quotas.flatMap(({ budget }) => (budget ? { budget, cost: costOf(budget.limit) } : [])),
    };
  }

  /** Must not be earlier than the time at which a node fails the job (`expiryOf`). A job with steps does not expire. */
  #expiresAtMs({ name, versionMark, metadata, scheduledAt, firstDueAt = scheduledAt }: ExpiryFacts): number {
    if (versionMark) return Infinity;
    const own = metadata?.includes('expiresInMs') ? extrasOf(JSON.parse(metadata))?.expiresInMs : undefined;
    const declared = this.asked.limits.find(
      ({ hasCost, jobs }) => hasCost && jobs.some((job) => job.name === name),
    );
    return (
      firstDueAt.getTime() + (own ?? declared?.jobs.find((job) => job.name === name)?.expiresInMs ?? Infinity)
    );
  }

  /**
   * Returns how many jobs that need these permits are worth reading. If such jobs cannot wait in the node's buffer, one
   * job more than there are free slots is enough to show that a job waits for a slot. PostgreSQL stops at the same
   * number (`find_open_names`). The stores must agree on it, because every job that is read competes
   * for a slot with the jobs without limits.
   */
  protected maxJobs(quotas: readonly Quota[]): number {
    return quotas.some(({ needsSlot }) => needsSlot) ? Math.min(this.max, this.asked.want + 1) : this.max;
  }

  /** Returns how many jobs to read from the queue at position `rank` of the search. The first queue has rank 1. */
  protected countToRead(quotas: readonly Quota[], rank: number): number {
    const share = Math.floor((3 * this.max) / rank) + 1;
    return Math.min(this.maxJobs(quotas), share, ...quotas.map(({ capacity }) => capacity));
  }
}

export function servesWork(
  { bucket, handlers }: Pick<AdmissionRequest, 'bucket' | 'handlers'>,
  work: { lane: string; priority: PriorityRank; name: string; version: number },
): boolean {
  const isOfBucket = work.lane === bucket.lane && (bucket.priority ?? work.priority) === work.priority;
  return isOfBucket && canRun(handlers, work);
}

/** @param wokenInARow - For each limit, how many resumed jobs have started in a row. */
export function isFairRound(permits: readonly Permit[], wokenInARow: ReadonlyMap<string, number>): boolean {
  return permits.some(({ limit }) => (wokenInARow.get(limit) ?? 0) >= FAIR_ROUND_EVERY - 1);
}

/** Returns the number of free slots that a bucket's rivals count on after its claim. */
export function slotsLeft(
  { want, wantAhead }: AdmissionRequest,
  claimed: AdmissionAnswer['claimed'],
): number {
  // A bucket prefetches jobs into its buffer only if its handlers are fast, so it will soon have a free slot. If the
  // buffer is not full, count at least one slot as free.
  const hasBufferCapacity = want + wantAhead > Math.max(want, claimed.length);
  return Math.max(want - claimed.filter(({ started }) => started).length, hasBufferCapacity ? 1 : 0);
}
