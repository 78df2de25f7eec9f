import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { readPage, ROOT } from './markdown.js';

describe('bench/README.md', () => {
  it('lists every script that no other script imports or forks', () => {
    const scripts = readdirSync(join(ROOT, 'bench')).filter((file) => file.endsWith('.mjs'));
    const sources = scripts.map((file) => readPage(`bench/${file}`)).join('\n');
    const isPart = (file: string): boolean =>
      sources.includes(`./${file}'`) || sources.includes(`'${file}')`);
    const index = readPage('bench/README.md');
    expect(scripts.filter((file) => !isPart(file) && !index.includes(`](${file})`))).toEqual([]);
  });
});
