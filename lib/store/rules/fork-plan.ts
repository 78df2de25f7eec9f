/**
 * Decides from a job's step records what a fork copies, and whether the job may be forked at all. `scheduler.fork` and the
 * preview of an operator's fork both call this file.
 *
 * A fork copies the ended records that have a lower number than the step `from`. A record gets its number before its result
 * is known, or else at its failure. So no copied record can depend on the result of a record that is left out.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import type { JobView } from '../jobs/job-control.js';
import { FORMERLY, NOTES, RUNNING, type StepRecord } from '../steps/step-store.js';
import { isOnceMark } from './shown-steps.js';

export interface ForkPlan {
  readonly from: StepRecord;
  /** The handler's records that the fork takes over, in the order of their numbers. */
  readonly copied: readonly StepRecord[];
  /** The records that the fork runs again: the earlier steps without a result, `from`, and the later records. */
  readonly again: readonly StepRecord[];
}

type Original = Pick<JobView, 'id' | 'status'>;

/**
 * @param fromNames - The names that the step `from` may have in this job.
 * @throws `STEP_NOT_FOUND`, `FORK_REFUSED`
 */
export function planFork(
  job: Original,
  records: readonly StepRecord[],
  fromNames: readonly string[],
): ForkPlan {
  const steps = stepsIn(records);
  const [from] = [...fromNames, ...renamedFrom(records, fromNames)].flatMap(
    (wanted) => steps.find(({ name }) => name === wanted) ?? [],
  );
  if (!from) {
    const names = steps.map(({ name }) => name);
    throw ratchetError('STEP_NOT_FOUND', job.id, fromNames, names);
  }
  const earlier = steps.filter(({ no }) => no < from.no);
  const obstacleOf = obstaclesIn(job, records, steps);
  for (const step of earlier) {
    const obstacle = obstacleOf(step);
    if (obstacle === undefined) continue;
    const problem = `the earlier step ${showValue(step.name)} ${obstacle}`;
    throw ratchetError('FORK_REFUSED', job.id, from.name, step.name, problem);
  }
  const ended = earlier.filter(({ state }) => state !== 'open');
  // A false `ctx.changed` is recorded by a later replay, and may belong to code after `from`. So the fork decides anew.
  const lastNo = ended.findLast((step) => !hasTakenOldPath(step))?.no ?? -Infinity;
  return {
    from,
    copied: ended.filter(({ no }) => no <= lastNo),
    again: steps.filter(({ no, state, kind }) => no >= from.no || (state === 'open' && kind !== 'wait')),
  };
}

/** Returns the names of the steps that the job has recorded with one of these names in their option `formerly`. */
function renamedFrom(records: readonly StepRecord[], names: readonly string[]): string[] {
  return records
    .filter(({ name }) => name.startsWith(FORMERLY))
    .filter(({ value = '[]' }) => (JSON.parse(value) as string[]).some((former) => names.includes(former)))
    .map(({ name }) => name.slice(FORMERLY.length));
}

/**
 * Returns the handler's records by their numbers. A running step may have only a note, which has no number. Such a step
 * comes last, because no record can depend on it.
 */
function stepsIn(records: readonly StepRecord[]): StepRecord[] {
  const names = new Set(records.map(({ name }) => name));
  const nextNo = records.reduce((last, { no }) => Math.max(last, no), 0) + 1;
  const steps = records.flatMap((record): StepRecord | [] => {
    if (!record.name.startsWith(RUNNING)) return record.name.startsWith('@') ? [] : record;
    const name = record.name.slice(RUNNING.length);
    return names.has(name) || name.startsWith('@') ? [] : { ...record, name, no: nextNo, kind: 'step' };
  });
  return steps.sort((a, b) => a.no - b.no);
}

/** Returns a function that says why a fork cannot rely on a step, as the rest of a sentence about that step. */
function obstaclesIn(
  job: Original,
  records: readonly StepRecord[],
  steps: readonly StepRecord[],
): (step: StepRecord) => string | undefined {
  const names = new Set(records.map(({ name }) => name));
  const lastNoOf = (wanted: StepRecord['kind']): number =>
    steps.findLast(({ kind }) => kind === wanted)?.no ?? 0;
  const [lastCommitNo, lastWaitNo] = [lastNoOf('commit'), lastNoOf('wait')];
  // A failed job can be redriven.
  const mayUndo = job.status !== 'succeeded' && job.status !== 'canceled';
  return (step) => {
    const { name, no, state, compensates, isRolledBack, wroteRows, answerNo } = step;
    // The fork would start new children, and those may repeat work that has `atMostOnce`.
    if (state === 'open' && step.kind === 'batch')
      return 'has not finished, so its child jobs would run again';
    // A fork has to run an open step anyway, unless later steps have used a result that was rolled back.
    if (state === 'open' && answerNo === undefined) return undefined;
    if (names.has(`${NOTES.undo} ${name}`)) return 'was undone';
    // The copy of the mark would fail the step in the fork, although the original may be about to record its success.
    if (isOnceMark(step) && job.status === 'running') return 'has atMostOnce, and is still running';
    // As in a replay, a rollback does not matter if the step wrote nothing and the handler went on to a wait.
    if (state === 'open' || (state === 'succeeded' && isRolledBack && (wroteRows || no > lastWaitNo)))
      return 'ran in a transaction that has not committed';
    const isOwed =
      names.has(`@owed ${name}`) || (compensates && (state === 'succeeded' || hasEarlierResult(step)));
    if (!mayUndo || !isOwed || no <= lastCommitNo) return undefined;
    return job.status === 'failed'
      ? 'has a compensation, which a redrive of the job can still run'
      : 'has a compensation, which can run until the job succeeds or calls ctx.commit';
  };
}

/** Only a false result of `ctx.changed` is stored without a place in the order of results. */
const hasTakenOldPath = ({ kind, answerNo }: StepRecord): boolean =>
  kind === 'changed' && answerNo === undefined;

/** True if a failed step had succeeded before, in a transaction that was rolled back. */
const hasEarlierResult = ({ value = '{}' }: StepRecord): boolean =>
  (JSON.parse(value) as { earlier?: unknown }).earlier !== undefined;
