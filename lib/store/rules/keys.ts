/**
 * Decides how idempotency keys, business keys and `debounce` keys affect the insert of new jobs. The memory store and
 * MongoDB call these rules. PostgreSQL has the same rules in SQL.
 */
import type { JobStatus } from '../../jobs/job-status.js';
import { type PlacedJob, placedPermits, type QueueRule, statedKeyOf } from '../../jobs/rules/permits.js';
import { type Inserted, mergeGroupOf, type NewJob, repeatKeyOf, scopedKeysOf } from '../jobs/new-job.js';
import { compareIds } from './claims.js';
import { ended, type JobState } from './job-state.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import { areOtherTenants, contextTenant, needsTenant, scopedKey } from '../../jobs/rules/tenants.js';
import type { DeclaredScope } from '../jobs/job-records.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';

export interface KeyOwner {
  readonly id: string;
  /** The job name of the call that took the idempotency key. Older releases did not record the name. */
  readonly name?: string | undefined;
  readonly tenant?: string | undefined;
}

type LiveJob = KeyOwner & { readonly state: JobState; readonly createdAt?: Date };
/** The idempotency keys and receipts that an insert takes. */
export type TakenKeys = Map<string, KeyOwner & { readonly expiresInMs: number }>;
export type FoundStatus = { readonly name: string; readonly status: JobStatus };

export interface KnownTenants {
  /** Includes every tenant in whose scope a key of the new jobs without a tenant is held. */
  readonly tenants?: ReadonlySet<string | undefined>;
  /** Returns the metadata of a key's job that has no tenant, as JSON text. */
  metadataOf?(id: string): string | undefined;
}

/** Looks up the keys that are already stored before the insert. */
export interface KnownKeys extends KnownTenants {
  /** Returns the live job that holds a business key. */
  holderOf(businessKey: string): LiveJob | undefined;
  /** Returns the job that has an idempotency key, unless the key has expired. */
  ownerOf(idempotencyKey: string): KeyOwner | undefined;
  /** Returns the live job that was enqueued last in this `mergeGroup`. */
  lastDebounced?(key: string): LiveJob | undefined;
}

/**
 * Returns the result for each job of one insert. Each job's keys are checked against the stored jobs, and against the
 * jobs before it in the list. If any job's key is taken (`held`), the store must insert none of the jobs.
 *
 * @param taken - Receives the keys that the store must write with the jobs.
 */
export function checkKeys(
  jobs: readonly NewJob[],
  known: KnownKeys,
  taken: TakenKeys = new Map(),
): Inserted[] {
  const holders = new Map<string, KeyOwner>();
  const debounced = new Map<string, string>();
  return jobs.map((job) => {
    if (
      job.lacksTenant ||
      isHeldInScope(job, job.idempotencyKey?.key, known, (form) => known.ownerOf(form)) ||
      isHeldInScope(job, job.businessKey, known, (form) => known.holderOf(form))
    )
      return { outcome: 'held', running: false, tenantFault: 'missing' };
    const caller = { id: job.id, name: job.name, tenant: tenantInText(job.metadata) };
    const key = repeatKeyOf(job);
    const owner = findOwner(
      caller,
      key?.key,
      (form) => taken.get(form) ?? seenBy(job, known.ownerOf(form), known),
    );
    if (owner !== undefined) return repeatOf(job, owner);
    const holder = findOwner(
      caller,
      job.businessKey,
      (form) => holders.get(form) ?? seenBy(job, known.holderOf(form), known),
    );
    if (caller.tenant && areOtherTenants(caller.tenant, holder?.tenant))
      return { outcome: 'held', running: false, tenantFault: 'businessKey' };
    const inserted = job.debounce ? checkDebounceKey(job, debounced, known) : checkBusinessKey(job, holder);
    const isCreated = inserted.outcome === 'created';
    if (isCreated && job.businessKey !== undefined) holders.set(job.businessKey, caller);
    // A key that leads to a tenant's job belongs to that tenant, even if the call has no tenant.
    const tenant = caller.tenant ?? (isCreated ? undefined : holder?.tenant);
    // A key that led to a job of another name would keep the caller's job from ever being created.
    if (key && 'id' in inserted && !('holderName' in inserted))
      taken.set(key.key, { id: inserted.id, name: job.name, tenant, expiresInMs: key.expiresInMs });
    return inserted;
  });
}

