/**
 * Works out how a redrive or a cancel affects jobs with steps, and their child jobs, in the memory store. Job actions
 * and previews of bulk actions are the callers. The rules are in `store/rules/workflows.ts`.
 */
import { batchIdOf } from '../../../jobs/definition/batches.js';
import type { WorkflowCounts } from '../../../jobs/job-filter.js';
import type { FailedWorkflows, WorkflowAction, WorkflowPage } from '../../../store/jobs/job-control.js';
import { hasOnceWork } from '../../../store/rules/once-work.js';
import {
  batchesToSendAgain,
  failedBatchesOf,
  failedWorkflowOf,
  hasUnfinishedUndo,
  hasWorkToUndo,
  openBatchesOf,
  owesUndo,
  startsOver,
} from '../../../store/rules/workflows.js';
import type { StepRecord } from '../../../store/steps/step-store.js';
import { defined } from '../../../support/collections/defined.js';
import { ignoresReschedule } from '../../../store/rules/actions.js';
import type { MemoryJob } from '../memory-job.js';
import type { MemoryData } from '../memory-session.js';

/**
 * When a redriven job starts over, it enqueues new batches of child jobs. This function marks the old batches with
 * `isSuperseded`. The flag is stored on the batch itself, because the job's next execution deletes the step records
 * that refer to the old batches.
 */
export function markSupersededBatches({ batches }: MemoryData, job: MemoryJob): void {
  for (const batch of batchesToSendAgain(recordsOf(job)).flatMap((id) => batches.byId.get(id) ?? []))
    batch.isSuperseded = true;
}

/**
 * True if a bulk redrive must skip this failed job, because it is superseded, or because the compensations of an
 * ancestor have reversed the work that it belongs to. A job that has unfinished compensations of its own is never
 * skipped.
 */
export function isLeftOut(data: MemoryData, job: MemoryJob): boolean {
  return isSuperseded(data, job) || (!hasUnfinishedUndo(recordsOf(job)) && isBelowSuperseded(data, job.id));
}

/** True if this failed job would bring back an old payload of its `debounce` key, and has nothing to undo. */
export function isSuperseded(data: MemoryData, job: MemoryJob): boolean {
  return data.jobs.successorOf(job) !== undefined && !owesUndo(recordsOf(job));
}

export function countWorkflows(
  data: MemoryData,
  action: WorkflowAction,
  matched: readonly MemoryJob[],
  now: Date,
): WorkflowCounts {
  if (action === 'reschedule') {
    const stays = ({ state, steps }: MemoryJob): boolean =>
      ignoresReschedule(state, now, [...(steps?.waits.values() ?? [])].flat());
    return defined({ leftOut: matched.filter(stays).length || undefined });
  }
  const count = (jobs: Iterable<MemoryJob>, test: (records: StepRecord[]) => boolean): number | undefined =>
    [...jobs].map(recordsOf).filter(test).length || undefined;
  if (action === 'redrive') {
    const redriven = matched.filter((job) => !isLeftOut(data, job));
    return defined({
      leftOut: matched.length - redriven.length || undefined,
      superseded: matched.filter((job) => isSuperseded(data, job)).length || undefined,
      startOver: count(redriven, startsOver),
      toUndo: count(redriven, hasUnfinishedUndo),
    });
  }
  const canceled = new Set(matched.filter(({ state }) => state.undo === 'owed'));
  // The loop also visits the children that it adds.
  for (const job of canceled) {
    for (const id of openBatchesOf(recordsOf(job)))
      for (const child of data.batches.jobsOf(id, 'live'))
        if (child.state.undo === 'owed') canceled.add(child);
  }
  return defined({ toUndo: count(canceled, hasWorkToUndo) });
}

/** @param failed - The failed jobs that match, in the order of their ids. */
export function failedWorkflows(
  { batches }: MemoryData,
  failed: readonly MemoryJob[],
  { onlyParents, alsoOnce }: WorkflowPage,
): FailedWorkflows {
  const batchOf = (id: string) => [batches.byId.get(id)?.state, batches.progress(id)] as const;
  const isListed = (records: StepRecord[]): boolean =>
    (onlyParents ? failedBatchesOf(records) : records).length > 0 ||
    (alsoOnce === true && hasOnceWork(records));
  const workflows = failed
    .filter((job) => isListed(recordsOf(job)))
    .map((job) => failedWorkflowOf(job.job, recordsOf(job), batchOf));
  return { workflows, next: undefined };
}

export function recordsOf({ steps }: MemoryJob): StepRecord[] {
  return steps?.records ?? [];
}

function isBelowSuperseded(data: MemoryData, jobId: string): boolean {
  const batch = data.batches.byId.get(batchIdOf(jobId) ?? '');
  if (!batch?.state.parentId) return false;
  const parent = data.jobs.get(batch.state.parentId);
  if (batch.isSuperseded || (parent && batchesToSendAgain(recordsOf(parent)).includes(batch.state.id)))
    return true;
  return isBelowSuperseded(data, batch.state.parentId);
}
