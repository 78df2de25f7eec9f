/**
 * Follows the guide from its first block to its last, on one database, so each test needs the tests before it.
 * A block `text output` shows what the `sh` block before it prints. A block `text log` shows what the app has logged since its start,
 * or since the previous such block.
 */
import { afterAll, describe, expect, it } from '@jest/globals';
import { until } from '../../support/until.js';
import { warningCodesIn } from '../../support/warnings.js';
import { SECOND_PART } from '../../unit/docs/guide-files.mjs';
import { applyBlock, blocksOf, GUIDE } from '../../unit/docs/guide.js';
import { pages } from '../../unit/docs/markdown.js';
import { linesOfShownLoggers, patternOf, tidy } from '../../unit/docs/shown-output.js';
import { GuideReader } from './guide-reader.js';

const PAGE_LIMIT_MS = 180_000;
/** The test types faster than a reader, so it repeats these commands until the jobs have got as far as the page shows. */
const ONLY_READS = /^(npx nestjs-ratchet (jobs|explain|steps|schedules|diagnose)\b|curl \S+\n)/;

describe('the app of the guide', () => {
  const reader = new GuideReader();

  afterAll(() => reader.close());

  it('is built from every page in docs/guide that tools/fixture-guide.mjs does not follow', () => {
    expect(
      pages()
        .filter((page) => page.startsWith('docs/guide/'))
        .toSorted(),
    ).toEqual([...GUIDE, ...SECOND_PART].toSorted());
  });

  it.each(GUIDE)(
    'prints what %s shows',
    async (page) => {
      expect.hasAssertions();
      let commands = '';
      let printed = '';
      for (const block of blocksOf(page, ['ts', 'diff', 'sh', 'text'])) {
        if (block.language === 'sh') {
          commands = block.code;
          printed = await typeAll(commands);
        } else if (block.language !== 'text') {
          applyBlock(reader.files, block);
        } else if (block.mark === 'log') {
          await expectSoon(block.code, '', () => linesOfShownLoggers(reader.log, block.code));
          reader.log = '';
        } else if (ONLY_READS.test(commands)) {
          await expectSoon(block.code, printed, () => typeAll(commands));
        } else {
          expect(tidy(printed)).toMatch(patternOf(block.code));
        }
      }
    },
    PAGE_LIMIT_MS,
  );

  it('serves the liveness probe and the metrics, and the dashboard only with the password', async () => {
    const url = await reader.urlOf('3002');
    const headers = { authorization: `Basic ${btoa('ops:only-for-this-trial')}` };

    expect((await fetch(`${url}/health/live`)).status).toBe(200);
    expect(await (await fetch(`${url}/metrics`)).text()).toContain('name="order.fulfil"');
    expect((await fetch(`${url}/jobs`)).status).toBe(401);
    expect((await fetch(`${url}/jobs`, { headers })).status).toBe(200);
  });

  it('gets no warning, apart from the failures that the guide causes', () => {
    expect(warningCodesIn(reader.wholeLog)).toEqual(['JOB_FAILED']);
  });

  it('control: a log with a second charge does not match the page', () => {
    const shown = 'LOG [Payments] Charged order …\n';
    const line = '[Nest] 1  - 01/02/2027, 8:16:03 AM     LOG [Payments] Charged order 6\n';

    expect(tidy(linesOfShownLoggers(line, shown))).toMatch(patternOf(shown));
    expect(tidy(linesOfShownLoggers(line + line, shown))).not.toMatch(patternOf(shown));
  });

  async function typeAll(commands: string): Promise<string> {
    let printed = '';
    for (const line of commands.trim().split('\n')) printed += await reader.type(line);
    return printed;
  }
});

async function expectSoon(
  shown: string,
  first: string,
  readAgain: () => string | Promise<string>,
): Promise<void> {
  const pattern = patternOf(shown);
  let actual = tidy(first);
  try {
    await until(async () => pattern.test(actual) || pattern.test((actual = tidy(await readAgain()))));
  } finally {
    // After a timeout, this assertion shows the difference.
    expect(actual).toMatch(pattern);
  }
}
