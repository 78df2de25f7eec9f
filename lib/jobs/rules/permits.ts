/**
 * Computes the permits that a job needs before it may start. A job needs one permit from each of its limits,
 * for a key that is derived from its payload. The client calls this at enqueue, and the worker checks the permits of a
 * claimed job. This file does no I/O.
 */
import { describeError } from '../../errors/describe-error.js';
import { invalidKeyError, keyFunctionError } from '../../errors/limit-key-errors.js';
import { showValue } from '../../errors/wording.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { extrasOf, type SavedOrigin, tenantInText, tenantOf } from '../values/job-extras.js';
import { estimateCost, RATE_COST } from './costs.js';
import { DEBOUNCE_SUFFIX, FEATURE_LIMIT } from './job-rules.js';
import {
  ALLOWED_KEYS,
  keyText,
  type LimitDefinition,
  type LimitKey,
  type LimitOrder,
} from '../definition/limits.js';
import { lacksChoice, limitChoice, refuseMissingChoices } from './tenant-choices.js';
import { SCOPE_PREFIX, scopedKey, unscoped } from './tenants.js';

/** A permit that a job needs at one limit. A key is an empty string if all jobs share the limit. */
export interface Permit {
  /** The name of the limit. */
  readonly limit: string;
  /** The key under which the job counts against the limit's `concurrency`. */
  readonly key: string;
  /** The key under which the job counts against the limit's `rateLimit`. */
  readonly rateKey: string;
  /** The job's estimate, if the limit's `rateLimit` has a `cost`. Jobs that differ only in their costs share a key queue. */
  readonly cost?: number;
}

/**
 * The permits that a job needs before it may start. A job takes all of its permits at once or none, so two jobs cannot
 * deadlock.
 */
export interface JobPermits {
  /** The permits. MongoDB's documents and the entries of the spool store this field, so it keeps its name. */
  readonly turns: readonly Permit[];
  /** Whether the job must start in enqueue order. Only the job's first limit, `turns[0]`, enforces that order. */
  readonly order: LimitOrder;
  /**
   * Set if a debounced job gets its permits only at its first claim, because the enqueue had no definition. The store
   * then postpones the job by this time, unless the job has run before. Otherwise the job would overtake the waiting job
   * of its key, and the older payload would run last.
   */
  readonly delayMs?: number;
  /** The last execution that has ended with a wait, if the job has a cost and had failed or crashed before. See `isResumedJob`. */
  readonly waitedIn?: number;
  /** Set by each wait of a job with a cost. */
  readonly carried?: CarriedCosts;
}

/** The costs that an execution passes on to the next one when it ends with a wait. */
export interface CarriedCosts {
  /** The number of the execution that has waited. */
  readonly execution: number;
  /** True if the job will continue with the retry of a step, and so must pay its estimate again. See `isResumedJob`. */
  readonly isForRetry: boolean;
  /** The charges that no report has replaced yet. */
  readonly estimates: readonly { readonly limit: string; readonly slotMs: number; readonly cost: number }[];
}

/**
 * Under a limit, a job that resumes after a sleep or a signal normally starts before the other queued jobs. After this
 * many executions it sometimes loses that advantage, because it may be polling in a loop for a job that is queued
 * behind it. The SQL of admissions contains this number.
 */
export const LOOP_EXECUTIONS = 10;

/**
 * Under a limit, jobs that resume after a sleep or a signal normally start before the other queued jobs. That could
 * starve the other jobs. So about one claim in four ignores this advantage for the jobs that could cause starvation.
 * The SQL of admissions contains this number.
 */
export const FAIR_ROUND_EVERY = 4;

/**
 * A hold on one key of a limit keeps the jobs with that key from starting. Returns the key whose hold applies to this
 * job. This is the job's `rateLimit` key, or its `concurrency` key if all jobs share the rate.
 */
export function holdKeyOf({ key, rateKey }: Pick<Permit, 'key' | 'rateKey'>): string {
  return rateKey || key;
}

/** True if any limit that the app gave to the definition computes a key from the payload. */
function hasKeyFunction({ limits = [] }: JobDefinition): boolean {
  return limits.some((limit) => !isForDebounce(limit) && keyFunctionsOf(limit).some(Boolean));
}

/** True if `permitsOf` will call a key or cost function, and so needs the decoded payload. */
export function needsPayloadForPermits(definition: JobDefinition, limitKey: string | undefined): boolean {
  if (definition.debounce !== undefined || definition.limits?.some(({ rateLimit }) => rateLimit?.cost))
    return true;
  return limitKey === undefined && hasKeyFunction(definition);
}

export function hasCost(permits: readonly Permit[] | undefined): boolean {
  return permits?.some(({ cost }) => cost !== undefined) === true;
}

