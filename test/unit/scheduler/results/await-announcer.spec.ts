import { describe, expect, it } from '@jest/globals';
import { AwaitAnnouncer } from '../../../../lib/client/results/awaited-jobs.js';
import { FakeClock } from '../../../support/fake-clock.js';

function setUp() {
  const clock = new FakeClock();
  const told: string[] = [];
  const announcer = new AwaitAnnouncer(clock, {
    signal: (signal) => void told.push(`${signal.kind} ${signal.jobId}`),
  });
  const add = (count: number): void => {
    for (let n = 0; n < count; n += 1) announcer.add(`j${n}`);
  };
  return { clock, told, announcer, add };
}

describe('AwaitAnnouncer', () => {
  it('announces each awaited job to the cluster once, after 200 ms', () => {
    const { clock, told, announcer } = setUp();
    announcer.add('a');
    clock.advance(100);
    announcer.add('b');
    announcer.add('a');
    clock.advance(99);
    expect(told).toEqual([]);
    clock.advance(1);
    expect(told).toEqual(['awaited a']);
    clock.advance(100);
    announcer.add('a');
    clock.advance(10_000);
    expect(told).toEqual(['awaited a', 'awaited b']);
    expect(clock.pending).toBe(0);
  });

  it('does not announce a job that ends within 200 ms', () => {
    const { clock, told, announcer } = setUp();
    announcer.add('a');
    announcer.remove('a');
    announcer.add('b');
    announcer.remove('b');
    expect(clock.pending).toBe(0);
    clock.advance(10_000);
    expect(told).toEqual([]);
  });

  it('announces nothing while more than 100 jobs are awaited, and then announces the remaining jobs', () => {
    const { clock, told, announcer, add } = setUp();
    add(10_000);
    expect(clock.pending).toBe(0);
    clock.advance(60_000);
    expect(told).toEqual([]);
    for (let n = 100; n < 10_000; n += 1) announcer.remove(`j${n}`);
    clock.advance(0);
    expect(told).toHaveLength(100);
    announcer.add('more');
    clock.advance(60_000);
    expect(told).toHaveLength(100);
  });
});
