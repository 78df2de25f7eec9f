/**
 * Decides which jobs an action's filter `businessKey` means in an app with tenants. `JobControl` calls this file before it
 * acts. The returned query cannot match another tenant's job, even if that tenant takes the key after the check.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { keyConflictError } from '../../errors/tenant-error.js';
import { showValue } from '../../errors/wording.js';
import { tenantOf } from '../../jobs/values/job-extras.js';
import { type JobAction, statusesFor } from '../../jobs/job-status.js';
import { areOtherTenants, contextTenant, scopedKey, unscoped } from '../../jobs/rules/tenants.js';
import { type JobQuery, narrowedTo } from '../../store/jobs/job-control.js';
import type { JobRecords, KeyedJob } from '../../store/jobs/job-records.js';
import { iteratePages } from '../job-reading.js';
import type { StatisticsStore } from '../../store/operations/statistics-store.js';
import { withMembers } from '../../support/with-members.js';

export class KeyFilter {
  constructor(
    private readonly store: Pick<JobRecords, 'get' | 'find' | 'holdersWithin'>,
    private readonly callerTenant: () => string | undefined,
    private readonly tenantField?: string,
  ) {}

  /** @throws `TENANT_CONFLICT` for another tenant's key, and `TENANT_REQUIRED` for a `perTenant` key without a tenant. */
  async narrow(action: JobAction | 'discard', query: JobQuery, transaction?: unknown): Promise<JobQuery> {
    const { businessKeys: keys } = query;
    if (!keys || query.tenant !== undefined) return query;
    const tenant = this.callerTenant();
    if (query.ids && !tenant) return inAnyScope(query);
    const searched = tenant
      ? { ...query, businessKeys: keys.flatMap((key) => [key, scopedKey(tenant, key)]) }
      : inAnyScope(query);
    const jobs: KeyedJob[] = [];
    for await (const job of this.#find(narrowedTo(statusesFor(action), searched), transaction)) {
      const { key, tenant: scope } = unscoped(job.businessKey ?? '');
      if (scope && !tenant)
        throw ratchetError(
          'TENANT_REQUIRED',
          `${action}: The filter lacks tenant. The businessKey ${showValue(key, 200)}`,
        );
      jobs.push(job);
    }
    if (!tenant) return query;
    const isForeign = (job: KeyedJob) => areOtherTenants(tenant, this.#ownerOf(job));
    const found = new Set(jobs.map(({ businessKey }) => businessKey));
    // If the caller has a `perTenant` job with the key, the call means that job, and not another tenant's global key.
    for (const { businessKey = '' } of jobs.filter(isForeign))
      if (!found.has(scopedKey(tenant, businessKey)))
        throw keyConflictError(action, 'businessKey', businessKey);
    if (jobs.every((job) => job.tenant)) return { ...query, tenant };
    return { ...searched, ids: jobs.flatMap((job) => (isForeign(job) ? [] : job.id)) };
  }

  async areOfOtherTenants(...ids: [string, string]): Promise<boolean> {
    const [one, other] = await Promise.all(ids.map((id) => this.store.get(id)));
    return areOtherTenants(this.#ownerOf(one), this.#ownerOf(other));
  }

  #ownerOf({ metadata, tenant = tenantOf(metadata) }: Pick<KeyedJob, 'metadata' | 'tenant'> = {}) {
    return tenant ?? contextTenant(metadata, this.tenantField);
  }

  async *#find(query: JobQuery, transaction: unknown): AsyncGenerator<KeyedJob> {
    if (transaction && this.store.holdersWithin)
      return yield* await this.store.holdersWithin(query, transaction);
    for await (const page of iteratePages(this.store, query))
      for (const { id, businessKey, metadata } of page)
        yield { id, businessKey, metadata, tenant: tenantOf(metadata) };
  }
}

/** Returns statistics whose filter `businessKey` also matches the keys of `perTenant` jobs. */
export function withScopedKeys(statistics: StatisticsStore): StatisticsStore {
  return withMembers(statistics, {
    search: (query, page) => statistics.search(inAnyScope(query), page),
    count: (query, action) => statistics.count(inAnyScope(query), action),
  });
}

export function inAnyScope(query: JobQuery): JobQuery {
  return query.businessKeys ? { ...query, hasScopedKeys: true } : query;
}
