/**
 * Reads the app that the guide builds. `snippets.spec.ts` compiles the app as it is after each page, and `guide.spec.ts` runs it.
 * A `ts` block is a whole file, and a `diff` block changes a file. Both name the file in their first line.
 */
import { applyDiff } from './guide-files.mjs';
import { type Snippet, snippetsOf } from './markdown.js';

/** The pages of the first part, in the order in which a reader follows them. */
export const GUIDE = [
  'first-job',
  'transactions',
  'failures',
  'schedules',
  'limits',
  'workflows',
  'testing',
  'production',
].map((name) => `docs/guide/${name}.md`);

/** The source files of the app, by their paths. */
export type AppFiles = Map<string, Snippet>;

export function blocksOf(page: string, languages: readonly string[]): Snippet[] {
  return languages.flatMap((language) => snippetsOf(page, language)).sort((a, b) => a.line - b.line);
}

export function applyBlock(files: AppFiles, block: Snippet): void {
  const where = `${block.page}:${block.line}`;
  if (!block.fileName) throw new Error(`${where} must name its file in its first line.`);
  if (block.language === 'ts') {
    files.set(block.fileName, { ...block, source: block.code });
    return;
  }
  const file = files.get(block.fileName);
  if (!file) throw new Error(`${where} changes ${block.fileName}, which the guide has not created.`);
  const source = applyDiff(file.source, block.code, where);
  files.set(block.fileName, { ...file, source });
}

/** Returns all files of the app once for each page. Their lines count from the start of the file, which several pages may have written. */
export function guideSnippets(): Snippet[] {
  const files: AppFiles = new Map();
  return GUIDE.flatMap((page) => {
    for (const block of blocksOf(page, ['ts', 'diff'])) applyBlock(files, block);
    return [...files.values()].map((file) => ({ ...file, page, line: 1, offset: 0 }));
  });
}
