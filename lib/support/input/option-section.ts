/**
 * Reads and validates the options of modules and factory functions, such as `RatchetModule.forRoot`. `OptionSection`
 * collects all problems into one `INVALID_OPTION`, so that a user can fix them in one go.
 */
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import type { OptionProblem } from '../../errors/table/boot-errors.js';
import { escapeControls, listOf, nearest, wrongValue } from '../../errors/wording.js';
import {
  accept,
  choices,
  fieldsOf,
  Input,
  type InputRefusal,
  type InputRule,
  isPlainObject,
  readInput,
} from './reader.js';
import { type Duration, DURATION_FORMS, durationMs } from './values.js';

/** Creates the error for a single invalid option of `RatchetModule`. */
export const optionRefusal: InputRefusal = (option, value, allowed) =>
  ratchetError('INVALID_OPTION', [{ option, problem: problemWith(value, allowed) }]);

/**
 * Reads the options of a helper function such as `fromPrisma`, whose result is passed to a module. Throws at the first
 * problem.
 */
export function readOption<T>(value: unknown, option: string, rule: InputRule<T>): T {
  return readInput(value, option, optionRefusal, (input) => rule(input.acceptingStrings()));
}

/** Creates the error for an invalid argument of `call`, which defaults to `RatchetModule`. */
export function argumentRefusal(call?: string): InputRefusal {
  return (option, value, allowed) =>
    ratchetError('INVALID_OPTION', [{ option, problem: wrongValue(value, allowed) }], undefined, call);
}

function problemWith(value: unknown, allowed: string): string {
  const problem = wrongValue(value, allowed);
  const isEmpty = typeof value === 'string' && value.trim() === '';
  return isEmpty
    ? `${problem} If the value comes from an environment variable, set that variable. To use the default, ` +
        'leave the option out.'
    : problem;
}

/**
 * Reads one level of a module's options. Keys are read one by one, because the default and the bounds of an option can
 * depend on other options. An invalid value is recorded as a problem and replaced by its default, so that reading can
 * continue.
 *
 * Options often come from environment variables, so a string is accepted for a number or a boolean.
 */
export class OptionSection {
  readonly #asked = new Set<string>();

  private constructor(
    private readonly given: Readonly<Record<string, unknown>>,
    private readonly problems: OptionProblem[],
    private readonly prefix: string,
  ) {}

  /**
   * Reads the options of `RatchetModule`. `read` must call `refuseUnasked` itself if unknown keys should be rejected.
   * @throws `INVALID_OPTION` with all problems that `read` found.
   */
  static collect<T>(given: Readonly<Record<string, unknown>>, read: (options: OptionSection) => T): T {
    const problems: OptionProblem[] = [];
    const result = read(new OptionSection(given, problems, ''));
    if (problems.length > 0) throw ratchetError('INVALID_OPTION', problems);
    return result;
  }

  /**
   * Reads the options of another module or function. Keys that `read` does not read are rejected as unknown.
   * @param owner - The name of the module or function, for the message.
   * @throws `INVALID_OPTION` with all problems that were found.
   */
  static of<T>(owner: string, given: unknown, read: (options: OptionSection) => T): T {
    const problems: OptionProblem[] = isPlainObject(given)
      ? []
      : [{ option: 'options', problem: 'must be an object.' }];
    const options = new OptionSection(fieldsOf(given), problems, '');
    const result = read(options);
    options.refuseUnasked();
    if (problems.length > 0) throw ratchetError('INVALID_OPTION', problems, undefined, owner);
    return result;
  }

  get<T>(key: string, rule: InputRule<T>): T | undefined {
    const value = this.peek(key);
    if (value === undefined) return undefined;
    try {
      return rule(new Input(this.given, '', optionRefusal, this.prefix).acceptingStrings().at(key, value));
    } catch (error) {
      if (!isRatchetError(error, 'INVALID_OPTION')) throw error;
      this.problems.push(...error.problems);
      return undefined;
    }
  }

  /** Reads the nested options under `key`. Nested keys that `read` does not read are rejected as unknown. */
  section<T>(key: string, read: (section: OptionSection) => T): T {
    const given = this.get(key, accept.when(isPlainObject, 'an object')) ?? {};
    const section = new OptionSection(given, this.problems, `${this.prefix}${key}.`);
    const result = read(section);
    section.refuseUnasked();
    return result;
  }

  flag(key: string, fallback: boolean): boolean {
    return this.get(key, accept.flag) ?? fallback;
  }

  whole<F extends number | undefined>(key: string, fallback: F, min: number, max: number): number | F {
    return this.get(key, accept.integer(min, max, `a whole number from ${min} to ${max}`)) ?? fallback;
  }

  oneOf<T extends string>(key: string, values: readonly T[], fallback: T): T {
    return this.get(key, accept.oneOf(values, choices(values))) ?? fallback;
  }

  text(key: string, fits: (value: string) => boolean, allowed: string): string | undefined {
    const isFit = (value: unknown): value is string => typeof value === 'string' && fits(value);
    return this.get(key, accept.when(isFit, allowed));
  }

  /** Reads a duration, and returns it in milliseconds. */
  duration(key: string, fallback: Duration, min: Duration = 0, max?: Duration): number {
    const allowed =
      `a duration of ${min ? `at least ${min} and ` : ''}at most ${max ?? '100 years'} ` +
      `(${DURATION_FORMS})`;
    const rule = accept.durationIn(durationMs(min) ?? 0, durationMs(max) ?? Infinity, allowed);
    return this.get(key, rule) ?? durationMs(fallback) ?? 0;
  }

  has(key: string): boolean {
    return this.peek(key) !== undefined;
  }

  /** Returns the value of a key without validating it, and marks the key as known. */
  peek(key: string): unknown {
    this.#asked.add(key);
    return Object.hasOwn(this.given, key) ? this.given[key] : undefined;
  }

  keys(): string[] {
    return Object.keys(this.given);
  }

  /**
   * Records a problem without showing the value, which may be a password.
   * @param problem - A sentence without its subject, such as `must name at least one user.` The message puts the key
   * before it.
   */
  refuse(key: string, problem: string): void {
    this.problems.push({ option: this.prefix + key, problem });
  }

  /**
   * Records an invalid value, and shows the value in the message. `allowed` describes the valid values (see
   * `wrongValue`).
   */
  wrong(key: string, allowed: string): void {
    this.refuse(key, problemWith(this.peek(key), allowed));
  }

  /**
   * Records a problem for each key that has not been read.
   * @param elsewhere - May return a more helpful problem for a key, instead of "is not a known option".
   */
  refuseUnasked(elsewhere?: (key: string) => string | undefined): void {
    for (const key of this.keys()) {
      if (this.#asked.has(key) || this.given[key] === undefined) continue;
      const near = nearest(key, [...this.#asked]);
      const hint = near
        ? `Did you mean ${near}?`
        : `${this.#asked.size === 1 ? 'The only option is' : 'The options are'} ${listOf([...this.#asked].sort(), 'and')}.`;
      this.refuse(escapeControls(key), elsewhere?.(key) ?? `is not a known option. ${hint}`);
    }
  }
}
