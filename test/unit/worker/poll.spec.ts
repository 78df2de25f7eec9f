import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { type PollSettings } from '../../../lib/settings/worker-settings.js';
import { paceOf, Poll, PollPace, type PollSituation } from '../../../lib/worker/buckets/poll.js';

const DEFAULT: PollSettings = {
  burstMs: 500,
  minMs: 2_000,
  maxMs: 10_000,
  deepIdleMs: 60_000,
  deepIdleAfterMs: 300_000,
};
const FREE: PollSituation = { claiming: true, freeSlots: 1, wakeupsExpected: true };

const anySettings: fc.Arbitrary<PollSettings> = fc
  .tuple(
    fc.array(fc.integer({ min: 20, max: 100_000 }), { minLength: 4, maxLength: 4 }),
    fc.integer({ min: 1_000, max: 1_000_000 }),
  )
  .map(([waits, deepIdleAfterMs]) => {
    const [burstMs = 0, minMs = 0, maxMs = 0, deepIdleMs = 0] = waits.sort((a, b) => a - b);
    return { burstMs, minMs, maxMs, deepIdleMs, deepIdleAfterMs };
  });
const anyQuiet = fc.integer({ min: 0, max: 2_000_000 });

/** Looks that find nothing, each when it is due: what was waited before each. */
function idleWaits(pace: PollPace, fromMs: number, looks: number, situation = FREE): number[] {
  let nowMs = fromMs;
  return Array.from({ length: looks }, () => {
    const waitMs = pace.nextInMs(nowMs, situation) as number;
    nowMs += waitMs;
    pace.polled(nowMs, false);
    return Math.round(waitMs);
  });
}

describe('paceOf', () => {
  it('returns a wait within the bounds of its state', async () => {
    await fc.assert(
      fc.property(anySettings, anyQuiet, fc.boolean(), (settings, quietMs, wakeups) => {
        const { state, waitMs = Infinity } = paceOf(settings, quietMs, wakeups);
        const [least, most] = {
          burst: [settings.burstMs, settings.burstMs],
          idle: [settings.minMs, settings.maxMs],
          deep_idle: [settings.maxMs, settings.deepIdleMs],
        }[state as 'burst' | 'idle' | 'deep_idle'];
        expect(waitMs).toBeGreaterThanOrEqual(least as number);
        expect(waitMs).toBeLessThanOrEqual(most as number);
        expect(state === 'deep_idle').toBe(quietMs >= settings.deepIdleAfterMs && wakeups);
      }),
    );
  });

  it('never returns a shorter wait for a longer idle time', async () => {
    await fc.assert(
      fc.property(anySettings, anyQuiet, anyQuiet, fc.boolean(), (settings, one, other, wakeups) => {
        const wait = (quietMs: number): number => paceOf(settings, quietMs, wakeups).waitMs as number;
        expect(wait(Math.min(one, other))).toBeLessThanOrEqual(wait(Math.max(one, other)));
      }),
    );
  });
});

describe('PollPace', () => {
  it('polls immediately, and then slows from burst to idle to deep idle', () => {
    const pace = new PollPace(DEFAULT, () => 0);
    expect(pace.nextInMs(0, FREE)).toBe(0);
    pace.polled(0, false);
    expect(idleWaits(pace, 0, 45)).toEqual([
      ...[500, 500, 500, 2_000, 3_500, 7_000],
      ...Array<number>(30).fill(10_000),
      ...[14_000, 28_000, 56_000, 60_000, 60_000, 60_000, 60_000, 60_000, 60_000],
    ]);
    expect(pace.now(FREE)).toEqual({ state: 'deep_idle', waitMs: 60_000 });
  });

  it('leaves deep idle as soon as wakeups can no longer be expected', () => {
    const pace = new PollPace(DEFAULT, () => 0);
    pace.polled(0, false);
    pace.polled(1_000_000, false);
    expect(pace.nextInMs(1_000_000, FREE)).toBe(60_000);
    expect(pace.nextInMs(1_004_000, { ...FREE, wakeupsExpected: false })).toBe(6_000);
    expect(pace.nextInMs(1_020_000, { ...FREE, wakeupsExpected: false })).toBe(0);
  });

  it('returns to burst after activity or a poll that finds a job, however long it was idle', async () => {
    await fc.assert(
      fc.property(
        anySettings,
        anyQuiet,
        fc.boolean(),
        fc.boolean(),
        (settings, quietMs, found, wakeupsExpected) => {
          const pace = new PollPace(settings);
          pace.polled(0, false);
          pace.polled(quietMs, false);
          if (found) pace.polled(quietMs + 1, true);
          else pace.noteActivity();
          expect(pace.now({ ...FREE, wakeupsExpected }).state).toBe('burst');
          expect(pace.nextInMs(quietMs + 1, FREE)).toBeLessThanOrEqual(settings.burstMs);
        },
      ),
    );
  });

  it('does not count time without a free slot as idle time', async () => {
    await fc.assert(
      fc.property(anySettings, anyQuiet, (settings, fullMs) => {
        const pace = new PollPace(settings);
        pace.polled(0, true);
        const full = { ...FREE, freeSlots: 0 };
        expect(pace.now(full)).toEqual({ state: 'saturated', waitMs: undefined });
        pace.polled(fullMs, false);
        expect(pace.nextInMs(fullMs, full)).toBeUndefined();
        expect(pace.now(FREE)).toEqual({ state: 'burst', waitMs: settings.burstMs });
      }),
    );
  });

  it('schedules no poll while claiming is not allowed', () => {
    const pace = new PollPace(DEFAULT);
    expect(pace.nextInMs(0, { ...FREE, claiming: false })).toBeUndefined();
    expect(pace.now({ ...FREE, claiming: false }).state).toBe('held');
  });

  it('shortens each wait by up to 10 percent, so that nodes woken together do not poll together', async () => {
    await fc.assert(
      fc.property(
        anySettings,
        anyQuiet,
        fc.double({ min: 0, max: 1, noNaN: true }),
        (settings, quietMs, random) => {
          const pace = new PollPace(settings, () => random);
          pace.polled(0, true);
          pace.polled(quietMs, false);
          const { waitMs = 0 } = pace.now(FREE);
          expect(pace.nextInMs(quietMs, FREE)).toBeCloseTo(waitMs * (1 - random / 10), 3);
        },
      ),
    );
    const steps = [0, 0.5, 1].map((random) => {
      const pace = new PollPace(DEFAULT, () => random);
      pace.polled(0, true);
      return idleWaits(pace, 0, 20).reduce((sum, ms) => sum + ms, 0);
    });
    expect(new Set(steps).size).toBe(3);
  });
});

