/**
 * Reserves the starts and costs of rate limits and the trials of circuit breakers before an admission claims its jobs. A
 * reservation only succeeds if nobody has written the key's document since the admission has read it. If the process dies
 * after the reservation, the starts count although no job has started, which never exceeds a rate.
 */
import type { DeclaredLimit } from '../../../store/limits/limit-store.js';
import { roundCost } from '../../../jobs/rules/costs.js';
import type { CostCharge } from '../../../store/queue/exchange.js';
import {
  chargesOf,
  keepCostsUntilMs,
  type Spender,
  UNCONFIRMED_MS,
  withCost,
} from '../../../store/rules/budgets.js';
import type { Database } from '../database.js';
import { newRevision } from '../jobs/job-document.js';
import type { QueuedJob } from './key-queues.js';
import {
  changeKeys,
  type KeyChange,
  type LimitKeyDocument,
  limitKeysOf,
  type StoredStarts,
} from './limit-documents.js';
import type { LimitStates } from './limit-states.js';

/** A document keeps about this many entries. Beyond that, neighbouring starts count as if they had the later time. */
const MAX_ENTRIES = 500;

interface Need {
  readonly starting: string[];
  keepMs: number;
  /** Set for a rate with a cost. Has the charge of each job in `starting`, by its id. */
  charges?: Map<string, CostCharge>;
  trial?: { readonly id: string; readonly claimSeq: string };
}

export class Reservation {
  readonly atMs: number;
  readonly #token = newRevision();
  readonly #needs = new Map<LimitKeyDocument, Need>();
  readonly #charges = new Map<string, readonly CostCharge[]>();

  constructor(private readonly database: Database) {
    this.atMs = database.now.getTime();
  }

  /** True if the reservation has starts or trials. */
  get isNeeded(): boolean {
    return this.#needs.size > 0;
  }

