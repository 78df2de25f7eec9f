/**
 * Cases for schedules: a schedule is deleted by a call, or is removed because no node declares it with
 * `@Recurring` any more.
 */
import { uuidv7 } from 'uuidv7';
import type { ScheduleBench, ScheduleCase } from './bench.js';

const WINDOW_MS = 300_000;

export function describeRemoval(bench: ScheduleBench): void {
  /** Registers another node that declares the schedules with these ids. */
  const nodeWith = (
    each: ScheduleCase,
    schedules: readonly string[],
  ): ReturnType<typeof each.nodes.registerNode> =>
    each.nodes.registerNode({
      id: `node-${uuidv7()}`,
      host: 'contract',
      pid: 1,
      version: '1',
      lanes: [],
      handlers: [],
      schedules,
    });

  bench.it(
    'deleting a schedule deletes its occurrences, and cancels its jobs that are not running',
    async (each) => {
      const { id } = await each.createSchedule({ overlap: 'allow' });
      const other = await each.createSchedule();
      await each.createLiveJob(other.id);
      const [running] = [await each.createLiveJob(id)];
      each.expect(await each.store.liveJobId(id)).toBe(running.jobId);
      const claimed = (await each.claim()).filter((job) => job.id === running.jobId);
      each.expect(claimed.length).toBe(1);
      const [pending, paused] = [
        each.run(each.at(1), { ifBusy: 'run' }),
        each.run(each.at(2), { ifBusy: 'run' }),
      ];
      await each.fire(id, [pending, paused, each.run(each.at(3), { ifBusy: 'wait' })]);
      await each.jobs.control({ kind: 'pause' }, { ids: [paused.jobId] });

      const deleted = await each.store.delete([id, 'none']);
      each.expect(deleted.map((one) => one.id)).toEqual([id]);
      each.expect([...(deleted[0]?.canceled ?? [])].sort()).toEqual([pending.jobId, paused.jobId].sort());
      each.expect(await each.find(id)).toBe(undefined);
      each.expect(await each.store.occurrences({ scheduleId: id, limit: 10 })).toEqual([]);
      for (const { jobId } of [pending, paused]) {
        each.expect((await each.jobs.get(jobId))?.status).toBe('canceled');
      }
      each.expect((await each.jobs.get(running.jobId))?.status).toBe('running');
      each.expect((await each.row(other.id)).liveJobs).toBe(1);
      each.expect(await each.store.delete([id])).toEqual([]);
      await each.succeed(claimed);
    },
  );

  bench.it('no live job remains when a schedule is deleted while it is being fired', async (each) => {
    for (let round = 0; round < 10; round += 1) {
      const row = await each.createSchedule();
      const firing = each.firing(row);
      const fired = each.store.fire([firing]);
      const deleted = each.store.delete([row.id]);
      await Promise.all([fired, deleted]);
      const job = await each.jobs.get(firing.runs[0]?.jobId ?? '');
      each.expect(['canceled', undefined].includes(job?.status)).toBe(true);
      each.expect(await each.store.occurrences({ scheduleId: row.id, limit: 1 })).toEqual([]);
    }
  });

  bench.it('a schedule that reuses the id of a deleted schedule fires as a new schedule', async (each) => {
    const row = await each.createSchedule();
    await each.createLiveJob(row.id);
    await each.store.delete([row.id]);
    await each.store.write([{ spec: row, revision: undefined, anchor: each.now, nextAt: each.now }]);
    each
      .expect(await each.fire(row.id, [each.run(each.now)]))
      .toMatchObject({ outcome: 'fired', skipped: [] });
    each.expect((await each.row(row.id)).liveJobs).toBe(1);
  });

  bench.it(
    'sweep removes a @Recurring schedule that no node has declared for longer than the window',
    async (each) => {
      const { id } = await each.createSchedule({ origin: 'annotation', overlap: 'queue' });
      const node = await nodeWith(each, [id]);
      await each.createLiveJob(id);
      await each.fire(id, [each.run(each.at(1), { ifBusy: 'wait' })], { advanceTo: each.at(3_600_000) });
      await each.later(WINDOW_MS * 2, async () => each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]));

      await each.nodes.removeNode(node);
      each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]);
      await each.later(WINDOW_MS - 10_000, async () =>
        each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]),
      );
      each.expect((await each.row(id)).nextAt).toEqual(each.at(3_600_000));
      const before = await each.row(id);
      await each.later(WINDOW_MS + 10_000, async () =>
        each.expect(await each.store.sweep(WINDOW_MS)).toEqual([id]),
      );

      const row = await each.row(id);
      each.expect(row).toMatchObject({ nextAt: undefined, liveJobs: 0, waiting: 0 });
      each.expect(row.removedAt === undefined || row.revision === before.revision).toBe(false);
      each.expect(await each.store.trigger({ id, jobId: uuidv7(), ifBusy: 'run' })).toBe(undefined);
      const ids = async (removed: boolean): Promise<boolean> =>
        (await each.store.list({ limit: 1_000, removed })).some((listed) => listed.id === id);
      each.expect([await ids(false), await ids(true)]).toEqual([false, true]);
      each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]);

      const again = { spec: row, revision: row.revision, anchor: each.now, nextAt: each.now };
      each.expect(await each.store.write([again])).toEqual(['written']);
      each.expect((await each.row(id)).removedAt).toBe(undefined);
      each
        .expect(await each.fire(id, [each.run(each.at(5))]))
        .toMatchObject({ outcome: 'fired', skipped: [] });
    },
  );

  bench.it(
    'the removal window of a @Recurring schedule restarts when a node declares the schedule again',
    async (each) => {
      const { id } = await each.createSchedule({ origin: 'annotation' });
      each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]);
      const node = await nodeWith(each, [id]);
      await each.nodes.removeNode(node);
      await each.later(WINDOW_MS + 10_000, async () => {
        each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]);
        const another = await nodeWith(each, [id, 'and another']);
        each.expect(await each.store.sweep(WINDOW_MS)).toEqual([]);
        await each.nodes.removeNode(another);
      });
      each.expect((await each.row(id)).removedAt).toBe(undefined);
    },
  );

  bench.it(
    'sweep never removes a schedule that was created through the API, or that a node still declares',
    async (each) => {
      const api = await each.createSchedule({ origin: 'api' });
      const had = await each.createSchedule({ origin: 'annotation' });
      const nodes = [await nodeWith(each, []), await nodeWith(each, ['x', had.id])];
      each.expect(await each.store.sweep(0)).toEqual([]);
      await each.later(10 * WINDOW_MS, async () => each.expect(await each.store.sweep(0)).toEqual([]));
      for (const { id } of [api, had]) each.expect((await each.row(id)).removedAt).toBe(undefined);
      for (const node of nodes) await each.nodes.removeNode(node);
    },
  );

  bench.it(
    'forget deletes old occurrences and old removed schedules, but keeps waiting occurrences',
    async (each) => {
      const { id } = await each.createSchedule({ overlap: 'queue' });
      await each.createLiveJob(id);
      await each.fire(id, [each.run(each.at(1), { ifBusy: 'wait' })], {
        missed: [{ from: each.at(-2), to: each.at(-2), count: 1 }],
      });
      const removed = await each.createSchedule({ origin: 'annotation' });
      await each.store.sweep(0);
      await each.later(1_000, async () => each.expect(await each.store.sweep(0)).toEqual([removed.id]));

      each.expect(await each.store.forget(3_600_000)).toBe(0);
      each.expect((await each.find(removed.id)) === undefined).toBe(false);
      await each.later(3_700_000, async () => each.expect(await each.store.forget(3_600_000)).toBe(2));
      const left = await each.store.occurrences({ scheduleId: id, limit: 10 });
      each.expect(left.map(({ outcome }) => outcome)).toEqual(['waiting']);
      each.expect(await each.find(removed.id)).toBe(undefined);
      each.expect((await each.find(id)) === undefined).toBe(false);
    },
  );
}
