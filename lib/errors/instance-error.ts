/** The errors of named instances. The package does not export the classes, so users recognize the errors by their codes. */
import { RatchetError } from './ratchet-error.js';

export class InstanceConflictError extends RatchetError {
  readonly code = 'INSTANCE_CONFLICT';

  constructor(message: string) {
    super(`INSTANCE_CONFLICT: ${message}`);
  }
}

export class UnknownInstanceError extends RatchetError {
  readonly code = 'UNKNOWN_INSTANCE';

  constructor(message: string) {
    super(`UNKNOWN_INSTANCE: ${message}`);
  }
}

export class WrongInstanceError extends RatchetError {
  readonly code = 'WRONG_INSTANCE';

  constructor(message: string) {
    super(`WRONG_INSTANCE: ${message}`);
  }
}
