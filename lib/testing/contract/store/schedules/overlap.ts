/**
 * Cases for schedules: what happens to an occurrence while an earlier job of its schedule is still
 * live.
 */
import { uuidv7 } from 'uuidv7';
import { recurrenceOf } from '../../../../jobs/definition/recurrence.js';
import type { ScheduleBench } from './bench.js';

export function describeOverlap(bench: ScheduleBench): void {
  bench.it(
    'with overlap "skip", an occurrence is recorded as skipped while the previous job is live',
    async (each) => {
      const { id } = await each.createSchedule();
      await each.createLiveJob(id);
      const second = each.run(each.at(60_000));
      each
        .expect(await each.fire(id, [second]))
        .toMatchObject({ outcome: 'fired', jobs: [], skipped: [second.at], waiting: [] });
      each
        .expect(await each.row(id))
        .toMatchObject({ liveJobs: 1, lastAt: each.now, nextAt: each.at(120_000) });
      const [newest] = await each.store.occurrences({ scheduleId: id, limit: 1 });
      each.expect(newest).toMatchObject({ scheduledFor: second.at, outcome: 'skipped', jobId: undefined });
    },
  );

  bench.it(
    'occurrences are skipped while the previous job is pending, paused or running, but not after it ends',
    async (each) => {
      const { id } = await each.createSchedule();
      const job = await each.createLiveJob(id);
      let ms = 60_000;
      const outcomeNow = async (): Promise<string> => {
        const outcome = await each.fire(id, [each.run(each.at((ms += 60_000)))]);
        return outcome.outcome === 'fired' && outcome.jobs.length > 0 ? 'ran' : 'skipped';
      };
      each.expect(await outcomeNow()).toBe('skipped');
      await each.jobs.control({ kind: 'pause' }, { ids: [job.jobId] });
      each.expect(await outcomeNow()).toBe('skipped');
      await each.jobs.control({ kind: 'resume' }, { ids: [job.jobId] });
      const claimed = await each.claim();
      each.expect(claimed.length).toBe(1);
      each.expect(await outcomeNow()).toBe('skipped');
      await each.succeed(claimed);
      each.expect(await outcomeNow()).toBe('ran');
    },
  );

  bench.it(
    'a schedule gives its business key to its jobs, and skips occurrences while an unrelated job holds the key',
    async (each) => {
      const [businessKey, heldBy] = [uuidv7(), uuidv7()];
      const { id } = await each.createSchedule({ businessKey, overlap: 'queue' });
      const { jobId } = await each.createLiveJob(id);
      each.expect(await each.jobs.get(jobId)).toMatchObject({ businessKey });
      const run = (ms: number) => each.fire(id, [each.run(each.at(ms), { ifBusy: 'wait' })]);
      each.expect(await run(60_000)).toMatchObject({ waiting: [each.at(60_000)] });
      await each.succeed(await each.claim());
      const other = {
        name: 'contract.job',
        version: 1,
        lane: each.lane,
        priority: 2,
        payload: '{}',
        delayMs: 0,
      } as const;
      await each.jobs.insert([{ ...other, id: heldBy, businessKey, tags: [] }]);

      const held: unknown[] = [];
      each.expect(await each.store.promote(10, (occurrence) => held.push(occurrence))).toEqual([]);
      each.expect(held).toEqual([{ scheduleId: id, at: each.at(60_000), heldBy }]);
      each
        .expect(await run(120_000))
        .toMatchObject({ jobs: [], skipped: [], waiting: [], held: [{ heldBy }] });
      const skipped = { outcome: 'skipped', heldBy };
      each
        .expect(await each.store.trigger({ id, jobId: uuidv7(), ifBusy: undefined }))
        .toMatchObject(skipped);
      each
        .expect(await each.store.occurrences({ scheduleId: id, limit: 3 }))
        .toMatchObject([skipped, skipped, skipped]);
    },
  );

  bench.it('with overlap "allow", jobs do not get the business key of their schedule', async (each) => {
    const { id } = await each.createSchedule({ businessKey: uuidv7(), overlap: 'allow' });
    const { jobId } = await each.createLiveJob(id);
    each.expect((await each.jobs.get(jobId))?.businessKey).toBe(undefined);
  });

  bench.it(
    'with overlap "allow", an occurrence becomes a job while the previous job is live',
    async (each) => {
      const { id } = await each.createSchedule({ overlap: 'allow' });
      await each.createLiveJob(id);
      each
        .expect(await each.fire(id, [each.run(each.at(1), { ifBusy: 'run' })]))
        .toMatchObject({ skipped: [] });
      each.expect((await each.row(id)).liveJobs).toBe(2);
    },
  );

  bench.it(
    'with overlap "queue", waiting occurrences become jobs one at a time, oldest first',
    async (each) => {
      const { id } = await each.createSchedule({ overlap: 'queue' }, each.at(-3_000));
      const first = await each.createLiveJob(id);
      const runs = [-2_000, -1_000].map((ms) => each.run(each.at(ms), { ifBusy: 'wait', missed: -ms }));
      each
        .expect(await each.fire(id, runs))
        .toMatchObject({ outcome: 'fired', jobs: [], skipped: [], waiting: runs.map(({ at }) => at) });
      each.expect(await each.store.promote(10)).toEqual([]);
      let previous = first.at;
      for (const run of runs) {
        await each.succeed(await each.claim());
        const promoted = await each.store.promote(10);
        each.expect(promoted).toMatchObject([
          {
            scheduleId: id,
            at: run.at,
            jobId: run.jobId,
            lane: each.lane,
            name: 'contract.job',
            missed: run.missed,
          },
        ]);
        each.expect(await each.store.promote(10)).toEqual([]);
        each.expect(recurrenceOf((await each.jobs.get(run.jobId))?.metadata)).toEqual({
          scheduleId: id,
          scheduledFor: run.at,
          previous,
          lastSucceeded: previous,
          missed: run.missed,
        });
        each.expect((await each.row(id)).lastAt).toEqual(run.at);
        previous = run.at;
      }
      each.expect((await each.row(id)).waiting).toBe(0);
    },
  );

  bench.it('due() and the heartbeat report when a waiting occurrence can become a job', async (each) => {
    const { id } = await each.createSchedule({ overlap: 'queue' });
    await each.createLiveJob(id);
    await each.fire(id, [each.run(each.at(1), { ifBusy: 'wait' })], { advanceTo: undefined });
    const poll = async (): Promise<unknown> => {
      const { promotable } = await each.store.due({ node: each.node, leaseMs: 1_000, limit: 1 });
      const beat = await each.nodes.beat({ node: each.node, graceMs: 3_600_000, running: 0, lagMs: 0 });
      return [promotable, beat.scheduleInMs];
    };
    each.expect(await poll()).toEqual([false, undefined]);
    await each.succeed(await each.claim());
    each.expect(await poll()).toEqual([true, 0]);
    each.expect((await each.store.promote(1)).length).toBe(1);
    each.expect(await poll()).toEqual([false, undefined]);
  });

  bench.it(
    'a waiting occurrence becomes only one job when several callers promote it concurrently',
    async (each) => {
      const ids: string[] = [];
      for (let n = 0; n < 5; n += 1) {
        const { id } = await each.createSchedule({ overlap: 'queue' });
        ids.push(id);
        await each.createLiveJob(id);
        await each.fire(
          id,
          [1, 2].map((ms) => each.run(each.at(ms), { ifBusy: 'wait' })),
        );
      }
      await each.succeed(await each.claim());
      const promoted = (await Promise.all([0, 1, 2, 3].map(() => each.store.promote(10)))).flat();
      each.expect(promoted.map(({ scheduleId }) => scheduleId).sort()).toEqual([...ids].sort());
      each.expect((await each.store.promote(10)).length).toBe(0);
    },
  );

  bench.it(
    'a new occurrence waits behind an earlier waiting occurrence, even if no job is live',
    async (each) => {
      const { id } = await each.createSchedule({ overlap: 'queue' });
      await each.createLiveJob(id);
      const [waits, next] = [
        each.run(each.at(1), { ifBusy: 'wait' }),
        each.run(each.at(2), { ifBusy: 'wait' }),
      ];
      await each.fire(id, [waits]);
      await each.succeed(await each.claim());
      each.expect(await each.fire(id, [next])).toMatchObject({ jobs: [], waiting: [next.at] });
      each.expect((await each.store.promote(10)).map(({ jobId }) => jobId)).toEqual([waits.jobId]);
    },
  );

  bench.it(
    'with ifBusy "follow", a run waits for a job of the same firing, but is skipped behind an earlier firing',
    async (each) => {
      const { id } = await each.createSchedule({}, each.at(-3_000));
      const runs = [-3_000, -2_000].map((ms) => each.run(each.at(ms), { ifBusy: 'follow' }));
      each.expect(await each.fire(id, runs)).toMatchObject({
        jobs: [{ jobId: runs[0]?.jobId }],
        waiting: [runs[1]?.at],
        skipped: [],
      });
      const later = [-1_000, 0].map((ms) => each.run(each.at(ms), { ifBusy: 'follow' }));
      each
        .expect(await each.fire(id, later))
        .toMatchObject({ jobs: [], waiting: [], skipped: later.map(({ at }) => at) });
    },
  );

  bench.it(
    'when a schedule catches up, the first occurrence becomes a job and the others follow in order',
    async (each) => {
      const { id } = await each.createSchedule({ misfire: { catchUp: 3 } }, each.at(-3_000));
      const runs = [-3_000, -2_000, -1_000].map((ms) => each.run(each.at(ms), { ifBusy: 'wait' }));
      each.expect(await each.fire(id, runs)).toMatchObject({
        jobs: [{ jobId: runs[0]?.jobId }],
        waiting: [runs[1]?.at, runs[2]?.at],
      });
      const ran: string[] = [];
      for (let n = 0; n < 3; n += 1) {
        const claimed = await each.claim();
        ran.push(...claimed.map((job) => job.id));
        await each.succeed(claimed);
        await each.store.promote(10);
      }
      each.expect(ran).toEqual(runs.map(({ jobId }) => jobId));
    },
  );

  bench.it(
    'skips new occurrences when 1000 occurrences of the schedule are already waiting',
    async (each) => {
      const { id } = await each.createSchedule({ overlap: 'queue' });
      await each.createLiveJob(id);
      const runs = Array.from({ length: 1_003 }, (_, n) => each.run(each.at(n + 1), { ifBusy: 'wait' }));
      const outcome = await each.fire(id, runs);
      each.expect(outcome.outcome === 'fired' && outcome.waiting.length).toBe(1_000);
      each
        .expect(outcome.outcome === 'fired' && outcome.skipped)
        .toEqual(runs.slice(1_000).map(({ at }) => at));
      const further = await each.fire(id, [each.run(each.at(5_000), { ifBusy: 'wait' })]);
      each.expect(further).toMatchObject({ waiting: [], skipped: [each.at(5_000)] });
    },
  );

  bench.it('trigger creates a job immediately, even if the schedule is paused', async (each) => {
    const row = await each.createSchedule({}, each.at(3_600_000));
    await each.store.mark(row.id, row.revision, { kind: 'paused' });
    const jobId = uuidv7();
    const outcome = await each.store.trigger({ id: row.id, jobId, ifBusy: undefined });
    const at = outcome?.outcome === 'enqueued' ? outcome.job.at : each.at(-1);
    each.expect(at.getTime() >= each.now.getTime()).toBe(true);
    each
      .expect(outcome)
      .toMatchObject({ job: { scheduleId: row.id, jobId, lane: each.lane, dueInMs: 0, missed: 0 } });
    const [occurrence] = await each.store.occurrences({ scheduleId: row.id, limit: 1 });
    each.expect(occurrence).toMatchObject({ scheduledFor: at, triggered: true, outcome: 'enqueued', jobId });
    each.expect(await each.row(row.id)).toMatchObject({ paused: true, nextAt: undefined, lastAt: at });
    const [job] = await each.claim();
    each.expect(recurrenceOf(job?.metadata)).toMatchObject({ scheduleId: row.id, scheduledFor: at });
    const unknown = await each.store.trigger({ id: 'none', jobId: uuidv7(), ifBusy: 'run' });
    each.expect(unknown).toBe(undefined);
  });

  bench.it('trigger follows the overlap setting of the schedule unless ifBusy is passed', async (each) => {
    const { id } = await each.createSchedule();
    await each.createLiveJob(id);
    const trigger = async (ifBusy?: 'run' | 'skip' | 'wait'): Promise<string | undefined> =>
      (await each.store.trigger({ id, jobId: uuidv7(), ifBusy }))?.outcome;
    each.expect(await trigger()).toBe('skipped');
    each.expect(await trigger('wait')).toBe('waiting');
    each.expect(await trigger('run')).toBe('enqueued');
    const rows = await each.store.occurrences({ scheduleId: id, limit: 3 });
    each.expect(rows.map(({ outcome, triggered }) => [outcome, triggered])).toEqual([
      ['enqueued', true],
      ['waiting', true],
      ['skipped', true],
    ]);
  });

  bench.it(
    'the payload of a trigger reaches its job, whether the occurrence runs immediately or waits',
    async (each) => {
      const { id } = await each.createSchedule({ template: { payload: '{"own":false}' } });
      const large = { own: true, text: 'x'.repeat(10_000) };
      await each.store.trigger({ id, jobId: uuidv7(), ifBusy: 'wait', payload: '{"own":1}' });
      const waits = await each.store.trigger({
        id,
        jobId: uuidv7(),
        ifBusy: 'wait',
        payload: JSON.stringify(large),
      });
      each.expect(waits?.outcome).toBe('waiting');
      const payloads: unknown[] = [];
      for (let n = 0; n < 2; n += 1) {
        const claimed = await each.claim();
        payloads.push(...claimed.map(({ payload }) => payload));
        await each.succeed(claimed);
        await each.store.promote(10);
      }
      each.expect(payloads).toEqual([{ own: 1 }, large]);
    },
  );

  bench.it('when many triggers arrive concurrently, one becomes a job and all others wait', async (each) => {
    const { id } = await each.createSchedule({}, undefined);
    const outcomes = await Promise.all(
      Array.from({ length: 8 }, () => each.store.trigger({ id, jobId: uuidv7(), ifBusy: 'wait' })),
    );
    each.expect(outcomes.filter((outcome) => outcome?.outcome === 'enqueued').length).toBe(1);
    each.expect(await each.row(id)).toMatchObject({ liveJobs: 1, waiting: 7 });
  });

  bench.it('with overlap "skip", a concurrent trigger and firing create only one job', async (each) => {
    for (let round = 0; round < 10; round += 1) {
      const row = await each.createSchedule();
      await Promise.all([
        each.store.fire([each.firing(row)]),
        each.store.trigger({ id: row.id, jobId: uuidv7(), ifBusy: 'skip' }),
      ]);
      each.expect((await each.row(row.id)).liveJobs).toBe(1);
    }
  });
}
