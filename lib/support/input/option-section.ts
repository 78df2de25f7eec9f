import { InvalidOptionError, type OptionProblem } from '../../errors/boot-errors.js';
import { listOf, nearest, wrongValue } from '../../errors/wording.js';
import { accept, Input, type InputRefusal, type InputRule, isPlainObject, readInput } from './reader.js';
import { type Duration, DURATION_FORMS, durationMs } from './values.js';

/** The error for one wrong option of a module. */
export const optionRefusal: InputRefusal = (option, value, allowed) =>
  new InvalidOptionError([{ option, problem: problemWith(value, allowed) }]);

/** Reads options that a module is given through a function, such as those of `fromPrisma`. */
export function readOption<T>(value: unknown, option: string, rule: InputRule<T>): T {
  return readInput(value, option, optionRefusal, (input) => rule(input.acceptingStrings()));
}

function problemWith(value: unknown, allowed: string): string {
  const problem = wrongValue(value, allowed);
  const isEmpty = typeof value === 'string' && value.trim() === '';
  return isEmpty
    ? `${problem} If the value comes from an environment variable, set that variable. To use the default, leave the option out.`
    : problem;
}

/**
 * One level of the module's options. It applies the reader's rules key by key, since defaults and bounds depend on other options.
 * A refusal is noted and the default stands in, so that a user mends everything in one go.
 * Options often come from environment variables, so a string may stand for a number or a boolean.
 */
export class OptionSection {
  readonly #asked = new Set<string>();

  private constructor(
    private readonly given: Readonly<Record<string, unknown>>,
    private readonly problems: OptionProblem[],
    private readonly prefix: string,
  ) {}

  /** @throws InvalidOptionError with everything that `read` found wrong. */
  static collect<T>(given: Readonly<Record<string, unknown>>, read: (options: OptionSection) => T): T {
    const problems: OptionProblem[] = [];
    const result = read(new OptionSection(given, problems, ''));
    if (problems.length > 0) throw new InvalidOptionError(problems);
    return result;
  }

  /** The whole options of another module or function, under its name. Keys that `read` does not ask for are unknown. */
  static of<T>(owner: string, given: unknown, read: (options: OptionSection) => T): T {
    const problems: OptionProblem[] = isPlainObject(given)
      ? []
      : [{ option: 'options', problem: 'must be an object.' }];
    const options = new OptionSection(isPlainObject(given) ? given : {}, problems, '');
    const result = read(options);
    options.refuseUnasked();
    if (problems.length > 0) throw new InvalidOptionError(problems, undefined, owner);
    return result;
  }

  get<T>(key: string, rule: InputRule<T>): T | undefined {
    const value = this.peek(key);
    if (value === undefined) return undefined;
    try {
      return rule(new Input(this.given, '', optionRefusal, this.prefix).acceptingStrings().at(key, value));
    } catch (error) {
      if (!(error instanceof InvalidOptionError)) throw error;
      this.problems.push(...error.problems);
      return undefined;
    }
  }

  /** Reads the options below a key. Those that `read` does not ask for are unknown. */
  section<T>(key: string, read: (section: OptionSection) => T): T {
    const given = this.get(key, accept.when(isPlainObject, 'an object')) ?? {};
    const section = new OptionSection(given, this.problems, `${this.prefix}${key}.`);
    const result = read(section);
    section.refuseUnasked();
    return result;
  }

  flag(key: string, fallback: boolean): boolean {
    return this.get(key, accept.flagOr([], 'true or false')) ?? fallback;
  }

  whole<F extends number | undefined>(key: string, fallback: F, min: number, max: number): number | F {
    return this.get(key, accept.integer(min, max, `a whole number from ${min} to ${max}`)) ?? fallback;
  }

  oneOf<T extends string>(key: string, values: readonly T[], fallback: T): T {
    return (
      this.get(
        key,
        accept.oneOf(
          values,
          listOf(
            values.map((value) => `'${value}'`),
            'or',
          ),
        ),
      ) ?? fallback
    );
  }

  text(key: string, fits: (value: string) => boolean, allowed: string): string | undefined {
    const isFit = (value: unknown): value is string => typeof value === 'string' && fits(value);
    return this.get(key, accept.when(isFit, allowed));
  }

  /** Gives milliseconds. */
  duration(key: string, fallback: Duration, min: Duration = 0, max?: Duration): number {
    const allowed = `a duration of ${min ? `at least ${min} and ` : ''}at most ${max ?? '100 years'} (${DURATION_FORMS})`;
    const rule = accept.durationIn(durationMs(min) ?? 0, durationMs(max) ?? Infinity, allowed);
    return this.get(key, rule) ?? durationMs(fallback) ?? 0;
  }

  has(key: string): boolean {
    return this.peek(key) !== undefined;
  }

  /** The value as it was given. */
  peek(key: string): unknown {
    this.#asked.add(key);
    return Object.hasOwn(this.given, key) ? this.given[key] : undefined;
  }

  keys(): string[] {
    return Object.keys(this.given);
  }

  /** Notes a problem in the caller's words, which need not show the value: it may be a password. */
  refuse(key: string, problem: string): void {
    this.problems.push({ option: this.prefix + key, problem });
  }

  wrong(key: string, allowed: string): void {
    this.refuse(key, problemWith(this.peek(key), allowed));
  }

  /** @param elsewhere - says of some keys why they are not among the options. */
  refuseUnasked(elsewhere?: (key: string) => string | undefined): void {
    for (const key of this.keys()) {
      if (this.#asked.has(key) || this.given[key] === undefined) continue;
      const near = nearest(key, [...this.#asked]);
      const hint = near
        ? `Did you mean ${near}?`
        : `The options are ${listOf([...this.#asked].sort(), 'and')}.`;
      this.refuse(key, elsewhere?.(key) ?? `is not a known option. ${hint}`);
    }
  }
}
