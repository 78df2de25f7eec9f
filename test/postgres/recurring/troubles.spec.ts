// @heartbeat-thread: Some of these tests depend on heartbeats.
import { beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type Node } from '../engine-fixture.js';
import { annotated, recurringFixture } from '../../support/recurring/recurring-fixture.js';

const SECOND_MS = 1_000;
const HOUR_MS = 3_600_000;
const QUICK_BEATS = { heartbeat: { baseMs: 300, graceMs: 1_500, stallMs: 300_000 } };

describe('recurring schedules under failures', () => {
  const fixture = recurringFixture();
  const tick = annotated({
    id: 'tick',
    expression: '@every 1s',
    misfire: { catchUp: 1_000 },
    overlap: 'allow',
  });
  beforeEach(() => {
    fixture.runs.length = 0;
  });

  const times = (): number[] => fixture.runs.map(({ scheduledFor }) => scheduledFor.getTime());
  /** Each second once, from the first to the last. */
  function expectEachOnce(): void {
    const sorted = times().sort((a, b) => a - b);
    expect(sorted).toEqual(sorted.map((_, index) => sorted[0]! + index * SECOND_MS));
  }
  const node = (nodeId: string, options: Parameters<typeof fixture.node>[0] = {}): Promise<Node> =>
    fixture.node({ nodeId, handlers: { work: fixture.method() }, schedules: [tick], ...options });

  describe('a wrong clock on a node', () => {
    const WITHOUT_DATE = [
      'hrtime',
      'nextTick',
      'performance',
      'queueMicrotask',
      'setImmediate',
      'clearImmediate',
      'setInterval',
      'clearInterval',
      'setTimeout',
      'clearTimeout',
    ] as const;

    it.each([
      ['an hour fast', HOUR_MS],
      ['an hour slow', -HOUR_MS],
    ])(
      'a wrong node clock does not affect the occurrences, even if the clock is changed (%s)',
      async (_what, offsetMs) => {
        const real = Date.now();
        const since = performance.now();
        const reallyNow = (): number => Math.round(real + performance.now() - since);
        jest.useFakeTimers({ doNotFake: [...WITHOUT_DATE], now: real + offsetMs });
        try {
          const one = await node('wrong');
          await one.runtime.start();
          await fixture.ran(1);
          jest.setSystemTime(reallyNow() - offsetMs);
          await fixture.ran(3);
          await one.runtime.close();
        } finally {
          jest.useRealTimers();
        }
        expectEachOnce();
        expect(Math.abs(times()[0]! - real)).toBeLessThan(60_000);
      },
    );
  });

  it('a node that was declared dead keeps firing after it registers again', async () => {
    const one = await node('zombie', { settings: QUICK_BEATS });
    await one.runtime.start();
    await fixture.ran(1);
    const again = one.events.next('registered');
    await fixture.database.query('with gone as (delete from ratchet.node) delete from ratchet.bucket');
    await again;
    await fixture.ran(times().length + 1);
    await one.runtime.close();
    expectEachOnce();
  });
});
