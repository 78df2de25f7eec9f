import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { transform } from '@swc/core';
import { beforeAll, describe, expect, it } from '@jest/globals';
import ts from 'typescript';
import { pages, ROOT, snippetsOf, writeSnippets, type Snippet, type SnippetFile } from './markdown.js';
import { migrationSnippets } from './migration.js';

const snippets = writeSnippets(
  [...pages().flatMap((page) => snippetsOf(page, 'ts')), ...migrationSnippets()],
  'snippets',
);
const titled = snippets.map((snippet) => [`${snippet.page}:${snippet.line}`, snippet] as const);

/** The line of the page that a position of the written file stands for. */
function pageLine(snippet: Snippet, line: number): number {
  return snippet.line + line - snippet.offset;
}

/** A snippet that declares the transaction type needs a program of its own, because that type holds for a whole program. */
const declaresTypes = ({ source }: SnippetFile): boolean => source.includes('interface RatchetTypes');

function compile(files: readonly SnippetFile[]): Map<string, string[]> {
  const { config } = ts.readConfigFile(join(ROOT, 'tsconfig.json'), (path) => ts.sys.readFile(path)) as {
    config: { compilerOptions: object };
  };
  const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, ROOT);
  const program = ts.createProgram(
    files.map((file) => file.path),
    { ...options, noEmit: true, isolatedModules: true, noUnusedLocals: false },
  );
  const faults = new Map<string, string[]>();
  const only = files.length === 1 ? program.getSourceFile(files[0]!.path) : undefined;
  for (const diagnostic of ts.getPreEmitDiagnostics(program, only)) {
    const path = diagnostic.file?.fileName ?? '';
    const snippet = files.find((file) => file.path === path);
    const text = ts.flattenDiagnosticMessageText(diagnostic.messageText, '\n');
    const line = diagnostic.file?.getLineAndCharacterOfPosition(diagnostic.start ?? 0).line ?? 0;
    const where = snippet ? `${snippet.page}:${pageLine(snippet, line)}` : `${path}:${line + 1}`;
    faults.set(path, [...(faults.get(path) ?? []), `${where} ${text}`]);
  }
  return faults;
}

describe('snippets of README and docs', () => {
  let faults: Map<string, string[]>;

  beforeAll(() => {
    const programs = [
      snippets.filter((snippet) => !declaresTypes(snippet)),
      ...snippets.filter(declaresTypes).map((snippet) => [snippet]),
    ];
    faults = new Map(programs.flatMap((files) => [...compile(files)]));
  }, 120_000);

  it('are there', () => {
    expect(migrationSnippets().length).toBeGreaterThan(30);
    expect(snippets.length - migrationSnippets().length).toBeGreaterThan(20);
    expect(new Set(snippets.map((snippet) => snippet.path)).size).toBe(snippets.length);
  });

  it.each(titled)('%s compiles with isolatedModules', (_title, snippet) => {
    expect(faults.get(snippet.path) ?? []).toEqual([]);
  });

  it.each(titled)('%s loads through swc', async (_title, snippet) => {
    if (snippet.mark !== '') {
      // It would start an app, or define tests inside this one: it is enough that swc takes it.
      await transform(snippet.source, {
        filename: snippet.path,
        swcrc: false,
        jsc: {
          parser: { syntax: 'typescript', decorators: true },
          transform: { legacyDecorator: true, decoratorMetadata: true },
        },
      });
    } else {
      await import(pathToFileURL(snippet.path).href);
    }
  });
});
