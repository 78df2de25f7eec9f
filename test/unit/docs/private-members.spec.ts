import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { readPage, ROOT } from './markdown.js';

/** Each pattern captures a name that is probably private to another library. A private member with an ordinary name is not found. */
const PRIVATE_NAMES = [
  /[\w)\]?]\.(_+[a-zA-Z]\w*)/g,
  /[{,] (_+[a-zA-Z]\w*): [^,)]+ }/g,
  /'(_+[a-z]\w*)'/g,
  /Symbol\.for\('([^']+)'\)/g,
  /^(?:import|}) .*from '((?:@[\w-]+\/)?[\w-]+\/[^']+)';/gm,
];
/** These names are public, or are Ratchet's own. */
const NOT_PRIVATE =
  /^(_id|__v$|_other$|_seconds$|_total$|_enqueue_|__proto__$|nestjs-ratchet|nodejs\.util\.)/;

const [, table = ''] = readPage('docs/architecture.md').split('## Private members of other libraries');

describe('the table of private members in docs/architecture.md', () => {
  it('lists every underscore member, foreign symbol and deep import that lib/ uses', () => {
    const files = readdirSync(join(ROOT, 'lib'), { recursive: true, encoding: 'utf8' });
    const unlisted = files
      .filter((file) => /\.[cm]?[jt]s$/.test(file) && !/built-page|migrations|contract/.test(file))
      .flatMap((file) => {
        const source = readFileSync(join(ROOT, 'lib', file), 'utf8');
        return PRIVATE_NAMES.flatMap((pattern) => [...source.matchAll(pattern)])
          .map(([, name = '']) => name)
          .filter((name) => !NOT_PRIVATE.test(name) && !table.includes(`\`${name}\``))
          .map((name) => `${file}: ${name}`);
      });
    expect(unlisted).toEqual([]);
  });
});
