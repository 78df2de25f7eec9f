/** Cases for schedules: a `@Recurring` schedule is dormant while no live node declares it, and its jobs wait. */
import { uuidv7 } from 'uuidv7';
import type { NodeRef, NodeRegistration } from '../../../../store/nodes/membership.js';
import type { ScheduleBench, ScheduleCase } from './bench.js';

const GRACE_MS = 60_000;

function registrationOf(schedules: readonly string[]): NodeRegistration {
  const node = { id: `node-${uuidv7()}`, host: 'contract', pid: 1, version: '1', lanes: [], handlers: [] };
  return { ...node, schedules, graceMs: GRACE_MS };
}

function worker(each: ScheduleCase, schedules: readonly string[]): Promise<NodeRef> {
  return each.nodes.registerNode(registrationOf(schedules));
}

/** Creates a due schedule that one worker declares, beside a worker that does not. */
async function declared(each: ScheduleCase) {
  const id = each.id();
  const [own, other] = [await worker(each, [id]), await worker(each, [])];
  await each.createSchedule({ id, origin: 'annotation', overlap: 'queue' });
  return { id, own, other };
}

const statusOf = async (each: ScheduleCase, id: string) => (await each.jobs.get(id))?.status;

export function describeDormancy(bench: ScheduleBench): void {
  bench.it(
    'a schedule is not due from the drain of its last node until a node declares it again',
    async (each) => {
      const { id, own } = await declared(each);
      const before = await each.row(id);
      each.expect([before.dormant, before.dormantSince]).toEqual([false, undefined]);
      await each.nodes.setNodeState(own, 'draining');
      const { dormantSince, ...row } = await each.row(id);
      each.expect(row).toEqual({ ...before, dormant: true });
      each.expect([dormantSince === undefined, await each.due(id)]).toEqual([false, undefined]);
      each.expect(await each.store.fire([each.firing(before)])).toEqual([{ id, outcome: 'superseded' }]);
      await worker(each, [id]);
      each.expect(await each.row(id)).toEqual(before);
      each.expect((await each.due(id))?.nextAt).toEqual(each.now);
    },
  );

  bench.it(
    'a schedule is marked as dormant if its node was overdue when another node started',
    async (each) => {
      const { id } = await declared(each);
      await each.later(2 * GRACE_MS, async () => {
        await each.store.updateDormancy();
        each.expect(await each.row(id)).toMatchObject({ dormant: true });
        each.expect((await each.row(id)).dormantSince).toBe(undefined);
        await worker(each, []);
        each.expect(await each.due(id)).toBe(undefined);
      });
    },
  );

  bench.it('a dormant schedule takes a pause and a resume, and stays dormant', async (each) => {
    const { id, own } = await declared(each);
    await each.nodes.removeNode(own);
    await each.store.mark(id, (await each.row(id)).revision, { kind: 'paused' });
    each.expect(await each.row(id)).toMatchObject({ paused: true, enabled: true, nextAt: undefined });
    await each.store.mark(id, (await each.row(id)).revision, { kind: 'resumed', nextAt: each.at(-5) });
    const row = await each.row(id);
    await each.store.write([{ spec: row, revision: row.revision, anchor: row.anchor, nextAt: 'keep' }]);
    each.expect(await each.due(id)).toBe(undefined);
    await worker(each, [id]);
    each.expect(await each.due(id)).toMatchObject({ nextAt: each.at(-5), anchor: each.now });
  });

  bench.it('the jobs and the queued runs of a dormant schedule wait until it wakes', async (each) => {
    const { id, own } = await declared(each);
    const ended = await each.createLiveJob(id);
    const claimed = await each.claim();
    await each.fire(id, [each.run(each.at(1), { ifBusy: 'wait' })]);
    await each.nodes.removeNode(own);
    await each.succeed(claimed);
    each.expect([await statusOf(each, ended.jobId), await each.store.promote(10)]).toEqual(['succeeded', []]);
    const jobId = uuidv7();
    await each.store.trigger({ id, jobId, ifBusy: 'run' });
    each.expect([await statusOf(each, jobId), await each.claim()]).toEqual(['paused', []]);
    await worker(each, [id]);
    each.expect([await statusOf(each, jobId), (await each.row(id)).waiting]).toEqual(['pending', 1]);
  });

  bench.it('a schedule wakes only when its node has saved it, and reports when it woke', async (each) => {
    const { id, own } = await declared(each);
    await each.nodes.removeNode(own);
    const [node, profile] = [registrationOf([id]), { versions: [], slots: 1, lanes: [], priorityBoostMs: 0 }];
    const ref = await each.nodes.registerNode({
      ...node,
      profile: { ...profile, hasUnsavedSchedules: true },
    });
    await each.store.updateDormancy();
    each.expect(await each.due(id)).toBe(undefined);
    await each.nodes.updateNode(ref, { ...node, profile });
    await each.later(GRACE_MS / 2, async () => {
      await each.store.updateDormancy();
      each.expect(Number((await each.due(id))?.wokeAt) >= Number(each.at(GRACE_MS / 2))).toBe(true);
    });
  });

  bench.it('a write without a due time clears that of a dormant schedule', async (each) => {
    const { id, own } = await declared(each);
    await each.nodes.removeNode(own);
    const row = await each.row(id);
    await each.store.write([{ spec: row, revision: row.revision, anchor: row.anchor, nextAt: undefined }]);
    await worker(each, [id]);
    each.expect((await each.row(id)).nextAt).toBe(undefined);
  });

  bench.it('delete can keep a schedule that a live node declares, with its jobs', async (each) => {
    const { id, own } = await declared(each);
    const { jobId } = await each.createLiveJob(id);
    each
      .expect([await each.store.delete([id], [], true), await statusOf(each, jobId)])
      .toEqual([[], 'pending']);
    await each.nodes.removeNode(own);
    each.expect(await each.store.delete([id], [], true)).toEqual([{ id, canceled: [jobId] }]);
  });

  bench.it('a redriven job of a dormant schedule waits until the schedule wakes', async (each) => {
    const { id, own } = await declared(each);
    const { jobId } = await each.createLiveJob(id);
    await each.fail(await each.claim());
    await each.nodes.removeNode(own);
    await each.jobs.redrive(jobId);
    each.expect([await statusOf(each, jobId), await each.claim()]).toEqual(['paused', []]);
    await worker(each, [id]);
    each.expect((await each.claim()).map((job) => job.id)).toEqual([jobId]);
  });

  for (const end of ['dormant', 'deleted'] as const)
    bench.it(`a redrive ends the hold with which the job of a ${end} schedule had failed`, async (each) => {
      const { id, own } = await declared(each);
      const { jobId } = await each.createLiveJob(id);
      const claimed = await each.claim();
      await (end === 'dormant' ? each.nodes.removeNode(own) : each.store.delete([id]));
      await each.fail(claimed);
      await worker(each, [id]);
      await each.jobs.redrive(jobId);
      each.expect(await statusOf(each, jobId)).toBe('pending');
      await each.jobs.control({ kind: 'pause' }, { ids: [jobId] });
      await each.store.sweep(GRACE_MS);
      each.expect(await statusOf(each, jobId)).toBe('paused');
    });

  bench.it('sweep cancels a job that a deleted schedule has left', async (each) => {
    const { id, other } = await declared(each);
    const { jobId } = await each.createLiveJob(id);
    await each.claim();
    await each.store.delete([id]);
    await each.nodes.removeNode(each.node);
    await each.nodes.rescueLost({ node: other, maxCrashRedeliveries: 5 });
    await each.store.sweep(GRACE_MS);
    each.expect(await statusOf(each, jobId)).toBe('canceled');
  });

  for (const end of ['dormant', 'deleted'] as const)
    bench.it(`the running job of a ${end} schedule is not claimed again after its rescue`, async (each) => {
      const { id, own, other } = await declared(each);
      const { jobId } = await each.createLiveJob(id);
      await each.claim();
      await (end === 'dormant' ? each.nodes.removeNode(own) : each.store.delete([id]));
      each.expect([await statusOf(each, jobId), await each.store.cancelLeftJobs()]).toEqual(['running', []]);
      await each.nodes.removeNode(each.node);
      await each.nodes.rescueLost({ node: other, maxCrashRedeliveries: 5 });
      each.expect(await statusOf(each, jobId)).toBe('paused');
      each.expect(await each.store.cancelLeftJobs([uuidv7()])).toEqual([]);
      const canceled = await each.store.cancelLeftJobs([jobId]);
      each.expect(canceled.map((job) => job.id)).toEqual(end === 'deleted' ? [jobId] : []);
      each.expect(await statusOf(each, jobId)).toBe(end === 'deleted' ? 'canceled' : 'paused');
    });
}
