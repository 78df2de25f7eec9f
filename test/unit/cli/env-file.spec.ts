import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { cli } from '../../support/terminal.js';

const URL = 'postgres://app:a=b@db/shop?sslmode=require';
const home = process.cwd();
let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'ratchet-env-'));
  process.chdir(folder);
});

afterEach(() => {
  process.chdir(home);
  rmSync(folder, { recursive: true });
});

/** Runs the one command that needs no database, and returns the variables that any other would have used. */
async function load(contents: readonly (string | Buffer)[], env: NodeJS.ProcessEnv = {}) {
  const flags = contents.map((content, index) => {
    writeFileSync(`${index}.env`, content);
    return `--env-file=${index}.env`;
  });
  const { code, err } = await cli(undefined, ['sql', ...flags], { env });
  expect(code).toBe(0);
  return { env, err };
}

describe('--env-file', () => {
  it.each([
    ['no line end', `DATABASE_URL=${URL}`],
    ['export, spaces and a comment', `  export DATABASE_URL = ${URL} # the shop\n`],
    ['double quotes', `DATABASE_URL="${URL}" # the "shop"\n`],
    ['single quotes', `DATABASE_URL='${URL}'\n`],
    ['a byte order mark and CRLF', `\ufeffDATABASE_URL="${URL}"\r\nA=1\r\n`],
    ['UTF-16', Buffer.from(`\ufeffDATABASE_URL=${URL}\r\n`, 'utf16le')],
    ['an empty value and a stray line before it', `A=\nstray\nDATABASE_URL=${URL}\n`],
    ['an old URL in a comment', `DATABASE_URL=${URL}\n  # DATABASE_URL=old`],
    ['a value of several lines', `DATABASE_URL=${URL}\nNOTE="first\nDATABASE_URL=other\nlast"\n`],
    ['a reference', `HOST=db\nDATABASE_URL="${URL.replace('@db', '@${HOST}')}"`],
  ])('reads the URL from a file with %s', async (_, content) => {
    expect(await load([content])).toMatchObject({ env: { DATABASE_URL: URL }, err: '' });
  });

  it('keeps # and $ in a password unchanged', async () => {
    const { env } = await load(["A=a#$b\nB='${A} # c'"]);
    expect(env).toEqual({ A: 'a#$b', B: '${A} # c' });
  });

  it('prefers a later file to an earlier one', async () => {
    expect((await load(['A=1\nB=1', 'B=2'])).env).toEqual({ A: '1', B: '2' });
  });

  it('prefers the URL of the environment, and warns without showing a URL', async () => {
    const { env, err } = await load([`DATABASE_URL=${URL}`], { DATABASE_URL: 'postgres://other/shop' });
    expect(env['DATABASE_URL']).toBe('postgres://other/shop');
    expect(err).toMatch(/^Warning: DATABASE_URL is already set in the environment[^@]*$/);
  });

  it.each(['$DB', '${DB}', '${DB:-shop}'])(
    'warns that %s in the URL was not replaced, without printing the value',
    async (name) => {
      const content = `DATABASE_URL=postgres://db/${name}`;
      const { err } = await load([content]);
      expect(err).toMatch(/^Warning: The DATABASE_URL from --env-file .*not replaced/);
      expect(err).not.toContain(name);
      expect((await load([content], { DATABASE_URL: URL })).err).not.toContain('not replaced');
      expect((await load(['A=1'], { DATABASE_URL: `postgres://db/${name}` })).err).toBe('');
    },
  );

  it('is suggested when no URL is given, but only if a .env exists', async () => {
    expect((await cli(undefined, 'status')).err).not.toContain('--env-file');
    writeFileSync('.env', 'A=1');
    expect(await cli(undefined, 'status')).toMatchObject({
      code: 2,
      err: expect.stringContaining('--env-file .env'),
    });
    expect((await cli(undefined, 'status --env-file .env')).err).toContain('does not set DATABASE_URL');
  });
});
