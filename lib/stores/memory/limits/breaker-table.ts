/**
 * Holds the circuit breakers of one schema in the memory store. `LimitTable` owns this table, and
 * `store/rules/breaker.ts` has the rules.
 */
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type { BreakerChange, BreakerReport } from '../../../store/limits/limit-store.js';
import { applyReport, type Breaker } from '../../../store/rules/breaker.js';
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

  /** Makes a claim the trial of an open breaker. */
  beginTrial(
    limit: string,
    { key, ...breaker }: Breaker & { key: string },
    { id, claimSeq }: ClaimRef,
  ): void {
    this.byId.set(limitKeyId(limit, key), { ...breaker, trial: { id, claimSeq } });
    this.#withTrial.add(limitKeyId(limit, key));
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

  /** Returns the keys of a limit's open breakers, without the breaker that all keys share. */
  openKeys(limit: string): string[] {
    const prefix = limitKeyId(limit, '');
    const open = [...this.byId].filter(([id, { isOpen }]) => isOpen && id.startsWith(prefix));
    return open.map(([id]) => id.slice(prefix.length)).filter(Boolean);
  }

  deleteExpired(now: Date): void {
    for (const [id, { keepUntilMs, trial }] of this.byId)
      if (keepUntilMs < now.getTime() && (!trial || trial.endedAtMs !== undefined)) this.byId.delete(id);
  }
}
