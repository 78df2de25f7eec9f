/**
 * The reader of all arguments and options. They arrive from JavaScript, files and URLs too, so their types promise nothing.
 *
 * A rule takes an {@link Input} and returns what it means, or refuses it. Options are a table of rules, one line each, which
 * also says what keys there are and what types they have:
 *
 * ```ts
 * const { limit = 50, timeout } = input.fields({ limit: accept.integer(1, 1_000), timeout: accept.positiveDuration });
 * ```
 *
 * A call fails at its first mistake. The boot tells all at once: `OptionSection` collects the refusals of the same rules.
 */
import { describeError } from '../../errors/describe-error.js';
import { RatchetError } from '../../errors/ratchet-error.js';
import { listOf, nearest, unknownKey } from '../../errors/wording.js';
import { DURATION_WORDS, durationMs, parseBoolean, parseInteger } from './values.js';

export type InputRule<T> = (input: Input) => T;

/** A rule for each key of `Options`: with `satisfies`, an option that nobody reads does not compile. */
export type RulesFor<Options> = Record<keyof Options, InputRule<unknown>>;

/** What a table of rules makes of an object. What was not given has no key. */
export type ReadFields<Rules extends RulesFor<Rules>> = { [Key in keyof Rules]?: ReturnType<Rules[Key]> };

/** Makes the error of a call for what is wrong at a path. */
export type InputRefusal = (
  path: string,
  value: unknown,
  allowed: string,
  options?: { cause: unknown },
) => RatchetError;

/** Where an object is read otherwise than usual. */
interface ObjectForm {
  /** What to say of a value that is no object, instead of listing the keys. */
  readonly allowed?: string;
  /** Further keys, which somebody else reads. */
  readonly also?: readonly string[];
  /** Keys that are refused when set to `undefined`. Usually none: they count as left out. */
  readonly refuseUndefined?: 'unknown keys' | 'all keys';
  /** Refuses an unknown key, instead of suggesting the nearest. */
  readonly onUnknown?: (input: Input, key: string) => never;
}

/**
 * Reads one argument of a call. What its getters or a proxy throw becomes a refusal too; Ratchet's own errors go through.
 *
 * @param prefix - of the paths of its keys.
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

/** A value that a caller gave, and where in the call it stands. */
export class Input {
  constructor(
    readonly value: unknown,
    readonly path: string,
    private readonly refusal: InputRefusal,
    private readonly prefix = `${path}.`,
    /** The object that has it as a key. */
    private readonly holder?: unknown,
    /** Whether a string may stand for a number or a boolean, as in the options of a module. */
    private readonly acceptsStrings = false,
  ) {}

  refuse(allowed: string): never {
    throw this.refusal(this.path, this.value, allowed);
  }

  /** The same value, in which strings may stand for numbers and booleans, at any depth. */
  acceptingStrings(): Input {
    return new Input(this.value, this.path, this.refusal, this.prefix, this.holder, true);
  }

  /** The value as `parse` converts it, if strings are accepted here. */
  parsedBy(parse: (value: unknown) => unknown): Input {
    return this.acceptsStrings ? this.with(parse(this.value)) : this;
  }

  /** One key of an object. */
  at(key: string, value = (this.value as Record<string, unknown>)[key]): Input {
    const path = this.prefix + key;
    return new Input(value, path, this.refusal, `${path}.`, this.value, this.acceptsStrings);
  }

  /** What was given for another key of the same object. */
  beside(key: string): unknown {
    return isPlainObject(this.holder) ? this.holder[key] : undefined;
  }

  /** One item of an array. */
  item(index: number, value: unknown): Input {
    const path = `${this.path}[${index}]`;
    return new Input(value, path, this.refusal, `${path}.`, undefined, this.acceptsStrings);
  }

  /** Another value in the same place. */
  with(value: unknown): Input {
    return new Input(value, this.path, this.refusal, this.prefix, undefined, this.acceptsStrings);
  }

  /** For an object that may be left out. */
  orEmpty(): Input {
    return this.value === undefined ? this.with({}) : this;
  }

  /** An object with no other keys than those of the table, each read by its rule if it is given or `required`. */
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

