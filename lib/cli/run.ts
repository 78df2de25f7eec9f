/**
 * Runs one command line: finds the command, validates its flags, prints the result and returns the exit code. This file
 * also lists all commands and builds the help. bin.ts calls `run`.
 * Commands never print, so all of their output is escaped here.
 */
import { Logger } from '@nestjs/common';
import { UNREADABLE } from '../encryption/values.js';
import { showValue } from '../errors/wording.js';
import { errorMessage } from '../errors/describe-error.js';
import { PACKAGE_VERSION } from '../nest/boot-checks.js';
import { PROGRAM } from '../store/findings/fixes.js';
import type { CommandResult, Command } from './command.js';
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
import { loadEnvFiles, urlWarning } from './env-file.js';
import { EXIT, Failure, failureOf, incompleteFields } from './failure.js';
import { Arguments, COMMON_FLAGS, FILTER_FLAGS, type FlagName, FLAGS, formatFlag } from './flags.js';
import { runOnInstances } from './instances.js';
import { describePadded, hasMatchedNothing } from './padded-values.js';
import { Progress } from './progress.js';
import { Session } from './session.js';
import { aligned, instanceTitle, notFoundMessage, paragraphs, safeJson, safeLines, section } from './text.js';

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

export const COMMANDS: ReadonlyMap<string, Command> = new Map(
  Object.entries({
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
  }),
);

/** Runs the command that `argv` names, and returns the exit code. */
export async function run(argv: readonly string[], terminal: Terminal): Promise<number> {
  const { env, out, err } = terminal;
  const flags = new Arguments(argv);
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
    const {
      json,
      lines,
      hints = [],
      exit = 'done',
      afterwards,
    } = await runCommand(flags, session, terminal, warn, progress).finally(() => progress.stop());
    out(flags.has('json') ? safeJson(json) : safeLines(lines));
    const keyAdvice = lines.some((line) => line.includes(UNREADABLE)) ? session.keyAdvice : undefined;
    err(safeLines(keyAdvice ? [...hints, `Some values are encrypted. ${keyAdvice}`] : hints));
    await afterwards?.();
    return EXIT[exit];
  } catch (error) {
    const { exit, message, lines, instance, missing } = failureOf(error);
    if (flags.has('json'))
      out(safeJson({ instance, ...incompleteFields(missing), error: { kind: exit, message } }));
    err(safeLines(instance === undefined ? lines : section(instanceTitle(instance), lines)));
    return EXIT[exit];
  } finally {
    await session.close();
  }
}

async function runCommand(
  flags: Arguments,
  session: Session,
  { env, interruption }: Terminal,
  warn: (line: string) => void,
  progress: Progress,
): Promise<CommandResult> {
  if (flags.hasMisplacedUrl())
    throw new Failure(
      'usage',
      'A database URL is not allowed here. Pass it with --url, or set DATABASE_URL.',
    );
  const isHelp = flags.words[0]?.toLowerCase() === 'help';
  const [typed, ...words] = flags.words.slice(isHelp ? 1 : 0);
  const wantsHelp = isHelp || flags.has('help');
  const ambiguity = wantsHelp || flags.has('version') ? flags.findAmbiguousValue() : undefined;
  if (ambiguity) throw new Failure('usage', ambiguity);
  if (typed === undefined) {
    if (wantsHelp) return helpResult(overview());
    if (flags.has('version')) return { json: { version: PACKAGE_VERSION }, lines: [PACKAGE_VERSION] };
    throw new Failure(
      'usage',
      flags.findUsageError([...COMMON_FLAGS, 'version']) ?? 'Specify a command.',
      '',
      ...overview(),
    );
  }
  const name = typed.toLowerCase();
  const command = COMMANDS.get(name);
  if (!command)
    throw new Failure(
      'usage',
      notFoundMessage('command', typed, [...COMMANDS.keys()]),
      `For help, run: ${PROGRAM} --help`,
    );
  if (wantsHelp) return helpResult(helpOf(name, command));
  const throwUsageError = (mistake: string): never => {
    throw new Failure(
      'usage',
      ...paragraphs([mistake], usageOf(name, command), [`For help, run: ${PROGRAM} ${name} --help`]),
    );
  };
  const mistake = flags.findUsageError([...(command.flags ?? []), ...COMMON_FLAGS], filtersOf(command));
  if (mistake) throwUsageError(mistake);
  const surplus = words[command.maxWords ?? 0];
  // The shell splits a payload at its spaces, so the argument may be a part of the payload.
  if (surplus !== undefined && flags.has('payload'))
    throwUsageError(
      'There are too many arguments. Put the payload in quotes, so that the shell does not split it.',
    );
  if (surplus !== undefined) throwUsageError(`Unexpected argument ${showValue(surplus)}.`);
  const inFiles = loadEnvFiles(flags.texts('envFile'), env);
  const warning = urlWarning(inFiles.get('DATABASE_URL'), env['DATABASE_URL']);
  if (warning && !flags.has('url')) warn(warning);
  // The members of a group share one signal, so that Ctrl-C also stops a member that connects late.
  let interrupted: AbortSignal | undefined;
  const exactWords = flags.exactWords.slice(1);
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

function helpResult(lines: readonly string[]): CommandResult {
  return { json: { help: lines.join('\n') }, lines };
}

function overview(): string[] {
  return paragraphs(
    [`Usage: ${PROGRAM} COMMAND [FLAGS]`],
    section('Commands', aligned([...COMMANDS].map(([name, { summary }]) => [name, summary]))),
    flagsHelp('Flags', [...COMMON_FLAGS, 'version']),
    section(
      'Exit codes',
      aligned([
        [EXIT.done, 'success'],
        [EXIT.behind, 'the schema is missing or needs migrations ("status" only)'],
        [EXIT.usage, 'the command, a flag or an argument is invalid'],
        [EXIT.database, 'the database is unreachable, rejected the request, or needs migrations'],
        [
          EXIT.refused,
          'the job, batch, lane, node, schedule or limit does not exist, or the current state does not allow the action',
        ],
        [EXIT.unconfirmed, 'only a preview was shown, because --yes is missing'],
        [EXIT.critical, 'a critical problem was found ("diagnose" only)'],
        [EXIT.crash, 'the command crashed'],
        [EXIT.interrupted, 'the command was interrupted'],
      ]),
    ),
    [`For help on a command, run: ${PROGRAM} COMMAND --help`],
  );
}

function helpOf(name: string, command: Command): string[] {
  const { summary, flags = [], ownFlags } = command;
  const filters = filtersOf(command);
  return paragraphs(
    [summary],
    usageOf(name, command),
    flagsHelp('FILTER (a job must match all flags; separate the items of a LIST with commas)', filters),
    flagsHelp('Flags', [...flags.filter((flag) => !filters.includes(flag)), ...COMMON_FLAGS], ownFlags),
  );
}

function filtersOf({ flags = [], ownFlags }: Command): FlagName[] {
  return flags.filter((flag) => FILTER_FLAGS.includes(flag) && !ownFlags?.[flag]);
}

function usageOf(name: string, { usages: forms }: Command): string[] {
  return section('Usage', aligned(forms.map(([words, meaning]) => [`${PROGRAM} ${name} ${words}`, meaning])));
}

function flagsHelp(title: string, names: readonly FlagName[], own?: Command['ownFlags']): string[] {
  const rows = names.map((name) => {
    const { short, value = '', help } = own?.[name] ?? FLAGS[name];
    return [`${formatFlag(name)}${short ? `, -${short}` : ''} ${value}`, help];
  });
  return section(title, aligned(rows));
}
