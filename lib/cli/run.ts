/**
 * Runs one command line: finds the command, validates its flags, and builds the help. bin.ts calls `run`.
 * The help, the version and these usage errors must appear at once, so only execute.ts may import Nest or a store.
 */
import { showValue } from '../errors/wording.js';
import { PROGRAM } from '../store/findings/fixes.js';
import { PACKAGE_VERSION } from '../support/package-version.js';
import type { CommandResult } from './command.js';
import type { Invocation } from './execute.js';
import { crashOf, EXIT, Failure, SHELL_QUOTES } from './failure.js';
import { Arguments, COMMON_FLAGS, FILTER_FLAGS, type FlagName, FLAGS, formatFlag } from './flags.js';
import { printFailure, printResult, type Terminal } from './output.js';
import { type CommandSyntax, isCommandName, SYNTAX } from './syntax.js';
import { aligned, notFoundMessage, paragraphs, section } from './text.js';

/** Runs the command that `argv` names, and returns the exit code. */
export async function run(argv: readonly string[], terminal: Terminal): Promise<number> {
  const flags = new Arguments(argv);
  try {
    const request = readCommandLine(flags);
    if ('lines' in request) return printResult(request, flags, terminal);
    // A missing peer dependency makes this import fail, which counts as a crash.
    const { execute } = await import('./execute.js');
    return await execute(request, terminal);
  } catch (error) {
    return printFailure(error instanceof Failure ? error : crashOf(error), flags, terminal);
  }
}

/** Returns the command to run, or the finished result if the user has asked for the help or the version. */
function readCommandLine(flags: Arguments): Invocation | CommandResult {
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
  if (!isCommandName(name))
    throw new Failure(
      'usage',
      notFoundMessage('command', typed, Object.keys(SYNTAX)),
      `For help, run: ${PROGRAM} --help`,
    );
  const command: CommandSyntax = SYNTAX[name];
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
      `There are too many arguments. Put the payload in quotes, so that the shell does not split it. ${SHELL_QUOTES}`,
    );
  if (surplus !== undefined) throwUsageError(`Unexpected argument ${showValue(surplus)}.`);
  const exactWords = flags.exactWords.slice(1);
  // An empty job id gets the command's own error, because the advice for a missing id says how to select all jobs.
  const takesFilter = FILTER_FLAGS.every((flag) => command.flags?.includes(flag));
  const isMissing = takesFilter ? words.length === 0 && !flags.hasFilter : !exactWords[0];
  if (command.missingWord && isMissing) throwUsageError(command.missingWord);
  return { name, words, exactWords, flags, throwUsageError };
}

function helpResult(lines: readonly string[]): CommandResult {
  return { json: { help: lines.join('\n') }, lines };
}

function overview(): string[] {
  return paragraphs(
    [`Usage: ${PROGRAM} COMMAND [FLAGS]`],
    section('Commands', aligned(Object.entries(SYNTAX).map(([name, { summary }]) => [name, summary]))),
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

function helpOf(name: string, command: CommandSyntax): string[] {
  const { summary, flags = [], ownFlags } = command;
  const filters = filtersOf(command);
  return paragraphs(
    [summary],
    usageOf(name, command),
    flagsHelp('FILTER (a job must match all flags; separate the items of a LIST with commas)', filters),
    flagsHelp('Flags', [...flags.filter((flag) => !filters.includes(flag)), ...COMMON_FLAGS], ownFlags),
  );
}

function filtersOf({ flags = [], ownFlags }: CommandSyntax): FlagName[] {
  return flags.filter((flag) => FILTER_FLAGS.includes(flag) && !ownFlags?.[flag]);
}

function usageOf(name: string, { usages: forms }: CommandSyntax): string[] {
  return section('Usage', aligned(forms.map(([words, meaning]) => [`${PROGRAM} ${name} ${words}`, meaning])));
}

function flagsHelp(title: string, names: readonly FlagName[], own?: CommandSyntax['ownFlags']): string[] {
  const rows = names.map((name) => {
    const { short, value = '', help } = own?.[name] ?? FLAGS[name];
    return [`${formatFlag(name)}${short ? `, -${short}` : ''} ${value}`, help];
  });
  return section(title, aligned(rows));
}
