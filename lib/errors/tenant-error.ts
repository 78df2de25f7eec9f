/** Creates the error for a key that another tenant holds. The message must not name that tenant. */
import { ratchetError, type RatchetErrorOf } from './catalogue.js';
import { RatchetError } from './ratchet-error.js';
import { showValue } from './wording.js';

/** The job, limit or signal is `perTenant`, but the call has no tenant. Use `forTenant(id)`. See docs/tenants.md. */
export class TenantRequiredError extends RatchetError {
  readonly code = 'TENANT_REQUIRED';

  /** @param subject - The definition that is `perTenant`, such as `The job "export"`. */
  constructor(
    subject: string,
    problem = 'the call has no tenant. Use forTenant(id), or make the call in a context that has the field which ' +
      'the module option context.tenant names. With createJobContext, pass its option tenant.',
  ) {
    super(`TENANT_REQUIRED: ${subject} is perTenant, but ${problem}`);
  }
}

/**
 * The call would affect another tenant, for example through a key that all tenants share. The message names the fix.
 *
 * The message must not name the other tenant.
 */
export class TenantConflictError extends RatchetError {
  readonly code = 'TENANT_CONFLICT';

  constructor(message: string) {
    super(`TENANT_CONFLICT: ${message}`);
  }
}

export function keyConflictError(
  subject: string,
  option: string,
  key: string,
): RatchetErrorOf<'TENANT_CONFLICT'> {
  return ratchetError(
    'TENANT_CONFLICT',
    `${subject}: ${option} ${showValue(key, 200)} belongs to another tenant. All tenants share the keys of a job, ` +
      'unless its definition has perTenant: true. Add that option, or use a key that is unique among all tenants.',
  );
}