/** True if the job has no tenant, and its name holds the key in a tenant's scope. The job may then be a duplicate. */
export function isHeldInScope(
  { name, metadata }: NewJob,
  key: string | undefined,
  { tenants }: KnownTenants,
  lookUp: (key: string) => KeyOwner | undefined,
): boolean {
  if (key === undefined || !tenants?.size || tenantInText(metadata)) return false;
  return [...tenants].some((tenant) => tenant && lookUp(scopedKey(tenant, key))?.name === name);
}

/** Gives an owner without a tenant the tenant of its job's context. */
export function seenBy(job: NewJob, owner: KeyOwner | undefined, known: KnownTenants): KeyOwner | undefined {
  const metadata = job.tenantField && owner && !owner.tenant && known.metadataOf?.(owner.id);
  return metadata ? { ...owner, tenant: contextTenant(JSON.parse(metadata), job.tenantField) } : owner;
}

/** Returns the `debounce` keys that the job may have if `perTenant` were switched. `tenantKey` stores an empty key as the tenant. */
export function twinDebounceKeys({ debounce, limits, metadata }: NewJob): { key: string; group: string }[] {
  const [permit, tenant] = [limits?.turns[0], debounce && tenantInText(metadata)];
  if (!permit || !tenant) return [];
  return [permit.key ? twinKeyOf(permit.key, tenant) : tenant, ...(permit.key === tenant ? [''] : [])]
    .map((twin) => `${permit.limit}\t${twin}`)
    .map((key) => ({ key, group: scopedKey(tenant, key) }));
}

/**
 * Returns a key's twin, which is the form that the key would have if the job's `perTenant` were switched. A key also counts
 * as taken if its twin is taken, so that a deploy which switches `perTenant` runs no duplicate.
 */
export function twinKeyOf(key: string | undefined, tenant: string | undefined): string | undefined {
  if (key === undefined || tenant === undefined) return undefined;
  return bareKey(key) === key ? scopedKey(tenant, key) : bareKey(key);
}

/** Returns the owner of a key, or else the owner of its twin, unless that owner has another job name or tenant. */
export function findOwner<Owner extends Omit<KeyOwner, 'id'>>(
  { name, tenant }: Omit<KeyOwner, 'id'>,
  key: string | undefined,
  lookUp: (key: string) => Owner | undefined,
): Owner | undefined {
  const owner = key === undefined ? undefined : lookUp(key);
  const twinKey = owner ? undefined : twinKeyOf(key, tenant);
  const twin = twinKey === undefined ? undefined : lookUp(twinKey);
  return twin && (twin.name ?? name) === name && !areOtherTenants(tenant, twin.tenant) ? twin : owner;
}

export function declaredScopes(handlers: readonly { readonly definition: JobDefinition }[]): DeclaredScope[] {
  return handlers.map(({ definition }) => ({
    name: definition.name,
    hasTenantKeys: definition.perTenant === true,
    needsTenant: needsTenant(definition),
  }));
}

/** Applies the scopes that handlers have declared to the jobs with `isScopeUnknown`. `scopes` is keyed by job name. */
export function inDeclaredScopes<Job extends NewJob>(
  jobs: readonly Job[],
  scopes: ReadonlyMap<string, DeclaredScope>,
): Job[] {
  return jobs.map((job) => {
    const scope = job.isScopeUnknown && scopes.get(job.name);
    if (!scope?.needsTenant) return job;
    const tenant = tenantInText(job.metadata);
    if (tenant === undefined) return { ...job, lacksTenant: true };
    return { ...job, ...(scope.hasTenantKeys && scopedKeysOf(job, tenant)), isScopeUnknown: undefined };
  });
}

/** Returns the result for a job whose idempotency key is taken. An unknown name counts as the job's own name. */
export function repeatOf(job: NewJob, { id, name: otherName = job.name, tenant }: KeyOwner): Inserted {
  if (tenant && areOtherTenants(tenant, tenantInText(job.metadata)))
    return { outcome: 'held', running: false, tenantFault: 'idempotencyKey' };
  if (otherName === job.name || !job.keyCheck) return { outcome: 'existing', id };
  return job.keyCheck === 'strict'
    ? { outcome: 'held', holder: id, running: false, otherName }
    : { outcome: 'existing', id, otherName };
}

/** Returns the ids of the existing jobs whose status an insert must report. */
export function idsForStatus(jobs: readonly NewJob[], results: readonly Inserted[]): string[] {
  return results.flatMap((result, at) =>
    result.outcome === 'existing' && jobs[at]?.keyCheck ? result.id : [],
  );
}

