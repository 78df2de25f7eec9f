/**
 * Adds keyed calls that come from tenants and from webhooks without a tenant, often at the same moment. Their idempotency keys have
 * a period of seconds, so many keys expire while their jobs wait.
 */
import { type Random } from '../../support/random.js';
import { TENANTS } from './tenancy.js';
import { type Event, ORDER_NAMES, SHOPS, type Workload } from './workload.js';

/** A job with this delay outlasts the run, also one with retention. */
const DAY_MS = 86_400_000;

/** Lower seeds have no orders, because tests and the scores of the planted faults rely on their workloads. */
export const hasOrders = (seed: number): boolean => seed >= 1_000 && seed % 2 === 1;

export function addOrders(workload: Workload, choose: Random): Workload {
  const { durationMs, settings } = workload;
  const tenants = settings.tenancy ? [undefined, undefined, ...TENANTS] : [undefined];
  const burst = (): Event[] => {
    const atMs = choose.integer(0, durationMs - 1_000);
    const [key, isBusinessKey] = [choose.one(['order:1', 'order:2']), choose.chance(0.5)];
    return Array.from({ length: choose.integer(1, 3) }, () => {
      const tenant = choose.one(tenants);
      return {
        kind: 'order',
        atMs: atMs + choose.integer(0, settings.latencyMs),
        shop: choose.one(SHOPS),
        name: ORDER_NAMES[choose.chance(0.85) ? 0 : 1],
        ...(tenant && { tenant }),
        key,
        delayMs: choose.chance(0.05) ? DAY_MS : choose.one([1, 1_500, 6_000, 15_000]),
        ...(isBusinessKey
          ? { onConflict: choose.one(['reject', 'return', 'replace'] as const) }
          : choose.chance(0.2) && { ownPeriodMs: 2_000 }),
      };
    });
  };
  const orders = Array.from({ length: choose.integer(8, 24) }, burst).flat();
  return {
    ...workload,
    settings: { ...settings, orderPeriodMs: choose.one([1_000, 4_000]) },
    events: [...workload.events, ...orders].sort((one, other) => one.atMs - other.atMs),
  };
}
