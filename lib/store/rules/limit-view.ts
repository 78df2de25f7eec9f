/**
 * Works out what the stored state of limits means: which numbers apply, which quotas a permit needs, and what operators
 * see. The memory store and the MongoDB store extend `LimitView`, and supply only the stored state. PostgreSQL has the
 * same rules in `stores/postgres/limits/`.
 */
import { DEBOUNCE_SUFFIX } from '../../jobs/rules/job-rules.js';
import { holdKeyOf, type JobPermits, type Permit } from '../../jobs/rules/permits.js';
import { pick } from '../../support/collections/pick.js';
import type { JobView } from '../jobs/job-control.js';
import { budgetUse } from '../limits/budget-use.js';
import { type PermitFacts, type WaitingJob, waitingForOf } from '../jobs/waiting-for.js';
import type { DeclaredLimit, LimitInfo, LimitKeyInfo, LimitNumbers } from '../limits/limit-store.js';
import { type Quota, quotaId, quotasOf, type Start } from './admission.js';
import { type Budget, type BudgetWait, type CostEntry, usedCost } from './budgets.js';
import { activeTrialOf, type Breaker, breakerKeyOf, breakerState } from './breaker.js';
import { NEVER_DUE } from './outcomes.js';

/** A limit that no node has declared for this long is deleted, unless the limit is paused or was changed at run time. */
export const FORGET_AFTER_MS = 7 * 86_400_000;

export interface StoredLimit {
  /** The limit as it was most recently declared by any node. */
  readonly declared: DeclaredLimit;
  readonly jobNames: readonly string[];
  readonly seenAt: Date;
  changed?: LimitNumbers | undefined;
  pausedAt?: Date | undefined;
}

/** The state of one key of a limit. The empty key has the state that all keys share. */
export interface StoredKey {
  readonly breaker?: Breaker | undefined;
  readonly heldUntilMs?: number | undefined;
  readonly changed?: LimitNumbers | undefined;
}

type JobAhead = Pick<JobView, 'id' | 'scheduledAt'>;
export type JobCounts = Pick<LimitInfo, 'running' | 'waiting' | 'approximate'>;

export abstract class LimitView {
  abstract readonly now: Date;
  abstract readonly byName: ReadonlyMap<string, StoredLimit>;
  abstract key(limit: string, key: string): StoredKey;
  /** Returns the job starts that count against the permit's rate, earliest first. */
  protected abstract startsOf(permit: Permit): readonly Start[];
  /** Returns what is stored for the permit's budget. The waiter is left out unless `isStillWaiting` is true for it, and if one of its `ownStopsOf` is in force. */
  protected abstract costsOf(permit: Permit): BudgetWait & { readonly entries: readonly CostEntry[] };
  /** Lists the jobs that hold the permit. `keptUntil` is set for a handler that keeps running after its claim. */
  protected abstract seatsOf(permit: Permit): readonly { jobId: string; keptUntil?: Date | undefined }[];
  protected abstract countSeats(permit: Permit): number;

  declared(name: string): DeclaredLimit | undefined {
    return this.byName.get(name)?.declared;
  }

  /** Returns the concurrency and rate that apply now. Values that were set at run time override the values in the code. */
  numbersOf(declared: DeclaredLimit): LimitNumbers {
    const { concurrency = declared.concurrency, rateLimit = declared.rateLimit } =
      this.byName.get(declared.name)?.changed ?? {};
    return { concurrency, rateLimit };
  }

  /**
   * Returns the concurrency and rate that apply to one permit, or undefined if its limit is not declared. The limit of a
   * debounced job needs no declaration.
   */
  numbersAt({ limit, key, rateKey }: Permit, declared: DeclaredLimit | undefined): LimitNumbers | undefined {
    if (limit.endsWith(DEBOUNCE_SUFFIX)) return { concurrency: 1 };
    if (!declared) return undefined;
    const { concurrency, rateLimit } = this.numbersOf(declared);
    return {
      concurrency: this.key(limit, key).changed?.concurrency ?? concurrency,
      rateLimit: this.key(limit, rateKey).changed?.rateLimit ?? rateLimit,
    };
  }

