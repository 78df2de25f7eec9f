/**
 * Decides what follows a failure of a job, a step or a compensation: whether it runs again, when, and whether that uses
 * a retry. `SettlementMaker` gathers the facts and calls this file, for real failures and for `ctx.isLastAttempt`.
 * The decision changes nothing, and depends only on its arguments and on random jitter. docs/handlers.md has its table.
 */
import { listedDelayMs, retryDelayMs } from '../../support/timing/retry.js';
import type { ResolvedBackoff } from '../definition/backoff.js';
import { HOLD_PACE, MAX_OUTAGE_MS, MIN_BACKOFF_MS, type Outage, outageDelayMs } from './outage.js';

/** A cause that lies with Ratchet's own database or encryption keys, and not with the handler. */
export type Trouble =
  /** The database server is unavailable, or the app's pool has no connection. */
  | { readonly kind: 'databaseDown' }
  /** The database has failed a call to Ratchet, such as `ctx.enqueue`, or has closed the connection of a transaction. */
  | { readonly kind: 'lostConnection' }
  | { readonly kind: 'missingKey' }
  /** The node cannot confirm its claim or its last write. Like the other counts, `count` is the number in a row. */
  | { readonly kind: 'unconfirmed'; readonly count: number }
  /** A transaction was rolled back because of Ratchet's own statements, or because another session held a lock. */
  | { readonly kind: 'conflict' | 'locked'; readonly count: number };

export type Cause =
  | Trouble
  | { readonly kind: 'error' | 'timeout' }
  | { readonly kind: 'retryAfter'; readonly outage: Outage }
  /** The handler's code does not fit the job's recorded steps, and the job may wait for code that does. */
  | { readonly kind: 'changedSteps' }
  /** Every retry would fail in the same way, as after a failed step. */
  | { readonly kind: 'permanent' };

export interface Facts {
  readonly subject: 'job' | 'step' | 'compensation';
  /** The subject's failures before this one. */
  readonly failures: number;
  readonly maxRetries: number;
  /** The job's own `maxRetries`. Undefined if another execution would repeat no work, as before the handler is called. */
  readonly handlerRetries: number | undefined;
  readonly maxCrashRedeliveries: number;
  /** True if the subject has `atMostOnce`, and its function has been called. */
  readonly hasHadOnlyRun: boolean;
  readonly backoff: ResolvedBackoff;
  /** Returns the `RetryPolicy`'s delay for these counts, or undefined if the policy allows no retry. */
  readonly policy: (failures: number, maxRetries: number) => number | undefined;
  /** How long the subject has been waiting for a service or a breaker. */
  readonly outageMs: number;
  /** How long outages have postponed the job since it last saved a step. Undefined unless the last execution met one. */
  readonly postponedMs: number | undefined;
  /** True if the failure counts for a circuit breaker that is open, as the failure of a trial does. */
  readonly isBreakerOpen: boolean;
  /** A retry must be due within this time, or it would make the next run of the job's schedule skip. */
  readonly deadlineMs: number;
}

export interface Verdict {
  /** The time until the next attempt. Undefined if the subject has failed permanently. */
  readonly delayMs: number | undefined;
  readonly usesRetry: boolean;
  /** The basis of the verdict: the kind of the cause, an open breaker, the retry policy, or the deadline. */
  readonly reason: Cause['kind'] | 'breaker' | 'policy' | 'deadline';
  /** True if the failure continues an outage, even if it uses a retry because that outage has lasted too long. */
  readonly isOutage: boolean;
}

const OUTAGES: readonly Cause['kind'][] = ['retryAfter', 'databaseDown', 'unconfirmed', 'changedSteps'];
const MIN_PAUSE_MS = 5_000;
export const MAX_PAUSE_MS = 60_000;
const AFTER_UNCONFIRMED = { firstMs: 500, maxMs: MAX_PAUSE_MS, jitter: 0 };
/** A job runs again at once after this many conflicts in a row. The next conflict uses a retry. */
const MAX_JOB_CONFLICTS = 3;
/** A step runs again after each of these delays. After the last delay, the next conflict uses a retry. */
const STEP_CONFLICT_DELAYS_MS = [5, 10, 20, 50, 100, 200, 400, 800];
/** A handler or step that keeps finding its data locked is repeated at this pace, for more than two minutes. */
const LOCKED_PACE = { firstMs: 10, maxMs: 1_000, jitter: 0.8 };
const MAX_LOCKED_TRIES = 240;

