/**
 * Decides which jobs an action reaches in an app with tenants. `JobControl` passes every target through this file before
 * it acts. A tenant's query cannot match another tenant's job, even if that job is committed after the check.
 * If a tenant's action names a job that has no tenant, the action throws, because doing nothing would go unnoticed.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { tenantOf } from '../../jobs/values/job-extras.js';
import { type JobAction, statusesFor } from '../../jobs/job-status.js';
import { areOtherTenants, ownerOf, scopedKey, unscoped } from '../../jobs/rules/tenants.js';
import { inAnyScope, type JobQuery, narrowedTo, ofTenant } from '../../store/jobs/job-control.js';
import type { JobRecords, KeyedJob } from '../../store/jobs/job-records.js';
import { iteratePages } from '../job-reading.js';

type Action = JobAction | 'discard';

export interface ActionCaller {
  readonly tenant: string | undefined;
  /** True for `forAllTenants()`. Any other caller without a tenant must not hit a tenant's job by its key. */
  readonly isForAllTenants: boolean;
}

export class ActionReach {
  /** @param field - The module option `context.tenant`. */
  constructor(
    private readonly store: Pick<JobRecords, 'get' | 'find' | 'count' | 'holdersWithin'>,
    private readonly caller: ActionCaller,
    private readonly field: string | undefined,
  ) {}

  /**
   * Returns the query for one job, or undefined if the caller's tenant has no such job.
   *
   * @throws `JOB_NOT_FOUND` if the caller has a tenant, and the job has none.
   */
  async one(id: string): Promise<JobQuery | undefined> {
    const { tenant } = this.caller;
    const query = { ids: [id] };
    if (tenant === undefined) return query;
    if ((await this.store.count({ ...query, tenant })) > 0) return { ...query, tenant };
    const job = await this.store.get(id);
    return job && this.#requireOwner(job) === tenant ? query : undefined;
  }

  /**
   * Narrows a filter to the jobs that the caller may change.
   *
   * @throws `JOB_NOT_FOUND` or `TENANT_CONFLICT` if a tenant names a job without a tenant, by its id or its key.
   * @throws `TENANT_REQUIRED` if a caller without a tenant names the key of a tenant.
   */
  async narrow(action: Action, query: JobQuery, transaction?: unknown): Promise<JobQuery> {
    const { tenant, isForAllTenants } = this.caller;
    const { ids, businessKeys } = query;
    if (query.tenant !== undefined || !(ids ?? businessKeys)) return ofTenant(tenant, query);
    if (tenant === undefined) {
      if (!ids && !isForAllTenants) await this.#refuseKeysOfTenants(action, query, transaction);
      return inAnyScope(query);
    }
    if (ids && !transaction && (await this.#haveTenant(ids, tenant))) return { ...query, tenant };
    const named = businessKeys
      ? { ...query, businessKeys: businessKeys.flatMap((key) => [key, scopedKey(tenant, key)]) }
      : query;
    const jobs: KeyedJob[] = [];
    for await (const job of this.#find(ids ? { ids } : narrowedTo(statusesFor(action), named), transaction))
      jobs.push(job);
    const own = jobs.filter((job) => (ids ? this.#requireOwner(job) : this.#ownerOf(job)) === tenant);
    if (!ids) this.#refuseKeysWithoutTenant(action, jobs, own);
    // A job from before the option `context.tenant` has its tenant only in its context, where no query can see it.
    return own.every((job) => job.tenant) ? { ...query, tenant } : { ...named, ids: own.map(({ id }) => id) };
  }

  async areOfOtherTenants(...ids: [string, string]): Promise<boolean> {
    const [one, other] = await Promise.all(ids.map((id) => this.store.get(id)));
    return areOtherTenants(one && this.#ownerOf(one), other && this.#ownerOf(other));
  }

  /** True if the caller has a tenant, and the job exists but is not that tenant's. */
  async isOutOfReach(id: string): Promise<boolean> {
    const job = this.caller.tenant === undefined ? undefined : await this.store.get(id);
    return job !== undefined && this.#ownerOf(job) !== this.caller.tenant;
  }

  /** True if every job that exists is stored with this tenant. A count loads no payloads. */
  async #haveTenant(ids: readonly string[], tenant: string): Promise<boolean> {
    const count = await this.store.count({ ids, tenant });
    return count >= ids.length || count >= (await this.store.count({ ids }));
  }

  async #refuseKeysOfTenants(action: Action, query: JobQuery, transaction: unknown): Promise<void> {
    for await (const job of this.#find(narrowedTo(statusesFor(action), inAnyScope(query)), transaction)) {
      const { key, tenant } = unscoped(job.businessKey ?? '');
      if (tenant === undefined) continue;
      throw ratchetError(
        'TENANT_REQUIRED',
        `${action}: The filter lacks tenant. The businessKey ${showValue(key, 200)}`,
        'the call has no tenant. Use forTenant(id), or forAllTenants() to reach the jobs of every tenant.',
      );
    }
  }

  /** If the tenant has a job of its own with the key, the call means that job. */
  #refuseKeysWithoutTenant(action: Action, jobs: readonly KeyedJob[], own: readonly KeyedJob[]): void {
    const ownKeys = new Set(own.map(({ businessKey = '' }) => unscoped(businessKey).key));
    const missed = jobs.find(
      (job) => this.#ownerOf(job) === undefined && !ownKeys.has(job.businessKey ?? ''),
    );
    if (!missed) return;
    throw ratchetError(
      'TENANT_CONFLICT',
      `${action}: The job with the businessKey ${showValue(missed.businessKey, 200)} has no tenant, but the call ` +
        'has one. Enqueue the job with forTenant(id), or make this call with forAllTenants().',
    );
  }

  #requireOwner(job: KeyedJob): string {
    const owner = this.#ownerOf(job);
    if (owner === undefined) throw ratchetError('JOB_NOT_FOUND', job.id, 'without tenant');
    return owner;
  }

  #ownerOf({ tenant, metadata }: KeyedJob): string | undefined {
    return tenant ?? ownerOf(metadata, this.field);
  }

  /** A transaction reads on its own connection, because it sees its own jobs, and the app's pool may have no other. */
  async *#find(query: JobQuery, transaction: unknown): AsyncGenerator<KeyedJob> {
    if (transaction && this.store.holdersWithin)
      return yield* await this.store.holdersWithin(query, transaction);
    for await (const page of iteratePages(this.store, query))
      for (const { id, businessKey, metadata } of page)
        yield { id, businessKey, metadata, tenant: tenantOf(metadata) };
  }
}
