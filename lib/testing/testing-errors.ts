/** The errors that `RatchetTestingModule`, `RatchetTester` and `createJobContext` throw. */

import { RatchetError } from '../errors/ratchet-error.js';

/**
 * The test uses a feature that `RatchetTestingModule` does not have. Use `manualRatchet`, or `mockTransaction` for a
 * transactional handler or step.
 */
export class TestingNeedsDatabaseError extends RatchetError {
  override readonly code = 'TESTING_NEEDS_DATABASE';

  constructor(what: string);
  /** @param isTransactional - True if `what` says that a handler or step is transactional, and does not name a method or an option. */
  constructor(what: string, isTransactional: boolean);
  constructor(
    readonly what: string,
    isTransactional = false,
  ) {
    const subject = isTransactional ? `${what}, so it` : what;
    super(
      `TESTING_NEEDS_DATABASE: ${subject} needs a database, but RatchetTestingModule has none. ` +
        'Use RatchetModule with a real database, and wrap the builder: manualRatchet(Test.createTestingModule(…)).' +
        (isTransactional ? ' To run it on a mock instead, set the option mockTransaction.' : ''),
    );
  }
}
