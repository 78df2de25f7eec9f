/**
 * Says what a tenant is, how the tenant relates to the saved context, and how a key of one tenant is stored. A job's
 * tenant is a string in its extras (job-extras.ts). This file does no I/O.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showComputed } from '../../errors/wording.js';
import { type Input, isPlainObject, textFault } from '../../support/input/reader.js';
import { hasMethods } from '../../support/input/shapes.js';
import { EXTRAS_KEY, extrasOf, tenantOf } from '../values/job-extras.js';

/**
 * Identifies a tenant. `7` and `'7'` are the same tenant, and an ObjectId is the same tenant as its string.
 *
 * Strings are compared exactly, although PostgreSQL's type `uuid` ignores the letter case. So normalize an id in `capture`, or
 * before `cls.set`, and pass the same form to `forTenant`, `removeTenant` and filters.
 *
 * In a job's context, an ObjectId or a bigint arrives as a string. If the field is `undefined` or `null`, the job has no
 * tenant.
 */
export type TenantId = string | number | bigint | { toHexString(): string };

export const MAX_TENANT_LENGTH = 200;
/** No tenant contains this character, so it marks where the tenant ends in a scoped key. */
const SEPARATOR = '\u001f';
/** Every scoped key starts with this text. The SQL functions know the form too. */
export const SCOPE_PREFIX = `${SEPARATOR}tenant${SEPARATOR}`;

const ALLOWED_TENANTS = `a safe integer, or a string of 1 to ${MAX_TENANT_LENGTH} characters without U+0000, U+001F or unpaired surrogates`;

/** Returns a tenant as it is stored, or undefined if the value is not a valid tenant. */
export function tenantText(value: unknown): string | undefined {
  // A number beyond the safe range has lost digits, and could name another tenant.
  if (typeof value === 'bigint' || Number.isSafeInteger(value)) return String(value);
  const text = hasMethods(value, 'toHexString') ? (value as { toHexString(): unknown }).toHexString() : value;
  return textFault(text, MAX_TENANT_LENGTH) || (text as string).includes(SEPARATOR)
    ? undefined
    : (text as string);
}

export function readTenant(input: Input): string {
  return tenantText(input.value) ?? input.refuse(ALLOWED_TENANTS);
}

/** Rejects options that have the key `tenant` without a value. Such a mistake must not select all tenants, or none. */
export function refuseUnsetTenant(input: Input): Input {
  if (!isPlainObject(input.value) || !('tenant' in input.value)) return input;
  const tenant = input.at('tenant');
  if (tenant.value === undefined)
    tenant.refuse(
      "must be a tenant's id, but it is undefined. If the call is not about one tenant, leave the key out.",
    );
  readTenant(tenant);
  return input;
}

/** @throws `INVALID_TENANT`, with a message that starts with `subject`. */
export function requireTenant(subject: string, value: unknown): string {
  const tenant = tenantText(value);
  if (tenant !== undefined) return tenant;
  throw ratchetError(
    'INVALID_TENANT',
    `${subject} must be ${ALLOWED_TENANTS}, but it is ${showComputed(value)}.`,
  );
}

/** Returns the unvalidated value of a saved context's tenant field. `field` is the module option `context.tenant`. */
export function tenantField(context: unknown, field: string | undefined): unknown {
  const hasField = field !== undefined && isPlainObject(context) && Object.hasOwn(context, field);
  return hasField ? (context[field] ?? undefined) : undefined;
}

/** Returns the tenant in a job's saved context. A job from before the option `context.tenant` has its tenant only there. */
export function contextTenant(metadata: unknown, field: string | undefined): string | undefined {
  return tenantText(tenantField(extrasOf(metadata)?.context, field));
}

/** Returns the tenant that a stored job belongs to, also if the job is older than the option `context.tenant`. */
export function ownerOf(metadata: unknown, field: string | undefined): string | undefined {
  return tenantOf(metadata) ?? contextTenant(metadata, field);
}

/** Returns a context that names this tenant. The values of another tenant's context are dropped. */
export function contextAs(tenant: TenantId, context: unknown, field: string): object {
  const current = tenantField(context, field);
  const text = tenantText(tenant);
  if (tenantText(current) === text) return context as object;
  const others = current === undefined && isPlainObject(context) ? context : {};
  return { ...others, [field]: typeof tenant === 'number' ? tenant : text };
}

/** Returns the stored form of a key that belongs to one tenant. With an empty key, this is the start of all its keys. */
export function scopedKey(tenant: string, key = ''): string {
  return SCOPE_PREFIX + tenant + SEPARATOR + key;
}

/** Reverses `scopedKey`. A global key has no tenant. Every stored key that is shown to a user must pass through here. */
export function unscoped(stored: string): { readonly tenant?: string; readonly key: string } {
  const end = stored.startsWith(SCOPE_PREFIX) ? stored.indexOf(SEPARATOR, SCOPE_PREFIX.length) : -1;
  return end < 0
    ? { key: stored }
    : { tenant: stored.slice(SCOPE_PREFIX.length, end), key: stored.slice(end + 1) };
}

/** A call or job without a tenant is never "another tenant". */
export function areOtherTenants(one: string | undefined, other: string | undefined): boolean {
  return one !== undefined && other !== undefined && one !== other;
}

/**
 * Makes a stored job's tenant and context agree. A job from SQL has only the tenant, and a job from before the module
 * option `context.tenant` was set has only the context.
 */
export function alignTenant<Job extends { readonly metadata?: unknown }>(
  job: Job,
  field: string | undefined,
): Job {
  const extras = extrasOf(job.metadata);
  if (!extras || field === undefined) return job;
  const named = contextTenant(job.metadata, field);
  const { tenant = named } = extras;
  if (tenant === undefined || named === extras.tenant) return job;
  const context = contextAs(extras.isNumericTenant ? Number(tenant) : tenant, extras.context, field);
  return { ...job, metadata: { ...(job.metadata as object), [EXTRAS_KEY]: { ...extras, tenant, context } } };
}

interface Scoped {
  readonly perTenant?: boolean | undefined;
}

/** True if a job's definition, or one of its limits, is `perTenant`. */
export function needsTenant({
  perTenant,
  limits = [],
}: Scoped & { readonly limits?: readonly Scoped[] | undefined }): boolean {
  return perTenant === true || limits.some((limit) => limit.perTenant);
}
