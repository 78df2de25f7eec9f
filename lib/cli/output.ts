/** Prints results and failures, for run.ts and execute.ts. Commands never print, so all of their output is escaped here. */
import type { CommandResult } from './command.js';
import { EXIT, type Failure, incompleteFields } from './failure.js';
import type { Arguments } from './flags.js';
import { instanceTitle, safeJson, safeLines, section } from './text.js';

/**
 * The access to the process that `run` needs, such as its output and environment. Tests pass their own implementation.
 */
export interface Terminal {
  readonly env: NodeJS.ProcessEnv;
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  /** True if `err` writes to a terminal, on which long commands show their progress. */
  readonly isTty?: boolean;
  readonly interruption: () => AbortSignal;
}

/** Returns the exit code. */
export function printResult(
  { json, lines, hints = [], exit = 'done' }: CommandResult,
  flags: Arguments,
  { out, err }: Terminal,
): number {
  out(flags.has('json') ? safeJson(json) : safeLines(lines));
  err(safeLines(hints));
  return EXIT[exit];
}

/** Returns the exit code. */
export function printFailure(
  { exit, message, lines, instance, missing }: Failure,
  flags: Arguments,
  { out, err }: Terminal,
): number {
  if (flags.has('json'))
    out(safeJson({ instance, ...incompleteFields(missing), error: { kind: exit, message } }));
  err(safeLines(instance === undefined ? lines : section(instanceTitle(instance), lines)));
  return EXIT[exit];
}
