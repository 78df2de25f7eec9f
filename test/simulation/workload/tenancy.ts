/**
 * Turns on the module option `context.tenant` in a workload, and gives its keys either to all tenants or to each tenant.
 *
 * A plan writes a key that is separate for each tenant as `tenant/key`, but Ratchet only gets the part after the slash. So
 * the ordinary rules about keys and limits also check that Ratchet keeps the tenants apart.
 */
import { type Random } from '../../support/random.js';
import { type Event, type LimitPlan, type Workload } from './workload.js';

export const TENANTS = ['acme', 'globex', 'initech'];

export const bareKey = (key: string): string => key.slice(key.indexOf('/') + 1);

export const otherTenant = (tenant = ''): string => TENANTS[(TENANTS.indexOf(tenant) + 1) % TENANTS.length]!;

export function varyTenancy(workload: Workload, choose: Random): Workload {
  const tenancy = choose.one([undefined, 'sharedKeys', 'perTenant'] as const);
  if (!workload.settings.hasTenants || !tenancy) return workload;
  const settings = { ...workload.settings, tenancy };
  if (tenancy === 'sharedKeys') return { ...workload, settings };

  // A handler holds its limit for all keys, which a `perTenant` limit with keys rejects.
  const hasHold = workload.events.some((event) => 'job' in event && event.job.trouble?.holdsLimit);
  const limits = workload.limits.map((limit) =>
    hasOnlyKeys(limit) && !hasHold ? { ...limit, perTenant: true } : limit,
  );
  const vary = (event: Event): Event => {
    if (event.kind === 'setLimit' && event.key)
      return { ...event, key: `${choose.one(TENANTS)}/${event.key}` };
    if (event.kind !== 'enqueue' && event.kind !== 'schedule') return event;
    const { tenant = choose.one(TENANTS), key } = event.job;
    const job = { ...event.job, tenant, key: `${tenant}/${key}` };
    if (event.kind === 'schedule') return { ...event, job };
    const { idempotencyKey, businessKey } = event;
    return {
      ...event,
      job,
      ...(idempotencyKey && { idempotencyKey: `${tenant}/${idempotencyKey}` }),
      ...(businessKey && { businessKey: { ...businessKey, key: `${tenant}/${businessKey.key}` } }),
    };
  };
  const definitions = workload.definitions.map((each, no) => ({
    ...each,
    perTenant: true,
    ...(no % 2 === 0 && { omitsPerTenant: true }),
  }));
  return { ...workload, settings, limits, definitions, events: workload.events.map(vary) };
}

/** The rules count a limit without a key, and a breaker, for all tenants together. */
function hasOnlyKeys({ concurrency, rate, breaker }: LimitPlan): boolean {
  return !breaker && concurrency?.hasKey !== false && rate?.hasKey !== false;
}
