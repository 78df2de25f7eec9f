/**
 * Cases of `describeStoreContract` for jobs that have compensations to run (`undo: 'owed'`). After a failure, a cancel
 * or too many crashes, such a job stays live until a worker has run its undo.
 */
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import { NOTES } from '../../../../store/steps/step-store.js';
import { keyOf } from '../../job-store/subject.js';
import { type Cases, idsOf, registrationOf, type Scene } from '../scene.js';
import {
  awaitChildren,
  FAILED,
  suspendAtWait,
  openWait,
  PAID,
  parsed,
  recordsOf,
  step,
  write,
} from './helpers.js';

/** Returns a running job with a step that has a compensation. */
async function claimJobWithCompensation(scene: Scene): Promise<ClaimedJob> {
  const job = await scene.node.claimOne();
  await write(scene, job, { records: [step('charge', 1, { compensates: true })], undo: 'owed' });
  return job;
}

/** Fails a running job and reports its compensations as finished, so that the job ends in the dead letter. */
async function failAndUndo(scene: Scene, job: ClaimedJob): Promise<void> {
  await scene.node.settle(job, FAILED);
  const undoing = await scene.claimNext();
  await write(scene, undoing, { records: [step(NOTES.undone, 9, { kind: 'note' })] });
  await scene.node.settle(undoing, { ...FAILED, steps: 'final' });
}

async function causeOfUndo(scene: Scene, job: ClaimedJob): Promise<unknown> {
  return parsed((await recordsOf(scene, job)).find(({ name }) => name === NOTES.undo)?.value);
}

