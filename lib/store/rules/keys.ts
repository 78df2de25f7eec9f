/**
 * Decides how idempotency keys, business keys and `debounce` keys affect the insert of new jobs. The memory store and
 * MongoDB call these rules. PostgreSQL has the same rules in SQL.
 */
import { createHash } from 'node:crypto';
import { ratchetError } from '../../errors/catalogue.js';
import { keyConflictError, missingTenantError, unreadOwnerError } from '../../errors/tenant-error.js';
import type { JobStatus } from '../../jobs/job-status.js';
import { type PlacedJob, placedPermits, type QueueRule, statedKeyOf } from '../../jobs/rules/permits.js';
import {
  bareDebounceKeyOf,
  debounceKeyOf,
  type Inserted,
  mergeGroupOf,
  type NewJob,
  repeatKeyOf,
  scopedKeysOf,
} from '../jobs/new-job.js';
import type { ControlledJob } from '../jobs/job-control.js';
import { replacedText } from '../../jobs/values/cancel-reason.js';
import { afterAction } from './actions.js';
import { compareIds } from './claims.js';
import { isAwaiting } from './interrupts.js';
import { controlledJobOf } from './views.js';
import { ended, type JobState } from './job-state.js';
import { extrasOf, tenantInText } from '../../jobs/values/job-extras.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import { areOtherTenants, needsTenant, ownerOf, scopedKey, unscoped } from '../../jobs/rules/tenants.js';
import type { DeclaredScope } from '../jobs/job-records.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';

export interface KeyOwner {
  readonly id: string;
  /** The job name of the call that took the idempotency key. Older releases did not record the name. */
  readonly name?: string | undefined;
  readonly tenant?: string | undefined;
  /** The job's encrypted metadata, if only that can show whether the job belongs to a tenant. */
  readonly encrypted?: string;
}

/** The stored form of an idempotency key or a receipt. */
export interface KeyRow extends KeyOwner {
  readonly expiresAtMs: number;
  /** True if the key has the default period. Older releases did not record this. */
  readonly lastsWhileLive?: boolean | undefined;
}

type LiveJob = KeyOwner & { readonly state: JobState; readonly createdAt?: Date };
/** The idempotency keys and receipts that an insert takes. */
export type TakenKeys = Map<string, Omit<KeyRow, 'expiresAtMs'> & { readonly expiresInMs: number }>;
export type FoundStatus = { readonly name: string; readonly status: JobStatus };

export interface KnownTenants {
  /** Includes every tenant in whose scope a key of the new jobs without a tenant is held. */
  readonly tenants?: ReadonlySet<string | undefined>;
  /** Returns the metadata of a key's job that has no tenant, as JSON text. */
  metadataOf?(id: string): string | undefined;
  /** Returns when the job of an expired key has ended, or `Infinity` if that job is live. */
  liveUntilMs?(id: string): number | undefined;
}

/** Looks up the keys that are already stored before the insert. */
export interface KnownKeys extends KnownTenants {
  /** Returns the live job that holds a business key. */
  holderOf(businessKey: string): LiveJob | undefined;
  /** Returns the job that has an idempotency key, if `isKeyHeld` says so. `job` is the new job that asks for the key. */
  ownerOf(idempotencyKey: string, job?: NewJob): KeyOwner | undefined;
  /** Returns the live job that was enqueued last in this `mergeGroup`. */
  lastDebounced?(key: string): LiveJob | undefined;
  /** True if this key is among the `heldDebounceKeys` of a live job. */
  isDebouncedInScope?(bareKey: string): boolean;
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
  const results = jobs.map((job): Inserted => {
    if (
      job.lacksTenant ||
      isHeldInScope(job, job.idempotencyKey?.key, known, (form) => known.ownerOf(form, job)) ||
      isHeldInScope(job, job.businessKey, known, (form) => known.holderOf(form))
    )
      return { outcome: 'held', running: false, tenantFault: 'missing' };
    const caller = { id: job.id, name: job.name, tenant: tenantInText(job.metadata) };
    const key = repeatKeyOf(job);
    const owner = findOwner(
      caller,
      key?.key,
      (form) => taken.get(form) ?? seenBy(job, known.ownerOf(form, job), known),
    );
    if (owner !== undefined) return repeatOf(job, owner);
    // A tenant's job waits behind the earlier jobs without a tenant, but no job can wait in the queues of all tenants.
    const debounceKey = caller.tenant === undefined ? bareDebounceKeyOf(job) : undefined;
    if (debounceKey !== undefined && known.isDebouncedInScope?.(debounceKey))
      return { outcome: 'held', running: false, tenantFault: 'missing' };
    const holder = findOwner(
      caller,
      job.businessKey,
      (form) => holders.get(form) ?? seenBy(job, known.holderOf(form), known),
    );
    if (holder?.encrypted) return unreadOwner('businessKey', holder);
    if (caller.tenant && areOtherTenants(caller.tenant, holder?.tenant))
      return { outcome: 'held', running: false, tenantFault: 'businessKey' };
    const inserted = job.debounce ? checkDebounceKey(job, debounced, known) : checkBusinessKey(job, holder);
    const isCreated = inserted.outcome === 'created';
    if (isCreated && job.businessKey !== undefined) holders.set(job.businessKey, caller);
    // A key that leads to a tenant's job belongs to that tenant, even if the call has no tenant.
    const tenant = caller.tenant ?? (isCreated ? undefined : holder?.tenant);
    if (key && 'id' in inserted) {
      const { expiresInMs, lastsWhileLive = false } = key;
      taken.set(key.key, { id: inserted.id, name: job.name, tenant, expiresInMs, lastsWhileLive });
    }
    return inserted;
  });
  return results.some(({ outcome }) => outcome === 'held') ? withoutRepeatedMerges(jobs, results) : results;
}

