/** Creates the errors for a key that a tenant holds. The messages must not name that tenant. */
import { ratchetError, type RatchetErrorOf } from './catalogue.js';
import { showValue } from './wording.js';

export function keyConflictError(
  subject: string,
  option: string,
  key: string,
): RatchetErrorOf<'TENANT_CONFLICT'> {
  return ratchetError(
    'TENANT_CONFLICT',
    `${subject}: ${option} ${showValue(key, 200)} belongs to another tenant. All tenants share the keys of a job ` +
      'whose definition has perTenant: false. Remove that option, or use a key that is unique among all tenants.',
  );
}

export function unreadOwnerError(
  name: string,
  option: string,
  key: string,
): RatchetErrorOf<'TENANT_CONFLICT'> {
  return ratchetError(
    'TENANT_CONFLICT',
    `Job "${name}": ${option} ${showValue(key, 200)} is held by a job that may belong to another tenant. That job has no ` +
      'stored tenant, and this process cannot read its context. Check that the process has the encryption key of that ' +
      'job and may read ended jobs, or wait until the key is free.',
  );
}

/** Creates the error for a job that a store has rejected because the job has no tenant. */
export function missingTenantError(job: {
  readonly name: string;
  readonly isScopeUnknown?: true | undefined;
}): RatchetErrorOf<'TENANT_REQUIRED'> {
  return ratchetError(
    'TENANT_REQUIRED',
    `The job ${showValue(job.name, 200)}`,
    'the call has no tenant, and so would take the key for all tenants. Use forTenant(id) for the tenant that the ' +
      'call is about, or use a key that no tenant uses.',
    `${job.isScopeUnknown ? 'is perTenant or ' : ''}has a key that a tenant holds`,
  );
}
