/**
 * Cases of `describeStoreContract` for batches: inserting their jobs in order, counting the jobs, and ending a batch.
 */
import { newBatchId } from '../../../../jobs/definition/batches.js';
import type { NewBatch } from '../../../../store/steps/step-store.js';
import { type Cases, HOUR_MS, idsOf, type Scene } from '../scene.js';
import { awaitChildren, batchJobs, endNext, newBatch, waitsOf } from './helpers.js';

/** Opens a batch, inserts its jobs and closes it. */
async function sendBatch(scene: Scene, count: number, overrides: Partial<NewBatch> = {}): Promise<string> {
  const { id } = await scene.steps.openBatch(newBatch(overrides));
  await scene.jobs.insert(batchJobs(scene, id, 0, count));
  await scene.steps.closeBatch(id, 'sent');
  return id;
}

const NO_CHANGE = { ended: [], stopping: [] };

export function describeBatches({ it, expect }: Cases): void {
  it('watched reports the open batches of a job, and when they have ended', async (scene) => {
    const { jobs } = scene;
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 2);
    const watch = async (mark?: string) =>
      (await jobs.watched([parent.id], true, new Map([[parent.id, mark]]))).live[0];
    const first = await watch();
    expect(first?.openBatchIds).toEqual([batchId]);
    await endNext(scene, 'failed');
    expect(await jobs.progressOfBatches([batchId, newBatchId()])).toMatchObject([
      { id: batchId, total: 2, live: 1, failed: 1 },
    ]);
    await endNext(scene, 'succeeded');
    await scene.steps.checkBatches({ ids: [batchId] });
    const last = await watch(first?.mark);
    expect([last?.id, last?.openBatchIds ?? []]).toEqual([parent.id, []]);
  });

  it('removeBatches deletes only the batches of that tenant', async ({ steps }) => {
    const [own, other] = [newBatch({ tenant: 'a' }), newBatch({ tenant: 'ab' })];
    for (const batch of [own, other]) await steps.openBatch(batch);
    expect(await steps.removeBatches('a')).toBe(1);
    expect([await steps.batch(own.id), (await steps.batch(other.id))?.tenant]).toEqual([undefined, 'ab']);
  });

  it('a repeated openBatch returns the existing batch with its number of jobs', async (scene) => {
    const batch = newBatch();
    const state = { id: batch.id, name: batch.name, status: 'sending' };
    expect(await scene.steps.openBatch(batch)).toEqual({ ...state, sent: 0 });
    await scene.jobs.insert(batchJobs(scene, batch.id, 0, 2));
    expect(await scene.steps.openBatch(batch)).toEqual({ ...state, sent: 2 });
    expect(await scene.steps.batch(batch.id)).toEqual({ ...state, sent: 2 });
    expect(await scene.steps.isInUse()).toBe(true);
  });

  it('batch and batchProgress return nothing for an unknown batch, or for a string that is not an id', async ({
    steps,
  }) => {
    for (const id of [newBatchId(), 'not an id'])
      expect([await steps.batch(id), await steps.batchProgress(id)]).toEqual([undefined, undefined]);
  });

  it('insert returns "fenced" for a job that does not have the next index of its batch, or whose batch is closed', async (scene) => {
    const { id } = await scene.steps.openBatch(newBatch());
    const insertAt = async (from: number): Promise<unknown> =>
      (await scene.jobs.insert(batchJobs(scene, id, from, 1)))[0]?.outcome;
    expect([await insertAt(0), await insertAt(0), await insertAt(2), await insertAt(1)]).toEqual([
      'created',
      'fenced',
      'fenced',
      'created',
    ]);
    await scene.steps.closeBatch(id, 'sent');
    expect(await insertAt(2)).toBe('fenced');
    expect(await scene.jobs.count({})).toBe(2);
  });

  it('only one of two simultaneous inserts at the same indexes of a batch succeeds', async (scene) => {
    const peer = await scene.peer();
    const { id } = await scene.steps.openBatch(newBatch());
    const answers = await Promise.all(
      [scene, peer].map(({ jobs }) => jobs.insert(batchJobs(scene, id, 0, 3))),
    );
    expect(answers.map(([first]) => first?.outcome).sort()).toEqual(['created', 'fenced']);
    expect(await scene.steps.batch(id)).toMatchObject({ sent: 3 });
  });

  it('checkBatches ends a batch once, when it is closed and has no live job', async (scene) => {
    const { steps } = scene;
    const { id } = await steps.openBatch(newBatch());
    const check = () => steps.checkBatches({ ids: [id] });
    expect(await check()).toEqual(NO_CHANGE);
    await scene.jobs.insert(batchJobs(scene, id, 0, 1));
    await steps.closeBatch(id, 'sent');
    expect(await check()).toEqual(NO_CHANGE);
    expect(await steps.batch(id)).toMatchObject({ status: 'running' });
    await endNext(scene, 'succeeded');
    expect([await check(), await check()]).toEqual([{ ended: [id], stopping: [] }, NO_CHANGE]);
    await steps.closeBatch(id, 'stopped');
    const counts = { total: 1, succeeded: 1, failed: 0, canceled: 0 };
    expect(await steps.batch(id)).toMatchObject({ status: 'succeeded', counts });
    expect(await steps.isInUse()).toBe(false);
  });

  it('batchProgress counts live, failed, canceled and succeeded jobs, including successes without history', async (scene) => {
    const { node, jobs, claimNext } = scene;
    const parent = await node.claimOne();
    const { batchId: id } = await awaitChildren(scene, parent, 5);
    await endNext(scene, 'succeeded');
    await node.settle(await claimNext(), { outcome: 'succeeded', drop: true });
    await endNext(scene, 'failed');
    await jobs.cancel((await claimNext()).id);
    const counts = { total: 5, live: 1, succeeded: 2, failed: 1, canceled: 1 };
    expect(await scene.steps.batchProgress(id)).toMatchObject({
      id,
      status: 'running',
      parentId: parent.id,
      ...counts,
    });
  });

  it('a batch ends as failed only if more than maxFailures jobs have failed', async (scene) => {
    const statusWith = async (maxFailures: number | undefined): Promise<unknown> => {
      const id = await sendBatch(scene, 1, { maxFailures });
      await endNext(scene, 'failed');
      await scene.steps.checkBatches({ ids: [id] });
      return (await scene.steps.batch(id))?.status;
    };
    expect([await statusWith(0), await statusWith(1), await statusWith(undefined)]).toEqual([
      'failed',
      'succeeded',
      'succeeded',
    ]);
  });

  it('a fail-fast batch is "stopping" from when it exceeds maxFailures until its jobs have ended', async (scene) => {
    const id = await sendBatch(scene, 3, { maxFailures: 1, failsFast: true });
    const check = () => scene.steps.checkBatches({ ids: [id] });
    await endNext(scene, 'failed');
    expect(await check()).toEqual(NO_CHANGE);
    await endNext(scene, 'failed');
    expect([(await check()).stopping, (await check()).stopping]).toEqual([[id], [id]]);
    expect(await scene.steps.batch(id)).toMatchObject({ status: 'stopping' });
    await endNext(scene, 'succeeded');
    expect((await check()).ended).toEqual([id]);
    expect(await scene.steps.batch(id)).toMatchObject({ status: 'failed' });
  });

  it('a stopped batch fails, even if none of its jobs has failed', async (scene) => {
    const id = await sendBatch(scene, 1);
    await scene.steps.closeBatch(id, 'stopped');
    expect((await scene.steps.checkBatches({ ids: [id] })).stopping).toEqual([id]);
    await endNext(scene, 'succeeded');
    await scene.steps.checkBatches({ ids: [id] });
    expect(await scene.steps.batch(id)).toMatchObject({ status: 'failed' });
  });

  it('checkBatches without ids ends finished batches, and stops a batch whose sender has been gone for over an hour', async (scene) => {
    const finished = await sendBatch(scene, 1);
    await endNext(scene, 'succeeded');
    const { id: abandoned } = await scene.steps.openBatch(newBatch());
    await scene.jobs.insert(batchJobs(scene, abandoned, 0, 1));
    const sweep = () => scene.steps.checkBatches({ after: undefined });
    expect(await sweep()).toEqual({ ended: [finished], stopping: [] });
    scene.travel(2 * HOUR_MS);
    expect(await sweep()).toEqual({ ended: [], stopping: [abandoned] });
  });

  it('the end of a batch wakes the parent, and marks the wait of the parent as satisfied', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 1);
    expect((await scene.view(parent)).waitingFor).toEqual({
      reason: 'step',
      waits: [{ step: 'all', batchId }],
    });
    await endNext(scene, 'succeeded');
    await scene.steps.checkBatches({ ids: [batchId] });
    await scene.steps.wake();
    const woken = await scene.claimNext();
    expect(woken.id).toBe(parent.id);
    expect((await waitsOf(scene, woken)).branches.map(({ came }) => came !== undefined)).toEqual([true]);
  });

  it('redriving a failed job reopens its batch', async (scene) => {
    const { batchId: id } = await awaitChildren(scene, await scene.node.claimOne(), 1);
    const failedId = await endNext(scene, 'failed');
    await scene.steps.checkBatches({ ids: [id] });
    await scene.jobs.redrive(failedId);
    expect(await scene.steps.batchProgress(id)).toMatchObject({ status: 'running', live: 1, failed: 0 });
    await endNext(scene, 'succeeded');
    expect((await scene.steps.checkBatches({ ids: [id] })).ended).toEqual([id]);
    expect(await scene.steps.batch(id)).toMatchObject({ status: 'succeeded' });
  });

  it('the filter batchId selects the jobs of one batch', async (scene) => {
    const batchId = await sendBatch(scene, 2);
    await sendBatch(scene, 1);
    await scene.node.inserted();
    const { jobs } = await scene.jobs.find({ batchId }, { limit: 10 });
    expect(idsOf(jobs)).toEqual(idsOf(batchJobs(scene, batchId, 0, 2)).reverse());
  });

  it('redriving a failed job does not reopen a batch that was stopped before all of its jobs were sent', async (scene) => {
    const { id } = await scene.steps.openBatch(newBatch());
    await scene.jobs.insert(batchJobs(scene, id, 0, 1));
    const failedId = await endNext(scene, 'failed');
    await scene.steps.closeBatch(id, 'stopped');
    await scene.steps.checkBatches({ ids: [id] });
    await scene.jobs.redrive(failedId);
    await endNext(scene, 'succeeded');
    await scene.steps.checkBatches({ ids: [id] });
    expect((await scene.steps.batch(id))?.status).toBe('failed');
  });

  it('a bulk cancel by batchId ends all jobs of that batch, and no others', async (scene) => {
    const [, batchId] = [await sendBatch(scene, 1), await sendBatch(scene, 2), await sendBatch(scene, 1)];
    expect((await scene.jobs.control({ kind: 'cancel' }, { batchId })).changed.length).toBe(2);
    expect(await scene.steps.batchProgress(batchId)).toMatchObject({ live: 0, canceled: 2 });
  });
}
