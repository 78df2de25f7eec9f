/**
 * Finds the failed children that must be redriven before their parent, at any depth, and predicts whether that repairs
 * the parent. `JobControl` calls this file for a redrive and its preview, and `explain` calls it for its advice, so that
 * the three agree. The file only reads. The store of `forTenant` shows no other tenant's jobs, so those are never listed.
 */
import { batchIdOf } from '../../jobs/definition/batches.js';
import type { WorkflowCounts } from '../../jobs/job-filter.js';
import { LIVE_STATUSES } from '../../jobs/job-status.js';
import type { FailedWorkflow, JobQuery, WorkflowPage } from '../jobs/job-control.js';
import type { JobRecords } from '../jobs/job-records.js';
import type { StepOutline } from '../rules/once-work.js';
import { planRedrive, type RedrivePlan } from '../rules/redrive-plan.js';
import { batchIdIn } from '../rules/workflows.js';
import { STARTED } from './step-store.js';
import { defined } from '../../support/collections/defined.js';

export type WorkflowStore = Pick<
  JobRecords,
  'failedWorkflows' | 'get' | 'count' | 'countControllable' | 'countWorkflows'
>;

type BatchQuery = JobQuery & { readonly batchId: string };

/** Describes how one parent's redrive repairs the batches that made the parent fail. */
export interface Repair {
  /** The batches whose failed jobs are redriven. A nested batch comes before the outer one. */
  readonly batches: readonly RepairedBatch[];
  /** Set if the parent will fail again. `step` is the parent's own batch, and the cause may lie in a nested batch. */
  readonly failsAgain?: ({ readonly step: string } & Obstacle) | undefined;
  /** The work with `atMostOnce` that starts again, in the parent itself and in its redriven children. */
  readonly onceAgain: readonly OnceWork[];
}

export interface OnceWork {
  readonly jobId: string;
  /** Undefined if the job itself has `atMostOnce`. */
  readonly step?: StepOutline;
}

/** The batches that a parent's redrive repairs, and the `atMostOnce` work that it runs again. */
interface Found {
  readonly batches: RepairedBatch[];
  readonly onceAgain: OnceWork[];
}

interface RepairedBatch {
  readonly jobs: BatchQuery;
  readonly failed: number;
  readonly canceled: number;
}

/** Why a batch will fail again. The cause may be neither of these, for example if the jobs belong to another tenant. */
interface Obstacle {
  readonly canceled?: number;
  /** A child whose undo has failed. Its redrive only finishes that undo. */
  readonly undoingId?: string;
}

/** One instance serves one call, and lists each batch only once. */
export class ChildRedrives {
  /** True if `maxExamined` has ended the search, so that a repair may have more batches than it lists. */
  isCut = false;
  /** Has an entry for each examined batch. The value is undefined if the batch can succeed. */
  readonly #obstacles = new Map<string, Obstacle | undefined>();
  #examinedCount = 0;
  #scope: Pick<JobQuery, 'tenant'> = {};

  constructor(
    private readonly store: WorkflowStore,
    private readonly maxExamined = Infinity,
  ) {}

  /** Keeps the later calls from reaching the children of other tenants, if the query names a tenant. */
  within({ tenant }: JobQuery): this {
    this.#scope = defined({ tenant });
    return this;
  }

  /** Returns undefined unless the job has failed and has steps. */
  async workflow(id: string): Promise<FailedWorkflow | undefined> {
    return (await this.store.failedWorkflows({ ids: [id] }, {})).workflows[0];
  }

