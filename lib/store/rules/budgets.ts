/**
 * Decides which jobs fit into a rate with a cost. The state of one key of such a rate is its budget. `chooseAdmissions` calls this
 * file for the memory store and MongoDB. PostgreSQL has the same rules in `stores/postgres/schema/admission/costs/`.
 *
 * 1. A budget adds up the costs of each small part of its window (a slot) in one entry. So its size does not depend on `max` or on the
 *    number of jobs. An entry counts from the latest of its starts.
 * 2. The first job that does not fit becomes the budget's waiter. Later jobs may only use what the waiter leaves, in any lane and on
 *    any node, so cheap jobs cannot starve it. A job that is older or more urgent goes first, and can replace the waiter.
 * 3. A job with several budgets waits for them one after another, the narrowest first. So a tenant that has used up its own budget
 *    keeps nothing of a budget that all tenants share.
 * 4. A waiter must be renewed by its own admissions, so a job that no node can run soon blocks nobody. A pause or a hold that stops
 *    the waiter, but not the whole budget, ends its share at once.
 * 5. A job that has expired needs nothing, so that a node can fail it. A job with an estimate of 0 waits like any other, because it may
 *    report a cost.
 */
import { claimOrder, type PriorityRank } from '../../jobs/definition/priority.js';
import { roundCost } from '../../jobs/rules/costs.js';
import { FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import { hasCost, holdKeyOf, type Permit } from '../../jobs/rules/permits.js';
import type { CostCorrection } from '../limits/limit-store.js';
import type { ClaimedJob, CostCharge } from '../queue/exchange.js';
import type { JobState } from './job-state.js';

/**
 * A claimed job counts against a rate limit for the length of the limit's window. This extra time is added as long as
 * the node has not confirmed that it has called the job's handler.
 */
export const UNCONFIRMED_MS = 5_000;
/**
 * The delay before an exhausted rate limit is checked again, if a node has yet to confirm the start of a job under that
 * limit.
 */
export const CONFIRMATION_MS = 20;
const SLOTS_PER_WINDOW = 200;
/**
 * A job that does not fit is checked again when it will fit, and also after a tenth of its waiting time, within these bounds. That
 * check finds a waiter that was canceled. A waiter that holds back no other queue sleeps as long as possible, so that thousands of
 * keys can wait. Its first sleep is short, because a lower cost may have been reported while the waiter was being saved.
 */
const MIN_SLEEP_MS = 1_000;
const MAX_SLEEP_MS = 30_000;
/** A waiter keeps its share for this long after it should have been checked again. */
const WAITER_GRACE_MS = 5_000;
/** While a waiter is due but has not started, the jobs behind it are checked at this interval. */
const BEHIND_WAITER_MS = 100;
/** A lower cost wakes at most this many key queues at once. The others end their sleep as usual. */
const MAX_SLEEPING_QUEUES = 16;

export interface CostEntry {
  /** The beginning of the slot. */
  readonly slotMs: number;
  readonly atMs: number;
  readonly cost: number;
  /** Identifies those who have yet to confirm that the handlers of their jobs were called. */
  readonly unconfirmed: readonly string[];
}

export interface Waiter {
  readonly jobId: string;
  /** A claim changes this number, which ends the wait. */
  readonly claimSeq: number;
  readonly queue: string;
  readonly cost: number;
  readonly priority: PriorityRank;
  readonly sinceMs: number;
  readonly checkAtMs: number;
}

/** The stored state of a budget, apart from its entries. */
export interface BudgetWait {
  readonly waiter?: Waiter | undefined;
  /** The key queues that have most recently been postponed for this budget. */
  readonly queues: readonly string[];
}

export interface Budget extends Pick<Permit, 'limit' | 'rateKey'>, BudgetWait {
  /** The id of the budget's `Quota`. */
  readonly id: string;
  readonly max: number;
  readonly durationMs: number;
  /** The longest window that may apply, as when an override is cleared. */
  readonly windowMs: number;
  readonly entries: readonly CostEntry[];
  readonly used: number;
}

/** A job that competes for budgets. */
export interface Spender extends Omit<Waiter, 'cost' | 'checkAtMs'> {
  /** A need without a cost is free, and never waits. */
  readonly needs: readonly { readonly budget: Budget; readonly cost: number | undefined }[];
  readonly expiresAtMs?: number | undefined;
}

export interface Weighing {
  /** The ids of the jobs that must not start. */
  readonly refused: ReadonlySet<string>;
  /** For each budget that lacks room for a job, when to check it again. */
  readonly spent: ReadonlyMap<string, number>;
  /** The budgets whose `waiter` or `queues` the store must save, with their new values. */
  readonly changed: readonly Budget[];
  /** The queues of the waiters that are due and hold back other jobs. They must get their old position back. */
  readonly overdueQueues: readonly string[];
}

/** Hands out the budgets in the order of `jobs`. A job whose cost is above a `max` is not refused, so that a node can fail it. */
export function weighCosts(jobs: readonly Spender[], nowMs: number, boostMs: number): Weighing {
  const refused = new Set<string>();
  const [spent, taken] = [new Map<string, number>(), new Map<string, number>()];
  const changed = new Map<string, Budget>();
  const [started, overdueQueues] = [new Set<string>(), new Set<string>()];
  const full = new Set<string>();
  for (const job of jobs) {
    if (job.needs.some(({ budget, cost = 0 }) => cost > budget.max)) continue;
    const needs = job.needs
      .filter(({ cost }) => cost !== undefined)
      .map(({ budget: stored, cost = 0 }) => {
        const budget = changed.get(stored.id) ?? stored;
        const ahead = waiterAhead(budget, job, nowMs, boostMs);
        return { budget, cost, ahead: ahead && !started.has(ahead.jobId) ? ahead : undefined };
      })
      .sort((one, other) => narrowestFirst(one.budget, other.budget));
    const lackingAt = needs.findIndex(
      ({ budget: { id, used, max }, cost, ahead }) =>
        full.has(id) || roundCost(used + (taken.get(id) ?? 0) + (ahead?.cost ?? 0) + cost) > max,
    );
    const lacking = needs[lackingAt];
    if (!lacking) {
      started.add(job.jobId);
      for (const { budget, cost } of needs) taken.set(budget.id, (taken.get(budget.id) ?? 0) + cost);
      continue;
    }
    const { id } = lacking.budget;
    refused.add(job.jobId);
    full.add(id);
    // The earlier jobs may not get a slot, so only the next admission knows whether this job has to wait.
    if (taken.has(id)) continue;
    const isFirst = !spent.has(id);
    const checkAtMs = spent.get(id) ?? nextCheckMs(lacking, job, nowMs);
    spent.set(id, checkAtMs);
    if (lacking.ahead && lacking.ahead.checkAtMs <= nowMs) overdueQueues.add(lacking.ahead.queue);
    for (const { budget, cost, ahead } of needs.slice(0, lackingAt + 1)) {
      const { needs: _, expiresAtMs: __, ...facts } = job;
      const waiter = ahead || (budget.id === id && !isFirst) ? budget.waiter : { ...facts, cost, checkAtMs };
      const isListed = budget.id !== id || budget.queues.includes(job.queue);
      const others = budget.queues.slice(1 - MAX_SLEEPING_QUEUES);
      if (waiter !== budget.waiter || !isListed)
        changed.set(budget.id, {
          ...budget,
          waiter,
          queues: isListed ? budget.queues : [...others, job.queue],
        });
    }
  }
  return { refused, spent, changed: [...changed.values()], overdueQueues: [...overdueQueues] };
}

/** Returns the budget's waiter if the job must leave that waiter's share. */
export function waiterAhead<Ahead extends Pick<Waiter, 'jobId' | 'priority' | 'sinceMs'>>(
  { waiter }: { readonly waiter?: Ahead | undefined },
  job: Pick<Waiter, 'jobId' | 'priority' | 'sinceMs'>,
  nowMs: number,
  boostMs: number,
): Ahead | undefined {
  if (!waiter || waiter.jobId === job.jobId) return undefined;
  const levelOf = ({ priority, sinceMs }: typeof job): number =>
    claimOrder(priority, nowMs - sinceMs, boostMs);
  return (levelOf(job) - levelOf(waiter) || waiter.sinceMs - job.sinceMs) > 0 ? undefined : waiter;
}

function narrowestFirst(one: Budget, other: Budget): number {
  return (
    Number(one.rateKey === '') - Number(other.rateKey === '') ||
    other.durationMs - one.durationMs ||
    one.max - other.max ||
    (one.id < other.id ? -1 : 1)
  );
}

function nextCheckMs(
  { budget, cost, ahead }: { budget: Budget; cost: number; ahead: Waiter | undefined },
  { jobId, queue, sinceMs, expiresAtMs = Infinity }: Spender,
  nowMs: number,
): number {
  const isAlone = !ahead && budget.queues.every((one) => one === queue);
  const usualMs = Math.min(MAX_SLEEP_MS, Math.max(MIN_SLEEP_MS, Math.round((nowMs - sinceMs) / 10)));
  const isNewWaiter = !ahead && budget.waiter?.jobId !== jobId;
  const sleepMs = isNewWaiter ? MIN_SLEEP_MS : isAlone ? MAX_SLEEP_MS : usualMs;
  const afterWaiterMs = ahead && (ahead.checkAtMs > nowMs ? ahead.checkAtMs : nowMs + BEHIND_WAITER_MS);
  const fitsAtMs = whenCostFits(budget, cost + (ahead?.cost ?? 0), nowMs);
  return Math.min(nowMs + sleepMs, afterWaiterMs ?? Infinity, fitsAtMs ?? Infinity, expiresAtMs + 1);
}

/** Returns when the budget will have room for the cost, or undefined if it has room now. Above `max`, the budget must be empty. */
export function whenCostFits(
  { entries, max, durationMs }: Pick<Budget, 'entries' | 'max' | 'durationMs'>,
  cost: number,
  nowMs: number,
): number | undefined {
  let sum = Math.min(cost, max);
  for (const entry of entries.toSorted((one, other) => other.atMs - one.atMs)) {
    if (!counts(entry, durationMs, nowMs)) continue;
    sum = roundCost(sum + entry.cost);
    if (sum > max)
      return Math.max(entry.atMs + durationMs, entry.unconfirmed.length > 0 ? nowMs + CONFIRMATION_MS : 0);
  }
  return undefined;
}

export function usedCost(entries: readonly CostEntry[], durationMs: number, nowMs: number): number {
  return roundCost(
    entries.reduce((sum, entry) => sum + (counts(entry, durationMs, nowMs) ? entry.cost : 0), 0),
  );
}

function counts({ atMs, unconfirmed }: CostEntry, durationMs: number, nowMs: number): boolean {
  return atMs + durationMs + (unconfirmed.length > 0 ? UNCONFIRMED_MS : 0) > nowMs;
}

/** True if the stored waiter still has its share. `job` is the waiter's job, or undefined if that job is gone. */
export function isStillWaiting(
  { claimSeq, checkAtMs }: Waiter,
  job: Pick<JobState, 'status' | 'claimSeq' | 'scheduledAt'> | undefined,
  now: Date,
): boolean {
  const isDue = job?.status === 'pending' && job.claimSeq === claimSeq && job.scheduledAt <= now;
  return isDue && now.getTime() < waiterEndMs({ checkAtMs });
}

/**
 * Lists the limits and keys whose pause or hold stops a waiter with these permits, but not every job of the budget. The empty key stands
 * for the whole limit.
 */
export function ownStopsOf(
  permits: readonly Permit[] | undefined,
  budget: Pick<Permit, 'limit' | 'rateKey'>,
): Pick<Permit, 'limit' | 'key'>[] {
  return (permits ?? [])
    .flatMap((permit) => ['', holdKeyOf(permit)].map((key) => ({ limit: permit.limit, key })))
    .filter(({ limit, key }) =>
      limit === budget.limit ? key !== '' && key !== budget.rateKey : limit !== FEATURE_LIMIT,
    );
}

/** True if a lower cost may let a job start. The waiter itself may have started, but the jobs behind it may still sleep. */
export function hasSleepingJobs({ waiter }: Pick<BudgetWait, 'waiter'>, nowMs: number): boolean {
  return waiter !== undefined && nowMs < waiterEndMs(waiter);
}

export function waiterEndMs({ checkAtMs }: Pick<Waiter, 'checkAtMs'>): number {
  return checkAtMs + WAITER_GRACE_MS;
}

/** Returns what a claim of the job at `nowMs` charges. */
export function chargesOf({ needs }: Pick<Spender, 'needs'>, nowMs: number): CostCharge[] {
  const mustFail = needs.some(({ budget, cost = 0 }) => cost > budget.max);
  return needs.map(({ budget: { limit, rateKey, windowMs, max }, cost = 0 }) => ({
    limit,
    rateKey,
    cost: mustFail ? 0 : cost,
    slotMs: slotOf(windowMs, nowMs),
    windowMs,
    ...(cost > max && { exceededMax: max }),
  }));
}

/** Returns the corrections that take back the charges of a job whose handler was never called. */
export function refundsOf({ charges = [] }: Pick<ClaimedJob, 'charges'>): CostCorrection[] {
  return charges.flatMap(({ limit, rateKey, windowMs, slotMs, cost }) =>
    cost > 0 ? { limit, rateKey, windowMs, slotMs, amount: -cost } : [],
  );
}

export function slotOf(windowMs: number, nowMs: number): number {
  const widthMs = Math.ceil(windowMs / SLOTS_PER_WINDOW);
  return Math.floor(nowMs / widthMs) * widthMs;
}

/**
 * Returns the entries after a charge or a correction, without those that have expired.
 *
 * @param confirmer - Set for a charge. Identifies who will confirm the start.
 */
export function withCost(
  entries: readonly CostEntry[],
  { amount, windowMs, slotMs: chargedSlotMs }: Omit<CostCorrection, 'limit' | 'rateKey'>,
  nowMs: number,
  confirmer?: string,
): CostEntry[] {
  const slotMs = chargedSlotMs ?? slotOf(windowMs, nowMs);
  const kept = entries.filter(({ atMs }) => atMs + windowMs + UNCONFIRMED_MS > nowMs);
  const index = kept.findLastIndex((entry) => entry.slotMs === slotMs);
  const { atMs, cost, unconfirmed } = kept[index] ?? { atMs: nowMs, cost: 0, unconfirmed: [] };
  const entry = {
    slotMs,
    atMs: amount > 0 ? Math.max(atMs, nowMs) : atMs,
    cost: Math.max(0, roundCost(cost + amount)),
    unconfirmed: confirmer === undefined ? unconfirmed : [...new Set(unconfirmed).add(confirmer)],
  };
  if (index >= 0) return kept.with(index, entry);
  return amount > 0 ? [...kept, entry] : kept;
}

/** Returns until when a store must keep entries that it has changed at `nowMs`. A confirmation can still move them. */
export function keepCostsUntilMs(windowMs: number, nowMs: number): number {
  return nowMs + windowMs + 2 * UNCONFIRMED_MS;
}

/**
 * True if the job's next execution continues earlier work: the job was suspended (for example by a sleep), or has started to
 * run its compensations. Such an execution goes first and costs nothing. But a job with a cost pays again for a retry, also of a step.
 * The SQL function `is_resumed` has the same rule.
 */
export function isResumedJob(
  hasWaited: boolean | undefined,
  job: Pick<JobState, 'undo' | 'limits' | 'failures' | 'crashes' | 'executions'>,
): boolean {
  if (job.undo === 'begun') return true;
  if (!hasWaited || job.limits?.carried?.isForRetry) return false;
  return !isRetriedWithCost(job) || job.limits?.waitedIn === job.executions;
}

export function isRetriedWithCost({
  limits,
  failures,
  crashes,
}: Pick<JobState, 'limits' | 'failures' | 'crashes'>): boolean {
  return failures + crashes > 0 && hasCost(limits?.turns);
}
