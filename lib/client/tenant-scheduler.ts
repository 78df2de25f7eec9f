/**
 * The object that `JobScheduler.forTenant` returns. It forwards to a scheduler whose parts see only one tenant
 * (tenant-scope.ts). A new method of `JobScheduler` is not available to tenants until it is listed here.
 */
import type { JobScheduler } from './job-scheduler.js';

/** The methods of {@link JobScheduler} for one tenant. `JobScheduler.forTenant` returns this. */
export type TenantScheduler = Omit<JobScheduler, 'diagnose' | 'restore' | 'forTenant' | 'removeTenant'>;

// prettier-ignore
const METHODS = [
  'enqueue', 'enqueueNamed', 'enqueueMany', 'enqueueBatch', 'signal',
  'get', 'handle', 'watch', 'batch', 'steps', 'executions', 'logs', 'explain', 'find', 'findAll', 'count',
  'cancel', 'cancelByTag', 'abandon', 'pause', 'resume', 'redrive', 'reschedule', 'discard',
] as const;

export function tenantMethodsOf(scoped: JobScheduler): TenantScheduler {
  const methods = Object.fromEntries(METHODS.map((name) => [name, scoped[name].bind(scoped)]));
  return methods as Pick<JobScheduler, (typeof METHODS)[number]>;
}
