/** Every flag with its help, and the reader of a command line. A flag without its value is refused, never taken for absent. */
import { parseArgs } from 'node:util';
import { accept, type InputRule, readInput } from '../input/reader.js';
import { InvalidActionError } from '../errors/control-errors.js';
import { type JobFilter } from '../jobs/job-filter.js';
import { type FilterKey, readFilterText } from '../operator/filter-text.js';
import { kebab, noSuch } from './text.js';

export interface Flag {
  /** What the help calls its value. Absent: it takes none. */
  readonly value?: string;
  readonly short?: string;
  readonly help: string;
}

const FILTERS = {
  status: { value: 'LIST', help: 'pending, waiting, running, paused, succeeded, failed, canceled' },
  name: { value: 'LIST', help: 'names of job definitions' },
  lane: { value: 'LIST', help: 'lanes' },
  priority: { value: 'LIST', help: 'lowest, low, normal, high, critical' },
  tag: { value: 'LIST', help: 'tags, of which a job must have all' },
  id: { value: 'LIST', help: 'ids of jobs' },
  businessKey: { value: 'KEY', help: 'a business key' },
  under: { value: 'NAME', help: 'a limit that they are under; only live and failed jobs' },
  limitKey: { value: 'KEY', help: 'their key at that limit' },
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
  cursor: { value: 'TEXT', help: 'go on where the page before ended' },
  key: { value: 'KEY', help: 'one key of the limit' },
  payload: { value: 'JSON', help: 'what the signal carries; no schema checks it' },
  concurrency: { value: 'N', help: 'jobs at once; of a limit by key, for each key' },
  rate: { value: 'RATE', help: 'starts within a time, likewise: 100/1m, 25/s' },
  from: { value: 'N', help: 'the migration that the schema is at (default: 0, none)' },
  port: { value: 'N', help: 'on 127.0.0.1 (default: a free one)' },
  url: { value: 'URL', help: 'the database (default: DATABASE_URL)' },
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
export const COMMON_FLAGS: readonly FlagName[] = ['url', 'schema', 'config', 'timeout', 'json', 'help'];

const NAMES = Object.keys(FLAGS) as readonly FlagName[];

export function spelled(name: FlagName): string {
  return `--${kebab(name)}`;
}

/** What was typed. Reading it never fails, so that `--json` and `--help` count beside a mistake; {@link mistake} tells it. */
export class Arguments {
  /** All that is no flag: the command first. */
  readonly words: readonly string[];
  readonly #flags: {
    readonly name: FlagName | undefined;
    readonly typed: string;
    value: string | undefined;
  }[] = [];

  constructor(argv: readonly string[]) {
    const words: string[] = [];
    // Without declared options no flag swallows the next, as `--tag $UNSET --yes` would.
    const { tokens } = parseArgs({ args: [...argv], strict: false, tokens: true });
    for (const [index, token] of tokens.entries()) {
      if (token.kind === 'option') {
        this.#flags.push({ name: flagNamed(token.name), typed: token.rawName, value: token.value?.trim() });
      } else if (token.kind === 'positional') {
        const last = tokens[index - 1]?.kind === 'option' ? this.#flags.at(-1) : undefined;
        if (last?.name && FLAGS[last.name].value && last.value === undefined) last.value = token.value.trim();
        else words.push(token.value.trim());
      }
    }
    this.words = words;
  }

  /** The first mistake among the flags of a command that takes these. Only filters may be repeated. */
  mistake(taken: readonly FlagName[], filters = FILTER_FLAGS): string | undefined {
    for (const { name, typed, value } of this.#flags) {
      if (!name) return noSuch('flag', typed, taken.map(spelled));
      if (!taken.includes(name)) return `This command takes no ${typed}.`;
      const wanted = FLAGS[name].value;
      if (!wanted && value !== undefined) return `${typed} takes no value.`;
      if (wanted && !value) return `${typed} needs a value, as in ${typed}=${wanted}. Is a variable empty?`;
      if (wanted && !filters.includes(name) && this.#values(name).length > 1)
        return `${typed} is given twice.`;
    }
    return undefined;
  }

  /** Whether a URL stands where a message might quote it, and cut it so that its password is not recognised. */
  hasStrayUrl(): boolean {
    const others = this.#flags.flatMap(({ name, typed, value = '' }) =>
      name === 'url' ? [] : [typed, value],
    );
    return [...this.words, ...others].some((text) => /postgres(ql)?:\/\//i.test(text));
  }

  has(name: FlagName): boolean {
    return this.#values(name).length > 0;
  }

  text(name: FlagName): string | undefined {
    return this.#values(name)[0];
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

/** `--business-key`, `--businessKey` and `--BUSINESS_KEY` are one flag. */
function flagNamed(typed: string): FlagName | undefined {
  const letters = typed.toLowerCase().replace(/[-_\s]/g, '');
  return NAMES.find((name) => name.toLowerCase() === letters || FLAGS[name].short === letters);
}
