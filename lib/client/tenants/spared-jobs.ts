/**
 * Decides which of a tenant's jobs `TenantRemover` leaves alone, because a job has called it. The calling job and its
 * parents must be able to finish as if nothing had been removed. So they also keep the jobs that they depend on.
 */
import { batchIdOf } from '../../jobs/definition/batches.js';
import { currentJob } from '../../jobs/current-job.js';
import type { StepsAwareContext } from '../../jobs/handler-registry.js';
import type { JobView } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import { isUuid } from '../../support/input/values.js';

export interface SparedJobs {
  /** The ids of the calling job and its parents, as far as they belong to the tenant. */
  readonly callerIds: readonly string[];
  has(job: JobView): Promise<boolean>;
}

/** @param isOwn - True if a job belongs to the tenant that is being removed. */
export async function findSparedJobs(
  store: Pick<JobRecords, 'get'>,
  isOwn: (job: JobView) => boolean,
): Promise<SparedJobs> {
  const callers = (await callerAndParents(store)).filter(isOwn);
  const callerIds = callers.map(({ id }) => id);
  // A canceled job can fail its batch, which then cancels the caller or fails the caller's parent.
  const batchIds = new Set(callers.flatMap(({ id, endedAt }) => (endedAt ? [] : (batchIdOf(id) ?? []))));
  const answers = new Map<string, boolean>();
  // A replay reads the results of the job's children again, also after a redrive.
  const needsChildren = async (id: string): Promise<boolean> => {
    if (!answers.has(id)) {
      const job = await store.get(id);
      const mayRun = job && (!job.endedAt || job.status === 'failed');
      answers.set(id, mayRun === true && isOwn(job) && (await has(job)));
    }
    return answers.get(id) === true;
  };
  const has = async ({ id, parentId }: JobView): Promise<boolean> =>
    callerIds.includes(id) ||
    batchIds.has(batchIdOf(id) ?? '') ||
    (callers.length > 0 && parentId !== undefined && (await needsChildren(parentId)));
  return { callerIds, has };
}

async function callerAndParents(store: Pick<JobRecords, 'get'>): Promise<JobView[]> {
  const context = currentJob();
  // A test can make a context with any id.
  const ids = ((context as Partial<StepsAwareContext> | undefined)?.jobIds?.() ?? [context?.jobId]).filter(
    isUuid,
  );
  const found = new Map<string, JobView>();
  for (const id of ids) {
    // The job may have ended, if this handler belongs to an old claim. Its parents can still be running.
    let job = await store.get(id);
    while (job && !found.has(job.id)) {
      found.set(job.id, job);
      job = job.parentId === undefined ? undefined : await store.get(job.parentId);
    }
  }
  return [...found.values()];
}
