/**
 * Finds the failed parents that a discard of their failed children makes unrepairable. A discarded child counts as
 * canceled, so its batch fails again if that is more than the batch allows. The file only reads.
 */
import { counted } from '../../errors/wording.js';
import { batchIdOf } from '../../jobs/definition/batches.js';
import type { JobFilter } from '../../jobs/job-filter.js';
import type { JobInfo } from '../../client/job-info.js';
import type { FailedWorkflow } from '../../store/jobs/job-control.js';
import { planRedrive } from '../../store/rules/redrive-plan.js';
import { batchIdIn } from '../../store/rules/workflows.js';
import { failedWorkflowPages, lostJobsOf, MAX_LISTED_CHILDREN } from '../../store/steps/child-redrives.js';
import { findAmong } from './seen-jobs.js';
import type { Services } from './services.js';

/** @param jobs - All jobs that match the filter, if those are known. Otherwise every failed parent is examined. */
export async function lostRepairsNote(
  services: Services,
  filter: JobFilter,
  jobs: readonly Pick<JobInfo, 'id' | 'status' | 'parentId'>[] | undefined,
): Promise<string> {
  const ids = jobs?.flatMap(
    ({ id, status, parentId }) => (status === 'failed' && batchIdOf(id) && parentId) || [],
  );
  if (ids?.length === 0 || ![filter.status ?? 'failed'].flat().includes('failed')) return '';
  const lost: string[] = [];
  for await (const page of failedWorkflowPages(services.store, ids ? { ids } : {}, { onlyParents: true }))
    lost.push(...(await lostAmong(services, { ...filter, status: 'failed' }, page)));
  const [first] = lost;
  if (first === undefined) return '';
  const which =
    lost.length === 1
      ? `the failed parent job ${first}`
      : `${counted(lost.length, 'failed parent job')}, such as ${first}`;
  return ` After that, no redrive can repair ${which}, because a discarded child job counts as canceled. To repair a parent, redrive it instead.`;
}

async function lostAmong(
  services: Services,
  filter: JobFilter,
  parents: readonly FailedWorkflow[],
): Promise<Set<string>> {
  const discarded = new Set(
    (
      await findAmong(
        services,
        filter,
        parents.map(({ id }) => id),
      )
    ).map(({ id }) => id),
  );
  const batches = parents.flatMap(({ id, records, batches: all }) => {
    const toRepair = new Set(planRedrive(records).toRepair.map(batchIdIn));
    return discarded.has(id) ? [] : all.filter((batch) => toRepair.has(batch.id));
  });
  const found = await services.store.failedInBatches(
    batches.map(({ id }) => id),
    MAX_LISTED_CHILDREN,
  );
  const failedById = new Map(found.map((failed) => [failed.batchId, failed]));
  const children = await findAmong(
    services,
    filter,
    found.flatMap(({ ids = [] }) => ids),
  );
  const childrenByBatch = Map.groupBy(children, ({ id }) => batchIdOf(id));
  const lost = new Set<string>();
  for (const batch of batches) {
    const { id: batchId, parentId = '', maxFailures = Infinity } = batch;
    const failed = failedById.get(batchId);
    const spare = maxFailures - lostJobsOf(batch, failed);
    if (!failed || spare < 0 || (filter.batchId?.toLowerCase() ?? batchId) !== batchId) continue;
    const count = failed.ids
      ? (childrenByBatch.get(batchId)?.length ?? 0)
      : await services.scheduler.count({ ...filter, batchId });
    if (count > spare) lost.add(parentId);
  }
  return lost;
}
