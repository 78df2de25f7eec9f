/**
 * Computes the `waitingFor` field of a job: the limit, signal, timer or child jobs that it is waiting for. The
 * PostgreSQL store and the memory store read the data and pass it to this file, which does no I/O.
 */
import { FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import type { LimitOrder } from '../../jobs/definition/limits.js';
import { holdKeyOf, type Permit, shownKey } from '../../jobs/rules/permits.js';
import { SCOPE_PREFIX } from '../../jobs/rules/tenants.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { roundCost } from '../../jobs/rules/costs.js';
import type { ShownBudget } from '../limits/budget-use.js';
import { waiterAhead, whenCostFits } from '../rules/budgets.js';
import type { StepWait, WaitingAtStep, WaitingForLimit } from './job-control.js';
import { BATCH_END, type WaitBranch } from '../steps/step-store.js';

/** The maximum number of blocking jobs whose ids are listed in `waitingFor.behind` or `waitingFor.keptBy`. */
export const MAX_BEHIND = 5;

/**
 * The state of one limit for one job. If no node has declared the limit, only the inherited fields are set, and the
 * limit does not hold the job back.
 */
export interface PermitFacts extends Permit {
  /** The concurrency that currently applies. */
  readonly concurrency?: number | undefined;
  readonly paused?: boolean | undefined;
  /** If the job's key or the whole limit is on hold, the time at which the hold ends. */
  readonly heldUntil?: Date | undefined;
  /**
   * The earliest time at which the rate limit lets the next job start. A store may also take holds into account here.
   * Undefined if a job may start now.
   */
  readonly nextFreeAt?: Date | undefined;
  /** Set if the rate has a cost. `nextFreeAt` does not take the budget into account. */
  readonly budget?: ShownBudget | undefined;
  /** The number of jobs that hold a permit for this key. `holders` lists the ids of the first few. */
  readonly running?: number | undefined;
  readonly holders?: readonly string[] | undefined;
  /**
   * The ids of the first few jobs that have timed out or were canceled, but still count against the limit. `keptUntil`
   * is when the first of them stops counting.
   */
  readonly keptBy?: readonly string[] | undefined;
  readonly keptUntil?: Date | undefined;
  /** Set if the job's circuit breaker is open. `trialId` is the trial job that is running. */
  readonly breaker?: { readonly key: string; readonly trialId?: string | undefined } | undefined;
}

export interface WaitingJob {
  readonly id: string;
  readonly priority: PriorityRank;
  readonly scheduledAt: Date;
  /** True if the job continues after a wait, which costs nothing. */
  readonly isResumed: boolean;
}

export interface WaitingFacts {
  readonly job: WaitingJob;
  readonly now: Date;
  /** The state of each limit of the job, in the order of the job's limits. The list has at least one entry. */
  readonly permits: readonly PermitFacts[];
  readonly order: LimitOrder;
  /**
   * The ids of the first jobs that are ahead of this job in the queue for its limit key, starting at the front. Running
   * jobs are not in that queue.
   */
  readonly ahead: readonly string[];
  /**
   * If another job is first in the queue for this job's limit key, the time at which that job becomes due. Undefined if
   * that job is already due.
   */
  readonly headDueAt?: Date | undefined;
  /**
   * The id of the job that blocks the later jobs of its key, under an ordered limit with `onFailure: 'hold'`. This is a
   * failed job that was not unblocked, or a paused job at the front of the queue.
   */
  readonly blockedBy?: string | undefined;
}

/**
 * Returns the reason that will probably delay the job longest, or `undefined` if the job has no limits. A reason with
 * no end in sight, such as a paused limit, is preferred. Next is the reason with the latest end time. Last are reasons
 * that end when other jobs finish.
 */
export function waitingForOf(facts: WaitingFacts): WaitingForLimit | undefined {
  const waiting = longestDelayOf(facts);
  if (waiting?.key === undefined || waiting.tenant !== undefined) return waiting;
  // If only one setting of a `perTenant` limit has keys, the other setting stores the bare tenant. `RatchetLimits` and
  // the command line reject that tenant as a key.
  const { key = '', rateKey = '' } = facts.permits.find(({ limit }) => limit === waiting.limit) ?? {};
  const isTenant =
    [key, rateKey].includes(waiting.key) && [key, rateKey].some((one) => one.startsWith(SCOPE_PREFIX));
  return isTenant ? { ...waiting, tenant: waiting.key, key: undefined } : waiting;
}

function longestDelayOf(facts: WaitingFacts): WaitingForLimit | undefined {
  const { order, ahead, headDueAt, blockedBy } = facts;
  const permits = facts.permits
    .filter(({ limit }) => limit !== FEATURE_LIMIT)
    .map((permit) => ({ ...permit, lack: lackOf(permit, facts) }));
  const [first] = permits;
  if (!first) return undefined;
  const paused = permits.find((permit) => permit.paused);
  if (paused) return because('paused', paused.limit, paused.key || paused.rateKey);
  if (blockedBy !== undefined) return because('blocked', first.limit, first.key, [blockedBy]);

  const freeMs = ({ heldUntil, nextFreeAt, lack }: typeof first): number =>
    Math.max(heldUntil?.getTime() ?? 0, nextFreeAt?.getTime() ?? 0, lack?.untilMs ?? 0);
  const latest = permits.reduce((one, other) => (freeMs(other) > freeMs(one) ? other : one));
  const isInOrder = order !== 'none' && first.concurrency === 1 && ahead.length > 0;
  if (freeMs(latest) > (isInOrder ? (headDueAt?.getTime() ?? 0) : 0)) {
    const until = new Date(freeMs(latest));
    if (latest.lack?.untilMs === until.getTime()) {
      const behind = [...new Set([...latest.lack.behind, ...ahead])];
      return { ...because('rate', latest.limit, latest.rateKey, behind, until), cost: latest.lack.cost };
    }
    if (latest.heldUntil?.getTime() !== until.getTime())
      return because('rate', latest.limit, latest.rateKey, ahead, until);
    return latest.breaker
      ? because('breaker', latest.limit, latest.breaker.key, [], until)
      : because('hold', latest.limit, holdKeyOf(latest), [], until);
  }
  for (const { limit, breaker } of permits)
    if (breaker?.trialId) return because('breaker', limit, breaker.key, [breaker.trialId]);

  if (isInOrder) {
    // Remove duplicates, because a job that waits for its retry can both hold the permit and be first in the queue.
    const behind = [...new Set([...(first.holders ?? []), ...ahead])];
    return { ...because('order', first.limit, first.key, behind, headDueAt), ...keptOf(first) };
  }
  const full = permits.find(({ concurrency = Infinity, running = 0 }) => running >= concurrency);
  return full
    ? { ...because('concurrency', full.limit, full.key, full.holders, full.keptUntil), ...keptOf(full) }
    : because('claim', first.limit, first.key || first.rateKey);
}

/** Says until when a budget lacks room for the job and for the waiter ahead of the job. Returns undefined if it has room. */
function lackOf({ budget, cost: estimate }: PermitFacts, { job, now, ahead }: WaitingFacts) {
  if (!budget || job.isResumed) return undefined;
  const { max, used, durationMs } = budget;
  const nowMs = now.getTime();
  const rank = { jobId: job.id, priority: job.priority, sinceMs: job.scheduledAt.getTime() };
  const isQueuedBehind = ahead.includes(budget.waiter?.jobId ?? '');
  const waiter = isQueuedBehind ? budget.waiter : waiterAhead(budget, rank, nowMs, 0);
  // A job that needs nothing of the budget only waits for the jobs before it in its queue.
  const cost = estimate ?? 0;
  const needsNothing = estimate === undefined || cost > max;
  if (needsNothing && !isQueuedBehind) return undefined;
  const sum = roundCost((needsNothing ? 0 : cost) + (waiter?.cost ?? 0));
  const untilMs =
    waiter && sum > max
      ? (whenCostFits(budget, waiter.cost, nowMs) ?? nowMs) + durationMs
      : whenCostFits(budget, sum, nowMs);
  if (untilMs === undefined) return undefined;
  return {
    untilMs: Math.ceil(untilMs),
    behind: waiter ? [waiter.jobId] : [],
    cost: { needed: cost, used, max },
  };
}

function keptOf({ keptBy = [] }: PermitFacts): Pick<WaitingForLimit, 'keptBy'> {
  return keptBy.length > 0 ? { keptBy: keptBy.slice(0, MAX_BEHIND) } : {};
}

function because(
  cause: WaitingForLimit['cause'],
  limit: string,
  key: string,
  behind: readonly string[] = [],
  until?: Date,
): WaitingForLimit {
  return {
    reason: 'limit',
    limit,
    key: undefined,
    ...shownKey(key),
    cause,
    behind: behind.slice(0, MAX_BEHIND),
    until,
  };
}

/** The maximum number of signals, timers and batches that are listed for a suspended job. */
export const MAX_WAITS = 100;

/**
 * Matches the name prefix of a wait that Ratchet adds to a step, such as `@retry 2 ` for a retry delay. The rest of the
 * name is the step's name.
 */
const INTERNAL_WAIT_PREFIX = /^@(?:(retry) \d+|end) /;

/**
 * Describes what a suspended job is waiting for.
 *
 * @param branches - The signals, timers and batches of child jobs that the job is waiting for, in the order in which it
 * began to wait. A timer must have its `until` set.
 */
export function waitingAtStep(branches: readonly Omit<WaitBranch, 'branch'>[]): WaitingAtStep {
  const waits = branches
    .slice(0, MAX_WAITS)
    .map(({ step: name, signal, key, until, tenant, perTenant }): StepWait => {
      const step = name.replace(INTERNAL_WAIT_PREFIX, '');
      if (signal === BATCH_END) return { step, batchId: key };
      if (signal !== undefined) return { step, signal, ...(key && { key }), ...(perTenant && { tenant }) };
      return { step, until, ...(INTERNAL_WAIT_PREFIX.exec(name)?.[1] && { retry: true }) };
    });
  return { reason: 'step', waits };
}
