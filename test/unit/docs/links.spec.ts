import { existsSync, readdirSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { WARNINGS } from '../../../lib/support/warnings/catalogue.js';
import { anchorsOf, proseOf } from './anchors.js';
import { pages, readPage, ROOT } from './markdown.js';

interface Link {
  readonly text: string;
  /** From the root of the project. */
  readonly file: string;
  readonly anchor: string;
}

function linksOf(page: string): Link[] {
  const prose = proseOf(readPage(page));
  return [...prose.matchAll(/\[([^\]]+)\]\((?!https?:)([^)#\s]*)(?:#([^)]*))?\)/g)].map(
    ([, text = '', target = '', anchor = '']) => ({
      text,
      file: target === '' ? page : relative(ROOT, join(ROOT, dirname(page), target)),
      anchor,
    }),
  );
}

/** Takes a path from the root of the project, with or without an anchor. */
function isDead(address: string): boolean {
  const [file = '', anchor = ''] = address.split('#');
  return !existsSync(join(ROOT, file)) || (anchor !== '' && !anchorsOf(readPage(file)).includes(anchor));
}

function filesIn(folder: string): string[] {
  return readdirSync(join(ROOT, folder), { recursive: true, encoding: 'utf8' })
    .filter((name) => /\.(?:[cm]?[jt]sx?|json|yml)$/.test(name))
    .map((name) => join(folder, name));
}

const FOR_CONTRIBUTORS = [
  'docs/architecture.md',
  'docs/chaos.md',
  'docs/mongodb-schema.md',
  'docs/simulation.md',
];

const all = [
  ...pages(),
  'CONTRIBUTING.md',
  'CHANGELOG.md',
  'SECURITY.md',
  'sample/README.md',
  'bench/README.md',
].flatMap((page) => linksOf(page).map((link) => ({ page, ...link })));

describe('links of README and docs', () => {
  it('lead somewhere', () => {
    expect(all.filter(({ file, anchor }) => isDead(`${file}#${anchor}`))).toEqual([]);
  });

  it('lead from the README to the table of contents', () => {
    expect(all.filter(({ page }) => page === 'README.md').map(({ file }) => file)).toContain(
      'docs/README.md',
    );
  });

  it('list every page in docs/README.md, or in CONTRIBUTING.md if the page is for contributors', () => {
    const isListed = (target: string) => {
      const list = FOR_CONTRIBUTORS.includes(target) ? 'CONTRIBUTING.md' : 'docs/README.md';
      return target === list || all.some(({ page, file }) => page === list && file === target);
    };
    expect(pages().filter((page) => !isListed(page))).toEqual([]);
  });

  it('to the tests of a guarantee quote a title that is there', () => {
    const named = all.filter(({ page, file }) => page === 'docs/chaos.md' && file.endsWith('.ts'));
    expect(named.length).toBeGreaterThan(30);
    expect(named.filter(({ file, text }) => !readPage(file).includes(text))).toEqual([]);
  });
});

describe('links from outside the manual', () => {
  const addressesIn = (text: string) => text.match(/docs\/[\w/-]+\.md(?:#[\w-]+)?/g) ?? [];

  it('find every page and anchor that the code or the alert rules mention', () => {
    const mentions = ['lib', 'monitoring']
      .flatMap(filesIn)
      .flatMap((file) => addressesIn(readPage(file)).map((address) => ({ file, address })));
    expect(mentions.length).toBeGreaterThan(20);
    expect(mentions.filter(({ address }) => isDead(address))).toEqual([]);
  });

  // The source of a warning does not show the whole address, because constants hold its start.
  it('find every page and anchor that a warning prints', () => {
    const addresses = addressesIn(JSON.stringify(WARNINGS));
    expect(addresses).toContain('docs/operations.md#node_crashed');
    expect(addresses.filter(isDead)).toEqual([]);
  });
});
