/**
 * Writes the manual for language models, as https://llmstxt.org describes: llms.txt lists the pages, and links to their Markdown.
 * Each page is published under its path in the package, so its relative links keep working.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { readContents, ROOT } from './contents.mjs';

/** By the convention, a reader with little room skips the section "Optional". */
const OPTIONAL_SECTIONS = ['Background', 'Switching and upgrading', 'Extending'];

const read = (file) => readFileSync(join(ROOT, file), 'utf8');

/** Returns the text of each file, by its path in the site. `address` is the site's URL or path, and ends with a slash. */
export function llmsFiles(address) {
  const contents = readContents();
  const isOptional = ({ title }) => OPTIONAL_SECTIONS.includes(title);
  const sections = [
    ...contents.filter((section) => !isOptional(section)),
    { title: 'Optional', pages: contents.filter(isOptional).flatMap(({ pages }) => pages) },
  ];
  const [heading, summary] = read('README.md').split('\n\n');
  const toLink = ({ title, file, note }) => `- [${title}](${address}${file})${note ? `: ${note}` : ''}`;
  const index = [
    heading,
    `> ${summary.replaceAll('\n', ' ')}`,
    'Read the guide first, in its order. The other pages are for looking things up.',
    ...sections.flatMap(({ title, pages }) => [`## ${title}`, pages.map(toLink).join('\n')]),
  ];
  const files = ['docs/README.md', ...contents.flatMap(({ pages }) => pages.map(({ file }) => file))];
  return new Map([
    ['llms.txt', `${index.join('\n\n')}\n`],
    ...files.map((file) => [file, withoutComments(read(file))]),
  ]);
}

/** The comments are for the tests of the manual. Some declare types that a model would take for Ratchet's. */
function withoutComments(markdown) {
  return markdown.replaceAll(/(^```[^]*?^```$)|^<!--[^]*?-->\n+/gm, (_, code) => code ?? '');
}
