import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { durationMs, MAX_DURATION_MS } from '../../../lib/support/input/values.js';

describe('durationMs', () => {
  it.each([
    [0, 0],
    [1_500, 1_500],
    ['500ms', 500],
    ['1.5s', 1_500],
    ['15m', 900_000],
    ['24h', 86_400_000],
    ['7d', 604_800_000],
    ['1w', 604_800_000],
    ['5 s', 5_000],
    [' 5S\r\n', 5_000],
    ['5MS', 5],
    ['5 min', 300_000],
    ['5 Minutes', 300_000],
    ['90 seconds', 90_000],
    ['250 milliseconds', 250],
    ['2 hrs', 7_200_000],
    ['.5h', 1_800_000],
    ['1 day', 86_400_000],
    ['2 weeks', 1_209_600_000],
    ['1h30m', 5_400_000],
    ['1h 30m', 5_400_000],
    ['1 hour and 30 minutes', 5_400_000],
    ['1 day, 2 hours, 3 seconds', 93_603_000],
    ['1m30s500ms', 90_500],
  ])('converts %p to milliseconds', (value, ms) => {
    expect(durationMs(value)).toBe(ms);
  });

  it.each([
    -1,
    Number.NaN,
    Infinity,
    '',
    '5',
    '1M',
    '-5s',
    '1e3s',
    '5y',
    '1 month',
    'min',
    '1h30',
    '1h30M',
    '1h -30m',
    '1m 500m',
    '1,5h',
    '1,000ms',
    '1 000 ms',
    '1h,',
    '1h and',
    '5 min ago',
    'abc',
    null,
    undefined,
    {},
    [5],
    true,
    '99999999d',
  ])('returns undefined for %p', (value) => {
    expect(durationMs(value)).toBeUndefined();
  });

  it('returns whole milliseconds of at most 100 years, or undefined, for any input', async () => {
    await fc.assert(
      fc.property(fc.oneof(fc.anything(), fc.double(), fc.string()), (value) => {
        const ms = durationMs(value);
        expect(ms === undefined || (Number.isInteger(ms) && ms >= 0 && ms <= MAX_DURATION_MS)).toBe(true);
      }),
    );
  });
});
