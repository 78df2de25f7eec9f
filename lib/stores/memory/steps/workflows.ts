/**
 * Works out how a redrive or a cancel affects jobs with steps, and their child jobs, in the memory store. Job actions
 * and previews of bulk actions are the callers. The rules must match `stores/postgres/control/workflows.ts`.
 */
import { batchIdOf } from '../../../jobs/batches.js';
import type { WorkflowCounts } from '../../../jobs/job-filter.js';
import { NOTES, type StepRecord } from '../../../store/step-store.js';
import { defined } from '../../../support/collections/defined.js';
import type { MemoryJob } from '../memory-job.js';
import type { MemoryData } from '../memory-session.js';

/**
 * When a redriven job starts over, it enqueues new batches of child jobs. This function marks the old batches with
 * `isSuperseded`. The flag is stored on the batch itself, because the job's next execution deletes the step records
 * that refer to the old batches.
 */
export function markSupersededBatches({ batches }: MemoryData, job: MemoryJob): void {
  for (const batch of batchesToSendAgain(job).flatMap((id) => batches.byId.get(id) ?? []))
    batch.isSuperseded = true;
}

/**
 * True if a bulk redrive must skip this failed child job, because the compensations of its parent (or of another
 * ancestor) have reversed the work that it belongs to. A job that has unfinished compensations of its own is never
 * skipped.
 */
export function isLeftOut(data: MemoryData, job: MemoryJob): boolean {
  return !hasUnfinishedUndo(job) && isBelowSuperseded(data, job.id);
}

export function countWorkflows(
  data: MemoryData,
  action: 'cancel' | 'redrive',
  matched: readonly MemoryJob[],
): WorkflowCounts {
  const count = (jobs: Iterable<MemoryJob>, test: (job: MemoryJob) => boolean): number | undefined =>
    [...jobs].filter(test).length || undefined;
  if (action === 'redrive') {
    const redriven = matched.filter((job) => !isLeftOut(data, job));
    return defined({
      leftOut: matched.length - redriven.length || undefined,
      startOver: count(redriven, (job) => hasNote(job, NOTES.undone) && hasWorkToUndo(job)),
      toUndo: count(redriven, hasUnfinishedUndo),
    });
  }
  const canceled = new Set(matched.filter(({ state }) => state.undo === 'owed'));
  // The loop also visits the children that it adds.
  for (const job of canceled) {
    for (const id of openBatchesOf(job))
      for (const child of data.batches.jobsOf(id, 'live'))
        if (child.state.undo === 'owed') canceled.add(child);
  }
  return defined({ toUndo: count(canceled, hasWorkToUndo) });
}

export function openBatchesOf(job: MemoryJob): string[] {
  return batchesOf(job, ({ state }) => state === 'open');
}

function isBelowSuperseded(data: MemoryData, jobId: string): boolean {
  const batch = data.batches.byId.get(batchIdOf(jobId) ?? '');
  if (!batch?.state.parentId) return false;
  const parent = data.jobs.get(batch.state.parentId);
  if (batch.isSuperseded || (parent && batchesToSendAgain(parent).includes(batch.state.id))) return true;
  return isBelowSuperseded(data, batch.state.parentId);
}

function batchesToSendAgain(job: MemoryJob): string[] {
  if (!hasNote(job, NOTES.undo)) return [];
  const first = firstCompensated(job);
  return batchesOf(job, ({ state, no }) => state === 'open' || no > first);
}

/**
 * Returns the sequence number (`no`) of the job's earliest step that is reversed when its compensations run, or
 * `Infinity` if there is no such step.
 */
function firstCompensated({ steps }: MemoryJob): number {
  const records = steps?.records ?? [];
  const lastCommit = records.reduce(
    (last, { kind, no }) => (kind === 'commit' ? Math.max(last, no) : last),
    0,
  );
  return records
    .filter(({ compensates, state, no }) => compensates && state !== 'failed' && no > lastCommit)
    .reduce((first, { no }) => Math.min(first, no), Infinity);
}

function hasWorkToUndo(job: MemoryJob): boolean {
  return firstCompensated(job) < Infinity || openBatchesOf(job).length > 0;
}

function hasUnfinishedUndo(job: MemoryJob): boolean {
  return hasNote(job, NOTES.undo) && !hasNote(job, NOTES.undone);
}

function hasNote({ steps }: MemoryJob, note: string): boolean {
  return !!steps?.stored.has(note);
}

function batchesOf({ steps }: MemoryJob, test: (record: StepRecord) => boolean): string[] {
  return (steps?.records ?? [])
    .filter((record) => record.kind === 'batch' && test(record))
    .map(({ value = '{}' }) => (JSON.parse(value) as { batchId: string }).batchId);
}
