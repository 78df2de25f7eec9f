/**
 * Labels and formatting for limits, shared by the command line and the dashboard page.
 * The page bundles this file for the browser, so only `import type` is allowed here.
 */
import type { WaitingForLimit } from '../../store/jobs/job-control.js';
import type { BreakerInfo, BreakerState, LimitInfo, LimitNumbers } from '../../store/limits/limit-store.js';

const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
] as const;

/** Short labels that say why a limit holds a job back. Each label is shown after the name of the limit. */
const CAUSE_LABELS: Readonly<Record<WaitingForLimit['cause'], string>> = {
  paused: 'paused',
  hold: 'on hold',
  breaker: 'circuit breaker open',
  blocked: 'blocked by an earlier job',
  rate: 'maximum rate reached',
  order: 'behind earlier jobs',
  concurrency: 'maximum concurrency reached',
  claim: 'allowed to start, not claimed yet',
};

/** Works like `CAUSE_LABELS`, but shows the numbers of a rate with a cost. */
export function causeText({ cause, cost }: Pick<WaitingForLimit, 'cause' | 'cost'>): string {
  return cost ? `costs ${cost.needed}, and ${cost.used} of ${cost.max} are used` : CAUSE_LABELS[cause];
}

/**
 * Shown after the text from `causeText` if a job waits for a permit that an aborted handler still holds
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

/** Formats the rate of a limit for a list, such as `100/1m` or `cost 100/1m`. */
export function limitRateText({
  rateLimit,
  hasCost,
}: Pick<LimitInfo, 'rateLimit' | 'hasCost'>): string | undefined {
  return rateLimit && `${hasCost ? 'cost ' : ''}${rateText(rateLimit)}`;
}

/** Says what a number of a limit applies to, such as `per tenant and key`. The text is empty if all jobs share the number. */
export function scopeText(isKeyed: boolean, perTenant: boolean | undefined): string {
  const parts = [perTenant && 'tenant', isKeyed && 'key'].filter(Boolean).join(' and ');
  return parts && `per ${parts}`;
}

export function numbersText({ concurrency, rateLimit }: LimitNumbers): string {
  return [concurrency && `concurrency ${concurrency}`, rateLimit && `rate ${rateText(rateLimit)}`]
    .filter(Boolean)
    .join(' and ');
}

/** Describes the settings of a circuit breaker, and for how many keys it is open. */
export function breakerText({ failures, windowMs, holdMs, openKeys }: Omit<BreakerInfo, 'openedAt'>): string {
  const open = openKeys > 0 ? `; open for ${openKeys} ${openKeys === 1 ? 'key' : 'keys'}` : '';
  const count = `${failures} ${failures === 1 ? 'failure' : 'failures'}`;
  return `opens for ${durationText(holdMs)} after ${count} in ${durationText(windowMs)}${open}`;
}

/**
 * Lists what is unusual about a limit or one of its keys, such as `paused` or `breaker open`. Returns `active` if
 * nothing is.
 */
export function statesOf(
  limit: Partial<Record<'pausedAt' | 'heldUntil' | 'heldBy' | 'changed', unknown>> & {
    readonly breaker?: (Pick<BreakerState, 'state'> & { readonly openKeys?: number }) | undefined;
  },
): string[] {
  const { state = 'closed', openKeys = 0 } = limit.breaker ?? {};
  const states = Object.entries({
    paused: limit.pausedAt,
    blocked: limit.heldBy,
    held: state === 'closed' && limit.heldUntil,
    [`breaker ${state}`]: state !== 'closed',
    'key breakers open': openKeys > 0,
    changed: limit.changed,
  });
  const found = states.filter(([, value]) => value).map(([name]) => name);
  return found.length > 0 ? found : ['active'];
}
