/** Adds llms.txt and the Markdown of the pages to the built site. In `public/`, VitePress would take these files for further pages. */
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { PICTURES, ROOT } from './contents.mjs';
import { llmsFiles } from './llms.mjs';

const DIST = join(import.meta.dirname, 'dist');
const address = (process.env.SITE_ORIGIN ?? '').replace(/\/$/, '') + (process.env.SITE_BASE ?? '/');

for (const [file, text] of llmsFiles(address)) {
  mkdirSync(dirname(join(DIST, file)), { recursive: true });
  writeFileSync(join(DIST, file), text);
}
for (const file of PICTURES) cpSync(join(ROOT, file), join(DIST, file));
