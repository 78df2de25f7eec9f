import { pathToFileURL } from 'node:url';
import { transform } from '@swc/core';
import { beforeAll, describe, expect, it } from '@jest/globals';
import { SECOND_PART } from '../../docs/guide-files.mjs';
import { GUIDE, guideSnippets } from '../../docs/guide.js';
import { pages, snippetsOf, writeSnippets } from '../../docs/markdown.js';
import { compileSnippets, nameOf } from './compile.js';
import { migrationSnippets } from './migration.js';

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

describe('snippets of README and docs', () => {
  let faults: Map<string, string[]>;

  beforeAll(async () => {
    faults = await compileSnippets([...snippets, control]);
  }, 120_000);

  it('are there', () => {
    expect(migrationSnippets().length).toBeGreaterThan(70);
    expect(migrationSnippets().map(({ code }) => code)).toContain('ctx.continue(payload)');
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
