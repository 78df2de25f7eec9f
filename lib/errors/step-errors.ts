/**
 * The errors of steps, waits, signals and batches. Most are thrown by lib/worker/steps.
 * support/logging/redact-error.ts matches the start of these messages up to the step name, so change both files
 * together.
 */
import { RatchetError } from './ratchet-error.js';
import { counted, showValue, withFullStop, wrongValue } from './wording.js';

/**
 * An argument or result of a step, wait, signal or batch is invalid. In a handler, this error fails the job without
 * retries.
 */
export class InvalidStepError extends RatchetError {
  override readonly code = 'INVALID_STEP';

  constructor(
    /** The call that failed, such as `ctx.step("charge")` or `signal`. */
    readonly call: string,
    /** The path of the invalid value. */
    readonly path: string,
    readonly value: unknown,
    /**
     * The part of the message that says which values are valid (such as "a string") or which rule was broken (such as
     * "cannot be combined with …").
     */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_STEP: ${call}: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/**
 * Builds the error message for a name that two `ctx` calls have used. The message advises renaming the second call,
 * because the job has already recorded the first call under that name.
 */
export function usedTwice(name: string, firstMethod: string, method: string): string {
  const shown = JSON.stringify(name);
  return firstMethod === method
    ? `cannot be used twice in one job, but an earlier ctx.${method}(${shown}) has used it. ` +
        'Give the later call another name. In a loop, add the index or an id to the name.'
    : `cannot be used twice in one job, but ctx.${firstMethod}(${shown}) has used it before ctx.${method}(${shown}). ` +
        `Give the call of ctx.${method} another name.`;
}

/**
 * A step has no retries left. `error.step` names the step, and `error.failure` describes its error.
 * Fix the cause, and redrive the job. See docs/steps.md#retries.
 *
 * `ctx.step` rejects with this error. Unless the handler catches it, the job fails permanently. The error must be the
 * same in every replay, so it has the recorded `failure` instead of the original error object. Its `stack` starts with
 * the step's own error and stack, and ends with this error's message.
 */
export class StepFailedError extends RatchetError {
  override readonly code = 'STEP_FAILED';

  constructor(
    readonly step: string,
    readonly attempts: number,
    /** The last error that the step threw. `text` includes the stack. */
    readonly failure: {
      readonly name: string;
      readonly message: string;
      readonly code?: string;
      readonly text: string;
    },
  ) {
    super(
      `STEP_FAILED: step ${showValue(step)} failed after ${counted(attempts, 'attempt')}: ${failure.name}: ` +
        failure.message,
    );
    // The stack becomes the job's stored error, whose first line is the title in lists. This error's own frames are
    // all Ratchet's, so they would show nothing of the app's code.
    if (failure.text) this.stack = `${shortened(failure.text)}\n${this.name}: ${this.message}`;
  }
}

/** Leaves room for the frames and the name of the step within the default `limits.errorBytes`. */
const MAX_PART_LENGTH = 3_000;

/** Cuts an error's message and its frames separately. No word is cut, because redaction would not recognize half a secret. */
function shortened(errorText: string): string {
  const framesAt = errorText.search(/\n {4}at |$/);
  const cut = (part: string): string => {
    if (part.length <= MAX_PART_LENGTH) return part;
    const kept = part.slice(0, MAX_PART_LENGTH);
    return `${kept.slice(0, Math.max(kept.lastIndexOf(' '), 0))} …`;
  };
  return cut(errorText.slice(0, framesAt)) + cut(errorText.slice(framesAt));
}

/**
 * Returns the words that name the failed step, to stand before the first line of a stored error. Returns an empty string
 * unless the error is a `StepFailedError`, whose first line is the step's own error.
 */
export function failedStepPrefix(errorText: string): string {
  // The error of a failed undo only quotes the error that started the undo.
  if (isFailedUndo(errorText)) return '';
  const [, step] =
    /\nStepFailedError: STEP_FAILED: (step "(?:[^"\\\n]|\\.){1,400}") failed after /.exec(errorText) ?? [];
  return step === undefined ? '' : `${step} failed with `;
}

/**
 * Too many jobs of a batch failed or were canceled. See docs/steps.md#batches.
 *
 * Unless the parent's handler catches this error, the parent job fails permanently.
 */
export class BatchFailedError extends RatchetError {
  override readonly code = 'BATCH_FAILED';

  constructor(
    readonly batchId: string,
    readonly counts: { readonly total: number; readonly failed: number; readonly canceled: number },
    /** The step name that was passed to `ctx.all`. Absent if the batch was not created by `ctx.all`. */
    readonly step?: string,
  ) {
    super(
      `BATCH_FAILED: ${step === undefined ? '' : `step ${showValue(step)}: `}In batch ${batchId}, ` +
        `${counts.failed} of ` +
        `${counted(counts.total, 'job')} failed and ${counts.canceled} ${counts.canceled === 1 ? 'was' : 'were'} ` +
        `canceled. ${
          step === undefined
            ? 'Call redrive({ batchId }) to run the failed jobs again.'
            : `Fix the cause, and then redrive this job.${counts.canceled > 0 ? ' Canceled jobs do not run again.' : ''}`
        }`,
    );
  }
}

/** The batch was never committed, or retention has removed it. */
export class BatchNotFoundError extends RatchetError {
  override readonly code = 'BATCH_NOT_FOUND';

