import { describe, expect, it } from '@jest/globals';
import { CronExpression } from '@nestjs/schedule';
import { CronExpressionParser } from 'cron-parser';
import { parseRule, type RuleSource } from '../../../../lib/schedules/time/recurrence-rule.js';

const EPOCH = new Date(0);
const OPTIONS = { hashSeed: 'nightly', owner: 'ReportJobs.daily' };
function parse(source: unknown, ...zone: readonly unknown[]) {
  return parseRule(source as RuleSource, (zone.length > 0 ? zone[0] : 'UTC') as string, OPTIONS);
}
const next = (source: unknown, after = '2026-05-05T12:34:56Z') =>
  parse(source).next(new Date(after), EPOCH)?.toISOString();

function refusal(source: unknown, ...zone: readonly unknown[]): string {
  try {
    parse(source, ...zone);
  } catch (error) {
    const { code, message } = error as { code?: string; message: string };
    expect(message.startsWith(`${code}: ReportJobs.daily: `)).toBe(true);
    return message.slice(`${code}: ReportJobs.daily: `.length);
  }
  return 'accepted';
}

describe('parseRule', () => {
  it('accepts every CronExpression of @nestjs/schedule', () => {
    const expressions = Object.values(CronExpression);
    expect(expressions.length).toBeGreaterThan(50);
    for (const expression of expressions) {
      expect(parse(expression).expression).toBe(expression);
      expect(next(expression)).toBeDefined();
    }
  });

  it.each([
    ['@yearly', '2027-01-01T00:00:00.000Z'],
    ['@annually', '2027-01-01T00:00:00.000Z'],
    ['@monthly', '2026-06-01T00:00:00.000Z'],
    ['@weekly', '2026-05-10T00:00:00.000Z'],
    ['@weekdays', '2026-05-06T00:00:00.000Z'],
    ['@weekends', '2026-05-09T00:00:00.000Z'],
    ['@daily', '2026-05-06T00:00:00.000Z'],
    ['@midnight', '2026-05-06T00:00:00.000Z'],
    ['@hourly', '2026-05-05T13:00:00.000Z'],
    ['@minutely', '2026-05-05T12:35:00.000Z'],
    ['@secondly', '2026-05-05T12:34:57.000Z'],
  ])('accepts the alias %s', (alias, due) => {
    expect(next(alias)).toBe(due);
    expect(parse(alias).expression).toBe(alias);
  });

  it("keeps the user's spelling of an expression, which parses to the same rule again", () => {
    const rule = parse('  0 30  9 * JAN-jun mon-FRI\n');
    expect(rule).toMatchObject({
      expression: '0 30  9 * JAN-jun mon-FRI',
      timeZone: 'UTC',
      everyMs: undefined,
    });
    expect(next(rule.expression)).toBe('2026-05-06T09:30:00.000Z');
  });

  it.each([
    [{ every: '15s' }, '@every 15s', 15_000],
    [{ every: '90m' }, '@every 90m', 5_400_000],
    [{ every: '60s' }, '@every 1m', 60_000],
    [{ every: '1.5h' }, '@every 90m', 5_400_000],
    [{ every: 1_500 }, '@every 1500ms', 1_500],
    [{ every: '24h' }, '@every 1d', 86_400_000],
    [{ every: '3650d' }, '@every 3650d', 315_360_000_000],
    ['@every 15s', '@every 15s', 15_000],
    [' @every  1000ms ', '@every 1s', 1_000],
  ])('accepts the interval %j', (source, expression, everyMs) => {
    const rule = parse(source, 'Europe/Lisbon');
    expect(rule).toMatchObject({ expression, everyMs, timeZone: 'Europe/Lisbon' });
    expect(parse(rule.expression).everyMs).toBe(everyMs);
  });

  it.each(['H H H H(1-28) H *', 'H/20 H(2-4),H(14-16) * * H'])(
    'resolves H in %j as cron-parser does, so that stored schedules keep their times',
    (text) => {
      const theirs = CronExpressionParser.parse(text, {
        hashSeed: OPTIONS.hashSeed,
        tz: 'UTC',
        currentDate: '2026-05-05T12:34:56Z',
      });
      expect(next(text)).toBe(theirs.next().toISOString());
    },
  );

  it('derives H from the seed: the same on all nodes, different between schedules, and valid in every month', () => {
    const dues = (seed: string) => {
      const rule = parseRule('H H(2-4) H * *', 'UTC', { hashSeed: seed });
      return rule.next(new Date('2026-01-01T00:00:00Z'), EPOCH)?.toISOString();
    };
    const seeds = Array.from({ length: 200 }, (_, index) => `schedule-${index}`);
    expect(seeds.map(dues)).toEqual(seeds.map(dues));
    expect(new Set(seeds.map(dues)).size).toBeGreaterThan(150);
    for (const due of seeds.map(dues)) {
      expect(due).toMatch(/^2026-01-(0[1-9]|1\d|2[0-8])T0[234]:/);
    }
    expect(dues('')).toBe(dues(''));
  });

  it.each([
    ['', 'is empty. Use a cron expression such as "0 6 * * *", or an interval such as { every: "15s" }'],
    ['  ', '"  " is empty'],
    [
      '0 0 * * FRI-MON',
      'has an invalid weekday field "FRI-MON". A range must go from low to high. Use "FRI-SAT,SUN-MON"',
    ],
    ['0 0 * * SAT-SUN', 'Use "SAT,SUN"'],
    ['0 0 * * wed,Saturday-Sunday', 'Use "wed,SAT,SUN"'],
    ['0 0 * * Monday-Friday', 'A name must have three letters. Use "MON-FRI"'],
    ['0 0 * * Tues#2', 'Use "TUE#2"'],
    ['0 0 1 November-feb *', 'Use "NOV-DEC,JAN-FEB"'],
    ['0 22-4/2 * * *', 'Use "22,0,2,4"'],
    ['0 0 * * Mo', 'Use the numbers 0 to 7, or the names SUN, MON,'],
    ['0 22-4 * * *', 'has an invalid hour field "22-4". A range must go from low to high. Use "22-23,0-4"'],
    ['0 0 * * a\0\x1b\x7f', 'has an invalid weekday field "a\\u0000\\u001b\\u007f"'],
    ['* *', '"* *" has 2 fields, but a cron expression must have 5'],
    ['* * *', '"* * *" has 3 fields, but a cron expression must have 5'],
    ['* * * *', '"* * * *" has 4 fields, but a cron expression must have 5'],
    ['* * * * * * *', '"* * * * * * *" has 7 fields, but a cron expression must have 5'],
    ['15s', 'For an interval, use { every: "15s" }'],
    ['0 0 31 2 *', '"0 0 31 2 *" never occurs, because none of its months has that day'],
    ['0 0 30 2 *', 'never occurs'],
    ['0 0 0 31 4,6,9,11 *', 'never occurs'],
    ['0 0 * * 4#1.5', 'The # must be followed by a single number from 1 to 5'],
    ['0 0 1 * 4#6', 'The # must be followed by a single number from 1 to 5'],
    ['60 * * * *', 'has an invalid minute field "60". Constraint error, got value 60 expected range 0-59'],
    ['* 24 * * *', 'has an invalid hour field "24"'],
    ['* * 0 * *', 'has an invalid day of month field "0"'],
    ['* * * 13 *', 'has an invalid month field "13"'],
    ['* * * * 8', 'has an invalid weekday field "8"'],
    ['61 * * * * *', 'has an invalid second field "61"'],
    ['*/0 * * * *', 'has an invalid minute field "*/0"'],
    [
      '*/90 * * * *',
      'A step of 90 is larger than the range of the field, so only the first value would match. ' +
        'For a longer period, use an interval such as { every: "90m" }',
    ],
    ['5-1 * * * *', 'has an invalid minute field "5-1"'],
    ['0 0 * * monday', 'has an invalid weekday field "monday". A name must have three letters. Use "MON"'],
    ['0 0 15W * *', 'has an invalid day of month field "15W"'],
    ['0 0 LW * *', 'has an invalid day of month field "LW". Use the numbers 1 to 31, or L'],
    ['0 0 1,LW * *', 'has an invalid day of month field "1,LW"'],
    [
      '0 9 * * TUE/THU',
      'has an invalid weekday field "TUE/THU". The step after "/" must be a number. To list several values, use commas, as in "TUE,THU".',
    ],
    ['0 */2h * * *', 'has an invalid hour field "*/2h". A number must not have a unit. Use "*/2" instead.'],
    ['0 0 1h * *', 'has an invalid day of month field "1h". A number must not have a unit. Use "1"'],
    ['0 0 * * SUN6', 'has an invalid weekday field "SUN6"'],
    ['0 0 * * L', 'has an invalid weekday field "L"'],
    ['1,,2 * * * *', 'has an invalid minute field "1,,2"'],
    ['0 0 * * 1,3#2', 'has an invalid weekday field "1,3#2"'],
    ['a b c d e', 'has an invalid minute field "a"'],
    ['@dayly', 'is not a known alias. Did you mean "@daily"?'],
    ['@reboot', 'is not a known alias. The aliases are @yearly, '],
    ['@every', 'is not a valid interval. An interval must be a duration from 1s to 3650d'],
    ['@every 15', 'is not a valid interval'],
    ['@every 1h30', 'is not a valid interval'],
    ['@every15s', 'is not a known alias'],
    ['@every 999ms', 'is too short. An interval must be a duration from 1s to 3650d'],
    [{ every: 0 }, 'is too short'],
    [{ every: -5 }, 'is not a valid interval'],
    [{ every: Number.NaN }, '{ every: NaN } is not a valid interval'],
    [{ every: Infinity }, 'is not a valid interval'],
    [{ every: '3651d' }, 'is too long'],
    [{ every: '1M' }, 'is not a valid interval'],
    [{ every: undefined }, 'is not a valid interval'],
    [{ every: '15s', cron: '* * * * *' }, 'has the unknown key "cron". An interval has only the key "every"'],
    [
      { evry: '15s' },
      'is not a valid schedule. Use a cron expression, or an interval such as { every: "15s" }',
    ],
    [[], 'is not a valid schedule'],
    [new Date(0), 'is not a valid schedule'],
    [undefined, 'is not a valid schedule'],
    [null, 'is not a valid schedule'],
    [15, 'is not a valid schedule'],
  ])('rejects %j', (source, text) => {
    expect(refusal(source)).toContain(text);
  });

  it.each([
    ['Europe/Lisbom', '"Europe/Lisbom" is not an IANA time zone. Did you mean "Europe/Lisbon"?'],
    ['lisbon', '"lisbon" is not an IANA time zone. Did you mean "Europe/Lisbon"?'],
    ['New York', 'Did you mean "America/New_York"?'],
    [' Europe/Paris', 'Did you mean "Europe/Paris"?'],
    ['Mars/Olympus', '"Mars/Olympus" is not an IANA time zone. Use a name'],
    ['', '"" is empty. Use an IANA time zone such as "Europe/Lisbon", or leave the option out'],
    ['+02:00', '"+02:00" is an offset, which does not follow daylight saving time. Use an IANA time zone'],
    ['+02:00', 'or use "Etc/GMT-2" if you want this fixed offset'],
    ['UTC-5', 'or use "Etc/GMT+5" if you want this fixed offset'],
    ['Etc/Unknown', 'when the environment variable TZ is empty'],
    ['+05:30', 'is an offset'],
    ['BST', 'is an abbreviation, which can mean several time zones'],
    ['EST', 'an hour late in summer. Use "America/New_York"'],
    ['mst', 'Use "America/Denver", or "America/Phoenix"'],
    ['pst', 'is an abbreviation'],
    [undefined, 'undefined is not an IANA time zone'],
    [null, 'null is not an IANA time zone'],
    [2, '2 is not an IANA time zone'],
    [{}, '{} is not an IANA time zone'],
  ])('rejects the time zone %j', (zone, text) => {
    expect(refusal('0 6 * * *', zone)).toContain(text);
    expect(refusal({ every: '1h' }, zone)).toContain(text);
  });

  it('corrects the letter case of a time zone, and leaves aliases as they are on all versions of Node', () => {
    const name = (zone: string) => parse('0 6 * * *', zone).timeZone;
    expect(
      ['europe/lisbon', 'utc', 'Asia/Kolkata', 'Asia/Calcutta', 'US/Pacific', 'Etc/GMT-2', 'CET'].map(name),
    ).toEqual(['Europe/Lisbon', 'UTC', 'Asia/Kolkata', 'Asia/Calcutta', 'US/Pacific', 'Etc/GMT-2', 'CET']);
  });

  it('keeps error messages short for very long input', () => {
    for (const much of ['1,'.repeat(5_000), `${'1,'.repeat(600)}2 * * * *`, '@'.repeat(5_000)]) {
      expect(refusal(much).length).toBeLessThan(400);
    }
    expect(refusal('0 6 * * *', 'x'.repeat(5_000)).length).toBeLessThan(400);
  });
});
