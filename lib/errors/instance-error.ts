/**
 * The error of named instances. The package does not export the class, so users recognize the error by its code.
 */
import { RatchetError } from './ratchet-error.js';

export type InstanceErrorCode = 'INSTANCE_CONFLICT' | 'UNKNOWN_INSTANCE' | 'WRONG_INSTANCE';

export class InstanceError extends RatchetError {
  constructor(
    readonly code: InstanceErrorCode,
    message: string,
  ) {
    super(`${code}: ${message}`);
  }
}
