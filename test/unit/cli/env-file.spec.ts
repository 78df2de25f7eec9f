import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { ConfigModule, type ConfigModuleOptions } from '@nestjs/config';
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

/** Returns the variables that @nestjs/config reads from the first file of `load`. */
async function loadAsApp(options: ConfigModuleOptions = {}): Promise<unknown> {
  let variables: unknown;
  const validate = (read: Record<string, unknown>) => {
    variables = { ...read };
    // The module would copy the result to `process.env`.
    return {};
  };
  await ConfigModule.forRoot({ ...options, envFilePath: '0.env', validatePredefined: false, validate });
  return variables;
}

describe('--env-file and @nestjs/config', () => {
  it.each([
    ['a colon', 'T_A: value\nT_B:none', { T_A: 'value' }],
    ['# without a space before it', 'T_A=20#x', { T_A: '20' }],
    [
      '# in quotes',
      `T_A="20#x"\nT_B='a # b' # c\nT_C=\`a#"b"\``,
      { T_A: '20#x', T_B: 'a # b', T_C: 'a#"b"' },
    ],
    ['escapes', `T_A="a\\nb\\rc"\nT_B='a\\nb'`, { T_A: 'a\nb\rc', T_B: 'a\\nb' }],
    ['a quote that does not end', 'T_A="a\nT_B=b', { T_A: '"a', T_B: 'b' }],
    ['export', 'export T_A = 1 ', { T_A: '1' }],
    ['several lines from Windows', '\ufeffT_A="a\r\nT_B=b"\r\nT_C=c\r\n', { T_A: 'a\nT_B=b', T_C: 'c' }],
    ['a repeated name', 'T_A=1\nT_A=2', { T_A: '2' }],
    ['$ in a password', 'T_A=pa$word$$1\nT_B=${T_UNSET}', { T_A: 'pa$word$$1', T_B: '${T_UNSET}' }],
  ])('read the same values from a file with %s', async (_, content, expected) => {
    expect((await load([content])).env).toEqual(expected);
    expect(await loadAsApp()).toEqual(expected);
  });

  it('replace ${NAME} alike in any quotes, if the app sets expandVariables', async () => {
    const expected = { T_A: 'db', T_B: 'db/1', T_C: 'db/1/2', T_D: 'db/3' };
    const content = ['T_A=db', 'T_B=${T_A}/1', 'T_C="${T_B}/2"', "T_D='${T_A}/3'"].join('\n');
    expect((await load([content])).env).toEqual(expected);
    expect(await loadAsApp({ expandVariables: true })).toEqual(expected);
  });
});

describe('--env-file', () => {
  it.each([
    ['no line end', `DATABASE_URL=${URL}`],
    ['export, spaces and a comment', `  export DATABASE_URL = ${URL} # the shop\n`],
    ['double quotes', `DATABASE_URL="${URL}" # the "shop"\n`],
    ['single quotes', `DATABASE_URL='${URL}'\n`],
    ['a byte order mark and CRLF', `\ufeffDATABASE_URL="${URL}"\r\nA=1\r\n`],
    ['UTF-16', Buffer.from(`\ufeffDATABASE_URL=${URL}\r\n`, 'utf16le')],
    ['big-endian UTF-16', Buffer.from(`\ufeffDATABASE_URL=${URL}\r\n`, 'utf16le').swap16()],
    ['an empty value and a stray line before it', `A=\nstray\nDATABASE_URL=${URL}\n`],
    ['an old URL in a comment', `DATABASE_URL=${URL}\n  # DATABASE_URL=old`],
    ['a value of several lines', `DATABASE_URL=${URL}\nNOTE="first\nDATABASE_URL=other\nlast"\n`],
    ['a reference', `HOST=db\nDATABASE_URL="${URL.replace('@db', '@${HOST}')}"`],
  ])('reads the URL from a file with %s', async (_, content) => {
    expect(await load([content])).toMatchObject({ env: { DATABASE_URL: URL }, err: '' });
  });

  it('replaces ${NAME} from the environment first, and then from an earlier file', async () => {
    const { env } = await load(['A=1\nB=1', 'C=${A}${B}'], { B: '2' });
    expect(env).toEqual({ A: '1', B: '2', C: '12' });
  });

  it('prefers a later file to an earlier one', async () => {
    expect((await load(['A=1\nB=1', 'B=2'])).env).toEqual({ A: '1', B: '2' });
  });

  it('stops without showing a URL if the environment has another URL, unless --url chooses', async () => {
    writeFileSync('.env', `DATABASE_URL=${URL}`);
    const env = { DATABASE_URL: 'postgres://me@other/shop' };
    expect(await cli(undefined, 'migrate --env-file .env', { env })).toMatchObject({
      code: 2,
      err: expect.stringMatching(/^[^@]*different values for DATABASE_URL[^@]*--url[^@]*$/),
    });
    expect(await cli(undefined, `sql --env-file .env --url ${URL}`, { env })).toMatchObject({
      code: 0,
      err: '',
    });
  });

  it.each([URL, ''])('takes the URL of the environment if the file has the value "%s"', async (inFile) => {
    expect(await load([`DATABASE_URL=${inFile}`], { DATABASE_URL: URL })).toEqual({
      env: { DATABASE_URL: URL },
      err: '',
    });
  });

  it.each(['$DB', '${DB}', '${DB:-shop}'])(
    'warns that %s in the URL was not replaced, without printing the value',
    async (name) => {
      const content = `DATABASE_URL=postgres://db/${name}`;
      const { err } = await load([content]);
      expect(err).toMatch(/^Warning: The DATABASE_URL from --env-file .*not replaced/);
      expect(err).not.toContain(name);
      const overridden = await cli(undefined, 'sql --env-file 0.env', { env: { DATABASE_URL: URL } });
      expect(overridden.err).not.toContain('not replaced');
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
