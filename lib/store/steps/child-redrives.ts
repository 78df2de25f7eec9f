/**
 * Finds the failed children that must be redriven before their parent, at any depth, and predicts whether that repairs
 * the parent. `JobControl` calls this file for a redrive and its preview, and `explain` calls it for its advice, so that
 * the three agree. The file only reads. The store of `forTenant` shows no other tenant's jobs, so those are never listed.
 * The store is asked about a page of jobs at a time, and never about each parent.
 */
import { batchIdOf } from '../../jobs/definition/batches.js';
import type { WorkflowCounts } from '../../jobs/job-filter.js';
import { LIVE_STATUSES } from '../../jobs/job-status.js';
import { withoutSupersededMark } from '../../jobs/rules/superseded-keys.js';
import type { FailedInBatch, FailedWorkflow, JobQuery, WorkflowPage } from '../jobs/job-control.js';
import type { JobRecords } from '../jobs/job-records.js';
import type { StepOutline } from '../rules/once-work.js';
import { planRedrive } from '../rules/redrive-plan.js';
import { batchIdIn } from '../rules/workflows.js';
import { STARTED } from './step-store.js';
import { defined } from '../../support/collections/defined.js';
import { throwIfAborted } from '../../support/input/values.js';

export type WorkflowStore = Pick<
  JobRecords,
  | 'failedWorkflows'
  | 'failedInBatches'
  | 'get'
  | 'find'
  | 'count'
  | 'countControllable'
  | 'countWorkflows'
  | 'leftOutAmong'
>;

/** The number of jobs or batches that one request names. */
const PAGE_SIZE = 500;
/** A batch with more failed jobs than this gets requests of its own. Smaller batches share their requests. */
export const MAX_LISTED_CHILDREN = 100;

/** Describes how one parent's redrive repairs the batches that made the parent fail. */
export interface Repair {
  /** The batches whose failed jobs are redriven. */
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

interface RepairedBatch extends FailedInBatch {
  readonly canceled: number;
  /** The number of generations below the batch's jobs that are redriven too. */
  readonly height: number;
}

/** Failed children that one request can redrive, because none of them waits for another. */
export interface ChildGroup {
  readonly jobs: JobQuery;
  readonly failed: number;
}

/** The expected result of redriving one failed job, with the failed batches of that job. */
interface ExaminedJob extends Pick<Repair, 'failsAgain' | 'onceAgain'> {
  readonly batches: readonly ExaminedBatch[];
}

interface ExaminedBatch {
  /** Undefined if the batch can succeed. */
  readonly obstacle: Obstacle | undefined;
  readonly height: number;
  /** Is deleted once a repair has listed the batch. Undefined if the batch has no job to redrive. */
  unlisted?: { readonly batch: RepairedBatch; readonly children: readonly ExaminedJob[] } | undefined;
}

/** Collects the expected results of a batch's failed children, while those children are read page by page. */
interface Tally {
  /** The number of children that will fail again. */
  lost: number;
  cause?: Obstacle | undefined;
  readonly children: ExaminedJob[];
}

type FailedBatch = FailedWorkflow['batches'][number];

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
  readonly #batches = new Map<string, ExaminedBatch>();
  #examinedCount = 0;
  #scope: Pick<JobQuery, 'tenant'> = {};