/** A rejected call merges nothing. So a job that repeats the idempotency key of a merged job of that call has no job either. */
function withoutRepeatedMerges(jobs: readonly NewJob[], results: readonly Inserted[]): Inserted[] {
  const mergedKeys = new Set<string>();
  return results.map((result, at) => {
    const key = jobs[at]?.idempotencyKey?.key;
    if (key === undefined || result.outcome !== 'existing') return result;
    if (mergedKeys.has(key)) return { outcome: 'left_out' };
    if ('mergedDueInMs' in result) mergedKeys.add(key);
    return result;
  });
}

/**
 * True if an idempotency key is taken at the given time. The SQL function `key_is_held` has the same rule.
 *
 * @param job - The job that asks for the key. Its kind of period counts if an older release has stored the key.
 */
export function isKeyHeld(row: KeyRow, atMs: number, known: KnownTenants, job?: NewJob): boolean {
  return row.expiresAtMs > atMs || isHeldByItsJob(row, atMs, known, job);
}

/** True if the key has the default period, and its job had not ended at the given time. */
export function isHeldByItsJob(row: KeyRow, atMs: number, known: KnownTenants, job?: NewJob): boolean {
  const lastsWhileLive = row.lastsWhileLive ?? job?.idempotencyKey?.lastsWhileLive;
  return lastsWhileLive === true && (known.liveUntilMs?.(row.id) ?? -Infinity) > atMs;
}

/** True if retention must keep an expired key while its job is live. A row without a name is not a key of the app. */
export function mayOutlastPeriod({ name, lastsWhileLive }: Pick<KeyRow, 'name' | 'lastsWhileLive'>): boolean {
  return lastsWhileLive ?? name !== undefined;
}

/**
 * Returns a job's `ctx.idempotencyKey`. A tenant's key becomes a UUID, which fits every API whatever the tenant's id is.
 * The value is saved with the job, so that the nodes of all releases show the same one. The SQL function `handler_key`
 * has the same rule.
 */
export function handlerKeyOf(key: string): string {
  if (bareKey(key) === key) return key;
  const hash = createHash('sha256').update(key).digest('hex');
  return hash.replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, '$1-$2-4$3-8$4-$5');
}

/** Returns the job's own copy of its idempotency key. */
export function keyForHandler({ idempotencyKey }: NewJob): NewJob['idempotencyKey'] {
  return idempotencyKey && { key: handlerKeyOf(idempotencyKey.key), expiresInMs: idempotencyKey.expiresInMs };
}

/** Returns the error for a job that was rejected because of a tenant, or because of its idempotency key. */
export function keyErrorOf(job: NewJob, result: Inserted | undefined): Error | undefined {
  if (result?.outcome !== 'held') return undefined;
  const { tenantFault, otherName, holder = '' } = result;
  if (tenantFault === 'missing') return missingTenantError(job);
  const key = bareKey(tenantFault === 'businessKey' ? job.businessKey : job.idempotencyKey?.key) ?? '';
  if (tenantFault && result.unread) return unreadOwnerError(job.name, tenantFault, key);
  if (tenantFault) return keyConflictError(`Job "${job.name}"`, tenantFault, key);
  return otherName ? ratchetError('IDEMPOTENCY_KEY_HELD', job.name, key, holder, otherName) : undefined;
}

/** True if the job has no tenant, and its name holds the key in a tenant's scope. The job may then be a duplicate. */
export function isHeldInScope(
  { name, metadata }: NewJob,
  key: string | undefined,
  { tenants }: KnownTenants,
  lookUp: (key: string) => KeyOwner | undefined,
): boolean {
  if (key === undefined || !tenants?.size || tenantInText(metadata)) return false;
  return ownerInScope(name, key, tenants, lookUp) !== undefined;
}

