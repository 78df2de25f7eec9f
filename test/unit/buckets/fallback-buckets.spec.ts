import { beforeEach, describe, expect, it } from '@jest/globals';
import { FallbackBuckets, type FallbackHost } from '../../../lib/worker/node/fallback-buckets.js';
import { type OwnedBucket } from '../../../lib/worker/buckets/owned-bucket.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { type FallbackNeed, type StarvingStream } from '../../../lib/store/upkeep/upkeep.js';
import { FakeClock } from '../../support/fake-clock.js';
import { laneWatch } from '../../support/lane-watch.js';

const NODE = { id: 'a', epoch: '1' };

class Host implements FallbackHost {
  buckets: OwnedBucket[] = [];
  readonly retired: OwnedBucket[] = [];
  readonly working = new Set<OwnedBucket>();

  get known(): readonly string[] {
    return [...this.buckets, ...this.retired].map(({ ref }) => ref.id);
  }

  isBusy(bucket: OwnedBucket): boolean {
    return this.working.has(bucket);
  }

  open(bucket: OwnedBucket): void {
    this.buckets.push(bucket);
  }

  retire(bucket: OwnedBucket): void {
    this.buckets = this.buckets.filter((one) => one !== bucket);
    this.retired.push(bucket);
  }
}

describe('FallbackBuckets', () => {
  let clock: FakeClock;
  let host: Host;
  let streams: StarvingStream[];
  let served: string[];
  let need: FallbackNeed;
  let asked: string[];
  let lines: string[];
  let faults: unknown[];
  let fault: Error | undefined;
  let faulty: Set<string>;
  let known: (readonly string[])[];
  let taken: boolean;
  let events: EngineEvents;
  let watch: FallbackBuckets;

  const stream = (lane: string, overrides: Partial<StarvingStream> = {}): StarvingStream => ({
    lane,
    priority: 2,
    due: 3,
    oldestMs: 151_000,
    names: ['mail.send'],
    ...overrides,
  });
  const looked = async (ms: number): Promise<void> => {
    const done = events.next('fallback_looked');
    clock.advance(ms);
    await done;
    // The timer of the next look.
    await new Promise(setImmediate);
  };

  beforeEach(() => {
    clock = new FakeClock();
    host = new Host();
    [streams, served, need, asked, lines, faults] = [[], ['default', 'mail'], 'starving', [], [], []];
    fault = undefined;
    [faulty, known] = [new Set(), []];
    taken = false;
    events = new EngineEvents();
    watch = new FallbackBuckets({
      store: {
        starving: ({ afterMs, known: ids }) => {
          known.push(ids);
          expect(afterMs).toBe(150_000);
          asked.push('starving');
          return fault ? Promise.reject(fault) : Promise.resolve({ streams, served });
        },
        openFallback: ({ node, lane }) => {
          asked.push(`open ${lane}`);
          if (faulty.has(lane)) return Promise.reject(new Error(`open ${lane}`));
          return Promise.resolve(taken ? undefined : { id: lane, epoch: 1, lane, kind: 'fallback', node });
        },
        fallbackNeeded: ({ bucket: { lane } }) =>
          faulty.has(lane) ? Promise.reject(new Error(`judge ${lane}`)) : Promise.resolve(need),
        setBucketStatus: () => Promise.resolve(true),
      },
      clock,
      events,
      host,
      served: { runnable: [{ name: 'mail.send', version: 1 }] },
      afterMs: 150_000,
      logger: { log: (line) => lines.push(line) },
      lanes: laneWatch({ logger: { warn: (line) => lines.push(line) } }),
      onFault: (error) => faults.push(error),
    });
    watch.startChecks(NODE);
  });

  it('checks about every 30 s, and opens a bucket for a lane that is starving in two consecutive checks', async () => {
    clock.advance(23_000);
    expect(asked).toEqual([]);
    streams = [stream('mial')];
    await looked(14_000);
    expect(asked).toEqual(['starving']);
    streams = [];
    await looked(37_000);
    streams = [stream('mial')];
    await looked(37_000);
    expect(host.buckets).toEqual([]);
    await looked(37_000);
    expect(host.buckets.map(({ ref }) => ref)).toEqual([
      { id: 'mial', epoch: 1, lane: 'mial', kind: 'fallback', node: NODE },
    ]);
    expect(lines).toEqual([
      'No live node serves lane "mial", which has 3 due jobs of priority normal (mail.send; the oldest has been due for 151 s). ' +
        'Until that is fixed, this node runs the jobs in a fallback bucket. ' +
        'Add the lane to the lanes option, or fix the lane name where the jobs are enqueued. Did you mean "mail"?' +
        ' (runbook: node_modules/nestjs-ratchet/docs/operations.md#lane_fallback) [LANE_FALLBACK]',
    ]);
  });

  it('logs the unserved priorities and their job counts when the rest of the lane is served', async () => {
    streams = [
      stream('mail', { priority: 1, due: 1_000, names: ['b', 'a'] }),
      stream('mail', { priority: 0, due: 1 }),
    ];
    await looked(37_000);
    await looked(37_000);
    expect(lines).toEqual([
      'No live node serves priority lowest or low of lane "mail", ' +
        'which has 1000 or more due jobs of priority low (a, b; the oldest has been due for 151 s) ' +
        'and 1 due job of priority lowest (mail.send; the oldest has been due for 151 s). ' +
        'Until that is fixed, this node runs the jobs in a fallback bucket. ' +
        'Set lanes.mail.buckets.lowest and lanes.mail.buckets.low to at least 1 on some node, or cancel the jobs.' +
        ' (runbook: node_modules/nestjs-ratchet/docs/operations.md#lane_fallback) [LANE_FALLBACK]',
    ]);
  });

  it('opens no bucket and logs nothing when another node has the fallback bucket of the lane', async () => {
    taken = true;
    streams = [stream('mial')];
    await looked(37_000);
    await looked(37_000);
    expect(asked).toContain('open mial');
    expect([host.buckets, lines]).toEqual([[], []]);
  });

  it('closes a bucket after three consecutive idle checks, or immediately when another node serves the lane', async () => {
    streams = [stream('one')];
    await looked(37_000);
    await looked(37_000);
    streams = [];
    need = 'idle';
    await looked(37_000);
    await looked(37_000);
    need = 'starving';
    await looked(37_000);
    need = 'idle';
    await looked(37_000);
    await looked(37_000);
    expect(host.retired).toEqual([]);
    await looked(37_000);
    expect(host.retired.map(({ ref }) => ref.lane)).toEqual(['one']);
    streams = [stream('two')];
    await looked(37_000);
    await looked(37_000);
    streams = [];
    need = 'served';
    await looked(37_000);
    expect(host.retired.map(({ ref }) => ref.lane)).toEqual(['one', 'two']);
    expect(lines.at(-1)).toBe(
      'This node is closing its fallback bucket for lane "two", because a live node serves the lane again.',
    );
  });

  it('does not close a bucket as idle while jobs are running in it', async () => {
    streams = [stream('one')];
    await looked(37_000);
    await looked(37_000);
    streams = [];
    need = 'idle';
    host.working.add(host.buckets[0]!);
    for (let look = 0; look < 5; look += 1) await looked(37_000);
    expect(host.retired).toEqual([]);
    host.working.clear();
    for (let look = 0; look < 3; look += 1) await looked(37_000);
    expect(host.retired).toHaveLength(1);
  });

  it('reports a closing bucket to the store as known, so that the store does not return it again', async () => {
    streams = [stream('one')];
    await looked(37_000);
    await looked(37_000);
    need = 'served';
    await looked(37_000);
    expect(host.retired).toHaveLength(1);
    expect(known.at(-1)).toEqual(['one']);
  });

  it('continues with the other lanes when one bucket cannot be opened or checked', async () => {
    faulty.add('bad');
    streams = [stream('bad'), stream('one'), stream('two')];
    await looked(37_000);
    await looked(37_000);
    expect(host.buckets.map(({ ref }) => ref.lane)).toEqual(['one', 'two']);
    faulty.add('one');
    streams = [];
    need = 'served';
    await looked(37_000);
    expect(host.retired.map(({ ref }) => ref.lane)).toEqual(['two']);
    expect(faults.map(String)).toEqual(['Error: open bad', 'Error: judge one']);
  });

  it('keeps checking after a store error, and stops checking after stop()', async () => {
    fault = new Error('away');
    clock.advance(37_000);
    await watch.runOnce();
    expect(faults).toEqual([fault]);
    fault = undefined;
    await new Promise(setImmediate);
    await looked(37_000);
    await watch.stop();
    expect(clock.pending).toBe(0);
    expect(asked).toHaveLength(2);
  });
});
