import { describe, expect, it, jest } from '@jest/globals';
import { type ProbeAnswer, type StreamCursor } from '../../../lib/store/queue/exchange.js';
import { pollEvery } from '../../support/poll.js';
import { newJob, registerTestNode, turn } from '../../support/store.js';
import { STORE_ENTRY } from '../../support/test-store.js';
import { nowMs } from '../../support/time.js';
import { WorkerFixture } from './worker-fixture.js';

const itWithProbe = STORE_ENTRY.hasProbe ? it : it.skip;

describe('scanning a lane for due jobs', () => {
  const fixture = new WorkerFixture();

  it('jobs without a handler are skipped and logged once, and a wakeup for an earlier job restarts the scan', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    for (let batch = 0; batch < 10; batch += 1) {
      await one.jobs.insert(
        Array.from({ length: 100 }, () => newJob({ name: batch % 2 ? 'mail' : 'video' })),
      );
    }
    const settled = one.events.next('settled');
    const passed = one.events.next('passed_over');
    await one.enqueue({});
    await one.runtime.start();
    expect((await passed).names).toEqual(['mail', 'video']);
    await settled;
    await one.events.next('idle');
    // A row of ours before the passed-over ones.
    const again = one.events.next('settled');
    await one.jobs.insert([newJob({ name: 'work', runAt: new Date(nowMs() - 3_600_000) })]);
    one.messages.newWork('default', 2, { behind: true });
    await again;
    const warnings = fixture.logs.filter(({ line }) => line.includes('that this node skips'));
    expect(warnings.map(({ line }) => line)).toEqual([
      expect.stringMatching(/Lane "default".*: mail \(.*"providers".*run a node that has the handler/),
      expect.stringMatching(/Lane "default".*: video \(/),
    ]);
  });

  it('a job is found behind many jobs without a handler that have the same due time', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    const runAt = new Date(nowMs() - 60_000);
    await one.jobs.insert(Array.from({ length: 900 }, () => newJob({ name: 'other', runAt })));
    const settled = one.events.next('settled');
    await one.enqueue({ runAt });
    await one.runtime.start();
    await settled;
  });

  itWithProbe(
    'a job inserted behind the scan cursor is found by its wakeup, or otherwise by the next probe',
    async () => {
      const one = await fixture.node({ handlers: { work: () => {} } });
      const probe = one.queue.probe!.bind(one.queue);
      // As if a pinned snapshot kept a million dead entries before the floor.
      one.queue.probe = async (request): Promise<ProbeAnswer> => ({ ...(await probe(request)), tookMs: 5 });
      const floorsSent: (StreamCursor | undefined)[] = [];
      const exchange = one.queue.exchange.bind(one.queue);
      one.queue.exchange = (request) => {
        if (request.want > 0) floorsSent.push(request.cursors[2]);
        return exchange(request);
      };
      await one.runtime.start();
      const raised = one.events.next('cursor_moved', ({ change }) => change === 'raised');
      const probed = one.events.next('probe');
      await one.enqueue({});
      await probed;
      await one.enqueue({});
      await raised;
      const claimed = one.events.next('settled');
      await one.enqueue({});
      await claimed;
      expect(floorsSent.at(-1)).toBeDefined();
      for (const hint of [{ behind: true }, undefined]) {
        const settled = one.events.next('settled');
        const [hidden] = await one.jobs.insert([
          newJob({ name: 'work', runAt: new Date(nowMs() - 3_600_000) }),
        ]);
        if (hint) one.messages.newWork('default', 2, hint);
        expect(await settled).toMatchObject({ jobId: (hidden as { id: string }).id });
      }
      const dropped = one.events.next('cursor_moved', ({ change }) => change === 'dropped');
      one.queue.probe = async (request): Promise<ProbeAnswer> => ({ ...(await probe(request)), tookMs: 0.1 });
      expect(await dropped).toMatchObject({ cursor: undefined });
    },
  );

  itWithProbe(
    'a scan cursor among jobs with the same due time includes a job id, and a job released behind it is found',
    async () => {
      const one = await fixture.node({ handlers: { work: () => {} } });
      const probe = one.queue.probe!.bind(one.queue);
      one.queue.probe = async (request): Promise<ProbeAnswer> => ({ ...(await probe(request)), tookMs: 5 });
      const requests = jest.spyOn(one.queue, 'exchange');
      const runAt = new Date(nowMs() - 60_000);
      const [released] = await one.enqueue({ runAt });
      const elsewhere = await one.nodes.openBucket(await registerTestNode(one.nodes), 'default');
      await one.queue.exchange(turn(elsewhere, { handlers: [{ name: 'work', version: 1 }] }));
      await one.runtime.start();
      for (const event of ['probe', 'cursor_moved'] as const)
        await Promise.all([one.events.next(event), one.events.next('settled'), one.enqueue({ runAt })]);
      const [[last]] = await Promise.all([one.enqueue({ runAt }), one.events.next('settled')]);
      await Promise.all([one.enqueue({ runAt }), one.events.next('settled')]);
      expect(requests).toHaveBeenCalledWith(expect.objectContaining({ cursorIds: { 2: last } }));
      const settled = one.events.next('settled');
      await one.queue.exchange(
        turn(elsewhere, { want: 0, settle: [{ id: released!, claimSeq: '1', outcome: 'released' }] }),
      );
      one.messages.newWork('default', 2, { behind: true });
      expect(await settled).toMatchObject({ jobId: released });
    },
  );

  it('claiming a crash suspect out of order does not move the scan cursor past unclaimed jobs', async () => {
    const one = await fixture.node({ settings: { ...pollEvery(59_000) }, handlers: { work: () => {} } });
    // As if a pinned snapshot kept a million dead entries before the floor.
    one.queue.probe = (): Promise<ProbeAnswer> => Promise.resolve({ oldest: {}, tookMs: 5 });
    await one.runtime.start();
    const raised = one.events.next('cursor_moved', ({ change }) => change === 'raised');
    const probed = one.events.next('probe');
    await one.enqueue({});
    await probed;
    await one.enqueue({});
    await raised;
    // The node must not claim the jobs before they are ready, and does not serve this lane.
    await one.jobs.insert([newJob({ name: 'work', lane: 'aside' })]);
    const suspect = newJob({ name: 'work', lane: 'aside' });
    await one.jobs.insert([suspect]);
    await fixture.other.makeSuspect(suspect.id);
    await one.connection.buckets.move({ from: 'aside', to: 'default' });
    // Only the suspect is wanted: it stands behind the other.
    const exchange = one.queue.exchange.bind(one.queue);
    one.queue.exchange = (request) => exchange(request.want > 0 ? { ...request, want: 1 } : request);
    const settled = one.count('settled', 2);
    one.messages.newWork('default', 2);
    await settled;
  });

  it('an idle bucket without a scan cursor sends no probe', async () => {
    const one = await fixture.node({ settings: { ...pollEvery(10) }, handlers: { work: () => {} } });
    await one.runtime.start();
    await one.count('round_trip', 20);
    expect(one.faults.calls('probe')).toBe(0);
  });
});
