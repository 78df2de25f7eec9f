/** Errors of steps, waits, signals and batches. */
import { RatchetError } from './ratchet-error.js';
import { counted, showValue, wrongValue } from './wording.js';

/** A step, a wait, a signal or a batch was given something that cannot be right. In a handler it fails the job without retries. */
export class InvalidStepError extends RatchetError {
  override readonly code = 'INVALID_STEP';

  constructor(
    /** `ctx.step("charge")`, `signal`. */
    readonly call: string,
    readonly path: string,
    readonly value: unknown,
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_STEP: ${call}: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/**
 * What `ctx.step` rejects with once a step has no retries left. It is the same in every replay, so it carries only what was recorded.
 * Unless the handler catches it, the job fails for good.
 */
export class StepFailedError extends RatchetError {
  override readonly code = 'STEP_FAILED';

  constructor(
    readonly step: string,
    readonly attempts: number,
    /** Of the last error that the step threw. `text` has its stack. */
    readonly failure: {
      readonly name: string;
      readonly message: string;
      readonly code?: string;
      readonly text: string;
    },
  ) {
    super(
      `STEP_FAILED: step ${showValue(step)} failed after ${counted(attempts, 'attempt')}: ${failure.name}: ${failure.message}`,
    );
  }
}

/** More children of a batch have failed, or were canceled, than it allows. Unless the handler catches it, the job fails for good. */
export class BatchFailedError extends RatchetError {
  override readonly code = 'BATCH_FAILED';

  constructor(
    readonly batchId: string,
    readonly counts: { readonly total: number; readonly failed: number; readonly canceled: number },
    /** Of `ctx.all`. */
    readonly step?: string,
  ) {
    super(
      `BATCH_FAILED: ${step === undefined ? '' : `step ${showValue(step)}: `}of the ${counted(counts.total, 'job')} of batch ${batchId}, ` +
        `${counts.failed} failed and ${counts.canceled} were canceled; redrive({ batchId }) runs the failed ones again` +
        (step === undefined
          ? ''
          : ', and a redrive of this job then goes on; but if steps of this job were undone, redrive only this job, which sends the batch anew'),
    );
  }
}

/** No batch has that id. */
export class BatchNotFoundError extends RatchetError {
  override readonly code = 'BATCH_NOT_FOUND';

  constructor(readonly batchId: string) {
    super(
      `BATCH_NOT_FOUND: there is no batch ${showValue(batchId)}; it was never committed, or retention has removed it`,
    );
  }
}

/** The code of a handler no longer fits the steps that a job has recorded. Nothing new was done, and nothing is undone. */
export class StepsChangedError extends RatchetError {
  override readonly code = 'STEPS_CHANGED';

  constructor(
    owner: string,
    readonly step: string,
    how: string,
    /** For so long the replay has waited for a parallel branch to come there. */
    waitedMs?: number,
  ) {
    super(
      `STEPS_CHANGED: ${owner} ${how} the recorded step ${showValue(step)}; bring that step back under its name, put new code behind ` +
        `if (await ctx.changed('…')), then redrive the job${waitedMs ? `. ${slowBranchMend(waitedMs)}` : ''}`,
    );
  }
}

export const slowBranchMend = (waitedMs: number): string =>
  `If a parallel branch only takes more than ${waitedMs / 1_000} s to get there, move its slow work into a step`;

/** A compensation has failed for good. The job is in the dead letter, half undone. */
export class UndoFailedError extends RatchetError {
  override readonly code = 'UNDO_FAILED';

  constructor(problem: string, cause: string) {
    super(
      `UNDO_FAILED: undo failed: ${problem}; mend it, and a redrive goes on with the undo. It had begun because of: ${cause}`,
    );
  }
}

/** Steps, signals or batches were asked for where there can be none. */
export class StepsUnsupportedError extends RatchetError {
  override readonly code = 'STEPS_UNSUPPORTED';

  constructor(
    call: string,
    why = "needs a store with steps, but this app's store or jobStore has none. Use another store.",
  ) {
    super(`STEPS_UNSUPPORTED: ${call} ${why}`);
  }
}