function ownerInScope<Owner extends Omit<KeyOwner, 'id'>>(
  name: string | undefined,
  key: string,
  tenants: Iterable<string | undefined>,
  lookUp: (key: string) => Owner | undefined,
): Owner | undefined {
  for (const tenant of tenants) {
    const owner = tenant ? lookUp(scopedKey(tenant, key)) : undefined;
    if (owner && owner.name === name) return owner;
  }
  return undefined;
}

/** Returns the live job that keeps a schedule or a redrive from taking a business key. Without a tenant, every scope counts. */
export function findHolder<Holder extends Omit<KeyOwner, 'id'>>(
  taker: Omit<KeyOwner, 'id'>,
  key: string | undefined,
  lookUp: (key: string) => Holder | undefined,
  tenants: Iterable<string | undefined>,
): Holder | undefined {
  const holder = findOwner(taker, key, lookUp);
  return holder || key === undefined || taker.tenant
    ? holder
    : ownerInScope(taker.name, key, tenants, lookUp);
}

/** A job or a schedule that wants a business key, in the form in which that key is stored. */
export type KeyTaker = Omit<KeyOwner, 'id'> & { readonly businessKey?: string | undefined };

/** Leaves out each taker whose business key goes to an earlier taker of the list. */
export function firstTakers<Taker extends KeyTaker>(takers: readonly Taker[]): Taker[] {
  const holders = new Map<string, Taker>();
  const tenants = new Set<string | undefined>();
  return takers.filter((taker) => {
    if (taker.businessKey === undefined) return true;
    if (findHolder(taker, taker.businessKey, (key) => holders.get(key), tenants)) return false;
    holders.set(taker.businessKey, taker);
    tenants.add(taker.tenant);
    return true;
  });
}

/** Gives an owner without a tenant the tenant of its job's context. The SQL function `unstored_tenant` has the same rule. */
export function seenBy(job: NewJob, owner: KeyOwner | undefined, known: KnownTenants): KeyOwner | undefined {
  const metadata = job.tenantField && owner && !owner.tenant && known.metadataOf?.(owner.id);
  if (!metadata) return owner;
  const saved: unknown = JSON.parse(metadata);
  const tenant = job.owners?.[owner.id] ?? ownerOf(saved, job.tenantField);
  if (tenant !== undefined) return { ...owner, tenant: tenant || undefined };
  const { encrypted, hasNoTenant } = extrasOf(saved) ?? {};
  const isUnread = typeof encrypted === 'string' && !hasNoTenant && tenantInText(job.metadata);
  return isUnread ? { ...owner, encrypted } : owner;
}

/** Rejects a job until its caller has decrypted whom the key belongs to. */
export function unreadOwner(
  tenantFault: 'idempotencyKey' | 'businessKey',
  { id, encrypted = '' }: KeyOwner,
): Inserted {
  return { outcome: 'held', running: false, tenantFault, unread: { id, encrypted } };
}

/** Returns the `debounce` keys that the job may have if `perTenant` were switched. */
export function twinDebounceKeys(job: NewJob): { key: string; group: string }[] {
  const [own, tenant] = [debounceKeyOf(job), tenantInText(job.metadata)];
  if (own === undefined || !tenant) return [];
  return twinQueuesOf(own, tenant).map((key) => ({ key, group: scopedKey(tenant, key) }));
}

/** Returns a `mergeGroup` and its twins. A tenant's later job supersedes its earlier jobs in all of these groups. */
export function withTwinGroups(group: string): string[] {
  const { tenant, key } = unscoped(group);
  return tenant ? [group, ...twinQueuesOf(key, tenant).map((twin) => scopedKey(tenant, twin))] : [group];
}

/** `tenantKey` stores an empty key as the tenant, so a key that equals the tenant has two twins. */
function twinQueuesOf(debounceKey: string, tenant: string): string[] {
  const prefix = debounceKey.slice(0, debounceKey.indexOf('\t') + 1);
  const key = debounceKey.slice(prefix.length);
  const twin = prefix + (twinKeyOf(key || undefined, tenant) ?? tenant);
  return key === tenant ? [twin, prefix] : [twin];
}

/**
 * Returns a key's twin, which is the form that the key would have if the job's `perTenant` were switched. A key also counts
 * as taken if its twin is taken. So a key that was taken without a tenant holds for all tenants, and a deploy which switches
 * `perTenant` runs no duplicate.
 */
