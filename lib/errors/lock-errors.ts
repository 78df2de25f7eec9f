/** Errors of `RatchetLocks`. */
import { RatchetError } from './ratchet-error.js';
import { wrongValue } from './wording.js';

/** An argument of `RatchetLocks` that cannot be right. */
export class InvalidLockArgumentError extends RatchetError {
  override readonly code = 'INVALID_LOCK_ARGUMENT';

  constructor(
    readonly argument: string,
    readonly value: unknown,
    readonly allowed: string,
  ) {
    super(`INVALID_LOCK_ARGUMENT: RatchetLocks: ${argument} ${wrongValue(value, allowed)}`);
  }
}

/** The app's own `lockStore` gives no fencing tokens. */
export class FencingUnsupportedError extends RatchetError {
  override readonly code = 'FENCING_UNSUPPORTED';

  constructor(store: string) {
    super(
      `FENCING_UNSUPPORTED: RatchetLocks: the lockStore ${store} gives no fencing tokens; ` +
        'implement its fencedLeases(), or use the default lockStore',
    );
  }
}
