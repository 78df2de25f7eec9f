// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { holdAt } from '../../support/engine-node.js';
import { monotonicMs } from '../../support/time.js';
import { QUICK_BEATS, tickingNodes } from './ticking-nodes.js';

describe('recurring schedules under failures', () => {
  const { fixture, node, times, expectEachOnce } = tickingNodes();

  it('a node fires nothing while its heartbeats are not acknowledged, and resumes afterwards', async () => {
    const one = await node('cut off', { settings: QUICK_BEATS });
    await one.runtime.start();
    await fixture.ran(1);
    // A round that is in flight when the lease ends still finishes. Holding one makes that the case in every run.
    const round = holdAt(one.debug, 'recurring.firing');
    await round.reached;
    const lost = one.events.next('lease', ({ held }) => !held);
    const restore = one.faults.failAll('unavailable');
    await lost;
    const finished = one.events.next('schedules_looked');
    round.goOn();
    await finished;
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
  });

  it('missed occurrences are caught up after a database outage, with at most one log line a second', async () => {
    let away: StoreError | undefined;
    const schedules = new Proxy(fixture.other.connection.schedules, {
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
