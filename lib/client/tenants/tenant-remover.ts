/**
 * Removes a tenant, for `JobScheduler.removeTenant` and the command line. The removal keeps no state, so it can be
 * repeated after any error. Signals, keys and limits are deleted only when no job is left, because an undo may need them.
 * A job that asks for the removal must be able to finish, so `spared-jobs.ts` hides some jobs from the removal.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { batchIdOf } from '../../jobs/definition/batches.js';
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import { describeInstance } from '../../jobs/rules/instance-route.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import { LIVE_STATUSES, TERMINAL_STATUSES } from '../../jobs/job-status.js';
import { ownerOf, requireTenant } from '../../jobs/rules/tenants.js';
import type { JobQuery, JobView } from '../../store/jobs/job-control.js';
import { owesUndo } from '../../store/rules/workflows.js';
import type { ScheduleStore } from '../../store/schedules/schedule-store.js';
import { failedWorkflowPages } from '../../store/steps/child-redrives.js';
import type { StoreConnection } from '../../store/store.js';
import { accept, readInput } from '../../support/input/reader.js';
import { newId } from '../../support/randomness.js';
import { filterRefusal } from '../job-arguments.js';
import { JobControl } from '../control/job-control.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { iteratePages } from '../job-reading.js';
import type { Results } from '../results/result-waiter.js';
import { removeTenantSchedules } from '../schedules/tenant-schedules.js';
import { findSparedJobs } from './spared-jobs.js';
import type { StepParts } from '../workflows/step-parts.js';

/** The options of `JobScheduler.removeTenant`. */
export interface RemoveTenantOptions {
  /**
   * Also removes the jobs that were stored before `context.tenant` was turned on, and whose saved context names the
   * tenant. This reads every job in the database. The default is false.
   *
   * The idempotency keys of those jobs stay until they expire.
   */
  readonly scanContexts?: boolean | undefined;
}

/**
 * The result of `JobScheduler.removeTenant`, which counts the deleted data and the remaining jobs.
 *
 * The call in which `left` reaches 0 scans all executions, steps and logs, so it can be slow. The removal never joins a
 * transaction, so a rollback does not undo it. In a transactional handler or step, Ratchet logs `COMMITS_SEPARATELY`.
 */
export interface TenantRemoval {
  readonly schedules: number;
  readonly jobs: number;
  /** The number of deleted keys, signals, batches, values of limits and logged actions. They go when `left` is 0. */
  readonly records: number;
  /**
   * The number of the tenant's jobs that still exist, except those in `spared`. Repeat the call later, until this is 0.
   *
   * - Undos, failure handlers and the jobs that they enqueue run to their end, up to three generations.
   * - A canceled job stays until its handler has ended, for at most 10 minutes.
   * - The call does not wait for a handler that has timed out, or whose job was claimed ahead. If such a handler ignores
   *   `ctx.signal`, it can still enqueue jobs, so repeat the call later.
   */
  readonly left: number;
  /** The ids of up to 10 of the jobs in `left`, for `explain`. */
  readonly leftIds: readonly string[];
  /** The ids of the jobs in `left` whose undo or failure handler has failed. Redrive or discard each of them. */
  readonly failedUndos: readonly string[];
  /**
   * The number of the tenant's jobs that were left alone, because the call came from a job. These are that job, its
   * parents, their children and the other jobs of their batches. The tenant's signals and batches then stay too, until
   * retention or a call from outside deletes them. The field is absent if no job was spared.
   *
   * All jobs of the caller's chunk are spared. Children come from `ctx.enqueue`, `ctx.call` or `ctx.all`, and are spared while
   * their parent is unfinished or has failed. A job from `scheduler.enqueue` is not a child, and is removed.
   */
  readonly spared?: number;
  /**
   * The limits without `perTenant` in which a key that equals the tenant's id has its own numbers, a hold or an open
   * breaker. These stay, because the key may mean something else. The list is empty until `left` is 0.
   *
   * To remove such numbers, call `limits.clear(name, { key })`. Holds, rate starts and breaker records are deleted some time
   * after they expire.
   */
  readonly globalLimits: readonly string[];
  /**
   * The limits without `perTenant` that can have keys. Ratchet cannot tell whose keys they are, so a key such as one of
   * the tenant's e-mail addresses can remain in them, even if `left` is 0. The field is absent if there is no such limit.
   */
  readonly uncheckedLimits?: readonly string[];
}

export interface TenantRemoverParts {
  readonly store: Pick<StoreConnection, 'jobs' | 'limits' | 'actions' | 'nodes'>;
  readonly schedules: ScheduleStore;
  readonly steps: StepParts;
  readonly results: Results;
  readonly maker: Pick<JobMaker, 'context' | 'route'>;
  readonly messages: ClusterMessages;
  readonly events: EngineEvents;
}

