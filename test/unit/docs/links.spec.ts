import { existsSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { pages, readPage, ROOT } from './markdown.js';

interface Link {
  readonly text: string;
  /** From the root of the project. */
  readonly file: string;
  readonly anchor: string;
}

function linksOf(page: string): Link[] {
  const prose = readPage(page).replaceAll(/^```[\s\S]*?^```$/gm, '');
  return [...prose.matchAll(/\[([^\]]+)\]\((?!https?:)([^)#\s]*)(?:#([^)]*))?\)/g)].map(
    ([, text = '', target = '', anchor = '']) => ({
      text,
      file: target === '' ? page : relative(ROOT, join(ROOT, dirname(page), target)),
      anchor,
    }),
  );
}

/** As GitHub makes them of headings. */
function anchorsOf(page: string): string[] {
  return [...readPage(page).matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replace(/[^\w\- ]/g, '')
      .replaceAll(' ', '-'),
  );
}

const all = [...pages(), 'CONTRIBUTING.md', 'CHANGELOG.md', 'SECURITY.md', 'sample/README.md'].flatMap(
  (page) => linksOf(page).map((link) => ({ page, ...link })),
);

describe('links of README and docs', () => {
  it('lead somewhere', () => {
    const dead = all.filter(
      ({ file, anchor }) =>
        !existsSync(join(ROOT, file)) || (anchor !== '' && !anchorsOf(file).includes(anchor)),
    );
    expect(dead).toEqual([]);
  });

  it('reach every page from README', () => {
    const reached = new Set(['README.md']);
    for (const page of reached) for (const link of all) if (link.page === page) reached.add(link.file);
    expect(pages().filter((page) => !reached.has(page))).toEqual([]);
  });

  it('to the tests of a guarantee quote a title that is there', () => {
    const named = all.filter(({ page, file }) => page === 'docs/guarantees.md' && file.endsWith('.ts'));
    expect(named.length).toBeGreaterThan(30);
    expect(named.filter(({ file, text }) => !readPage(file).includes(text))).toEqual([]);
  });
});
