/**
 * Narrows what `JobScheduler` and `RatchetStatistics` read to one tenant. Each part reports any other job as missing, so the scheduler treats
 * such a job like an unknown id. The parts are listed one by one, so that a new part or store method is never passed on
 * unchecked. A job's tenant never changes, so a check can safely precede a read. `control/action-reach.ts` narrows actions.
 */
import type { Explanation } from '../../diagnosis/explanation.js';
import { childId } from '../../jobs/definition/batches.js';
import { ownerOf } from '../../jobs/rules/tenants.js';
import { type JobView, ofTenant } from '../../store/jobs/job-control.js';
import type { JobFacts } from '../../store/operations/reason-store.js';
import type { StatisticsStore } from '../../store/operations/statistics-store.js';
import { isUuid } from '../../support/input/values.js';
import { withMembers } from '../../support/with-members.js';
import { iteratePages } from '../job-reading.js';
import type { JobReaders } from '../job-scheduler-parts.js';
import type { JobScope } from '../results/result-waiter.js';

/** @param field - The module option `context.tenant`. */
export function readersOfTenant(all: JobReaders, tenant: string, field: string | undefined): JobReaders {
  const scope = new TenantScope(all.store, tenant, field);
  return {
    scope,
    store: scope.jobs(),
    get steps() {
      return scope.steps(all.steps);
    },
    logs: { read: async (id) => ((await scope.owns(id)) ? all.logs.read(id) : []) },
    reasons: {
      job: async (id) => ((await scope.owns(id)) ? scope.facts(await all.reasons.job(id)) : undefined),
      examination: undefined,
    },
  };
}

/** Narrows the searches, counts and error groups of `RatchetStatistics`. The backlog and the series describe lanes. */
export function statisticsOfTenant(
  all: StatisticsStore,
  jobs: JobReaders['store'],
  tenant: string,
  field: string | undefined,
): StatisticsStore {
  return withMembers(all, {
    search: async (query, page) => {
      const found = await all.search(ofTenant(tenant, query), page);
      return { ...found, jobs: await new TenantScope(jobs, tenant, field).hideOthers(found.jobs) };
    },
    count: (query, action) => all.count(ofTenant(tenant, query), action),
    deadLetter: () => all.deadLetter(tenant),
  });
}

/** Says why a tenant does not find a job that has no tenant. Another tenant's job stays like an unknown id. */
export async function explainUnseen(scope: JobScope, notFound: Explanation): Promise<Explanation> {
  const owners = isUuid(notFound.id) ? await scope.ownersOf([notFound.id.toLowerCase()]) : undefined;
  if (![...(owners?.values() ?? [])].includes(undefined)) return notFound;
  const sentence = "The job has no tenant, so a call in a tenant's context does not find it.";
  return { ...notFound, sentence, fix: 'Enqueue the job with `forTenant(id)`, or ask `forAllTenants()`.' };
}

class TenantScope implements JobScope {
  constructor(
    private readonly store: JobReaders['store'],
    readonly tenant: string,
    private readonly field: string | undefined,
  ) {}

  async owns(id: string): Promise<boolean> {
    return isUuid(id) && (await this.#ownIds([id.toLowerCase()])).size > 0;
  }

  /** One count is enough if all jobs are stored with this tenant, and a count loads no payloads. */
  async ownersOf(given: readonly string[]): Promise<ReadonlyMap<string, string | undefined>> {
    const { store, tenant, field } = this;
    const ids = [...new Set(given)];
    if (ids.length === 0 || (await store.count({ ids, tenant })) >= ids.length)
      return new Map(ids.map((id) => [id, tenant]));
    const owners = new Map<string, string | undefined>();
    for await (const page of iteratePages(store, { ids }))
      for (const { id, metadata } of page) owners.set(id, ownerOf(metadata, field));
    return owners;
  }

  jobs(): JobReaders['store'] {
    const { store, tenant, field } = this;
    return {
      get: async (id) => {
        const job = await store.get(id);
        return job && ownerOf(job.metadata, field) === tenant ? (await this.hideOthers([job]))[0] : undefined;
      },
      find: async (query, page) => {
        const { jobs, more } = await store.find(ofTenant(tenant, query), page);
        return { jobs: await this.hideOthers(jobs), more };
      },
      executions: async (id, last) => ((await this.owns(id)) ? store.executions(id, last) : []),
      count: (query) => store.count(ofTenant(tenant, query)),
      countControllable: (action, query) => store.countControllable(action, ofTenant(tenant, query)),
      countWorkflows: (action, query) => store.countWorkflows(action, ofTenant(tenant, query)),
      // The callers pass only ids that this store has returned, and the result has no other ids.
      leftOutAmong: (action, ids) => store.leftOutAmong(action, ids),
      failedWorkflows: (query, page) => store.failedWorkflows(ofTenant(tenant, query), page),
      failedInBatches: async (batchIds, maxIds, named = tenant) =>
        named === tenant ? await store.failedInBatches(batchIds, maxIds, tenant) : [],
    };
  }

  steps({ store: all, batches }: JobReaders['steps']): JobReaders['steps'] {
    const store: typeof all = withMembers(all, {
      steps: async (id, results) => ((await this.owns(id)) ? all.steps(id, results) : []),
      batch: async (id) => {
        const batch = await all.batch(id);
        if (batch?.tenant !== undefined) return batch.tenant === this.tenant ? batch : undefined;
        // A batch from before the option `context.tenant` belongs to the tenant of its jobs.
        return batch && (await this.owns(childId(id, 0))) ? batch : undefined;
      },
      batchProgress: async (id) => (await store.batch(id)) && all.batchProgress(id),
    });
    return { store, batches: batches.with({ store }) };
  }

  /** A cycle that passes through another tenant's job is left out, because its links have ids and keys. */
  async facts(facts: JobFacts | undefined): Promise<JobFacts | undefined> {
    if (!facts) return undefined;
    const [job] = await this.hideOthers([facts.job]);
    const inCycle = facts.cycle?.map(({ jobId }) => jobId) ?? [];
    const own = await this.#ownIds(inCycle);
    return job && { ...facts, job, cycle: inCycle.every((id) => own.has(id)) ? facts.cycle : undefined };
  }

  async #ownIds(ids: readonly string[]): Promise<Set<string>> {
    const owners = await this.ownersOf(ids);
    return new Set(ids.filter((id) => owners.get(id) === this.tenant));
  }

  /** Removes the ids of other tenants' jobs, behind which these jobs may wait under a shared limit. */
  async hideOthers<Job extends Pick<JobView, 'waitingFor'>>(jobs: readonly Job[]): Promise<Job[]> {
    const named = jobs.flatMap(({ waitingFor }) => waitingFor?.behind?.concat(waitingFor.keptBy ?? []) ?? []);
    const own = await this.#ownIds(named);
    return jobs.map((job) => {
      if (job.waitingFor?.reason !== 'limit') return job;
      const { behind, keptBy = [], ...rest } = job.waitingFor;
      const kept = keptBy.filter((id) => own.has(id));
      const shown = { behind: behind.filter((id) => own.has(id)), ...(kept.length > 0 && { keptBy: kept }) };
      return { ...job, waitingFor: { ...rest, ...shown } };
    });
  }
}
