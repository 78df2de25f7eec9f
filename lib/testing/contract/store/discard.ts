/** Cases of `describeStoreContract` for `JobRecords.discard`: what it deletes, and which jobs it must keep. */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import { EXTRAS_KEY } from '../../../jobs/values/job-extras.js';
import type { ControlCursor, JobQuery } from '../../../store/jobs/job-control.js';
import { noticesOf } from './jobs/bench.js';
import { Limited } from './limits/helpers.js';
import { type Cases, JOB_NAME, LANE, type Scene } from './scene.js';
import { awaitChildren, batchJobs, endNext, FAILED, FINAL, newBatch, step, write } from './steps/helpers.js';

const FAILURE_JOB = JOB_NAME + FAILURE_SUFFIX;
const HANDLES_FAILURES = { handlers: [FAILURE_JOB], failureHandlers: [{ jobName: JOB_NAME, lane: LANE }] };

/** Discards all matching jobs, and returns the sums of all calls. */
async function discard({ jobs }: Scene, query: JobQuery): Promise<Record<string, number>> {
  const sums = { matched: 0, deleted: 0, leftOut: 0 };
  let cursor: ControlCursor | undefined;
  do {
    const chunk = await jobs.discard(query, cursor);
    for (const key of ['matched', 'deleted', 'leftOut'] as const) sums[key] += chunk[key];
    cursor = chunk.next;
  } while (cursor);
  return sums;
}

async function cancelFailureJobs({ jobs }: Scene): Promise<void> {
  await jobs.control({ kind: 'cancel' }, { names: [FAILURE_JOB] });
}

