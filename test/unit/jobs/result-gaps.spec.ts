import { inspect } from 'node:util';
import { describe, expect, it } from '@jest/globals';
import { of } from 'rxjs';
import { decodeStepValue, encodeForUndo, encodeStepValue } from '../../../lib/worker/steps/step-value.js';

const textOf = (value: unknown): string => encodeStepValue('s', value, 256_000)!;
const stored = <T>(value: T): T => decodeStepValue('s', textOf(value)) as T;
const fail = (): never => {
  throw new Error('not loaded');
};

class Money {
  cents = 1;
  get euros(): number {
    return fail();
  }
  toString(): string {
    return '0.01';
  }
}

class Price extends Money {
  add(): void {}
}

function order() {
  const value = { id: 1, line: { order: {} }, parents: [{ id: 0 }] };
  value.line.order = value.parents[0] = value;
  return value;
}

function row<T>(name: string, value: T, read: (value: T) => unknown) {
  return { name, value: value as unknown, read: read as (value: unknown) => unknown };
}

describe('a stored result', () => {
  it.each([
    [NaN],
    [{ a: [[-Infinity, 1, NaN, NaN], { b: Infinity }] }],
    ['\0a\ud800b\0\0😀\udc00'],
    [{ größe: [NaN] }],
  ])('gives back %p, although JSON cannot hold it', (value) => {
    expect(stored(value)).toEqual(value);
  });

  it('gives an invalid Date as a string that makes an invalid Date', () => {
    expect(stored([new Date(NaN)])).toEqual(['Invalid Date']);
  });

  it.each([
    row('an inherited getter', new Map([['a', new Price()]]), (map) => [...map][0]![1].euros),
    row('a method', new Price(), (price) => price.add()),
    row("a class's own toString", new Money(), String),
    row('a function', { done: (): void => undefined }, ({ done }) => done),
    row('a hidden field', Object.defineProperty({} as { id?: 1 }, 'id', { value: 1 }), ({ id }) => id),
    row('a getter that threw', Object.defineProperty({ a: 1 }, 'a', { get: fail }), ({ a }) => a),
    row('a toJSON that threw', { price: { toJSON: fail } }, ({ price }) => price),
    row('a circular reference', order(), ({ line }) => line.order),
    row('a circular item', order(), ({ parents }) => parents[0]!.id),
    row('a promise', { later: Promise.resolve(1) }, ({ later }) => later),
    row('a promise in an array', [Promise.resolve(1)], ([later]) => Number(later)),
    row('an Observable', { id: 1, lazy: of(1) }, ({ lazy }) => lazy),
    row('a member of an array', Object.assign([1], { count: 1 }), ({ count }) => count),
    row('a field of an error', Object.assign(new Error('no'), { code: 'E' }), ({ code }) => code),
    row('the size of a Set', new Set([1]), ({ size }) => size),
    row('the text of a Buffer', Buffer.from('a'), (buffer) => buffer.toString()),
    row('the source of a RegExp', /a/, ({ source }) => source),
    row('a name with NUL', { 'a\0': 1 }, (value) => value['a\0']),
  ])(
    'throws when $name is read, and not when it is copied, compared, logged or awaited',
    async ({ value, read }) => {
      const got = await Promise.resolve(stored(value));

      expect(() => read(got)).toThrow('VALUE_NOT_STORED');
      expect(() => read(stored(got))).toThrow('VALUE_NOT_STORED');
      expect(() => [{ ...(got as object) }, inspect(got, { depth: null })]).not.toThrow();
      expect(got).toEqual(JSON.parse(JSON.stringify(got)));
    },
  );

  it('lets a missing member be assigned', () => {
    expect(Object.assign(stored(new Money()), { euros: 2 })).toEqual({ cents: 1, euros: 2 });
  });

  it('calls a getter that is a field of its object, as a spread does', () => {
    expect(stored(Object.defineProperty({ a: 1 }, 'a', { get: () => 2 }))).toEqual({ a: 2 });
  });

  it('is the JSON that 0.4.0 stores, for a reader that knows no gaps', () => {
    expect(JSON.parse(textOf({ price: new Price(), rate: NaN }))).toStrictEqual({
      price: { cents: 1 },
      rate: null,
    });
  });

  it('has no gaps if its type shows every conversion', () => {
    expect(
      textOf({ at: new Date(0), sum: 1n, url: new URL('https://a.example'), list: [undefined] }),
    ).toMatch(/^\{/);
  });

  it('lists the gaps of many instances of a class only once', () => {
    const lengthOfGaps = (count: number) =>
      textOf(Array.from({ length: count }, () => new Price())).indexOf('[');

    expect(lengthOfGaps(1_000)).toBe(lengthOfGaps(900));
  });
});

describe('the part of a huge result that is stored for its compensation', () => {
  const forUndo = <T>(value: T): T => decodeStepValue('s', encodeForUndo(value)) as T;

  it('has the small members, while the large ones throw', () => {
    const kept = forUndo({
      rows: Array<number>(600_000).fill(1),
      file: Buffer.alloc(600_000),
      charge: { id: 7 },
    });

    expect(kept).toEqual({ charge: { id: 7 } });
    expect(() => kept.rows).toThrow('larger than limits.resultBytes');
  });

  it('throws when it is used, if nothing can be kept', () => {
    expect(() => forUndo('x'.repeat(2_000_000)).length).toThrow('VALUE_NOT_STORED');
  });
});
