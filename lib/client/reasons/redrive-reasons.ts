/**
 * Says what a redrive of a failed job would do. `explain` prints this advice, and the operator's preview repeats it.
 * Every sentence follows from `planRedrive` and `ChildRedrives`, which the redrive itself uses.
 */
import { counted } from '../../errors/wording.js';
import { quoted } from '../../store/findings/words.js';
import { planRedrive } from '../../store/rules/redrive-plan.js';
import { ChildRedrives, type WorkflowStore } from '../child-redrives.js';

/** `explain` must do a bounded amount of work, so it examines at most this many nested batches. */
const MAX_EXAMINED_BATCHES = 100;

export interface RedriveForecast {
  /** True if a batch of the job would fail again. */
  readonly failsAgain: boolean;
  /** The job to redrive instead, because its redrive covers this job. */
  readonly failedParentId: string | undefined;
  /** Sentences about the effect of the advised redrive. Each starts with a space. */
  readonly effect: string;
  /** The same for a redrive of the job itself. */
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
  const children = new ChildRedrives(store, MAX_EXAMINED_BATCHES);
  const workflow = await children.workflow(id);
  const { restartsAt, toRunAgain } = planRedrive(workflow?.records ?? []);
  const { batches = [], failsAgain } = workflow ? await children.repairOf(workflow) : {};
  const count = batches.reduce((sum, { failed }) => sum + failed, 0);
  const stopped = toRunAgain.find(({ kind, no }) => kind === 'batch' && no < (restartsAt?.no ?? Infinity));
  const sentences = [
    count > 0 &&
      `This first redrives ${children.isCut ? 'at least ' : ''}${counted(count, 'failed child job')}.`,
    stopped && `The batch of step ${quoted(stopped.name)} was stopped, and will be enqueued again.`,
    restartsAt && `The workflow will start over from its first undone step, ${quoted(restartsAt.name)}.`,
    failsAgain &&
      `The batch of step ${quoted(failsAgain.step)} will fail again, because ${
        failsAgain.canceled > 0
          ? `${counted(failsAgain.canceled, 'job of it was', 'jobs of it were')} canceled, and canceled jobs never run again`
          : 'the redrive cannot bring all of its jobs to succeed'
      }. To finish the work, enqueue a new job instead.`,
  ];
  return {
    failsAgain: failsAgain !== undefined,
    effect: sentences.map((sentence) => (sentence ? ` ${sentence}` : '')).join(''),
  };
}
