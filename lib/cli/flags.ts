/** Every flag with its help, and the reader of a command line. A flag without its value is refused, never taken for absent. */
import { accept, type InputRule, readInput } from '../support/input/reader.js';
import { InvalidActionError } from '../errors/control-errors.js';
import type { JobFilter } from '../jobs/job-filter.js';
import { type FilterKey, readFilterText } from '../admin/operator/filter-text.js';
import { kebab, noSuch } from './text.js';

export interface Flag {
  /** What the help calls its value. Absent: it takes none. */
  readonly value?: string;
  readonly short?: string;
  /** White space at the ends of its value is kept, because it may be part of a key or a name. */
  readonly isExact?: boolean;
  readonly help: string;
}

const FILTERS = {
  status: { value: 'LIST', help: 'pending, waiting, running, paused, succeeded, failed, canceled' },
  name: { value: 'LIST', isExact: true, help: 'names of job definitions' },
  lane: { value: 'LIST', isExact: true, help: 'lanes' },
  priority: { value: 'LIST', help: 'lowest, low, normal, high, critical' },
  tag: { value: 'LIST', isExact: true, help: 'tags, of which a job must have all' },
  id: { value: 'LIST', isExact: true, help: 'ids of jobs' },
  businessKey: { value: 'KEY', isExact: true, help: 'a business key' },
  under: { value: 'NAME', isExact: true, help: 'a limit that they are under; only live and failed jobs' },
  limitKey: { value: 'KEY', isExact: true, help: 'their key at that limit' },
  parentId: { value: 'ID', help: 'the job that enqueued them' },
  batch: { value: 'ID', help: 'the batch that they belong to' },
  errorGroup: { value: 'GROUP', help: 'a group that "jobs --errors" shows' },
  createdFrom: { value: 'TIME', help: 'enqueued since: 2026-11-30T14:00 (UTC), or 2h (ago)' },
  createdUntil: { value: 'TIME', help: 'enqueued before' },
  scheduledFrom: { value: 'TIME', help: 'due since' },
  scheduledUntil: { value: 'TIME', help: 'due before' },
  endedFrom: { value: 'TIME', help: 'ended since' },
  endedUntil: { value: 'TIME', help: 'ended before' },
} satisfies Record<FilterKey, Flag>;

const OTHERS = {
  yes: { short: 'y', help: 'act; without it, a change of many jobs is only previewed' },
  errors: { help: 'group the dead letter by error' },
  limit: { value: 'N', help: 'rows on a page, 1 to 1000 (default: 50)' },
  cursor: { value: 'TEXT', isExact: true, help: 'go on where the page before ended' },
  key: { value: 'KEY', isExact: true, help: 'one key of the limit' },
  payload: { value: 'JSON', help: 'what the signal carries; no schema checks it' },
  concurrency: { value: 'N', help: 'jobs at once; of a limit by key, for each key' },
  rate: { value: 'RATE', help: 'starts within a time, likewise: 100/1m, 25/s' },
  from: { value: 'N', help: 'the migration that the schema is at (default: 0, none)' },
  port: { value: 'N', help: 'on 127.0.0.1 (default: a free one)' },
  url: { value: 'URL', help: 'the database (default: DATABASE_URL)' },
  envFile: { value: 'FILE', help: 'read DATABASE_URL and other variables from a file such as .env' },
  schema: { value: 'NAME', help: "Ratchet's schema (default: ratchet)" },
  config: { value: 'FILE', help: "a module that exports the app's redact; payloads are hidden without it" },
  timeout: { value: 'DURATION', help: "how long to wait for the database's first answer (default: 5s)" },
  json: { help: 'print JSON, for scripts' },
  help: { short: 'h', help: 'print this help' },
  version: { short: 'v', help: 'print the version' },
} satisfies Record<string, Flag>;

export type FlagName = FilterKey | keyof typeof OTHERS;

export const FLAGS: Readonly<Record<FlagName, Flag>> = { ...FILTERS, ...OTHERS };
export const FILTER_FLAGS = Object.keys(FILTERS) as readonly FlagName[];
/** Those that every command takes. */
export const COMMON_FLAGS: readonly FlagName[] = [
  'url',
  'envFile',
  'schema',
  'config',
  'timeout',
  'json',
  'help',
];

const NAMES = Object.keys(FLAGS) as readonly FlagName[];

export function spelled(name: FlagName): string {
  return `--${kebab(name)}`;
}

interface TypedFlag {
  readonly name: FlagName | undefined;
  readonly typed: string;
  readonly value: string | undefined;
  /** It needs a value, and the next argument looks like a flag. */
  readonly isBeforeDash?: boolean;
}

/** No flag begins with a digit, so `-2h` and `-0.5` are values. */
const LOOKS_LIKE_FLAG = /^-(?!\.?\d)./s;

/** What was typed. Reading it never fails, so that `--json` and `--help` count beside a mistake; {@link mistake} tells it. */
export class Arguments {
  /** All that is no flag: the command first. */
  readonly words: readonly string[];
  /** The same words with the white space at their ends, which may be part of a name. */
  readonly exactWords: readonly string[];
  readonly #flags: TypedFlag[] = [];

