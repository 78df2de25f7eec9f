import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { RenewedMap } from '../../../lib/support/collections/renewed-map.js';

describe('RenewedMap', () => {
  it('behaves like a Map for any sequence of set and delete', async () => {
    const step = fc.record({ key: fc.integer({ min: 0, max: 30 }), stays: fc.boolean(), value: fc.nat() });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 600 }), (steps) => {
        const renewed = new RenewedMap<number, number>();
        const map = new Map<number, number>();
        for (const { key, stays, value } of steps) {
          if (stays) {
            renewed.set(key, value);
            map.set(key, value);
          } else expect(renewed.delete(key)).toBe(map.delete(key));
          expect(renewed.get(key)).toBe(map.get(key));
          expect(renewed.size).toBe(map.size);
        }
        expect([...renewed.keys()]).toEqual([...map.keys()]);
      }),
    );
  });

  it('visits every key when entries are deleted during the iteration', () => {
    const renewed = new RenewedMap<number, number>();
    for (let n = 0; n < 1_000; n += 1) renewed.set(n, n);
    const seen: number[] = [];
    for (const key of renewed.keys()) {
      seen.push(key);
      renewed.delete(key);
    }
    expect(seen).toHaveLength(1_000);
    expect(renewed.size).toBe(0);
  });
});