describe('Poll', () => {
  const short = { count: 0, more: false, nextDueInMs: undefined };

  it('wakes when the next job is due', () => {
    const poll = new Poll(DEFAULT);
    expect(poll.dueInMs(0)).toBe(Infinity);
    poll.polled(0, { ...short, nextDueInMs: 300 });
    expect(poll.nextInMs(0, FREE)).toBe(301);
    poll.dueIn(0, 100);
    poll.wakeIfDue(99, FREE);
    expect(poll.mayHaveWork).toBe(false);
    poll.wakeIfDue(100, FREE);
    expect(poll.mayHaveWork).toBe(true);
  });

  it('keeps a wakeup and a due time that arrive while a claim is in flight', () => {
    const poll = new Poll(DEFAULT);
    poll.dueIn(0, 50);
    poll.beginPoll(0);
    poll.dueIn(0, 300);
    poll.wake();
    poll.polled(100, short);
    expect([poll.dueInMs(100), poll.mayHaveWork]).toEqual([200, true]);
    poll.beginPoll(100);
    poll.polled(400, short);
    expect([poll.dueInMs(400), poll.mayHaveWork]).toEqual([Infinity, false]);
  });

  it('moves a postponed claim with each new wakeup, but by no more than two seconds in total', () => {
    const poll = new Poll(DEFAULT);
    poll.polled(0, short);
    for (let nowMs = 0; nowMs < 2_000; nowMs += 50) {
      poll.postpone(nowMs, 100);
      expect(poll.nextInMs(nowMs, FREE)).toBe(Math.min(100, 2_000 - nowMs));
    }
    poll.wakeIfDue(2_000, FREE);
    expect([poll.mayHaveWork, poll.beginPoll(2_000), poll.isPostponed]).toEqual([true, true, false]);
  });

  it('remembers the next due time across a small claim, and sends a full claim at that time', () => {
    const poll = new Poll(DEFAULT);
    poll.polled(0, { ...short, nextDueInMs: 300 });
    poll.wake(true);
    expect(poll.beginPoll(100)).toBe(true);
    poll.polled(100, { ...short, count: 1 });
    expect(poll.dueInMs(100)).toBe(201);
    poll.wake(true);
    expect(poll.beginPoll(301)).toBe(false);
  });

  it.each<[string, number, (poll: Poll) => void]>([
    ['any other wakeup', 1, (poll) => poll.wake()],
    ['a poll', 600, (poll) => poll.wakeIfDue(600, FREE)],
    ['a claim that left jobs', 1, (poll) => poll.polled(0, { ...short, more: true })],
    ['a claim of many jobs', 1, (poll) => poll.polled(0, { ...short, count: 10 })],
    ['ten seconds', 10_000, () => {}],
  ])('sends a full claim after %s, also if the first try fails', (_, nowMs, happen) => {
    const poll = new Poll(DEFAULT);
    poll.polled(0, short);
    happen(poll);
    poll.wake(true);
    expect([poll.beginPoll(nowMs), poll.beginPoll(nowMs)]).toEqual([false, false]);
  });

  it('schedules no poll without a free slot or while claiming is not allowed, even if a job is due', () => {
    const poll = new Poll(DEFAULT);
    poll.polled(0, { ...short, nextDueInMs: 10 });
    expect(poll.nextInMs(20, { ...FREE, freeSlots: 0 })).toBe(Infinity);
    expect(poll.nextInMs(20, { ...FREE, claiming: false })).toBe(Infinity);
  });
});
