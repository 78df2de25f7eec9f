/** The conditions that only a running workflow meets. Apps tell them apart by `code`, so the package does not export these classes. */
import { RatchetError } from '../../errors/ratchet-error.js';

/** A wait was called inside a transaction of the app. A wait leaves the handler, so that transaction would never end. */
export class WaitInTransactionError extends RatchetError {
  override readonly code = 'WAIT_IN_TRANSACTION';

  constructor(call: string, owner: string) {
    super(
      `WAIT_IN_TRANSACTION: ${owner} called ${call} inside a database transaction. A job cannot wait there, because the transaction would never commit. ` +
        'Move @Transactional() from the handler to the methods that its steps call, and then redrive the job.',
    );
  }
}

/** A step rejects with this error when its execution ends for a reason other than an abort. The step itself has not failed. */
export class ExecutionEndedError extends RatchetError {
  override readonly code = 'EXECUTION_ENDED';

  constructor(jobName: string, why: string) {
    super(
      `EXECUTION_ENDED: This execution of job "${jobName}" has ended, because ${why}. ` +
        'The step has not failed. Rethrow this error: nothing that the handler does now changes the outcome of the job.',
    );
  }
}

/** The records of a job are larger than `limits.stepBytes` allows, or than the heap of the node can hold. */
export class StepsTooLargeError extends RatchetError {
  override readonly code = 'STEPS_TOO_LARGE';

  constructor(problem: string) {
    super(`STEPS_TOO_LARGE: ${problem} Store large results elsewhere, and return their ids from the steps.`);
  }
}