  get hasStarts(): boolean {
    return [...this.#needs.values()].some(({ starting }) => starting.length > 0);
  }

  isTrial(jobId: string): boolean {
    return [...this.#needs.values()].some(({ trial }) => trial?.id === jobId);
  }

  chargesOf(jobId: string): readonly CostCharge[] | undefined {
    return this.#charges.get(jobId);
  }

  /** Reserves what the jobs need. Returns the ids of the jobs that must not be claimed, because another node was faster. */
  async make(
    states: LimitStates,
    jobs: readonly (QueuedJob & { readonly spender?: Spender | undefined })[],
    declaredOf: (name: string) => DeclaredLimit | undefined,
  ): Promise<Set<string>> {
    const needOf = (limit: string, key: string): Need => {
      const document = states.key(limit, key);
      const need = this.#needs.get(document) ?? { starting: [], keepMs: 0 };
      this.#needs.set(document, need);
      return need;
    };
    for (const { _id: id, spender } of jobs) {
      if (!spender) continue;
      const charges = chargesOf(spender, this.atMs);
      this.#charges.set(id, charges);
      for (const charge of charges.filter(({ cost }) => cost > 0)) {
        const need = needOf(charge.limit, charge.rateKey);
        (need.charges ??= new Map()).set(id, charge);
        need.starting.push(id);
      }
    }
    for (const { _id: id, claimSeq, limits } of jobs)
      for (const permit of limits?.turns ?? []) {
        const declared = declaredOf(permit.limit);
        const breaker = states.openBreaker(permit, declared);
        if (breaker) needOf(permit.limit, breaker.key).trial = { id, claimSeq: String(claimSeq + 1) };
        const rate = states.numbersAt(permit, declared)?.rateLimit;
        if (!declared || !rate || declared.hasCost) continue;
        const need = needOf(permit.limit, permit.rateKey);
        need.keepMs = states.longestWindowMs(rate, declared) + UNCONFIRMED_MS;
        need.starting.push(id);
      }
    const changes = [...this.#needs].map(
      ([document, need]) => [document, this.#changeOf(document, need)] as const,
    );
    const written = await changeKeys(this.database, changes);
    const refused = [...this.#needs].filter(([{ _id }]) => !written.has(_id));
    for (const [document] of refused) this.#needs.delete(document);
    return new Set(refused.flatMap(([, { starting, trial }]) => [...starting, ...(trial ? [trial.id] : [])]));
  }

  /** Withdraws what was reserved for the jobs that the admission has not claimed. */
  async keepOnly(claimedIds: ReadonlySet<string>): Promise<void> {
    const operations = [...this.#needs].flatMap(([{ _id }, need]) => {
      const { starting, trial, charges } = need;
      const before = starting.length;
      const withdrawn = starting.flatMap((id) => (claimedIds.has(id) ? [] : (charges?.get(id) ?? [])));
      starting.splice(0, before, ...starting.filter((id) => claimedIds.has(id)));
      const revision = newRevision();
      const ofStarts = {
        filter: { _id, 'starts.token': this.#token },
        update: { $set: { 'starts.$.count': starting.length, revision } },
      };
      const ofCosts = {
        filter: { _id, 'costs.unconfirmed': this.#token },
        update: {
          $inc: { 'costs.$.cost': -sumOf(withdrawn) },
          $set: { revision },
          ...(starting.length === 0 && { $pull: { 'costs.$.unconfirmed': this.#token } }),
        },
      };
      const ofTrial = {
        filter: { _id, 'breaker.trial.id': trial?.id, 'breaker.trial.claimSeq': trial?.claimSeq },
        update: { $set: { revision }, $unset: { 'breaker.trial': true as const } },
      };
      return [
        ...(starting.length < before ? [{ updateOne: charges ? ofCosts : ofStarts }] : []),
        ...(trial && !claimedIds.has(trial.id) ? [{ updateOne: ofTrial }] : []),
      ];
    });
    if (operations.length > 0) await limitKeysOf(this.database).bulkWrite(operations, { ordered: false });
  }

  /**
   * Lets the window of the starts begin at `now`, which must not be earlier than the calls of their handlers. The
   * reservation keeps only the starts of the keys that have an uncalled job.
   */
  async confirm(now: Date, uncalledIds: ReadonlySet<string>): Promise<void> {
    const called = [...this.#needs].filter(
      ([, { starting }]) => starting.length > 0 && !starting.some((id) => uncalledIds.has(id)),
    );
    if (called.length === 0) return;
    const idsWhere = (hasCost: boolean): string[] =>
      called.flatMap(([{ _id }, { charges }]) => (!!charges === hasCost ? _id : []));
    const [ofStarts, ofCosts] = [idsWhere(false), idsWhere(true)];
    const atMs = Math.min(now.getTime(), this.atMs + UNCONFIRMED_MS);
    if (ofStarts.length > 0)
      await limitKeysOf(this.database).updateMany(
        { _id: { $in: ofStarts }, 'starts.token': this.#token },
        {
          $set: { 'starts.$.atMs': atMs, 'starts.$.isConfirmed': true, revision: newRevision() },
          $unset: { 'starts.$.token': true },
        },
      );
    if (ofCosts.length > 0)
      await limitKeysOf(this.database).updateMany(
        { _id: { $in: ofCosts }, 'costs.unconfirmed': this.#token },
        {
          $max: { 'costs.$.atMs': atMs },
          $pull: { 'costs.$.unconfirmed': this.#token },
          $set: { revision: newRevision() },
        },
      );
    for (const [document] of called) this.#needs.delete(document);
  }

  #changeOf(
    { starts = [], costs = [], breaker }: LimitKeyDocument,
    { starting, keepMs, trial, charges }: Need,
  ): KeyChange {
    const { atMs } = this;
    const ofTrial = trial && breaker && { breaker: { ...breaker, trial } };
    const [charge] = charges?.values() ?? [];
    if (charges && charge) {
      const total = { ...charge, amount: sumOf([...charges.values()]) };
      const keepUntilMs = keepCostsUntilMs(charge.windowMs, atMs);
      return { costs: withCost(costs, total, atMs, this.#token), keepUntilMs, ...ofTrial };
    }
    const own = { atMs, count: starting.length, isConfirmed: false, token: this.#token };
    const recent = starts.filter((start) => start.count > 0 && start.atMs + keepMs > atMs);
    return {
      ...(own.count > 0 && { starts: [...compacted(recent), own], keepUntilMs: atMs + keepMs }),
      ...ofTrial,
    };
  }
}

function sumOf(charges: readonly CostCharge[]): number {
  return roundCost(charges.reduce((sum, { cost }) => sum + cost, 0));
}

/** Merges the confirmed starts that fall into the same small part of the time that the list covers. */
function compacted(starts: readonly StoredStarts[]): readonly StoredStarts[] {
  if (starts.length < MAX_ENTRIES) return starts;
  const confirmed = starts
    .filter(({ isConfirmed }) => isConfirmed)
    .sort((one, other) => one.atMs - other.atMs);
  const spanMs = (confirmed.at(-1)?.atMs ?? 0) - (confirmed[0]?.atMs ?? 0);
  // A power of two keeps the borders of the parts in place, so that repeated merges cannot move a start further.
  const partMs = 2 ** Math.ceil(Math.log2(Math.max(1, spanMs / (0.8 * MAX_ENTRIES))));
  const parts = new Map<number, StoredStarts>();
  for (const start of confirmed) {
    const part = Math.floor(start.atMs / partMs);
    parts.set(part, { ...start, count: start.count + (parts.get(part)?.count ?? 0) });
  }
  return [...parts.values(), ...starts.filter(({ isConfirmed }) => !isConfirmed)];
}
