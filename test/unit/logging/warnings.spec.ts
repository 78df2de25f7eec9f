import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { WARNINGS } from '../../../lib/support/warnings/catalogue.js';
import { readWarning } from '../../../lib/support/warnings/warning.js';
import { FakeClock } from '../../support/fake-clock.js';
import { readSource, ROOT } from '../../support/tables/sources.js';
import { testLogger } from '../../support/test-logger.js';

function setUp() {
  const lines: string[] = [];
  const clock = new FakeClock();
  return { lines, clock, logger: testLogger({ warn: (line) => lines.push(line) }, clock) };
}

describe('a warning', () => {
  it('without a frequency is logged every time, and ends with its code', () => {
    const { logger, lines } = setUp();
    logger.warn('LANE_UNKNOWN', { lane: 'mial', near: 'mail' });
    logger.warn('LANE_UNKNOWN', { lane: 'mial', near: undefined });
    expect(lines).toEqual([
      'No node serves lane "mial". Did you mean "mail"? [LANE_UNKNOWN]',
      'No node serves lane "mial". [LANE_UNKNOWN]',
    ]);
  });

  it('that is logged once says so, and is not repeated by a derived logger', () => {
    const { logger, lines, clock } = setUp();
    logger.warn('POOLER');
    clock.advance(86_400_000);
    expect(logger.writingTo(logger.lines).warn('POOLER')).toBe(false);
    expect(lines).toEqual([expect.stringMatching(/\) This warning is logged only once\. \[POOLER\]$/)]);
  });

  it('is logged once for each combination of its keys', () => {
    const { logger, lines } = setUp();
    for (const job of ['a', 'b', 'a'])
      for (const call of ['ctx.step', 'ctx.sleep'])
        logger.forJob(job).warn('CALLED_TOO_LATE', { call, when: 'the end' });
    expect(lines).toHaveLength(4);
    expect(lines[0]).toContain('This warning is logged only once for each job name and call.');
  });

  it('with a gap is repeated when the clock has passed that gap, for each key separately', () => {
    const { logger, clock } = setUp();
    const warn = (client: string) => logger.warn('CONNECTION_READ_ONLY', { client });
    expect([warn('Prisma'), warn('Prisma'), warn('Knex')]).toEqual([true, false, true]);
    clock.advance(59_999);
    expect(warn('Prisma')).toBe(false);
    clock.advance(1);
    expect([warn('Prisma'), warn('Prisma')]).toEqual([true, false]);
  });

  it('about an outage is repeated only after that outage was resolved', () => {
    const { logger, clock } = setUp();
    const warn = (subject: string) => logger.warn('METRICS_INCOMPLETE', { subject, error: 'down' });
    expect([warn('a'), warn('b')]).toEqual([true, true]);
    clock.advance(86_400_000);
    logger.resolved('METRICS_INCOMPLETE', 'a');
    expect([warn('a'), warn('b')]).toEqual([true, false]);
  });

  it('remembers at most 1 000 keys, and then stops if it is logged once, but continues if it has a gap', () => {
    const [once, repeated] = [setUp(), setUp()];
    for (let index = 0; index <= 1_000; index++) {
      once.logger.warn('SECOND_TRANSACTION', { jobName: `job ${index}` });
      repeated.logger.warn('CONNECTION_READ_ONLY', { client: `client ${index}` });
    }
    expect([once.lines.length, repeated.lines.length]).toEqual([1_000, 1_001]);
    expect(once.logger.warn('SECOND_TRANSACTION', { jobName: 'job 0' })).toBe(false);
    expect(repeated.logger.warn('CONNECTION_READ_ONLY', { client: 'client 0' })).toBe(true);
  });

  it('counts nouns, hides the secrets of an error, and does not read a detail as a placeholder', () => {
    const { logger, lines } = setUp();
    logger.warn('BREAKER_REPORTS_NOT_SAVED', { count: 2, error: new Error('<count> $& password=hunter2') });
    expect(lines[0]).toMatch(/^The results of 2 jobs .* Cause: <count> \$& password=\[redacted\] \[/);
  });

  it('does not compile with wrong details', () => {
    const { logger } = setUp();
    const mistakes = () => [
      // @ts-expect-error -- The details are missing.
      logger.warn('METRICS_PATH_TAKEN'),
      // @ts-expect-error -- The key of the frequency is missing.
      logger.warn('SECOND_TRANSACTION', {}),
      // @ts-expect-error -- A count must be a number.
      logger.warn('DATABASE_RESTARTED', { count: '2' }),
      // @ts-expect-error -- The warning has no such detail.
      logger.warn('METRICS_PATH_TAKEN', { path: '/metrics', port: 1 }),
    ];
    expect(mistakes).not.toThrow();
    // @ts-expect-error -- A text is not a code.
    expect(() => logger.warn('The database is slow.')).toThrow();
  });
});

describe('the catalogue of warnings', () => {
  const sources = readdirSync(join(ROOT, 'lib'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts'))
    .map((file) => ({ file, text: readSource(`lib/${file}`) }));

  it('has no code that is never logged', () => {
    const calls = sources.flatMap(({ text }) => text.match(/\.warn\([^{;]*/g) ?? []).join();
    expect(Object.keys(WARNINGS).filter((code) => !calls.includes(`'${code}'`))).toEqual([]);
  });

  it('has no code twice, because the later entry would replace the earlier one', () => {
    const files = sources.filter(({ file }) => file.startsWith('support/warnings/'));
    const entries = files.flatMap(({ text }) => text.match(/^ {2}[A-Z_]+:/gm) ?? []);
    expect(entries).toHaveLength(Object.keys(WARNINGS).length);
  });

  it('is the only source of warnings, apart from ctx.logger', () => {
    const withoutCode = /\.warn\((?!\s*(code,|[^,;]*'[A-Z_]+'))/;
    const files = sources.filter(({ text }) => withoutCode.test(text)).map(({ file }) => file);
    expect(files.toSorted()).toEqual(['support/logging/engine-logger.ts', 'support/logging/line-logger.ts']);
  });

  it('has only frequencies that can be read', () => {
    const unreadable = Object.values(WARNINGS).filter((entry) => {
      const { text, gapMs } = readWarning(entry);
      return text.startsWith('[') || (entry.startsWith('[every') && gapMs === Infinity);
    });
    expect(unreadable).toEqual([]);
  });
});
