/** Configures the site. The pages are written for GitHub, so this file makes VitePress read them as GitHub does. */
import { defineConfig } from 'vitepress';
import { readContents, toSitePath } from '../contents.mjs';
import { search } from './search.mjs';

const base = process.env.SITE_BASE ?? '/';

export default defineConfig({
  title: 'Ratchet',
  description: 'Durable background jobs for NestJS on the PostgreSQL or MongoDB that your app already has.',
  base,
  srcDir: 'pages',
  outDir: 'dist',
  // check-links.mjs checks the links instead, together with their anchors.
  ignoreDeadLinks: true,
  // The search index is one large chunk, which the browser loads only for a search.
  vite: { build: { chunkSizeWarningLimit: 2000 } },
  markdown: {
    // The default rule turns "_" into "-", which would break the links to runbooks.
    anchor: {
      slugify: (heading) =>
        heading
          .toLowerCase()
          .replace(/[^\w\- ]/g, '')
          .replaceAll(' ', '-'),
    },
    attrs: { disable: true },
    config: (markdown) => {
      markdown.core.ruler.push('github', adaptTokens);
      markdown.core.ruler.push('columns', labelCells);
    },
  },
  themeConfig: {
    nav: [
      { text: 'Contents', link: '/docs/' },
      { text: 'API reference', link: '/api/', target: '_self' },
      // VitePress adds the base only to links to pages.
      { text: 'llms.txt', link: `${base}llms.txt`, target: '_self' },
    ],
    sidebar: readContents().map(({ title, pages }, index) => ({
      text: title,
      collapsed: index > 0,
      items: pages.map((page) => ({
        text: page.title,
        link: `/${toSitePath(page.file)}`.replace(/index\.md$/, ''),
      })),
    })),
    outline: [2, 3],
    search,
  },
});

function adaptTokens({ tokens }) {
  for (const token of tokens.flatMap(({ children }) => children ?? [])) {
    // Vue would evaluate "{{" in code.
    if (token.type === 'code_inline') token.attrSet('v-pre', '');
    if (token.type !== 'link_open') continue;
    const href = token.attrGet('href');
    if (/^(\w+:|#)/.test(href)) continue;
    if (/\.md(#|$)/.test(href)) token.attrSet('href', toSitePath(href));
    else token.attrSet('download', '');
  }
}

/** Gives each cell of a table the title of its column, which theme/tables.css shows on a phone. */
function labelCells({ tokens }) {
  let titles = [];
  let column = 0;
  for (const [index, token] of tokens.entries()) {
    if (token.type === 'table_open') titles = [];
    if (token.type === 'tr_open') column = 0;
    if (token.type === 'th_open')
      titles.push(tokens[index + 1].children.map(({ content }) => content).join(''));
    const title = token.type === 'td_open' && titles[column++];
    if (title) token.attrSet('data-column', title);
  }
}
