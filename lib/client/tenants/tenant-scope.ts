/**
 * Narrows the parts of a `JobScheduler` to one tenant, for `forTenant`. Each part reports any other job as missing, so
 * the scheduler treats such a job exactly like an unknown id. The parts are listed one by one, so that a new part or store
 * method is never passed on unchecked. A job's tenant never changes, so a check can safely precede an action.
 */
import { tenantOf } from '../../jobs/values/job-extras.js';
import { requireTenant, type TenantId } from '../../jobs/rules/tenants.js';
import type { JobQuery, JobView } from '../../store/jobs/job-control.js';
import type { JobFacts } from '../../store/operations/reason-store.js';
import { isUuid } from '../../support/input/values.js';
import { withMembers } from '../../support/with-members.js';
import type { JobSchedulerParts } from '../job-scheduler-parts.js';
import type { JobScope } from '../results/result-waiter.js';
import type { StepParts } from '../workflows/step-parts.js';

export function partsForTenant(parts: JobSchedulerParts, tenant: TenantId): JobSchedulerParts {
  const { intake, messages, events, results, spooledResults, reasons, logs, steps, buckets } = parts;
  const maker = parts.maker.forTenant(tenant);
  const scope = new TenantScope(parts.store, requireTenant('The id for forTenant()', tenant));
  return {
    intake,
    messages,
    events,
    results,
    spooledResults,
    buckets,
    maker,
    scope,
    store: scope.jobs(),
    steps: scope.steps(steps, maker),
    logs: { read: async (id) => ((await scope.owns(id)) ? logs.read(id) : []) },
    reasons: {
      job: async (id) => ((await scope.owns(id)) ? scope.facts(await reasons.job(id)) : undefined),
      examination: undefined,
    },
    // A `TenantScheduler` has no method that calls these two parts.
    restorer: parts.restorer,
    remover: parts.remover,
  };
}

class TenantScope implements JobScope {
  constructor(
    private readonly store: JobSchedulerParts['store'],
    readonly tenant: string,
  ) {}

  async owns(id: string | undefined): Promise<boolean> {
    return isUuid(id) && (await this.ownIds([id.toLowerCase()])).length > 0;
  }

  /** A count loads no payloads, and one count is enough if all of the jobs or none belong to the tenant. */
  async ownIds(given: readonly string[]): Promise<string[]> {
    const ids = [...new Set(given)];
    const count = ids.length > 0 ? await this.store.count({ ids, tenant: this.tenant }) : 0;
    if (count === 0) return [];
    if (count >= ids.length) return ids;
    const half = Math.ceil(ids.length / 2);
    return [...(await this.ownIds(ids.slice(0, half))), ...(await this.ownIds(ids.slice(half)))];
  }

  jobs(): JobSchedulerParts['store'] {
    const { store, tenant } = this;
    const cancelWithin = store.cancelWithin?.bind(store);
    // A filter that names another tenant matches no job.
    const narrow = (query: JobQuery): JobQuery =>
      (query.tenant ?? tenant) === tenant ? { ...query, tenant } : { ...query, tenant, ids: [] };
    return {
      get: async (id) => {
        const job = await store.get(id);
        return job && tenantOf(job.metadata) === tenant ? (await this.#hideOthers([job]))[0] : undefined;
      },
      find: async (query, page) => {
        const { jobs, more } = await store.find(narrow(query), page);
        return { jobs: await this.#hideOthers(jobs), more };
      },
      executions: async (id, last) => ((await this.owns(id)) ? store.executions(id, last) : []),
      cancel: async (id) => ((await this.owns(id)) ? store.cancel(id) : { outcome: 'not_found' }),
      redrive: async (id) => {
        if (!(await this.owns(id))) return { outcome: 'not_found' };
        const redriven = await store.redrive(id);
        const isHeldByOther = redriven.outcome === 'held' && !(await this.owns(redriven.holder));
        return isHeldByOther ? { ...redriven, holder: undefined } : redriven;
      },
      count: (query) => store.count(narrow(query)),
      control: (action, query, ...rest) => store.control(action, narrow(query), ...rest),
      countControllable: (action, query) => store.countControllable(action, narrow(query)),
      countWorkflows: (action, query) => store.countWorkflows(action, narrow(query)),
      failedWorkflows: (query, page) => store.failedWorkflows(narrow(query), page),
      now: () => store.now(),
      discard: (query, ...rest) => store.discard(narrow(query), ...rest),
      cancelWithin: cancelWithin && ((query, transaction) => cancelWithin(narrow(query), transaction)),
    };
  }

  steps({ store: all, batches, ...shared }: StepParts, maker: StepParts['maker']): StepParts {
    const store: StepParts['store'] = withMembers(all, {
      steps: async (id, results) => ((await this.owns(id)) ? all.steps(id, results) : []),
      batch: (id) => all.batch(id).then((batch) => (batch?.tenant === this.tenant ? batch : undefined)),
      batchProgress: async (id) => (await store.batch(id)) && all.batchProgress(id),
    });
    return { ...shared, store, maker, batches: batches.with({ store, maker }) };
  }

  /** A cycle that passes through another tenant's job is left out, because its links have ids and keys. */
  async facts(facts: JobFacts | undefined): Promise<JobFacts | undefined> {
    if (!facts) return undefined;
    const [job] = await this.#hideOthers([facts.job]);
    const inCycle = facts.cycle?.map(({ jobId }) => jobId) ?? [];
    const isOwnCycle = (await this.ownIds(inCycle)).length === inCycle.length;
    return job && { ...facts, job, cycle: isOwnCycle ? facts.cycle : undefined };
  }

  /** Removes the ids of other tenants' jobs, behind which these jobs may wait under a shared limit. */
  async #hideOthers<Job extends Pick<JobView, 'waitingFor'>>(jobs: readonly Job[]): Promise<Job[]> {
    const named = jobs.flatMap(({ waitingFor }) => waitingFor?.behind?.concat(waitingFor.keptBy ?? []) ?? []);
    const own = new Set(await this.ownIds(named));
    return jobs.map((job) => {
      if (job.waitingFor?.reason !== 'limit') return job;
      const { behind, keptBy = [], ...rest } = job.waitingFor;
      const kept = keptBy.filter((id) => own.has(id));
      const shown = { behind: behind.filter((id) => own.has(id)), ...(kept.length > 0 && { keptBy: kept }) };
      return { ...job, waitingFor: { ...rest, ...shown } };
    });
  }
}

/** A new method of `JobScheduler` is not available to tenants until it is listed here. */
// prettier-ignore
const METHODS = [
  'enqueue', 'enqueueNamed', 'enqueueMany', 'enqueueBatch', 'signal',
  'get', 'handle', 'watch', 'batch', 'steps', 'executions', 'logs', 'explain', 'find', 'findAll', 'count',
  'cancel', 'abandon', 'pause', 'resume', 'redrive', 'reschedule', 'move', 'discard',
] as const;

type Method = (typeof METHODS)[number];

export function tenantMethodsOf<All extends Record<Method, (...args: never[]) => unknown>>(
  scoped: All,
): Pick<All, Method> {
  return Object.fromEntries(METHODS.map((name) => [name, scoped[name].bind(scoped)])) as Pick<All, Method>;
}
