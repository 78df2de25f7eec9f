/**
 * Reads the name, message and code back from the text that `errorText` has stored for an error. `JobFailedError` calls this
 * file, and so does `errorText`, which adds the code wherever this file would not find it.
 */
import { isFailedUndo } from './step-errors.js';

/** The parts of a stored error that code can compare. */
export interface StoredFailure {
  readonly name: string;
  readonly message: string;
  readonly code?: string;
}

/** Starts the line after the stack that holds an error's code. The text is stored, so it must never change. */
export const CODE_LINE = '\n  with code ';

/** Matches the start of `Error: `, `[CODE] Error: `, `[cause CODE] Error: `, `[status 503] Error: ` and Node.js's `TypeError [CODE]: `. */
const HEADLINE =
  /^(?:\[(?:(?:cause|status) [^\]\n]+|(?<before>[^\]\n]+))\] )?(?<name>[^\s:]+)(?: \[(?<after>\w+)\])?(?:: |(?=\n|$))/;
/** Ratchet's own messages start with their code. */
const LEADING_CODE = /^[A-Z][A-Z\d]*(?:_[A-Z\d]+)+(?=: )/;
/** Matches the start of the other errors in a text. The error of a failed step is followed by the `StepFailedError`. */
const OTHER_ERRORS = /\n(?:caused by | {2}holds |StepFailedError: STEP_FAILED: )/;

/** Describes the first error in the text. A text that Ratchet has written without an error object has the name `Error`. */
export function failureIn(text: string): StoredFailure {
  const [own = ''] = text.split(OTHER_ERRORS, 1);
  const [head = '', codeLine] = own.split(CODE_LINE, 2);
  const headline = HEADLINE.exec(head);
  const { before, name = 'Error', after } = headline?.groups ?? {};
  const [message = ''] = head.slice(headline?.[0].length).split('\n    at ', 1);
  // The error of a failed undo quotes other errors, with their codes.
  const code = isFailedUndo(text)
    ? 'UNDO_FAILED'
    : (before ?? codeLine?.split('\n', 1)[0] ?? after ?? LEADING_CODE.exec(message)?.[0]);
  return { name, message, ...(code !== undefined && { code }) };
}
