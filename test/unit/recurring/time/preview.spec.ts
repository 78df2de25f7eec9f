import { describe, expect, it } from '@jest/globals';
import { preview } from '../../../../lib/schedules/time/occurrences.js';
import { parseRule } from '../../../../lib/schedules/time/recurrence-rule.js';

const from = new Date('2026-01-31T00:00:00Z');
const anchor = from;
const rule = parseRule('0 0 31 * *', 'UTC', { hashSeed: 'test' });

describe('preview', () => {
  it('returns the occurrences after a date', () => {
    expect(preview(rule, { from, count: 2, anchor })).toEqual([
      new Date('2026-03-31T00:00:00Z'),
      new Date('2026-05-31T00:00:00Z'),
    ]);
    expect(preview(rule, { from, count: 1_000, anchor })).toHaveLength(1_000);
  });

  it('returns fewer occurrences than requested when the rule ends', () => {
    expect(preview(rule, { from: new Date('9999-11-01T00:00:00Z'), count: 5, anchor })).toHaveLength(1);
  });

  it.each([0, -1, 1.5, 1_001, Number.NaN, Infinity])('rejects a count of %d', (count) => {
    expect(() => preview(rule, { from, count, anchor })).toThrow(
      `count must be an integer from 1 to 1000, but it is ${count}.`,
    );
  });
});