/** Returns the permits as a key queue has them. */
export function withoutCosts(permits: readonly Permit[] = []): readonly Permit[] {
  return hasCost(permits) ? permits.map(({ limit, key, rateKey }) => ({ limit, key, rateKey })) : permits;
}

function isForDebounce({ name }: LimitDefinition): boolean {
  return name.endsWith(DEBOUNCE_SUFFIX);
}

/** True if a job with a tenant waits in that tenant's queues, although the limit also accepts jobs without a tenant. */
function followsTenant(limit: LimitDefinition): boolean {
  return limit.perTenant === undefined && isForDebounce(limit);
}

function isScoped(limit: LimitDefinition, tenant: string | undefined): boolean {
  return limit.perTenant ?? (tenant !== undefined && followsTenant(limit));
}

/**
 * True if the enqueue option `limitKey` has an effect for this definition. If the limits compute their keys from the
 * payload, `limitKey` overrides those keys. Otherwise it is the key for the job's own `concurrency` or `rateLimit`.
 */
export function takesLimitKey(definition: JobDefinition): boolean {
  return hasKeyFunction(definition) || (definition.limits ?? []).some(({ name }) => name === definition.name);
}

/**
 * Returns the permits that a job needs, or undefined if its definition has no limits.
 *
 * @param payload - The payload as the handler receives it.
 * @throws `INVALID_LIMIT_KEY` if a key function throws or returns an invalid key.
 * @throws `INVALID_COST` if a cost function throws or returns an invalid cost.
 * @throws `TENANT_CHOICE_MISSING` if a tenant's job has a key in a limit that does not say whether tenants share it.
 */
export function permitsOf(
  definition: JobDefinition,
  payload: unknown,
  limitKey?: string,
  { tenant, context }: SavedOrigin = {},
): JobPermits | undefined {
  const { limits, name } = definition;
  if (!limits) return undefined;
  const ownKey = limitKey === undefined || hasKeyFunction(definition) ? '' : limitKey;
  const permits = limits.map((limit): Permit => {
    const [by, rateBy] = keyFunctionsOf(limit);
    // A `limitKey` must not replace the key of `debounce`, or calls with different keys would be merged.
    const givenKey = isForDebounce(limit) ? undefined : limitKey;
    const keyBy = (keyOf: LimitKey<unknown> | undefined): string =>
      keyOf
        ? (givenKey ?? callKey(name, limit.name, keyOf, payload, context))
        : limit.name === name
          ? ownKey
          : '';
    const key = keyBy(by);
    const rateKey = rateBy === by ? key : keyBy(rateBy);
    if (tenant !== undefined && (key || rateKey) && lacksChoice(limit))
      refuseMissingChoices([limitChoice(definition, limit)]);
    const permit = isScoped(limit, tenant)
      ? { limit: limit.name, key: tenantKey(tenant, key), rateKey: tenantKey(tenant, rateKey) }
      : { limit: limit.name, key, rateKey };
    const costOf = limit.rateLimit?.cost;
    return costOf ? { ...permit, cost: estimateCost(name, limit.name, costOf, payload, context) } : permit;
  });
  if (hasCost(permits)) permits.push({ limit: FEATURE_LIMIT, key: RATE_COST, rateKey: RATE_COST });
  return { turns: permits, order: limits[0]?.concurrency?.order ?? 'none' };
}

/** Returns the stored form of a key of a `perTenant` limit. Jobs without a tenant count as one more tenant. */
export function tenantKey(tenant = '', key = ''): string {
  return tenant && !key ? tenant : scopedKey(tenant, key);
}

/**
 * Splits a stored key into the parts that users see, and leaves out the empty parts.
 *
 * @param isTenant - True if a key that is not scoped is a tenant, as under a `perTenant` limit without a key function.
 */
export function shownKey(stored = '', isTenant = false): { readonly key?: string; readonly tenant?: string } {
  const plain = isTenant ? { tenant: stored, key: '' } : { tenant: '', key: stored };
  const { tenant, key } = stored.startsWith(SCOPE_PREFIX) ? unscoped(stored) : plain;
  return { ...(tenant && { tenant }), ...(key && { key }) };
}

/** Returns the value with its stored key in the form that users see. */
export function withShownKey<T extends { readonly key?: string | undefined }>(
  value: T,
  isTenant = false,
): T & { readonly tenant?: string } {
  return value.key ? { ...value, key: undefined, ...shownKey(value.key, isTenant) } : value;
}

/**
 * Like `permitsOf`, but for a stored job, whose payload must be decoded first. Rejects if the decoding or a key function
 * fails.
 */
