/**
 * Defines the exit codes, and turns any thrown value into an exit code and a message. run.ts and bin.ts print the
 * result. Scripts depend on the exit codes and on their names (`error.kind` in JSON), so neither may change.
 */
import { isRatchetError } from '../errors/catalogue.js';
import { errorMessage, errorText } from '../errors/describe-error.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { wrongValue } from '../errors/wording.js';
import { redactSecrets } from '../support/logging/redact-secrets.js';
import { explainRefusal } from '../nest/store-by-url.js';
import { kebab } from './text.js';

export const EXIT = {
  done: 0,
  /** The schema is missing or needs migrations. Only `status` uses this code. */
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

/**
 * An error that ends a command with an exit code and a message. Secrets in the message are redacted. Only the command
 * line throws this error, so apps never see it.
 */
export class Failure extends Error {
  readonly lines: readonly string[];
  /** The instance on which the command failed, if the `--config` file exports instances. */
  instance?: string;
  /** The instances that could not be searched. */
  missing?: readonly string[];
  /** True if the database has answered that the requested thing does not exist. */
  isNotFound?: boolean;

  constructor(
    readonly exit: Exit,
    ...lines: readonly (string | RatchetError)[]
  ) {
    const shown = lines.map((line) => (typeof line === 'string' ? redactSecrets(line) : errorMessage(line)));
    super(shown.join('\n'));
    this.lines = shown;
  }
}

/** Returns the JSON fields that say which instances a result lacks. */
export function incompleteFields(missing: readonly string[] = []): object {
  return missing.length > 0 ? { incomplete: true, missing } : {};
}

export function failureOf(error: unknown): Failure {
  if (error instanceof Failure) return error;
  if (isRatchetError(error, 'INVALID_JOB_FILTER') || isRatchetError(error, 'INVALID_ACTION')) {
    const name = kebab(error.path.replace(/^options\.|\[\d+\]/g, ''));
    return new Failure('usage', `${name} ${wrongValue(error.value, error.allowed)}`);
  }
  if (!(error instanceof RatchetError)) return new Failure('crash', ...errorText(error).split('\n'));
  const refusal = explainRefusal(error);
  if (refusal) return new Failure('database', ...refusal);
  if (error.code === 'BULK_INTERRUPTED')
    return new Failure('database', error.message, ...failureOf(error.cause).lines);
  if (/^(STORE|SCHEMA|DATABASE)_/.test(error.code)) return new Failure('database', error.message);
  const failure = new Failure(error.code.startsWith('INVALID_') ? 'usage' : 'refused', error);
  return Object.assign(failure, { isNotFound: error.code.endsWith('_NOT_FOUND') });
}
