/** Cases of `describeStoreContract` for what `retain` keeps for workflows, ordered keys and batches. */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import type { ClaimedJob } from '../../../store/queue/exchange.js';
import { NOTES, type StepRecord } from '../../../store/steps/step-store.js';
import { keyOf } from './jobs/bench.js';
import { LIMIT, Limited } from './limits/helpers.js';
import { type Cases, DAY_MS, idsOf, JOB_NAME, LANE, type Scene } from './scene.js';
import {
  awaitChildren,
  batchJobs,
  CHARGE,
  FAILED,
  FINAL,
  newBatch,
  openWait,
  PAID,
  paid,
  recordsOf,
  signalsOf,
  step,
  write,
} from './steps/helpers.js';

const AGES = { historyMs: 7 * DAY_MS, executionMs: 7 * DAY_MS, deadLetterMs: 30 * DAY_MS, historyBytes: 1 };
const LARGE = 'y'.repeat(5_000);
const note = (name: string): StepRecord => step(name, 0, { kind: 'note' });

/** Gives a running job a log line and steps, and then ends the job. */
async function end(scene: Scene, job: ClaimedJob, status: string, records = [step('own', 1)]): Promise<void> {
  const line = { jobId: job.id, claimSeq: job.claimSeq, number: 1, gap: 0, execution: 1, at: new Date() };
  const limits = { logLines: 9, logBytes: 999 };
  await scene.jobs.appendLogs([{ ...line, node: 'first', level: 'log', message: 'line' }], limits);
  await write(scene, job, { records });
  if (status === 'canceled') await scene.jobs.cancel(job.id);
  else await scene.node.settle(job, status === 'failed' ? FINAL : { outcome: 'succeeded', result: '42' });
}

