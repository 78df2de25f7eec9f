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
import { NOTES, RUNNING, type StepRecord } from '../steps/step-store.js';

export interface ForkPlan {
  readonly from: StepRecord;
  /** The handler's records that the fork takes over, in the order of their numbers. */
  readonly copied: readonly StepRecord[];
  /** The steps and batches that began before `from`, but have no result. The fork runs those too. */
  readonly unfinished: readonly StepRecord[];
}

type Original = Pick<JobView, 'id' | 'status'>;

/** @throws `STEP_NOT_FOUND`, `FORK_REFUSED` */
export function planFork(job: Original, records: readonly StepRecord[], fromName: string): ForkPlan {
  const steps = records.filter(({ name }) => !name.startsWith('@')).sort((a, b) => a.no - b.no);
  const from = steps.find(({ name }) => name === fromName) ?? runningStep(records, steps, fromName);
  if (!from) {
    const names = steps.map(({ name }) => name);
    throw ratchetError('STEP_NOT_FOUND', job.id, fromName, names);
  }
  const earlier = steps.filter(({ no }) => no < from.no);
  const obstacleOf = obstaclesIn(job, records, steps);
  for (const step of earlier) {
    const obstacle = obstacleOf(step);
    if (obstacle === undefined) continue;
    const problem = `the earlier step ${showValue(step.name)} ${obstacle}`;
    throw ratchetError('FORK_REFUSED', job.id, fromName, step.name, problem);
  }
  const ended = earlier.filter(({ state }) => state !== 'open');
  // A false `ctx.changed` is recorded by a later replay, and may belong to code after `from`. So the fork decides anew.
  const lastNo = ended.findLast((step) => !hasTakenOldPath(step))?.no ?? -Infinity;
  return {
    from,
    copied: ended.filter(({ no }) => no <= lastNo),
    unfinished: earlier.filter(({ state, kind }) => state === 'open' && kind !== 'wait'),
  };
}

/** A step that is only shown as running has no record yet. It would get its number behind all the others. */
function runningStep(
  records: readonly StepRecord[],
  steps: readonly StepRecord[],
  name: string,
): StepRecord | undefined {
  const note = records.find((record) => record.name === RUNNING + name);
  return note && { ...note, name, kind: 'step', no: (steps.at(-1)?.no ?? 0) + 1 };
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
    // A fork has to run an open step anyway, unless later steps have used a result that was rolled back.
    if (state === 'open' && answerNo === undefined) return undefined;
    if (names.has(`${NOTES.undo} ${name}`)) return 'was undone';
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