  constructor(argv: readonly string[]) {
    const words: string[] = [];
    const rest = [...argv];
    for (let argument = rest.shift(); argument !== undefined; argument = rest.shift()) {
      if (argument === '--') words.push(...rest.splice(0));
      else if (LOOKS_LIKE_FLAG.test(argument)) this.#flags.push(readFlag(argument, rest));
      else words.push(argument);
    }
    this.exactWords = words;
    this.words = words.map((word) => word.trim());
  }

  /** The first mistake among the flags of a command that takes these. Only filters and `--env-file` may be repeated. */
  mistake(taken: readonly FlagName[], filters = FILTER_FLAGS): string | undefined {
    for (const flag of this.#flags) {
      const { name, typed, value } = flag;
      if (!name) return noSuch('flag', typed, taken.map(spelled));
      if (!taken.includes(name)) return `This command takes no ${typed}.`;
      const wanted = FLAGS[name].value;
      if (!wanted && value !== undefined) return `${typed} takes no value.`;
      if (wanted && !value) return missingValue(flag, wanted);
      if (wanted && name !== 'envFile' && !filters.includes(name) && this.#values(name).length > 1)
        return `${typed} is given twice.`;
    }
    return undefined;
  }

  /** The mistake in `--key -h`, where `-h` may be meant as the value. It must not end in the help and exit code 0. */
  ambiguity(): string | undefined {
    const flag = this.#flags.find(({ isBeforeDash }) => isBeforeDash);
    return flag?.name && missingValue(flag, FLAGS[flag.name].value ?? '');
  }

  /** Whether a URL stands where a message might quote it, and cut it so that its password is not recognised. */
  hasStrayUrl(): boolean {
    const others = this.#flags.flatMap(({ name, typed, value = '' }) =>
      name === 'url' || (name && FLAGS[name].value === 'KEY') ? [] : [typed, value],
    );
    return [...this.words, ...others].some((text) => /postgres(ql)?:\/\//i.test(text));
  }

  has(name: FlagName): boolean {
    return this.#values(name).length > 0;
  }

  text(name: FlagName): string | undefined {
    return this.#values(name)[0];
  }

  /** All values of a flag that may be repeated. */
  texts(name: FlagName): string[] {
    return this.#values(name).filter((value) => value !== undefined);
  }

  /** The value by a rule of the reader, which is given digits as a number. */
  read<T>(name: FlagName, rule: InputRule<T>): T | undefined {
    const text = this.text(name);
    if (text === undefined) return undefined;
    const value = /^\d+$/.test(text) ? Number(text) : text;
    return readInput(value, spelled(name), (...fault) => new InvalidActionError(...fault), rule);
  }

  get limit(): number | undefined {
    return this.read('limit', accept.integer(1, 1_000));
  }

  get hasFilter(): boolean {
    return FILTER_FLAGS.some((name) => this.has(name));
  }

  /** @param ids - count as `--id`. */
  filter(ids: readonly string[]): JobFilter {
    const given = FILTER_FLAGS.map(
      (name) => [name, [...this.#values(name), ...(name === 'id' ? ids : [])]] as const,
    );
    return readFilterText(Object.fromEntries(given.filter(([, values]) => values.length > 0)));
  }

  #values(name: FlagName): (string | undefined)[] {
    return this.#flags.filter((flag) => flag.name === name).map(({ value }) => value);
  }
}

function missingValue({ typed, isBeforeDash }: TypedFlag, wanted: string): string {
  const advice = isBeforeDash ? ' A value that begins with a dash must follow the "=".' : '';
  return `${typed} needs a value, as in ${typed}=${wanted}. Is a variable empty?${advice}`;
}

/** Reads one argument that looks like a flag, and takes its value from the beginning of `rest` if it stands there. */
function readFlag(argument: string, rest: string[]): TypedFlag {
  if (!argument.startsWith('--')) {
    // A word such as -high is one unknown flag, and its letter h does not ask for help.
    const name = argument.trim().length === 2 ? flagNamed(argument) : undefined;
    return { name, typed: argument, value: undefined };
  }
  const [, typed = argument, attached] = /^(--[^=]+)=(.*)$/s.exec(argument) ?? [];
  const name = flagNamed(typed);
  const flag = name && FLAGS[name];
  const takesNext = flag?.value !== undefined && attached === undefined;
  // No flag swallows the next one, as in `--tag $UNSET --yes`.
  const isBeforeDash = takesNext && LOOKS_LIKE_FLAG.test(rest[0] ?? '');
  const value = takesNext && !isBeforeDash ? rest.shift() : attached;
  return { name, typed, value: flag?.isExact ? value : value?.trim(), isBeforeDash };
}

/** `--business-key`, `--businessKey` and `--BUSINESS_KEY` are one flag. */
function flagNamed(typed: string): FlagName | undefined {
  const letters = typed.toLowerCase().replace(/[-_\s]/g, '');
  return NAMES.find((name) => name.toLowerCase() === letters || FLAGS[name].short === letters);
}
