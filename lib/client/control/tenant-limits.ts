/**
 * Reads a `perTenant` limit as one tenant sees it, for `RatchetLimits`. Nothing in a result comes from the jobs, keys or values
 * of another tenant.
 */
import { YEAR_MS } from '../../jobs/definition/limits.js';
import { tenantKey } from '../../jobs/rules/permits.js';
import type { LimitInfo, LimitKeyInfo, LimitShape, LimitStore } from '../../store/limits/limit-store.js';
import { wallClockMs } from '../../support/timing/clock.js';
import { shownUnder } from './limit-target.js';

/** A store pauses only whole limits, so the pause of one tenant is a hold of this length. Other holds last at most a year. */
export const TENANT_PAUSE_MS = 100 * YEAR_MS;
export const MAX_KEY_COUNT = 1_000;

/** Returns the tenant's busiest keys, as they are stored. */
export async function keysOfTenant(
  store: LimitStore,
  limit: LimitShape,
  tenant: string,
  maxKeys = MAX_KEY_COUNT,
): Promise<LimitKeyInfo[]> {
  const keys = await store.keys(limit.name, { maxKeys, tenant });
  // A key from before `perTenant` can equal the tenant by chance.
  return keys.filter(({ key }) => shownUnder(limit, key).tenant === tenant);
}

/** Returns the limit with the values, the usage and the breaker that apply to one stored key. */
export async function limitOfKey(store: LimitStore, info: LimitInfo, key: string): Promise<LimitInfo> {
  const [ofKey] = await store.keys(info.name, { maxKeys: 1, key });
  if (!ofKey) return info;
  const { running, waiting, approximate, heldUntil, nextFreeAt, usedCost, changed } = ofKey;
  return {
    ...info,
    concurrency: changed?.concurrency ?? info.concurrency,
    rateLimit: changed?.rateLimit ?? info.rateLimit,
    changed,
    pausedAt: info.pausedAt ?? pausedAtOf(ofKey),
    breaker: info.breaker && { ...info.breaker, ...ofKey.breaker },
    running,
    waiting,
    approximate,
    heldUntil,
    nextFreeAt,
    ...(usedCost !== undefined && { usedCost }),
  };
}

/** Returns the limit with the tenant's values, and with the usage of all of the tenant's keys. */
export async function limitOfTenant(store: LimitStore, info: LimitInfo, tenant: string): Promise<LimitInfo> {
  const whole = tenantKey(tenant);
  const { concurrency, rateLimit } = info.keyed;
  const [own, keys] = await Promise.all([
    concurrency && rateLimit ? info : limitOfKey(store, info, whole),
    keysOfTenant(store, info, tenant),
  ]);
  // If only one setting has keys, each job counts under its key and under its tenant.
  const counted = concurrency === rateLimit ? keys : keys.filter(({ key }) => key === whole);
  const sumOf = (count: 'running' | 'waiting'): number => counted.reduce((sum, one) => sum + one[count], 0);
  return {
    ...own,
    running: sumOf('running'),
    waiting: sumOf('waiting'),
    approximate: keys.length === MAX_KEY_COUNT || counted.some(({ approximate }) => approximate),
    changedKeys: keys.filter(({ key, changed }) => changed && key !== whole).length || undefined,
    breaker: own.breaker && { ...own.breaker, openKeys: keys.filter(({ breaker }) => breaker).length },
  };
}

/** Returns when the tenant was paused, if the hold on this key is a pause. */
export function pausedAtOf({ heldUntil }: Pick<LimitKeyInfo, 'heldUntil'>): Date | undefined {
  const untilMs = heldUntil?.getTime() ?? 0;
  return untilMs > wallClockMs() + TENANT_PAUSE_MS / 2 ? new Date(untilMs - TENANT_PAUSE_MS) : undefined;
}