  /** @param options - A method throws the reason of `signal` before its next page. */
  constructor(
    private readonly store: WorkflowStore,
    private readonly options: {
      readonly maxExamined?: number;
      readonly signal?: AbortSignal | undefined;
    } = {},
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

  /**
   * Yields, page by page, the repairs of the parents that a redrive by this filter would redrive. `alsoOnce` adds the jobs
   * with `atMostOnce`.
   */
  async *repairsOf(query: JobQuery, alsoOnce = false): AsyncGenerator<readonly Repair[]> {
    this.within(query);
    const keys = new Set<string | undefined>();
    // A job without failed batches is only counted, whoever holds its key.
    const isOnlyCounted = ({ batches }: FailedWorkflow): boolean => alsoOnce && batches.length === 0;
    for await (const page of this.#pages(query, { onlyParents: true, alsoOnce })) {
      const parents = (await this.#withoutLeftOut(page)).filter(({ businessKey }) => {
        // If several failed jobs share a business key, only the first one is redriven.
        const isFirst = businessKey === undefined || !keys.has(businessKey);
        keys.add(businessKey);
        return isFirst;
      });
      const held = await this.#withHeldKeys(parents.filter((parent) => !isOnlyCounted(parent)));
      const redriven = parents.filter((parent) => !held.has(parent));
      await this.#examineBatchesOf(redriven);
      yield redriven.map((parent) => listRepair(this.#examine(parent)));
    }
  }

  /** Returns the counts for the preview of a redrive by this filter. */
  async count(query: JobQuery): Promise<Pick<WorkflowCounts, 'children' | 'failAgain' | 'atMostOnce'>> {
    let [children, failAgain] = [0, 0];
    const onceIds = new Set<string>();
    for await (const repairs of this.repairsOf(query, true)) {
      for (const { failsAgain, onceAgain } of repairs) {
        for (const { jobId } of onceAgain) onceIds.add(jobId);
        if (failsAgain) failAgain += 1;
      }
      for (const { jobs, failed } of this.childrenOf(repairs))
        children += Math.max(0, failed - (await this.countMatching(query, jobs)));
    }
    return {
      ...(children > 0 && { children }),
      ...(failAgain > 0 && { failAgain }),
      ...(onceIds.size > 0 && { atMostOnce: onceIds.size }),
    };
  }

  /** Returns the children to redrive. The jobs of a nested batch come before those of the outer batch. */
  childrenOf(repairs: readonly Repair[]): ChildGroup[] {
    const generations = Map.groupBy(
      repairs.flatMap(({ batches }) => batches),
      ({ height }) => height,
    );
    return [...generations]
      .sort(([one], [other]) => one - other)
      .flatMap(([, batches]) => this.#groupsOf(batches));
  }

  /** Counts the failed jobs of a `ChildGroup` that match the filter themselves. */
  async countMatching(query: JobQuery, { batchId, ids }: JobQuery): Promise<number> {
    throwIfAborted(this.options.signal);
    if (batchId !== undefined && (query.batchId?.toLowerCase() ?? batchId) !== batchId) return 0;
    const named = query.ids && new Set(query.ids.map((id) => id.toLowerCase()));
    const inGroup = defined({ batchId, ids: ids?.filter((id) => named?.has(id) ?? true) });
    return inGroup.ids?.length === 0
      ? 0
      : await this.store.countControllable('redrive', { ...query, ...inGroup });
  }

  /** True if a live job holds the business key, so that the redrive of the job will be refused. */
  async isKeyHeld(job: FailedWorkflow): Promise<boolean> {
    return (await this.#withHeldKeys([job])).size > 0;
  }

  async repairOf(parent: FailedWorkflow): Promise<Repair> {
    await this.#examineBatchesOf([parent]);
    return listRepair(this.#examine(parent));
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

  /** The job's batches must have been examined. */
  #examine({ id: jobId, records }: FailedWorkflow): ExaminedJob {
    const { toRepair, onceAgain } = planRedrive(records);
    const batches: ExaminedBatch[] = [];
    let failsAgain: Repair['failsAgain'];
    for (const record of toRepair) {
      const batch = this.#batches.get(batchIdIn(record) ?? '');
      if (batch) batches.push(batch);
      if (!batch || batch.obstacle) failsAgain ??= { ...batch?.obstacle, step: record.name };
    }
    const own = records.some(({ name }) => name === STARTED) ? [{ jobId }] : [];
    return { batches, failsAgain, onceAgain: [...own, ...onceAgain.map((step) => ({ jobId, step }))] };
  }

  /** Examines the batches that the redrives of these jobs repair, at any depth. */
  async #examineBatchesOf(jobs: readonly FailedWorkflow[]): Promise<void> {
    const toRepair = jobs.flatMap(({ records, batches }) => {
      const ids = new Set(planRedrive(records).toRepair.map(batchIdIn));
      return batches.filter(({ id }) => ids.has(id) && !this.#batches.has(id));
    });
    for (let start = 0; start < toRepair.length; start += PAGE_SIZE) {
      throwIfAborted(this.options.signal);
      const batches = toRepair.slice(start, start + PAGE_SIZE);
      const ids = batches.map(({ id }) => id);
      const found = await this.store.failedInBatches(ids, MAX_LISTED_CHILDREN, this.#scope.tenant);
      const failedById = new Map(found.map((failed) => [failed.batchId, failed]));
      const current = await this.#afterOtherRedrives(batches, failedById);
      const tallies = await this.#tallyChildren(found);
      // A batch that is nested in another one of these batches has been examined meanwhile.
      for (const batch of current.filter(({ id }) => !this.#batches.has(id)))
        this.#batches.set(batch.id, judgeBatch(batch, failedById.get(batch.id), tallies.get(batch.id)));
    }
  }

  /**
   * Reads the batches again that have counted more failed jobs than were found afterwards. Another redrive may have taken
   * the missing jobs in between, and those jobs are not lost.
   */
  async #afterOtherRedrives(
    batches: readonly FailedBatch[],
    failedById: ReadonlyMap<string, FailedInBatch>,
  ): Promise<readonly FailedBatch[]> {
    const isShort = ({ id, failed }: FailedBatch): boolean => failed > (failedById.get(id)?.count ?? 0);
    const ids = batches.filter(isShort).flatMap(({ parentId }) => parentId ?? []);
    if (ids.length === 0) return batches;
    const freshById = new Map<string, FailedBatch>();
    for await (const parents of this.#pages({ ids }, { onlyParents: true }))
      for (const batch of parents.flatMap((parent) => parent.batches)) freshById.set(batch.id, batch);
    // If the parent is not found, the other redrive has reached that parent too.
    return batches.map((batch) =>
      isShort(batch) ? (freshById.get(batch.id) ?? { ...batch, status: 'running', failed: 0 }) : batch,
    );
  }

  /** Examines the failed jobs with steps in these batches, and returns the results by batch id. */
  async #tallyChildren(batches: readonly FailedInBatch[]): Promise<Map<string | undefined, Tally>> {
    const { maxExamined = Infinity } = this.options;
    const tallies = new Map<string | undefined, Tally>();
    for (const { jobs } of this.#groupsOf(batches)) {
      for await (const page of this.isCut ? [] : this.#pages(jobs, { onlyParents: false })) {
        const children = page.slice(0, maxExamined - this.#examinedCount);
        this.#examinedCount += children.length;
        this.isCut ||= children.length < page.length;
        await this.#examineBatchesOf(children);
        for (const child of children) {
          const tally = tallies.getOrInsert(batchIdOf(child.id), { lost: 0, children: [] });
          const examined = planRedrive(child.records).continuesUndo ? undefined : this.#examine(child);
          const obstacle = examined ? examined.failsAgain : { undoingId: child.id };
          if (obstacle) tally.lost += 1;
          tally.cause ??= obstacle;
          if (examined && examined.batches.length + examined.onceAgain.length > 0)
            tally.children.push(examined);
        }
        if (this.isCut) break;
      }
    }
    return tallies;
  }

  #groupsOf(batches: readonly FailedInBatch[]): ChildGroup[] {
    const groups: ChildGroup[] = batches.flatMap(({ batchId, count, ids }) =>
      ids ? [] : { jobs: { ...this.#scope, batchId }, failed: count },
    );
    const listed = batches.flatMap(({ ids = [] }) => ids).sort();
    for (let start = 0; start < listed.length; start += PAGE_SIZE) {
      const ids = listed.slice(start, start + PAGE_SIZE);
      groups.push({ jobs: { ...this.#scope, ids }, failed: ids.length });
    }
    return groups;
  }

  /** Returns the jobs whose business keys are held by live jobs. */
  async #withHeldKeys(jobs: readonly FailedWorkflow[]): Promise<Set<FailedWorkflow>> {
    const held = await heldAmong(
      this.store,
      jobs.flatMap(({ businessKey }) => businessKey ?? []),
    );
    return new Set(jobs.filter(({ businessKey = '' }) => held.has(businessKey)));
  }

  async #withoutLeftOut(jobs: readonly FailedWorkflow[]): Promise<readonly FailedWorkflow[]> {
    throwIfAborted(this.options.signal);
    const leftOut = new Set(
      await this.store.leftOutAmong(
        'redrive',
        jobs.map(({ id }) => id),
      ),
    );
    return jobs.filter(({ id }) => !leftOut.has(id));
  }

  #pages(query: JobQuery, which: WorkflowPage): AsyncGenerator<readonly FailedWorkflow[]> {
    return failedWorkflowPages(this.store, query, which, this.options.signal);
  }
}

/** Returns those of the stored business keys that live jobs hold. */
export async function heldAmong(
  store: Pick<JobRecords, 'count' | 'find'>,
  businessKeys: readonly string[],
): Promise<Set<string>> {
  const query = { businessKeys, statuses: LIVE_STATUSES };
  const held = new Set<string>();
  // Usually no key is held, and a count loads no payloads.
  if (businessKeys.length === 0 || (await store.count(query)) === 0) return held;
  let before: string | undefined;
  do {
    const { jobs: holders, more } = await store.find(query, defined({ limit: PAGE_SIZE, before }));
    for (const { businessKey } of holders) if (businessKey) held.add(withoutSupersededMark(businessKey));
    before = more ? holders.at(-1)?.id : undefined;
  } while (before !== undefined);
  return held;
}

/** Yields the pages of `JobRecords.failedWorkflows` that are not empty. */
export async function* failedWorkflowPages(
  store: Pick<JobRecords, 'failedWorkflows'>,
  query: JobQuery,
  which: WorkflowPage = {},
  signal?: AbortSignal,
): AsyncGenerator<readonly FailedWorkflow[]> {
  let after: string | undefined;
  do {
    throwIfAborted(signal);
    const page = await store.failedWorkflows(query, { ...which, after });
    if (page.workflows.length > 0) yield page.workflows;
    after = page.next;
  } while (after !== undefined);
}

/** Counts the jobs of a batch that no redrive reaches, because they were canceled or discarded, or belong to another tenant. */
export function lostJobsOf({ failed, canceled }: FailedBatch, found: FailedInBatch | undefined): number {
  return canceled + Math.max(0, failed - (found?.count ?? 0));
}

/** Predicts whether a batch succeeds after the redrive of its failed jobs. */
function judgeBatch(
  batch: FailedBatch,
  redriven: FailedInBatch | undefined,
  { lost: lostChildren, cause, children }: Tally = { lost: 0, children: [] },
): ExaminedBatch {
  const { status, canceled, maxFailures = Infinity } = batch;
  // A child also stays failed if it only continues its undo, or has a batch that fails again.
  const lost = lostJobsOf(batch, redriven) + lostChildren;
  // Only the redrive of a child reopens a batch that has ended.
  const willFail = lost > maxFailures || (status === 'failed' && !redriven);
  const height = children
    .flatMap(({ batches }) => batches)
    .reduce((max, nested) => Math.max(max, nested.height + 1), 0);
  return {
    obstacle: willFail ? (canceled > maxFailures || !cause ? { canceled } : cause) : undefined,
    height,
    unlisted: redriven && { batch: { ...redriven, canceled, height }, children },
  };
}

/** Collects the batches and the work with `atMostOnce` of a parent and its descendants, except what an earlier repair has. */
function listRepair(parent: ExaminedJob): Repair {
  const batches: RepairedBatch[] = [];
  const onceAgain: OnceWork[] = [];
  const visit = (job: ExaminedJob): void => {
    onceAgain.push(...job.onceAgain);
    for (const examined of job.batches) {
      const { unlisted } = examined;
      delete examined.unlisted;
      unlisted?.children.forEach(visit);
      if (unlisted) batches.push(unlisted.batch);
    }
  };
  visit(parent);
  return { batches, onceAgain, failsAgain: parent.failsAgain };
}
