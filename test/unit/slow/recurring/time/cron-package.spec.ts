import { runInThisContext } from 'node:vm';
import { afterEach, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Cron, CronExpression } from '@nestjs/schedule';
import { CronTime } from 'cron';
import * as fc from 'fast-check';
import { RecurringScheduler } from 'nestjs-ratchet';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { Apps } from '../../../../support/module/app.js';

const FROM = new Date('2024-01-26T10:11:12Z');
const COUNT = 3;
const apps = new Apps();
afterEach(() => apps.closeAll());

/** An app with one `@Cron`, whose id is `adopted`. */
async function adopt(text: string): Promise<RecurringScheduler> {
  @Injectable()
  class Reports {
    @Cron(text, { name: 'adopted' })
    daily(): void {}
  }
  const app = await apps.boot({
    imports: [RatchetTestingModule.forRoot({ adoptCron: true })],
    providers: [Reports],
  });
  return app.get(RecurringScheduler);
}

function theirs(text: string): string {
  try {
    const time = new CronTime(text, 'UTC');
    let at = FROM;
    return JSON.stringify(
      Array.from({ length: COUNT }, () => (at = time.getNextDateFrom(at, 'UTC').toJSDate())),
    );
  } catch {
    return 'refused';
  }
}

function ours(recurring: RecurringScheduler, text: string): Promise<string> {
  return recurring.preview(text, { from: FROM, count: COUNT }).then(JSON.stringify, () => 'refused');
}

function field(min: number, max: number, ...more: string[]): fc.Arbitrary<string> {
  const value = fc.integer({ min, max });
  const range = fc.tuple(value, value).map(([a, b]) => `${Math.min(a, b)}-${Math.max(a, b)}`);
  const base = fc.oneof(value.map(String), range, fc.constantFrom('*', `${min}-${max}`, ...more));
  const stepped = fc.tuple(base, fc.integer({ min: 1, max: max - min + 1 })).map((parts) => parts.join('/'));
  return fc.array(fc.oneof(base, stepped), { minLength: 1, maxLength: 3 }).map((items) => items.join(','));
}

const drawn = fc.tuple(
  fc.oneof(fc.constant(''), field(0, 59)),
  fc.oneof(fc.constant('00'), field(0, 59)),
  fc.oneof(fc.constant('09'), field(0, 23)),
  field(1, 31),
  field(1, 12, 'jan', 'FEB-Oct'),
  field(0, 7, 'Sun', 'mon-FRI', 'thu'),
);
const randomFields = await fc.sample(drawn, { numRuns: 300, seed: 1 });

describe('cron expressions, compared with the cron package that @nestjs/schedule uses', () => {
  const dates = ['*', '*/1', '1/1', '1-31', '1-15,16-31', '*,5', '*/2', '1-29', '1-30', '1', '1,1'];
  const weekdays = ['*', '*/1', '0-6', '1-7', '0-7', 'sun-SAT', '1-5,6,7', '*/2', '1-5', '0,7', '5-7,0'];

  it.each([
    [
      'pairs of day fields',
      dates.flatMap((date) => weekdays.flatMap((day) => [`0 0 ${date} * ${day}`, `0 0 ${date} 2 ${day}`])),
    ],
    ['CronExpression', Object.values(CronExpression)],
    [
      'other spellings',
      ['@DAILY', '@Weekdays', ' 0\t9 * * 1-5\r\n', '*/15,30 * * * *', '0 0 31 2 1', '0 0 31 2 0-6'],
    ],
    ['random expressions', randomFields.map((fields) => fields.join(' '))],
  ])('are due at the same times: %s', async (_, texts) => {
    const recurring = await adopt('@daily');
    const differing: string[] = [];
    for (const text of texts) if ((await ours(recurring, text)) !== theirs(text)) differing.push(text);
    expect(differing).toEqual([]);
  });

  it.each([
    '*/90 * * * *',
    '0 5-9/48,12 * * *',
    '0 0 0 */45 */24 *',
    '0 0 * * mon/14',
    '0 9 * * MON *',
    '0 9 * * TUE/THU',
    '0 9 * * SUN6',
    '0 0 1 JANFEB *',
  ])('adoptCron reads the misleading expression %j in the same way as the cron package', async (text) => {
    const recurring = await adopt(text);
    const { expression } = (await recurring.get('adopted'))!;
    expect(await ours(recurring, expression)).toBe(theirs(text));
  });

  it.each(['H H H * *', '0 0 L * *', '0 0 * * FRIL', '@EVERY 15s'])(
    'accept %j in any letter case',
    async (text) => {
      const recurring = await adopt('@daily');
      expect(await ours(recurring, text)).not.toBe('refused');
      expect(await ours(recurring, text.toLowerCase())).toBe(await ours(recurring, text));
    },
  );
});

describe('a @Cron without a zone', () => {
  // The `process.env` of a spec is a copy, which sets no zone.
  const env = runInThisContext('process.env') as NodeJS.ProcessEnv;
  const before = env['TZ'];
  afterEach(() => {
    if (before === undefined) delete env['TZ'];
    else env['TZ'] = before;
  });

  it.each([
    ['', 'UTC'],
    [':', 'UTC'],
    ['UTC0', 'UTC'],
    ['JST-9', 'Etc/GMT-9'],
    ['GMT+3', 'Etc/GMT+3'],
    ['Europe/Paris', 'Europe/Paris'],
  ])('uses the time zone of the process: TZ=%j gives %s', async (tz, timeZone) => {
    env['TZ'] = tz;
    expect(await (await adopt('0 6 * * *')).get('adopted')).toMatchObject({ timeZone });
  });
});
