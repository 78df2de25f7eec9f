/** Release 0.4.0 read expressions with cron-parser 5.10.6. What it has stored must keep its times. */
import { describe, expect, it } from '@jest/globals';
import { CronExpressionParser } from 'cron-parser';
import { CronExpressionParser as OldParser } from 'cron-parser-old';
import { DAY_OF_MONTH, FIELDS, withNumbers } from '../../../../lib/schedules/time/cron-symbols.js';
import { preview } from '../../../../lib/schedules/time/occurrences.js';
import { RuleCache } from '../../../../lib/schedules/time/recurrence-rule.js';
import { Random } from '../../../support/random.js';

describe('a stored cron expression', () => {
  // Release 0.4.0 computed these times, which are in UTC. They must never change.
  it.each([
    ['0 9 * * TUE/THU', 'digest', 'UTC', '2027-01-04', '2027-01-05T09:00 2027-01-09T09:00 2027-01-12T09:00'],
    ['0 */2h * * *', 'digest', 'UTC', '2027-01-04', '2027-01-05T00:00 2027-01-06T00:00 2027-01-07T00:00'],
    [
      '0 */2h * * *',
      'ReportJobs.daily',
      'America/New_York',
      '2027-03-13',
      '2027-03-13T05:00 2027-03-14T05:00 2027-03-15T04:00',
    ],
    ['0 9 * * SUN6', 'digest', 'UTC', '2027-01-04', '2027-01-09T09:00 2027-01-16T09:00 2027-01-23T09:00'],
    ['0 0 1 JANFEB *', 'digest', 'UTC', '2027-01-04', '2027-12-01T00:00 2028-12-01T00:00 2029-12-01T00:00'],
    ['0 0 1 */MAR *', 'digest', 'UTC', '2027-01-04', '2027-04-01T00:00 2027-07-01T00:00 2027-10-01T00:00'],
    ['0 0 * * HL', 'digest', 'UTC', '2027-01-04', '2027-01-29T00:00 2027-02-26T00:00 2027-03-26T00:00'],
    [
      '0 0-H * * *',
      'sync',
      'Europe/Lisbon',
      '2027-03-28',
      '2027-03-28T01:00 2027-03-28T02:00 2027-03-28T03:00',
    ],
    [
      'H H H H H *',
      'digest',
      'UTC',
      '2027-01-04',
      '2027-08-19T06:50:41 2028-08-19T06:50:41 2029-08-19T06:50:41',
    ],
    [
      'H H * * H',
      'ReportJobs.daily',
      'Europe/Lisbon',
      '2027-03-20',
      '2027-03-22T10:30 2027-03-29T09:30 2027-04-05T09:30',
    ],
    [
      'H H(2-2) * * *',
      'naïve 🕑',
      'America/New_York',
      '2027-03-13',
      '2027-03-13T07:50 2027-03-14T07:00 2027-03-15T06:50',
    ],
    [
      'H/25 H(1-1) * * *',
      'sync',
      'America/New_York',
      '2027-11-07',
      '2027-11-07T05:03 2027-11-07T05:28 2027-11-07T05:53',
    ],
    [
      'H(10-20)/30 * * * *',
      'sync',
      'Australia/Lord_Howe',
      '2027-10-02T14:00Z',
      '2027-10-02T14:41 2027-10-02T15:30 2027-10-02T16:11',
    ],
    [
      '0 0 H/10 H(3-99) *',
      'digest',
      'UTC',
      '2027-01-04',
      '2027-09-06T00:00 2027-09-16T00:00 2027-09-26T00:00',
    ],
    ['0 0 * * H/3', 'digest', 'UTC', '2027-01-04', '2027-01-07T00:00 2027-01-10T00:00 2027-01-11T00:00'],
    ['0 0 * * h#2', 'sync', 'UTC', '2027-01-04', '2027-01-14T00:00 2027-02-11T00:00 2027-03-11T00:00'],
    ['H H * * *', '', 'UTC', '2027-01-04', '2027-01-04T23:17 2027-01-05T23:17 2027-01-06T23:17'],
  ])('%s of the schedule %j in %s keeps its times after %s', (expression, id, timeZone, start, times) => {
    const from = new Date(start);
    const rule = new RuleCache().of({ id, expression, timeZone });
    expect(preview(rule, { from, count: 3, anchor: from })).toEqual(
      times.split(' ').map((time) => new Date(`${time}Z`)),
    );
  });

  it('has the values of cron-parser 5.10.6, wherever a name or an H stands', () => {
    const random = new Random(1);
    const parse = (
      parser: typeof CronExpressionParser | typeof OldParser,
      text: string,
      hashSeed: string,
    ) => {
      try {
        const { fields } = parser.parse(text, { hashSeed, tz: 'UTC', currentDate: 0 });
        return Object.values(fields.serialize()).map(({ values }: { values: unknown }) => values);
      } catch {
        return undefined;
      }
    };
    let compared = 0;
    for (let round = 0; round < 5_000; round += 1) {
      const field = random.one(FIELDS);
      const number = () => String(random.integer(0, random.one([3, field.max])));
      const hashed = [
        `H(${number()}-${number()})`,
        field === DAY_OF_MONTH ? 'H(1-28)' : 'H',
        `H/${number()}`,
      ];
      const value = () => random.one([number(), random.one(hashed), random.one([...field.names, '*'])]);
      const item =
        value() + random.one(['', 'L', value(), `/${value()}`, `-${value()}`, `-${value()}/${value()}`]);
      const alone = (text: string) => FIELDS.map((each) => (each === field ? text : each.min)).join(' ');
      const seed = `schedule-${round}`;
      const values = parse(OldParser, alone(item), seed);
      if (!values) continue;
      const today = parse(CronExpressionParser, alone(withNumbers(field, item, seed)), 'unused');
      expect({ item, seed, values: today }).toEqual({ item, seed, values });
      compared += 1;
    }
    expect(compared).toBeGreaterThan(1_000);
  });
});
