/**
 * Cases of `describeStoreContract` for jobs that have compensations to run (`undo: 'owed'`). After a failure, a cancel
 * or too many crashes, such a job stays live until a worker has run its undo.
 */
import { HELD_PREFIX } from '../../../../errors/step-errors.js';
import { EXTRAS_KEY } from '../../../../jobs/values/job-extras.js';
import type { JobQuery } from '../../../../store/jobs/job-control.js';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import { NOTES, ONCE, STARTED } from '../../../../store/steps/step-store.js';
import { keyOf } from '../jobs/bench.js';
import { type Cases, idsOf, registrationOf, type Scene } from '../scene.js';
import {
  awaitChildren,
  batchJobs,
  CHARGE,
  FAILED,
  FINAL,
  newBatch,
  openWait,
  PAID,
  parsed,
  recordsOf,
  step,
  suspendAtWait,
  write,
} from './helpers.js';

/** Returns a running job with a step that has a compensation. */
async function claimJobWithCompensation(scene: Scene): Promise<ClaimedJob> {
  const job = await scene.node.claimOne();
  await write(scene, job, { records: [CHARGE], undo: 'owed' });
  return job;
}

/** Fails a running job and reports its compensations as finished, so that the job ends in the dead letter. */
async function failAndUndo(scene: Scene, job: ClaimedJob): Promise<void> {
  await scene.node.settle(job, FAILED);
  const undoing = await scene.claimNext();
  await write(scene, undoing, { records: [step(NOTES.undone, 9, { kind: 'note' })] });
  await scene.node.settle(undoing, FINAL);
}

/** Gives a running job a batch with one child, as its step number `no`, and returns the running child. */
async function claimChild(scene: Scene, parent: ClaimedJob, no: number): Promise<ClaimedJob> {
  const { id } = await scene.steps.openBatch(newBatch({ parentId: parent.id }));
  const record = step(`all ${no}`, no, { kind: 'batch', value: JSON.stringify({ batchId: id }) });
  await write(scene, parent, { records: [record] });
  await scene.jobs.insert(batchJobs(scene, id, 0, 1, { parent: keyOf(parent) }));
  return scene.claimNext();
}

async function causeOfUndo(scene: Scene, job: ClaimedJob): Promise<unknown> {
  return parsed((await recordsOf(scene, job)).find(({ name }) => name === NOTES.undo)?.value);
}

