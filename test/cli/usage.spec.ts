import { execFileSync } from 'node:child_process';
import { describe, expect, it } from '@jest/globals';
import { EXIT } from '../../lib/cli/failure.js';
import { type FlagName, FLAGS, formatFlag } from '../../lib/cli/flags.js';
import { COMMANDS } from '../../lib/cli/run.js';
import { safeLines } from '../../lib/cli/text.js';
import { shellWord } from '../../lib/errors/wording.js';
import { readPage } from '../docs/markdown.js';
import { cli } from './terminal.js';

describe('the command line without a database', () => {
  it.each([...COMMANDS.keys()])('has help for %s', async (name) => {
    const help = await cli(undefined, [name, '--help']);
    expect(help).toEqual({ code: 0, out: expect.stringContaining(`npx nestjs-ratchet ${name}`), err: '' });
    expect(await cli(undefined, ['help', name.toUpperCase()])).toEqual(help);
  });

  it('has its commands, flags and exit codes in the manual', () => {
    const page = readPage('docs/command-line.md');
    const all = [
      ...COMMANDS.keys(),
      ...(Object.keys(FLAGS) as FlagName[]).map(formatFlag),
      ...Object.values(EXIT),
    ];
    expect(all.filter((word) => !page.includes(`\`${word}`))).toEqual([]);
  });

  it.each([
    ['stauts', 'Did you mean "status"?'],
    ['constructor', 'There is no command'],
    ['jobs --lnae mail', 'Did you mean "--lane"?'],
    ['jobs --status faild', 'did you mean failed?'],
    ['jobs --limit 0', '--limit: 0 is wrong'],
    ['jobs failed', 'one word too many'],
    ['status', 'Set DATABASE_URL'],
    ['status --url=', '--url needs a value'],
    ['status postgres://app:hunter2@127.0.0.1/shop', 'after --url'],
    ['status --url mysql://app:hunter2@127.0.0.1/shop', '--url is no PostgreSQL URL'],
    ['sql --schema a;b', '--schema "a;b" is wrong'],
    ['sql --schema a --schema b', 'given twice'],
    ['sql --from 99', '--from: 99 is wrong'],
    ['explain 7', 'no id of a job'],
    ['jobs --config absent.js', 'does not exist'],
    ['drain', 'drain node ID'],
    ['pause lane mail --priority low', 'and no filter'],
    ['redrive --status pending', 'what redrive acts on'],
    ['jobs --limit stripe', '--under NAME'],
    ['jobs --limit-key ann', 'beside "under"'],
    ['limits --key ann', 'Name the limit'],
    ['pause limit stripe', 'pause-limit NAME'],
    ['pause-limit', 'Name a limit'],
    ['pause-limit stripe --key ann', 'takes no --key'],
    ['hold-limit stripe', 'for how long'],
    ['hold-limit stripe 30', 'with its unit'],
    ['set-limit stripe', '--concurrency, --rate or both'],
    ['set-limit stripe --concurrency 0', 'concurrency: 0 is wrong'],
    ['set-limit stripe --rate 100', 'like 100/1m'],
    ['status --env-file absent.env', 'absent.env does not exist'],
    ['signal paid --payload {"id":1234567890123456789}', 'would become 1234567890123456800'],
    // None of these may print the help, or the version, and succeed.
    ['redrive --ended-from -2h --yes', 'Set DATABASE_URL'],
    ['signal paid --key -h', 'must follow the "="'],
    ['signal paid --key --help', 'must follow the "="'],
    ['cancel --tag -high --yes', 'must follow the "="'],
    ['--schema -v', 'must follow the "="'],
    ['hold-limit stripe -2h', 'above 0'],
    ['pause lane -high', 'There is no flag "-high"'],
    // Each of these would cancel more than was meant.
    ['cancel --yes', 'Say which jobs'],
    ['cancel --lane mail --tag= --yes', '--tag needs a value'],
    ['cancel --lane mail --tag  --yes', '--tag needs a value'],
    ['cancel --lane mail --tag -y', '--tag needs a value'],
    ['cancel --lane mail --tag --yes', '--tag needs a value'],
    ['cancel --lane mail --tag a, --yes', 'not empty'],
    ['cancel  --lane mail --yes', 'no id of a job'],
    ['cancel --lane mail --limit 1 --yes', 'takes no --limit'],
    ['cancel --lane mail --yes=false', 'takes no value'],
    ['cancel --lane mail --yes false', 'no id of a job'],
  ])('refuses "%s" with 2', async (line, words) => {
    const ran = await cli(undefined, line);
    expect(ran).toEqual({ code: 2, out: '', err: expect.stringContaining(words) });
    expect(ran.err).not.toContain('hunter2');
    const { out } = await cli(undefined, `--json ${line}`);
    expect(JSON.parse(out)).toEqual({ error: { kind: 'usage', message: expect.stringContaining(words) } });
  });

  it.each(['a b', "it's", '$(echo x) `echo y` *', 'a\n\u001b[2J\u202eb\\'])(
    'prints %j so that a shell reads it back',
    (word) => {
      const line = safeLines([`printf %s ${shellWord(word)}`]);
      expect(execFileSync('bash', ['-c', line], { encoding: 'utf8' })).toBe(word);
      expect(line).not.toContain('`');
    },
  );
});