/**
 * Adds the status of the existing job, unless the caller could mistake the status of another name's job for that of its own.
 * Older releases could bind an idempotency key to such a job.
 */
export function withStatus(
  job: NewJob | undefined,
  result: Inserted,
  found: ReadonlyMap<string, FoundStatus | undefined>,
): Inserted {
  const existing = result.outcome === 'existing' && found.get(result.id);
  if (!existing) return result;
  const { name, status } = existing;
  return name === job?.name || result.otherName ? { ...result, status } : { ...result, holderName: name };
}

/** The result has a `mergedDueInMs` of 0 if the job must be merged. The store replaces that value when it merges. */
function checkDebounceKey(job: NewJob, targets: Map<string, string>, known: KnownKeys): Inserted {
  const key = mergeGroupOf(job) ?? '';
  const last = known.lastDebounced?.(key);
  const hasStarted = !last || last.state.status === 'running' || last.state.executions > 0;
  // A stated key may be wrong, and a merge would then overwrite the payload of another key.
  const isOpen = !hasStarted && statedKeyOf(last.id, last.state.limits?.turns) === undefined;
  // On MongoDB, a tenant's job that 0.2.0 has changed is stored in the group without a tenant.
  const isOwn = isOpen && seenBy(job, last, known)?.tenant === tenantInText(job.metadata);
  // A later job in the twin queue would run its older payload after the merged one.
  const twins = twinDebounceKeys(job).flatMap(({ group }) => known.lastDebounced?.(group) ?? []);
  const isLast =
    isOwn &&
    twins.every((twin) => (Number(twin.createdAt) - Number(last.createdAt) || compareIds(twin, last)) < 0);
  const id = targets.get(key) ?? (isLast ? last.id : undefined);
  targets.set(key, id ?? job.id);
  return id === undefined
    ? { outcome: 'created', id: job.id }
    : { outcome: 'existing', id, mergedDueInMs: 0 };
}

/** @param found - The holder of the job's business key. An earlier job of the same insert has no `state`. */
function checkBusinessKey({ id, name, onConflict }: NewJob, found: KeyOwner | LiveJob | undefined): Inserted {
  if (!found) return { outcome: 'created', id };
  const stored = 'state' in found ? found : undefined;
  const { id: holder, name: holderName = name } = found;
  // Like a running job, a job whose completed steps have compensations cannot be replaced.
  const running = stored?.state.status === 'running' || stored?.state.undo !== undefined;
  if (stored && onConflict === 'replace' && !running) {
    return {
      outcome: 'created',
      id,
      replaced: stored.id,
      ...(stored.state.limits && { replacedLimited: true }),
    };
  }
  if (onConflict !== 'return') return { outcome: 'held', holder, running };
  return { outcome: 'existing', id: holder, ...(holderName !== name && { holderName }) };
}

/**
 * Returns the results of an insert in which a job that would be written has a disabled priority, or else `undefined`.
 *
 * @param disabledBy - Returns the nodes of a job's lane if all of them have disabled the job's priority.
 */
export function refuseDisabled(
  jobs: readonly NewJob[],
  results: readonly Inserted[],
  disabledBy: (job: NewJob) => readonly string[],
): Inserted[] | undefined {
  const rejections = jobs.map((job, index): Inserted => {
    const result = results[index];
    const isWritten = result?.outcome === 'created' || (result && 'mergedDueInMs' in result);
    const nodes = isWritten ? disabledBy(job) : [];
    return nodes.length > 0 ? { outcome: 'disabled', nodes } : { outcome: 'left_out' };
  });
  return rejections.some(({ outcome }) => outcome === 'disabled') ? rejections : undefined;
}

/** Returns the state of a job that was enqueued with a stated key before its handler declared `rule`, or else `undefined`. */
export function afterDeclaration(job: PlacedJob, state: JobState, rule: QueueRule): JobState | undefined {
  const placed = placedPermits({ ...job, limits: state.limits }, rule);
  if (!placed || (state.status !== 'pending' && state.status !== 'paused')) return undefined;
  return {
    ...state,
    limits: placed.limits,
    scheduledAt: new Date(state.scheduledAt.getTime() + placed.delayMs),
  };
}

export function afterReplacement(job: JobState, successorId: string, now: Date): JobState {
  return { ...ended(job, 'canceled', now), error: `superseded by ${successorId}` };
}
