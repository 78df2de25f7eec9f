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
    if (!comment && /<(fix|advice|problem|sentence|why)>/.test(entry) && !entry.includes('runbook:'))
      throw new Error(
        `The text of ${name} leaves its cause or fix to the caller. Give the entry a doc comment of one line.`,
      );
    return [`<a id="${name.toLowerCase()}"></a>${code(name)}`, comment ?? proseOf(entry)];
  });
  return [['Code', 'Cause and fix'], ...rows.sort(([a], [b]) => (a! < b! ? -1 : 1))];
}

/** Replaces each detail with an ellipsis, and leaves out the details that may be empty. */
function proseOf(entry: string): string {
  return readWarning(entry)
    .text.replace(/\s+/g, ' ')
    .replace(/ ?<\w+(\?|:guess)>/g, '')
    .replace(/<\w+#([^>]+)>/g, '… $1s')
    .replace(/<[^>]+>/g, '…')
    .replace(/\(runbook: (\S+)\)/, 'See $1.')
    .replaceAll('node_modules/nestjs-ratchet/', '');
}
