/**
 * Hides the secrets in an error before the error goes into a log line or an explanation. Always redact the error, not
 * the finished line. Redacting the whole line would mistake a job name such as `password:reset` for a secret, and could
 * remove the words that follow the error.
 */
import { withoutUrlCredentials } from '../../errors/credentials.js';
import { describeError, errorHeadline } from '../../errors/describe-error.js';
import { RatchetError } from '../../errors/ratchet-error.js';
import { redactSecrets } from './redact-secrets.js';

const QUOTED_NAME = String.raw`"(?:[^"\\\n]|\\.){1,400}"`;

/**
 * Patterns for the start of Ratchet's own errors, up to the name of the job or step. That part is not searched for
 * secrets. Both the class and the code must match at the very start of the string, so text from another library is
 * never taken for a name.
 *
 * The patterns must match the messages in lib/errors, and also the wording of errors that older versions have stored.
 */
const OWN_BEGINNINGS = [
  String.raw`StepFailedError: STEP_FAILED: step ${QUOTED_NAME} failed after \d+ attempts?: `,
  `BatchFailedError: BATCH_FAILED: step ${QUOTED_NAME}: `,
  `UndoFailedError: UNDO_FAILED: undo failed: the compensation of step ${QUOTED_NAME} threw `,
  String.raw`StepsChangedError: STEPS_CHANGED: [^\n]{1,600}? the recorded step ${QUOTED_NAME}[.;] `,
  String.raw`(?:JobFailedError: JOB_FAILED|JobCanceledError: JOB_CANCELED): [^\n]{1,250}?: job [\da-f-]{36} `,
  ...[
    'JobTimeoutError: JOB_TIMEOUT',
    // The `name` of a `RatchetAbort` is `AbortError`.
    'AbortError: JOB_ABORTED',
    'PayloadInvalidError: PAYLOAD_INVALID',
    'PayloadNotJsonError: PAYLOAD_NOT_JSON',
    'PayloadTooLargeError: PAYLOAD_TOO_LARGE',
    'ResultNotKeptError: RESULT_NOT_KEPT',
  ].map((error) => `${error}: (?:Job )?${QUOTED_NAME}:? `),
];
/**
 * Matches up to three of the patterns in `OWN_BEGINNINGS` in a row, because a `StepFailedError` quotes the step's
 * error, which may also come from Ratchet.
 */
const OWN_BEGINNING = new RegExp(`^(?:${OWN_BEGINNINGS.join('|')}){1,3}`);

/**
 * Redacts a string that starts with the class of an error, such as a stack or a stored error. Unlike `redactSecrets`,
 * this keeps the job and step names at the start of Ratchet's own errors.
 */
export function redactErrorText(text: string): string {
  // The stack of a `StepFailedError` has the step's own error first, so the step's name starts a later line.
  const at = text.lastIndexOf('\nStepFailedError: ') + 1;
  return at > 0 && OWN_BEGINNING.test(text.slice(at))
    ? `${redactOneError(text.slice(0, at - 1))}\n${redactOneError(text.slice(at))}`
    : redactOneError(text);
}

function redactOneError(text: string): string {
  const [own = ''] = OWN_BEGINNING.exec(text) ?? [];
  return withoutUrlCredentials(own) + redactSecrets(text.slice(own.length));
}

/** Returns the redacted message of a thrown value, for a log line. */
export function redactedMessage(error: unknown): string {
  const { name, message } = describeError(error);
  // The `…_NOT_FOUND` errors contain only names and ids, which redaction could mistake for secrets.
  if (error instanceof RatchetError && error.code.endsWith('_NOT_FOUND')) return message;
  const text = `${name}: ${message}`;
  return OWN_BEGINNING.test(text) ? redactErrorText(text).slice(`${name}: `.length) : redactSecrets(message);
}

/**
 * Summarizes a thrown value for a log line, with secrets hidden. The summary has the error's class, the start of its
 * message, and its code.
 */
export function redactedHeadline(error: unknown): string {
  return redactErrorText(errorHeadline(error));
}
