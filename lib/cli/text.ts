/**
 * Formats tables, sections and other text for the terminal. All commands use these helpers.
 * Everything that the command line prints must pass through `safeLines` or `safeJson`, because job data can contain
 * characters that control a terminal.
 */
import { escapeControls, nearest, shellWord, showValue } from '../errors/wording.js';
import { findEquivalent } from './guesses.js';

/** Joins lines for printing. Control characters are escaped, so a line break inside a value cannot start a new line. */
export function safeLines(lines: readonly string[]): string {
  return lines.map((line) => `${escapeControls(line)}\n`).join('');
}

/**
 * Formats a value as JSON that is safe to print. The `\uXXXX` escapes are valid JSON, so a parser gets the original
 * strings back.
 */
export function safeJson(value: unknown): string {
  return safeLines(JSON.stringify(value, undefined, 2).split('\n'));
}

/** Converts a name to kebab case, such as `businessKey` to `business-key`. */
export function kebab(name: string): string {
  return name.replace(/[A-Z]/g, (capital) => `-${capital.toLowerCase()}`);
}

/** Returns the message for an unknown name, with a "did you mean" suggestion if a known name is similar. */
export function notFoundMessage(thing: string, word: string, known: readonly string[]): string {
  const near = findEquivalent(word, known) ?? nearest(word, known);
  return `There is no ${thing} ${showValue(word)}.${near ? ` Did you mean ${showValue(near)}?` : ''}`;
}

/**
 * Returns the known name that equals `typed` when letter case and surrounding white space are ignored. Returns
 * `undefined` if no name or several names match.
 */
export function findLooseMatch(typed: string, known: readonly string[]): string | undefined {
  const trimmed = typed.trim();
  if (known.includes(trimmed)) return trimmed;
  const [alike, another] = known.filter((name) => name.toLowerCase() === trimmed.toLowerCase());
  return another === undefined ? alike : undefined;
}

export type Cell = string | number | Date | undefined;

export function textOf(cell: Cell): string {
  if (typeof cell === 'object') return cell.toISOString().replace(/\.\d+/, '');
  return escapeControls(String(cell ?? ''));
}

/** Matches emoji and East Asian characters, which take two columns in a terminal. */
const WIDE = /[\p{Emoji_Presentation}\u2e80-\ua4cf\uac00-\ud7a3\uff01-\uff60]/gu;

function widthOf(text: string): number {
  return text.replace(/\p{Mn}/gu, '').replace(WIDE, '..').length;
}

/** Pads the cells so that the columns line up, and returns one line for each row. */
export function aligned(rows: readonly (readonly Cell[])[]): string[] {
  const texts = rows.map((row) => row.map(textOf));
  // The last column is not measured or padded, because it holds free text of any length.
  const widths = (texts[0] ?? [])
    .slice(1)
    .map((_, column) => texts.reduce((widest, row) => Math.max(widest, widthOf(row[column] ?? '')), 0));
  const padded = (text: string, column: number): string =>
    text + ' '.repeat(Math.max(0, (widths[column] ?? 0) - widthOf(text)));
  return texts.map((row) => row.map(padded).join('  ').trimEnd());
}

/**
 * Formats a table with a heading row and one row for each item. A column without any value is left out. Returns no
 * lines if there are no items.
 */
export function table<T>(
  items: readonly T[],
  columns: Readonly<Record<string, (item: T) => Cell>>,
): string[] {
  if (items.length === 0) return [];
  const used = Object.entries(columns).filter(([, cell]) => items.some((item) => cell(item) !== undefined));
  return aligned([
    used.map(([heading]) => heading.toUpperCase()),
    ...items.map((item) => used.map(([, cell]) => cell(item) ?? '-')),
  ]);
}

/** Joins blocks of lines, with a blank line between blocks. Empty blocks are skipped. */
export function paragraphs(...blocks: readonly (readonly string[])[]): string[] {
  return blocks.flatMap((block) => (block.length > 0 ? ['', ...block] : [])).slice(1);
}

/**
 * Puts lines below a title, or returns nothing if there are no lines. The lines are indented, so that text from a job
 * cannot be mistaken for the command's own output.
 */
export function section(title: string, lines: readonly string[] = []): string[] {
  return lines.length > 0 ? [`${title}:`, ...lines.map((line) => `  ${line}`)] : [];
}

export function instanceTitle(name: string): string {
  return `Instance ${showValue(name)}`;
}

const CELL_LENGTH = 100;

/** Returns the first line of a string, truncated to fit into a table cell. */
export function headline(text: string | undefined): string | undefined {
  const line = text?.split(/\r?\n/, 1)[0];
  return line !== undefined && line.length > CELL_LENGTH ? `${line.slice(0, CELL_LENGTH)}…` : line;
}

export function jsonCell(value: unknown): string | undefined {
  return value === undefined || value === null ? undefined : JSON.stringify(value);
}

/** Formats names and values as two columns. Entries whose value is `undefined` are left out. */
export function facts(named: Readonly<Record<string, Cell>>): string[] {
  return aligned(Object.entries(named).filter(([, cell]) => cell !== undefined));
}

export function nextPage(cursor: string | undefined): string[] {
  return cursor === undefined ? [] : [`To see the next page, add --cursor=${shellWord(cursor)}`];
}
