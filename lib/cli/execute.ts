/**
 * Runs a command whose command line is valid, prints the result, and closes the session. run.ts loads this file only
 * then, because it imports Nest and the whole engine.
 */
import { Logger } from '@nestjs/common';
import { UNREADABLE } from '../encryption/values.js';
import { errorMessage } from '../errors/describe-error.js';
import type { Command, CommandContext, CommandResult } from './command.js';
import {
  abandon,
  cancel,
  deleteSchedule,
  discard,
  drain,
  move,
  pause,
  redrive,
  resume,
  runNow,
  trigger,
} from './commands/actions.js';
import { diagnose, status } from './commands/cluster.js';
import { dashboard } from './commands/dashboard.js';
import { enqueue } from './commands/enqueue.js';
import { explain, jobs } from './commands/jobs.js';
import { LIMIT_ACTIONS, limits } from './commands/limits.js';
import { migrate, sql } from './commands/migrations.js';
import { removeTenant } from './commands/remove-tenant.js';
import { rotateKey } from './commands/rotate-key.js';
import { schedules } from './commands/schedules.js';
import { batch, fork, signal, steps } from './commands/steps.js';
import { stopArchiving } from './commands/stop-archiving.js';
import { checkUrlOfFiles, loadEnvFiles } from './env-file.js';
import { failureOf } from './failure-of.js';
import { runOnInstances } from './instances.js';
import { printFailure, printResult, type Terminal } from './output.js';
import { describePadded, hasMatchedNothing } from './padded-values.js';
import { Progress } from './progress.js';
import { Session } from './session.js';
import { type CommandName, SYNTAX } from './syntax.js';
import { safeLines } from './text.js';

const COMMANDS: Readonly<Record<CommandName, Command>> = {
  status,
  diagnose,
  jobs,
  explain,
  steps,
  batch,
  schedules,
  limits,
  dashboard,
  enqueue,
  trigger,
  'delete-schedule': deleteSchedule,
  cancel,
  abandon,
  redrive,
  fork,
  discard,
  'run-now': runNow,
  move,
  pause,
  resume,
  drain,
  signal,
  ...LIMIT_ACTIONS,
  'rotate-key': rotateKey,
  'remove-tenant': removeTenant,
  'stop-archiving': stopArchiving,
  migrate,
  sql,
};

/** A command line that has passed the checks of run.ts. */
export interface Invocation extends Pick<
  CommandContext,
  'words' | 'exactWords' | 'flags' | 'throwUsageError'
> {
  readonly name: CommandName;
}

/** Returns the exit code. */
export async function execute(invocation: Invocation, terminal: Terminal): Promise<number> {
  const { env, err } = terminal;
  const { flags } = invocation;
  const session = new Session(flags, env);
  const progress = new Progress(terminal.isTty && !flags.has('json') ? err : undefined);
  const warn = (line: unknown, ...more: unknown[]): void => {
    // Nest passes the logger's context as the last argument. Ratchet's own log lines are already redacted, but lines
    // that the `--config` file logs are not.
    const context = more.at(-1);
    const isOurs = typeof line === 'string' && typeof context === 'string' && context.startsWith('Ratchet');
    progress.erase();
    err(safeLines([`Warning: ${isOurs ? line : errorMessage(line)}`]));
  };
  Logger.overrideLogger({ log: () => undefined, warn, error: warn });
  try {
    const result = await runCommand(invocation, session, terminal, warn, progress).finally(() =>
      progress.stop(),
    );
    const keyAdvice = result.lines.some((line) => line.includes(UNREADABLE)) ? session.keyAdvice : undefined;
    const hints = [
      ...(result.hints ?? []),
      ...(keyAdvice ? [`Some values are encrypted. ${keyAdvice}`] : []),
    ];
    const code = printResult({ ...result, hints }, flags, terminal);
    await result.afterwards?.();
    return code;
  } catch (error) {
    return printFailure(failureOf(error), flags, terminal);
  } finally {
    await session.close();
  }
}

async function runCommand(
  { name, words, exactWords, flags, throwUsageError }: Invocation,
  session: Session,
  { env, interruption }: Terminal,
  warn: (line: string) => void,
  progress: Progress,
): Promise<CommandResult> {
  const command = { ...SYNTAX[name], ...COMMANDS[name] };
  const inFiles = loadEnvFiles(flags.texts('envFile'), env);
  const warning = !flags.has('url') && checkUrlOfFiles(inFiles.get('DATABASE_URL'), env['DATABASE_URL']);
  if (warning) warn(warning);
  // The members of a group share one signal, so that Ctrl-C also stops a member that connects late.
  let interrupted: AbortSignal | undefined;
  const result = await runOnInstances(command, {
    words,
    exactWords,
    flags,
    cursor: flags.text('cursor'),
    session,
    throwUsageError,
    progress,
    interruption: () => (interrupted ??= interruption()),
  });
  const padded = describePadded([...flags.exactValues, ...(command.hasExactWord ? exactWords : [])]);
  if (padded.length === 0 || flags.has('cursor') || !hasMatchedNothing(result)) return result;
  const { hints = [], exit = 'done' } = result;
  return {
    ...result,
    hints: [...hints, 'Nothing matches.', ...padded],
    exit: exit === 'done' ? 'refused' : exit,
  };
}