/** Deleting a parent frees its children for the next pass. The limit ends a call while the app keeps enqueueing. */
const MAX_PASSES = 3;
/** A failure handler may restart a job that enqueues itself for ever, so only the first jobs of a chain count as cleanup. */
const MAX_CLEANUP_DEPTH = 3;
const MAX_LEFT_IDS = 10;
/** A page has as many jobs as a store cancels or discards in one request. */
const PAGE_SIZE = 500;
/** A node tries only once to record that a canceled handler has ended, so the wait for that record needs a limit. */
const HANDLER_WAIT_MS = 600_000;

export class TenantRemover {
  readonly #control: JobControl;

  constructor(private readonly parts: TenantRemoverParts) {
    const { store, messages, events, steps } = parts;
    this.#control = new JobControl(store.jobs, messages, events, (id) => steps.waker.childEnded(id));
  }

  /** @param field - Replaces the module option `context.tenant`, which the command line does not have. */
  async remove(
    given: unknown,
    options?: unknown,
    field = this.parts.maker.context?.tenant,
  ): Promise<TenantRemoval> {
    const { store, results } = this.parts;
    const tenant = requireTenant('The id for removeTenant()', given);
    const { scanContexts } = readInput(options, 'options', filterRefusal('removeTenant'), (input) =>
      input.orEmpty().fields({ scanContexts: accept.flag }),
    );
    this.#warnOfOtherInstances();
    const sparedJobs = await findSparedJobs(store.jobs, (job) => ownerOf(job.metadata, field) === tenant);
    const sparedIds = new Set<string>();
    const isTarget = async (job: JobView): Promise<boolean> => {
      if (ownerOf(job.metadata, field) !== tenant) return false;
      if (await sparedJobs.has(job)) sparedIds.add(job.id);
      return !sparedIds.has(job.id);
    };
    const pages = (query: JobQuery) => this.#pages(scanContexts ? query : { ...query, tenant }, isTarget);
    const schedules = await removeTenantSchedules(this.parts.schedules, tenant, field, sparedJobs.callerIds);
    const failedUndos = new Set<string>();
    let jobs = 0;
    let left = Infinity;
    let leftIds: string[] = [];
    for (let pass = 0; pass < MAX_PASSES && left > failedUndos.size; pass += 1) {
      for await (const page of pages({ statuses: LIVE_STATUSES })) {
        const id = idsOf(page.filter((job) => !isCleanup(job)));
        if (id.length > 0) await this.#control.bulk('removeTenant', { kind: 'cancel' }, { id }, undefined);
      }
      let isBusy = false;
      // A discard of a failed job would also delete the failed job of its failure handler.
      const kept = new Set<string | undefined>();
      for await (const page of pages({ statuses: [...LIVE_STATUSES, 'failed'] })) {
        isBusy ||= page.some(({ status }) => status !== 'failed');
        for (const job of page.filter(isFailureJob)) kept.add(job.parentId);
      }
      const stoppedBatchIds = new Set<string>();
      for await (const page of pages({ statuses: TERMINAL_STATUSES })) {
        for (const { id } of await this.#withFailedUndo(page)) failedUndos.add(id);
        for await (const id of this.#stillRunning(page)) kept.add(id);
        await this.#endBatches(
          page.filter((job) => !isFromUndo(job)),
          stoppedBatchIds,
        );
        // A compensation may still wait for the result of a job that it has enqueued.
        if (isBusy) for (const job of page.filter(isFromUndo)) kept.add(job.id);
        const id = idsOf(page).filter((one) => !failedUndos.has(one) && !kept.has(one));
        const outcome =
          id.length > 0 ? await this.#control.discardAll({ id }, undefined, results) : undefined;
        if (outcome && 'changed' in outcome) jobs += outcome.changed;
      }
      [left, leftIds] = [0, []];
      for await (const page of pages({})) {
        left += page.length;
        leftIds = [...leftIds, ...idsOf(page)].slice(0, MAX_LEFT_IDS);
      }
    }
    const spared = sparedIds.size;
    const records = left === 0 ? await this.#removeRecords(tenant, spared > 0) : 0;
    const uncheckedLimits = await this.#globalLimitsWithKeys();
    const globalLimits = left === 0 ? await this.#limitsWithKey(uncheckedLimits, tenant) : [];
    return {
      schedules,
      jobs,
      records,
      left,
      leftIds,
      failedUndos: [...failedUndos],
      ...(spared > 0 && { spared }),
      globalLimits,
      ...(uncheckedLimits.length > 0 && { uncheckedLimits }),
    };
  }

  #warnOfOtherInstances(): void {
    const { route } = this.parts.maker;
    if (!route || route.all.length < 2) return;
    const others = route.all.flatMap(({ name }) => (name === route.name ? [] : describeInstance(name)));
    const logger = this.parts.events.logger.named('RatchetTenants');
    logger.warn('TENANT_IN_OTHER_INSTANCES', {
      instance: describeInstance(route.name),
      others: others.join(' or '),
    });
  }

