/**
 * Labels and formatting for limits, shared by the command line and the dashboard page.
 * The page bundles this file for the browser, so only `import type` is allowed here.
 */
import type { WaitingForLimit } from '../../store/job-control.js';
import type { LimitNumbers } from '../../store/limit-store.js';

const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
] as const;

/** Short labels that say why a limit holds a job back. Each label is shown after the name of the limit. */
export const CAUSE_LABELS: Readonly<Record<WaitingForLimit['cause'], string>> = {
  paused: 'paused',
  hold: 'on hold',
  blocked: 'blocked by an earlier job',
  rate: 'maximum rate reached',
  order: 'behind earlier jobs',
  concurrency: 'maximum concurrency reached',
  claim: 'allowed to start, not claimed yet',
};

/**
 * Shown after the label from `CAUSE_LABELS` if a job waits for a permit that an aborted handler still holds
 * (`waitingFor.keptBy`).
 */
export const KEPT_PERMIT_LABEL = 'a handler is still running after its timeout or cancel';

/** Formats a duration without rounding, in the form that a user would type, such as `90s`. */
export function durationText(ms: number): string {
  const [unit, unitMs] = UNITS.find(([, length]) => ms % length === 0) ?? ['ms', 1];
  return `${ms / unitMs}${unit}`;
}

/** Formats a rate in the form that a user would type, such as `100/1m`. */
export function rateText(rate: LimitNumbers['rateLimit']): string | undefined {
  return rate && `${rate.max}/${durationText(rate.durationMs)}`;
}

export function numbersText({ concurrency, rateLimit }: LimitNumbers): string {
  return [concurrency && `concurrency ${concurrency}`, rateLimit && `rate ${rateText(rateLimit)}`]
    .filter(Boolean)
    .join(' and ');
}

/**
 * Lists the manual changes to a limit that are in effect (`paused`, `held`, `changed`), or `active` if there are none.
 */
export function statesOf(limit: Partial<Record<'pausedAt' | 'heldUntil' | 'changed', unknown>>): string[] {
  const states = Object.entries({ paused: limit.pausedAt, held: limit.heldUntil, changed: limit.changed });
  const found = states.filter(([, value]) => value).map(([state]) => state);
  return found.length > 0 ? found : ['active'];
}
