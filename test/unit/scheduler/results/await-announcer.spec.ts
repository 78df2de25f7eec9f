import { describe, expect, it } from '@jest/globals';
import { AwaitAnnouncer } from '../../../../lib/client/results/await-announcer.js';
import { FakeClock } from '../../../support/fake-clock.js';

function setUp() {
  const clock = new FakeClock();
  const told: string[] = [];
  const polled: string[] = [];
  const announcer = new AwaitAnnouncer(
    clock,
    { signal: (signal) => void told.push(`${signal.kind} ${signal.jobId}`) },
    (jobId) => void polled.push(jobId),
  );
  const add = (count: number): void => {
    for (let n = 0; n < count; n += 1) announcer.add(`j${n}`);
  };
  return { clock, told, polled, announcer, add };
}

describe('AwaitAnnouncer', () => {
  it('announces each awaited job to the cluster once, after 10 ms', () => {
    const { clock, told, announcer } = setUp();
    announcer.add('a');
    clock.advance(5);
    announcer.add('b');
    announcer.add('a');
    clock.advance(4);
    expect(told).toEqual([]);
    clock.advance(1);
    expect(told).toEqual(['awaited a']);
    clock.advance(5);
    announcer.add('a');
    clock.advance(10_000);
    expect(told).toEqual(['awaited a', 'awaited b']);
    expect(clock.pending).toBe(0);
  });

  it('does not announce a job that ends within 10 ms', () => {
    const { clock, told, announcer } = setUp();
    announcer.add('a');
    announcer.remove('a');
    announcer.add('b');
    announcer.remove('b');
    expect(clock.pending).toBe(0);
    clock.advance(10_000);
    expect(told).toEqual([]);
  });

  it('announces a job that runs elsewhere at once, and asks for one poll in case that came too late', () => {
    const { clock, told, polled, announcer } = setUp();
    announcer.add('a', true);
    announcer.add('b', true);
    expect(told).toEqual(['awaited a', 'awaited b']);
    announcer.remove('b');
    clock.advance(10_000);
    expect(polled).toEqual(['a']);
    expect(clock.pending).toBe(0);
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
