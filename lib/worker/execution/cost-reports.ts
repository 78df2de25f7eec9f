/**
 * Implements `ctx.reportCost` for one execution, by turning the reports into corrections of what the claim has charged.
 * `ExecutionContext` creates one instance when it is needed.
 *
 * Each report belongs to a source: an attempt of a step, or the handler's code between two results of its steps. The last report of each
 * source counts, and their sum replaces the charge. At most one correction for each rate is under way, so a handler may report often.
 *
 * An estimate that no report has replaced is carried over a wait. A report after the wait is charged in full, because that use is new,
 * and the estimate is then taken out of its old slot.
 */
import { readReportedCost, reportedLimits, roundCost } from '../../jobs/rules/costs.js';
import type { CarriedCosts } from '../../jobs/rules/permits.js';
import type { CostCorrection } from '../../store/limits/limit-store.js';
import type { ClaimedJob, CostCharge } from '../../store/queue/exchange.js';
import type { JobSteps } from '../steps/job-steps.js';
import type { StepCosts, StepScope } from '../steps/step.js';

/** Resolves to the slot of the changed entry, or to undefined if that is unknown. Never rejects. */
export type CorrectCost = (correction: CostCorrection) => Promise<number | undefined>;

export class CostReports implements StepCosts {
  readonly #accounts: ReadonlyMap<string, Account>;
  #carried: CarriedCosts | undefined;

  constructor(
    private readonly job: Pick<ClaimedJob, 'name' | 'permits' | 'charges' | 'carried' | 'executions'>,
    private readonly execution: { readonly steps: JobSteps | undefined },
    correct: CorrectCost,
  ) {
    // An execution in between may have taken the estimates back already, and a retry pays for itself.
    const { estimates = [] } =
      (job.carried?.execution === job.executions - 1 && this.isFree && job.carried) || {};
    this.#accounts = new Map(
      job.charges?.map((charge) => {
        const carried = estimates.find(({ limit }) => limit === charge.limit);
        return [charge.limit, new Account(charge, carried, correct)];
      }),
    );
  }

  get isFree(): boolean {
    return this.job.charges?.some(({ limit, cost }) => cost < this.#estimateOf(limit)) === true;
  }

  payForRetry(): Promise<void> | undefined {
    for (const [limit, account] of this.#accounts) account.addEstimate(this.#estimateOf(limit));
    return this.#saving();
  }

  /** Returns what the job's next execution must know after a wait. Later reports no longer replace the estimates. */
  carry(isForRetry: boolean): CarriedCosts {
    return (this.#carried ??= {
      execution: this.job.executions,
      isForRetry,
      estimates: [...this.#accounts.values()].flatMap((account) => account.keepEstimate() ?? []),
    });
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
    if (!wasCalled) for (const account of this.#accounts.values()) account.refundCharge();
    return this.#saving();
  }

  #estimateOf(name: string): number {
    return this.job.permits?.find(({ limit }) => limit === name)?.cost ?? 0;
  }

  #saving(): Promise<void> | undefined {
    const saving = [...this.#accounts.values()].flatMap((account) => account.saving ?? []);
    return saving.length > 0 ? Promise.all(saving).then(() => undefined) : undefined;
  }
}

type Estimate = CarriedCosts['estimates'][number];

class Account {
  saving: Promise<void> | undefined;
  readonly #reports = new Map<unknown, number>();
  /** The parts of the cost that the store has, oldest first. A part without a slot cannot be taken back. */
  readonly #parts: { readonly slotMs: number | undefined; cost: number }[];
  #saved: number;
  #actual: number;
  /** The estimates in `#actual` that a report may replace. The first report of each source replaces one of them. */
  #estimates: number[];
  /** True until a report has replaced the claim's charge, or that charge has become final. */
  #isChargeOpen = true;
  /** The estimate of an earlier execution that a report has replaced, until its refund is sent. */
  #replaced: Estimate | undefined;

  constructor(
    private readonly charge: CostCharge,
    private carried: Estimate | undefined,
    private readonly correct: CorrectCost,
  ) {
    this.#parts = [{ slotMs: charge.slotMs, cost: charge.cost }];
    this.#saved = this.#actual = charge.cost;
    this.#estimates = [charge.cost];
  }

  report(source: unknown, cost: number): void {
    const before = this.#reports.get(source) ?? this.#estimates.pop() ?? 0;
    this.#reports.set(source, cost);
    this.#replaced ??= this.carried;
    this.carried = undefined;
    this.#isChargeOpen = false;
    this.#add(cost - before);
  }

  /** The failed attempt may have used the earlier estimate, so that estimate stays. */
  addEstimate(cost: number): void {
    this.keepEstimate();
    this.#estimates.push(cost);
    this.#add(cost);
  }

  /** Keeps later reports from replacing the estimate of the claim or of an earlier execution, and returns that estimate. */
  keepEstimate(): Estimate | undefined {
    if (!this.#isChargeOpen) return undefined;
    const { limit, slotMs, cost } = this.charge;
    const estimate = cost > 0 ? { limit, slotMs, cost } : this.carried;
    this.carried = undefined;
    this.#isChargeOpen = false;
    this.#estimates = [];
    return estimate;
  }

  refundCharge(): void {
    this.keepEstimate();
    this.#add(-this.#actual);
  }

  #add(amount: number): void {
    this.#actual = Math.max(0, roundCost(this.#actual + amount));
    if (this.#hasChanges) this.saving ??= this.#save();
  }

  get #hasChanges(): boolean {
    return this.#actual !== this.#saved || this.#replaced !== undefined;
  }

  async #save(): Promise<void> {
    const { limit, rateKey, windowMs } = this.charge;
    while (this.#hasChanges) {
      const amount = roundCost(this.#actual - this.#saved);
      this.#saved = this.#actual;
      if (amount > 0) {
        this.#parts.push({ slotMs: await this.correct({ limit, rateKey, windowMs, amount }), cost: amount });
        continue;
      }
      const refunds = this.#takeBack(-amount).filter(({ slotMs }) => slotMs !== undefined);
      // The old estimate is only freed once the store has confirmed the cost that replaces it.
      if (this.#replaced && this.#parts.every(({ slotMs }) => slotMs !== undefined))
        refunds.push({ slotMs: this.#replaced.slotMs, amount: -this.#replaced.cost });
      this.#replaced = undefined;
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
