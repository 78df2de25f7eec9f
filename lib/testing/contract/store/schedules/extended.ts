/** Cases for schedules: their dates, the extras of their jobs, and the search for schedules. */
import { uuidv7 } from 'uuidv7';
import { extrasOf } from '../../../../jobs/values/job-extras.js';
import type { ScheduleBench } from './bench.js';

const MINUTE_MS = 60_000;

export function describeExtendedSchedules(bench: ScheduleBench): void {
  bench.it('an anchor before 1970 is read back to the millisecond', async (each) => {
    const row = await each.createSchedule({ enabled: false });
    const anchor = new Date('1910-03-04T05:06:07.891Z');
    await each.store.write([{ spec: row, revision: row.revision, anchor, nextAt: undefined }]);
    each.expect(await each.row(row.id)).toMatchObject({ anchor, enabled: false, fault: undefined });
  });

  bench.it(
    'a schedule keeps its dates, and new dates skip the waiting occurrences outside them',
    async (each) => {
      const dates = { from: each.now, until: each.at(10 * MINUTE_MS) };
      const row = await each.createSchedule({ ...dates, overlap: 'queue' });
      const { id, revision, anchor } = row;
      each.expect(row).toMatchObject(dates);
      each.expect(await each.due(id)).toMatchObject(dates);
      await each.createLiveJob(id);
      await each.fire(
        id,
        [1, 2, 3].map((minutes) => each.run(each.at(minutes * MINUTE_MS), { ifBusy: 'wait' })),
      );
      await each.store.trigger({ id, jobId: uuidv7(), ifBusy: 'wait' });

      const spec = each.spec({
        id,
        overlap: 'queue',
        from: each.at(2 * MINUTE_MS),
        until: each.at(2 * MINUTE_MS),
      });
      await each.store.write([{ spec, revision, anchor, nextAt: undefined }]);
      const occurrences = await each.store.occurrences({ scheduleId: id, limit: 10 });
      each
        .expect(occurrences.map(({ outcome }) => outcome))
        .toEqual(['skipped', 'waiting', 'skipped', 'waiting', 'enqueued']);
    },
  );

  bench.it(
    'fired, promoted and triggered jobs get the extras of the template, unless a trigger has its own',
    async (each) => {
      const context = { tenant: 'acme', user: null };
      const template = { tags: ['a'], extras: JSON.stringify({ context }) };
      const { id } = await each.createSchedule({ overlap: 'queue', template });
      await each.createLiveJob(id);
      await each.store.trigger({ id, jobId: uuidv7(), ifBusy: 'wait' });
      const derived = { tags: ['b'], extras: undefined };
      await each.store.trigger({ id, jobId: uuidv7(), ifBusy: 'wait', payload: '1', derived });
      each.jobs.travel(1_000);
      const seen: unknown[] = [];
      for (let round = 0; round < 3; round += 1) {
        const claimed = await each.claim();
        seen.push(...claimed.map(({ tags, metadata }) => [tags, extrasOf(metadata)]));
        await each.succeed(claimed);
        await each.store.promote(1_000);
      }
      each.expect(seen).toEqual([
        [['a'], { context }],
        [['a'], { context }],
        [['b'], undefined],
      ]);
    },
  );

  bench.it('a list for a tenant includes its schedules, and those that have only a context', async (each) => {
    const tenant = 'a.*"\\😀';
    const own = await each.createSchedule({ template: { extras: JSON.stringify({ tenant }) } });
    const older = await each.createSchedule({ template: { extras: '{"context":{"tenant":"b"}}' } });
    each
      .expect((await each.store.list({ tenant, limit: 10 })).map(({ id }) => id))
      .toEqual([own.id, older.id]);
  });

  bench.it(
    'list searches the id, the name and the job name, in any case and without wildcards',
    async (each) => {
      const { id: named } = await each.createSchedule({ name: 'Weekly 100% Digest' });
      const { id: byJob } = await each.createSchedule({ template: { name: 'mail.digest' } });
      const { id: other } = await each.createSchedule();
      const found = async (search: string, after?: string): Promise<string[]> =>
        (await each.store.list({ search, after, limit: 10 })).map(({ id }) => id);
      each.expect(await found('DIGEST')).toEqual([named, byJob]);
      each.expect(await found('digest', named)).toEqual([byJob]);
      each.expect(await found('%')).toEqual([named]);
      each.expect(await found(other.slice(-20))).toEqual([other]);
    },
  );
}
