import { posix } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { llmsFiles } from '../../../tools/site/llms.mjs';
import { proseOf } from './anchors.js';
import { SECOND_PART } from './guide-files.mjs';
import { GUIDE } from './guide.js';
import { readPage } from './markdown.js';

const ADDRESS = 'https://example.com/ratchet/';
const files = llmsFiles(ADDRESS);
const index = files.get('llms.txt')!;
const links = [...index.matchAll(/\]\((.+?)\)/g)].map(([, link]) => link!);

describe('llms.txt', () => {
  it('has a title, a summary and sections of links, of which the last is optional', () => {
    expect(index).toMatch(/^# nestjs-ratchet\n\n> .+\n\n[^#\n]+\n(\n## .+\n\n(- \[.+\]\(\S+\)(: .+)?\n)+)+$/);
    expect(index.match(/^## .+/gm)?.at(-1)).toBe('## Optional');
    expect(index).toContain(`- [Enqueueing](${ADDRESS}docs/enqueueing.md): delays, keys and debounce\n`);
  });

  it('starts with the README and the guide, in their order', () => {
    const first = ['README.md', ...GUIDE, ...SECOND_PART];
    expect(links.slice(0, first.length)).toEqual(first.map((page) => ADDRESS + page));
  });

  it("links to every published page once, below the site's address", () => {
    const pages = [...files.keys()].filter((file) => !['llms.txt', 'docs/README.md'].includes(file));
    expect(links.toSorted()).toEqual(pages.map((page) => ADDRESS + page).toSorted());
  });

  it('leads to pages whose links to other pages work', () => {
    const targets = [...files].flatMap(([file, text]) =>
      [...proseOf(text).matchAll(/\]\((?!https?:)([^)#]+\.md)/g)].map(([, target]) =>
        posix.join(posix.dirname(file), target!),
      ),
    );
    expect(targets.length).toBeGreaterThan(100);
    expect(targets.filter((target) => !files.has(target))).toEqual([]);
  });

  it('leads to pages with their text and code, but without the comments for the tests', () => {
    expect(files.get(SECOND_PART[0]!)).toBe(readPage(SECOND_PART[0]!));
    expect(readPage('docs/steps.md')).toContain('<!-- ts');
    expect(files.get('docs/steps.md')).not.toContain('<!--');
  });
});
