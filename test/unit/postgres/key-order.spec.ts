import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { inOrder, orderOfText, orderOfValue } from '../../../lib/stores/postgres/key-order/value-order.js';

const key = fc.oneof(
  { weight: 4, arbitrary: fc.constantFrom('a', 'b', 'id') },
  fc.constantFrom(
    '',
    '7',
    '10',
    '01',
    '4294967295',
    '__proto__',
    'toString',
    'é',
    '😀',
    '\uff5e',
    '"',
    '\\',
    '\n',
    '\\n',
  ),
  fc.string(),
);
const { value: anyValue } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    fc.constantFrom(1, null, 'text', '{"b":', '\\', '}'),
    fc.array(tie('value'), { maxLength: 4 }),
    fc.array(fc.tuple(key, tie('value')), { maxLength: 4 }).map(Object.fromEntries),
  ),
}));
const json = anyValue.map((value) => JSON.stringify(value));
const RUNS = { seed: Number(process.env['RATCHET_PROPERTY_SEED'] ?? 1), numRuns: 1_000 };

/** Parses JSON as it comes back from `jsonb`, which sorts keys by their length in bytes, and then by their bytes. */
function throughJsonb(text: string): unknown {
  const compare = (a: Buffer, b: Buffer): number => a.length - b.length || Buffer.compare(a, b);
  return JSON.parse(text, (_, value: unknown) =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => compare(Buffer.from(a), Buffer.from(b))))
      : value,
  );
}

const restored = (text: string, order: unknown): unknown => inOrder(throughJsonb(text), order);

describe('the order of keys beside a jsonb value', () => {
  it('restores every value exactly', async () => {
    await fc.assert(
      fc.property(json, (text) => {
        expect(JSON.stringify(restored(text, orderOfText(text)))).toBe(text);
        expect(orderOfValue(JSON.parse(text))).toBe(orderOfText(text));
      }),
      RUNS,
    );
  });

  it('loses and adds nothing if it belongs to another value', async () => {
    await fc.assert(
      fc.property(json, json, (text, other) => {
        const again = JSON.stringify(restored(text, orderOfText(other)));
        expect(JSON.stringify(throughJsonb(again))).toBe(JSON.stringify(throughJsonb(text)));
      }),
      RUNS,
    );
  });

  it.each(['', '0', '00', '11', '12', '100', '!?', '10,01:9'])(
    'ignores the damaged permutation "%s"',
    (damaged) => {
      const [signature] = orderOfText('{"b":1,"a":2}')!.split(':');
      expect(JSON.stringify(restored('{"b":1,"a":2}', `${signature}:${damaged}`))).toBe('{"a":2,"b":1}');
    },
  );

  it('is absent if jsonb keeps the order, and for a string such as an encrypted value', () => {
    for (const text of ['{"a":1,"b":{"z":1,"id":2}}', '[1]', '"{\\"b\\":1,\\"a\\":2}"', 'null'])
      expect(orderOfText(text)).toBeUndefined();
  });

  it('has the same size for any number of rows with the same keys', () => {
    const rows = Array.from({ length: 1_000 }, (_, id) => ({ name: 'x', id }));
    expect(orderOfText(JSON.stringify(rows))).toBe(orderOfText('{"name":1,"id":2}'));
  });

  it('restores an object with thousands of keys', () => {
    const text = JSON.stringify(
      Object.fromEntries(Array.from({ length: 20_000 }, (_, no) => [`k${-no}`, no]).reverse()),
    );
    expect(JSON.stringify(restored(text, orderOfText(text))) === text).toBe(true);
  });

  it('keeps the form in which it is stored', () => {
    expect(orderOfText('{"b":[{"y":1,"x":2},{"x":3,"y":4}],"a":1}')).toBe('zygeja:10 wk85ss:10,01:01');
  });
});
