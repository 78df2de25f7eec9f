// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { type Beater, type BeatListener } from '../../../lib/worker/heartbeat/beater.js';
import { monotonicMs } from '../../support/time.js';
import { WorkerFixture } from './worker-fixture.js';

/** Nothing is acknowledged until the test says so. */
class SilentBeater implements Beater {
  acknowledgedAtMs: number | undefined;
  stopped = false;
  #listener: BeatListener | undefined;

  start(listener: BeatListener): void {
    this.#listener = listener;
  }

  update(): void {}

  beatNow(): void {}

  stop(): Promise<void> {
    this.stopped = true;
    return Promise.resolve();
  }

  acknowledge(): void {
    this.acknowledgedAtMs = monotonicMs();
    this.answer(true);
  }

  answer(alive: boolean): void {
    this.#listener?.answered({ alive, nodes: 1, lost: false, notices: [], scheduleInMs: undefined });
  }
}

describe('the cluster membership of a node', () => {
  const fixture = new WorkerFixture();

  it('the node claims nothing in buckets that it opens while its lease is lost', async () => {
    const beater = new SilentBeater();
    const one = await fixture.node({
      handlers: { work: () => {} },
      settings: { heartbeat: { baseMs: 1_000, graceMs: 1_000, stallMs: 60_000 } },
      parts: { beater: () => Promise.resolve(beater) },
    });
    const lost = one.events.next('lease');
    one.debug.at('start.registered', async () => {
      await lost;
    });
    await one.runtime.start();
    expect((await lost).held).toBe(false);
    let claimed = 0;
    one.events.on('job_started', () => (claimed += 1));
    const [id] = await one.enqueue({});
    for (let looks = 0; looks < 30; looks += 1) expect((await one.jobs.get(id!))!.status).toBe('pending');
    expect(claimed).toBe(0);
    const settled = one.count('settled', 1);
    beater.acknowledge();
    await settled;
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded' });
  });

  it('a node whose registration has vanished says so, and does not blame its heartbeats', async () => {
    const beater = new SilentBeater();
    const one = await fixture.node({
      handlers: { work: () => {} },
      parts: { beater: () => Promise.resolve(beater) },
    });
    await one.runtime.start();
    beater.acknowledge();
    beater.answer(false);
    expect(fixture.logs.filter(({ level }) => level === 'error').map(({ line }) => line)).toEqual([
      expect.stringContaining('is no longer registered, although its heartbeats were on time'),
    ]);
  });

  it.each(['rescueOwn', 'openBucket'] as const)(
    'a startup that fails permanently in %s leaves no rows and stops the heartbeat',
    async (method) => {
      const beater = new SilentBeater();
      const one = await fixture.node({
        handlers: { work: () => {}, mail: { policy: { lane: 'mail' }, run: () => {} } },
        parts: { beater: () => Promise.resolve(beater) },
      });
      void one.faults.fail(method, { kind: 'fatal', when: 'before' });
      await expect(one.runtime.start()).rejects.toThrow('made by a test');
      expect(beater.stopped).toBe(true);
      expect(await fixture.other.nodes()).toEqual([]);
      expect(await fixture.other.buckets()).toEqual([]);
    },
  );
});
