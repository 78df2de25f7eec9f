/** The words for limits that the command line and the dashboard's page share. The page bundles this file, so it has only `import type`, which leaves no import behind. */
import type { WaitingForLimit } from '../../store/job-control.js';
import type { LimitNumbers } from '../../store/limit-store.js';

const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
] as const;

/** Why a job has no turn, to follow the name of its limit. */
export const CAUSE_WORDS: Readonly<Record<WaitingForLimit['cause'], string>> = {
  paused: 'paused',
  hold: 'held',
  blocked: 'blocked',
  rate: 'rate used up',
  order: 'in line',
  concurrency: 'all turns taken',
  claim: 'has room, not claimed yet',
};

/** Follows the cause when a job has `keptBy`. */
export const KEPT_WORDS = 'a handler is still running after its timeout or cancel';

/** Not rounded, and as it is typed: `90s`. */
export function durationText(ms: number): string {
  const [unit, unitMs] = UNITS.find(([, length]) => ms % length === 0) ?? ['ms', 1];
  return `${ms / unitMs}${unit}`;
}

/** As it is typed: `100/1m`. */
export function rateText(rate: LimitNumbers['rateLimit']): string | undefined {
  return rate && `${rate.max}/${durationText(rate.durationMs)}`;
}

export function numbersText({ concurrency, rateLimit }: LimitNumbers): string {
  return [concurrency && `concurrency ${concurrency}`, rateLimit && `rate ${rateText(rateLimit)}`]
    .filter(Boolean)
    .join(' and ');
}

/** All that people have done to a limit and that still counts; `active` if there is nothing. */
export function statesOf(limit: Partial<Record<'pausedAt' | 'heldUntil' | 'changed', unknown>>): string[] {
  const states = Object.entries({ paused: limit.pausedAt, held: limit.heldUntil, changed: limit.changed });
  const found = states.filter(([, value]) => value).map(([state]) => state);
  return found.length > 0 ? found : ['active'];
}
