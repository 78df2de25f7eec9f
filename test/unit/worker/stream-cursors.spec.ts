import { describe, expect, it } from '@jest/globals';
import {
  FAST_PROBE_MS,
  ScanCursors,
  type CursorProbe,
  type CursorsInUse,
  PASS_OVER_MS,
  PassOver,
  StreamCursors,
  type StreamCursorsParts,
} from '../../../lib/worker/buckets/stream-cursors.js';
import type { BucketRef } from '../../../lib/store/nodes/membership.js';
import { FakeClock } from '../../support/fake-clock.js';
import * as fc from 'fast-check';

const SLOW = FAST_PROBE_MS * 5;
const P = 2;
const cursor = (n: number): string => String(n).padStart(8, '0');

/** A floor after two slow probes at the last claimed place. */
function floored(at: number): ScanCursors {
  const cursors = new ScanCursors();
  cursors.claimed(cursors.inUse(), { [P]: cursor(at) });
  for (let round = 0; round < 2; round += 1)
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: SLOW }, round);
  return cursors;
}

describe('ScanCursors', () => {
  it('sets no cursor while probes are fast, or after a single slow probe', () => {
    const cursors = new ScanCursors();
    cursors.claimed(cursors.inUse(), { [P]: cursor(5) });
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: 0.4 }, 0);
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: SLOW }, 0);
    expect(cursors.inUse().cursors).toEqual({});
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: 0.4 }, 0);
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: SLOW }, 0);
    expect(cursors.inUse().cursors).toEqual({});
  });

  it('sets a cursor after two slow probes, at the last claimed position or at an older pending job', () => {
    expect(floored(5).inUse().cursors).toEqual({ [P]: cursor(5) });
    const behind = new ScanCursors();
    behind.claimed(behind.inUse(), { [P]: cursor(5) });
    for (let round = 0; round < 2; round += 1) {
      behind.probed(behind.beginProbe(), { oldest: { [P]: cursor(3) }, tookMs: SLOW }, 0);
    }
    expect(behind.inUse().cursors).toEqual({ [P]: cursor(3) });
  });

  it('advances the cursor with each claim, and drops it after a fast probe', () => {
    const cursors = floored(5);
    cursors.claimed(cursors.inUse(), { [P]: cursor(9) });
    expect(cursors.inUse().cursors).toEqual({ [P]: cursor(9) });
    expect(cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: 0.2 }, 0)).toEqual([
      { priority: P, change: 'dropped', cursor: undefined },
    ]);
    expect(cursors.inUse().cursors).toEqual({});
  });

  it('does not let a claim that was in flight move the cursor past a job that a probe has found', () => {
    const cursors = floored(5);
    const inFlight = cursors.inUse();
    cursors.probed(cursors.beginProbe(), { oldest: { [P]: cursor(2) }, tookMs: SLOW }, 0);
    cursors.claimed(inFlight, { [P]: cursor(9) });
    expect(cursors.inUse().cursors).toEqual({ [P]: cursor(2) });
  });

  it('returns the cursor to its furthest position once no job is waiting behind it', () => {
    const cursors = floored(5);
    cursors.probed(cursors.beginProbe(), { oldest: { [P]: cursor(2) }, tookMs: SLOW }, 0);
    cursors.claimed(cursors.inUse(), { [P]: cursor(2) });
    const probe = cursors.beginProbe();
    expect(probe.streams).toEqual([{ priority: P, upTo: cursor(5) }]);
    cursors.probed(probe, { oldest: {}, tookMs: SLOW }, 0);
    expect(cursors.inUse().cursors).toEqual({ [P]: cursor(5) });
  });

  it('probes only after claims, and waits at least a second and twenty times the duration of the last probe', () => {
    const cursors = new ScanCursors();
    expect(cursors.nextProbeInMs(0)).toBeUndefined();
    cursors.claimed(cursors.inUse(), { [P]: cursor(1) });
    expect(cursors.nextProbeInMs(0)).toBe(0);
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: 0.2 }, 100);
    expect(cursors.nextProbeInMs(200)).toBeUndefined();
    cursors.claimed(cursors.inUse(), { [P]: cursor(2) });
    expect(cursors.nextProbeInMs(200)).toBe(900);
    cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: 100 }, 1_100);
    cursors.claimed(cursors.inUse(), { [P]: cursor(3) });
    expect(cursors.nextProbeInMs(1_100)).toBe(2_000);
  });

  it('probes early after 3000 jobs, within its time budget, unless a cursor is set', () => {
    const waitAfter = (cursors: ScanCursors, jobs: number): number | undefined => {
      cursors.claimed(cursors.inUse(), { [P]: cursor(9) }, jobs);
      return cursors.nextProbeInMs(1);
    };
    const cursors = new ScanCursors();
    for (let round = 0; round < 2; round += 1) {
      cursors.probed(cursors.beginProbe(), { oldest: {}, tookMs: 0.5 }, 1);
      expect([waitAfter(cursors, 2_999), waitAfter(cursors, 1)]).toEqual([1_000, 10]);
    }
    expect(waitAfter(floored(5), 3_000)).toBe(1_000);
  });

  it('keeps probing while a cursor is set, and immediately after a job arrives behind it, even during a probe', () => {
    const cursors = floored(5);
    expect(cursors.nextProbeInMs(1)).toBe(1_000);
    cursors.behind();
    expect(cursors.nextProbeInMs(10)).toBe(0);
    const probe = cursors.beginProbe();
    expect(cursors.nextProbeInMs(10)).toBeUndefined();
    cursors.behind();
    cursors.probed(probe, { oldest: {}, tookMs: SLOW }, 20);
    expect(cursors.nextProbeInMs(30)).toBe(0);
  });

  /**
   * A model of one stream: rows at places, some claimed, some appearing behind; exchanges and probes that overlap in every
   * order. Whatever happened: two undisturbed probes and claims later, no row is left.
   */
  it('never hides a job permanently, however claims, inserts and probes overlap', async () => {
    const step = fc.oneof(
      fc.record({ kind: fc.constant('insert' as const), at: fc.integer({ min: 0, max: 60 }) }),
      fc.constantFrom(
        { kind: 'send' as const },
        { kind: 'answer' as const },
        { kind: 'probe' as const },
        { kind: 'hear-slow' as const },
        { kind: 'hear-fast' as const },
      ),
    );
    await fc.assert(
      fc.property(
        fc.array(step, { maxLength: 120 }),
        fc.uniqueArray(fc.nat({ max: 60 })),
        (steps, latecomers) => {
          const cursors = new ScanCursors();
          const rows = new Set<number>();
          let exchange: { used: CursorsInUse; taken: number[] } | undefined;
          let probe: { asked: CursorProbe; oldest: number | undefined } | undefined;
          const claim = (used: CursorsInUse): number[] => {
            const from = used.cursors[P] ?? '';
            const taken = [...rows]
              .filter((row) => cursor(row) >= from)
              .sort((a, b) => a - b)
              .slice(0, 3);
            for (const row of taken) rows.delete(row);
            return taken;
          };
          const answer = (): void => {
            const last = exchange?.taken.at(-1);
            if (exchange && last !== undefined) cursors.claimed(exchange.used, { [P]: cursor(last) });
            exchange = undefined;
          };
          const ask = (): void => {
            const asked = cursors.beginProbe();
            const upTo = asked.streams[0]?.upTo;
            const found = upTo === undefined ? [] : [...rows].filter((row) => cursor(row) <= upTo);
            probe = { asked, oldest: found.length > 0 ? Math.min(...found) : undefined };
          };
          const hear = (tookMs: number): void => {
            if (!probe) return;
            const oldest = probe.oldest === undefined ? {} : { [P]: cursor(probe.oldest) };
            cursors.probed(probe.asked, { oldest, tookMs }, 0);
            probe = undefined;
          };
          for (const next of steps) {
            if (next.kind === 'insert') rows.add(next.at);
            if (next.kind === 'send' && !exchange) {
              const used = cursors.inUse();
              exchange = { used, taken: claim(used) };
            }
            if (next.kind === 'answer') answer();
            if (next.kind === 'probe' && !probe) ask();
            if (next.kind === 'hear-slow') hear(SLOW);
            if (next.kind === 'hear-fast') hear(0.1);
          }
          answer();
          hear(SLOW);
          // From now on the stream never rests: each probe is heard while an exchange with the older floors is in flight.
          const hidden = new Set(rows);
          const allTaken = (): boolean => [...hidden].every((row) => !rows.has(row));
          for (let round = 0; round < 150 && (round < 12 || !allTaken()); round += 1) {
            // The floor stands by now; these come in behind it.
            if (round === 10) for (const at of latecomers) for (const set of [rows, hidden]) set.add(at);
            rows.add(100 + round);
            const used = cursors.inUse();
            exchange = { used, taken: claim(used) };
            ask();
            hear(SLOW);
            answer();
          }
          expect(allTaken()).toBe(true);
        },
      ),
      { numRuns: 300 },
    );
  });
});

