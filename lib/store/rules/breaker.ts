/**
 * The rules of a circuit breaker, as pure functions. The memory store calls them, and PostgreSQL has the same rules in
 * the SQL functions `report_to_breakers` and `begin_trials`.
 *
 * A closed breaker counts failures. When it opens, it puts its key on hold. After the hold, one job at a time may start
 * as a trial. Only the report of that trial changes an open breaker.
 */
import type { Permit } from '../../jobs/rules/permits.js';
import type { ClaimedJob, ClaimRef } from '../queue/exchange.js';
import type { BreakerChange, BreakerReport, BreakerState, DeclaredBreaker } from '../limits/limit-store.js';

/**
 * A trial's outcome can be recorded just before its report arrives. So the next trial waits for the report, but only
 * for this long, because a node that was killed sends none. The SQL of admissions contains this number.
 */
export const TRIAL_REPORT_MS = 5_000;

/** A breaker that has opened is forgotten when it has had no trial or failure for this long after its hold. */
export const KEEP_BREAKER_MS = 7 * 86_400_000;

export interface Breaker {
  /** The times of the recent failures. The list is empty while the breaker is open. */
  readonly failuresMs: readonly number[];
  readonly isOpen: boolean;
  /** When the breaker last opened. Failures of jobs that were claimed before this time do not count. */
  readonly openedAtMs: number | undefined;
  /** The claim of the current trial. `endedAtMs` is when an admission found that the claim has ended. */
  readonly trial: (ClaimRef & { readonly endedAtMs?: number }) | undefined;
  readonly keepUntilMs: number;
}

const UNUSED: Breaker = {
  failuresMs: [],
  isOpen: false,
  openedAtMs: undefined,
  trial: undefined,
  keepUntilMs: 0,
};

/** Returns the key of the breaker that applies to a job's permit. The key is empty if all jobs share the breaker. */
export function breakerKeyOf({ scope }: DeclaredBreaker, permit: Permit): string {
  return scope === 'all' ? '' : permit[scope];
}

/** Returns when a job was claimed, by the clock of the database. */
export function claimedAtMs({ scheduledAt, waitedMs }: ClaimedJob): number {
  return scheduledAt.getTime() + Math.ceil(waitedMs);
}

/** Returns the breaker after a report, or undefined if the report is ignored. */
export function applyReport(
  stored: Breaker | undefined,
  { breaker: { failures, windowMs, holdMs }, claim, claimedAt, verdict }: BreakerReport,
  nowMs: number,
): { readonly breaker: Breaker; readonly change: BreakerChange['change'] | undefined } | undefined {
  const before = stored ?? UNUSED;
  const keepUntilMs = nowMs + Math.max(windowMs, holdMs) + KEEP_BREAKER_MS;
  if (before.isOpen) {
    if (before.trial?.id !== claim.id || before.trial.claimSeq !== claim.claimSeq) return undefined;
    return {
      breaker: { ...before, isOpen: verdict !== 'succeeded', trial: undefined, keepUntilMs },
      change: ({ succeeded: 'closed', failed: 'reopened', none: 'freed' } as const)[verdict],
    };
  }
  if (verdict !== 'failed' || claimedAt.getTime() < (before.openedAtMs ?? -Infinity)) return undefined;
  const failuresMs = [...before.failuresMs.filter((atMs) => atMs > nowMs - windowMs), nowMs];
  if (failuresMs.length >= failures)
    return { breaker: { ...UNUSED, isOpen: true, openedAtMs: nowMs, keepUntilMs }, change: 'opened' };
  return {
    breaker: { ...before, failuresMs, keepUntilMs: Math.max(before.keepUntilMs, nowMs + windowMs) },
    change: undefined,
  };
}

/** Returns the id of the trial job that keeps the other jobs of an open breaker from starting, if there is one. */
export function activeTrialOf({ trial }: Breaker, nowMs: number): string | undefined {
  return trial && (trial.endedAtMs ?? Infinity) > nowMs - TRIAL_REPORT_MS ? trial.id : undefined;
}

/** Describes a breaker for users. `openedAt` is undefined if the breaker is closed. */
export function breakerState(openedAt: Date | undefined, heldUntil: Date | undefined): BreakerState {
  return { state: openedAt ? (heldUntil ? 'open' : 'half-open') : 'closed', openedAt };
}
