/**
 * Says what a redrive of a failed job would do. `explain` prints this advice, and the operator's preview repeats it.
 * Every sentence follows from `planRedrive` and `ChildRedrives`, which the redrive itself uses.
 */
import { counted } from '../errors/wording.js';
import { batchIdOf } from '../jobs/definition/batches.js';
import { command } from '../store/findings/fixes.js';
import { quoted } from '../store/findings/words.js';
import { childrenToRunAgain, planRedrive } from '../store/rules/redrive-plan.js';
import { callValueOf } from '../store/steps/call-records.js';
import {
  ChildRedrives,
  type OnceWork,
  type Repair,
  type WorkflowStore,
} from '../store/steps/child-redrives.js';

/** `explain` must do a bounded amount of work, so it examines about this many nested workflows at most. */
const MAX_EXAMINED = 100;

/** The advice names at most this many steps or jobs in one sentence. */
const MAX_NAMED = 3;

export interface RedriveForecast {
  /** Set if a batch would fail again after the advised redrive. Says why, and what to do instead. */
  readonly failsAgain: string | undefined;
  /** The job to redrive instead, because its redrive covers this job. */
  readonly failedParentId: string | undefined;
  /** Sentences about the effect of the advised redrive. Each starts with a space. */
  readonly effect: string;
  /** Sentences about the effect of redriving this job instead of its parent. Each starts with a space. */
  readonly ownEffect: string;
}

/** @param owesUndo - True if the job has compensations that only its own redrive can run. */
export async function forecastRedrive(
  store: WorkflowStore,
  id: string,
  owesUndo = false,
): Promise<RedriveForecast> {
  const own = await describeRedrive(store, id);
  const ancestor = await new ChildRedrives(store).ancestorOf(id);
  if (!ancestor || (ancestor.replaces && owesUndo))
    return { ...own, failedParentId: undefined, ownEffect: own.effect };
  const { effect, failsAgain } = await describeRedrive(store, ancestor.id);
  const role = ancestor.replaces ? 'enqueues a new batch in place of' : 'also redrives';
  return {
    failsAgain,
    failedParentId: ancestor.id,
    effect: ` That is the failed parent job, whose redrive ${role} this job.${effect}`,
    ownEffect: `${own.effect} The parent job ${ancestor.id} stays failed. Its redrive ${role} this job.`,
  };
}

async function describeRedrive(
  store: WorkflowStore,
  id: string,
): Promise<Pick<RedriveForecast, 'failsAgain' | 'effect'>> {
  const children = new ChildRedrives(store, { maxExamined: MAX_EXAMINED });
  const workflow = await children.workflow(id);
  const { restartsAt, toRunAgain, caught, onceKept } = planRedrive(workflow?.records ?? []);
  const { batches = [], failsAgain, onceAgain = [] } = workflow ? await children.repairOf(workflow) : {};
  const count = batches.reduce((sum, batch) => sum + batch.count, 0);
  const stopped = toRunAgain.find(({ kind, no }) => kind === 'batch' && no < (restartsAt?.no ?? Infinity));
  // A job without steps is not listed as a workflow, and a child's parent may have started over or ended since.
  const counts =
    !workflow || batchIdOf(id) ? await store.countWorkflows('redrive', { ids: [id] }) : undefined;
  const whyFailsAgain = failsAgain && describeObstacle(id, failsAgain);
  const canceled = batches.reduce((sum, batch) => sum + batch.canceled, 0);
  const again = childrenToRunAgain(workflow?.records ?? []);
  const sentences = [
    onceAgain.length > 0 &&
      `A redrive repeats work that has \`atMostOnce\`: ${listOf(onceAgain.map((work) => describeOnce(id, work)))}. ` +
        'Check the other system first, because that work may have taken effect, even if it ended with an error.',
    counts?.leftOut &&
      !counts.superseded &&
      "The job's parent was undone and enqueues a new batch when it is redriven, so this work may be done twice.",
    count > 0 &&
      `This first redrives ${children.isCut ? 'at least ' : ''}${counted(count, 'failed child job')}.`,
    !failsAgain &&
      canceled > 0 &&
      `The job then continues without ${counted(canceled, 'canceled child job')}.`,
    stopped && `The batch of step ${quoted(stopped.name)} was stopped, and will be enqueued again.`,
    restartsAt && `The workflow will start over from its first undone step, ${quoted(restartsAt.name)}.`,
    again > 0 &&
      `This runs ${counted(again, 'child job')} again, including those that have succeeded, and their own children.`,
    !workflow && counts?.startOver && 'The workflow will start over from its first undone step.',
    onceKept.length > 0 &&
      `Because of \`atMostOnce\`, the job keeps the outcome of ${listOf(onceKept.map(({ name }) => `step ${quoted(name)}`))}, and does not run that work again.`,
    caught &&
      `The failed jobs of step ${quoted(caught.name)} stay failed, because the handler has continued after that batch. ` +
        'A redrive repairs a batch only if the job has failed with its `BatchFailedError`, or has that error as the `cause`.',
    whyFailsAgain,
  ];
  return {
    failsAgain: whyFailsAgain,
    effect: sentences.map((sentence) => (sentence ? ` ${sentence}` : '')).join(''),
  };
}

function describeOnce(id: string, { jobId, step }: OnceWork): string {
  const job = jobId === id ? `job ${id}` : `child job ${jobId}`;
  if (!step) return `the handler of ${job}`;
  const where = `step ${quoted(step.name)}${jobId === id ? '' : ` of ${job}`}`;
  if (step.kind !== 'batch') return where;
  return `${callValueOf(step) ? 'the child job' : 'all child jobs'} of ${where}`;
}

function listOf(items: readonly string[]): string {
  const more = items.length > MAX_NAMED ? ` and ${items.length - MAX_NAMED} more` : '';
  return items.slice(0, MAX_NAMED).join(', ') + more;
}

function describeObstacle(
  id: string,
  { step, canceled = 0, undoingId }: NonNullable<Repair['failsAgain']>,
): string {
  const failsAgain = `The batch of step ${quoted(step)} will fail again, because`;
  if (undoingId)
    return (
      `${failsAgain} the undo of its job ${undoingId} has failed. ` +
      `Fix the cause, and run ${command('redrive', undoingId)} to finish that undo. Then run ${command('redrive', id)}.`
    );
  const cause =
    canceled > 0
      ? `${canceled} of its jobs ${canceled === 1 ? 'was' : 'were'} canceled, and canceled jobs never run again`
      : 'some of its jobs cannot succeed';
  return `${failsAgain} ${cause}. To finish the work, enqueue a new job instead.`;
}