export function verdictOn(cause: Cause, facts: Facts): Verdict {
  const isOutage = facts.isBreakerOpen || OUTAGES.includes(cause.kind);
  if (facts.hasHadOnlyRun) return { delayMs: undefined, usesRetry: true, reason: 'permanent', isOutage };
  if (cause.kind === 'permanent' || cause.kind === 'changedSteps') {
    const delayMs = cause.kind === 'changedSteps' ? holdDelayMs(facts.outageMs) : undefined;
    return { delayMs, usesRetry: delayMs === undefined, reason: cause.kind, isOutage };
  }
  const excusedMs = excusedDelayMs(cause, facts);
  if (excusedMs !== undefined) return { delayMs: excusedMs, usesRetry: false, reason: cause.kind, isOutage };
  const trialMs = facts.isBreakerOpen ? trialDelayMs(facts) : undefined;
  if (trialMs !== undefined) return { delayMs: trialMs, usesRetry: false, reason: 'breaker', isOutage };
  const delayMs = facts.policy(facts.failures + 1, facts.maxRetries);
  return delayMs === undefined || delayMs < facts.deadlineMs
    ? { delayMs, usesRetry: true, reason: 'policy', isOutage }
    : { delayMs: undefined, usesRetry: true, reason: 'deadline', isOutage };
}

/** The delay is the time already held plus one minute, so it doubles with each replay. No delay goes past the 24 hours. */
function holdDelayMs(heldMs: number): number | undefined {
  const delayMs = Math.min(HOLD_PACE.firstMs + heldMs, HOLD_PACE.maxMs, MAX_OUTAGE_MS - heldMs);
  return delayMs > 0 ? Math.ceil(delayMs) : undefined;
}

/** Returns the delay if the cause itself excuses the failure, and otherwise undefined. */
function excusedDelayMs(cause: Cause, facts: Facts): number | undefined {
  if (cause.kind === 'retryAfter') return outageDelayMs(cause.outage, facts.outageMs, facts.backoff);
  if (!mayRepeat(cause, facts)) return undefined;
  const { subject, postponedMs = 0 } = facts;
  // To avoid a tight loop, the job pauses for half as long as the trouble has lasted.
  const pauseMs = Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, Math.round(postponedMs / 2)));
  // A step hands such trouble to its job, whose retries are used after a day.
  const isWithinLimit = postponedMs < MAX_OUTAGE_MS || subject !== 'job';
  switch (cause.kind) {
    case 'databaseDown':
      return isWithinLimit ? pauseMs : undefined;
    // One postponement outlasts any outage of the job's own database, because no job starts meanwhile. A second failure in
    // a row counts, because the call may go to another database, and each execution repeats the work before the call.
    case 'lostConnection':
      return facts.postponedMs === undefined ? pauseMs : undefined;
    // A missing key has no time limit, because the job's failure handler and compensations could not run either.
    case 'missingKey':
      return pauseMs;
    case 'unconfirmed':
      if (cause.count === 1) return 0;
      return isWithinLimit ? retryDelayMs(AFTER_UNCONFIRMED, cause.count - 1) : undefined;
    case 'conflict':
      if (subject !== 'job') return listedDelayMs(STEP_CONFLICT_DELAYS_MS, cause.count);
      return cause.count <= MAX_JOB_CONFLICTS ? 0 : undefined;
    case 'locked':
      return cause.count <= MAX_LOCKED_TRIES ? retryDelayMs(LOCKED_PACE, cause.count) : undefined;
    default:
      return undefined;
  }
}

/** With no retry and no redelivery, the app has asked Ratchet not to repeat a handler or step that has started. */
export function mayRepeat({ kind }: Cause, facts: Facts): boolean {
  if (facts.maxCrashRedeliveries !== 0) return true;
  if (facts.subject === 'job') return facts.handlerRetries !== 0;
  // A conflict repeats only the step. Other trouble postpones the job, which also repeats the handler.
  return facts.maxRetries > 0 && (kind === 'conflict' || kind === 'locked' || facts.handlerRetries !== 0);
}

/**
 * Returns the delay after a failure under an open breaker. The delay is that of a first retry, and does not grow, because
 * the breaker spaces the trials. Returns undefined if the error would not get a first retry, or if the outage has lasted
 * too long. A compensation is repeated even if it allows no retry, because its failure leaves the job half undone.
 */
function trialDelayMs({ subject, maxRetries, policy, outageMs, backoff }: Facts): number | undefined {
  const delayMs = policy(1, Math.max(maxRetries, Number(subject === 'compensation')));
  if (delayMs === undefined) return undefined;
  return outageDelayMs({ retryAfterMs: Math.max(delayMs, MIN_BACKOFF_MS) }, outageMs, backoff);
}
