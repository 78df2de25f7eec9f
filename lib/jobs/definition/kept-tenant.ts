/**
 * Keeps a job's tenant around its handler. The module wraps the option `context` with `keepingTenant`, and
 * `nest/handlers/interception.ts` calls `requireKeptTenant`. A call without a tenant sees all tenants, so only the
 * handler's own code may leave the tenant's context.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { ratchetError } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import { isPlainObject } from '../../support/input/reader.js';
import { tenantField } from '../rules/tenants.js';
import type { JobContext } from './job-context.js';
import type { JobContextHooks, JobContextOptions } from './job-hooks.js';

/** Holds the saved context of the calling job, if `capture` did not find that context's tenant inside `run`. */
const unrestored = new AsyncLocalStorage<object>();

/**
 * Returns hooks whose `capture` finds the saved tenant even if `run` has not restored it. The attempt does not fail,
 * because a correct app may have no storage for its tenant, or may capture only from requests.
 */
export function keepingTenant(hooks: JobContextHooks, field: string): JobContextHooks {
  return {
    capture() {
      const saved = unrestored.getStore();
      const tenant = tenantField(saved, field);
      if (tenant === undefined) return hooks.capture();
      const captured = tryCapture(hooks);
      if (tenantField(captured, field) !== undefined) return captured;
      return { ...saved, ...(isPlainObject(captured) && defined(captured)), [field]: tenant };
    },
    run(saved, ctx, next) {
      if (tenantField(saved, field) === undefined) return hooks.run(saved, ctx, next);
      // The app may write into the object that it is given.
      const values = { ...(saved as object) };
      return hooks.run(saved, ctx, () => (findsTenant(hooks, field) ? next() : unrestored.run(values, next)));
    },
  };
}

/**
 * Call this after the guards and interceptors of a handler. They may enter another tenant's context.
 *
 * @throws `TENANT_LOST` if the job has a tenant, and the calling code has none.
 */
export function requireKeptTenant(
  context: JobContextOptions | undefined,
  { tenant }: JobContext,
  owner: string,
): void {
  if (tenant === undefined || context?.tenant === undefined) return;
  if (!findsTenant(context, context.tenant)) throw ratchetError('TENANT_LOST', owner, tenant, context.tenant);
}

function findsTenant(hooks: JobContextHooks, field: string): boolean {
  return tenantField(tryCapture(hooks), field) !== undefined;
}

/** `capture` may work only inside a request. */
function tryCapture(hooks: JobContextHooks): unknown {
  try {
    return hooks.capture();
  } catch {
    return undefined;
  }
}
