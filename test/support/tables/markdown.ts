/**
 * Writes generated tables into a page of the manual. A page marks the place of each table with two comments, and the text
 * outside of these markers never changes:
 *
 *     <!-- docs:tables NAME -->
 *     <!-- /docs:tables -->
 */
import { posix } from 'node:path';

/** The heading row, followed by the other rows. */
export type Table = readonly [heading: readonly string[], ...rows: (readonly string[])[]];
/** The tables of one page, by the names in their markers. */
export type Tables = Readonly<Record<string, Table>>;

const MARKED_TABLE = /(<!-- docs:tables (\S+) -->\n)(?:(?!<!-- docs:tables ).)*?(<!-- \/docs:tables -->)/gs;

/** Returns the text of the page with fresh tables. Throws unless the page has one pair of markers for each table. */
export function withTables(page: string, text: string, tables: Tables): string {
  const marked = [...text.matchAll(MARKED_TABLE)]
    .map((match) => match[2]!)
    .sort()
    .join(', ');
  const generated = Object.keys(tables).sort().join(', ');
  if (marked !== generated)
    throw new Error(`${page} must have markers for [${generated}], but has them for [${marked}].`);
  // The formatter would pad the columns, so that one longer cell would change every row.
  return text.replaceAll(
    MARKED_TABLE,
    (_, start: string, name: string, end: string) =>
      `${start}<!-- prettier-ignore -->\n${linkPages(page, render(tables[name]!))}\n\n${end}`,
  );
}

export function checkTables(page: string, text: string, tables: Tables): void {
  const stored = text.split('\n');
  const line = withTables(page, text, tables)
    .split('\n')
    .find((fresh, index) => fresh !== stored[index]);
  if (line === undefined) return;
  throw new Error(
    `A table in ${page} is stale. Run "npm run docs:tables". To change a row, edit its source, such as a doc comment. ` +
      `The first line that differs must be:\n${line}`,
  );
}

export function code(text: string): string {
  return `\`${text}\``;
}

export function codeList(texts: readonly string[]): string {
  return texts.map(code).join(', ');
}

function render([heading, ...rows]: Table): string {
  const renderRow = (cells: readonly string[]) =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`;
  return [renderRow(heading), `|${'---|'.repeat(heading.length)}`, ...rows.map(renderRow)].join('\n');
}

/** Turns each path such as `docs/jobs/results.md#logs` into a link. A doc comment names a page in this way. */
function linkPages(page: string, text: string): string {
  return text.replaceAll(
    /(\]\(|)docs\/([\w/-]+\.md)(#[\w-]+|)/g,
    (_, linkStart: string, target: string, anchor: string) => {
      const isSamePage = `docs/${target}` === page;
      const address = (isSamePage ? '' : posix.relative(posix.dirname(page), `docs/${target}`)) + anchor;
      if (linkStart) return linkStart + address;
      return `[${isSamePage ? anchor.slice(1).replaceAll('-', ' ') : target}](${address})`;
    },
  );
}
