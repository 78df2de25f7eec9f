/**
 * Implements `ctx.reportCost` for one execution, by turning the reports into corrections of what the claim has charged.
 * `ExecutionContext` creates one instance when it is needed.
 *
 * Each report belongs to a source: an attempt of a step, or the handler's code between two results of its steps. The last report of each
 * source counts, and their sum replaces the charge. At most one correction for each rate is under way, so a handler may report often.
 */
import { readReportedCost, reportedLimits, roundCost } from '../../jobs/rules/costs.js';
import type { CostCorrection } from '../../store/limits/limit-store.js';
import type { ClaimedJob, CostCharge } from '../../store/queue/exchange.js';
import type { JobSteps } from '../steps/job-steps.js';
import type { StepScope } from '../steps/step.js';

/** Resolves to the slot of the changed entry, or to undefined if that is unknown. Never rejects. */
export type CorrectCost = (correction: CostCorrection) => Promise<number | undefined>;

export class CostReports {
  readonly #accounts: ReadonlyMap<string, Account>;

  constructor(
    private readonly job: Pick<ClaimedJob, 'name' | 'permits' | 'charges'>,
    private readonly execution: { readonly steps: JobSteps | undefined },
    correct: CorrectCost,
  ) {
    this.#accounts = new Map(job.charges?.map((charge) => [charge.limit, new Account(charge, correct)]));
  }

  /**
   * @param named - The limit of `ctx.limit(name).reportCost`.
   * @param step - The attempt in which the calling code runs.
   * @throws `INVALID_COST`
   */
  report(actual: unknown, named: string | undefined, step: StepScope | undefined): Promise<void> {
    const { name, permits = [] } = this.job;
    const estimates = permits.filter(({ limit }) => this.#accounts.has(limit));
    const limits = reportedLimits(name, estimates, named);
    const cost = readReportedCost(name, actual);
    if (cost === undefined) return Promise.resolve();
    const apply = (source: unknown): void => {
      for (const limit of limits) this.#accounts.get(limit)?.report(source, cost);
    };
    const { steps } = this.execution;
    if (steps && !step) steps.reportCost(apply);
    else apply(step ?? 0);
    return this.#saving() ?? Promise.resolve();
  }

  /**
   * Resolves when the store has the execution's actual cost, which is 0 if the handler was not called. Returns undefined if there is
   * nothing to wait for. Never rejects.
   */
  end(wasCalled: boolean): Promise<void> | undefined {
    if (!wasCalled) for (const account of this.#accounts.values()) account.report(0, 0);
    return this.#saving();
  }

  #saving(): Promise<void> | undefined {
    const saving = [...this.#accounts.values()].flatMap((account) => account.saving ?? []);
    return saving.length > 0 ? Promise.all(saving).then(() => undefined) : undefined;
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
