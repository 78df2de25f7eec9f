/** Makes a snippet of each piece of code in the columns of docs/migration.md whose heading is exactly "Ratchet". */
import { GIVEN } from './given.js';
import { readPage, type Snippet, tableRows } from '../../docs/markdown.js';

const PAGE = 'docs/migration.md';

/** The table for Temporal also takes a workflow signal and two functions for granted. */
const HEAD = `${GIVEN}const Paid = defineSignal<number>('paid');
declare const charge: () => Promise<void>, refund: () => Promise<void>;
`;

/** A decorator gets a method, and options get the call that their section is about. */
function statementOf(code: string, section: string): string {
  if (code.startsWith('@')) return `export class Row { ${code} handle() {} }`;
  if (!code.startsWith('{')) return `export const row = async () => ${code};`;
  return section === 'Settings'
    ? `RatchetModule.forRoot({ dataSource: 'default', ${code.slice(1)});`
    : `export const row = () => scheduler.enqueue(SendInvoice, payload, ${code});`;
}

export function migrationSnippets(): Snippet[] {
  const common = {
    page: PAGE,
    language: 'ts',
    mark: '',
    offset: HEAD.split('\n').length - 1,
    fileName: undefined,
  };
  const snippets: Snippet[] = [];
  let section = '';
  let headings: string[] | undefined;
  for (const [index, text] of readPage(PAGE).split('\n').entries()) {
    section = /^#+ (.+)/.exec(text)?.[1] ?? section;
    const [cells = []] = tableRows(text);
    headings = text.startsWith('|') ? (headings ?? cells) : undefined;
    const ours = cells[headings?.indexOf('Ratchet') ?? -1] ?? '';
    for (const [, code = ''] of ours.matchAll(/`([^`]+)`/g)) {
      snippets.push({ ...common, line: index + 1, code, source: HEAD + statementOf(code, section) });
    }
  }
  return snippets;
}
