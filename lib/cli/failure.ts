/**
 * Defines the exit codes, and the error that ends a command with one of them.
 * Scripts depend on the exit codes and on their names (`error.kind` in JSON), so neither may change.
 */
import { errorMessage, errorText } from '../errors/describe-error.js';
import type { RatchetError } from '../errors/ratchet-error.js';
import { redactSecrets } from '../support/logging/redact-secrets.js';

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

/** The advice for a `--payload` that did not arrive as JSON. No way of quoting works in every shell, but a file does. */
export const SHELL_QUOTES =
  'If your shell removes quotes, as cmd.exe and PowerShell can, save the JSON in a file, and pass --payload-file FILE.';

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

export function crashOf(error: unknown): Failure {
  return new Failure('crash', ...errorText(error).split('\n'));
}