export async function permitsOfStored(
  definition: JobDefinition,
  job: StoredJob,
  decode: () => unknown,
): Promise<JobPermits | undefined> {
  const { debounce } = definition;
  const needsPayload = needsPayloadForPermits(definition, job.limitKey);
  const payload = needsPayload ? await decode() : undefined;
  const permits = permitsOf(definition, payload, job.limitKey, extrasOf(job.metadata));
  const wasDebounced = job.permits?.[0]?.limit.endsWith(DEBOUNCE_SUFFIX);
  return permits && debounce && !wasDebounced ? { ...permits, delayMs: debounce.periodMs } : permits;
}

/**
 * True if the permits that a job was stored with still cover all limits of its definition. Extra permits do no harm.
 */
function coversLimits(definition: JobDefinition, { permits = [], limitKey, metadata }: StoredJob): boolean {
  const tenant = tenantOf(metadata);
  return (definition.limits ?? []).every((limit) => {
    const permit = permits.find((candidate) => candidate.limit === limit.name);
    if (!permit || (limit.rateLimit?.cost && permit.cost === undefined)) return false;
    const hasOwnKey = mayHaveOwnKey(definition, limit);
    const covers = (keyOf: LimitKey<unknown> | undefined, key: string): boolean => {
      if (isScoped(limit, tenant))
        return keyOf
          ? key.startsWith(scopedKey(tenant ?? ''))
          : key === tenantKey(tenant, hasOwnKey ? limitKey : '');
      const wasPerTenant = key !== limitKey && (key.startsWith(SCOPE_PREFIX) || (!keyOf && key === tenant));
      return !wasPerTenant && (hasOwnKey || !keyOf === !key);
    };
    const [by, rateBy] = keyFunctionsOf(limit);
    return covers(by, permit.key) && covers(rateBy, permit.rateKey);
  });
}

interface StoredJob {
  readonly metadata?: unknown;
  readonly limitKey?: string | undefined;
  readonly permits?: readonly Permit[] | undefined;
}

/**
 * Returns the provisional permit of a job whose enqueue has only stated its `orderKey`. The permit is a guess, which
 * `placedPermits` improves and the job's first claim replaces. Its rate key is the job's id. That marks the permit, and
 * keeps the first claim from using up a rate. The SQL functions `_enqueue_job` and `merge_job` know this form too.
 */
export function statedPermits({ id, name }: { id: string; name: string }, key: string): JobPermits {
  return { turns: [{ limit: name, key, rateKey: id }], order: 'kept' };
}

/** Returns the lane of the wakeup that announces a job with an `orderKey`. The name is cut, because a lane must be short. */
export function orderLaneOf(name: string): string {
  return `#order:${Array.from(name).slice(0, 40).join('')}`;
}

/** Returns the job's `orderKey` until a node has checked it, and otherwise undefined. */
export function statedKeyOf(id: string, permits: readonly Permit[] | undefined): string | undefined {
  return permits?.[0]?.rateKey === id ? permits[0].key : undefined;
}

/** True if a claimed job must first be released with the permits that its definition requires. */
export function lacksPermits(definition: JobDefinition, job: StoredJob & { id: string }): boolean {
  return (
    definition.limits !== undefined &&
    (statedKeyOf(job.id, job.permits) !== undefined || !coversLimits(definition, job))
  );
}

/**
 * Describes the ordered queues in which the jobs of one name wait.
 *
 * @inline
 */
export interface QueueRule {
  readonly limit: string;
  readonly order: LimitOrder;
  /** The `period` of a debounced job, and otherwise 0. */
  readonly delayMs: number;
  /** Where the key comes from. With `none`, all jobs share one queue. */
  readonly keySource: 'payload' | 'limitKey' | 'none';
  /** True if each tenant has its own queues. */
  readonly perTenant?: boolean;
  /** True if each tenant has its own queues, and the jobs without a tenant use the global queues. */
  readonly followsTenant?: boolean;
}

/** True if the rule puts the jobs of this tenant into queues of their own. */
export function hasTenantQueues(rule: QueueRule, tenant: string | undefined): boolean {
  return rule.perTenant === true || (rule.followsTenant === true && tenant !== undefined);
}

/** Returns undefined if the definition's jobs are neither debounced nor ordered. */
export function queueRuleOf(definition: JobDefinition): QueueRule | undefined {
  const [first] = definition.limits ?? [];
  if (!first?.concurrency || first.concurrency.order === 'none') return undefined;
  const { key, order } = first.concurrency;
  const keySource = key ? 'payload' : mayHaveOwnKey(definition, first) ? 'limitKey' : 'none';
  const rule = { limit: first.name, order, delayMs: definition.debounce?.periodMs ?? 0, keySource } as const;
  if (followsTenant(first)) return { ...rule, followsTenant: true };
  return first.perTenant ? { ...rule, perTenant: true } : rule;
}

/** Returns the names of the handlers' jobs that are neither debounced nor ordered. */
export function unqueuedNames(handlers: readonly { readonly definition: JobDefinition }[]): string[] {
  return handlers.flatMap(({ definition }) => (queueRuleOf(definition) ? [] : definition.name));
}

