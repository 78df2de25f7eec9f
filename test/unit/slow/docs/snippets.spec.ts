import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { transform } from '@swc/core';
import { beforeAll, describe, expect, it } from '@jest/globals';
import { SECOND_PART } from '../../docs/guide-files.mjs';
import { GUIDE, guideSnippets } from '../../docs/guide.js';
import {
  pages,
  ROOT,
  snippetsOf,
  writeSnippets,
  type Snippet,
  type SnippetFile,
} from '../../docs/markdown.js';
import '../../../support/nestjs-cls.js';
import { migrationSnippets } from './migration.js';

const TSGO = join(ROOT, 'node_modules/@typescript/native-preview/bin/tsgo');

const snippets = writeSnippets(
  [
    ...pages().flatMap((page) => ([...GUIDE, ...SECOND_PART].includes(page) ? [] : snippetsOf(page, 'ts'))),
    ...guideSnippets(),
    ...migrationSnippets(),
  ],
  'snippets',
);
const titled = snippets.map((snippet) => [`${nameOf(snippet)}:${snippet.line}`, snippet] as const);
/** A negative control, which shows that an error in a snippet is noticed. */
const control = writeSnippets(
  [{ ...snippets[0]!, fileName: 'control.ts', source: `export const count: number = 'one';` }],
  'snippets-control',
)[0]!;

/** A file of the guide is assembled from several blocks, so messages name the file as well as the page. */
function nameOf({ page, fileName }: Snippet): string {
  return GUIDE.includes(page) ? `${page}, ${fileName!}` : page;
}

/** The line of the page that a position of the written file stands for. */
function pageLine(snippet: Snippet, line: number): number {
  return snippet.line + line - snippet.offset;
}

/** A snippet that declares the transaction type needs a program of its own, because that type holds for a whole program. */
const declaresTypes = ({ source }: SnippetFile): boolean => source.includes('interface RatchetTypes');

/** Returns the errors in each file, by its path. `tsgo` needs a fraction of the time that `tsc` needs for the snippets and the library. */
async function compile(files: readonly SnippetFile[]): Promise<Map<string, string[]>> {
  const project = join(dirname(files[0]!.path), 'tsconfig.json');
  writeFileSync(
    project,
    JSON.stringify({
      extends: join(ROOT, 'tsconfig.json'),
      compilerOptions: { rootDir: ROOT, isolatedModules: true },
      include: [],
      files: files.map(({ path }) => path),
    }),
  );
  const { hasFailed, output } = await tsgo(project);
  const faults = new Map<string, string[]>();
  // The further lines of a message are indented.
  for (const message of output.split(/\r?\n(?! )/).filter(Boolean)) {
    const [, file, line, text] = /^(.+?\.[cm]?ts)\((\d+),\d+\): (.*)$/s.exec(message) ?? [];
    if (!file) throw new Error(`tsgo could not check the snippets:\n${output}`);
    const path = resolve(ROOT, file);
    const snippet = files.find((each) => each.path === path);
    const where = snippet ? `${nameOf(snippet)}:${pageLine(snippet, Number(line) - 1)}` : `${path}:${line!}`;
    faults.set(path, [...(faults.get(path) ?? []), `${where} ${text!}`]);
  }
  if (hasFailed && faults.size === 0) throw new Error('tsgo has failed without a message.');
  return faults;
}

function tsgo(project: string): Promise<{ hasFailed: boolean; output: string }> {
  const parameters = [TSGO, '-p', project, '--pretty', 'false', '--singleThreaded'];
  return new Promise((done) => {
    execFile(process.execPath, parameters, { cwd: ROOT }, (error, stdout, stderr) =>
      done({ hasFailed: error !== null, output: stdout + stderr }),
    );
  });
}

describe('snippets of README and docs', () => {
  let faults: Map<string, string[]>;

  beforeAll(async () => {
    const programs = [
      [...snippets.filter((snippet) => !declaresTypes(snippet)), control],
      ...snippets.filter(declaresTypes).map((snippet) => [snippet]),
    ];
    faults = new Map();
    for (const files of programs) for (const [path, found] of await compile(files)) faults.set(path, found);
  }, 120_000);

  it('are there', () => {
    expect(migrationSnippets().length).toBeGreaterThan(30);
    expect(snippets.length - migrationSnippets().length).toBeGreaterThan(20);
    expect(new Set(snippets.map((snippet) => snippet.path)).size).toBe(snippets.length);
  });

  it('control: a snippet with a wrong type does not compile', () => {
    expect(faults.get(control.path)).toEqual([expect.stringContaining("Type 'string' is not assignable")]);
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
