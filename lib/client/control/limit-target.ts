/**
 * Turns the options `key` and `tenant` of `RatchetLimits` into a stored key. A combination that no job of the limit can
 * have is rejected, because the call would silently have no effect.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { tenantKey } from '../../jobs/rules/permits.js';
import type { LimitNumbers, LimitShape } from '../../store/limits/limit-store.js';

export interface LimitTarget {
  readonly key?: string | undefined;
  readonly tenant?: string | undefined;
}

/**
 * Returns undefined if the call is about the whole limit.
 *
 * @param settings - The settings that the target must fit. Without any, the target must fit one of the two.
 */
export function storedKeyOf(
  call: string,
  limit: LimitShape | undefined,
  { key, tenant }: LimitTarget,
  settings: readonly (keyof LimitNumbers)[] = [],
): string | undefined {
  const refuse = (option: keyof LimitTarget, why: string): never => {
    throw ratchetError(
      'INVALID_LIMIT',
      `RatchetLimits.${call}`,
      `options.${option}`,
      { key, tenant }[option],
      why,
    );
  };
  if (!limit?.perTenant) {
    const why =
      'cannot be used, because the workers have not declared the limit with perTenant: true. Leave tenant out.';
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
  return key === undefined
    ? refuse('tenant', `needs the option key, because ${subject} applies this to each key of a tenant.`)
    : refuse('key', `cannot be used, because ${subject} applies this to a whole tenant. Pass only tenant.`);
}
