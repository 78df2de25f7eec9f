/** Finds the limits that are paused or have an open circuit breaker. Each store calls this for `diagnose`. */
import type { JobsFacts, OpenBreaker } from '../operations/reason-store.js';
import type { LimitStore } from './limit-store.js';

/** The jobs behind the breakers of single keys are counted for this many of a limit's busiest keys. */
const MAX_KEYS = 1_000;

export async function readStoppedLimits(
  store: Pick<LimitStore, 'list' | 'keys'>,
): Promise<Pick<JobsFacts, 'pausedLimits' | 'openBreakers' | 'partlyKeyedLimits'>> {
  const limits = await store.list();
  const openBreakers: OpenBreaker[] = [];
  for (const info of limits) {
    const { name: limit, jobs: names, breaker } = info;
    if (!breaker || (breaker.state === 'closed' && breaker.openKeys === 0)) continue;
    const openKeys = breaker.state === 'closed' ? breaker.openKeys : 0;
    const keys = openKeys > 0 ? await store.keys(limit, { maxKeys: MAX_KEYS }) : undefined;
    const open = keys?.filter((each) => each.breaker) ?? [{ ...info, key: undefined }];
    const [first] = open;
    openBreakers.push({
      limit,
      names,
      openKeys,
      key: first?.key,
      openedAt: first?.breaker?.openedAt,
      heldUntil: first?.heldUntil,
      count: open.reduce((sum, { waiting }) => sum + waiting, 0),
      approximate: open.length < openKeys || open.some(({ approximate }) => approximate),
    });
  }
  const pausedLimits = limits.flatMap(({ name: limit, pausedAt, waiting: count, approximate }) =>
    pausedAt && count > 0 ? { limit, pausedAt, count, approximate } : [],
  );
  const partlyKeyedLimits = limits.flatMap(({ name, perTenant, keyed }) =>
    perTenant && keyed.concurrency !== keyed.rateLimit ? name : [],
  );
  return { pausedLimits, openBreakers, partlyKeyedLimits };
}
