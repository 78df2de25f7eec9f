/**
 * Gives each call of `JobScheduler` the parts that reach only the caller's jobs. The scheduler asks before its first
 * `await`, so a handle, an iterator or an Observable keeps the tenant of its call. An app without tenants gets its plain parts.
 */
import type { JobFilter } from '../../jobs/job-filter.js';
import { inAnyScope, type JobQuery } from '../../store/jobs/job-control.js';
import { withMembers } from '../../support/with-members.js';
import { ActionReach } from '../control/action-reach.js';
import type { JobControl } from '../control/job-control.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { readFilter } from '../job-arguments.js';
import { controlOf, type JobReaders, type JobSchedulerParts } from '../job-scheduler-parts.js';
import { readersOfTenant } from './tenant-scope.js';

export class CallersJobs {
  /** Serves every action of an app without tenants. */
  #plainControl: JobControl | undefined;

  constructor(private readonly parts: JobSchedulerParts) {}

  tenant(): string | undefined {
    return this.parts.maker.origins.callerTenant();
  }

  readers(): JobReaders {
    const [{ parts }, tenant] = [this, this.tenant()];
    return tenant === undefined ? parts : readersOfTenant(parts, tenant, parts.maker.context?.tenant);
  }

  control(): JobControl {
    const { store, maker, mayHaveTenants } = this.parts;
    if (!mayHaveTenants) return (this.#plainControl ??= controlOf(this.parts));
    const caller = { tenant: this.tenant(), isForAllTenants: maker.isForAllTenants };
    return controlOf(this.parts, new ActionReach(store, caller, maker.context?.tenant));
  }

  /** Reads the filter of a search. The store of `readers` adds the tenant. */
  query(call: string, filter: JobFilter | undefined): JobQuery {
    const query = readFilter(call, filter, this.parts.maker.route);
    return this.parts.mayHaveTenants ? inAnyScope(query) : query;
  }
}

/** Returns the parts for `forTenant` or `forAllTenants`. The maker alone decides who the caller is. */
export function partsWithMaker(parts: JobSchedulerParts, maker: JobMaker): JobSchedulerParts {
  const batches = parts.steps.batches.with({ maker });
  return { ...parts, maker, steps: withMembers(parts.steps, { maker, batches }) };
}

/** A new method of `JobScheduler` is not available to tenants until it is listed here. */
// prettier-ignore
const METHODS = [
  'enqueue', 'enqueueNamed', 'enqueueMany', 'enqueueBatch', 'signal', 'signalOrStart',
  'get', 'handle', 'watch', 'stream', 'batch', 'steps', 'executions', 'logs', 'explain', 'find', 'findAll', 'count',
  'cancel', 'abandon', 'pause', 'resume', 'redrive', 'reschedule', 'move', 'discard', 'fork',
] as const;

type Method = (typeof METHODS)[number];

export function tenantMethodsOf<All extends Record<Method, (...args: never[]) => unknown>>(
  scoped: All,
): Pick<All, Method> {
  return Object.fromEntries(METHODS.map((name) => [name, scoped[name].bind(scoped)])) as Pick<All, Method>;
}