export function twinKeyOf(key: string | undefined, tenant: string | undefined): string | undefined {
  if (key === undefined || tenant === undefined) return undefined;
  const bare = unscoped(key).key;
  return bare === key ? scopedKey(tenant, key) : bare;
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

export function declaredScopes(
  handlers: readonly { readonly definition: JobDefinition }[],
  tenantField: string,
): DeclaredScope[] {
  return handlers.map(({ definition }) => ({
    name: definition.name,
    hasTenantKeys: definition.perTenant !== false,
    needsTenant: needsTenant(definition),
    tenantField,
  }));
}

/**
 * Applies the scopes that handlers have declared to the jobs with `isScopeUnknown`. `scopes` is keyed by job name. Without
 * a declaration, the keys belong to the job's tenant.
 */
export function inDeclaredScopes<Job extends NewJob>(
  jobs: readonly Job[],
  scopes: ReadonlyMap<string, DeclaredScope>,
): Job[] {
  return jobs.map((job) => {
    if (!job.isScopeUnknown) return job;
    const scope = scopes.get(job.name);
    const tenant = tenantInText(job.metadata);
    if (tenant === undefined) return scope?.needsTenant ? { ...job, lacksTenant: true } : job;
    return {
      ...job,
      ...(scope?.hasTenantKeys !== false && scopedKeysOf(job, tenant)),
      isScopeUnknown: undefined,
    };
  });
}

/** Returns the result for a job whose idempotency key is taken. An unknown name counts as the job's own name. */
export function repeatOf(job: NewJob, owner: KeyOwner): Inserted {
  if (owner.encrypted) return unreadOwner('idempotencyKey', owner);
  const { id, name: otherName = job.name, tenant } = owner;
  if (tenant && areOtherTenants(tenant, tenantInText(job.metadata)))
    return { outcome: 'held', running: false, tenantFault: 'idempotencyKey' };
  if (otherName === job.name || !job.keyCheck) return { outcome: 'existing', id };
  return { outcome: 'held', holder: id, running: false, otherName };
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
  return name === job?.name ? { ...result, status } : { ...result, holderName: name };
}

/** The result has a `mergedDueInMs` of 0 if the job must be merged. The store replaces that value when it merges. */
function checkDebounceKey(job: NewJob, targets: Map<string, string>, known: KnownKeys): Inserted {
  const key = mergeGroupOf(job) ?? '';
  const twins = twinDebounceKeys(job).flatMap(({ group }) => known.lastDebounced?.(group) ?? []);
  // Without the option `perTenant`, a tenant's job may wait in the global queue. A merge moves that job to the tenant's queue.
  const last = known.lastDebounced?.(key) ?? (job.followsTenant && twins[0]);
  // A fork has steps before it starts, and those belong to its payload.
  const hasStarted =
    !last || last.state.status === 'running' || last.state.executions + last.state.versionMark > 0;
  // A stated key may be wrong, and a merge would then overwrite the payload of another key.
  const isOpen = !hasStarted && statedKeyOf(last.id, last.state.limits?.turns) === undefined;
  // On MongoDB, a tenant's job that 0.2.0 has changed is stored in the group without a tenant.
  const isOwn = isOpen && seenBy(job, last, known)?.tenant === tenantInText(job.metadata);
  // A later job in the twin queue would run its older payload after the merged one.
  const isLast =
    isOwn &&
    twins.every((twin) => (Number(twin.createdAt) - Number(last.createdAt) || compareIds(twin, last)) <= 0);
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
  if (holderName !== name) return { outcome: 'held', holder, running: false, holderName };
  // Like a running job, a job whose completed steps have compensations cannot be replaced.
  const running =
    !!stored &&
    ((stored.state.status === 'running' && !isAwaiting(stored.state)) || stored.state.undo !== undefined);
  // An insert that is repeated after a lost reply can find its own job.
  const interrupts = onConflict === 'interrupt' && holder !== id;
  // A job that waits may have left code behind that ignores its timeout.
  const hasStarted = !!stored && stored.state.executions > 0 && !isAwaiting(stored.state);
  if (stored && interrupts && (running || hasStarted))
    return { outcome: 'created', id, waitsFor: holder, ...interruptedOf(name, stored) };
  if (stored && (onConflict === 'replace' || interrupts) && !running) {
    return {
      outcome: 'created',
      id,
      replaced: stored.id,
      ...(stored.state.limits && { replacedLimited: true }),
    };
  }
  if (onConflict !== 'return') return { outcome: 'held', holder, running };
  return { outcome: 'existing', id: holder };
}

function interruptedOf(name: string, { id, tenant, state }: LiveJob): { interrupted?: ControlledJob } {
  const cancel = afterAction(state, { kind: 'cancel' }, state.scheduledAt);
  return cancel ? { interrupted: controlledJobOf({ id, name, tenant }, state, cancel) } : {};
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
  return { ...ended(job, 'canceled', now), error: replacedText(successorId) };
}