/** A store passes the job's tenant, or else its metadata as JSON text. */
export type PlacedJob = { readonly id: string } & Partial<
  Record<'limitKey' | 'tenant' | 'metadata', string | undefined>
>;

/**
 * Moves a job with a stated key into the queue that its handler has declared. Returns the new permits and the time by
 * which to postpone the job, or undefined if the job stays as it is. The SQL function `place_jobs` has the same rule.
 */
export function placedPermits(
  job: PlacedJob & { limits?: JobPermits | undefined },
  rule: QueueRule | undefined,
): { readonly limits: JobPermits; readonly delayMs: number } | undefined {
  const { id, limitKey = '', limits } = job;
  const stated = statedKeyOf(id, limits?.turns);
  if (!rule || !limits || stated === undefined) return undefined;
  const [first, ...reservations] = limits.turns;
  const { limit, order, delayMs, keySource } = rule;
  const own = { payload: shownKey(stated).key ?? '', limitKey, none: '' }[keySource];
  const tenant = job.tenant ?? tenantInText(job.metadata);
  const key = hasTenantQueues(rule, tenant) ? tenantKey(tenant, own) : own;
  return {
    limits: { turns: [{ limit, key, rateKey: id }, ...reservations], order },
    delayMs: first?.limit === limit ? 0 : delayMs,
  };
}

/** Describes the mistake if the job's enqueue has stated another key than the one in its computed permits. */
export function wrongStatedKey(
  { id, permits }: { id: string; permits?: readonly Permit[] | undefined },
  computed: JobPermits | undefined,
): { stated: string; problem: string } | undefined {
  const stored = [statedKeyOf(id, permits), computed?.order === 'none' ? undefined : computed?.turns[0]?.key];
  const [stated, key] = stored.map((one) => one && (shownKey(one).key ?? ''));
  if (stated === undefined || stated === key) return undefined;
  const problem =
    key === undefined
      ? 'its definition has neither debounce nor an ordered limit. The job runs as usual. Remove orderKey.'
      : `its definition computes the key ${showValue(key)}. The job was moved to the queue of that key, so it may run ` +
        'out of order. Pass the key that the definition computes.';
  return { stated, problem };
}

/**
 * Says whether all jobs of the definition share this limit's `concurrency` (`key`) and its `rateLimit` (`rateKey`),
 * instead of being counted separately for each key.
 */
export function sharedKeysOf(
  definition: JobDefinition,
  limit: LimitDefinition,
): { readonly key: boolean; readonly rateKey: boolean } {
  const [by, rateBy] = keyFunctionsOf(limit);
  const isFixed = !limit.perTenant && !followsTenant(limit) && !mayHaveOwnKey(definition, limit);
  return { key: isFixed && !by, rateKey: isFixed && !rateBy };
}

/**
 * Sorts a job's limits, because only the first limit can make jobs start in enqueue order. Ordered limits with a key
 * come first, then ordered limits without a key, and then the rest in their given order.
 */
export function sortLimits(limits: readonly LimitDefinition[]): LimitDefinition[] {
  const rank = ({ concurrency }: LimitDefinition): number =>
    !concurrency || concurrency.order === 'none' ? 2 : concurrency.key ? 0 : 1;
  return limits.toSorted((a, b) => rank(a) - rank(b));
}

/** True if the limit gets its key only from the enqueue option `limitKey`. */
export function mayHaveOwnKey(definition: JobDefinition, limit: LimitDefinition): boolean {
  return limit.name === definition.name && !hasKeyFunction(definition);
}

/**
 * Returns the key functions of a limit's `concurrency` and `rateLimit`. If the limit has only one of these settings,
 * its key function is returned for both, so that the missing setting can still be added at run time.
 */
function keyFunctionsOf({
  concurrency,
  rateLimit,
  breaker,
}: LimitDefinition): [LimitKey<unknown> | undefined, LimitKey<unknown> | undefined] {
  return [(concurrency ?? rateLimit ?? breaker)?.key, (rateLimit ?? concurrency ?? breaker)?.key];
}

function callKey(
  jobName: string,
  limit: string,
  keyOf: LimitKey<unknown>,
  payload: unknown,
  context: unknown,
): string {
  let value: unknown;
  try {
    value = keyOf(payload, context);
  } catch (cause) {
    throw keyFunctionError(jobName, limit, describeError(cause).message, cause);
  }
  const key = keyText(value);
  if (key !== undefined) return key;
  // An async key function returns a promise. Catch its rejection, which would otherwise be unhandled.
  Promise.resolve(value).catch(() => undefined);
  throw invalidKeyError(jobName, limit, value, ALLOWED_KEYS);
}
