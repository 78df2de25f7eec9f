import { getEventListeners } from 'node:events';
import { describe, expect, it, jest } from '@jest/globals';
import { inTime, sleep, Waiters, within } from '../../../lib/support/timing/clock.js';
import { FakeClock, settled } from '../../support/fake-clock.js';

const never = new Promise<never>(() => undefined);
const late = (): Error => new Error('late');

describe('within', () => {
  it('returns whether the promise resolved or rejected before the timeout', async () => {
    const clock = new FakeClock();
    expect(await within(clock, 10, Promise.resolve())).toBe(true);
    expect(await within(clock, 10, Promise.reject(new Error('own')))).toBe(true);
    expect(clock.pending).toBe(0);
    const hung = within(clock, 10, never);
    clock.advance(10);
    expect(await hung).toBe(false);
  });
});

describe('inTime', () => {
  it('passes on the result or error of the promise, and leaves no timer or listener', async () => {
    const clock = new FakeClock();
    const { signal } = new AbortController();
    expect(await inTime(clock, 10, Promise.resolve(7), late, signal)).toBe(7);
    await expect(inTime(clock, 10, Promise.reject(new Error('own')), late, signal)).rejects.toThrow('own');
    expect([clock.pending, getEventListeners(signal, 'abort')]).toEqual([0, []]);
  });

  it('rejects with the timeout error, even if the promise rejects later', async () => {
    const clock = new FakeClock();
    const work = sleep(clock, 11).then(() => Promise.reject(new Error('own')));
    const answer = inTime(clock, 10, work, late);
    clock.advance(11);
    await expect(answer).rejects.toThrow('late');
  });

  it('rejects when its signal is aborted', async () => {
    const clock = new FakeClock();
    const stop = new AbortController();
    const answer = inTime(clock, 10, never, late, stop.signal);
    stop.abort();
    await expect(answer).rejects.toThrow('late');
    expect(clock.pending).toBe(0);
  });
});

describe('sleep', () => {
  it('resolves after the given time, and leaves no abort listener', async () => {
    const clock = new FakeClock();
    const { signal } = new AbortController();
    const woke = jest.fn();
    const slept = sleep(clock, 10, signal).then(woke);
    clock.advance(9);
    await settled();
    expect(woke).not.toHaveBeenCalled();
    clock.advance(1);
    await slept;
    expect(getEventListeners(signal, 'abort')).toEqual([]);
  });

  it('resolves early when its signal is aborted, or was already aborted', async () => {
    const clock = new FakeClock();
    const stop = new AbortController();
    const slept = sleep(clock, 10, stop.signal);
    stop.abort();
    await slept;
    await sleep(clock, 10, stop.signal);
    expect(clock.pending).toBe(0);
  });
});

describe('Waiters', () => {
  it('wait() resolves immediately if the condition holds, and otherwise at the next notify()', async () => {
    const waiters = new Waiters();
    const woke = jest.fn();
    await waiters.wait(true);
    waiters.notify();
    void waiters.wait().then(woke);
    void waiters.wait().then(woke);
    await settled();
    expect(woke).not.toHaveBeenCalled();
    waiters.notify();
    await settled();
    expect(woke).toHaveBeenCalledTimes(2);
  });
});