describe('PassOver', () => {
  const stream = {
    priority: 2,
    foreign: 300,
    names: ['other'],
    own: false,
    resumeAt: 'p9',
    hidden: 40,
  } as const;

  it('advances its positions with each claim, until they expire or are cleared', () => {
    const over = new PassOver();
    expect(over.nextScanAtMs(true)).toBeLessThan(0);
    over.beginScan(0);
    expect(over.nextScanAtMs(true)).toBe(1_000);
    expect(over.scanned([stream], 10, 5)).toBe(true);
    expect(over.hidden).toBe(40);
    expect(over.positions(20)).toEqual({ 2: 'p9' });
    over.claimed({ 1: 'q1', 2: 'q2' });
    expect(over.positions(20)).toEqual({ 2: 'q2' });
    expect(over.positions(10 + PASS_OVER_MS)).toEqual({});
    expect(over.hidden).toBe(0);
    over.scanned([stream], 0, 5);
    expect(over.positions(1)).toEqual({ 2: 'p9' });
    over.clear();
    expect(over.positions(1)).toEqual({});
    expect(over.nextScanAtMs(true)).toBeLessThan(1);
  });

  it('scans again within a second, and spends at most 5 percent of the time on scans from the start', () => {
    const over = new PassOver();
    over.beginScan(0);
    over.scanned([stream], 300, 300);
    expect(over.nextScanAtMs(true)).toBe(1_000);
    expect(over.beginScan(5_999)).toEqual({ 2: 'p9' });
    expect(over.scanned([stream], 6_000, 1)).toBe(false);
    expect(over.nextScanAtMs(true)).toBe(6_099);
    expect(over.beginScan(6_099)).toEqual({});
  });
});

describe('StreamCursors', () => {
  it('does not scan again for each late commit, while its claims skip no jobs', async () => {
    let scans = 0;
    const foreign = () => ((scans += 1), Promise.resolve([]));
    const parts = {
      clock: new FakeClock(),
      queue: { foreign },
      served: { runnable: [] },
    } as unknown as StreamCursorsParts;
    const cursors = new StreamCursors(parts, { lane: 'default' } as BucketRef, () => {});
    for (let wakeup = 0; wakeup < 3; wakeup += 1) {
      cursors.behind();
      cursors.claimed(cursors.inUse(), [], true);
      await new Promise(setImmediate);
    }
    expect(scans).toBe(1);
  });
});
