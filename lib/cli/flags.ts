/**
 * Lists every flag with its help text, and parses the command line for run.ts.
 * A flag that lacks its value must be rejected, never ignored. Otherwise an empty shell variable could remove a filter,
 * and an action would change more jobs than intended.
 */
import { ratchetError } from '../errors/catalogue.js';
import { accept, type InputRule, readInput } from '../support/input/reader.js';
import type { FilterKey } from '../admin/operator/filter-text.js';
import { kebab, notFoundMessage } from './text.js';

export interface Flag {
  /** The placeholder for the flag's value in the help, such as `NAME`. Absent if the flag takes no value. */
  readonly value?: string;
  readonly short?: string;
  /** True if the value is not trimmed, because leading or trailing white space may be part of a key or a name. */
  readonly isExact?: boolean;
  readonly help: string;
}

const FILTERS = {
  status: {
    value: 'LIST',
    help: 'job statuses: pending, waiting, running, paused, succeeded, failed, canceled',
  },
  started: { value: 'false', help: 'pending, waiting and paused jobs that have never run' },
  held: { value: 'true', help: 'workflows that are held, because the code does not fit their steps' },
  heldAt: { value: 'STEP', isExact: true, help: 'workflows that are held at this recorded step' },
  name: { value: 'LIST', isExact: true, help: 'job names' },
  payloadVersion: { value: 'N', help: 'jobs with this version of their definition' },
  lane: { value: 'LIST', isExact: true, help: 'lane names' },
  node: { value: 'LIST', isExact: true, help: 'jobs that run or have ended on these nodes' },
  priority: { value: 'LIST', help: 'priorities: lowest, low, normal, high, critical' },
  tenant: { value: 'ID', isExact: true, help: 'select one tenant' },
  tag: { value: 'LIST', isExact: true, help: 'tags; a job must have all of them' },
  id: { value: 'LIST', isExact: true, help: 'job ids' },
  businessKey: { value: 'KEY', isExact: true, help: 'jobs with this business key' },
  under: { value: 'NAME', isExact: true, help: 'jobs under this limit; matches only live and failed jobs' },
  limitKey: { value: 'KEY', isExact: true, help: 'jobs with this key in the limit that --under names' },
  parentId: { value: 'ID', help: 'jobs that were enqueued by this job' },
  batch: { value: 'ID', help: 'jobs in this batch' },
  errorGroup: { value: 'GROUP', help: 'jobs in this error group; "jobs --errors" lists the groups' },
  createdFrom: {
    value: 'TIME',
    help: 'jobs enqueued since this time, such as 2026-11-30T14:00 (UTC) or 2h (2 hours ago)',
  },
  createdUntil: { value: 'TIME', help: 'jobs enqueued before this time' },
  scheduledFrom: { value: 'TIME', help: 'jobs due at or after this time' },
  scheduledUntil: { value: 'TIME', help: 'jobs due before this time' },
  endedFrom: { value: 'TIME', help: 'jobs that ended at or after this time' },
  endedUntil: { value: 'TIME', help: 'jobs that ended before this time' },
} satisfies Record<FilterKey, Flag>;

