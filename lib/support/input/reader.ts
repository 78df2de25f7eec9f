/**
 * Validates the arguments and options that users pass to Ratchet. They can come from JavaScript, files or URLs, so
 * their TypeScript types cannot be trusted.
 *
 * A rule takes an `Input`, and either returns the parsed value or throws. An options object is read with a table that
 * has one rule for each key. The table also defines which keys exist, and the type of each:
 *
 * ```ts
 * const { limit = 50, timeout } = input.fields({ limit: accept.integer(1, 1_000), timeout: accept.positiveDuration });
 * ```
 *
 * A call fails at its first invalid value. For module options, `OptionSection` uses the same rules but reports all
 * problems at once.
 */
import { describeError } from '../../errors/describe-error.js';
import { RatchetError } from '../../errors/ratchet-error.js';
import { escapeControls, listOf, nearest, unknownKey } from '../../errors/wording.js';
import { isTimestamp, timestampProblem } from './timestamps.js';
import { DURATION_WORDS, durationMs, parseBoolean, parseInteger } from './values.js';

export type InputRule<T> = (input: Input) => T;

/**
 * A table with a rule for each key of `Options`. Use it with `satisfies`, so that an option without a rule does not
 * compile.
 */
export type RulesFor<Options> = Record<keyof Options, InputRule<unknown>>;

/** The result of reading an object with a table of rules. Keys that the caller left out are absent. */
export type ReadFields<Rules extends RulesFor<Rules>> = { [Key in keyof Rules]?: ReturnType<Rules[Key]> };

/** Creates the error for an invalid value at `path`. `allowed` describes the valid values (see `wrongValue`). */
export type InputRefusal = (
  path: string,
  value: unknown,
  allowed: string,
  options?: { cause: unknown },
) => RatchetError;

/** Options that change how `Input.object` and `Input.fields` check an object. */
interface ObjectForm {
  /** Describes the expected value if the input is not an object. By default, the message lists the keys. */
  readonly allowed?: string;
  /** Additional keys that are accepted here, and that other code reads. */
  readonly also?: readonly string[];
  /**
   * Selects which keys are rejected even when their value is `undefined`. By default, a key with the value `undefined`
   * is treated as absent.
   */
  readonly refuseUndefined?: 'unknown keys' | 'all keys';
  /** The keys that may be left out, but are rejected if their value is `undefined`. */
  readonly neverUndefined?: readonly string[];
  /** May throw a custom error for an unknown key, instead of the error that suggests a similar key. */
  readonly onUnknown?: (input: Input, key: string) => void;
}

/**
 * Reads one argument of a call with `rule`. If a getter or a proxy in the argument throws, the argument is rejected
 * through `refusal`. A `RatchetError` is rethrown unchanged.
 *
 * @param prefix - Goes before the keys of the argument in error messages, such as `options.`.
 */
export function readInput<T>(
  value: unknown,
  path: string,
  refusal: InputRefusal,
  rule: InputRule<T>,
  prefix = '',
): T {
  try {
    return rule(new Input(value, path, refusal, prefix));
  } catch (cause) {
    if (cause instanceof RatchetError) throw cause;
    const allowed = `cannot be read, because reading it threw an error: ${describeError(cause).message.slice(0, 300)}`;
    throw refusal(path, value, allowed, { cause });
  }
}

/** A value that a user passed, together with its path in the call, for error messages. */
export class Input {
  constructor(
    readonly value: unknown,
    readonly path: string,
    private readonly refusal: InputRefusal,
    private readonly prefix = `${path}.`,
    /** The object that contains this value, if the value was read from a key. */
    private readonly holder?: unknown,
    /** True if a string is accepted for a number or a boolean, as in the options of a module. */
    private readonly acceptsStrings = false,
  ) {}

  /** Rejects this value by throwing an error. `allowed` describes the valid values (see `wrongValue`). */
  refuse(allowed: string): never {
    throw this.refusal(this.path, this.value, allowed);
  }

  /** Returns a copy of this input that accepts strings for numbers and booleans, at any depth. */
  acceptingStrings(): Input {
    return new Input(this.value, this.path, this.refusal, this.prefix, this.holder, true);
  }

  /** Converts the value with `parse` if this input accepts strings. Otherwise returns this input unchanged. */
  parsedBy(parse: (value: unknown) => unknown): Input {
    return this.acceptsStrings ? this.with(parse(this.value)) : this;
  }

  /** Returns the input for one key of this object. */
  at(key: string, value = (this.value as Record<string, unknown>)[key]): Input {
    const path = this.prefix + key;
    return new Input(value, path, this.refusal, `${path}.`, this.value, this.acceptsStrings);
  }

