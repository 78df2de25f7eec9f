/**
 * Describes the budget of a rate with a cost, for `explain`, the state of a limit and the backlog. Every store reads the budget and
 * passes it to this file, which does no I/O.
 */
import { roundCost } from '../../jobs/rules/costs.js';
import { type Budget, type Waiter, whenCostFits } from '../rules/budgets.js';
import type { LimitUse } from './limit-store.js';

export interface ShownBudget extends Pick<Budget, 'max' | 'durationMs' | 'entries' | 'used'> {
  readonly waiter?: Pick<Waiter, 'jobId' | 'cost' | 'priority' | 'sinceMs'> | undefined;
}

/** The smallest cost that is more than 0. */
const ANY_COST = 0.000_001;

/** @param freeAt - When the holds allow the next start. */
export function budgetUse(
  budget: ShownBudget | undefined,
  freeAt: Date | undefined,
  now: Date,
): Partial<Pick<LimitUse, 'usedCost' | 'nextFreeAt'>> {
  if (!budget) return {};
  const fitsAtMs = whenCostFits(budget, budget.waiter?.cost ?? ANY_COST, now.getTime()) ?? 0;
  return { usedCost: budget.used, nextFreeAt: fitsAtMs > Number(freeAt ?? 0) ? new Date(fitsAtMs) : freeAt };
}

/** Returns how much of the budget the waiting jobs can use now. That is nothing while the first of them does not fit. */
export function freeCost({ max, used, waiter }: Pick<ShownBudget, 'max' | 'used' | 'waiter'>): number {
  const free = Math.max(0, roundCost(max - used));
  return free < (waiter?.cost ?? 0) ? 0 : free;
}
