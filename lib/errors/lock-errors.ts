/** The errors that `RatchetLocks` throws. */
import { RatchetError } from './ratchet-error.js';
import { wrongValue } from './wording.js';

/** An argument passed to `RatchetLocks` is invalid. */
export class InvalidLockArgumentError extends RatchetError {
  override readonly code = 'INVALID_LOCK_ARGUMENT';

  constructor(
    readonly argument: string,
    readonly value: unknown,
    /**
     * The part of the message that says which values are valid (such as "a string") or which rule was broken (such as
     * "cannot be combined with …").
     */
    readonly allowed: string,
  ) {
    super(`INVALID_LOCK_ARGUMENT: RatchetLocks: ${argument} ${wrongValue(value, allowed)}`);
  }
}

/** `RatchetLocks` needs a `lockStore` with `fencedLeases()`. See docs/locks.md. */
export class FencingUnsupportedError extends RatchetError {
  override readonly code = 'FENCING_UNSUPPORTED';

  constructor(store: string) {
    super(
      `FENCING_UNSUPPORTED: RatchetLocks needs fencing tokens, but the lockStore ${store} does not provide them. ` +
        'Implement fencedLeases() in that store, or use the default lockStore.',
    );
  }
}
