/**
 * Helpers that build error messages and log lines: values shown safely, counts, lists and "did you mean" suggestions.
 * Almost every folder uses them. A value from a user can be huge or contain control characters, so pass it through
 * `showValue` or `escapeControls` before it goes into a message.
 */
import { inspect } from 'node:util';
import { REDACTED, withoutUrlCredentials } from './credentials.js';

const MAX_SHOWN_LENGTH = 80;

/** Matches the characters that move a terminal's cursor, start an escape sequence, or change the reading direction. */
const CONTROL_CHARACTERS = /[\p{Cc}\p{Cs}\p{Bidi_Control}\u2028\u2029]/gu;

/**
 * Replaces characters that could break a log line or control a terminal with their `\uXXXX` codes. Use this for text
 * that Ratchet did not write.
 */
export function escapeControls(text: string): string {
  return text.replace(
    CONTROL_CHARACTERS,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/**
 * Quotes a string as one shell argument that is safe to print. Backticks are escaped too, because messages put
 * suggested commands between backticks.
 */
export function shellWord(word: string): string {
  // zsh expands an argument that starts with an equals sign, so such an argument must be quoted.
  if (/^(?!=)[\w./:@,=-]+$/.test(word)) return word;
  const inBytes = (one: string): string => `'$'${Buffer.from(one).toString('hex').replace(/../g, '\\x$&')}''`;
  return `'${word.replaceAll("'", "'\\''").replace(CONTROL_CHARACTERS, inBytes).replaceAll('`', inBytes)}'`;
}

/** Formats any value for an error message: on one line, and cut after `maxLength` characters. Never throws. */
export function showValue(value: unknown, maxLength = MAX_SHOWN_LENGTH): string {
  let text: string;
  try {
    text =
      typeof value === 'string'
        ? escapeControls(JSON.stringify(value.slice(0, maxLength + 1)))
        : inspect(value, {
            depth: 1,
            breakLength: Infinity,
            maxArrayLength: 5,
            maxStringLength: maxLength,
            getters: false,
          });
  } catch {
    text = `a ${typeof value}`;
  }
  return text.length > maxLength ? `${text.slice(0, maxLength)}…` : text;
}

/**
 * Returns a string that every store can save, at most `maxBytes` long in UTF-8. NUL characters are removed, unpaired
 * surrogates become U+FFFD, and a string that was cut ends with a note that says so.
 *
 * Use this for strings that must not be lost because of one bad character, such as error messages. A payload with such
 * a character is rejected instead.
 *
 * @param fullLength - The length for the note, if the string has already been cut.
 */
export function cleanText(
  text: string,
  maxBytes = Number.POSITIVE_INFINITY,
  fullLength = text.length,
): string {
  // Cut before cleaning, because some messages have many megabytes. Every character takes at least one byte, so the
  // first `maxBytes` characters are enough.
  const short = text.length > maxBytes ? text.slice(0, maxBytes) : text;
  const clean = short.replaceAll('\0', '').toWellFormed();
  if (
    short.length === text.length &&
    (clean.length * 3 <= maxBytes || Buffer.byteLength(clean) <= maxBytes)
  ) {
    return clean;
  }
  const note = ` … (cut, ${fullLength} characters)`;
  const headBytes = maxBytes - Buffer.byteLength(note);
  if (headBytes <= 0) return headOf(clean, maxBytes);
  return headOf(clean, headBytes) + note;
}

/** Returns the first `bytes` bytes of a string. A character that the cut would split is left out. */
function headOf(text: string, bytes: number): string {
  const head = Buffer.from(text).subarray(0, bytes).toString();
  return head.replace(/\uFFFD+$/, '');
}

/** Formats a count with its noun in the singular or plural: `1 job`, `2 jobs`. */
export function counted(count: number, singular: string, plural = `${singular}s`): string {
  return `${count} ${count === 1 ? singular : plural}`;
}

/** Lists each name once with its count, the most frequent name first: `send (18), print (2)`. */
export function listWithCounts(names: readonly string[]): string {
  return byFrequency(names)
    .map(({ name, count }) => `${name} (${count})`)
    .join(', ');
}

export function byFrequency(names: readonly string[]): { name: string; count: number }[] {
  const counts = new Map<string, number>();
  for (const name of names) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...counts].map(([name, count]) => ({ name, count })).sort((a, b) => b.count - a.count);
}

/**
 * Returns the message for an unknown option name. The message suggests the most similar known name, or else lists all
 * known names. Pass it to `wrongValue` as the argument `allowed`.
 */
export function unknownKey(key: string, keys: readonly string[]): string {
  const near = nearest(key, keys);
  if (near) return `is not a known key. Did you mean ${near}?`;
  return `is not a known key. ${keys.length === 1 ? 'The only key is' : 'The known keys are'} ${listOf(keys, 'and')}.`;
}

/** Joins words for a sentence: `a`, `a or b`, `a, b or c`. */
export function listOf(words: readonly string[], conjunction: 'and' | 'or'): string {
  const last = words.at(-1) ?? '';
  return words.length > 1 ? `${words.slice(0, -1).join(', ')} ${conjunction} ${last}` : last;
}

/** Lists the first `max` words, and counts the others: `a, b, and 3 more`. */
export function listFirst(words: readonly string[], max: number): string {
  return words.slice(0, max).join(', ') + (words.length > max ? `, and ${words.length - max} more` : '');
}

/** Shows a value together with its type, because quotes are easily overlooked: `the string "5"`, `the number 5`. */
export function describeValue(value: unknown): string {
  if (value === '') return 'an empty string';
  if (typeof value === 'number' || typeof value === 'bigint')
    return `the ${typeof value} ${showValue(value)}`;
  const shown = showWithoutSecrets(value);
  if (typeof value !== 'string') return shown;
  return `the string ${shown}${shown.endsWith('…') ? ` (${value.length} characters)` : ''}`;
}

/** Matches the end of a property name whose value may be a secret, such as `password`, `clientSecret` or `api_key`. */
const SECRET_NAME = String.raw`(?:passw(?:or)?d|passphrase|(?<![a-z])pass|pwd|secret|token|key|credential|authorization)s?`;
/** Matches a string in the output of `inspect`. The closing quote is missing if the output was cut off. */
const QUOTED = ["'", '"', '`'].map((quote) => String.raw`${quote}(?:\\.|[^\\${quote}])*${quote}?`).join('|');
/** Matches the name that `inspect` prints before an object that is not plain, such as `Map(1) `. */
const TYPE_NAME = String.raw`(?:[\w$]+(?:\(\d+\))? )?(?:\[[\w$ :]+\] )?`;
/** Matches a secret property in the output of `inspect`. Its value is a string, number, Buffer, array or object. */
const SECRET_PROPERTY = new RegExp(
  String.raw`(${SECRET_NAME}'?: )(?:${QUOTED}|\d+|<Buffer[^>]*>?|${TYPE_NAME}[[{] (?:${QUOTED}|.)*?(?: [\]}]|$))`,
  'gis',
);
/** Matches the password in a connection string of the form `host=db password=secret`. */
const PASSWORD_KEYWORD = /((?<![?&])password=)(?:'[^']*'?|[^\s"]+)/gi;

/**
 * Formats a rejected value. Connection settings are easily passed to the wrong option, so secrets are hidden. They are
 * hidden before the text is shortened, because a URL that is cut off before its `@` cannot be recognized.
 */
function showWithoutSecrets(value: unknown): string {
  const text = withoutUrlCredentials(showValue(value, 2_000))
    .replace(SECRET_PROPERTY, `$1${REDACTED}`)
    .replace(PASSWORD_KEYWORD, `$1${REDACTED}`);
  const shown = escapeControls(text);
  return shown.length > MAX_SHOWN_LENGTH ? `${shown.slice(0, MAX_SHOWN_LENGTH)}…` : shown;
}

/**
 * Returns the part of an error message that follows the name of a rejected argument. The result depends on how
 * `allowed` starts:
 *
 * - If `allowed` starts with "cannot", "must", "needs" or "has", it states a rule, which is shown after the value. For
 *   example, `cannot be combined with businessKey.` gives `"buffered" cannot be combined with businessKey.`
 * - If `allowed` starts with "is", the argument's name is the problem, as in `is not a known key.` The value is then
 *   not shown, because it could be a password.
 * - Otherwise `allowed` describes the valid values, and may end with a hint. For example,
 *   `a number. Zero turns it off.` gives `must be a number, but it is the string "x". Zero turns it off.`
 *
 * @param path - The path of the argument. If that argument holds the app's data, only the shape of the value is shown.
 */
export function wrongValue(value: unknown, allowed: string, path = ''): string {
  if (allowed.startsWith('is ')) return withFullStop(allowed);
  // A string of JSON is as likely to be a misplaced payload as an object.
  const isPlainText = typeof value === 'string' && !/^\s*[[{]/.test(value);
  const isData = (isPlainText ? DATA_PATH : OBJECT_DATA_PATH).test(path);
  if (/^(cannot|must|needs|has) /.test(allowed)) {
    const isSimple = ['string', 'number', 'boolean'].includes(typeof value) && !isData;
    return withFullStop(isSimple ? `${showWithoutSecrets(value)} ${allowed}` : allowed);
  }
  const hintAt = allowed.search(/\. [A-Z]/);
  const [expected, hint] = hintAt < 0 ? [allowed, ''] : [allowed.slice(0, hintAt), allowed.slice(hintAt)];
  const shown = (isData && shapeOf(value)) || describeValue(value);
  return withFullStop(`must be ${expected}, but it is ${shown}${hint}`);
}

/** Matches the arguments that hold payloads, metadata or a context. */
const DATA_PATH = /^(?:items(?:\[\d+\])?|payloads|(?:.*\.)?metadata|context\.capture\(\))$/;
/** Also matches the arguments in which an object is probably a misplaced payload, or the value of a step. */
const OBJECT_DATA_PATH = new RegExp(
  `${DATA_PATH.source}|^(?:definition|name|signal|schedule|run|tags\\(payload\\))$`,
);

/** Describes a string or an object without its contents: `an object with the keys id, card`. Returns undefined for other values. */
function shapeOf(value: unknown): string | undefined {
  if (typeof value === 'string') return value === '' ? undefined : 'a string';
  if (typeof value !== 'object' || value === null) return undefined;
  try {
    if (Array.isArray(value)) return `an array of ${counted(value.length, 'item')}`;
    const kind = Object.prototype.toString.call(value).slice('[object '.length, -1);
    if (kind !== 'Object') return `${/^[AEIO]/.test(kind) ? 'an' : 'a'} ${kind}`;
    const keys = Object.keys(value).map((key) => escapeControls(key.slice(0, 40)));
    return keys.length === 0
      ? 'an empty object'
      : `an object with the ${keys.length === 1 ? 'key' : 'keys'} ${listFirst(keys, 5)}`;
  } catch {
    return 'an object';
  }
}

/** Formats what the app's function has computed from a payload or a context. An object may be that whole payload. */
export function showComputed(value: unknown): string {
  return (typeof value === 'object' && shapeOf(value)) || showValue(value);
}

/** Adds a full stop, unless the string already ends with a full stop or a question mark. */
export function withFullStop(sentence: string): string {
  return /[.?]$/.test(sentence) ? sentence : `${sentence}.`;
}

/**
 * Turns a clause into a sentence with a capital letter and a full stop. An identifier at the start, such as
 * `adoptCron` or `ctx.step`, keeps its spelling.
 */
export function asSentence(clause: string): string {
  return withFullStop(clause.replace(/^[a-z](?=[a-z]*[ ,:])/, (letter) => letter.toUpperCase()));
}

/**
 * Returns the candidate that is most similar to a misspelled word, or `undefined` if no candidate is similar enough.
 */
export function nearest(word: unknown, candidates: readonly string[]): string | undefined {
  // The word is often an argument that was just rejected, so it can have any type.
  if (typeof word !== 'string') return undefined;
  // More than four edits make another word, however long the word is.
  const limit = Math.min(4, Math.max(1, Math.floor(word.length / 3)));
  let best: { candidate: string; distance: number } | undefined;
  for (const candidate of candidates) {
    // Each edit changes the length by at most one. This check keeps a huge word from being read at all.
    if (Math.abs(word.length - candidate.length) > limit) continue;
    const distance = editDistance(word.toLowerCase(), candidate.toLowerCase());
    if (distance <= limit && (!best || distance < best.distance)) best = { candidate, distance };
  }
  return best?.candidate;
}

/**
 * Counts the edits that turn `a` into `b`. An edit inserts, deletes or replaces a letter, or swaps two neighbouring
 * letters.
 */
function editDistance(a: string, b: string): number {
  let before: number[] = [];
  let previous = Array.from({ length: b.length + 1 }, (_, column) => column);
  for (let row = 1; row <= a.length; row += 1) {
    const current = [row];
    for (let column = 1; column <= b.length; column += 1) {
      const change = (previous[column - 1] ?? 0) + (a[row - 1] === b[column - 1] ? 0 : 1);
      const swapped = row > 1 && column > 1 && a[row - 1] === b[column - 2] && a[row - 2] === b[column - 1];
      const swap = swapped ? (before[column - 2] ?? 0) + 1 : Infinity;
      current.push(Math.min(change, swap, (previous[column] ?? 0) + 1, (current[column - 1] ?? 0) + 1));
    }
    before = previous;
    previous = current;
  }
  return previous[b.length] ?? 0;
}
