/**
 * Checks a call of `ctx.continue`, and builds the job's successor. `OrdinaryRunner` then ends the execution as if the
 * handler had returned the `Continuation`, so the successor is stored together with the job's success, or not at all.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { batchIdOf } from '../../jobs/definition/batches.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import type { ClaimedJob, Successor } from '../../store/queue/exchange.js';
import type { NodeSteps } from './node-steps.js';
import type { StepsContext } from './step.js';

const CALL = 'ctx.continue';
const OWN_JOB = 'Move the loop to a job of its own, and start that job with ctx.enqueue.';

export class Continuation {
  constructor(readonly successor: Successor) {}
}

/** @throws `STEPS_UNSUPPORTED` or `WAIT_IN_TRANSACTION` at once. The promise rejects for an invalid payload, and in a batch. */
export function continuationOf(
  { successors, surrounding, store }: Pick<NodeSteps, 'successors' | 'surrounding' | 'store'>,
  job: ClaimedJob,
  handler: RegisteredHandler,
  context: Pick<StepsContext, 'currentStep'>,
  payload: unknown,
): Promise<Continuation> {
  const step = context.currentStep();
  const obstacle =
    step?.isOver === false
      ? `cannot be used inside the step "${step.name}", because it ends the whole job. Move this call into the handler itself.`
      : whyNoSuccessor(job, handler);
  if (obstacle) throw ratchetError('STEPS_UNSUPPORTED', CALL, obstacle);
  if (surrounding.current() !== undefined) throw ratchetError('WAIT_IN_TRANSACTION', CALL, handler.owner);
  return Promise.all([successors.make(job, handler.definition, payload), batchOf(store, job)]).then(
    ([successor, batch]) => {
      if (!batch) return new Continuation(successor);
      const why =
        'cannot be used in a job of ctx.call or of a batch, because the caller would take the work for finished.';
      throw ratchetError('STEPS_UNSUPPORTED', CALL, `${why} ${OWN_JOB}`);
    },
  );
}

function whyNoSuccessor({ metadata }: ClaimedJob, { failureOf }: RegisteredHandler): string | undefined {
  if (failureOf) return `cannot be used in a failure handler. ${OWN_JOB}`;
  return (
    recurrenceOf(metadata) &&
    `cannot be used in the job of a schedule, because the schedule would take the run for finished. ${OWN_JOB}`
  );
}

/** The id rules out a batch for most jobs, and only the store can tell for the others. */
function batchOf(store: NodeSteps['store'], { id, parentId }: ClaimedJob): Promise<unknown> | undefined {
  const batchId = parentId && batchIdOf(id);
  return batchId ? store.batch(batchId) : undefined;
}
