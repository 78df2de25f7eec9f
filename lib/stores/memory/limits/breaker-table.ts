/**
 * Holds the circuit breakers of one schema in the memory store. `LimitTable` owns this table, and
 * `store/rules/breaker.ts` has the rules.
 */
import type { Permit } from '../../../jobs/permits.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type { BreakerChange, BreakerReport, DeclaredBreaker } from '../../../store/limits/limit-store.js';
import { activeTrialOf, applyReport, type Breaker, breakerKeyOf } from '../../../store/rules/breaker.js';
import type { PermitFacts } from '../../../store/jobs/waiting-for.js';
import { limitKeyId } from './key-queues.js';

export class BreakerTable {
  /** The breakers by `limitKeyId`. A breaker without recent failures has no entry. */
  readonly byId = new Map<string, Breaker>();
  /** The ids of the breakers whose trial was running at the last admission. */
  readonly #withTrial = new Set<string>();

  report(report: BreakerReport, now: Date): BreakerChange['change'] | undefined {
    const id = limitKeyId(report.limit, report.key);
    const after = applyReport(this.byId.get(id), report, now.getTime());
    if (after) this.byId.set(id, after.breaker);
    return after?.change;
  }

  /** Returns how many jobs a breaker lets start once its hold is over. */
  capacity(limit: string, key: string, now: Date): number {
    const breaker = this.#open(limit, key);
    if (!breaker) return Infinity;
    return activeTrialOf(breaker, now.getTime()) ? 0 : 1;
  }

  /** Makes a claim the trial of the permit's breaker. Returns `false` if that breaker is closed. */
  beginTrial(permit: Permit, declared: DeclaredBreaker | undefined, { id, claimSeq }: ClaimRef): boolean {
    const key = declared && breakerKeyOf(declared, permit);
    const breaker = key === undefined ? undefined : this.#open(permit.limit, key);
    if (key === undefined || !breaker) return false;
    this.byId.set(limitKeyId(permit.limit, key), { ...breaker, trial: { id, claimSeq } });
    this.#withTrial.add(limitKeyId(permit.limit, key));
    return true;
  }

  /** Notes the trials whose claims have ended without a report. */
  noteEndedTrials(isRunning: (claim: ClaimRef) => boolean, now: Date): void {
    for (const id of this.#withTrial) {
      const breaker = this.byId.get(id);
      if (breaker?.trial && isRunning(breaker.trial)) continue;
      this.#withTrial.delete(id);
      if (breaker?.trial)
        this.byId.set(id, { ...breaker, trial: { ...breaker.trial, endedAtMs: now.getTime() } });
    }
  }

  /** Closes the breakers whose ids `which` selects. Returns `true` if any of them was open. */
  close(which: (id: string) => boolean): boolean {
    const open = [...this.byId].filter(([id, { isOpen }]) => isOpen && which(id));
    for (const [id, breaker] of open) this.byId.set(id, { ...breaker, isOpen: false, trial: undefined });
    return open.length > 0;
  }

  /** Returns when each open breaker of a limit has opened, by key. */
  openedAt(limit: string): Map<string, Date> {
    const prefix = limitKeyId(limit, '');
    const open = [...this.byId].filter(([id, { isOpen }]) => isOpen && id.startsWith(prefix));
    return new Map(open.map(([id, { openedAtMs = 0 }]) => [id.slice(prefix.length), new Date(openedAtMs)]));
  }

  factsOf(permit: Permit, declared: DeclaredBreaker | undefined, now: Date): PermitFacts['breaker'] {
    if (!declared) return undefined;
    const key = breakerKeyOf(declared, permit);
    const breaker = this.#open(permit.limit, key);
    return breaker && { key, trialId: activeTrialOf(breaker, now.getTime()) };
  }

  deleteExpired(now: Date): void {
    for (const [id, { keepUntilMs, trial }] of this.byId)
      if (keepUntilMs < now.getTime() && (!trial || trial.endedAtMs !== undefined)) this.byId.delete(id);
  }

  #open(limit: string, key: string): Breaker | undefined {
    const breaker = this.byId.get(limitKeyId(limit, key));
    return breaker?.isOpen ? breaker : undefined;
  }
}
