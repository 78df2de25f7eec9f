/** Compares the typings of the built package with `public-api.txt`, so that a change of the API shows in review. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { readPage, ROOT } from '../../unit/docs/markdown.js';
import { TSC } from '../../unit/slow/docs/compile.js';
import { ENTRIES, EXPORTS, reachedFrom, textOf } from './typings.js';

const SNAPSHOT = 'test/compatibility/public-api.txt';

/** Lists the exports of each entry, and then every declaration that they reach. */
function printApi(): string {
  const exports = EXPORTS.map(
    ({ entry, name, isValue }) => `${entry} exports ${name}${isValue ? '' : ' (type)'}`,
  );
  const reached = [...reachedFrom(EXPORTS.map(({ symbol }) => symbol))];
  const declarations = reached.map((symbol) => `# ${symbol.name}\n${textOf(symbol)}`);
  return `${[...exports.sort(), ...declarations.sort()].join('\n')}\n`;
}

describe('the typings of the package', () => {
  it(`equal ${SNAPSHOT}, which "npm run api:snapshot" rewrites`, () => {
    const api = printApi();
    if (process.env['RATCHET_WRITE_API']) writeFileSync(join(ROOT, SNAPSHOT), api);
    expect(api).toBe(readPage(SNAPSHOT));
  }, 120_000);

  it('compile in an app that does not set skipLibCheck', () => {
    const project = join(ROOT, '.ratchet/typings');
    mkdirSync(project, { recursive: true });
    const settings = {
      extends: join(ROOT, 'test/packaging/tsconfig.app.json'),
      compilerOptions: { skipLibCheck: false },
      files: [...ENTRIES.values()].map((file) => join(ROOT, file)),
    };
    writeFileSync(join(project, 'tsconfig.json'), JSON.stringify(settings));
    const { stdout, stderr } = spawnSync(process.execPath, [TSC, '-p', project, '--pretty', 'false'], {
      cwd: ROOT,
      encoding: 'utf8',
    });
    // The typings of some peers have errors, so the exit code says nothing. The further lines of a message are indented.
    const messages = (stdout + stderr).split(/\n(?! )/).filter(Boolean);
    expect(messages.filter((message) => !/^\S*node_modules\//.test(message))).toEqual([]);
  }, 120_000);
});