export function describeRetention({ it, expect }: Cases): void {
  const claim = ({ node }: Scene, parent?: ClaimedJob) =>
    node.claimOne({ payload: `"${LARGE}"`, ...(parent && { parent: keyOf(parent) }) });

  /** Runs retention after some days, and returns the ids of the ended jobs that are left. */
  async function retain(scene: Scene, days: number): Promise<string[]> {
    scene.travel(days * DAY_MS);
    expect((await scene.jobs.retain(AGES)).failed).toBe(undefined);
    await scene.connection.testing.prepare?.();
    const { jobs } = await scene.jobs.find({ statuses: ['succeeded', 'failed', 'canceled'] }, { limit: 99 });
    return idsOf(jobs).sort();
  }

  /** Expects that only these ended jobs outlast every retention period, and that `kept` gives the same reason. */
  async function expectKept(scene: Scene, need: string, ids: readonly string[]): Promise<void> {
    expect(await retain(scene, 32)).toEqual(ids.toSorted());
    const now = await scene.jobs.now();
    const kept = await scene.connection.reasons.examination.kept({
      history: now,
      deadLetter: now,
      signals: now,
    });
    expect(new Set(kept.jobs)).toEqual(new Set(ids.map((id) => ({ id, need }))));
  }

  async function expectWhole(scene: Scene, job: ClaimedJob): Promise<void> {
    const [{ payload }, logs] = [await scene.view(job), await scene.jobs.logs(job.id)];
    expect([payload, logs.length, (await scene.steps.steps(job.id)).length > 0]).toEqual([LARGE, 1, true]);
  }

  it('after retain, a redrive finds the steps of a failed workflow and the results of its children', async (scene) => {
    const parent = await claim(scene);
    const { batchId } = await awaitChildren(scene, parent, 1, { payload: `"${LARGE}"` });
    const member = await scene.claimNext();
    await end(scene, member, 'succeeded');
    await scene.steps.checkBatches({ ids: [batchId] });
    await scene.steps.wake();
    const resumed = await scene.claimNext();
    const child = await claim(scene, resumed);
    await end(scene, child, 'succeeded');
    await write(scene, resumed, { records: [{ ...CHARGE, no: 3 }] });
    const records = await recordsOf(scene, resumed);
    await scene.node.settle(resumed, FINAL);
    // At first only the history has expired. Afterwards the parent stays, because it owes an undo.
    for (const days of [9, 32])
      expect(await retain(scene, days)).toEqual(idsOf([parent, member, child]).sort());
    await scene.jobs.redrive(parent.id);
    const loaded = await recordsOf(scene, await scene.claimNext());
    expect(loaded.filter(({ name }) => name !== NOTES.redriven)).toEqual(records);
    for (const job of [member, child]) {
      await expectWhole(scene, job);
      expect((await scene.view(job)).result).toBe(42);
    }
    expect(await scene.steps.batchProgress(batchId)).toMatchObject({ status: 'succeeded', succeeded: 1 });
  });

  it('retain keeps a failed job with its payload, logs and steps only if the job owes an undo', async (scene) => {
    const openBatch = step('all', 1, {
      kind: 'batch',
      state: 'open',
      value: `{"batchId":"${newBatch().id}"}`,
    });
    const commit = step('commit', 2, { kind: 'commit' });
    const failedCharge: StepRecord = { ...CHARGE, state: 'failed' };
    const owing = [
      [CHARGE],
      [{ ...CHARGE, state: 'open' as const }],
      [note(NOTES.undo)],
      [openBatch],
      // This is how `compensateAlways` records a step that has failed.
      [failedCharge, { ...note('@owed charge'), no: 1, compensates: true }],
      [commit, { ...CHARGE, no: 3 }],
    ];
    const settled = [
      [step('plain', 1)],
      [CHARGE, note(NOTES.undo), note(NOTES.undone)],
      [CHARGE, commit],
      [failedCharge],
    ];
    const kept: ClaimedJob[] = [];
    for (const records of [...owing, ...settled]) {
      const job = await claim(scene);
      await end(scene, job, 'failed', records);
      if (owing.includes(records)) kept.push(job);
    }
    await end(scene, await claim(scene), 'succeeded', [CHARGE]);
    await expectKept(scene, 'undo', idsOf(kept));
    for (const job of kept) await expectWhole(scene, job);
  });

  it('retain keeps a failed job until it no longer blocks its ordered key', async (scene) => {
    const failIn = async (order: 'kept' | 'held'): Promise<Limited> => {
      const limited = await Limited.declare(scene, {
        name: order === 'held' ? LIMIT : order,
        concurrency: 1,
        order,
      });
      await limited.insert(1, '', { tags: [order] });
      await scene.node.settle(await limited.admitOne(), FAILED);
      return limited;
    };
    await failIn('kept');
    const held = await failIn('held');
    await held.insert(1);
    await expectKept(scene, 'order', idsOf((await scene.jobs.find({ tags: ['held'] }, { limit: 1 })).jobs));
    expect(await held.admitIds()).toEqual([]);
    await scene.limits.change(LIMIT, { kind: 'unblock', key: '' });
    expect(await retain(scene, 0)).toEqual([]);
  });

  it('retain keeps the children of a job only while that job has steps and can still run', async (scene) => {
    const kept: ClaimedJob[] = [];
    for (const state of ['running', 'running without steps', 'succeeded', 'canceled']) {
      const parent = await claim(scene);
      for (const status of ['succeeded', 'failed', 'canceled']) {
        const child = await claim(scene, parent);
        await end(scene, child, status);
        if (state === 'running') kept.push(child);
      }
      if (state === 'running') await write(scene, parent, { records: [step('a', 1)] });
      else if (state !== 'running without steps') await end(scene, parent, state);
    }
    await expectKept(scene, 'result', idsOf(kept));
    for (const job of kept) await expectWhole(scene, job);
  });

  it('retain does not keep the job of a failure handler for the failed job', async (scene) => {
    const name = JOB_NAME + FAILURE_SUFFIX;
    await scene.peer({ handlers: [name], failureHandlers: [{ jobName: JOB_NAME, lane: LANE }] });
    const job = await claim(scene);
    await end(scene, job, 'failed', [CHARGE]);
    expect((await scene.jobs.control({ kind: 'cancel' }, { names: [name] })).matched).toBe(1);
    await expectKept(scene, 'undo', [job.id]);
  });

  it('retain keeps the jobs of a batch until the batch has ended', async (scene) => {
    const { id } = await scene.steps.openBatch(newBatch());
    const jobs = batchJobs(scene, id, 0, 2);
    await scene.jobs.insert(jobs);
    for (const status of ['succeeded', 'failed']) await end(scene, await scene.claimNext(), status);
    await expectKept(scene, 'result', idsOf(jobs));
    await scene.steps.closeBatch(id, 'sent');
    await scene.steps.checkBatches({ ids: [id] });
    expect(await scene.steps.batchProgress(id)).toMatchObject({ status: 'failed', succeeded: 1, failed: 1 });
    expect(await retain(scene, 0)).toEqual([]);
  });

  for (const status of ['running', 'failed', 'succeeded', 'canceled']) {
    const canRun = status === 'running' || status === 'failed';
    it(`retain ${canRun ? 'keeps' : 'deletes'} the signals of the 30 days before the enqueue of a ${status} job`, async (scene) => {
      // The signals are 31 and 29 days older than the first job.
      for (const days of [2, 29]) {
        await scene.steps.signal(paid());
        scene.travel(days * DAY_MS);
      }
      const oldest = await claim(scene);
      scene.travel(2 * DAY_MS);
      await scene.connection.testing.prepare?.();
      const younger = await claim(scene);
      if (status !== 'running') await end(scene, oldest, status);
      await retain(scene, 0);
      await openWait(scene, younger, [{ ...PAID, sinceMs: 99 * DAY_MS }]);
      expect((await signalsOf(scene, younger)).length).toBe(canRun ? 1 : 0);
    });
  }

  it('a batch stays while it is open, has a job, or has a parent that can still run', async (scene) => {
    const ids: string[] = [];
    const add = async (status: string, parent?: ClaimedJob, isOpen = false): Promise<void> => {
      const { id } = await scene.steps.openBatch(newBatch({ parentId: parent?.id }));
      await scene.jobs.insert(batchJobs(scene, id, 0, 1, parent && { parent: keyOf(parent) }));
      await end(scene, await scene.claimNext(), status);
      ids.push(id);
      if (isOpen) return;
      await scene.steps.closeBatch(id, 'sent');
      await scene.steps.checkBatches({ ids: [id] });
    };
    const [live, failed] = [await claim(scene), await claim(scene)];
    await add('failed', undefined, true);
    for (const parent of [live, failed]) await add('succeeded', parent);
    for (const status of ['failed', 'succeeded']) await add(status);
    // Neither parent has steps, so their children are not needed.
    await scene.node.settle(failed, FINAL);
    for (const [days, batches, jobs] of [
      [9, 4, 3],
      [23, 2, 1],
    ] as const) {
      expect((await retain(scene, days)).length).toBe(jobs);
      const left = await Promise.all(ids.map((id) => scene.steps.batch(id)));
      expect(left.flatMap((batch) => batch?.id ?? [])).toEqual(ids.slice(0, batches));
    }
  });

  it('retain deletes old executions, but not the one that ended a job that is kept', async (scene) => {
    await scene.node.settle(await claim(scene), { outcome: 'retried', error: 'no', delayMs: 0 });
    const job = await scene.claimNext();
    await scene.node.settle(job, FAILED);
    await retain(scene, 9);
    expect(await scene.jobs.executions(job.id)).toMatchObject([{ outcome: 'failed', error: 'no' }]);
  });

  it('kept counts the expired signals, and names the oldest job that can still run', async (scene) => {
    await end(scene, await claim(scene), 'succeeded');
    const { id, createdAt } = await scene.failOne();
    await scene.steps.signal(paid());
    scene.travel(2 * DAY_MS);
    await scene.steps.signal(paid());
    await scene.node.inserted();
    const at = new Date(createdAt.getTime() + DAY_MS);
    const kept = await scene.reasons.examination.kept({ history: at, deadLetter: at, signals: at });
    expect(kept).toMatchObject({ jobs: [], signals: 1, oldestJob: { id } });
  });
}
