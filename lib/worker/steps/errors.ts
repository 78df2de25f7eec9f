/**
 * The errors that only the step engine in this folder throws. Apps recognize these errors by their `code`, so the
 * package does not export the classes.
 */
import { RatchetError } from '../../errors/ratchet-error.js';

/**
 * The handler called a wait or `ctx.all` inside a transaction of your app. Move the transaction into the steps, and
 * redrive the job. See docs/steps.md#with-transactional.
 *
 * Such a call suspends the job without returning to the handler, so the transaction would never end.
 */
export class WaitInTransactionError extends RatchetError {
  override readonly code = 'WAIT_IN_TRANSACTION';

  constructor(call: string, owner: string) {
    super(
      `WAIT_IN_TRANSACTION: ${owner} called ${call} inside a database transaction. ` +
        'A job cannot wait inside a transaction, because the transaction would never commit. ' +
        'Open the transactions inside the steps instead, and then redrive the job. If the handler has @Transactional(), ' +
        'move that to the methods that the steps call.',
    );
  }
}

/**
 * The execution has ended for a reason other than an abort, so a step or `ctx.cancel` throws. No step has failed.
 * Rethrow it. See docs/steps-reference.md#what-a-step-rejects-with.
 */
export class ExecutionEndedError extends RatchetError {
  override readonly code = 'EXECUTION_ENDED';

  constructor(
    jobName: string,
    why: string,
    advice = 'The step itself has not failed. Rethrow this error, because the handler can no longer change ' +
      'the outcome of the job.',
  ) {
    super(`EXECUTION_ENDED: This execution of job "${jobName}" has ended, because ${why}. ${advice}`);
  }
}

/**
 * The step records of a job exceed `limits.stepBytes`, or do not fit into the heap of the node. See
 * docs/steps-reference.md#limits-and-cost.
 */
export class StepsTooLargeError extends RatchetError {
  override readonly code = 'STEPS_TOO_LARGE';

  constructor(problem: string) {
    super(`STEPS_TOO_LARGE: ${problem} Store large results elsewhere, and return their ids from the steps.`);
  }
}
