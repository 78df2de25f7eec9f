/** Follows the successors of a job that has called `ctx.continue`. `JobControl` and `InboxKeeper` call this file. */
import { successorIn } from '../../jobs/values/continuation.js';
import type { JobView } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';

/** Returns the job itself if it has not continued, and undefined if a job on the way has been deleted. */
export async function lastOfChain(jobs: Pick<JobRecords, 'get'>, id: string): Promise<JobView | undefined> {
  let job = await jobs.get(id);
  for (let next = successorIn(job?.result); next !== undefined; next = successorIn(job?.result))
    job = await jobs.get(next);
  return job;
}
