import { describe, expect, it } from '@jest/globals';
import { Throttle } from '../../../lib/support/logging/throttle.js';
import { FakeClock } from '../../support/fake-clock.js';

describe('a throttle', () => {
  it('allows each key once, until it is forgotten', () => {
    const once = new Throttle();
    expect(['a', 'b', 'a'].map((key) => once.allows(key))).toEqual([true, true, false]);
    expect([once.forget('a'), once.forget('c')]).toEqual([true, false]);
    expect([once.allows('a'), once.allows('b')]).toEqual([true, false]);
  });

  it('allows one log line in each interval, and counts the suppressed lines', () => {
    const clock = new FakeClock();
    const lines = new Throttle({ clock, gapMs: 10 });
    const allowed = [0, 9, 1, 9].map((ms) => {
      clock.advance(ms);
      return lines.allows();
    });
    expect(allowed).toEqual([true, false, true, false]);
    expect([lines.takeHeldBack(), lines.takeHeldBack()]).toEqual([2, 0]);
  });

  it('forgets old keys, so that its memory is bounded', () => {
    const once = new Throttle();
    for (let id = 0; id < 20_000; id += 1) once.allows(String(id));
    expect([once.allows('19999'), once.allows('0')]).toEqual([false, true]);
  });
});