const OTHERS = {
  skipUnreadable: { help: 'continue without the data keys that cannot be unwrapped, after a key was lost' },
  yes: {
    short: 'y',
    help: 'confirm the action; without this flag, an action on many jobs is only previewed',
  },
  seen: {
    value: 'MARK',
    help: 'with --yes: act only on the jobs of a preview, which prints the value to pass',
  },
  toLane: { value: 'NAME', isExact: true, help: 'the lane that the jobs get' },
  toPriority: {
    value: 'NAME',
    help: 'the priority that the jobs get: lowest, low, normal, high or critical',
  },
  tenantField: { value: 'NAME', help: 'the option context.tenant; also scans all jobs for older ones' },
  errors: { help: 'group the failed jobs by error' },
  limit: { value: 'N', help: 'the number of rows per page, 1 to 1000 (default: 50)' },
  cursor: {
    value: 'TEXT',
    isExact: true,
    help: 'show the next page; the previous page prints the value to pass',
  },
  key: { value: 'KEY', isExact: true, help: 'select one key of the limit' },
  payload: { value: 'JSON', help: "the signal's payload; it is not validated against the signal's schema" },
  payloadFile: { value: 'FILE', help: 'read the payload from a JSON file, or from stdin if FILE is -' },
  delay: { value: 'DURATION', help: 'how long the job waits before it is due, such as 10m' },
  runAt: { value: 'TIME', help: 'when the job is due, such as 2026-11-30T14:00 (UTC)' },
  idempotencyKey: { value: 'KEY', isExact: true, help: 'create no job if this key was already used' },
  onConflict: {
    value: 'HOW',
    help: 'with --business-key: reject (default), replace or interrupt the live job',
  },
  orderKey: { value: 'KEY', isExact: true, help: "the key of the job's debounce or ordered limit" },
  overlap: {
    value: 'MODE',
    help: "skip, queue or allow, if an earlier job is live (default: the schedule's)",
  },
  concurrency: { value: 'N', help: 'how many jobs may run at once (per key, if the limit has keys)' },
  rate: {
    value: 'RATE',
    help: 'how many jobs may start per period, such as 100/1m or 25/s (per key, if the limit has keys)',
  },
  from: {
    value: 'N',
    help: 'the last migration that is already applied (default: 0, for an empty database)',
  },
  port: { value: 'N', help: 'the port to listen on at 127.0.0.1 (default: any free port)' },
  url: {
    value: 'URL',
    help: 'a postgres:// or mongodb:// URL (default: the environment variable DATABASE_URL)',
  },
  envFile: { value: 'FILE', help: 'read DATABASE_URL and other variables from a file such as .env' },
  schema: { value: 'NAME', help: 'the module option schema of your app (default: ratchet)' },
  config: {
    value: 'FILE',
    help: 'a module that exports redact, encryption and instances; without it, payloads are hidden',
  },
  instance: { value: 'NAME', help: 'use this instance or group of the export "instances" of --config' },
  pick: { value: 'KEY', isExact: true, help: 'use the member of the group that pick() returns for this key' },
  all: { help: 'run on all instances of --config' },
  timeout: { value: 'DURATION', help: "how long to wait for the database's first response (default: 5s)" },
  json: { help: 'print the result as JSON, for scripts' },
  help: { short: 'h', help: 'print this help' },
  version: { short: 'v', help: 'print the version' },
} satisfies Record<string, Flag>;

export type FlagName = FilterKey | keyof typeof OTHERS;

export const FLAGS: Readonly<Record<FlagName, Flag>> = { ...FILTERS, ...OTHERS };
export const FILTER_FLAGS = Object.keys(FILTERS) as readonly FlagName[];
/** The flags that every command accepts. */
export const COMMON_FLAGS: readonly FlagName[] = [
  'url',
  'envFile',
  'schema',
  'config',
  'instance',
  'timeout',
  'json',
  'help',
];

const NAMES = Object.keys(FLAGS) as readonly FlagName[];

/** Returns a flag as a user types it, such as `--business-key`. */
export function formatFlag(name: FlagName): string {
  return `--${kebab(name)}`;
}

interface TypedFlag {
  readonly name: FlagName | undefined;
  readonly typed: string;
  readonly value: string | undefined;
  /** True if the flag needs a value, but the next argument looks like another flag. */
  readonly isBeforeDash?: boolean;
}

/** Matches an argument that looks like a flag. No flag starts with a digit, so `-2h` and `-0.5` are values. */
const LOOKS_LIKE_FLAG = /^-(?!\.?\d)./s;

/**
 * The parsed command line. Parsing never throws, so that `--json` and `--help` still work when another flag is wrong.
 * Call `findUsageError` to validate the flags.
 */
export class Arguments {
  /** The positional arguments, trimmed. The first is the name of the command. */
  readonly words: readonly string[];
  /** The positional arguments without trimming, because leading or trailing white space may be part of a name. */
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