  /**
   * True if the permit's key allows only one job at a time. A limit that no node has declared counts as strict, because an
   * ordered job is always enqueued with a concurrency of 1.
   */
  isStrict(permit: Permit): boolean {
    const numbers = this.numbersAt(permit, this.declared(permit.limit));
    return !numbers || numbers.concurrency === 1;
  }

  /** Returns the permit's circuit breaker with its key, if that breaker is open. */
  openBreaker(permit: Permit, declared: DeclaredLimit | undefined): (Breaker & { key: string }) | undefined {
    if (!declared?.breaker) return undefined;
    const key = breakerKeyOf(declared.breaker, permit);
    const { breaker } = this.key(permit.limit, key);
    return breaker?.isOpen ? { ...breaker, key } : undefined;
  }

  /**
   * Returns the longest window that may apply to a permit with this rate. The rates of the whole limit and of the code apply
   * again when an override is cleared.
   */
  longestWindowMs(rate: LimitNumbers['rateLimit'], declared: DeclaredLimit): number {
    const rates = [rate, this.numbersOf(declared).rateLimit, declared.rateLimit];
    return Math.max(...rates.map((one) => one?.durationMs ?? 0));
  }

  /** True if the key is on hold, or if the key is empty and its limit is paused. */
  protected isKeyStopped(limit: string, key: string, heldUntilMs = 0): boolean {
    return heldUntilMs > this.now.getTime() || (key === '' && this.byName.get(limit)?.pausedAt !== undefined);
  }

  /** Returns undefined unless the permit's rate has a cost. */
  budgetOf(permit: Permit, declared: DeclaredLimit | undefined): Budget | undefined {
    const rate = declared?.hasCost && this.numbersAt(permit, declared)?.rateLimit;
    if (!rate) return undefined;
    const { limit, rateKey } = permit;
    const { entries, waiter, queues } = this.costsOf(permit);
    return {
      id: quotaId('cost', limit, rateKey),
      limit,
      rateKey,
      max: rate.max,
      durationMs: rate.durationMs,
      windowMs: this.longestWindowMs(rate, declared),
      entries,
      used: usedCost(entries, rate.durationMs, this.now.getTime()),
      // A job whose cost is above a lowered `max` will fail, so nothing is kept for it.
      waiter: waiter && waiter.cost <= rate.max ? waiter : undefined,
      queues,
    };
  }

  /** Lists the permits that a job needs from one limit. A limit that has no numbers requires no permits. */
  quotas(permit: Permit, declared: DeclaredLimit | undefined): Quota[] {
    const numbers = this.numbersAt(permit, declared);
    if (!numbers) return [];
    const nowMs = this.now.getTime();
    const open = this.openBreaker(permit, declared);
    const capacity = open ? Number(!activeTrialOf(open, nowMs)) : Infinity;
    const keyState = {
      ...numbers,
      isPaused: this.byName.get(permit.limit)?.pausedAt !== undefined,
      running: this.countSeats(permit),
      starts: this.startsOf(permit),
      budget: this.budgetOf(permit, declared),
      allHeldUntilMs: this.key(permit.limit, '').heldUntilMs ?? 0,
      keyHeldUntilMs: this.key(permit.limit, holdKeyOf(permit)).heldUntilMs ?? 0,
      breaker: declared?.breaker && { key: breakerKeyOf(declared.breaker, permit), capacity },
    };
    return quotasOf(permit, keyState, nowMs);
  }

