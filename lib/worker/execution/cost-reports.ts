/**
 * Implements `ctx.reportCost` for one execution, by turning the reports into corrections of what the claim has charged.
 * `ExecutionContext` creates one instance when it is needed.
 *
 * Each report belongs to a source: an attempt of a step, or the handler's code between two results of its steps. The last report of each
 * source counts, and their sum replaces the charge. At most one correction for each rate is under way, so a handler may report often.
 */
import { roundCost } from '../../jobs/rules/costs.js';
import type { CostCorrection } from '../../store/limits/limit-store.js';
import type { CostCharge } from '../../store/queue/exchange.js';

/** Resolves to the slot of the changed entry, or to undefined if that is unknown. Never rejects. */
export type CorrectCost = (correction: CostCorrection) => Promise<number | undefined>;

export class CostReports {
  readonly #accounts: ReadonlyMap<string, Account>;

  constructor(charges: readonly CostCharge[], correct: CorrectCost) {
    this.#accounts = new Map(charges.map((charge) => [charge.limit, new Account(charge, correct)]));
  }

  /** Resolves when the store has all reports so far. Undefined if it already has them. Never rejects. */
  get saving(): Promise<void> | undefined {
    const saving = [...this.#accounts.values()].flatMap((account) => account.saving ?? []);
    return saving.length > 0 ? Promise.all(saving).then(() => undefined) : undefined;
  }

  report(limits: Iterable<string>, source: unknown, cost: number): void {
    for (const limit of limits) this.#accounts.get(limit)?.report(source, cost);
  }

  /** Takes back the charges of a job whose handler was never called. */
  refund(): void {
    this.report(this.#accounts.keys(), undefined, 0);
  }
}

class Account {
  saving: Promise<void> | undefined;
  readonly #reports = new Map<unknown, number>();
  /** The parts of the cost that the store has, oldest first. A part without a slot cannot be taken back. */
  readonly #parts: { readonly slotMs: number | undefined; cost: number }[];
  #saved: number;
  #actual = 0;

  constructor(
    private readonly charge: CostCharge,
    private readonly correct: CorrectCost,
  ) {
    this.#parts = [{ slotMs: charge.slotMs, cost: charge.cost }];
    this.#saved = charge.cost;
  }

  report(source: unknown, cost: number): void {
    this.#actual = Math.max(0, roundCost(this.#actual - (this.#reports.get(source) ?? 0) + cost));
    this.#reports.set(source, cost);
    if (this.#actual !== this.#saved) this.saving ??= this.#save();
  }

  async #save(): Promise<void> {
    const { limit, rateKey, windowMs } = this.charge;
    while (this.#actual !== this.#saved) {
      const amount = roundCost(this.#actual - this.#saved);
      this.#saved = this.#actual;
      if (amount > 0) {
        this.#parts.push({ slotMs: await this.correct({ limit, rateKey, windowMs, amount }), cost: amount });
        continue;
      }
      const refunds = this.#takeBack(-amount).filter(({ slotMs }) => slotMs !== undefined);
      await Promise.all(refunds.map((refund) => this.correct({ limit, rateKey, windowMs, ...refund })));
    }
    this.saving = undefined;
  }

  #takeBack(total: number): Pick<CostCorrection, 'slotMs' | 'amount'>[] {
    const refunds = [];
    for (let left = total, part; left > 0 && (part = this.#parts.at(-1));) {
      const taken = Math.min(left, part.cost);
      if (taken > 0) refunds.push({ slotMs: part.slotMs, amount: -taken });
      left = roundCost(left - taken);
      part.cost = roundCost(part.cost - taken);
      if (part.cost === 0) this.#parts.pop();
    }
    return refunds;
  }
}
