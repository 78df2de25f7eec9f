/** Takes the examples of a release's manual from git, for `released-manual.spec.ts`. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import ts from 'typescript';
import { hasRelease } from '../../support/last-release.mjs';
import type * as GuideFiles from '../../unit/docs/guide-files.mjs';
import type * as Guide from '../../unit/docs/guide.js';
import type * as Markdown from '../../unit/docs/markdown.js';
import { ROOT, type Snippet } from '../../unit/docs/markdown.js';
import type * as Migration from '../../unit/slow/docs/migration.js';
import { shownNames } from './shown-names.js';
import { entriesOf, STORE_ENTRY } from './entries.js';

const FOLDER = join(ROOT, '.ratchet/released-manual');

/**
 * Returns the examples that the release's own tests compiled, and one example for each export that its manual names.
 * The release's own code reads the pages, so that a later change of what the examples take for granted cannot hide a break.
 */
export async function releasedExamples(commit: string): Promise<Snippet[]> {
  if (!hasRelease(commit))
    throw new Error(
      `This clone lacks the commit ${commit}, whose manual is checked. Run "git fetch --unshallow".`,
    );
  rmSync(FOLDER, { recursive: true, force: true });
  mkdirSync(FOLDER, { recursive: true });
  const archive = git('archive', commit, 'README.md', 'docs', 'test/unit/docs', 'test/unit/slow/docs');
  execFileSync('tar', ['-x', '-C', FOLDER], { input: archive });

  const load = async <Module>(file: string) => (await import(join(FOLDER, 'test/unit', file))) as Module;
  const { pages, readPage, snippetsOf } = await load<typeof Markdown>('docs/markdown.ts');
  const { GUIDE, guideSnippets } = await load<typeof Guide>('docs/guide.ts');
  const { SECOND_PART } = await load<typeof GuideFiles>('docs/guide-files.mjs');
  const { migrationSnippets } = await load<typeof Migration>('slow/docs/migration.ts');
  // The second part of the guide needs a generated Prisma client, so only the names that it shows are checked.
  const plainPages = pages().filter((page) => ![...GUIDE, ...SECOND_PART].includes(page));
  return [
    ...plainPages.flatMap((page) => snippetsOf(page, 'ts')),
    ...guideSnippets(),
    ...migrationSnippets(),
    ...importsOf(commit, shownNames(pages(), readPage)),
  ];
}

/** Returns one example for each entry, which passes on the exports that the manual shows, one in each line. */
function importsOf(commit: string, shown: ReadonlySet<string>): Snippet[] {
  const read = (file: string) => git('show', `${commit}:${file}`).toString();
  const entries = [...entriesOf(read('package.json'))].filter(([entry]) => entry !== STORE_ENTRY);
  return entries.map(([entry, typings]) => {
    const exports = exportsIn(read(typings.replace('./dist/', 'lib/').replace('.d.ts', '.ts')));
    const code = exports
      .filter(({ name }) => shown.has(name))
      .map(({ name, isType }) => `export ${isType ? 'type ' : ''}{ ${name} } from '${entry}';\n`)
      .join('');
    const page = `the names of ${entry}`;
    return { page, line: 1, language: 'ts', mark: '', code, source: code, offset: 0, fileName: undefined };
  });
}

/** An entry lists its exports by name, so its syntax tells them all. */
function exportsIn(source: string): { name: string; isType: boolean }[] {
  return ts.createSourceFile('entry.ts', source, ts.ScriptTarget.Latest, true).statements.flatMap((node) => {
    if (ts.isExportDeclaration(node) && node.exportClause && ts.isNamedExports(node.exportClause))
      return node.exportClause.elements.map((each) => ({
        name: each.name.text,
        isType: ts.isTypeOnlyExportDeclaration(each),
      }));
    const [, kind, name] = /^export (?:abstract |async )?(\w+) (\w+)/.exec(node.getText()) ?? [];
    return name ? [{ name, isType: kind === 'type' || kind === 'interface' }] : [];
  });
}

function git(...parameters: string[]): Buffer {
  return execFileSync('git', parameters, { cwd: ROOT, maxBuffer: 2 ** 28 });
}