export function describeUndo({ it, expect }: Cases): void {
  it('a failure makes a job with compensations due for its undo, and records the error as the cause', async (scene) => {
    const job = await claimJobWithCompensation(scene);
    expect(await scene.node.settle(job, FAILED)).toMatchObject({ recorded: [job.id], undoing: [job.id] });
    expect(await scene.view(job)).toMatchObject({ status: 'pending', undoing: true, failures: 0 });
    const undoing = await scene.claimNext();
    expect(await causeOfUndo(scene, undoing)).toEqual({ error: 'no' });
    await scene.node.settle(undoing, FINAL);
    expect(await scene.view(job)).toMatchObject({ status: 'failed', error: 'no' });
  });

  it('an undo does not continue the outage of its job', async (scene) => {
    await scene.node.settle(await claimJobWithCompensation(scene), {
      outcome: 'snoozed',
      delayMs: 0,
      outage: true,
    });
    await scene.node.settle(await scene.claimNext(), FAILED);
    expect((await scene.claimNext()).outageMs).toBe(undefined);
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
    expect(report).toMatchObject({ recovered: 1, failed: 0, deadLettered: [{ id: job.id, undoing: true }] });
    expect(await scene.view(job)).toMatchObject({ status: 'pending', undoing: true, crashes: 0 });
  });

  it('a job that was asked to pause is paused before its undo when it exceeds maxCrashRedeliveries', async (scene) => {
    const [job, { nodes }] = [await claimJobWithCompensation(scene), scene.connection];
    await scene.jobs.control({ kind: 'pause' }, { ids: [job.id] });
    await nodes.rescueOwn(await nodes.registerNode(registrationOf({ id: scene.node.ref.id })), 0);
    expect(await scene.view(job)).toMatchObject({ status: 'paused', undoing: true });
  });

  it('countWorkflows counts the jobs that a cancel would undo', async (scene) => {
    await claimJobWithCompensation(scene);
    const plain = await scene.node.claimOne();
    expect(await scene.jobs.countWorkflows('cancel', {})).toEqual({ toUndo: 1 });
    expect(await scene.jobs.countWorkflows('cancel', { ids: [plain.id] })).toEqual({});
  });

  it('countWorkflows counts the jobs that a redrive would restart or continue to undo', async (scene) => {
    await failAndUndo(scene, await claimJobWithCompensation(scene));
    await scene.node.settle(await claimJobWithCompensation(scene), FAILED);
    await scene.node.settle(await scene.claimNext(), FAILED);
    await scene.failOne();
    expect(await scene.jobs.countWorkflows('redrive', {})).toEqual({ startOver: 1, toUndo: 1 });
  });

  it('a bulk redrive leaves out the failed children of a parent that was undone', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 1);
    const child = await scene.claimNext();
    await scene.node.settle(child, FAILED);
    await scene.steps.checkBatches({ ids: [batchId] });
    await scene.steps.wake();
    await failAndUndo(scene, await scene.claimNext());
    expect(await scene.jobs.leftOutAmong('redrive', [parent.id, child.id])).toEqual([child.id]);
    expect(await scene.jobs.control({ kind: 'redrive' }, {})).toMatchObject({
      changed: [{ id: parent.id }],
      leftOut: 1,
    });
    expect(await scene.view(child)).toMatchObject({ status: 'failed' });
  });

  it('a bulk redrive leaves out only the descendants that a parent sends again, also after the parent has started over', async (scene) => {
    const parent = await scene.node.claimOne();
    const early = await claimChild(scene, parent, 1);
    await write(scene, parent, { records: [{ ...CHARGE, no: 2 }], undo: 'owed' });
    const [late, undoing] = [await claimChild(scene, parent, 3), await claimChild(scene, parent, 4)];
    const grandchild = await claimChild(scene, late, 1);
    await write(scene, undoing, { records: [CHARGE, step(NOTES.undo, 0, { kind: 'note' })] });
    for (const job of [early, late, undoing, grandchild]) await scene.node.settle(job, FINAL);
    await failAndUndo(scene, parent);
    await scene.jobs.redrive(parent.id);
    const forget = [NOTES.undo, NOTES.undone, NOTES.redriven, CHARGE.name, 'all 3', 'all 4'];
    await write(scene, await scene.claimNext(), { forget });
    const { changed, leftOut } = await scene.jobs.control({ kind: 'redrive' }, {});
    expect([idsOf(changed).sort(), leftOut]).toEqual([idsOf([early, undoing]).sort(), 2]);
  });

  it('a bulk redrive that takes several calls redrives a parent only after all of its failed children', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 600);
    for (let jobs; (jobs = await scene.node.claim(200)).length > 0;)
      await scene.node.exchange({ settle: jobs.map((job) => ({ ...keyOf(job), ...FAILED })), wait: true });
    await scene.steps.checkBatches({ ids: [batchId] });
    await scene.steps.wake();
    await scene.node.settle(await scene.claimNext(), FINAL);
    let chunk = await scene.jobs.control({ kind: 'redrive' }, {});
    while (chunk.next && !idsOf(chunk.changed).includes(parent.id))
      chunk = await scene.jobs.control({ kind: 'redrive' }, {}, chunk.next);
    expect(await scene.jobs.count({ statuses: ['failed'] })).toBe(0);
  });

  it('failedWorkflows lists the jobs with atMostOnce beside the parents, if asked to', async (scene) => {
    const ids: string[] = [];
    for (const name of [STARTED, `${ONCE}publish`, 'plain']) {
      const job = await scene.node.claimOne();
      await write(scene, job, { records: [step(name, 0, { kind: 'note' })] });
      await scene.node.settle(job, FINAL);
      ids.push(job.id);
    }
    const list = async (alsoOnce: boolean) =>
      idsOf((await scene.jobs.failedWorkflows({}, { onlyParents: true, alsoOnce })).workflows);
    expect([await list(false), await list(true)]).toEqual([[], ids.slice(0, 2)]);
  });

  it('hasOnceWork finds the notes of atMostOnce in a range of jobs, however many records follow them', async (scene) => {
    const ids: string[] = [];
    for (const name of ['plain', STARTED, 'plain', `${ONCE}publish`, 'plain']) {
      const job = await scene.node.claimOne();
      await write(scene, job, { records: [step(name, 0, { kind: 'note' })] });
      // A store may keep the older records of a long job in another place.
      const laterCount = ids.length < 2 ? 0 : 30;
      for (let no = 1; no <= laterCount; no++)
        await write(scene, job, { records: [step(`later ${no}`, no, { value: `"${'x'.repeat(400)}"` })] });
      await scene.node.settle(job, { outcome: 'succeeded' });
      ids.push(job.id);
    }
    const found: boolean[] = [];
    for (const id of ids) found.push(await scene.steps.hasOnceWork(id, id));
    expect(found).toEqual([false, true, false, true, false]);
    const sorted = ids.toSorted();
    expect(await scene.steps.hasOnceWork(sorted[0] ?? '', sorted.at(-1) ?? '')).toBe(true);
  });

  it('failedWorkflows lists the records and the failed batches of failed jobs', async (scene) => {
    const [other, parent] = [await claimJobWithCompensation(scene), await scene.node.claimOne()];
    const { id } = await scene.steps.openBatch(newBatch({ parentId: parent.id, maxFailures: 2 }));
    const batch = step('all', 1, {
      kind: 'batch',
      state: 'failed',
      value: JSON.stringify({ batchId: id }),
    });
    await write(scene, parent, {
      records: [batch, step(NOTES.escaped, 2, { kind: 'note', value: '["all"]' })],
    });
    for (const job of [other, parent, await scene.node.claimOne()]) await scene.node.settle(job, FINAL);
    const list = async (onlyParents: boolean) =>
      (await scene.jobs.failedWorkflows({}, { onlyParents })).workflows;
    expect(idsOf(await list(false))).toEqual([other.id, parent.id]);
    expect((await list(false))[0]?.records).toMatchObject([{ name: CHARGE.name, compensates: true }]);
    const [found, ...others] = await list(true);
    expect(others).toEqual([]);
    expect(found?.batches).toMatchObject([{ id, failed: 0, canceled: 0, maxFailures: -1 }]);
    const values = found?.records
      .toSorted((a, b) => a.no - b.no)
      .map(({ value = '' }): unknown => JSON.parse(value));
    expect(values).toEqual([{ batchId: id }, ['all']]);
    await scene.steps.closeBatch(id, 'sent');
    expect(await list(true)).toMatchObject([{ batches: [{ maxFailures: 2 }] }]);
  });

  it('failedInBatches counts the failed jobs of each batch, and lists them if they are few', async (scene) => {
    const failIn = async (count: number, failed: number, overrides = {}) => {
      const { id } = await scene.steps.openBatch(newBatch());
      await scene.jobs.insert(batchJobs(scene, id, 0, count, overrides));
      const jobs = (await scene.node.claim(count)).slice(0, failed);
      for (const job of jobs) await scene.node.settle(job, FINAL);
      return { batchId: id, count: failed, ids: idsOf(jobs).sort() };
    };
    const ofTenant = await failIn(3, 2, { metadata: JSON.stringify({ [EXTRAS_KEY]: { tenant: 'acme' } }) });
    const [large, running] = [await failIn(3, 3), await failIn(1, 0)];
    await failIn(1, 1);
    const read = async (tenant?: string) =>
      (await scene.jobs.failedInBatches([ofTenant.batchId, large.batchId, running.batchId], 2, tenant))
        .map(({ batchId, count, ids }) => ({ batchId, count, ids: ids?.toSorted() ?? 'unlisted' }))
        .sort((one, other) => one.count - other.count);
    expect(await read()).toEqual([ofTenant, { ...large, ids: 'unlisted' }]);
    expect(await read('acme')).toEqual([ofTenant]);
  });

  it('the reasons, the views and the filters know the jobs that are held because of changed steps', async (scene) => {
    const [held, down] = [await claimJobWithCompensation(scene), await claimJobWithCompensation(scene)];
    const error = `${HELD_PREFIX}The handler lacks "a.*".`;
    await scene.node.settle(held, { outcome: 'snoozed', delayMs: 60_000, outage: true, error });
    await scene.node.settle(down, { outcome: 'snoozed', delayMs: 60_000, outage: true, error: 'down' });
    expect((await scene.reasons.examination.jobs()).heldJobs).toEqual([
      { id: held.id, name: held.name, error },
    ]);
    const query = { statuses: ['pending', 'waiting'], held: true } as const;
    const found = async (more: JobQuery) => (await scene.jobs.find({ ...query, ...more }, { limit: 9 })).jobs;
    expect(await found({ heldText: '"a.*"', version: 1 })).toMatchObject([{ id: held.id, held: true }]);
    expect([await found({ heldText: '".*"' }), await found({ version: 2 })]).toEqual([[], []]);
    expect((await scene.statistics.search(query, { limit: 9 })).jobs).toMatchObject([{ held: true }]);
    expect((await scene.jobs.get(down.id))?.held).toBe(undefined);
    expect((await scene.jobs.get(held.id))?.held).toBe(true);
    expect(idsOf((await scene.jobs.control({ kind: 'pause' }, query)).changed)).toEqual([held.id]);
  });

  it('after a redrive, a failure starts an undo only if the job has not been undone', async (scene) => {
    const [owing, undone] = [await claimJobWithCompensation(scene), await claimJobWithCompensation(scene)];
    await scene.node.settle(owing, FINAL);
    await failAndUndo(scene, undone);
    await scene.jobs.control({ kind: 'redrive' }, {});
    for (const job of await scene.node.claim()) await scene.node.settle(job, FAILED);
    expect([await scene.view(owing), await scene.view(undone)]).toMatchObject([
      { undoing: true },
      { status: 'failed' },
    ]);
  });

  it('a job with compensations is not replaced by a job with its business key', async (scene) => {
    const job = await scene.node.claimOne({ businessKey: 'key' });
    await write(scene, job, { records: [CHARGE], undo: 'owed' });
    await scene.node.settle(job, { outcome: 'released' });
    const results = await scene.jobs.insert([scene.node.job({ businessKey: 'key', onConflict: 'replace' })]);
    expect(results).toEqual([{ outcome: 'held', holder: job.id, running: true }]);
  });

  it('an undo that exceeds maxCrashRedeliveries moves its job to the dead letter', async (scene) => {
    await scene.node.settle(await claimJobWithCompensation(scene), FAILED);
    const [job, { nodes }] = [await scene.claimNext(), scene.connection];
    await nodes.rescueOwn(await nodes.registerNode(registrationOf({ id: scene.node.ref.id })), 0);
    const { status, error } = await scene.view(job);
    expect([status, error?.startsWith('undo failed: ')]).toEqual(['failed', true]);
  });

  it('countWorkflows also counts the children that a cancel would undo', async (scene) => {
    const parent = await scene.node.claimOne();
    await awaitChildren(scene, parent, 2);
    await write(scene, await scene.claimNext(), { records: [CHARGE], undo: 'owed' });
    expect(await scene.jobs.countWorkflows('cancel', { ids: [parent.id] })).toEqual({ toUndo: 2 });
  });

  it('the reasons say which failed jobs owe an undo, and which were undone', async (scene) => {
    const [owing, undone] = [await claimJobWithCompensation(scene), await claimJobWithCompensation(scene)];
    await scene.node.settle(owing, FINAL);
    await failAndUndo(scene, undone);
    const facts = await Promise.all([owing, undone].map(({ id }) => scene.reasons.job(id)));
    expect(facts.map((one) => [!!one?.owesUndo, !!one?.isUndone])).toEqual([
      [true, false],
      [false, true],
    ]);
    expect((await scene.reasons.examination.jobs()).owedUndos).toEqual([{ id: owing.id, name: owing.name }]);
  });
}
