/**
 * Defines the gaps of a result: the places where its JSON lacks something that the type of the result promises, such as a
 * getter or a `NaN`. `GapFinder` lists the gaps while a result is written, and `guardGaps` applies them when it is read.
 *
 * The list travels in the text of the result, spelled in whitespace before the JSON. So it is saved, encrypted and
 * replaced together with the result, while SQL and nodes of 0.4.0 read the same JSON as if there were no list. A further
 * key would have ended up in whatever such a node does with the result.
 */

/** Says why a value is missing from the JSON. The names are stored, so never change one. */
export type Loss =
  | 'hidden'
  | 'function'
  | 'circular'
  | 'threw'
  | 'promise'
  | 'mongo'
  | 'depth'
  | 'key'
  | 'size';

/** The gaps at one value and below it. A number refers to another entry of the `GapList`. */
export interface Gap {
  readonly lost?: Loss | undefined;
  /** The true value, which is `NaN`, `Infinity`, `-Infinity` or `Invalid Date`. */
  readonly is?: string | undefined;
  /** The position and the code of each character that was removed from a string, or replaced in it. */
  readonly characters?: readonly (readonly [index: number, code: number])[] | undefined;
  /** The entry with the names of the object's getters, methods and other members that JSON leaves out. */
  readonly hidden?: number | undefined;
  readonly fields?: readonly (readonly [key: string, gap: number])[] | undefined;
  /** Neighbouring items of an array that have the same gaps share one range. */
  readonly items?: readonly (readonly [first: number, last: number, gap: number])[] | undefined;
}

/** Holds each different gap and each list of names once. The last entry is the gap of the whole result. */
export type GapList = readonly (Gap | readonly string[])[];

/** The four characters that JSON allows before a value. Each spells two bits. */
const DIGITS = ' \t\n\r';
const DIGITS_PER_CHARACTER = 4;
const SPELLINGS = Array.from({ length: 128 }, (_, code) =>
  [6, 4, 2, 0].map((shift) => DIGITS.charAt((code >> shift) & 3)).join(''),
);

/** Returns the text to store for a result. `gaps` is the JSON of a `GapList`, in ASCII. */
export function withGaps(json: string, gaps: string | undefined): string {
  if (gaps === undefined) return json;
  let spelled = '';
  for (let index = 0; index < gaps.length; index++) spelled += SPELLINGS[gaps.charCodeAt(index)] ?? '';
  return spelled + json;
}

/** Returns the JSON of the `GapList` in a stored text, or undefined if the result has no gaps. */
export function gapsIn(text: string | undefined): string | undefined {
  const length = text === undefined ? 0 : jsonStartOf(text);
  if (text === undefined || length === 0) return undefined;
  const codes = Buffer.alloc(Math.floor(length / DIGITS_PER_CHARACTER));
  for (let index = 0; index < length; index++) {
    const at = Math.floor(index / DIGITS_PER_CHARACTER);
    codes[at] = ((codes[at] ?? 0) << 2) | DIGITS.indexOf(text.charAt(index));
  }
  const gaps = codes.toString('latin1');
  // Other whitespace can only be in a text that somebody has edited by hand.
  return gaps.startsWith('[') && gaps.endsWith(']') ? gaps : undefined;
}

/** Returns the index at which the JSON begins in a stored text. */
export function jsonStartOf(text: string): number {
  return text.length - text.trimStart().length;
}

/** Returns the field `resultGaps` for a view of a job, or undefined if the stored result has no gaps. */
export function resultGapsOf(text: string | undefined): { readonly resultGaps: string } | undefined {
  const resultGaps = gapsIn(text);
  return resultGaps === undefined ? undefined : { resultGaps };
}
