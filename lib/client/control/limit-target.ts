/**
 * Turns the options `key` and `tenant` of `RatchetLimits` into a stored key. A combination that no job of the limit can
 * have is rejected, because the call would silently have no effect.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { shownKey, tenantKey } from '../../jobs/rules/permits.js';
import type { LimitNumbers, LimitShape } from '../../store/limits/limit-store.js';

export interface LimitTarget {
  readonly key?: string | undefined;
  readonly tenant?: string | undefined;
  /** True if the tenant comes from the caller's context, and not from an option. */
  readonly isSurrounding?: boolean;
}

/** Splits a stored key of this limit into the parts that users see. */
export function shownUnder(limit: LimitShape | undefined, stored: string): ReturnType<typeof shownKey> {
  return shownKey(stored, limit?.perTenant && !(limit.keyed.concurrency && limit.keyed.rateLimit));
}

/**
 * Returns undefined if the call is about the whole limit.
 *
 * @param settings - The settings that the target must fit. Without any, the target must fit one of the two.
 */
export function storedKeyOf(
  call: string,
  limit: LimitShape | undefined,
  { key, tenant, isSurrounding }: LimitTarget,
  settings: readonly (keyof LimitNumbers)[] = [],
): string | undefined {
  const refuse = (option: 'key' | 'tenant', why: string): never => {
    if (option === 'tenant' && isSurrounding) {
      const problem = `${why} To change the limit for all tenants, call forAllTenants().${call}(…).`;
      throw ratchetError('INVALID_LIMIT', `RatchetLimits.${call}`, "the caller's tenant", tenant, problem);
    }
    throw ratchetError(
      'INVALID_LIMIT',
      `RatchetLimits.${call}`,
      `options.${option}`,
      { key, tenant }[option],
      why,
    );
  };
  if (!limit?.perTenant) {
    const fix = isSurrounding
      ? 'Repeat the call when every worker has that definition.'
      : 'Leave tenant out.';
    const why = `cannot be used, because the workers have not declared the limit with perTenant: true. ${fix}`;
    return tenant === undefined ? key : refuse('tenant', why);
  }
  const { name, keyed, jobs } = limit;
  const subject = `the perTenant limit ${showValue(name)}`;
  const hasKeyFunction = keyed.concurrency || keyed.rateLimit;
  // Without a key function, the tenant is the key. With one, only jobs from before perTenant have a key without a tenant.
  if (tenant === undefined)
    return key === undefined || !hasKeyFunction
      ? key
      : refuse('key', `needs the option tenant, because each tenant has its own keys in ${subject}.`);
  // A job's own limit gets keys from the enqueue option `limitKey` too.
  const fits = (setting: keyof LimitNumbers): boolean =>
    keyed[setting] === (key !== undefined) || (!hasKeyFunction && jobs.includes(name));
  if (settings.every(fits) && (fits('concurrency') || fits('rateLimit'))) return tenantKey(tenant, key);
  if (call === 'pause')
    refuse('tenant', `cannot be paused, because ${subject} stops each key separately. Call hold with a key.`);
  return key === undefined
    ? refuse('tenant', `needs the option key, because ${subject} applies this to each key of a tenant.`)
    : refuse(
        'key',
        `cannot be used, because ${subject} applies this to a whole tenant. ${isSurrounding ? 'Leave key out' : 'Pass only tenant'}.`,
      );
}
