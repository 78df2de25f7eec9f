import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { listItem } from '../../../lib/support/input/list-text.js';
import { readAction } from '../../../lib/admin/operator/action.js';
import { readFilterText } from '../../../lib/admin/operator/filter-text.js';

const id = '0193b2f0-0000-7000-8000-00000000000a';

describe('readFilterText', () => {
  it('accepts any letter case, extra white space and escaped commas', () => {
    expect(
      readFilterText({
        status: [' Cancelled, FAILED\r\n', 'pending paused'],
        tag: 'a b, c\\,d',
        businessKey: 'x,y',
      }),
    ).toEqual({
      status: ['canceled', 'failed', 'pending', 'paused'],
      tag: ['a b', 'c,d'],
      businessKey: ['x,y'],
    });
  });

  it.each([
    '2026-11-30',
    '2026-11-30T00:00',
    '2026-11-30t00:00:00.000z',
    '2026-11-30 01:00:00.000000+01',
    '2026-11-30T01:00 01:00',
    '2026-11-29T18:30-05:30',
  ])('reads the time %s', (endedFrom) => {
    expect(readFilterText({ endedFrom })).toEqual({ ended: { from: new Date('2026-11-30T00:00Z') } });
  });

  it.each(['2 H ago', '2 hours ago', '120MIN', '-2h', '1h 60m ago'])(
    'reads %s as two hours ago',
    (createdUntil) => {
      const { created } = readFilterText({ createdUntil });
      expect((Date.now() - created!.until!.getTime()) / 3_600_000).toBeCloseTo(2, 1);
    },
  );

  it.each([
    { lane: '' },
    { lane: [] },
    { lane: undefined },
    { tag: 'a,' },
    { lanes: 'a' },
    { endedFrom: '2026-02-30' },
    { limitKey: 'ann' },
    { under: ['a', 'b'] },
    { endedFrom: '7' },
    { createdUntil: '1M' },
    { createdUntil: '1 M ago' },
    { endedFrom: ['1h', '2h'] },
    { endedFrom: '1h', endedUntil: '2h' },
  ])('rejects %j', (filter) => {
    expect(() => readFilterText(filter)).toThrow('INVALID_JOB_FILTER');
  });
});

describe('names and keys in a filter', () => {
  it('keeps the white space at the ends of a key', () => {
    const filter = { businessKey: ['A-17 '], limitKey: ' a\r' };
    expect(readFilterText({ ...filter, under: ' b' })).toEqual({ ...filter, limit: ' b' });
  });

  it('reads back any name that listItem has written', async () => {
    const names = fc.string({ unit: fc.constantFrom('a', ' ', '\n', ',', '\\'), minLength: 1, maxLength: 5 });
    await fc.assert(
      fc.property(names, (name) => {
        expect(readFilterText({ name: listItem(name) })).toEqual({ name: [name] });
      }),
      { numRuns: 2_000 },
    );
  });
});

describe('numbers in the payload of a signal', () => {
  const read = (payload: string) => readAction({ kind: 'signal', signal: 'paid', payload });

  it.each(['0.1', '-0', '1.50', '15E-1', '1e21', '9007199254740992', '"1234567890123456789"', '"\\"1e999"'])(
    'accepts %s',
    (json) => {
      expect(read(`[${json}]`)).toMatchObject({ payload: [JSON.parse(json)] });
    },
  );

  it.each(['9007199254740993', '-1234567890123456800', '0.12345678901234567891', '1e999', '1e-999'])(
    'rejects %s, which JavaScript would change',
    (json) => {
      expect(() => read(`{"a\\\\":[1,${json}]}`)).toThrow(`"${json}" cannot be stored exactly`);
    },
  );
});

describe('readAction', () => {
  it('counts relative times back from asOf, the time of the preview', () => {
    expect(readAction({ kind: 'redrive', filter: { endedFrom: '1d' }, asOf: '2026-11-30' })).toMatchObject({
      filter: { ended: { from: new Date('2026-11-29'), until: new Date('2026-11-30') } },
    });
  });

  it.each([
    '100/1m',
    '100/m',
    ' 100 / 1m ',
    '100/min',
    '100/MIN',
    '100 Per Minute',
    '100/60S',
    '100/0m60s',
    '100/60 seconds',
  ])('reads the rate %j', (rate) => {
    expect(readAction({ kind: 'set_limit', limit: 'a', rate })).toMatchObject({
      numbers: { rateLimit: { max: 100, durationMs: 60_000 } },
    });
  });

  it.each([
    ...['100', '100/60', '100/M', '100/month', '0/s', '1/0s', '1/2000d', '1.5/s', 100].map((rate) => ({
      kind: 'set_limit',
      limit: 'a',
      rate,
    })),
    { kind: 'set_limit', limit: 'a' },
    { kind: 'hold_limit', limit: 'a' },
    { kind: 'hold_limit', limit: 'a', duration: '30' },
    // Each of these would stop more than was meant.
    { kind: 'hold_limit', limit: 'a', duration: '30s', key: '' },
    { kind: 'pause_limit', limit: 'a', key: 'ann' },
    { kind: 'pause_lane', lane: 'a', limit: 'a' },
    { kind: 'cancel', filter: { lane: 'a' }, limit: 'a' },
    null,
    { kind: 'delete', id },
    { kind: 'cancel' },
    { kind: 'cancel', id, filter: { lane: 'a' } },
    { kind: 'cancel', lane: 'a' },
    { kind: 'pause_lane', id },
    { kind: 'cancel', filter: {}, asOf: '2026-11-30' },
  ])('rejects %j', (action) => {
    expect(() => readAction(action)).toThrow(/^INVALID_/);
  });
});
