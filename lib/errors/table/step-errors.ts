/** The errors of steps, waits, signals and batches. row.ts explains the format. */
import { BatchFailedError, describeChange, StepFailedError } from '../step-errors.js';
import { showValue, withFullStop } from '../wording.js';
import { type ErrorTable, invalidArgument } from './row.js';

/** A message lists the first and the last names of a job with more steps. */
const MAX_LISTED_STEPS = 40;

function listSteps(steps: readonly string[]): string {
  const shown = steps.map((name) => showValue(name, 200));
  const surplus = shown.length - MAX_LISTED_STEPS;
  return (surplus > 1 ? shown.toSpliced(MAX_LISTED_STEPS / 2, surplus, `${surplus} more`) : shown).join(', ');
}

export const STEP_ERRORS = {
  /**
   * An argument or result of a step, wait, signal or batch is invalid. In a handler, this error fails the job without
   * retries.
   */
  INVALID_STEP: {
    name: 'InvalidStepError',
    describe: invalidArgument,
  },
  STEP_FAILED: { class: StepFailedError },
  /**
   * An attempt of a step exceeded the step's `timeout`, or else the job's. The timeout uses a retry of that step. See
   * docs/steps.md#timeouts.
   */
  STEP_TIMEOUT: {
    name: 'StepTimeoutError',
    describe: (step: string, timeoutMs: number) => ({
      text:
        `Step ${showValue(step)} ran longer than its timeout of ${timeoutMs} ms. ` +
        "Pass the step's signal to its calls, do less work in one step, or raise the step's option timeout.",
      fields: { step, timeoutMs },
    }),
  },
  BATCH_FAILED: { class: BatchFailedError },
  /** The batch was never committed, or retention has removed it. */
  BATCH_NOT_FOUND: {
    name: 'BatchNotFoundError',
    http: [404, 'The batch does not exist.'],
    describe: (batchId: string) => ({
      text:
        `There is no batch with the id ${showValue(batchId)}. ` +
        'The batch was never committed, or was deleted after its retention period.',
      fields: { batchId },
    }),
  },
  /** `fork` was given a step that the job has not recorded. The field `steps` lists the recorded names. */
  STEP_NOT_FOUND: {
    name: 'StepNotFoundError',
    http: [404, 'The job has not recorded this step.'],
    describe: (jobId: string, wanted: readonly string[], steps: readonly string[]) => ({
      text:
        `Job ${jobId} has not recorded a step named ${wanted.map((name) => showValue(name, 200)).join(' or ')}. ` +
        (steps.length > 0
          ? `Fork the job from one of these steps: ${listSteps(steps)}.`
          : 'The job has no recorded steps, so enqueue it again instead of forking it.'),
      fields: { jobId, step: wanted[0] ?? '', steps },
    }),
  },
  /**
   * A fork cannot take over an earlier step, for example because the original has undone that step or can still undo it. Fork
   * from the step in the field `step`. See docs/steps.md#running-again-from-a-step.
   */
  FORK_REFUSED: {
    name: 'ForkRefusedError',
    http: [409, 'The job cannot run again from this step.'],
    describe: (
      jobId: string,
      from: string,
      /** The earliest step that the fork cannot take over. */
      step: string,
      problem: string,
    ) => ({
      text:
        `Job ${jobId} cannot be forked from ${showValue(from, 200)}, because ${problem}. ` +
        `Fork the job from ${showValue(step, 200)}, so that this step runs again too.`,
      fields: { jobId, step },
    }),
  },
  /**
   * A fork would replace or interrupt its own original, which still holds the business key. Cancel the original, or wait for
   * its end. See docs/steps.md#running-again-from-a-step.
   */
  ORIGINAL_HOLDS_KEY: {
    name: 'OriginalHoldsKeyError',
    http: [409, 'The job cannot run again while it is in progress.'],
    describe: (jobId: string, businessKey: string, onConflict: 'replace' | 'interrupt') => ({
      text:
        `Job ${jobId} still holds the businessKey ${showValue(businessKey, 200)}, so a fork with onConflict: '${onConflict}' ` +
        'would cancel its own original. A fork never changes its original. Cancel that job first, or wait for its end.',
      fields: { jobId, businessKey },
    }),
  },
  /**
   * The handler's code has changed, and does not reach a step that the job has recorded. Restore the step, or give a renamed
   * step the option `formerly`. A held job then continues by itself, and a failed job needs a redrive. See docs/steps.md#changing-a-handler.
   *
   * No new step was run, and no step is undone.
   */
  STEPS_CHANGED: {
    name: 'StepsChangedError',
    describe: (
      owner: string,
      step: string,
      /** The words that complete the message "<handler> … the recorded step X", such as `no longer reaches`. */
      how: string,
      /** How long the replay waited for a parallel branch to reach the step, in milliseconds. */
      waitedMs?: number,
      /** The handler's first call that has no record, such as `ctx.step("mail")`. */
      newCall?: string,
    ) => ({
      text: describeChange({ owner, step, how, waitedMs, newCall }, 'Then redrive the job.'),
      fields: { step },
    }),
  },
  /**
   * The `compensate` function of a step failed permanently. A redrive continues the undo. See docs/steps.md#undo.
   *
   * The job is in the dead letter, and may be only partly undone.
   */
  UNDO_FAILED: {
    name: 'UndoFailedError',
    describe: (
      /** The reason why the undo failed, as a clause that follows `undo failed: `. */
      problem: string,
      /** The error or event that started the undo. The message ends with it. */
      cause: string,
    ) =>
      `undo failed: ${withFullStop(problem)} Fix the problem, and redrive the job to continue the undo. ` +
      `The undo started for this reason: ${cause}`,
  },
  /**
   * Steps, signals or batches were used where they are not available, such as in a transactional handler or in a handler
   * with `chunk`. See docs/steps.md#restrictions.
   */
  STEPS_UNSUPPORTED: {
    name: 'StepsUnsupportedError',
    describe: (
      /** The feature that was used, such as `ctx.step`. The message starts with this name. */
      call: string,
      /**
       * The text that follows `call` in the message. It says why the feature is not available, and may say what to do.
       */
      why: string,
    ) => `${call} ${withFullStop(why)}`,
  },
  /**
   * The handler called a wait, `ctx.call` or `ctx.all` inside a transaction of your app. Move the transaction into the steps, and
   * redrive the job. See docs/steps.md#a-transaction-around-steps.
   *
   * Such a call suspends the job without returning to the handler, so the transaction would never end.
   */
  WAIT_IN_TRANSACTION: {
    name: 'WaitInTransactionError',
    describe: (call: string, owner: string) =>
      `${owner} called ${call} inside a database transaction. ` +
      'A job cannot wait inside a transaction, because the transaction would never commit. ' +
      'Open the transactions inside the steps instead, and then redrive the job. If the handler has @Transactional(), ' +
      'move that to the methods that the steps call.',
  },
  /**
   * The execution has ended for a reason other than an abort, so a step or `ctx.cancel` throws. No step has failed.
   * Rethrow it. See docs/steps.md#retries.
   */
  EXECUTION_ENDED: {
    name: 'ExecutionEndedError',
    describe: (
      jobName: string,
      why: string,
      advice = 'The step itself has not failed. Rethrow this error, because the handler can no longer change ' +
        'the outcome of the job.',
    ) => `This execution of job "${jobName}" has ended, because ${why}. ${advice}`,
  },
  /**
   * The step records of a job exceed `limits.stepBytes`, or do not fit into the heap of the node. See
   * docs/steps.md#restrictions.
   */
  STEPS_TOO_LARGE: {
    name: 'StepsTooLargeError',
    describe: (problem: string) =>
      `${problem} Store large results elsewhere, and return their ids from the steps.`,
  },
} satisfies ErrorTable;
