/**
 * Hides the secrets in an error text before the text is put into a log line or a sentence. Redacting the finished line instead would
 * take the job `password:reset` for a secret, and could cut off the words that follow the error.
 */
import { withoutUrlCredentials } from '../../errors/credentials.js';
import { describeError, errorHeadline } from '../../errors/describe-error.js';
import { RatchetError } from '../../errors/ratchet-error.js';
import { redactSecrets } from './redact-secrets.js';

const QUOTED_NAME = String.raw`"(?:[^"\\\n]|\\.){1,400}"`;

/**
 * How Ratchet's own errors begin, up to the name of their job or step. The class and the code must both be ours, and must stand at the
 * very start of the text. Nothing within the error of another library is ever taken for a name.
 */
const OWN_BEGINNINGS = [
  String.raw`StepFailedError: STEP_FAILED: step ${QUOTED_NAME} failed after \d+ attempts?: `,
  `BatchFailedError: BATCH_FAILED: step ${QUOTED_NAME}: `,
  `UndoFailedError: UNDO_FAILED: undo failed: the compensation of step ${QUOTED_NAME} threw `,
  String.raw`StepsChangedError: STEPS_CHANGED: [^\n]{1,600}? the recorded step ${QUOTED_NAME}; `,
  String.raw`(?:JobFailedError: JOB_FAILED|JobCanceledError: JOB_CANCELED): [^\n]{1,250}?: job [\da-f-]{36} `,
  ...[
    'JobTimeoutError: JOB_TIMEOUT',
    'RatchetAbort: JOB_ABORTED',
    'PayloadInvalidError: PAYLOAD_INVALID',
    'PayloadNotJsonError: PAYLOAD_NOT_JSON',
    'PayloadTooLargeError: PAYLOAD_TOO_LARGE',
    'ResultNotKeptError: RESULT_NOT_KEPT',
  ].map((error) => `${error}: ${QUOTED_NAME}:? `),
];
/** The error of a step follows the beginning of its `StepFailedError`, and may be one of ours again. */
const OWN_BEGINNING = new RegExp(`^(?:${OWN_BEGINNINGS.join('|')}){1,3}`);

/** `redactSecrets` for a text that begins with the error's class, as a stack or a stored error does. */
export function redactErrorText(text: string): string {
  const [own = ''] = OWN_BEGINNING.exec(text) ?? [];
  return withoutUrlCredentials(own) + redactSecrets(text.slice(own.length));
}

/** The message of what was thrown, for a log line. */
export function redactedMessage(error: unknown): string {
  const { name, message } = describeError(error);
  // These errors quote nothing but the name or id that was asked for.
  if (error instanceof RatchetError && error.code.endsWith('_NOT_FOUND')) return message;
  const text = `${name}: ${message}`;
  return OWN_BEGINNING.test(text) ? redactErrorText(text).slice(`${name}: `.length) : redactSecrets(message);
}

/** The class, the start of the message and the code of what was thrown, for a log line. */
export function redactedHeadline(error: unknown): string {
  return redactErrorText(errorHeadline(error));
}
