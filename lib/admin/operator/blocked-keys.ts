/**
 * Finds the failed jobs that block their keys because of `onFailure: 'hold'`. An unblock or a discard lets the later jobs
 * pass such a job, which cannot be undone. So the previews of both ask this file. The file only reads.
 */
import { counted, showValue } from '../../errors/wording.js';
import type { JobFilter } from '../../jobs/job-filter.js';
import { MAX_KEY_COUNT } from '../../client/control/tenant-limits.js';
import type { RatchetLimits } from '../../client/control/ratchet-limits.js';
import type { LimitInfo, LimitKeyInfo } from '../../store/limits/limit-store.js';
import { defined } from '../../support/collections/defined.js';
import type { UnblockAction } from './limit-action.js';
import { findAmong } from './seen-jobs.js';
import type { Services } from './services.js';

/** Works like `RatchetLimits.keys`. For a key without a tenant, it finds that key for each tenant, and for the jobs without one. */
export async function keysOf(
  limits: RatchetLimits,
  { name, perTenant, keyed }: LimitInfo,
  options: {
    readonly key?: string | undefined;
    readonly tenant?: string | undefined;
    readonly limit?: number | undefined;
  },
): Promise<readonly LimitKeyInfo[]> {
  if (perTenant && options.key !== undefined && options.tenant === undefined) {
    const keys = (await limits.keys(name, { limit: MAX_KEY_COUNT })).filter(({ key }) => key === options.key);
    // Under a limit without a key function, `keys` takes the key for a tenant.
    if (keys.length > 0 || keyed.concurrency || keyed.rateLimit) return keys.slice(0, options.limit);
  }
  return await limits.keys(name, defined({ ...options }));
}

/** Returns the key of an unblock, if a job blocks that key. @throws `LIMIT_NOT_FOUND` */
export async function blockedKeyOf(
  services: Services,
  { limit, key, tenant }: UnblockAction,
): Promise<(LimitKeyInfo & { readonly heldBy: string }) | undefined> {
  const limits = services.limits.forAllTenants();
  const info = await limits.get(limit);
  // A tenant can be named under a global limit, whose keys have no tenant.
  const owner = info.perTenant ? tenant : undefined;
  const keys = await keysOf(limits, info, { key, tenant: owner, limit: MAX_KEY_COUNT });
  const found =
    keys.find((one) => one.key === (key ?? '') && one.tenant === owner) ??
    keys.find((one) => one.key === '' && one.tenant === key && owner === undefined);
  return found?.heldBy === undefined ? undefined : { ...found, heldBy: found.heldBy };
}

/** Says which waiting jobs start if the failed jobs of this filter are deleted. No tenant is named, because the log keeps the text. */
export async function unblockingNote(services: Services, filter: JobFilter): Promise<string> {
  if (![filter.status ?? 'failed'].flat().includes('failed')) return '';
  const limits = services.limits.forAllTenants();
  let note = '';
  for (const { name } of (await limits.list()).filter(
    ({ concurrency, waiting }) => concurrency === 1 && waiting > 0,
  )) {
    const keys = await limits.keys(name, { limit: MAX_KEY_COUNT });
    const waitingByBlocker = new Map(
      keys.flatMap(({ heldBy, waiting }) => (heldBy ? [[heldBy, waiting] as const] : [])),
    );
    const deleted = await findAmong(services, { ...filter, status: 'failed' }, [...waitingByBlocker.keys()]);
    const count = deleted.reduce((sum, { id }) => sum + (waitingByBlocker.get(id) ?? 0), 0);
    if (count > 0)
      note += ` This unblocks ${counted(deleted.length, 'key')} of the limit ${showValue(name)}, and lets ${counted(count, 'waiting job')} start.`;
  }
  return note;
}
