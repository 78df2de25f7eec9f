/** What a redrive or a cancel means for the list's jobs with steps, by the rules of `stores/postgres/control/workflows.ts`. */
import { batchIdOf } from '../../jobs/batches.js';
import { type WorkflowCounts } from '../../jobs/job-filter.js';
import { NOTES, type StepRecord } from '../../store/step-store.js';
import { type ListedJob } from './listed-job.js';
import { type StepList } from './step-list.js';

export class WorkflowList {
  /** Batches whose parent was redriven and sends them again. */
  readonly #superseded = new Set<string>();

  constructor(
    private readonly jobs: {
      readonly steps: Pick<StepList, 'batches'>;
      all(): ListedJob[];
      job(id: string): ListedJob | undefined;
    },
  ) {}

  clear(): void {
    this.#superseded.clear();
  }

  /** Called when the job is redriven, before it forgets its batches. */
  noteRedrive(job: ListedJob): void {
    for (const record of batchesOf(job))
      if (isSentAgain(job, record)) this.#superseded.add(batchIdIn(record));
  }

  /** Whether a bulk redrive leaves the failed job out, because its parent or an ancestor was undone. */
  isLeftOut(job: ListedJob): boolean {
    return !hasUnfinishedUndo(job) && this.#isBelowSuperseded(job.id);
  }

  count(action: 'cancel' | 'redrive', matched: readonly ListedJob[]): WorkflowCounts {
    const counts = action === 'redrive' ? this.#countRedrive(matched) : this.#countCancel(matched);
    return Object.fromEntries(Object.entries(counts).filter(([, count]) => count > 0));
  }

  #countRedrive(matched: readonly ListedJob[]): Record<string, number> {
    const redriven = matched.filter((job) => !this.isLeftOut(job));
    return {
      leftOut: matched.length - redriven.length,
      startOver: redriven.filter((job) => hasNote(job, NOTES.undone) && hasWorkToUndo(job)).length,
      toUndo: redriven.filter(hasUnfinishedUndo).length,
    };
  }

  #countCancel(matched: readonly ListedJob[]): Record<string, number> {
    const owing = this.jobs.all().filter(({ steps }) => steps.undo === 'owed');
    const canceled = new Set(matched.filter(({ steps }) => steps.undo === 'owed'));
    // The loop also visits the children that it adds.
    for (const job of canceled) {
      for (const batchId of batchesOf(job).filter(isOpen).map(batchIdIn))
        for (const child of owing) if (child.job.batch?.id === batchId) canceled.add(child);
    }
    return { toUndo: [...canceled].filter(hasWorkToUndo).length };
  }

  #isBelowSuperseded(jobId: string): boolean {
    const batchId = batchIdOf(jobId);
    const parentId = batchId && this.jobs.steps.batches.state(batchId)?.parentId;
    if (!batchId || !parentId) return false;
    if (this.#superseded.has(batchId)) return true;
    const parent = this.jobs.job(parentId);
    if (parent && batchesOf(parent).some((one) => batchIdIn(one) === batchId && isSentAgain(parent, one)))
      return true;
    return this.#isBelowSuperseded(parentId);
  }
}

function isSentAgain(parent: ListedJob, batch: StepRecord): boolean {
  return hasNote(parent, NOTES.undo) && (isOpen(batch) || batch.no > firstCompensated(parent));
}

/** The number of the earliest step that an undo compensates, or Infinity. */
function firstCompensated({ steps: { records } }: ListedJob): number {
  const lastCommit = Math.max(0, ...records.filter(({ kind }) => kind === 'commit').map(({ no }) => no));
  const compensated = records.filter(
    ({ compensates, state, no }) => compensates && state !== 'failed' && no > lastCommit,
  );
  return Math.min(...compensated.map(({ no }) => no));
}

function hasWorkToUndo(job: ListedJob): boolean {
  return firstCompensated(job) < Infinity || batchesOf(job).some(isOpen);
}

function hasUnfinishedUndo(job: ListedJob): boolean {
  return hasNote(job, NOTES.undo) && !hasNote(job, NOTES.undone);
}

function hasNote({ steps }: ListedJob, note: string): boolean {
  return steps.records.some(({ name }) => name === note);
}

function batchesOf({ steps }: ListedJob): StepRecord[] {
  return steps.records.filter(({ kind }) => kind === 'batch');
}

function batchIdIn({ value = '{}' }: StepRecord): string {
  return (JSON.parse(value) as { batchId: string }).batchId;
}

function isOpen({ state }: StepRecord): boolean {
  return state === 'open';
}
