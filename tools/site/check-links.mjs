/**
 * Fails if a link of the built site leads to no file or to no anchor. VitePress itself checks neither anchors, downloads nor the
 * sidebar. TypeDoc checks the links inside the API reference.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const DIST = join(import.meta.dirname, 'dist');
const BASE = process.env.SITE_BASE ?? '/';

const files = readdirSync(DIST, { recursive: true }).map((file) => file.replaceAll('\\', '/'));
const pages = new Map(
  files
    .filter((file) => file.endsWith('.html') && !file.startsWith('api/'))
    .map((file) => [file, readFileSync(join(DIST, file), 'utf8')]),
);

function isDead(page, href) {
  const { protocol, pathname, hash } = new URL(href, `file://${BASE}${page}`);
  if (protocol !== 'file:') return false;
  const file = pathname.replace(/\/$/, '/index.html').slice(BASE.length);
  if (!pathname.startsWith(BASE) || !files.includes(file)) return true;
  return hash !== '' && !pages.get(file)?.includes(` id="${decodeURIComponent(hash.slice(1))}"`);
}

const links = [...pages].flatMap(([page, html]) =>
  [...html.matchAll(/<a [^>]*?href="([^"]+)"/g)].map(([, href]) => ({ page, href })),
);
const listed = readFileSync(join(DIST, 'llms.txt'), 'utf8').matchAll(/\]\((?:https?:\/\/[^/]+)?(.+?)\)/g);
links.push(...[...listed].map(([, href]) => ({ page: 'llms.txt', href })));
const dead = links.filter(({ page, href }) => isDead(page, href));
for (const { page, href } of dead) console.error(`${page} has a dead link: ${href}`);
console.log(`${dead.length} of ${links.length} links on ${pages.size} pages are dead.`);
if (dead.length > 0 || links.length === 0) process.exitCode = 1;