export function describeDiscard({ it, expect }: Cases): void {
  it('addTags adds tags to live and ended jobs, and marks their metadata', async (scene) => {
    const { node, jobs } = scene;
    const failed = await scene.failOne('no', { tags: ['own', 'a'], metadata: '{"n":1}' });
    const running = await node.claimOne({ metadata: '"text"' });
    const untouched = node.job();
    await jobs.insert([untouched]);
    await jobs.addTags([{ id: failed.id, tags: ['a', 'b'] }], 'action');
    await jobs.addTags([{ id: running.id, tags: [] }], 'claim');
    expect(await jobs.get(failed.id)).toMatchObject({
      tags: ['a', 'b', 'own'],
      metadata: { n: 1, [EXTRAS_KEY]: { inheritedTags: ['a', 'b'] } },
    });
    expect(await jobs.get(running.id)).toMatchObject({
      tags: [],
      metadata: { [EXTRAS_KEY]: { metadata: 'text', inheritedTags: [] } },
    });
    const lacking = await jobs.find({ untagged: {} }, { limit: 10 });
    expect(lacking.jobs.map(({ id }) => id)).toEqual([untouched.id]);
    const either = (name: string) => jobs.count({ tags: ['b'], untagged: { names: [name] } });
    expect([await either(untouched.name), await either('another')]).toEqual([2, 1]);
  });

  it('pinPayloads replaces the pins of a job only while its claim is held', async ({ node, jobs }) => {
    const { id, claimSeq } = await node.claimOne({ metadata: '"text"' });
    const other = await node.claimOne();
    await jobs.pinPayloads([{ id, claimSeq, pins: 'first' }]);
    const pinned = await jobs.pinPayloads([
      { id, claimSeq, pins: '{"b":1,"a":2}' },
      { id: other.id, claimSeq: String(Number(other.claimSeq) + 1), pins: 'stale' },
    ]);
    expect(pinned.map((claim) => [claim.id, claim.claimSeq])).toEqual([[id, claimSeq]]);
    expect((await jobs.get(id))?.metadata).toEqual({
      [EXTRAS_KEY]: { metadata: 'text', pins: '{"b":1,"a":2}' },
    });
    expect((await jobs.get(other.id))?.metadata).toEqual(undefined);
  });

  it('discard deletes the matching jobs that have ended, and no others', async (scene) => {
    const { node, jobs } = scene;
    const tags = ['tenant'];
    const other = await scene.failOne();
    const failed = await scene.failOne('no', { tags });
    await node.settle(await node.claimOne({ tags }), { outcome: 'succeeded' });
    const running = await node.claimOne({ tags });
    const [canceled, pending] = [node.job({ tags }), node.job({ tags })];
    await jobs.insert([canceled, pending]);
    await jobs.cancel(canceled.id);
    expect(await discard(scene, { tags })).toEqual({ matched: 3, deleted: 3, leftOut: 0 });
    const left = (await jobs.find({}, { limit: 10 })).jobs.map(({ id }) => id);
    expect(left).toEqual([pending.id, running.id, other.id]);
    expect(await jobs.executions(failed.id)).toEqual([]);
    expect(await jobs.redrive(failed.id)).toEqual({ outcome: 'not_found' });
    expect(await discard(scene, { ids: [failed.id, running.id] })).toMatchObject({ matched: 0, deleted: 0 });
  });

  it('discard keeps the notice for the node that is still running a canceled job', async (scene) => {
    const { node, jobs } = scene;
    const { id, claimSeq } = await node.claimOne();
    await jobs.cancel(id);
    expect(await discard(scene, { ids: [id] })).toMatchObject({ deleted: 1 });
    expect(await noticesOf(node.store.nodes, node.ref)).toEqual([
      { jobId: id, claimSeq, reason: 'canceled' },
    ]);
    expect(await noticesOf(node.store.nodes, node.ref)).toEqual([]);
  });

  it('discard keeps a job until its failure job has ended, and then deletes both', async (scene) => {
    await scene.peer(HANDLES_FAILURES);
    const { id } = await scene.failOne();
    expect(await discard(scene, { ids: [id] })).toEqual({ matched: 1, deleted: 0, leftOut: 1 });
    await cancelFailureJobs(scene);
    expect(await discard(scene, { ids: [id] })).toEqual({ matched: 1, deleted: 1, leftOut: 0 });
    expect(await scene.jobs.count({})).toBe(0);
  });

  it('discard deletes the failure jobs of a job that failed twice before it succeeded', async (scene) => {
    await scene.peer(HANDLES_FAILURES);
    const { id } = await scene.failOne();
    for (const outcome of ['failed', 'succeeded'] as const) {
      await cancelFailureJobs(scene);
      scene.travel(60_000);
      await scene.jobs.redrive(id);
      await endNext(scene, outcome);
    }
    expect(await scene.jobs.count({})).toBe(3);
    expect(await discard(scene, { ids: [id] })).toEqual({ matched: 1, deleted: 1, leftOut: 0 });
    expect(await scene.jobs.count({})).toBe(0);
  });

  it('watched reports that a missing job was discarded', async (scene) => {
    const { id } = await scene.failOne();
    await discard(scene, { ids: [id] });
    const answer = await scene.jobs.watched([id], true, new Map([[id, undefined]]));
    expect(answer).toMatchObject({ absent: [id], discarded: [id] });
  });

  it('a discard and a redrive of the same job never both succeed', async (scene) => {
    const peer = await scene.peer();
    const { id } = await scene.failOne();
    const [{ deleted }, { outcome }] = await Promise.all([
      discard(scene, { ids: [id] }),
      peer.jobs.redrive(id),
    ]);
    expect([deleted, await scene.jobs.count({})]).toEqual(outcome === 'redriven' ? [0, 1] : [1, 0]);
  });

  it('discard deletes the step records of a job', async (scene) => {
    const job = await scene.node.claimOne();
    await write(scene, job, { records: [step('charge', 1)] });
    await scene.node.settle(job, { outcome: 'succeeded' });
    await discard(scene, { ids: [job.id] });
    expect(await scene.steps.steps(job.id)).toEqual([]);
  });

  it('discard keeps the jobs of a batch while the batch or its parent is live', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 2);
    const failed = await endNext(scene, 'failed');
    expect(await scene.jobs.leftOutAmong('discard', [parent.id, failed])).toEqual([failed]);
    expect(await discard(scene, { batchId })).toEqual({ matched: 1, deleted: 0, leftOut: 1 });
    await endNext(scene, 'succeeded');
    await scene.steps.checkBatches({ ids: [batchId] });
    expect(await discard(scene, { batchId })).toEqual({ matched: 2, deleted: 0, leftOut: 2 });
    await scene.jobs.control({ kind: 'cancel', abandon: true }, { ids: [parent.id] });
    expect(await discard(scene, { batchId })).toEqual({ matched: 2, deleted: 2, leftOut: 0 });
  });

  it('a discarded failed job does not count as succeeded when its batch is reopened', async (scene) => {
    const { steps, jobs } = scene;
    const { id } = await steps.openBatch(newBatch());
    await jobs.insert(batchJobs(scene, id, 0, 2));
    await steps.closeBatch(id, 'sent');
    const first = await endNext(scene, 'failed');
    expect(await discard(scene, { ids: [first] })).toMatchObject({ leftOut: 1 });
    const second = await endNext(scene, 'failed');
    await steps.checkBatches({ ids: [id] });
    expect(await discard(scene, { ids: [first] })).toMatchObject({ deleted: 1 });
    await jobs.redrive(second);
    await endNext(scene, 'succeeded');
    await steps.checkBatches({ ids: [id] });
    expect(await steps.batchProgress(id)).toMatchObject({ status: 'failed', succeeded: 1, canceled: 1 });
  });

  it('discard keeps the succeeded jobs of a batch for the redrive of its failed parent', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 2);
    const [kept, failed] = [await endNext(scene, 'succeeded'), await endNext(scene, 'failed')];
    await scene.steps.checkBatches({ ids: [batchId] });
    await scene.steps.wake();
    await scene.node.settle(await scene.claimNext(), FINAL);
    expect(await scene.jobs.leftOutAmong('discard', [kept, failed])).toEqual([kept]);
    expect(await scene.jobs.leftOutAmong('discard', [kept, failed, parent.id])).toEqual([]);
    expect(await discard(scene, { batchId })).toEqual({ matched: 2, deleted: 1, leftOut: 1 });
    expect((await scene.jobs.get(kept))?.status).toBe('succeeded');
  });

  it('discarding a failed job unblocks its ordered key', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, order: 'held' });
    const [, next] = await limited.insert(2);
    await scene.node.settle(await limited.admitOne(), FAILED);
    expect(await scene.jobs.discard({ statuses: ['failed'] })).toMatchObject({ deleted: 1, limited: true });
    expect(await limited.admitIds()).toEqual([next]);
  });
}
