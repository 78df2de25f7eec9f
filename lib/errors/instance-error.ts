/** The errors of named instances. The package does not export the classes, so users recognize the errors by their codes. */
import { RatchetError } from './ratchet-error.js';
import { withFullStop } from './wording.js';

/**
 * Two instances share a database and schema, or both have `adoptCron`, or a group has the name of an instance, or an
 * instance depends on `RatchetInstances`.
 */
export class InstanceConflictError extends RatchetError {
  readonly code = 'INSTANCE_CONFLICT';

  constructor(message: string) {
    super(`INSTANCE_CONFLICT: ${message}`);
  }
}

/** The app has no instance or group of that name. The message lists those that it has. */
export class UnknownInstanceError extends RatchetError {
  readonly code = 'UNKNOWN_INSTANCE';

  constructor(message: string) {
    super(`UNKNOWN_INSTANCE: ${message}`);
  }
}

/** A job, signal or schedule belongs to another instance. Use the scheduler of that instance. */
export class WrongInstanceError extends RatchetError {
  readonly code = 'WRONG_INSTANCE';

  constructor(message: string) {
    super(`WRONG_INSTANCE: ${message}`);
  }
}

/**
 * Adds the name of a named instance to the message of a boot error, and returns the same error. Shards often have
 * databases of the same name, so the error would not say which one failed.
 */
export function withInstanceName(error: unknown, instance: string | undefined): unknown {
  if (instance === undefined || !(error instanceof RatchetError) || error instanceof InstanceConflictError)
    return error;
  const { message, stack } = error;
  error.message = `${withFullStop(message)} This error is from the instance "${instance}".`;
  if (stack) error.stack = stack.replace(message, () => error.message);
  return error;
}
