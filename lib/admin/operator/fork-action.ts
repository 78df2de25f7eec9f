/**
 * Validates, previews and performs the action with which an operator forks a job. Called by `readAction` and
 * perform-action.ts and preview-action.ts. The preview makes the same checks as the fork, so it also shows a refusal.
 */
import type { JobScheduler } from '../../client/job-scheduler.js';
import { readJobId } from '../../client/job-arguments.js';
import { readOriginal } from '../../client/workflows/forks.js';
import { counted, showValue } from '../../errors/wording.js';
import { readStepName } from '../../jobs/definition/steps.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { StepRecord, StepStore } from '../../store/steps/step-store.js';
import type { Input } from '../../support/input/reader.js';

export interface ForkAction {
  readonly kind: 'fork';
  readonly id: string;
  readonly from: string;
}

interface ForkServices {
  readonly scheduler: JobScheduler;
  readonly store: Pick<JobRecords, 'get'>;
  readonly steps: Pick<StepStore, 'forkSource'>;
}

/** The maximum number of steps that a preview names. */
const MAX_NAMED_STEPS = 5;

export function parseForkAction(input: Input): ForkAction {
  const { from } = input.fields({ from: readStepName }, { also: ['kind', 'id'], required: ['from'] });
  return { kind: 'fork', id: readJobId('fork', input.at('id').value), from };
}

/** @throws The errors of `JobScheduler.fork`. */
export async function previewFork(
  { store, steps }: ForkServices,
  action: ForkAction,
): Promise<{ sentence: string }> {
  const { job, plan } = await readOriginal({ store }, steps, action.id, [action.from]);
  const original = job.endedAt ? 'is not changed' : 'is not changed, and continues beside the new job';
  return {
    sentence:
      `Would fork ${targetOf(action)}. A new job copies ${counted(plan.copied.length, 'step')}, ` +
      `and runs ${namesOf(plan.again)} again, with new idempotency keys. The original ${original}.`,
  };
}

export async function performFork(
  { scheduler }: ForkServices,
  action: ForkAction,
): Promise<{ sentence: string; changed: number; jobId: string }> {
  const { id } = await scheduler.fork(action.id, { from: action.from, transaction: false });
  return { sentence: `Forked ${targetOf(action)}. The new job is ${id}.`, changed: 1, jobId: id };
}

const targetOf = ({ id, from }: ForkAction): string => `job ${id} from the step ${showValue(from)}`;

function namesOf(steps: readonly StepRecord[]): string {
  const names = steps.slice(0, MAX_NAMED_STEPS).map(({ name }) => showValue(name));
  if (steps.length > MAX_NAMED_STEPS) names.push(`${steps.length - MAX_NAMED_STEPS} more`);
  return names.length > 1 ? `${names.slice(0, -1).join(', ')} and ${names.at(-1)}` : names.join();
}
