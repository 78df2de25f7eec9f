/** Creates the error for a key that another tenant holds. The message must not name that tenant. */
import { ratchetError, type RatchetErrorOf } from './catalogue.js';
import { showValue } from './wording.js';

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
