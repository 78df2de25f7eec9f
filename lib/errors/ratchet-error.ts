/** The base class of all errors. catalogue.ts lists the errors, and creates most of them. */

/** Marks Ratchet's errors for `isRatchetError`. All realms and all copies of the package share a registered symbol. */
export const RATCHET_ERROR_MARK = Symbol.for('nestjs-ratchet.error');

/**
 * The base class of every error that Ratchet throws. Use `isRatchetError` instead of `instanceof`, because a code
 * stays the same across versions, across copies of the package, and inside Jest.
 */
export abstract class RatchetError extends Error {
  /** Identifies the kind of error, such as `JOB_TIMEOUT`. Codes never change, and docs/errors.md lists all of them. */
  abstract readonly code: string;
  /** True if the same call may succeed when you repeat it unchanged. */
  readonly retryable: boolean = false;

  static {
    Object.defineProperty(this.prototype, RATCHET_ERROR_MARK, { value: true });
  }

  constructor(message: string, options?: { cause?: unknown }) {
    super(message, options);
    this.name = new.target.name;
  }
}
