/** Rejects the jobs whose key was taken under another job name or by a tenant. The intakes and `Restorer` call this file. */
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import { keyErrorOf } from '../../../store/rules/keys.js';

export function refuseKeyConflicts(jobs: readonly NewJob[], inserted: readonly Inserted[]): void {
  for (const [index, job] of jobs.entries()) {
    const error = keyErrorOf(job, inserted[index]);
    if (error) throw error;
  }
}
