/**
 * Reads the entries of the catalogue of warnings, for `EngineLogger`. An entry is a text. It may start with a frequency,
 * such as `[once]`, `[every 10s]`, `[until resolved]` or `[once for each <jobName> and <call>]`. An entry without one
 * is logged at each call. The words in angle brackets are details, which the caller supplies:
 *
 * - `<lane>` is a string or a number, and `<hint?>` may be left out.
 * - `<lane:value>` is any value, which is quoted and shortened.
 * - `<near:guess>` suggests a similar name, if there is one.
 * - `<count#due job>` is a number with its noun.
 * - `<error>` is a thrown value or a text from another library. Its secrets are hidden.
 */
import { counted, showValue } from '../../errors/wording.js';
import { errorMessage } from '../../errors/describe-error.js';
import { durationMs } from '../input/values.js';

export const DOCS = 'node_modules/nestjs-ratchet/docs';

export type DetailsOf<Entry> = Entry extends `${string}<${infer Name}>${infer Rest}`
  ? Detail<Name> & DetailsOf<Rest>
  : object;

type Detail<Text extends string> = Text extends 'error'
  ? { error: unknown }
  : Text extends `${infer Name}:${infer Format}`
    ? Record<Name, Format extends 'guess' ? string | undefined : unknown>
    : Text extends `${infer Name}#${string}`
      ? Record<Name, number>
      : Text extends `${infer Name}?`
        ? Partial<Record<Name, string | false | undefined>>
        : Record<Text, string | number>;

export interface Warning {
  readonly text: string;
  readonly isOnce: boolean;
  /** The minimum time between two lines. */
  readonly gapMs: number;
  /** The details whose values are counted separately. */
  readonly keys: readonly string[];
}

export function readWarning(entry: string): Warning {
  const [head = '', often, gap, each] =
    /^\[(once|until resolved|every (\w+))(?: for each (.*?))?\]\s/.exec(entry) ?? [];
  const gapMs = often ? (durationMs(gap) ?? Infinity) : 0;
  return {
    text: entry.slice(head.length),
    isOnce: often === 'once',
    gapMs,
    keys: each?.match(/\w+(?=>)/g) ?? [],
  };
}

export function lineOf({ text, isOnce, keys }: Warning, details: Readonly<Record<string, unknown>>): string {
  const fill = (_: string, space: string, name: string, format: string): string => {
    const shown = show(details[name], name === 'error' ? ':error' : format);
    return shown && space + shown;
  };
  const line = text
    .trim()
    .replace(/\n\s*/g, ' ')
    .replace(/( ?)<(\w+)([^>]*)>/g, fill);
  const each = keys.map((key) => key.replace(/[A-Z]/g, ' $&').toLowerCase()).join(' and ');
  return isOnce ? `${line} This warning is logged only once${each && ` for each ${each}`}.` : line;
}

function show(value: unknown, format: string): string {
  if (format === ':error') return errorMessage(value);
  if (format === ':value') return showValue(value, 200);
  if (format === ':guess') return value === undefined ? '' : `Did you mean ${showValue(value, 200)}?`;
  if (format.startsWith('#')) return counted(value as number, format.slice(1));
  return typeof value === 'string' || typeof value === 'number' ? String(value) : '';
}
