import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { SortedList } from '../../../lib/support/collections/sorted-list.js';

describe('SortedList', () => {
  it('has the same items in the same order as a sorted array, after additions and deletions that split and empty its chunks', async () => {
    const number = fc.nat(3_000);
    await fc.assert(
      fc.property(number, number, number, number, (size, from, until, cursor) => {
        const list = new SortedList<number>((one, other) => one - other);
        // 3001 is prime, so these numbers are all different.
        const added = Array.from({ length: size }, (_, index) => (index * 1_237) % 3_001);
        for (const item of added) list.add(item);
        for (let item = from; item < until; item += 1) list.delete(item);
        const left = added.filter((item) => item < from || item >= until).sort((one, other) => one - other);

        expect([...list]).toEqual(left);
        expect([list.size, list.first, list.last]).toEqual([left.length, left[0], left.at(-1)]);
        expect([...list.from((item) => item >= cursor)]).toEqual(left.filter((item) => item >= cursor));
        expect([...list.before((item) => item >= cursor)]).toEqual(
          left.filter((item) => item < cursor).reverse(),
        );
      }),
      { numRuns: 30 },
    );
  });
});