  constructor(readonly batchId: string) {
    super(
      `BATCH_NOT_FOUND: There is no batch with the id ${showValue(batchId)}. ` +
        'The batch was never committed, or was deleted after its retention period.',
    );
  }
}

/**
 * The handler's code has changed, and does not reach a step that the job has recorded. Restore the step. A held job
 * then continues by itself, and a failed job needs a redrive. See docs/steps.md#changing-a-handler.
 *
 * No new step was run, and no step is undone.
 */
export class StepsChangedError extends RatchetError {
  override readonly code = 'STEPS_CHANGED';

  constructor(
    owner: string,
    readonly step: string,
    /** The words that complete the message "<handler> … the recorded step X", such as `no longer reaches`. */
    how: string,
    /** How long the replay waited for a parallel branch to reach the step, in milliseconds. */
    waitedMs?: number,
    /** The handler's first call that has no record, such as `ctx.step("mail")`. */
    newCall?: string,
  ) {
    super(
      `STEPS_CHANGED: ${describeChange({ owner, step, how, waitedMs, newCall }, 'Then redrive the job.')}`,
    );
  }
}

/** The arguments of `StepsChangedError`. */
export interface StepsChange {
  readonly owner: string;
  readonly step: string;
  readonly how: string;
  readonly waitedMs?: number | undefined;
  readonly newCall?: string | undefined;
}

/** Returns the text of `STEPS_CHANGED`, without the code. */
export function describeChange(
  { owner, step, how, waitedMs, newCall }: StepsChange,
  nextSentence: string,
): string {
  return (
    `${owner} ${how} the recorded step ${showValue(step, MAX_SHOWN_STEP_LENGTH)}. ` +
    (newCall ? `If ${newCall} is new, put it` : 'Put new code') +
    ` inside if (await ctx.changed('…')). If the recorded step was renamed or removed, restore it. ${nextSentence}` +
    (waitedMs ? ` ${slowBranchMend(waitedMs)}.` : '')
  );
}

/** The longest name of a step fits, even if each of its 200 characters is escaped. */
const MAX_SHOWN_STEP_LENGTH = 1_202;

/**
 * A job is held if it is postponed with an error that starts with this text. The stores search for the text, because no
 * column holds the cause. It is a stored encoding, and must not change.
 */
export const HELD_PREFIX = 'StepsChangedError: STEPS_CHANGED: ';

/** Returns the error to store for a held job. It contains no value of the job, only the names of code and steps. */
export const heldText = (change: StepsChange): string =>
  HELD_PREFIX + describeChange(change, 'The job then continues by itself.');

/** Extracts the step's name from a held job's error. Returns an empty string if `limits.errorBytes` has truncated the name. */
export function heldStepIn(errorText: string): string {
  const [, step = '""'] = / the recorded step ("(?:[^"\\]|\\.)*")\. /.exec(errorText) ?? [];
  return JSON.parse(step) as string;
}

/**
 * Returns a sentence of advice for an error message, without a full stop. It is used when a replay gave up waiting for
 * a parallel branch of the handler to reach a recorded step.
 */
export const slowBranchMend = (waitedMs: number): string =>
  `If the step is in a parallel branch that needs more than ${waitedMs / 1_000} s to reach it, ` +
  'move the slow work of that branch into a step';

/**
 * The `compensate` function of a step failed permanently. A redrive continues the undo. See docs/steps.md#undo.
 *
 * The job is in the dead letter, and may be only partly undone.
 */
export class UndoFailedError extends RatchetError {
  override readonly code = 'UNDO_FAILED';

  /**
   * @param problem - The reason why the undo failed, as a clause that follows `undo failed: `.
   * @param cause - The error or event that started the undo. The message ends with it.
   */
  constructor(problem: string, cause: string) {
    super(
      `UNDO_FAILED: undo failed: ${withFullStop(problem)} Fix the problem, and redrive the job to continue the undo. ` +
        `The undo started for this reason: ${cause}`,
    );
  }
}

/**
 * True if a job's error starts with "undo failed: ". The store adds that prefix after a failure or crash during an
 * undo. `UndoFailedError` uses the same prefix for a failed compensation.
 */
export const isFailedUndo = (errorText: string): boolean =>
  /^(?:(?:\S+ )?UNDO_FAILED: )?undo failed: /.test(errorText);

/**
 * Steps, signals or batches were used where they are not available, such as in a transactional handler, in a handler
 * with `chunk`, or with a store that does not support them. See docs/steps-reference.md#limits-and-cost.
 */
export class StepsUnsupportedError extends RatchetError {
  override readonly code = 'STEPS_UNSUPPORTED';

  constructor(
    /** The feature that was used, such as `ctx.step`. The message starts with this name. */
    call: string,
    /**
     * The text that follows `call` in the message. It says why the feature is not available, and may say what to do.
     */
    why = "needs a store with steps, but this app's store or jobStore has none. Use another store.",
  ) {
    super(`STEPS_UNSUPPORTED: ${call} ${withFullStop(why)}`);
  }
}