  /** Returns the unvalidated value of another key in the object that contains this value. */
  beside(key: string): unknown {
    return isPlainObject(this.holder) ? this.holder[key] : undefined;
  }

  /** Returns the input for one item of this array. */
  item(index: number, value: unknown): Input {
    const path = `${this.path}[${index}]`;
    return new Input(value, path, this.refusal, `${path}.`, undefined, this.acceptsStrings);
  }

  /** Returns an input with the same path but another value. */
  with(value: unknown): Input {
    return new Input(value, this.path, this.refusal, this.prefix, undefined, this.acceptsStrings);
  }

  /** Replaces `undefined` with `{}`. Use this for an object that the caller may leave out. */
  orEmpty(): Input {
    return this.value === undefined ? this.with({}) : this;
  }

  /**
   * Reads an object with a table of rules, and rejects keys that are not in the table. A rule runs only if its key has
   * a value or is listed in `required`.
   */
  fields<Rules extends RulesFor<Rules>, Needed extends keyof Rules & string = never>(
    rules: Rules,
    form: ObjectForm & { readonly required?: readonly Needed[] } = {},
  ): ReadFields<Rules> & Required<Pick<ReadFields<Rules>, Needed>> {
    const keys = Object.keys(rules) as Needed[];
    const given = this.object(keys, form);
    const fields: Record<string, unknown> = {};
    for (const key of form.required ? new Set([...form.required, ...keys]) : keys) {
      const value: unknown = given[key];
      if (value !== undefined || form.required?.includes(key)) fields[key] = rules[key](this.at(key, value));
    }
    return fields as Required<ReadFields<Rules>>;
  }

  /** Checks that the value is an object without unknown keys, and returns the object. Its values are not validated. */
  object(
    keys: readonly string[],
    { allowed, also = [], refuseUndefined, neverUndefined, onUnknown }: ObjectForm = {},
  ): Readonly<Record<string, unknown>> {
    const given = this.value;
    if (!isPlainObject(given))
      this.refuse(allowed ?? `an object with the keys ${listOf([...keys, ...also], 'and')}`);
    for (const [key, value] of Object.entries(given)) {
      const mustBeSet =
        value === undefined && (refuseUndefined === 'all keys' || neverUndefined?.includes(key));
      if (value === undefined && !refuseUndefined && !mustBeSet) continue;
      if (!keys.includes(key) && !also.includes(key)) {
        onUnknown?.(this.at(key), key);
        this.at(escapeControls(key), value).refuse(unknownKey(key, [...keys, ...also]));
      }
      if (mustBeSet) {
        this.at(key).refuse('cannot be undefined. To search without this condition, leave the key out.');
      }
    }
    return given;
  }
}

/**
 * The maximum number of values in one condition of a job filter, such as a list of ids. Larger sets of jobs are better
 * selected by tag, name or time.
 */
const MAX_VALUES = 10_000;
/** The latest accepted date. JavaScript and databases use different formats for years with more than four digits. */
const MAX_TIME_MS = Date.UTC(9999, 11, 31);

/**
 * The common validation rules. Some rules have a parameter `allowed`, which describes the valid values for the error
 * message (see `wrongValue`).
 */
export const accept = {
  /** Accepts any value. Use this for a value that other code validates. */
  anything: (input: Input): unknown => input.value,
  flag: flagOr([], 'true or false'),
  duration: durationIn(0, Infinity, DURATION_WORDS),
  positiveDuration: (input: Input): number => accept.duration(input) || input.refuse('longer than 0 ms'),
  date: dateUntil(MAX_TIME_MS, 'a valid Date between the years 1970 and 9999'),
  when,
  callable,
  flagOr,
  text,
  textWithoutPrefix,
  integer,
  oneOf,
  durationIn,
  dateUntil,
  oneOrMore,
  nullOr,
};

function when<T>(fits: (value: unknown) => value is T, allowed: string): InputRule<T> {
  return (input) => (fits(input.value) ? input.value : input.refuse(allowed));
}

function callable<T>(allowed: string): InputRule<T> {
  return when((value): value is T => typeof value === 'function', allowed);
}

/** Accepts a boolean or one of `words`. */
function flagOr<const Word extends string = never>(
  words: readonly Word[],
  allowed: string,
): InputRule<boolean | Word> {
  return (input) => {
    const { value } = input.parsedBy(parseBoolean);
    if (typeof value === 'boolean' || words.includes(value as Word)) return value as boolean | Word;
    return input.refuse(allowed);
  };
}

