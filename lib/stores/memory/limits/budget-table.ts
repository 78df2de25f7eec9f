/**
 * Holds the budgets of the rates with a cost in the memory store, by `limitKeyId`. `admission.ts` and `MemoryLimits` change them, by
 * the rules in `store/rules/budgets.ts`.
 */
import type { CostCorrection } from '../../../store/limits/limit-store.js';
import {
  type Budget,
  type BudgetWait,
  type CostEntry,
  keepCostsUntilMs,
  slotOf,
  UNCONFIRMED_MS,
  waiterEndMs,
  withCost,
} from '../../../store/rules/budgets.js';
import { limitKeyId } from './key-queues.js';

interface StoredBudget extends BudgetWait {
  readonly entries: readonly CostEntry[];
  readonly keepUntilMs: number;
}

const EMPTY: StoredBudget = { entries: [], queues: [], keepUntilMs: 0 };

export class BudgetTable {
  readonly byId = new Map<string, StoredBudget>();

  get(limit: string, rateKey: string): StoredBudget {
    return this.byId.get(limitKeyId(limit, rateKey)) ?? EMPTY;
  }

  /** Applies a charge or a correction, and returns the slot of its entry. */
  add(change: CostCorrection, nowMs: number, confirmer?: string): number {
    const { limit, rateKey, windowMs, slotMs = slotOf(windowMs, nowMs) } = change;
    const entries = withCost(this.get(limit, rateKey).entries, change, nowMs, confirmer);
    this.#change(change, { entries }, keepCostsUntilMs(windowMs, nowMs));
    return slotMs;
  }

  confirm(budget: Pick<Budget, 'limit' | 'rateKey'>, confirmer: string, nowMs: number): void {
    const entries = this.get(budget.limit, budget.rateKey).entries.map((entry) => {
      if (!entry.unconfirmed.includes(confirmer)) return entry;
      const atMs = Math.max(entry.atMs, Math.min(nowMs, entry.atMs + UNCONFIRMED_MS));
      return { ...entry, atMs, unconfirmed: entry.unconfirmed.filter((one) => one !== confirmer) };
    });
    this.#change(budget, { entries }, 0);
  }

  saveWait(budget: Budget): void {
    const { waiter, queues } = budget;
    this.#change(budget, { waiter, queues }, waiter ? waiterEndMs(waiter) : 0);
  }

  deleteExpired(nowMs: number): void {
    for (const [id, { keepUntilMs }] of this.byId) if (keepUntilMs < nowMs) this.byId.delete(id);
  }

  #change(
    { limit, rateKey }: Pick<Budget, 'limit' | 'rateKey'>,
    fields: Partial<StoredBudget>,
    untilMs: number,
  ): void {
    const before = this.get(limit, rateKey);
    const keepUntilMs = Math.max(before.keepUntilMs, untilMs);
    this.byId.set(limitKeyId(limit, rateKey), { ...before, ...fields, keepUntilMs });
  }
}
