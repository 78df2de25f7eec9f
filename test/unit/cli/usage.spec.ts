import { execFileSync } from 'node:child_process';
import { describe, expect, it } from '@jest/globals';
import { EXIT } from '../../../lib/cli/failure.js';
import { SYNTAX } from '../../../lib/cli/syntax.js';
import { safeLines } from '../../../lib/cli/text.js';
import { shellWord } from '../../../lib/errors/wording.js';
import { SCHEMA_VERSION } from '../../../lib/stores/postgres/migrations/index.js';
import { readPage } from '../docs/markdown.js';
import { cli } from '../../support/terminal.js';

describe('the command line without a database', () => {
  it.each(Object.keys(SYNTAX))('has help for %s', async (name) => {
    const help = await cli(undefined, [name, '--help']);
    expect(help).toEqual({ code: 0, out: expect.stringContaining(`npx nestjs-ratchet ${name}`), err: '' });
    expect(await cli(undefined, ['help', name.toUpperCase()])).toEqual(help);
  });

  it('has its exit codes in the manual', () => {
    const page = readPage('docs/command-line.md');
    expect(Object.values(EXIT).filter((code) => !page.includes(`| \`${code}\``))).toEqual([]);
  });

  it.each([
    ['stauts', 'Did you mean "status"?'],
    ['constructor', 'There is no command'],
    ['jobs --lnae mail', 'Did you mean "--lane"?'],
    ['jobs --status faild', "Did you mean 'failed'?"],
    ['jobs --limit 0', '--limit must be an integer from 1 to 1000, but it is the number 0'],
    ['jobs failed', 'Unexpected argument "failed"'],
    ['enqueue mail --payload {"token": "secret"}', 'There are too many arguments. Put the payload in quotes'],
    // Windows PowerShell removes the inner quotes. cmd.exe also keeps the single quotes, and splits at spaces.
    ['signal paid --payload {by:Ann}', 'save the JSON in a file, and pass --payload-file'],
    ["signal paid --payload '{by:Ann}'", 'save the JSON in a file, and pass --payload-file'],
    ["enqueue mail --payload '{by: Ann}'", 'save the JSON in a file, and pass --payload-file'],
    ['status', 'Set DATABASE_URL'],
    ['status --url=', '--url needs a value'],
    ['status postgres://app:hunter2@127.0.0.1/shop', 'Pass it with --url'],
    ['status --url postgres://app:hunter2%e0@127.0.0.1/shop', '% as %25'],
    ['signal paid --payload {"password":hunter2}', 'payload must be valid JSON'],
    ['status --url mysql://app:hunter2@127.0.0.1/shop', '--url is not a PostgreSQL URL'],
    [
      'sql --schema a;b',
      '--schema must be a schema name of up to 48 characters (a-z, 0-9 and _) that does not start with a digit or pg_, but it is the string "a;b"',
    ],
    ['sql --schema a --schema b', '--schema can be passed only once'],
    ['sql --from 99', `--from must be an integer from 0 to ${SCHEMA_VERSION}, but it is the number 99`],
    ['explain 7', 'is not a valid job id'],
    ['jobs --config absent.js', 'does not exist'],
    ['drain', 'drain node ID'],
    ['pause lane mail --priority low', 'without any filter flags'],
    ['redrive --status pending', 'a status that redrive applies to'],
    ['jobs --limit stripe', '--under NAME'],
    ['jobs --limit-key ann', 'must be combined with "under"'],
    ['limits --key ann', 'Specify the name of the limit'],
    ['pause limit stripe', 'pause-limit NAME'],
    ['pause-limit', 'Specify the name of a limit'],
    ['pause-limit stripe --key ann', 'does not accept --key'],
    ['hold-limit stripe', 'and a duration'],
    ['hold-limit stripe 30', 'with a unit'],
    ['set-limit stripe', '--concurrency, --rate or both'],
    [
      'set-limit stripe --concurrency 0',
      'concurrency must be an integer from 1 to 1000000000, but it is the number 0',
    ],
    ['set-limit stripe --rate 100', 'such as 100/1m'],
    ['status --env-file absent.env', 'absent.env does not exist'],
    ['signal paid --payload {"id":1234567890123456789}', 'would become 1234567890123456800'],
    // None of these may print the help, or the version, and succeed.
    ['redrive --ended-from -2h --yes', 'Set DATABASE_URL'],
    ['signal paid --key -h', 'attach it with "="'],
    ['signal paid --key --help', 'attach it with "="'],
    ['cancel --tag -high --yes', 'attach it with "="'],
    ['--schema -v', 'attach it with "="'],
    ['hold-limit stripe -2h', 'above 0'],
    ['pause lane -high', 'There is no flag "-high"'],
    // Each of these would cancel more than was meant.
    ['cancel --yes', 'Specify which jobs'],
    ['cancel --lane mail --tag= --yes', '--tag needs a value'],
    ['cancel --lane mail --tag  --yes', '--tag needs a value'],
    ['cancel --lane mail --tag -y', '--tag needs a value'],
    ['cancel --lane mail --tag --yes', '--tag needs a value'],
    ['cancel --lane mail --tag a, --yes', 'must be a non-empty string'],
    ['cancel  --lane mail --yes', 'is not a valid job id'],
    ['cancel --lane mail --limit 1 --yes', 'does not accept --limit'],
    ['cancel --lane mail --yes=false', 'does not take a value'],
    ['cancel --lane mail --yes false', 'is not a valid job id'],
  ])('rejects "%s" with exit code 2', async (line, words) => {
    const ran = await cli(undefined, line);
    expect(ran).toEqual({ code: 2, out: '', err: expect.stringContaining(words) });
    expect(ran.err).not.toContain('hunter2');
    const { out } = await cli(undefined, `--json ${line}`);
    expect(JSON.parse(out)).toEqual({ error: { kind: 'usage', message: expect.stringContaining(words) } });
  });

  it.each(['a b', "it's", '$(echo x) `echo y` *', 'a\n\u001b[2J\u202eb\\'])(
    'quotes %j so that a shell reads the same string',
    (word) => {
      const line = safeLines([`printf %s ${shellWord(word)}`]);
      expect(execFileSync('bash', ['-c', line], { encoding: 'utf8' })).toBe(word);
      expect(line).not.toContain('`');
    },
  );
});
