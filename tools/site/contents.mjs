/** Reads the table of contents in docs/README.md, which decides the pages of the site, its sidebar and llms.txt. */
import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = fileURLToPath(new URL('../..', import.meta.url));
export const PICTURES = ['docs/dashboard.png'];

/** Returns each `##` section, with the links that start its list items. A `file` is a path from the root of the project. */
export function readContents() {
  const [, ...sections] = readFileSync(join(ROOT, 'docs/README.md'), 'utf8').split(/^## /m);
  return sections.map((section) => ({
    title: section.slice(0, section.indexOf('\n')),
    pages: [...section.matchAll(/^(?:-|\d+\.) \[(.+?)\]\((.+?\.md)\)(?:: (.+))?/gm)].map(
      ([, title, target, note]) => ({
        title,
        file: posix.join('docs', target),
        note,
      }),
    ),
  }));
}

/** A README is the index of its folder, as on GitHub. */
export function toSitePath(path) {
  return path.replace(/README\.md(?=#|$)/, 'index.md');
}
