/**
 * Defines what a command receives and returns. The files in commands/ implement `Command`, and execute.ts calls them.
 * A command never prints. It returns its output both as JSON and as lines of text, and output.ts prints one of the two.
 */
import type { Exit } from './failure.js';
import type { Arguments } from './flags.js';
import type { Progress } from './progress.js';
import type { App, Session } from './session.js';

/** The code that runs a command. The help text and the flags of each command are in syntax.ts. */
export interface Command {
  /** True if the positional argument selects data, and is not trimmed. */
  readonly hasExactWord?: boolean;
  /** True if the command runs on the default instance when no instance is chosen. Other commands then ask for a choice. */
  readonly usesDefaultInstance?: boolean;
  /** The reason why the command cannot run on a group. All other commands run on every member. */
  readonly needsOneMember?: string;
  /** Returns the id by which the command's instance can be found, if the arguments have such an id. */
  lookup?(call: CommandContext): Lookup | undefined;
  /** Returns true if the arguments filter by an id, so that the command runs on all instances unless one is chosen. */
  searchesAll?(call: CommandContext): boolean;
  /** True if a program reads the output, so that no heading with the name of the instance may be added. */
  readonly hasRawOutput?: boolean;
  run(call: CommandContext): CommandResult | Promise<CommandResult>;
  /** Replaces `run` if the `--config` file exports instances. Gets the chosen instances, or else all of them. */
  runTogether?(call: CommandContext, instances: readonly Instance[]): Promise<CommandResult>;
}

/** One instance of the `--config` file. */
export interface Instance {
  readonly name: string;
  readonly group: string | undefined;
  readonly session: Session;
}

/** An id to search for in all instances. */
export interface Lookup {
  /** The kind of object that has this id, such as `job`. Messages use this word. */
  readonly thing: string;
  readonly id: string;
  /** True if no two instances can have the same id. */
  readonly isUnique: boolean;
  readonly isIn: (app: App) => Promise<boolean>;
  /** A fallback for an id that no instance has. For example, a spare instance knows the jobs in its spool. */
  readonly isKnownTo?: (app: App) => Promise<boolean>;
}

export interface CommandContext {
  /** The positional arguments after the command's name, trimmed. */
  readonly words: readonly string[];
  /** The positional arguments without trimming, because leading or trailing white space may be part of a name. */
  readonly exactWords: readonly string[];
  readonly flags: Arguments;
  /** The value of `--cursor`, or this member's part of the cursor of a group. */
  readonly cursor: string | undefined;
  /** The name of the group, if the command runs on its members. */
  readonly group?: string | undefined;
  readonly session: Session;
  /** Throws a usage error that shows the given message and the usage lines of the command. */
  readonly throwUsageError: (mistake: string) => never;
  /** Returns an abort signal. After this call, Ctrl-C aborts that signal instead of ending the process. */
  readonly interruption: () => AbortSignal;
  readonly progress: Pick<Progress, 'watch'>;
}

export interface CommandResult {
  readonly json: unknown;
  readonly lines: readonly string[];
  /** Suggestions for what to do next. Hints are printed to stderr, so that a pipe receives only the result. */
  readonly hints?: readonly string[];
  readonly exit?: Exit;
  /** Work that continues after the result has been printed, such as serving the dashboard. */
  readonly afterwards?: () => Promise<void>;
  /** The numbers that are added up over a group. */
  readonly counts?: Readonly<Record<string, number | undefined>>;
  readonly isEstimated?: boolean;
  /** True if nothing has matched the user's values. If this is left out, `counts` or `page` decide. */
  readonly isEmpty?: boolean;
  /** The rows that are merged over a group, with the hints that still apply to the merged page. */
  readonly page?: Page & { readonly list: List; readonly hints?: readonly string[] };
}

export interface Page<Row = { readonly id: string }> {
  readonly rows: readonly Row[];
  readonly cursor: string | undefined;
  /** True if the search stopped before the page was full. */
  readonly partial?: boolean;
}

/** A kind of list that has pages. On a group, each row that `show` gets also has the field `instance`. */
export interface List<Row = { readonly id: string }> {
  /** True if the rows are sorted by descending UUID. The rows of other lists follow member by member. */
  readonly isNewestFirst?: boolean;
  cursorAfter(id: string): string;
  show(page: Page<Row>): CommandResult;
}
