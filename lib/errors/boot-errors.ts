/**
 * The errors that stop the application from starting: invalid options, a wrong module setup, or an unusable DataSource.
 * Most are thrown while Nest creates `RatchetModule`.
 */
import { RatchetError } from './ratchet-error.js';

/** One invalid option in an {@link InvalidOptionError}. */
export interface OptionProblem {
  /** The path of the option, such as `lanes.mail.concurrency`. */
  readonly option: string;
  /**
   * The problem, as a sentence without its subject, such as `must be an object.` The message puts `option` before it.
   */
  readonly problem: string;
}

/** Options of a module are invalid. The message and `problems` list all of them. See docs/configuration.md. */
export class InvalidOptionError extends RatchetError {
  override readonly code = 'INVALID_OPTION';

  constructor(
    readonly problems: readonly OptionProblem[],
    options?: { cause?: unknown },
    /** The module or function that received the options. Each line of the message starts with this name. */
    owner = 'RatchetModule',
  ) {
    const lines = problems.map(({ option, problem }) => `${owner}: ${option} ${problem}`);
    super(`INVALID_OPTION: ${lines.join('\n  ')}`, options);
  }
}
