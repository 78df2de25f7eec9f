import { describe, expect, it } from '@jest/globals';
import { StoreError } from '../../../lib/store/store-fault.js';
import { annotated, recurringOnAnyStore } from '../../support/recurring/recurring-fixture.js';
import { monotonicMs, useVirtualTime } from '../../support/time.js';
import { type Node } from '../../behaviour/worker/worker-fixture.js';

useVirtualTime();

const SECOND_MS = 1_000;

describe('recurring schedules under failures', () => {
  const fixture = recurringOnAnyStore();
  const tick = annotated({
    id: 'tick',
    expression: '@every 1s',
    misfire: { catchUp: 1_000 },
    overlap: 'allow',
  });

  const times = (): number[] => fixture.runs.map(({ scheduledFor }) => scheduledFor.getTime());
  /** Each second once, from the first to the last. */
  function expectEachOnce(): void {
    const sorted = times().sort((a, b) => a - b);
    expect(sorted).toEqual(sorted.map((_, index) => sorted[0]! + index * SECOND_MS));
  }
  const node = (nodeId: string, options: Parameters<typeof fixture.node>[0] = {}): Promise<Node> =>
    fixture.node({ nodeId, handlers: { work: fixture.method() }, schedules: [tick], ...options });

  it('a node fires nothing while its heartbeats are not acknowledged, and resumes afterwards', async () => {
    const one = await node('cut off');
    await one.runtime.start();
    await fixture.ran(1);
    const lost = one.events.next('lease', ({ held }) => !held);
    const restore = one.faults.failAll('unavailable');
    await lost;
    const quiet = one.events.next('lease', ({ held }) => held);
    let firedMeanwhile = 0;
    const off = one.events.on('schedule_fired', () => (firedMeanwhile += 1));
    await one.count('fault', 5, ({ where }) => where === 'heartbeat');
    expect(firedMeanwhile).toBe(0);
    off();
    restore();
    await quiet;
    await fixture.ran(times().length + 1);
    await one.runtime.close();
    expectEachOnce();
  }, 120_000);

  it('missed occurrences are caught up after a database outage, with at most one log line a second', async () => {
    let away: StoreError | undefined;
    const schedules = new Proxy(fixture.other.connection.schedules!, {
      get(target, key) {
        const value: unknown = Reflect.get(target, key, target);
        if (typeof value !== 'function') return value;
        return (...given: unknown[]): unknown =>
          away ? Promise.reject(away) : (value as (...all: unknown[]) => unknown).apply(target, given);
      },
    });
    const one = await node('patient', { parts: { schedules } });
    await one.runtime.start();
    await fixture.ran(1);
    away = new StoreError('unavailable', 'STORE_FAULT: the server is starting up', '57P03');
    const since = monotonicMs();
    await one.count('fault', 6, ({ where }) => where === 'recurring schedules');
    const awayMs = monotonicMs() - since;
    const lines = fixture.logs.filter(({ line }) => / failed: .*the server is starting up/.test(line));
    expect(lines.length).toBeGreaterThan(0);
    expect(lines.length).toBeLessThanOrEqual(Math.ceil(awayMs / 1_000));
    const recovered = one.events.next('recovered', ({ where }) => where === 'recurring schedules');
    away = undefined;
    await recovered;
    await fixture.ran(times().length + 1);
    await one.runtime.close();
    expectEachOnce();
    // Those that were missed run too (catchUp), and the first of them says so to nobody: none was dropped.
    expect(fixture.runs.every(({ missed }) => missed === 0)).toBe(true);
  });
});
