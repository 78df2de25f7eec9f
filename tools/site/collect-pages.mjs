/**
 * Copies the manual to `pages/`, from which VitePress builds the site. The folders stay as in the package, so relative links keep
 * working. The site has the pages that docs/README.md lists. Needs `npm run docs:api` before.
 */
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { PICTURES, readContents, ROOT, toSitePath } from './contents.mjs';

const PAGES = join(import.meta.dirname, 'pages');
const DOWNLOADS = ['docs/schema.sql', 'monitoring', 'LICENSE'];

const copy = (from, to) => cpSync(join(ROOT, from), join(PAGES, to), { recursive: true });
const listed = readContents().flatMap(({ pages }) => pages.map(({ file }) => file));

rmSync(PAGES, { recursive: true, force: true });
for (const file of ['docs/README.md', ...listed, ...PICTURES]) copy(file, toSitePath(file));
for (const file of DOWNLOADS) copy(file, `public/${file}`);
copy('api-docs', 'public/api');
