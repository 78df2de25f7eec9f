/**
 * Reads the arguments of `ctx.limit().hold()`. The duration is often a header that another server wrote, so no value of a header may
 * throw, or stop a limit for longer than its job would snooze.
 */
import { InvalidLimitError } from '../../errors/limit-errors.js';
import { showValue } from '../../errors/wording.js';
import { accept, type InputRefusal, readInput, type RulesFor } from '../../support/input/reader.js';
import { durationMs } from '../../support/input/values.js';
import { type HoldOptions, YEAR_MS } from '../../jobs/limits.js';
import { LONGEST_OUTAGE_MS, waitMsOf } from '../../jobs/outage.js';
import { holdKeyOf, type Turn } from '../../jobs/turns.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { ExecutionLog } from './outcome.js';

export interface HoldFallback {
  /** The milliseconds to hold for when the duration is not a time. */
  backoffInsteadOf(retryAfter: unknown): number;
}

interface HoldTarget {
  readonly limit: string;
  readonly key: string;
}

const HOLD_RULES = { scope: accept.oneOf(['key', 'all']) } satisfies RulesFor<HoldOptions>;

const readDuration = accept.when(
  (value): value is number | string | null | undefined =>
    value === null || ['number', 'string', 'undefined'].includes(typeof value),
  "milliseconds, a duration like '30s', or the value of the header Retry-After",
);

/**
 * @param turn - the job's place at the limit that the handler has named.
 * @param turns - its places at all of its limits.
 * @returns the limit and key to hold. The empty key stands for all jobs of the limit.
 * @throws InvalidLimitError
 */
export function readHold(
  turn: Turn,
  turns: readonly Turn[],
  duration: unknown,
  options: unknown,
  log: ExecutionLog,
  fallback: HoldFallback,
): HoldTarget & { readonly call: string; readonly forMs: number } {
  const call = `ctx.limit(${JSON.stringify(turn.limit)}).hold`;
  const refusal: InputRefusal = (...fault) => new InvalidLimitError(call, ...fault);
  readInput(duration, 'duration', refusal, readDuration);
  const { scope } = readInput(options, 'options', refusal, (input) => input.orEmpty().fields(HOLD_RULES));

  const target =
    scope === 'key'
      ? keyedTarget(turn, turns, call, log)
      : { limit: turn.limit, key: scope === 'all' ? '' : turn.rateKey };

  const askedMs = waitMsOf(duration, Date.now());
  if (askedMs === undefined) {
    const forMs = fallback.backoffInsteadOf(duration);
    if (duration !== null && duration !== undefined)
      log.warn(
        `${call} got ${redactSecrets(showValue(duration))}, which is not a time. It holds for the job's backoff, ${forMs} ms.`,
      );
    return { ...target, call, forMs };
  }
  // A number is the app's own, and may stand for a monthly quota. A header can look like '300d', but released programs pass '7d'
  // without a scope and rely on it.
  const mayBeHeader = typeof duration === 'string' && scope !== undefined;
  const maxMs = mayBeHeader || durationMs(duration) === undefined ? LONGEST_OUTAGE_MS : YEAR_MS;
  if (askedMs <= maxMs) return { ...target, call, forMs: Math.round(askedMs) };
  log.warn(
    `${call} got ${redactSecrets(showValue(duration))}, which is too long. It holds for a day. For a longer hold, of up to a year, pass milliseconds. ` +
      `To end the hold sooner, run resume-limit for ${showValue(target.limit)}${target.key ? ' with --key' : ''}. ` +
      'If this job was snoozed, it also needs run-now.',
  );
  return { ...target, call, forMs: LONGEST_OUTAGE_MS };
}

/** The handler wants to hold only its own customer. If the named limit has no key, the job's only other key stands for that customer. */
function keyedTarget(turn: Turn, turns: readonly Turn[], call: string, log: ExecutionLog): HoldTarget {
  const keyed = holdKeyOf(turn) ? [turn] : turns.filter(holdKeyOf);
  const [only] = keyed;
  if (only && keyed.length === 1) return { limit: only.limit, key: holdKeyOf(only) };
  const fix = only
    ? `call hold on ${keyed.map(({ limit }) => showValue(limit)).join(' or ')} instead`
    : 'give the job a concurrency with a key';
  log.warn(
    `${call} holds all jobs of the limit, because this job has no key there. To hold only one key, ${fix}. To hold all jobs, use scope 'all'.`,
  );
  return { limit: turn.limit, key: '' };
}
