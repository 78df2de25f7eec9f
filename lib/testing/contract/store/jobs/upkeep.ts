/**
 * Contract cases for the store's maintenance methods: queries about due jobs that are not being claimed, the clock and retention.
 */
import type { UnservedLane } from '../../../../store/upkeep/upkeep.js';
import type { JobBench } from './bench.js';

const DAY_MS = 86_400_000;

export function describeUpkeep(bench: JobBench): void {
  const { it } = bench.runner;
  const handlers = [{ name: 'contract.job', version: 1 }];

  bench.itWith('probe')(
    'probe finds the oldest runnable job of a lane and priority, up to a given position',
    async () => {
      const node = await bench.node();
      await node.inserted({ name: 'contract.other' });
      const old = await node.inserted();
      const claimed = await node.claimOne({ priority: 4 });
      const streams = [{ priority: 2 as const, upTo: claimed.cursor }];
      const answer = await bench.queue.probe?.({ lane: node.bucket.lane, handlers, streams });
      bench.expect(Object.keys(answer?.oldest ?? {})).toEqual(['2']);
      bench.expect((answer?.tookMs ?? -1) >= 0).toBe(true);
      const [job] = await node.claim();
      bench.expect(job).toMatchObject({ id: old.id, cursor: answer?.oldest[2] });
      bench
        .expect((await bench.queue.probe?.({ lane: node.bucket.lane, handlers, streams }))?.oldest)
        .toEqual({});
    },
  );

  it('foreign reports the jobs that a node has no handler for, and the position at which to continue claiming', async () => {
    const node = await bench.node();
    await node.inserted({ name: 'contract.other' });
    await node.inserted({ version: 7 });
    const own = await node.inserted();
    const [stream, ...others] = await bench.queue.foreign({ lane: node.bucket.lane, handlers, cursors: {} });
    bench.expect(others).toEqual([]);
    bench.expect(stream).toMatchObject({ priority: 2, foreign: 2, own: true, hidden: 0 });
    bench.expect([...(stream?.names ?? [])].sort()).toEqual(['contract.job', 'contract.other']);
    const { claimed } = await node.exchange({ want: 1, cursors: { 2: stream?.resumeAt ?? '' } });
    bench.expect(claimed.map(({ id, cursor }) => [id, cursor])).toEqual([[own.id, stream?.resumeAt]]);
    bench
      .expect(await bench.queue.foreign({ lane: node.bucket.lane, handlers, cursors: {} }))
      .toMatchObject([{ foreign: 2, own: false }]);
  });

  it('unservedLanes lists the lanes that have due jobs but no running node', async () => {
    const served = await bench.node();
    await served.inserted();
    const lane = `${served.bucket.lane}-misspelt`;
    await served.inserted({ lane, delayMs: DAY_MS });
    const mine = async (): Promise<readonly UnservedLane[]> =>
      (await bench.nodes.unservedLanes()).filter((found) => found.lane.startsWith(served.bucket.lane));
    bench.expect(await mine()).toEqual([]);
    await served.inserted({ lane, priority: 4, name: 'contract.b' });
    await served.inserted({ lane, priority: 0, name: 'contract.a' });
    const [found, ...others] = await mine();
    bench.expect(others).toEqual([]);
    bench.expect(found).toMatchObject({ lane, due: 2 });
    bench.expect([...(found?.names ?? [])].sort()).toEqual(['contract.a', 'contract.b']);
    await bench.later(DAY_MS, async () => {
      const [later] = await mine();
      bench.expect(later).toMatchObject({ lane, due: 3 });
      const oldestMs = later?.oldestMs ?? 0;
      bench.expect(oldestMs >= DAY_MS && oldestMs < DAY_MS + 60_000).toBe(true);
    });
    await bench.nodes.setNodeState(served.ref, 'draining');
    bench.expect((await mine()).length).toBe(2);
  });

  it('now returns the time of the store, shifted by travel', async () => {
    const before = await bench.jobs.now();
    await bench.later(DAY_MS, async () => {
      const passedMs = (await bench.jobs.now()).getTime() - before.getTime();
      bench.expect(passedMs >= DAY_MS && passedMs < DAY_MS + 60_000).toBe(true);
    });
    bench.expect((await bench.jobs.now()).getTime() - before.getTime() < 60_000).toBe(true);
  });

  it('retain deletes only the history, dead letters and idempotency keys that have expired', async () => {
    const node = await bench.node();
    const large = JSON.stringify('y'.repeat(5_000));
    const done = await node.claimOne({
      payload: large,
      idempotencyKey: { key: node.bucket.id, expiresInMs: DAY_MS },
    });
    await node.settle(done, { outcome: 'succeeded' });
    const failed = await node.claimOne({ payload: large });
    await node.settle(failed, { outcome: 'failed', error: 'e' });
    const live = await node.inserted({ payload: large });
    const ages = { historyMs: 7 * DAY_MS, executionMs: 7 * DAY_MS, deadLetterMs: 30 * DAY_MS };
    await bench.jobs.retain(ages);
    bench.expect((await bench.jobs.get(done.id))?.status).toBe('succeeded');
    await bench.later(9 * DAY_MS, async () => {
      const report = await bench.jobs.retain(ages);
      bench.expect(report.idempotencyKeysDeleted >= 1).toBe(true);
      bench.expect(await bench.jobs.get(done.id)).toBe(undefined);
      bench.expect((await bench.jobs.get(failed.id))?.status).toBe('failed');
    });
    await bench.later(31 * DAY_MS, async () => {
      bench.expect((await bench.jobs.retain(ages)).deadLettersDeleted >= 1).toBe(true);
      bench.expect(await bench.jobs.get(failed.id)).toBe(undefined);
    });
    bench.expect((await bench.jobs.get(live.id))?.payload).toEqual(JSON.parse(large));
  });

  it('retain deletes the oldest history when historyBytes is exceeded, but keeps the history of today', async () => {
    const node = await bench.node();
    const ages = { historyMs: 7 * DAY_MS, executionMs: 7 * DAY_MS, deadLetterMs: 7 * DAY_MS };
    const old = await node.claimOne();
    await node.settle(old, { outcome: 'succeeded' });
    await bench.later(2 * DAY_MS, async () => {
      const young = await node.claimOne();
      await node.settle(young, { outcome: 'succeeded' });
      await bench.jobs.retain({ ...ages, historyBytes: 1e12 });
      bench.expect((await bench.jobs.get(old.id))?.status).toBe('succeeded');
      await bench.jobs.retain({ ...ages, historyBytes: 1 });
      bench.expect(await bench.jobs.get(old.id)).toBe(undefined);
      bench.expect((await bench.jobs.get(young.id))?.status).toBe('succeeded');
    });
  });
}
