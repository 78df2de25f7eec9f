/**
 * The types of an operator's actions on limits, and the parsing of the numbers, rates and durations that the operator
 * enters. Called by `readAction`.
 */
import type { Input } from '../../support/input/reader.js';
import { durationMs } from '../../support/input/values.js';
import { LIMIT_RULES, readLimitKey } from '../../jobs/definition/limits.js';
import type { LimitNumbers } from '../../store/limits/limit-store.js';
import { readTenant } from '../../jobs/rules/tenants.js';

export const LIMIT_KINDS = [
  'pause_limit',
  'resume_limit',
  'hold_limit',
  'set_limit',
  'clear_limit',
  'unblock_limit',
] as const;

/** The fields that `readAction` accepts for actions on limits. */
export const LIMIT_FIELDS = ['limit', 'key', 'tenant', 'duration', 'concurrency', 'rate'] as const;

export type LimitActionKind = (typeof LIMIT_KINDS)[number];

export type LimitAction = { readonly limit: string; readonly tenant?: string } & (
  | { readonly kind: 'pause_limit' }
  | { readonly kind: 'hold_limit'; readonly durationMs: number; readonly key?: string }
  | { readonly kind: 'set_limit'; readonly numbers: LimitNumbers; readonly key?: string }
  | { readonly kind: 'resume_limit' | 'clear_limit'; readonly key?: string }
  | {
      readonly kind: 'unblock_limit';
      readonly key?: string;
      /** The job that blocked the key at the preview. The action lets no job pass another blocking job. */
      readonly seen?: { readonly any?: readonly string[] };
    }
);

export type UnblockAction = LimitAction & { readonly kind: 'unblock_limit' };

/** An action on a limit as the command line or the dashboard sends it, before its values are parsed. */
export type LimitActionText = { readonly kind: LimitActionKind } & Partial<
  Record<(typeof LIMIT_FIELDS)[number], string | undefined>
>;

const RATE = /^(\d+)\s*(?:\/|per\s)(.+)$/i;
/** The hint for durations. `1M` is rejected, because a user who means a month would get a minute. */
const MINUTE_HINT = 'For minutes, write m or min, not M.';

export function parseLimitAction(kind: LimitActionKind, input: Input): LimitAction {
  const limit = LIMIT_RULES.name(input.at('limit'));
  // `readAction` reads the field `seen`.
  const form = { also: ['kind', 'limit', ...(kind === 'unblock_limit' ? ['seen'] : [])] };
  switch (kind) {
    case 'hold_limit': {
      const rules = { duration: readHold, key: readLimitKey, tenant: readTenant };
      const { duration, ...key } = input.fields(rules, { ...form, required: ['duration'] });
      return { kind, limit, durationMs: duration, ...key };
    }
    case 'set_limit': {
      const { concurrency, rate, ...key } = input.fields(
        { concurrency: readCount, rate: readRate, key: readLimitKey, tenant: readTenant },
        form,
      );
      if (!concurrency && !rate)
        input.at('concurrency').refuse('is required unless rate is given. Pass concurrency, rate or both.');
      return { kind, limit, numbers: { concurrency, rateLimit: rate }, ...key };
    }
    case 'resume_limit':
    case 'clear_limit':
    case 'unblock_limit':
      return { kind, limit, ...input.fields({ key: readLimitKey, tenant: readTenant }, form) };
    default:
      input.object(form.also);
      return { kind, limit };
  }
}

function readCount(input: Input): number {
  const { value } = input;
  return LIMIT_RULES.count(
    typeof value === 'string' && /^\s*\d+\s*$/.test(value) ? input.with(Number(value)) : input,
  );
}

function readHold(input: Input): number {
  const ms = typeof input.value === 'string' ? durationMs(input.value) : input.value;
  if (!ms) input.refuse(`a duration above 0 with a unit, such as 30s, 5m or 2h. ${MINUTE_HINT}`);
  return LIMIT_RULES.hold(input.with(ms));
}

function readRate(input: Input): NonNullable<LimitNumbers['rateLimit']> {
  const text = typeof input.value === 'string' ? input.value.trim() : '';
  const [, max, period = ''] = RATE.exec(text) ?? [];
  // A unit without a number means 1 of that unit, so `25/s` is the same as `25/1s`.
  const ms = durationMs(/^\s*[a-z]+$/i.test(period) ? `1${period}` : period);
  if (!ms || !Number(max))
    return input.refuse(
      `a number of starts per duration, such as 100/1m or 25/s. Both parts must be above 0. ${MINUTE_HINT}`,
    );
  return { max: readCount(input.with(max)), durationMs: LIMIT_RULES.duration(input.with(ms)) };
}
