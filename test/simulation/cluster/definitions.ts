/** Turns the plans of a workload into Ratchet's definitions, with the public API only. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { defineJob, defineLimit, defineSignal, type JobDefinition } from '../../../lib/index.js';
import { bareKey } from '../workload/tenancy.js';
import { type DefinitionPlan, type JobPlan, type LimitPlan, type Workload } from '../workload/workload.js';
import { has, schemaWithDefault } from './habits.js';

/** Every value that belongs to the app contains this text, so that a readable value can be found in a request. */
export const SECRET = 'top-secret';

export interface Payload {
  readonly label: string;
  readonly key: string;
  readonly secret: string;
  /** Only a schema with a generated default sets this. */
  readonly nonce?: number;
}

/** The app's context. The nested object shows whether Ratchet ever mixes the contexts of two jobs. */
export interface Context {
  readonly tenantId?: string;
  readonly tenant?: { readonly id?: string; readonly plan: string };
}

export const contexts = new AsyncLocalStorage<Context | undefined>();

export function approvalOf({ settings }: Workload) {
  const perTenant = settings.tenancy === 'perTenant';
  return defineSignal<{ id: string; label: string; secret: string }>('approved', { perTenant });
}

export function payloadOf({ label, key }: JobPlan): Payload {
  return { label, key, secret: `${SECRET} of ${label}` };
}

/** Returns the retry option for the call that creates a job, a schedule or a step. */
export function retriesOf({ maxRetries }: { readonly maxRetries?: number }): { maxRetries?: number } {
  return maxRetries === undefined ? {} : { maxRetries };
}

export function asTenant<T>(id: string, work: () => T): T {
  return contexts.run({ tenantId: id, tenant: { id, plan: SECRET } }, work);
}

/** Calls `work` in a copy of the context, and then changes the tenant of that copy in place, as `cls.set` would. */
export function switchingTenantAfter<T>(work: () => Promise<T>): Promise<T> {
  const context = structuredClone(contexts.getStore());
  if (!context?.tenant) return work();
  return contexts.run(context, work).finally(() => {
    Object.assign(context, { tenantId: 'stranger' });
    Object.assign(context.tenant!, { id: 'stranger' });
  });
}

/** Returns `nobody` for a context that has a tenant without an id, which no caller ever had. */
export function currentTenant(): string | undefined {
  const tenant = contexts.getStore()?.tenant;
  return tenant && (tenant.id ?? 'nobody');
}

/** Returns the module option that turns the result of `withWrongNumbers` back into the workload. */
export function overridesOf({ limits, definitions }: Workload) {
  const jobs = definitions.map(
    ({ name, lane, maxRetries, backoffMs }) =>
      [name, { lane, maxRetries: `${maxRetries}`, backoff: { delay: `${backoffMs}ms` } }] as const,
  );
  const rates = limits.flatMap(({ name, rate }) =>
    rate ? [[name, { rateLimit: { max: `${rate.max}` } }] as const] : [],
  );
  return { jobs: Object.fromEntries(jobs), limits: Object.fromEntries(rates) };
}

function withWrongNumbers({ limits, definitions }: Workload): Pick<Workload, 'limits' | 'definitions'> {
  return {
    limits: limits.map((limit) => ({ ...limit, ...(limit.rate && { rate: { ...limit.rate, max: 999 } }) })),
    definitions: definitions.map((plan) => ({ ...plan, lane: 'wrong', maxRetries: 9, backoffMs: 1 })),
  };
}

export function defineJobs(workload: Workload): Map<string, JobDefinition<Payload>> {
  const { limits, definitions } = workload.settings.hasOverrides ? withWrongNumbers(workload) : workload;
  const isShared = ({ name }: LimitPlan): boolean => definitions.every((each) => each.name !== name);
  const shared = limits
    .filter(isShared)
    .map((limit) =>
      defineLimit<Payload>(limit.name, { ...settingsOf(limit), perTenant: limit.perTenant ?? false }),
    );
  return new Map(
    definitions.map((plan) => {
      const own = limits.find(({ name }) => name === plan.name && plan.limits.includes(name));
      const used = plan.limits.flatMap((name) => shared.filter((limit) => limit.name === name));
      const schema = has(plan, 'generatesDefault') ? schemaWithDefault<Payload>() : undefined;
      const policy = {
        ...policyOf(plan),
        ...(workload.settings.tenancy && !plan.omitsPerTenant && { perTenant: plan.perTenant ?? false }),
        ...(own && { ...settingsOf(own), limitPerTenant: own.perTenant ?? false }),
        limits: used,
        ...(schema && { schema }),
      };
      return [plan.name, defineJob<Payload>(plan.name, policy)];
    }),
  );
}

export const keyOf = ({ key }: Payload): string => key;
const bareKeyOf = ({ key }: Payload): string => bareKey(key);

function settingsOf({ concurrency, rate, breaker, perTenant }: LimitPlan) {
  const key = perTenant ? bareKeyOf : keyOf;
  return {
    ...(concurrency && {
      concurrency: {
        limit: concurrency.limit,
        ...(concurrency.hasKey && { key }),
        ...(concurrency.limit === 1 && { ordered: concurrency.isOrdered }),
        ...(concurrency.holdsOnFailure && { onFailure: 'hold' as const }),
      },
    }),
    ...(rate && {
      rateLimit: { max: rate.max, duration: rate.durationMs, ...(rate.hasKey && { key }) },
    }),
    ...(breaker && {
      breaker: {
        failures: breaker.failures,
        window: breaker.windowMs,
        hold: breaker.holdMs,
        scope: 'all' as const,
      },
    }),
  };
}

function policyOf({
  lane,
  maxRetries,
  backoffMs,
  doublesBackoff,
  timeoutMs,
  expiresInMs,
  debounce,
  dropsHistory,
  perTenant,
  atMostOnce,
}: DefinitionPlan) {
  return {
    lane,
    ...(atMostOnce ? { atMostOnce } : { maxRetries }),
    backoff: {
      type: doublesBackoff ? ('exponential' as const) : ('fixed' as const),
      delay: backoffMs,
      jitter: 0,
    },
    ...(timeoutMs && { timeout: timeoutMs }),
    ...(expiresInMs && { expiresIn: expiresInMs }),
    ...(debounce && {
      debounce: {
        key: perTenant ? bareKeyOf : keyOf,
        period: debounce.periodMs,
        maxWait: debounce.maxWaitMs,
      },
    }),
    ...(dropsHistory && { history: 'drop' as const }),
  };
}
