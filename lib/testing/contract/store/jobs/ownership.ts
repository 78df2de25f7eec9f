/**
 * Contract cases for who owns a claim: buckets, restarts under the same node id, lost replies and cancellation.
 */
import { uuidv7 } from 'uuidv7';
import type { BucketRef, BucketStatus } from '../../../../store/nodes/membership.js';
import { type JobBench, noticesOf } from './bench.js';

export function describeOwnership(bench: JobBench): void {
  const { it } = bench.runner;

  it('a node that registers again under the same id gets a higher epoch', async () => {
    const { ref } = await bench.node('returning-node');
    await bench.nodes.removeNode(ref);
    const again = await bench.node('returning-node');
    bench.expect(Number(again.ref.epoch) > Number(ref.epoch)).toBe(true);
    await bench.nodes.setNodeState(again.ref, 'draining');
  });

  it('a completing bucket claims nothing, and a deleted bucket is reported as no longer owned', async () => {
    const node = await bench.node();
    await node.inserted();
    bench.expect(await bench.nodes.setBucketStatus(node.bucket, 'active', 'completing')).toBe(true);
    bench.expect(await node.exchange({ want: 5 })).toMatchObject({ owned: true, claimed: [] });
    bench.expect(await bench.nodes.setBucketStatus(node.bucket, 'completing', 'ready_to_delete')).toBe(true);
    bench.expect(await node.exchange({ want: 5 })).toMatchObject({ owned: false, claimed: [] });
  });

  it('rescueOwn counts one crash for a job of an earlier epoch, and dead-letters the job after too many crashes', async () => {
    const id = 'crashing-node';
    const { bucket } = await bench.node(id);
    let node = await bench.nodeIn(bucket.lane, id);
    const job = await node.claimOne();
    let zombie = { node, claimSeq: job.claimSeq };
    for (const crashes of [1, 2]) {
      node = await bench.nodeIn(bucket.lane, id);
      bench.expect(await bench.nodes.rescueOwn(node.ref, 2)).toMatchObject({ recovered: 1, failed: 0 });
      const pending = await bench.jobs.get(job.id);
      bench.expect(Number(pending?.claimSeq) > Number(zombie.claimSeq)).toBe(true);
      const late = await zombie.node.settle(
        { id: job.id, claimSeq: zombie.claimSeq },
        { outcome: 'succeeded' },
      );
      bench.expect(late).toMatchObject({ owned: false, lost: [job.id] });
      const current = node;
      const [again] = await bench.later(crashes * 2_000, () => current.claim());
      bench.expect(again).toMatchObject({ id: job.id, crashes, failures: 0 });
      zombie = { node, claimSeq: again?.claimSeq ?? '' };
    }
    const last = await bench.nodeIn(bucket.lane, id);
    bench.expect(await bench.nodes.rescueOwn(last.ref, 2)).toMatchObject({ recovered: 0, failed: 1 });
    bench.expect(await bench.jobs.get(job.id)).toMatchObject({ status: 'failed', crashes: 3 });
    const outcomes = (await bench.jobs.executions(job.id)).map(({ outcome }) => outcome);
    bench.expect(outcomes).toEqual(['crashed', 'crashed', 'crashed']);
    bench.expect(await bench.nodes.rescueOwn(last.ref, 2)).toEqual({ buckets: 0, recovered: 0, failed: 0 });
  });

  bench.itWith('deleteBucket')(
    'rescueOrphans rescues only the running jobs whose bucket no longer exists',
    async () => {
      const node = await bench.node();
      const other = await bench.node();
      const [lost, worn, safe] = [await node.claimOne(), await node.claimOne(), await other.claimOne()];
      bench.expect(await bench.nodes.rescueOrphans(3)).toEqual({ buckets: 0, recovered: 0, failed: 0 });
      await bench.deleteBucket(node.bucket.id);
      bench.expect(await bench.nodes.rescueOrphans(3)).toEqual({ buckets: 1, recovered: 2, failed: 0 });
      bench
        .expect(await bench.jobs.get(lost.id))
        .toMatchObject({ status: 'pending', crashes: 1, failures: 0 });
      bench.expect(await bench.jobs.get(safe.id)).toMatchObject({ status: 'running', crashes: 0 });
      bench
        .expect(await node.settle(lost, { outcome: 'succeeded' }))
        .toMatchObject({ owned: false, lost: [lost.id] });
      const late = { jobId: lost.id, claimSeq: lost.claimSeq, outcome: 'succeeded' as const };
      bench.expect(await bench.queue.recordLate(late)).toBe(true);
      const error = 'its bucket was deleted; outcome unknown';
      bench
        .expect(await bench.jobs.executions(lost.id))
        .toMatchObject([{ outcome: 'crashed', error, lateOutcome: 'succeeded' }]);
      const next = await bench.nodeIn(node.bucket.lane);
      bench.expect((await next.claim()).map(({ id }) => id)).toEqual([lost.id, worn.id]);
      await bench.deleteBucket(next.bucket.id);
      bench.expect(await bench.nodes.rescueOrphans(1)).toMatchObject({ buckets: 1, recovered: 0, failed: 2 });
      bench.expect(await bench.jobs.get(worn.id)).toMatchObject({ status: 'failed', crashes: 2 });
    },
  );

  it('a job that has crashed twice is claimed only with "suspect", and only one at a time', async () => {
    const id = 'poisoned-node';
    const { bucket } = await bench.node(id);
    let node = await bench.nodeIn(bucket.lane, id);
    await bench.jobs.insert([node.job(), node.job()]);
    for (const wait of [0, 10_000]) {
      const current = node;
      const claimed = await bench.later(wait, () => current.claim());
      bench.expect(claimed.length).toBe(2);
      node = await bench.nodeIn(bucket.lane, id);
      await bench.nodes.rescueOwn(node.ref, 5);
    }
    const last = node;
    const innocent = await last.inserted();
    await bench.later(60_000, async () => {
      const { claimed } = await last.exchange({ want: 10, suspect: false });
      bench.expect(claimed.map((job) => job.id)).toEqual([innocent.id]);
      bench.expect((await last.exchange({ want: 10, suspect: true })).claimed.length).toBe(1);
    });
  });

  it('recordLate stores only the first late outcome of a rescued claim', async () => {
    const node = await bench.node('late-node');
    const job = await node.claimOne();
    const next = await bench.nodeIn(node.bucket.lane, 'late-node');
    await bench.nodes.rescueOwn(next.ref, 3);
    const late = { jobId: job.id, claimSeq: job.claimSeq, outcome: 'succeeded' as const };
    bench.expect(await bench.queue.recordLate(late)).toBe(true);
    bench.expect(await bench.queue.recordLate({ ...late, outcome: 'failed', error: 'no' })).toBe(false);
    bench
      .expect(await bench.jobs.executions(job.id))
      .toMatchObject([
        { outcome: 'crashed', lateOutcome: 'succeeded', error: 'node late-node stopped; outcome unknown' },
      ]);
  });

  it('recordLate stores the outcome of a handler that finished after its timeout, for a retried or a failed job', async () => {
    const node = await bench.node();
    const first = await node.claimOne();
    const late = { jobId: first.id, outcome: 'succeeded' as const };
    await node.settle(first, { outcome: 'retried', error: 'timeout', delayMs: 0 });
    bench.expect(await bench.queue.recordLate({ ...late, claimSeq: first.claimSeq })).toBe(true);
    bench.expect(await bench.queue.recordLate({ ...late, claimSeq: first.claimSeq })).toBe(false);
    const [last] = await node.claim();
    if (!last) throw new Error('Expected the retried job to be claimed again.');
    bench.expect(await bench.queue.recordLate({ ...late, claimSeq: last.claimSeq })).toBe(false);
    await node.settle(last, { outcome: 'failed', error: 'timeout' });
    bench.expect(await bench.queue.recordLate({ ...late, claimSeq: last.claimSeq })).toBe(true);
    bench.expect(await bench.queue.recordLate({ ...late, claimSeq: last.claimSeq })).toBe(false);
    const both = [
      { outcome: 'retried', lateOutcome: 'succeeded' },
      { outcome: 'failed', lateOutcome: 'succeeded', error: 'timeout' },
    ];
    bench.expect(await bench.jobs.executions(first.id)).toMatchObject(both);
    bench.expect((await bench.jobs.get(first.id))?.status).toBe('failed');
    await bench.jobs.redrive(first.id);
    bench.expect(await bench.jobs.executions(first.id)).toMatchObject(both);
  });

  it('reconcile reports orphaned claims, recorded outcomes and lost claims after a lost reply', async () => {
    const node = await bench.node();
    const claims = [];
    for (let count = 0; count < 5; count += 1) claims.push(await node.claimOne());
    const [done, retried, dropped, gone, orphanedClaim] = claims as [(typeof claims)[0], ...typeof claims];
    if (!retried || !dropped || !gone || !orphanedClaim) throw new Error('Expected five jobs to be claimed.');
    await node.settle(done, { outcome: 'succeeded' });
    await node.settle(retried, { outcome: 'retried', error: 'e', delayMs: 60_000 });
    await node.settle(dropped, { outcome: 'succeeded', drop: true });
    await bench.jobs.cancel(gone.id);
    const answer = await bench.queue.reconcile({
      buckets: [node.bucket],
      known: [done, retried, dropped, gone],
      unsettled: [done, retried, { ...dropped, drop: true }, gone],
    });
    bench.expect([...answer.recorded].sort()).toEqual([done.id, retried.id, dropped.id].sort());
    bench.expect(answer.lost).toEqual([gone.id]);
    bench
      .expect(answer.orphanedClaims.map(({ bucketId, job }) => [bucketId, job.id]))
      .toEqual([[node.bucket.id, orphanedClaim.id]]);
    bench.expect(answer.superseded).toEqual([]);
    const known = await bench.queue.reconcile({
      buckets: [node.bucket],
      known: [orphanedClaim],
      unsettled: [orphanedClaim],
    });
    bench.expect(known).toEqual({ orphanedClaims: [], recorded: [], lost: [], superseded: [] });
  });

  it('a bucket cannot be deleted while it holds a job', async () => {
    const node = await bench.node();
    const job = await node.claimOne();
    bench.expect(await bench.nodes.setBucketStatus(node.bucket, 'active', 'completing')).toBe(true);
    const remove = (): Promise<boolean> =>
      bench.nodes.setBucketStatus(node.bucket, 'completing', 'ready_to_delete');
    bench.expect(await remove()).toBe(false);
    await node.settle(job, { outcome: 'succeeded' });
    bench.expect(await remove()).toBe(true);
  });

  it('setBucketStatus accepts a repeat of the last status change, and rejects a change from an outdated status', async () => {
    const { bucket } = await bench.node();
    const move = (...[from, to]: [BucketStatus, BucketStatus]): Promise<boolean> =>
      bench.nodes.setBucketStatus(bucket, from, to);
    for (const [from, to] of [
      ['active', 'completing'],
      ['completing', 'ready_to_drain'],
      ['ready_to_drain', 'draining'],
      ['draining', 'ready_to_delete'],
    ] as const) {
      bench.expect([await move(from, to), await move(from, to)]).toEqual([true, true]);
      if (from !== 'draining') bench.expect(await move('active', 'lost')).toBe(false);
    }
    bench.expect(await move('active', 'completing')).toBe(false);
  });

  it('openBucket returns the same bucket when a node repeats an id, and rejects that id from another node', async () => {
    const node = await bench.node();
    const lane = `lane-${uuidv7()}`;
    const id = uuidv7();
    const open = (): Promise<BucketRef> => bench.nodes.openBucket(node.ref, lane, 2, id);
    const [first, second] = await Promise.all([open(), open()]);
    bench.expect(first).toMatchObject({ id, lane, priority: 2 });
    bench.expect(second).toEqual(first);
    await bench.nodes.setBucketStatus(first, 'active', 'completing');
    bench.expect(await open()).toEqual(first);
    const other = await bench.node();
    const theirs = await bench.nodes.openBucket(other.ref, lane, 2, id).catch(() => undefined);
    bench.expect(theirs).toBe(undefined);
  });

  it('openBucket rejects a superseded node with NODE_DEPOSED, and names the host that took over its id', async () => {
    const { ref } = await bench.node('taken-node');
    await bench.node('taken-node');
    const refused = await bench.nodes.openBucket(ref, 'taken').catch((error: unknown) => error);
    bench.expect(refused).toMatchObject({ code: 'NODE_DEPOSED' });
    bench.expect(typeof (refused as { by?: { host?: unknown } }).by?.host).toBe('string');
  });

  it('reconcile lists the buckets of a superseded node', async () => {
    const node = await bench.node('superseded-node');
    const job = await node.claimOne();
    await bench.nodes.rescueOwn((await bench.nodeIn(node.bucket.lane, 'superseded-node')).ref, 3);
    const answer = await bench.queue.reconcile({ buckets: [node.bucket], known: [job], unsettled: [job] });
    bench
      .expect(answer)
      .toEqual({ orphanedClaims: [], recorded: [], lost: [job.id], superseded: [node.bucket.id] });
  });

  it('cancel ends a pending job immediately', async () => {
    const node = await bench.node();
    const { id } = await node.inserted();
    const identity = { lane: node.bucket.lane, name: 'contract.job' };
    bench.expect(await bench.jobs.cancel(id)).toEqual({ outcome: 'canceled', ...identity });
    bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'canceled' });
    bench.expect(await bench.jobs.cancel(id)).toEqual({ outcome: 'ended', status: 'canceled' });
    bench
      .expect(await bench.jobs.cancel('0190a000-0000-7000-8000-000000000000'))
      .toEqual({ outcome: 'not_found' });
    bench.expect(await bench.jobs.executions(id)).toEqual([]);
  });

  it('cancel ends the claim of a running job, and leaves a notice for its node', async () => {
    const node = await bench.node();
    const { id, claimSeq } = await node.claimOne();
    bench
      .expect(await bench.jobs.cancel(id))
      .toMatchObject({ outcome: 'canceled_running', claimSeq, node: node.ref.id });
    bench
      .expect(await noticesOf(bench.nodes, node.ref))
      .toEqual([{ jobId: id, claimSeq, reason: 'canceled' }]);
    bench.expect(await noticesOf(bench.nodes, node.ref)).toEqual([]);
    bench.expect((await node.settle({ id, claimSeq }, { outcome: 'succeeded' })).lost).toEqual([id]);
    bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'canceled' });
    bench.expect(await bench.jobs.executions(id)).toMatchObject([{ outcome: 'canceled', claimSeq }]);
  });

  it('redrive rejects a job while a live job holds its business key', async () => {
    const node = await bench.node();
    const businessKey = node.bucket.id;
    const failed = await node.claimOne({ businessKey });
    await node.settle(failed, { outcome: 'failed', error: 'e' });
    const holder = await node.inserted({ businessKey });
    bench
      .expect(await bench.jobs.redrive(failed.id))
      .toEqual({ outcome: 'held', holder: holder.id, businessKey });
    bench.expect((await bench.jobs.get(failed.id))?.status).toBe('failed');
    await bench.jobs.cancel(holder.id);
    bench.expect((await bench.jobs.redrive(failed.id)).outcome).toBe('redriven');
  });
}
