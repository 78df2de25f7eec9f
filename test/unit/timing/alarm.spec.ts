import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { Alarm, type Clock, realTime } from '../../../lib/support/timing/clock.js';
import { FakeClock } from '../../support/fake-clock.js';

describe('Alarm', () => {
  it('fires once, at the time that was set last', () => {
    const clock = new FakeClock();
    const alarm = new Alarm(clock);
    const rung: number[] = [];
    for (const ms of [10, 30]) alarm.set(ms, () => rung.push(clock.monotonicMs()));
    expect(alarm.isSet).toBe(true);
    clock.advance(100);
    expect(rung).toEqual([30]);
    expect(alarm.isSet).toBe(false);
  });

  it('keeps the earliest time with setIfSooner, and accepts a later time after it has fired', () => {
    const clock = new FakeClock();
    const alarm = new Alarm(clock);
    const rung: number[] = [];
    const ring = (): void => {
      rung.push(clock.monotonicMs());
      alarm.setIfSooner(50, ring);
    };
    for (const ms of [30, 10, 20]) alarm.setIfSooner(ms, ring);
    clock.advance(100);
    expect(rung).toEqual([10, 60]);
  });

  it('leaves no timer when it is cleared or set to Infinity', () => {
    const clock = new FakeClock();
    const alarm = new Alarm(clock);
    alarm.set(10, jest.fn());
    alarm.clear();
    expect([clock.pending, alarm.isSet]).toEqual([0, false]);
    alarm.set(10, jest.fn());
    alarm.set(Infinity, jest.fn());
    expect([clock.pending, alarm.isSet]).toEqual([0, false]);
  });

  it('uses the background option of its constructor, unless set() overrides it', () => {
    const clock: Clock = new FakeClock();
    const timer = jest.spyOn(clock, 'timer');
    const alarm = new Alarm(clock, { background: true });
    alarm.set(1, jest.fn());
    alarm.set(1, jest.fn(), { background: false });
    expect(timer.mock.calls.map(([, , background]) => background)).toEqual([true, false]);
  });

  it('fires outside the async context of the caller that set it', async () => {
    const tenant = new AsyncLocalStorage<string>();
    const seen = new Promise((resolve) => {
      tenant.run('acme', () => new Alarm(realTime).set(0, () => resolve(tenant.getStore())));
    });
    expect(await seen).toBeUndefined();
  });
});