  /** Yields the ids of the canceled jobs whose handlers have not ended, and so could still enqueue jobs. */
  async *#stillRunning(page: readonly JobView[]): AsyncGenerator<string> {
    const { store } = this.parts;
    const [nodes, now] = await Promise.all([store.nodes.nodes(), store.jobs.now()]);
    const isRecent = (at?: Date): at is Date => Number(now) - Number(at) < HANDLER_WAIT_MS;
    for (const job of page) {
      if (job.status !== 'canceled' || job.claimSeq === '0' || !isRecent(job.endedAt)) continue;
      for (const { outcome, error, lateAt, endedAt, node: nodeId } of await store.jobs.executions(job.id)) {
        // A canceled execution has an error only if its handler has ended with `ctx.cancel`.
        if (outcome !== 'canceled' || error !== undefined || lateAt || !isRecent(endedAt)) continue;
        const node = nodes.find(({ id, startedAt }) => id === nodeId && startedAt <= endedAt);
        if (node && (node.running > 0 || node.heartbeatAt <= endedAt)) yield job.id;
      }
    }
  }

  /** A job's own limit needs no key function, because an enqueue can give it a key with `limitKey`. */
  async #globalLimitsWithKeys(): Promise<string[]> {
    return (await this.parts.store.limits.list()).flatMap(({ name, keyed, perTenant, jobs }) =>
      !perTenant && (keyed.concurrency || keyed.rateLimit || jobs.includes(name)) ? name : [],
    );
  }

  async #limitsWithKey(candidates: readonly string[], key: string): Promise<string[]> {
    const names: string[] = [];
    for (const name of candidates) {
      const [state] = await this.parts.store.limits.keys(name, { maxKeys: 1, key });
      if (state?.changed ?? state?.heldUntil ?? state?.breaker) names.push(name);
    }
    return names;
  }

  async *#pages(query: JobQuery, isTarget: (job: JobView) => Promise<boolean>): AsyncGenerator<JobView[]> {
    for await (const page of iteratePages(this.parts.store.jobs, query, PAGE_SIZE)) {
      const targets: JobView[] = [];
      for (const job of page) {
        const { tenant, context } = extrasOf(job.metadata) ?? {};
        // A job whose context cannot be decrypted might be the tenant's, so the removal must not report success.
        if (job.unreadable && (tenant ?? context) === undefined) throw job.unreadable;
        if (await isTarget(job)) targets.push(job);
      }
      yield targets;
    }
  }

  async #withFailedUndo(page: readonly JobView[]): Promise<JobView[]> {
    const failed = page.filter(({ status }) => status === 'failed');
    if (failed.length === 0) return [];
    const owingIds = new Set<string>();
    for await (const workflows of failedWorkflowPages(this.parts.store.jobs, { ids: idsOf(failed) }))
      for (const { id, records } of workflows) if (owesUndo(records)) owingIds.add(id);
    return failed.filter((job) => isFromUndo(job) || isFailureJob(job) || owingIds.has(job.id));
  }

  /** An open batch keeps its jobs from being discarded, and a half-sent batch would stay open for an hour. */
  async #endBatches(jobs: readonly JobView[], stoppedIds: Set<string>): Promise<void> {
    const { store, steps } = this.parts;
    const ids = [...new Set(jobs.flatMap(({ id }) => batchIdOf(id) ?? []))];
    if (ids.length === 0) return;
    // The progress of an open batch counts its jobs, so a batch that fills many pages is read only once.
    const newIds = ids.filter((id) => !stoppedIds.has(id));
    for (const id of newIds) stoppedIds.add(id);
    for (const { id, status } of newIds.length > 0 ? await store.jobs.progressOfBatches(newIds) : [])
      if (status === 'sending' || status === 'running') await steps.store.closeBatch(id, 'stopped');
    if ((await steps.store.checkBatches({ ids })).ended.length > 0) steps.waker.signaled();
  }

  async #removeRecords(tenant: string, hasSparedJobs: boolean): Promise<number> {
    const { store, steps, results } = this.parts;
    // This filter matches no job. But a discard by tag erases the errors, logs and steps of dropped and expired jobs.
    await this.#control.discardAll({ id: newId(), tag: 'none' }, undefined, results);
    let records = 0;
    // A spared workflow reads its batches and the payloads of its signals again in every replay.
    if (!hasSparedJobs) {
      records += await steps.store.removeBatches(tenant);
      records += await steps.store.removeTenant(tenant);
    }
    for (const part of [store.jobs, store.limits, store.actions]) records += await part.removeTenant(tenant);
    return records;
  }
}

const idsOf = (jobs: readonly JobView[]): string[] => jobs.map(({ id }) => id);
const isFailureJob = (job: JobView): boolean => job.name.endsWith(FAILURE_SUFFIX);
const isFromUndo = (job: JobView): boolean =>
  (extrasOf(job.metadata)?.cleanupDepth ?? Infinity) <= MAX_CLEANUP_DEPTH;

/** True if the job cleans up after other work, so that a cancel could leave a charge without its refund. */
function isCleanup(job: JobView): boolean {
  return job.undoing === true || isFromUndo(job) || isFailureJob(job);
}