  /** An object with no other keys than these, as it was given. */
  object(
    keys: readonly string[],
    { allowed, also = [], refuseUndefined, onUnknown }: ObjectForm = {},
  ): Readonly<Record<string, unknown>> {
    const given = this.value;
    if (!isPlainObject(given))
      this.refuse(allowed ?? `an object with the keys ${listOf([...keys, ...also], 'and')}`);
    for (const [key, value] of Object.entries(given)) {
      if (value === undefined && !refuseUndefined) continue;
      if (!keys.includes(key) && !also.includes(key)) {
        onUnknown?.(this.at(key), key);
        this.at(key).refuse(unknownKey(key, [...keys, ...also]));
      }
      if (value === undefined && refuseUndefined === 'all keys') {
        this.at(key).refuse('cannot be undefined. To search without this condition, leave the key out.');
      }
    }
    return given;
  }
}

/** Longest list of alternatives: beyond it a condition by tag, name or time says the same in less. */
const MAX_VALUES = 10_000;
/** The last year with four digits. JavaScript and databases write later ones differently. */
const MAX_TIME_MS = Date.UTC(9999, 11, 31);

/** The common rules. `allowed` replaces the usual words of the refusal. */
export const accept = {
  /** What is judged elsewhere. */
  anything: (input: Input): unknown => input.value,
  flag: flagOr([], 'true or false'),
  duration: durationIn(0, Infinity, DURATION_WORDS),
  positiveDuration: (input: Input): number =>
    accept.duration(input) || input.refuse('must be longer than 0 ms.'),
  date: dateUntil(MAX_TIME_MS, 'a valid Date between the years 1970 and 9999'),
  when,
  flagOr,
  text,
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

/** A boolean, or one of these words. */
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

function choices(values: readonly (string | boolean)[]): string {
  const shown = values.map((value) => (typeof value === 'string' ? `'${value}'` : String(value)));
  return listOf(shown, 'or');
}

/** Gives milliseconds. */
function durationIn(minMs: number, maxMs: number, allowed: string): InputRule<number> {
  return (input) => {
    const ms = durationMs(input.value);
    if (ms !== undefined && ms >= minMs && ms <= maxMs) return ms;
    const lacksUnit =
      ms === undefined && typeof input.value === 'string' && /^\s*[\d.]+\s*$/.test(input.value);
    return input.refuse(lacksUnit ? `${allowed}. Add a unit to the string.` : allowed);
  };
}

/** Gives a copy: the caller can still change its own Date. */
function dateUntil(maxMs: number, allowed: string): InputRule<Date> {
  return (input) => {
    const ms = isDate(input.value) ? input.value.getTime() : Number.NaN;
    return ms >= 0 && ms <= maxMs ? new Date(ms) : input.refuse(allowed);
  };
}

/** One value or a list of them; gives a list without duplicates. */
function oneOrMore<T>(rule: InputRule<T>): InputRule<readonly T[]> {
  return (input) => {
    const { value } = input;
    if (!Array.isArray(value)) return [rule(input)];
    // An empty list means nothing or everything, depending on whom one asks.
    if (value.length === 0) input.refuse('cannot be an empty array. To match any value, leave the key out.');
    if (value.length > MAX_VALUES)
      input.refuse(`must have at most ${MAX_VALUES} values, but it has ${value.length}.`);
    // By `from`, which also visits holes.
    return [...new Set(Array.from(value, (each, index) => rule(input.item(index, each))))];
  };
}

function nullOr<T>(rule: InputRule<T>): InputRule<T | null> {
  return (input) => (input.value === null ? null : rule(input));
}

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** By its tag: a Date may come from another realm. */
export function isDate(value: unknown): value is Date {
  return Object.prototype.toString.call(value) === '[object Date]';
}

/** Whether every store can keep a string as it is. Databases reject NUL, and surrogates without their other half. */
export function isStorableText(value: string): boolean {
  return !value.includes('\0') && !/\p{Cs}/u.test(value);
}

/** What a name, key, lane or tag should have been; `undefined` when it is right. */
export function textFault(value: unknown, maxLength: number): string | undefined {
  const expected = `a string of 1 to ${maxLength} characters`;
  if (typeof value !== 'string' || value === '' || value.length > maxLength) return expected;
  return isStorableText(value) ? undefined : `${expected} without NUL characters or unpaired surrogates`;
}
