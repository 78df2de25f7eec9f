/** Adds the pages and anchors that the last release has published to the list of addresses that must keep working. */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { LAST_RELEASE } from '../test/support/last-release.mjs';
import { anchorsOf } from '../test/unit/docs/anchors.mjs';

const LIST = new URL('../test/unit/docs/published-anchors.txt', import.meta.url);
const git = (...parameters) =>
  execFileSync('git', parameters, { cwd: new URL('..', import.meta.url), encoding: 'utf8' });
const read = (file) => git('show', `${LAST_RELEASE}:${file}`);

const { files } = JSON.parse(read('package.json'));
// The changelog is left out, because its repeated headings get other numbers with each release.
const pages = git('ls-tree', '-r', '--name-only', LAST_RELEASE, 'README.md', 'SECURITY.md', 'docs')
  .split('\n')
  .filter((file) => file.endsWith('.md') && !files.includes(`!${file}`));
const added = pages.flatMap((page) => [page, ...anchorsOf(read(page)).map((anchor) => `${page}#${anchor}`)]);
const listed = readFileSync(LIST, 'utf8').trim().split('\n');
writeFileSync(LIST, `${[...new Set([...listed, ...added])].sort().join('\n')}\n`);
