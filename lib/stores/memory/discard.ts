/**
 * Deletes ended jobs from the memory store, for `MemoryJobRecords.discard`. A job's executions, steps and logs are part
 * of the `MemoryJob`, so they go with it.
 */
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import type { TerminalJobStatus } from '../../jobs/job-status.js';
import type { DiscardStep, JobQuery } from '../../store/jobs/job-control.js';
import { isStillNeeded, keptAmong, type UsedJob } from '../../store/rules/discard.js';
import { matchingJobs } from './job-queries.js';
import type { MemoryJob } from './memory-job.js';
import type { MemoryData } from './memory-session.js';

/** Deletes all matching jobs at once. The oldest job goes first, so a failed parent goes before its children. */
export function discardJobs(data: MemoryData, query: JobQuery, now: Date): DiscardStep {
  const { jobs, batches } = data;
  const matched = [...matchingJobs(jobs, query, now)].filter(({ isLive }) => !isLive).reverse();
  const failureJobsById = failureJobsOf(data);
  let limited = false;
  for (const job of matched) {
    const failureJobs = failureJobsById.get(job.id) ?? [];
    const uses = usesOf(data, job, failureJobs);
    if (!jobs.get(job.id) || isStillNeeded(uses.status, uses)) continue;
    if (job.state.status === 'failed') {
      batches.countAsCanceled(job);
      limited ||= job.state.limits !== undefined;
    }
    for (const one of [job, ...failureJobs]) {
      jobs.delete(one);
      data.discardedAt.set(one.id, now);
    }
  }
  const leftOut = matched.filter(({ id }) => jobs.get(id)).length;
  const deleted = matched.length - leftOut;
  return { matched: matched.length, deleted, leftOut, next: undefined, ...(limited && { limited }) };
}

export function keptByDiscard(data: MemoryData, ids: readonly string[]): string[] {
  const failureJobsById = failureJobsOf(data);
  const ended = ids.flatMap((id) => data.jobs.get(id) ?? []).filter(({ isLive }) => !isLive);
  return keptAmong(ended.map((job) => usesOf(data, job, failureJobsById.get(job.id) ?? [])));
}

/** Returns the jobs of failure handlers, by the id of the failed job. */
function failureJobsOf({ jobs }: MemoryData): Map<string, MemoryJob[]> {
  const found = new Map<string, MemoryJob[]>();
  for (const stored of jobs.all) {
    const { name, parent } = stored.job;
    if (parent && name.endsWith(FAILURE_SUFFIX))
      found.set(parent.id, [...(found.get(parent.id) ?? []), stored]);
  }
  return found;
}

function usesOf({ jobs, batches }: MemoryData, job: MemoryJob, failureJobs: readonly MemoryJob[]): UsedJob {
  const batchId = job.job.batch?.id ?? '';
  const parent = jobs.get(batches.byId.get(batchId)?.state.parentId ?? '');
  return {
    id: job.id,
    status: job.state.status as TerminalJobStatus,
    parentId: parent?.id,
    hasLiveFailureJob: failureJobs.some(({ isLive }) => isLive),
    isInOpenBatch: batches.openIds.has(batchId),
    batchParent: parent?.isLive ? 'live' : parent?.state.status === 'failed' ? 'failed' : undefined,
  };
}
