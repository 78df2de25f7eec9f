/** The sentences that say what a bulk redrive or cancel means for jobs with steps. Each begins with a space, and is empty for 0 jobs. */
import { counted } from '../../errors/wording.js';
import { type WorkflowCounts } from '../../jobs/job-filter.js';
import { type JobActionKind } from './action.js';

export function workflowNotes(kind: JobActionKind, { startOver, toUndo, leftOut }: WorkflowCounts): string {
  const note = (count: number | undefined, effect: string): string =>
    count ? ` ${counted(count, 'workflow')} would ${effect}.` : '';
  return (
    note(startOver, 'start over from the first undone step, with new idempotency keys') +
    note(
      toUndo,
      kind === 'redrive' ? 'continue an undo that failed' : 'be undone, counting running children',
    ) +
    leftOutNote('Would leave out', leftOut)
  );
}

export function leftOutNote(verb: string, leftOut = 0): string {
  if (leftOut === 0) return '';
  return ` ${verb} ${counted(leftOut, 'job')} whose parent was undone: a redriven parent sends a new batch. To run such a job anyway, redrive it by its id.`;
}
