/** Builds the tables of docs/warnings.md from the catalogue of warnings. */
import { CALL_WARNINGS } from '../../../lib/support/warnings/call-warnings.js';
import { HANDLER_WARNINGS } from '../../../lib/support/warnings/handler-warnings.js';
import { OPERATION_WARNINGS } from '../../../lib/support/warnings/operation-warnings.js';
import { SET_UP_WARNINGS } from '../../../lib/support/warnings/set-up-warnings.js';
import { readWarning } from '../../../lib/support/warnings/warning.js';
import { code, type Table, type Tables } from './markdown.js';
import { readSource } from './sources.js';

const SECTIONS = {
  'set-up': SET_UP_WARNINGS,
  call: CALL_WARNINGS,
  handler: HANDLER_WARNINGS,
  operation: OPERATION_WARNINGS,
};

export function warningTables(): Tables {
  return Object.fromEntries(
    Object.entries(SECTIONS).map(([name, entries]) => [name, tableOf(name, entries)]),
  );
}

function tableOf(section: string, entries: Record<string, string>): Table {
  const source = readSource(`lib/support/warnings/${section}-warnings.ts`);
  const rows = Object.entries(entries).map(([name, entry]) => {
    const [, comment] = new RegExp(String.raw`/\*\* (.*) \*/\n  ${name}:`).exec(source) ?? [];
    return [`<a id="${name.toLowerCase()}"></a>${code(name)}`, comment ?? summaryOf(name, entry)];
  });
  return [['Code', 'What happened'], ...rows.sort(([a], [b]) => (a! < b! ? -1 : 1))];
}

/**
 * Returns the first sentence of a warning, and the page that the warning names. The fix is left to the log line.
 * Each detail becomes an ellipsis, except for the details that may be empty.
 */
function summaryOf(name: string, entry: string): string {
  const text = readWarning(entry).text.replace(/\s+/g, ' ');
  const sentence = text.replace(/(?<=\.) .*/, '');
  if (/^<|<(fix|advice|problem|sentence|why)>/.test(sentence))
    throw new Error(
      `The first sentence of ${name} is unclear without its details. Give the entry a doc comment of one line.`,
    );
  const [page] = /docs\/[\w/-]+\.md(?:#[\w-]+)?/.exec(text) ?? [];
  const prose = sentence
    .replace(/ ?<\w+(\?|:guess)>/g, '')
    .replace(/<\w+#([^>]+)>/g, '… $1s')
    .replace(/<[^>]+>/g, '…');
  return page ? `${prose} See ${page}.` : prose;
}
