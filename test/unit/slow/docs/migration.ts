/** Makes a snippet of each piece of code in the column "Ratchet" of docs/migration.md. */
import { GIVEN } from './given.js';
import { readPage, type Snippet, tableRows } from '../../docs/markdown.js';

const PAGE = 'docs/migration.md';

/** A decorator gets a method, and options get the call that their section is about. */
function statementOf(code: string, section: string): string {
  if (code.startsWith('@')) return `export class Row { ${code} handle() {} }`;
  if (!code.startsWith('{')) return `export const row = () => ${code};`;
  return section === 'Settings'
    ? `RatchetModule.forRoot({ dataSource: 'default', ${code.slice(1)});`
    : `export const row = () => scheduler.enqueue(SendInvoice, payload, ${code});`;
}

export function migrationSnippets(): Snippet[] {
  const common = {
    page: PAGE,
    language: 'ts',
    mark: '',
    offset: GIVEN.split('\n').length - 1,
    fileName: undefined,
  };
  const snippets: Snippet[] = [];
  let section = '';
  for (const [index, text] of readPage(PAGE).split('\n').entries()) {
    section = /^## (.+)/.exec(text)?.[1] ?? section;
    const ours = tableRows(text)[0]?.[3] ?? '';
    for (const [, code = ''] of ours.matchAll(/`([^`]+)`/g)) {
      snippets.push({ ...common, line: index + 1, code, source: GIVEN + statementOf(code, section) });
    }
  }
  return snippets;
}
