/** What a command is, and what it is given. It prints nothing itself: it returns an answer in both forms. */
import type { Exit } from './failure.js';
import type { Arguments, Flag, FlagName } from './flags.js';
import type { Session } from './session.js';

export interface Command {
  readonly summary: string;
  /** The ways to call it: what follows its name, and what that does. */
  readonly forms: readonly (readonly [words: string, meaning: string])[];
  /** Beside the common ones. */
  readonly flags?: readonly FlagName[];
  /** Those of its flags that mean something else here than elsewhere. None of them is a filter. */
  readonly ownFlags?: Partial<Record<FlagName, Flag>>;
  /** How many words may follow its name. None, unless it says so. */
  readonly maxWords?: number;
  run(call: Call): Answer | Promise<Answer>;
}

export interface Call {
  /** Those after the command's name. */
  readonly words: readonly string[];
  /** The same words with the white space at their ends, which may be part of a name. */
  readonly exactWords: readonly string[];
  readonly flags: Arguments;
  readonly session: Session;
  /** Ends the command with a mistake and its forms. */
  readonly misused: (mistake: string) => never;
  /** From this call on, Ctrl-C aborts the signal instead of ending the process. */
  readonly interruption: () => AbortSignal;
}

export interface Answer {
  readonly json: unknown;
  readonly lines: readonly string[];
  /** What to do next. On stderr, so that a pipe gets rows only. */
  readonly hints?: readonly string[];
  readonly exit?: Exit;
  /** What goes on after the answer is printed. */
  readonly afterwards?: () => Promise<void>;
}
