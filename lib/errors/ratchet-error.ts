/**
 * The base class of all errors. Users compare the `code` of an error, so a released code must never change.
 * `npm run docs:tables` copies the first paragraph of each subclass's doc comment to docs/errors.md.
 */

/**
 * The base class of every error that Ratchet throws. Compare `code` instead of using `instanceof`, because a code
 * stays the same across versions, across copies of the package, and inside Jest.
 */
export abstract class RatchetError extends Error {
  /** Identifies the kind of error, such as `JOB_TIMEOUT`. Codes never change, and docs/errors.md lists all of them. */
  abstract readonly code: string;
  /** True if the same call may succeed when you repeat it unchanged. */
  readonly retryable: boolean = false;

  constructor(message: string, options?: { cause?: unknown }) {
    super(message, options);
    this.name = new.target.name;
  }
}
