import { describe, expect, it } from '@jest/globals';
import { QueryCache } from '../../../lib/admin/statistics/query-cache.js';
import { FakeClock } from '../../support/fake-clock.js';

describe('QueryCache', () => {
  /** How often the database is asked while ten viewers poll 120 times, every 5 s. */
  async function questions(costMs: (number: number) => number): Promise<number> {
    const clock = new FakeClock();
    const shared = new QueryCache(clock);
    let asked = 0;
    const ask = () => Promise.resolve(clock.advance(costMs((asked += 1))));
    for (let poll = 0; poll < 120; poll += 1) {
      await Promise.all(Array.from({ length: 10 }, () => shared.get('backlog', ask)));
      clock.advance(5_000);
    }
    return asked;
  }

  it('runs a cheap query once for each poll, even after one slow reply', async () => {
    expect(await questions((number) => (number === 5 ? 900 : 3))).toBe(120);
  });

  it('runs an expensive query less often, but at least every 30 s', async () => {
    expect(await questions(() => 40)).toBe(31);
    expect(await questions(() => 900)).toBe(21);
  });

  it('does not cache a failure', async () => {
    const shared = new QueryCache(new FakeClock());
    await expect(shared.get('backlog', () => Promise.reject(new Error('away')))).rejects.toThrow('away');
    expect(await shared.get('backlog', () => Promise.resolve(1))).toBe(1);
  });
});
