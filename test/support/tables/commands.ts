/** Builds the tables of docs/command-line.md from the texts that `--help` prints. */
import { COMMON_FLAGS, FILTER_FLAGS, type FlagName, FLAGS, formatFlag } from '../../../lib/cli/flags.js';
import { type CommandSyntax, SYNTAX } from '../../../lib/cli/syntax.js';
import { code, codeList, type Table, type Tables } from './markdown.js';

type NamedCommand = CommandSyntax & { readonly name: string };

/** So many commands take these flags that the page lists them with the common flags. */
const GENERAL_FLAGS: readonly FlagName[] = [...COMMON_FLAGS, 'version', 'all', 'yes'];

export function commandTables(): Tables {
  const commands = Object.entries<CommandSyntax>(SYNTAX).map(([name, command]) => ({ ...command, name }));
  const isForLimits = ({ name }: NamedCommand) => name.includes('limit');
  const { enqueue } = SYNTAX;
  return {
    commands: summaryTable(commands.filter((command) => !isForLimits(command))),
    limits: usageTable(commands.filter(isForLimits)),
    flags: flagTable(GENERAL_FLAGS),
    filters: flagTable(FILTER_FLAGS),
    enqueue: flagTable(enqueue.flags, enqueue),
    'other-flags': otherFlagTable(commands.filter(({ name }) => name !== 'enqueue')),
  };
}

function summaryTable(commands: readonly NamedCommand[]): Table {
  const rows = commands.map(({ name, usages, summary }) => {
    const forms = usages.map(([words]) => words).filter((words) => words !== 'FILTER --yes');
    const written = forms.filter(Boolean).map((words) => (forms.includes('') ? `[${words}]` : words));
    return [code(name), codeList(written), toSentence(summary)];
  });
  return [['Command', 'Arguments', 'What it does'], ...rows];
}

function usageTable(commands: readonly NamedCommand[]): Table {
  const rows = commands.flatMap(({ name, usages }) =>
    usages.map(([words, meaning]) => [code(`${name} ${words}`.trim()), toSentence(meaning)]),
  );
  return [['Command', 'What it does'], ...rows];
}

function flagTable(flags: readonly FlagName[], command?: CommandSyntax): Table {
  return [['Flag', 'Meaning'], ...flags.map((flag) => flagCells(flag, command))];
}

/** Lists the flags that no other table has. Commands in which a flag has the same meaning share a row. */
function otherFlagTable(commands: readonly NamedCommand[]): Table {
  const rows = new Map<string, { cells: string[]; names: string[] }>();
  for (const command of commands) {
    const { name, flags = [] } = command;
    const takesFilter = FILTER_FLAGS.every((flag) => flags.includes(flag));
    const listed = [...GENERAL_FLAGS, ...(takesFilter ? FILTER_FLAGS : [])];
    for (const flag of flags.filter((each) => !listed.includes(each))) {
      const cells = flagCells(flag, command);
      const key = cells.join();
      rows.set(key, { cells, names: [...(rows.get(key)?.names ?? []), name] });
    }
  }
  return [
    ['Flag', 'Meaning', 'Commands'],
    ...[...rows.values()].map(({ cells, names }) => [...cells, codeList(names)]),
  ];
}

function flagCells(flag: FlagName, command?: CommandSyntax): string[] {
  const { value = '', short, help } = command?.ownFlags?.[flag] ?? FLAGS[flag];
  return [
    codeList([`${formatFlag(flag)} ${value}`.trim(), ...(short ? [`-${short}`] : [])]),
    toSentence(help),
  ];
}

/** The help is plain text. Its quotations, flags and environment variables become code, as does a list of values at its start. */
function toSentence(help: string): string {
  const text = help
    .replaceAll(/'"\w+"'|"([^"]+)"|--[a-z-]+|\b[A-Z]+_[A-Z]+\b|(?<= )-$/g, (match, quoted?: string) =>
      code(quoted ?? match),
    )
    .replace(/^(\w+, )+\w+ or \w+/, (values) => values.replaceAll(/\b(?!or\b)\w+/g, code));
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}
