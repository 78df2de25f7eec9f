/** The exit codes, and what a person and a script are told of whatever was thrown. */
import { InvalidActionError, InvalidJobFilterError } from '../errors/control-errors.js';
import { errorText } from '../errors/describe-error.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { wrongValue } from '../errors/wording.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { redactSecrets } from '../support/logging/redact-secrets.js';
import { explainRefusal } from '../nest/store-by-url.js';
import { kebab } from './text.js';

export const EXIT = {
  done: 0,
  /** Of `status` alone. */
  behind: 1,
  usage: 2,
  database: 3,
  refused: 4,
  unconfirmed: 5,
  critical: 6,
  crash: 70,
  interrupted: 130,
} as const;

export type Exit = keyof typeof EXIT;

/** Ends a command with words of the command line's own. It never reaches an app. */
export class Failure extends Error {
  readonly lines: readonly string[];

  constructor(
    readonly exit: Exit,
    ...lines: readonly (string | RatchetError)[]
  ) {
    const shown = lines.map((line) =>
      typeof line === 'string' ? redactSecrets(line) : redactedMessage(line),
    );
    super(shown.join('\n'));
    this.lines = shown;
  }
}

export function failureOf(error: unknown): Failure {
  if (error instanceof Failure) return error;
  if (error instanceof InvalidJobFilterError || error instanceof InvalidActionError) {
    const name = kebab(error.path.replace(/^options\.|\[\d+\]/g, ''));
    return new Failure('usage', `${name} ${wrongValue(error.value, error.allowed)}`);
  }
  if (!(error instanceof RatchetError)) return new Failure('crash', ...errorText(error).split('\n'));
  const refusal = explainRefusal(error);
  if (refusal) return new Failure('database', ...refusal);
  if (error.code === 'BULK_INTERRUPTED')
    return new Failure('database', error.message, ...failureOf(error.cause).lines);
  if (/^(STORE|SCHEMA|DATABASE)_/.test(error.code)) return new Failure('database', error.message);
  return new Failure(error.code.startsWith('INVALID_') ? 'usage' : 'refused', error);
}