  /** Returns why a job with these limits waits. `ahead` has the first jobs that are before it in its queue. */
  reasonOf(
    job: WaitingJob,
    { order, turns }: JobPermits,
    ahead: readonly JobAhead[],
    blockedBy: string | undefined,
  ) {
    const dueAt = ahead[0]?.scheduledAt;
    const headDueAt = dueAt && dueAt > this.now && dueAt < NEVER_DUE ? new Date(dueAt) : undefined;
    const permits = turns.map((permit) => this.#factsOf(permit));
    return waitingForOf({
      order,
      ahead: ahead.map(({ id }) => id),
      headDueAt,
      blockedBy,
      permits,
      job,
      now: this.now,
    });
  }

  #factsOf(permit: Permit): PermitFacts {
    const declared = this.declared(permit.limit);
    const numbers = this.numbersAt(permit, declared);
    if (!numbers) return permit;
    const seats = this.seatsOf(permit);
    const kept = seats.filter(({ keptUntil }) => keptUntil);
    const open = this.openBreaker(permit, declared);
    return {
      ...permit,
      ...numbers,
      ...this.#timesOf(permit),
      budget: this.budgetOf(permit, declared),
      paused: this.byName.get(permit.limit)?.pausedAt !== undefined,
      running: seats.length,
      holders: seats.map(({ jobId }) => jobId).sort(),
      keptBy: kept.map(({ jobId }) => jobId).sort(),
      keptUntil: kept.map(({ keptUntil }) => keptUntil).sort((one, other) => Number(one) - Number(other))[0],
      breaker: open && { key: open.key, trialId: activeTrialOf(open, this.now.getTime()) },
    };
  }

  /** @param keys - How many keys of the limit have numbers of their own, and how many have an open breaker. */
  limitInfo(limit: StoredLimit, counts: JobCounts, keys: { changed: number; open: number }): LimitInfo {
    const { name, keyed, perTenant, hasCost, concurrency, rateLimit, breaker } = limit.declared;
    const times = this.#useOf(this.permitOf(name, ''), !keyed.rateLimit && !perTenant);
    return {
      name,
      jobs: limit.jobNames,
      keyed,
      ...(perTenant && { perTenant: true }),
      ...(hasCost && { hasCost: true }),
      changed: limit.changed,
      changedKeys: keys.changed || undefined,
      pausedAt: limit.pausedAt,
      breaker: breaker && {
        ...pick(breaker, ['failures', 'windowMs', 'holdMs']),
        ...breakerState(this.#openedAt(name, ''), times.heldUntil),
        openKeys: keys.open,
      },
      ...this.numbersOf(limit.declared),
      declared: { concurrency, rateLimit },
      ...counts,
      ...times,
    };
  }

  keyInfo(limit: string, use: JobCounts & { key: string }, heldBy: string | undefined): LimitKeyInfo {
    const times = this.#useOf(this.permitOf(limit, use.key), true);
    const openedAt = use.key === '' ? undefined : this.#openedAt(limit, use.key);
    const breaker = openedAt && breakerState(openedAt, times.heldUntil);
    return { ...use, ...times, changed: this.key(limit, use.key).changed, breaker, heldBy };
  }

  /** Returns the permit that stands for a key which an operator names. */
  permitOf(limit: string, key: string): Permit {
    const { keyed, perTenant } = this.declared(limit) ?? {};
    return { limit, key, rateKey: keyed?.concurrency && !keyed.rateLimit && !perTenant ? '' : key };
  }

  #useOf(permit: Permit, hasOwnRate: boolean): Pick<LimitInfo, 'heldUntil' | 'nextFreeAt' | 'usedCost'> {
    const times = this.#timesOf(permit);
    const budget = hasOwnRate ? this.budgetOf(permit, this.declared(permit.limit)) : undefined;
    return { ...times, ...budgetUse(budget, times.nextFreeAt, this.now) };
  }

  /** Returns when the key's hold ends, and when both the hold and the rate allow the next job to start. */
  #timesOf(permit: Permit): Pick<LimitInfo, 'heldUntil' | 'nextFreeAt'> {
    const quotas = this.quotas(permit, this.declared(permit.limit));
    const latest = (subset: readonly Quota[]): Date | undefined => {
      const ms = Math.max(0, ...subset.map(({ freeAtMs = 0 }) => freeAtMs));
      return ms > 0 ? new Date(ms) : undefined;
    };
    return { heldUntil: latest(quotas.filter(({ kind }) => kind === 'hold')), nextFreeAt: latest(quotas) };
  }

  #openedAt(limit: string, key: string): Date | undefined {
    const { breaker } = this.key(limit, key);
    return breaker?.isOpen && this.declared(limit)?.breaker ? new Date(breaker.openedAtMs ?? 0) : undefined;
  }
}
