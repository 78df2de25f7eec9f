/**
 * Declares the error classes of steps and batches, and writes and reads the stored errors of held and undone jobs.
 * secret-text.ts matches the start of these messages up to the step name, so change both files
 * together.
 */
import { RatchetError } from './ratchet-error.js';
import { counted, showValue } from './wording.js';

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

/** Cuts an error's message and its frames separately. No word is cut, because the app's `redact` hook would not recognize half a secret. */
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

/** The facts of the error `STEPS_CHANGED`. */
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
    `${owner} ${how}${recordedStepText(step)}` +
    `If ${newCall ? `${newCall} is the same step under another name` : 'the step was renamed'}, ` +
    `give it the option { formerly: ${showValue(step, MAX_SHOWN_STEP_LENGTH)} }. ` +
    (newCall ? `If ${newCall} is new, put it` : 'Put new code') +
    ` inside if (await ctx.changed('…')). If the recorded step was removed, restore it. ${nextSentence}` +
    (waitedMs ? ` ${slowBranchAdvice(waitedMs)}.` : '')
  );
}

/** Returns the words with which the error of a held job names its step. The filter `heldAt` searches for them. */
export const recordedStepText = (step: string): string =>
  ` the recorded step ${showValue(step, MAX_SHOWN_STEP_LENGTH)}. `;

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
export const slowBranchAdvice = (waitedMs: number): string =>
  `If the step is in a parallel branch that needs more than ${waitedMs / 1_000} s to reach it, ` +
  'move the slow work of that branch into a step';

/**
 * True if a job's error starts with "undo failed: ". The store adds that prefix after a failure or crash during an
 * undo. `UNDO_FAILED` uses the same prefix for a failed compensation.
 */
export const isFailedUndo = (errorText: string): boolean =>
  /^(?:(?:\S+ )?UNDO_FAILED: )?undo failed: /.test(errorText);