  /**
   * Returns the message for the first invalid flag, or `undefined` if all flags are valid. Only filters and
   * `--env-file` may be repeated.
   *
   * @param accepted - The flags that the command accepts.
   */
  findUsageError(accepted: readonly FlagName[], filters = FILTER_FLAGS): string | undefined {
    for (const flag of this.#flags) {
      const { name, typed, value } = flag;
      if (!name) return notFoundMessage('flag', typed, accepted.map(formatFlag));
      // Without instances, a user who types `--all` usually means all jobs, and the message for unknown flags says how.
      if (name === 'all' && !accepted.includes(name)) {
        const advice =
          ' If your --config file exports instances, run this command for one instance at a time or for a group, with --instance NAME.';
        return notFoundMessage('flag', typed, accepted.map(formatFlag)) + (this.has('config') ? advice : '');
      }
      if (name === 'version' && accepted.includes('payloadVersion')) return 'Did you mean --payload-version?';
      if (!accepted.includes(name)) return `This command does not accept ${typed}.`;
      const wanted = FLAGS[name].value;
      if (!wanted && value !== undefined) return `${typed} does not take a value.`;
      if (wanted && !value) return missingValue(flag, wanted);
      if (wanted && name !== 'envFile' && !filters.includes(name) && this.#values(name).length > 1)
        return `${typed} can be passed only once.`;
    }
    return undefined;
  }

  /**
   * Returns an error message for arguments such as `--key -h`, where the user may mean `-h` as the value. Printing the
   * help and exiting with 0 would look like success to a script.
   */
  findAmbiguousValue(): string | undefined {
    const flag = this.#flags.find(({ isBeforeDash }) => isBeforeDash);
    return flag?.name && missingValue(flag, FLAGS[flag.name].value ?? '');
  }

  /**
   * True if a database URL was passed in the wrong place. An error message could quote that argument and truncate it,
   * and redaction might then miss the password.
   */
  hasMisplacedUrl(): boolean {
    const others = this.#flags.flatMap(({ name, typed, value = '' }) =>
      name === 'url' || (name && FLAGS[name].value === 'KEY') ? [] : [typed, value],
    );
    return [...this.words, ...others].some((text) => /(postgres(ql)?|mongodb(\+srv)?):\/\//i.test(text));
  }

  has(name: FlagName): boolean {
    return this.#values(name).length > 0;
  }

  text(name: FlagName): string | undefined {
    return this.#values(name)[0];
  }

  /** Returns all values of a flag that may be repeated. */
  texts(name: FlagName): string[] {
    return this.#values(name).filter((value) => value !== undefined);
  }

  /**
   * Validates the value of a flag with `rule`, and returns the result. If the value contains only digits, `rule`
   * receives it as a number.
   */
  read<T>(name: FlagName, rule: InputRule<T>): T | undefined {
    const text = this.text(name);
    if (text === undefined) return undefined;
    const value = /^\d+$/.test(text) ? Number(text) : text;
    return readInput(value, formatFlag(name), (...fault) => ratchetError('INVALID_ACTION', ...fault), rule);
  }

  get limit(): number | undefined {
    return this.read('limit', accept.integer(1, 1_000));
  }

  /** The values that select data and are not trimmed. The items of a list are trimmed. */
  get exactValues(): (string | undefined)[] {
    const names = NAMES.filter((name) => FLAGS[name].isExact && FLAGS[name].value !== 'LIST');
    return names.flatMap((name) => this.#values(name));
  }

  get hasFilter(): boolean {
    return FILTER_FLAGS.some((name) => this.has(name));
  }

  /**
   * Returns the values of the filter flags, for `readFilterText`.
   *
   * @param ids - Job ids from positional arguments. They are treated like values of `--id`.
   */
  filterTexts(ids: readonly string[]): Record<string, (string | undefined)[]> {
    const given = FILTER_FLAGS.map((name): [string, (string | undefined)[]] => [
      name,
      [...this.#values(name), ...(name === 'id' ? ids : [])],
    ]);
    return Object.fromEntries(given.filter(([, values]) => values.length > 0));
  }

  #values(name: FlagName): (string | undefined)[] {
    return this.#flags.filter((flag) => flag.name === name).map(({ value }) => value);
  }
}

function missingValue({ typed, isBeforeDash }: TypedFlag, wanted: string): string {
  const advice = isBeforeDash ? ' If the value starts with a dash, attach it with "=".' : '';
  return (
    `${typed} needs a value, as in ${typed}=${wanted}. ` +
    `If you passed a shell variable, check that it is not empty.${advice}`
  );
}

/** Parses one flag. If the flag's value is the next argument, that argument is removed from `rest`. */
function readFlag(argument: string, rest: string[]): TypedFlag {
  if (!argument.startsWith('--')) {
    // Short flags cannot be combined. An argument such as `-high` is one unknown flag, and its `h` does not mean
    // `--help`.
    const name = argument.trim().length === 2 ? flagNamed(argument) : undefined;
    return { name, typed: argument, value: undefined };
  }
  const [, typed = argument, attached] = /^(--[^=]+)=(.*)$/s.exec(argument) ?? [];
  const name = flagNamed(typed);
  const flag = name && FLAGS[name];
  const takesNext = flag?.value !== undefined && attached === undefined;
  // Never take the next flag as a value. In `--tag $UNSET --yes`, the tag is missing and is not `--yes`.
  const isBeforeDash = takesNext && LOOKS_LIKE_FLAG.test(rest[0] ?? '');
  const value = takesNext && !isBeforeDash ? rest.shift() : attached;
  return { name, typed, value: flag?.isExact ? value : value?.trim(), isBeforeDash };
}

/**
 * Finds a flag by name, ignoring case and separators. `--business-key`, `--businessKey` and `--BUSINESS_KEY` are the
 * same flag.
 */
function flagNamed(typed: string): FlagName | undefined {
  const letters = typed.toLowerCase().replace(/[-_\s]/g, '');
  return NAMES.find((name) => name.toLowerCase() === letters || FLAGS[name].short === letters);
}
