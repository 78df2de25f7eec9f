/**
 * Validates the arguments of `ctx.limit().hold()` for `ExecutionContext`. The duration is often a `Retry-After` header
 * from another server. So a bad header value must not cause an error, and must not hold a limit for longer than the job
 * itself would snooze.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { accept, type InputRefusal, readInput, type RulesFor } from '../../support/input/reader.js';
import { durationMs } from '../../support/input/values.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { type HoldOptions, YEAR_MS } from '../../jobs/definition/limits.js';
import { MAX_OUTAGE_MS, waitMsOf } from '../../jobs/rules/outage.js';
import { holdKeyOf, type Permit, shownKey } from '../../jobs/rules/permits.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import { wallClockMs } from '../../support/timing/clock.js';
import type { ExecutionLog } from './outcome.js';

export interface HoldFallback {
  readonly handler: { readonly definition: JobDefinition };
  /**
   * Returns how many milliseconds to hold the limit if the handler passed an unreadable duration, such as a malformed
   * `Retry-After` header.
   */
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
  "a number of milliseconds, a duration such as '30s', or the value of a Retry-After header",
);

/**
 * Returns the limit and key to hold, and for how long. An empty key means all jobs of the limit.
 *
 * @param permit - the permit that the job needs at the limit that the handler named.
 * @param permits - the permits that the job needs at all of its limits.
 * @throws `INVALID_LIMIT` if the duration has the wrong type, or the options are invalid.
 */
export function readHold(
  permit: Permit,
  permits: readonly Permit[],
  duration: unknown,
  options: unknown,
  log: ExecutionLog,
  fallback: HoldFallback,
): HoldTarget & { readonly call: string; readonly forMs: number } {
  const call = `ctx.limit(${JSON.stringify(permit.limit)}).hold`;
  const refusal: InputRefusal = (...fault) => ratchetError('INVALID_LIMIT', call, ...fault);
  readInput(duration, 'duration', refusal, readDuration);
  const { scope } = readInput(options, 'options', refusal, (input) => input.orEmpty().fields(HOLD_RULES));

  // A store holds either one rate key or the whole limit, and no job may stop the other tenants.
  const { limits } = fallback.handler.definition;
  const perTenant = scope && limits?.find(({ name }) => name === permit.limit)?.perTenant;
  const [key, rateKey] = [permit.key, permit.rateKey].map(
    (stored) => perTenant && shownKey(stored, true).key,
  );
  if (scope === 'all' ? rateKey : key && !rateKey) {
    const why =
      `cannot be used, because this perTenant limit is held for ${rateKey ? 'each key' : 'a whole tenant'}. ` +
      `Leave scope out, or hold a second perTenant limit ${rateKey ? 'without' : 'with'} a key.`;
    throw ratchetError('INVALID_LIMIT', call, 'options.scope', scope, why);
  }
  const target =
    scope === 'key'
      ? keyedTarget(permit, permits, call, log)
      : { limit: permit.limit, key: scope === 'all' && !perTenant ? '' : permit.rateKey };

  const askedMs = waitMsOf(duration, wallClockMs());
  if (askedMs === undefined) {
    const forMs = fallback.backoffInsteadOf(duration);
    if (duration !== null && duration !== undefined)
      log.warn('HOLD_NOT_A_DURATION', { call, shown: redactSecrets(showValue(duration)), forMs });
    return { ...target, call, forMs };
  }
  // A `Retry-After` header is untrusted, so a duration that may come from one is capped at a day. Other durations are
  // capped at a year: a number comes from the app, and may be meant for a monthly quota. A string such as '7d' is
  // trusted only if no `scope` is given, because existing apps rely on that.
  const mayBeHeader = typeof duration === 'string' && scope !== undefined;
  const maxMs = mayBeHeader || durationMs(duration) === undefined ? MAX_OUTAGE_MS : YEAR_MS;
  if (askedMs <= maxMs) return { ...target, call, forMs: Math.round(askedMs) };
  const [shown, withKey] = [redactSecrets(showValue(duration)), target.key && 'with --key'];
  log.warn('HOLD_TOO_LONG', { call, shown, limit: target.limit, withKey });
  return { ...target, call, forMs: MAX_OUTAGE_MS };
}

/**
 * Finds the limit and key to hold when the handler passes `scope: 'key'`, for example to pause only one customer's
 * jobs. This is normally the job's key for the limit that the handler named. If that limit has no key, but exactly one
 * other limit of the job has one, the other limit's key is held instead.
 */
function keyedTarget(
  permit: Permit,
  permits: readonly Permit[],
  call: string,
  log: ExecutionLog,
): HoldTarget {
  const keyed = holdKeyOf(permit) ? [permit] : permits.filter(holdKeyOf);
  const [only] = keyed;
  if (only && keyed.length === 1) return { limit: only.limit, key: holdKeyOf(only) };
  const fix = only
    ? `call hold on ${keyed.map(({ limit }) => showValue(limit)).join(' or ')} instead`
    : 'give the job a concurrency limit with a key';
  log.warn('HOLD_WITHOUT_KEY', { call, fix });
  return { limit: permit.limit, key: '' };
}