  /** Yields the repair of each parent that a redrive by this filter would redrive. `alsoOnce` adds the jobs with `atMostOnce`. */
  async *repairsOf(query: JobQuery, alsoOnce = false): AsyncGenerator<Repair> {
    this.within(query);
    const keys = new Set<string | undefined>();
    for await (const page of this.#pages(query, { onlyParents: true, alsoOnce })) {
      const hasLeftOut = await this.#leavesOut(page);
      for (const parent of page) {
        const { businessKey } = parent;
        if (hasLeftOut && (await this.#leavesOut([parent]))) continue;
        // If several failed jobs share a business key, only the first one is redriven.
        if (businessKey !== undefined && keys.has(businessKey)) continue;
        keys.add(businessKey);
        // A job without failed batches is only counted, which is not worth a query for each job.
        const isOnlyCounted = alsoOnce && parent.batches.length === 0;
        if (isOnlyCounted || !(await this.isKeyHeld(parent))) yield await this.repairOf(parent);
      }
    }
  }

  /** Returns the counts for the preview of a redrive by this filter. */
  async count(query: JobQuery): Promise<Pick<WorkflowCounts, 'children' | 'failAgain' | 'atMostOnce'>> {
    let [children, failAgain] = [0, 0];
    const onceIds = new Set<string>();
    for await (const { batches, failsAgain, onceAgain } of this.repairsOf(query, true)) {
      for (const { jobId } of onceAgain) onceIds.add(jobId);
      for (const { jobs, failed } of batches)
        children += Math.max(0, failed - (await this.countMatching(query, jobs)));
      if (failsAgain) failAgain += 1;
    }
    return {
      ...(children > 0 && { children }),
      ...(failAgain > 0 && { failAgain }),
      ...(onceIds.size > 0 && { atMostOnce: onceIds.size }),
    };
  }

  /** Counts the failed jobs of the batch that match the filter themselves. */
  async countMatching(query: JobQuery, { batchId }: BatchQuery): Promise<number> {
    if ((query.batchId?.toLowerCase() ?? batchId) !== batchId) return 0;
    return await this.store.countControllable('redrive', { ...query, batchId });
  }

  /** True if a live job holds the business key, so that the redrive of the job will be refused. */
  async isKeyHeld({ businessKey }: FailedWorkflow): Promise<boolean> {
    if (businessKey === undefined) return false;
    return (await this.store.count({ businessKeys: [businessKey], statuses: LIVE_STATUSES })) > 0;
  }

  async repairOf(parent: FailedWorkflow): Promise<Repair> {
    const found: Found = { batches: [], onceAgain: [] };
    return { ...found, failsAgain: await this.#examine(parent, planRedrive(parent.records), found) };
  }

  /**
   * Returns the highest failed ancestor whose redrive covers this failed job. That ancestor either redrives the job, or
   * replaces the job's batch.
   */
  async ancestorOf(id: string): Promise<{ readonly id: string; readonly replaces: boolean } | undefined> {
    const batchId = batchIdOf(id);
    const parentId = batchId && (await this.store.get(id))?.parentId;
    const parent = parentId && (await this.workflow(parentId));
    if (!parent) return undefined;
    const { toRepair, toRunAgain } = planRedrive(parent.records);
    const isOwnBatch = (record: StepOutline): boolean => batchIdIn(record) === batchId;
    const replaces = toRunAgain.some(isOwnBatch);
    if (!replaces && !toRepair.some(isOwnBatch)) return undefined;
    const higher = await this.ancestorOf(parent.id);
    return { id: higher?.id ?? parent.id, replaces: replaces || higher?.replaces === true };
  }

  /** Adds the parent's batches and its work with `atMostOnce` to `found`, and returns the first batch that will fail again. */
  async #examine(
    parent: FailedWorkflow,
    { toRepair, onceAgain }: RedrivePlan<StepOutline>,
    found: Found,
  ): Promise<Repair['failsAgain']> {
    if (parent.records.some(({ name }) => name === STARTED)) found.onceAgain.push({ jobId: parent.id });
    for (const step of onceAgain) found.onceAgain.push({ jobId: parent.id, step });
    let failsAgain: Repair['failsAgain'];
    for (const record of toRepair) {
      const batch = parent.batches.find(({ id }) => id === batchIdIn(record));
      const obstacle = batch ? await this.#obstacleOf(batch, found) : {};
      if (obstacle) failsAgain ??= { ...obstacle, step: record.name };
    }
    return failsAgain;
  }

  async #obstacleOf(
    { id: batchId, status, failed, canceled, maxFailures = Infinity }: FailedWorkflow['batches'][number],
    found: Found,
  ): Promise<Obstacle | undefined> {
    if (this.#obstacles.has(batchId)) return this.#obstacles.get(batchId);
    const jobs = { ...this.#scope, batchId };
    const redriven = await this.store.count({ ...jobs, statuses: ['failed'] });
    // A child stays failed if it belongs to another tenant, only continues its undo, or has a batch that fails again.
    let lost = canceled + Math.max(0, failed - redriven);
    let cause: Obstacle | undefined = canceled > maxFailures ? { canceled } : undefined;
    for await (const page of redriven > 0 ? this.#pages(jobs, { onlyParents: false }) : []) {
      for (const child of page) {
        this.isCut ||= (this.#examinedCount += 1) > this.maxExamined;
        if (this.isCut) break;
        const plan = planRedrive(child.records);
        const nested = plan.continuesUndo ? { undoingId: child.id } : await this.#examine(child, plan, found);
        if (nested) lost += 1;
        cause ??= nested;
      }
      if (this.isCut) break;
    }
    if (redriven > 0) found.batches.push({ jobs, failed: redriven, canceled });
    // Only the redrive of a child reopens a batch that has ended.
    const willFail = lost > maxFailures || (status === 'failed' && redriven === 0);
    const obstacle = willFail ? (cause ?? { canceled }) : undefined;
    this.#obstacles.set(batchId, obstacle);
    return obstacle;
  }

  async #leavesOut(parents: readonly FailedWorkflow[]): Promise<boolean> {
    const counts = await this.store.countWorkflows('redrive', { ids: parents.map(({ id }) => id) });
    return counts.leftOut !== undefined;
  }

  async *#pages(query: JobQuery, which: WorkflowPage): AsyncGenerator<readonly FailedWorkflow[]> {
    let after: string | undefined;
    do {
      const page = await this.store.failedWorkflows(query, { ...which, after });
      if (page.workflows.length > 0) yield page.workflows;
      after = page.next;
    } while (after !== undefined);
  }
}