function text(maxLength: number): InputRule<string> {
  return (input) => {
    const fault = textFault(input.value, maxLength);
    return fault === undefined ? (input.value as string) : input.refuse(fault);
  };
}

function integer(min: number, max: number, allowed = `an integer from ${min} to ${max}`): InputRule<number> {
  const rule = when(
    (value): value is number =>
      typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max,
    allowed,
  );
  return (input) => rule(input.parsedBy(parseInteger));
}

function oneOf<const T extends string | boolean>(values: readonly T[], allowed?: string): InputRule<T> {
  return (input) => {
    const { value } = input;
    if (values.includes(value as T)) return value as T;
    if (allowed) return input.refuse(allowed);
    const near = typeof value === 'string' ? nearest(value, values.map(String)) : undefined;
    return input.refuse(choices(values) + (near ? `. Did you mean '${near}'?` : ''));
  };
}

export function choices(values: readonly (string | boolean)[]): string {
  const shown = values.map((value) => (typeof value === 'string' ? `'${value}'` : String(value)));
  return listOf(shown, 'or');
}

/** Accepts a duration from `minMs` to `maxMs`, and returns it in milliseconds. */
function durationIn(minMs: number, maxMs: number, allowed: string): InputRule<number> {
  return (input) => {
    const ms = durationMs(input.value);
    if (ms !== undefined && ms >= minMs && ms <= maxMs) return ms;
    if (isTimestamp(input.value)) input.refuse(timestampProblem(input.value));
    if (typeof input.value === 'number' && input.value < 0)
      input.refuse(`${allowed}. A duration cannot be negative.`);
    const lacksUnit =
      ms === undefined && typeof input.value === 'string' && /^\s*[\d.]+\s*$/.test(input.value);
    return input.refuse(lacksUnit ? `${allowed}. Add a unit to the string.` : allowed);
  };
}

/** Accepts a Date from 1970 until `maxMs`. Returns a copy, because the caller could change its own Date later. */
function dateUntil(maxMs: number, allowed: string): InputRule<Date> {
  return (input) => {
    const ms = isDate(input.value) ? input.value.getTime() : Number.NaN;
    return ms >= 0 && ms <= maxMs ? new Date(ms) : input.refuse(allowed);
  };
}

/** Accepts one value or an array of values, and returns an array without duplicates. */
function oneOrMore<T>(rule: InputRule<T>): InputRule<readonly T[]> {
  return (input) => {
    const { value } = input;
    if (!Array.isArray(value)) return [rule(input)];
    // An empty array is ambiguous: some callers would expect it to match nothing, and others everything.
    if (value.length === 0) input.refuse('cannot be an empty array. To match any value, leave the key out.');
    if (value.length > MAX_VALUES)
      input.refuse(`must have at most ${MAX_VALUES} values, but it has ${value.length}.`);
    // Unlike `map`, `Array.from` also visits the holes of a sparse array, so they are validated too.
    return [...new Set(Array.from(value, (each, index) => rule(input.item(index, each))))];
  };
}

function nullOr<T>(rule: InputRule<T>): InputRule<T | null> {
  return (input) => (input.value === null ? null : rule(input));
}

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Returns the value if it is an object, and otherwise an object without fields. */
export function fieldsOf(value: unknown): Record<string, unknown> {
  return isPlainObject(value) ? value : {};
}

/**
 * True for a Date. This avoids `instanceof`, which is false for a Date from another JavaScript realm, such as Jest's
 * sandbox.
 */
export function isDate(value: unknown): value is Date {
  return Object.prototype.toString.call(value) === '[object Date]';
}

function textWithoutPrefix(maxLength: number, prefix: string, purpose: string): InputRule<string> {
  const read = text(maxLength);
  return (input) => {
    const value = read(input);
    return value.startsWith(prefix)
      ? input.refuse(`cannot start with the text that ${purpose}. Add a prefix of your own.`)
      : value;
  };
}

/** True if every store can save the string unchanged. Databases reject NUL characters and unpaired surrogates. */
export function isStorableText(value: string): boolean {
  return !value.includes('\0') && value.isWellFormed();
}

/**
 * Validates a string such as a name, key, lane or tag. Returns `undefined` if the value is valid, and otherwise a noun
 * phrase that describes the valid values.
 */
export function textFault(value: unknown, maxLength: number): string | undefined {
  const expected = `a string of 1 to ${maxLength} characters`;
  if (typeof value !== 'string' || value === '' || value.length > maxLength) return expected;
  return isStorableText(value) ? undefined : `${expected} without NUL characters or unpaired surrogates`;
}
