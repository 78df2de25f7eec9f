/**
 * Keeps ordered and debounced jobs in order while a deploy turns `perTenant` on or off. The jobs of one tenant and key then
 * wait in two key queues, the global queue and the tenant's, which are each other's twin. `NodeLimits` calls this after
 * each admission. A job that would overtake a job of its twin queue is released behind that job, and returns with it.
 *
 * A job that failed under `onFailure: 'hold'` before the change still blocks the jobs from before the change. A later job
 * waits only behind those of its own tenant. A new debounced call may get its own job instead of being merged.
 */
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { tenantOf } from '../../jobs/values/job-extras.js';
import {
  hasTenantQueues,
  type JobPermits,
  lacksPermits,
  queueRuleOf,
  shownKey,
  tenantKey,
} from '../../jobs/rules/permits.js';
import type { LimitStore, QueuedEntry } from '../../store/limits/limit-store.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { byPosition } from '../../store/rules/admission.js';
import { frontsOfTenant, isFailedEntry } from '../../store/rules/limit-keys.js';

/**
 * A job is released at most this often behind the same job. A queue whose concurrency was raised at run time keeps no
 * order, and would return the released job again and again.
 */
const MAX_RELEASES = 20;
const MAX_REMEMBERED_JOBS = 10_000;

export class TwinQueues {
  /** The claimed jobs that must not start, and the permits to release them with. */
  readonly detours = new WeakMap<ClaimedJob, JobPermits>();
  readonly #released = new Map<string, { count: number; forId?: string; behindId?: string }>();

  constructor(
    private readonly store: LimitStore,
    private readonly definitions: ReadonlyMap<string, JobDefinition>,
    private readonly tenantField: string,
  ) {}

  /** Fills `detours`. Never rejects: if the queues cannot be read, the jobs return to the front of their own queues. */
  async check(claimed: readonly ClaimedJob[]): Promise<void> {
    const cases = claimed.flatMap((job) => this.#queuesOf(job) ?? []);
    if (cases.length === 0) return;
    const entries = await this.store
      .queueFronts(cases.flatMap(({ own, twin }) => [own, twin]))
      .catch(() => []);
    const byQueue = Map.groupBy(entries, ({ queue }) => queue);
    if (this.#released.size > MAX_REMEMBERED_JOBS) this.#released.clear();
    for (const { job, tenant, own, twin, others, rule } of cases) {
      const inOwn = byQueue.get(`${own.limit}\t${own.key}`) ?? [];
      // A `limitKey` can equal a tenant by chance, and the two queues are then not twins.
      const isUnrelated = ({ limitKey }: QueuedEntry): boolean =>
        rule.keySource === 'limitKey' && limitKey !== job.limitKey;
      let fronts: readonly QueuedEntry[] = byQueue.get(`${twin.limit}\t${twin.key}`) ?? [];
      // Another tenant's failed job can block the global queue for ever. Only this tenant's earlier jobs are a reason to join it.
      if (rule.perTenant && tenant !== undefined && fronts.some(isFailedEntry))
        fronts = await frontsOfTenant(this.store, twin, tenant, this.tenantField).catch(() => fronts);
      const inTwin = fronts.filter((one) => !isUnrelated(one));
      const self = inOwn.find(({ id }) => id === job.id);
      const isEarlier = (one: QueuedEntry): boolean => !!self && byPosition(one, self) < 0;
      const behindId = inTwin.find(isEarlier)?.id;
      const { forId, ...before } = this.#released.get(job.id) ?? { count: 0 };
      const count = before.behindId === behindId ? before.count : 0;
      // A later job that is claimed usually yields to this job. If it is still there at the next check, it had started.
      const running = inTwin.find(({ id, isRunning }) => isRunning && !claimed.some((one) => one.id === id));
      const joins = behindId !== undefined || (running !== undefined && running.id === forId);
      // An earlier job may have arrived from the twin queue since this job was claimed.
      const arrived = inOwn.find((one) => one.isReleased && isEarlier(one) && one.id !== forId);
      const awaited = arrived ?? (forId === undefined ? running : undefined);
      if (count < MAX_RELEASES && (joins || awaited || !self)) {
        this.#released.set(job.id, { count: count + 1, behindId, forId: joins ? undefined : awaited?.id });
        this.detours.set(job, { turns: [joins ? twin : own, ...others], order: rule.order });
      } else this.#released.delete(job.id);
    }
  }

  #queuesOf(job: ClaimedJob) {
    const definition = this.definitions.get(job.name);
    const rule = definition && queueRuleOf(definition);
    const [own, ...others] = job.permits ?? [];
    if (!rule || own?.limit !== rule.limit || job.unreadable || lacksPermits(definition, job))
      return undefined;
    const tenant = tenantOf(job.metadata);
    if (tenant === undefined && !rule.perTenant) return undefined;
    const twinOf = (key: string) =>
      hasTenantQueues(rule, tenant) ? (shownKey(key, true).key ?? '') : tenantKey(tenant, key);
    const twin = { limit: own.limit, key: twinOf(own.key), rateKey: twinOf(own.rateKey) };
    return { job, tenant, own, twin, others, rule };
  }
}