export function describeUndo({ it, itWith, expect }: Cases): void {
  it('a failure makes a job with compensations due for its undo, and records the error as the cause', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    expect(await scene.node.settle(job, FAILED)).toMatchObject({ recorded: [job.id], undoing: [job.id] });
    expect(await scene.view(job)).toMatchObject({ status: 'pending', undoing: true, failures: 0 });
    const undoing = await scene.claimNext();
    expect(await causeOfUndo(scene, undoing)).toEqual({ error: 'no' });
    await scene.node.settle(undoing, { ...FAILED, steps: 'final' });
    expect(await scene.view(job)).toMatchObject({ status: 'failed', error: 'no' });
  });

  it('a cancel by the handler starts the undo or ends the job, and reconcile reports it as recorded', async (scene) => {
    const [owing, plain] = [keyOf(await claimJobWithCompensation(scene)), keyOf(await scene.node.claimOne())];
    for (const claim of [owing, plain])
      await scene.node.settle(claim, { ...FAILED, steps: 'canceled', byHandler: true });
    expect(await scene.view(owing)).toMatchObject({ status: 'pending', undoing: true });
    expect(await scene.view(plain)).toMatchObject({ status: 'canceled', error: 'no' });
    const request = { buckets: [scene.node.bucket], known: [], unsettled: [owing, plain] };
    expect(await scene.connection.queue.reconcile(request)).toMatchObject({ undoing: [owing.id], lost: [] });
    expect(await causeOfUndo(scene, await scene.claimNext())).toEqual({ canceled: true });
  });

  it('reconcile reports a failure that started an undo as recorded', async (scene) => {
    const claim = keyOf(await claimJobWithCompensation(scene));
    await scene.node.settle(claim, FAILED);
    const request = { buckets: [scene.node.bucket], known: [claim], unsettled: [claim] };
    expect(await scene.connection.queue.reconcile(request)).toMatchObject({
      recorded: [claim.id],
      undoing: [claim.id],
      lost: [],
    });
  });

  it('a job still needs its undo after a write without "undo", but not after a write with undo "none"', async (scene) => {
    const [kept, freed] = [await claimJobWithCompensation(scene), await claimJobWithCompensation(scene)];
    await write(scene, kept, { records: [step('b', 2)] });
    await write(scene, freed, { undo: 'none' });
    for (const job of [kept, freed]) await scene.node.settle(job, FAILED);
    expect([(await scene.view(kept)).status, (await scene.view(freed)).status]).toEqual([
      'pending',
      'failed',
    ]);
  });

  it('canceling a running job with compensations ends its claim, and the job becomes canceled only after its undo', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    expect(await scene.jobs.cancel(job.id)).toMatchObject({ outcome: 'canceled_running', undoing: true });
    expect((await scene.node.settle(job, { outcome: 'succeeded' })).lost).toEqual([job.id]);
    const undoing = await scene.claimNext();
    expect(await causeOfUndo(scene, undoing)).toEqual({ canceled: true });
    await scene.node.settle(undoing, { ...FAILED, steps: 'canceled' });
    expect(await scene.view(job)).toMatchObject({ status: 'canceled' });
    expect(await scene.jobs.executions(job.id)).toMatchObject([
      { outcome: 'canceled' },
      { outcome: 'undone' },
    ]);
  });

  it('canceling a waiting job with compensations makes it due for its undo', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    await openWait(scene, job, [PAID], 'wait', 2);
    await suspendAtWait(scene, job);
    expect(await scene.jobs.cancel(job.id)).toMatchObject({ outcome: 'canceled', undoing: true });
    expect(idsOf(await scene.node.claim())).toEqual([job.id]);
  });

  it('neither a second cancel nor a write stops an undo that has started', async (scene) => {
    const { id } = await claimJobWithCompensation(scene);
    await scene.jobs.cancel(id);
    const undoing = await scene.claimNext();
    await scene.jobs.cancel(id);
    expect((await write(scene, undoing, { undo: 'none' })).lost).toEqual([]);
    expect(await scene.view(undoing)).toMatchObject({ status: 'running', undoing: true });
  });

  it('a cancel with "abandon" ends the job immediately, without an undo', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    await scene.jobs.control({ kind: 'cancel', abandon: true }, { ids: [job.id] });
    expect(await scene.view(job)).toMatchObject({ status: 'canceled' });
  });

  it('a failure of the undo moves the job to the dead letter, and a redrive continues the undo', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    await scene.node.settle(job, FAILED);
    await scene.node.settle(await scene.claimNext(), { outcome: 'failed', error: 'no refund' });
    expect(await scene.view(job)).toMatchObject({ status: 'failed', error: 'undo failed: no refund' });
    await scene.jobs.redrive(job.id);
    const names = (await recordsOf(scene, await scene.claimNext())).map(({ name }) => name);
    expect(names).toEqual([NOTES.redriven, NOTES.undo, 'charge']);
  });

  it('a job that exceeds maxCrashRedeliveries is undone before it moves to the dead letter', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    const { nodes } = scene.connection;
    const report = await nodes.rescueOwn(
      await nodes.registerNode(registrationOf({ id: scene.node.ref.id })),
      0,
    );
    expect(report).toMatchObject({ recovered: 1, failed: 0, buried: [{ id: job.id, undoing: true }] });
    expect(await scene.view(job)).toMatchObject({ status: 'pending', undoing: true, crashes: 0 });
  });

  itWith('countWorkflows')('countWorkflows counts the jobs that a cancel would undo', async (scene) => {
    await claimJobWithCompensation(scene);
    const plain = await scene.node.claimOne();
    expect(await scene.jobs.countWorkflows?.('cancel', {})).toEqual({ toUndo: 1 });
    expect(await scene.jobs.countWorkflows?.('cancel', { ids: [plain.id] })).toEqual({});
  });

  itWith('countWorkflows')(
    'countWorkflows counts the jobs that a redrive would restart or continue to undo',
    async (scene) => {
      await failAndUndo(scene, await claimJobWithCompensation(scene));
      await scene.node.settle(await claimJobWithCompensation(scene), FAILED);
      await scene.node.settle(await scene.claimNext(), FAILED);
      await scene.failOne();
      expect(await scene.jobs.countWorkflows?.('redrive', {})).toEqual({ startOver: 1, toUndo: 1 });
    },
  );

  it('a bulk redrive leaves out the failed children of a parent that was undone', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 1);
    const child = await scene.claimNext();
    await scene.node.settle(child, FAILED);
    await scene.steps.checkBatches({ ids: [batchId] });
    await scene.steps.wake();
    await failAndUndo(scene, await scene.claimNext());
    expect(await scene.jobs.control({ kind: 'redrive' }, {})).toMatchObject({
      changed: [{ id: parent.id }],
      leftOut: 1,
    });
    expect(await scene.view(child)).toMatchObject({ status: 'failed' });
  });
}
