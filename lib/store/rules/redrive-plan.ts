/**
 * Decides from a failed job's step records what a redrive runs again. `Records.takeRedrive` applies the plan, and
 * `store/steps/child-redrives.ts` reads the same plan to redrive the job's children and to explain the redrive.
 */
import { callValueOf } from '../steps/call-records.js';
import { isCopied } from '../steps/copied-steps.js';
import { NOTES, ONCE } from '../steps/step-store.js';
import { escapedSteps, keptOnce, type StepOutline } from './once-work.js';

export interface RedrivePlan<Step> {
  /** True if a compensation had failed. The job then only continues its undo, and the other fields are empty. */
  readonly continuesUndo: boolean;
  /** The earliest step that was undone. The job starts over there, because all later steps depended on that step. */
  readonly restartsAt: Step | undefined;
  /** The records that are deleted, so that their steps run again and their batches are enqueued again. */
  readonly toRunAgain: readonly Step[];
  /** The failed batches that keep their child jobs. The job waits for these batches again. */
  readonly reopened: readonly Step[];
  /** The reopened batches that made the job fail. Their failed children are redriven before the job. */
  readonly toRepair: readonly Step[];
  /** The records in `toRunAgain` whose work has `atMostOnce`. */
  readonly onceAgain: readonly Step[];
  /** The steps and batches with `atMostOnce` that keep their outcome, although they would otherwise run again. */
  readonly onceKept: readonly Step[];
  /** A batch whose failed jobs stay failed, in a job whose error names no step. The handler may have thrown because of them. */
  readonly caught?: Step | undefined;
}

const CONTINUES_UNDO: RedrivePlan<never> = {
  continuesUndo: true,
  restartsAt: undefined,
  toRunAgain: [],
  reopened: [],
  toRepair: [],
  onceAgain: [],
  onceKept: [],
};

export function planRedrive<Step extends StepOutline>(records: Iterable<Step>): RedrivePlan<Step> {
  const byName = new Map([...records].map((record) => [record.name, record]));
  const isUndone = byName.has(NOTES.undone);
  if (byName.has(NOTES.undo) && !isUndone) return CONTINUES_UNDO;
  const steps = [...byName.values()].filter(({ name }) => !name.startsWith('@')).sort((a, b) => a.no - b.no);
  const restartsAt = steps.find(({ name }) => byName.has(`${NOTES.undo} ${name}`));
  const restartNo = restartsAt?.no ?? Infinity;
  const lastGoodNo = steps.findLast(({ state }) => state === 'succeeded')?.no ?? 0;
  const escaped = escapedSteps([...byName.values()]);
  const kept = new Set(keptOnce([...byName.values()]));
  const repeatable = steps.filter((step) => !kept.has(step));
  const failed = repeatable.filter(
    ({ state, no, name }) =>
      state === 'failed' && no < restartNo && (no > lastGoodNo || escaped.includes(name)),
  );
  // A call whose child was canceled, or has lost its result, has no job to redrive. It needs a new child. So does a
  // batch or call that a fork has copied, because its jobs belong to the original.
  const keepsJobs = (step: Step): boolean =>
    step.kind === 'batch' && !isCopied(step) && callValueOf(step)?.failed !== 0;
  const reopened = failed.filter(keepsJobs);
  // The undo has stopped the batches that were still open, so those are enqueued again from scratch.
  const isStopped = ({ kind, state }: Step): boolean => isUndone && kind === 'batch' && state === 'open';
  const toRunAgain = [
    ...repeatable.filter((step) => step.no >= restartNo || isStopped(step)),
    ...failed.filter((step) => !keepsJobs(step)),
  ];
  return {
    continuesUndo: false,
    restartsAt,
    toRunAgain,
    onceAgain: toRunAgain.filter(({ name }) => byName.has(ONCE + name)),
    onceKept: steps.filter((step) => kept.has(step) && (step.no >= restartNo || step.no > lastGoodNo)),
    reopened,
    // If the job's error names the steps that caused it, the handler has caught the failure of any other batch.
    toRepair: reopened.filter(({ name }) => escaped.length === 0 || escaped.includes(name)),
    caught: byName.has(NOTES.escaped)
      ? undefined
      : steps.findLast(
          (step) => step.no <= lastGoodNo && step.no < restartNo && !isCopied(step) && hasFailedJobs(step),
        ),
  };
}

/** Counts the children whose batch has ended, and is enqueued again because the job starts over. */
export function childrenToRunAgain(records: Iterable<StepOutline>): number {
  const { restartsAt, toRunAgain } = planRedrive(records);
  return toRunAgain
    .filter(({ kind, no }) => kind === 'batch' && no >= (restartsAt?.no ?? Infinity))
    .reduce((sum, { value = '{}' }) => sum + ((JSON.parse(value) as { total?: number }).total ?? 0), 0);
}

export const hasFailedJobs = ({ kind, value = '{}' }: StepOutline): boolean =>
  kind === 'batch' && Boolean((JSON.parse(value) as { failed?: number }).failed);
