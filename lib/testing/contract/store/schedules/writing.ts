/** Cases for schedules: writing, changing, reading and listing schedules. */
import { uuidv7 } from 'uuidv7';
import type {
  ScheduleSnapshot,
  ScheduleSpec,
  ScheduleWrite,
} from '../../../../store/schedules/schedule-store.js';
import type { ScheduleBench } from './bench.js';

export function describeWriting(bench: ScheduleBench): void {
  bench.it('a schedule is read back with all the fields that were written', async (each) => {
    const spec = each.spec({
      origin: 'annotation',
      owner: 'Reports.daily',
      misfire: { catchUp: 7 },
      overlap: 'queue',
      jitterMs: 1_500,
      businessKey: `key-${uuidv7()}`,
      template: {
        payload: '{"a": [1, "ü"], "n": null}',
        priority: 4,
        version: 3,
        maxRetries: 2,
        backoff: { type: 'fixed', delayMs: 10, maxDelayMs: 20, jitter: 0.5 },
        timeoutMs: 99_000,
        tags: ['one', 'a "two"'],
      },
    });
    const write = { spec, revision: undefined, anchor: each.at(-5), nextAt: each.at(90_000) };
    each.expect(await each.store.write([write])).toEqual(['written']);
    const { payload, ...template } = spec.template;
    const row = await each.row(spec.id);
    each.expect(row).toMatchObject({
      ...spec,
      template,
      anchor: write.anchor,
      nextAt: write.nextAt,
      lastAt: undefined,
      paused: false,
      removedAt: undefined,
      fault: undefined,
      liveJobs: 0,
      waiting: 0,
    });
    each.expect(JSON.parse(row.template.payload)).toEqual(JSON.parse(payload));
  });

  bench.it(
    'a schedule is read back with omitted fields undefined, and with a payload of any size unchanged',
    async (each) => {
      const large = JSON.stringify({ text: 'x'.repeat(50_000) });
      for (const payload of ['null', '"text"', large]) {
        const row = await each.createSchedule({ template: { payload } });
        each.expect(JSON.parse(row.template.payload)).toEqual(JSON.parse(payload));
        each.expect(row.template.backoff).toBe(undefined);
        each.expect(row.template.maxRetries).toBe(undefined);
        each.expect(row.businessKey).toBe(undefined);
      }
    },
  );

  bench.it('find returns the stored fields of a schedule by its id or its business key', async (each) => {
    const businessKey = `key-${uuidv7()}`;
    const { id } = await each.createSchedule({ businessKey });
    const row = await each.row(id);
    for (const key of [{ id }, { businessKey }]) {
      const found = await each.store.find(key);
      each.expect(found.now >= row.createdAt).toBe(true);
      each.expect(found.row).toMatchObject({ id, businessKey, revision: row.revision, nextAt: row.nextAt });
      each.expect(row).toMatchObject({ ...found.row });
    }
    each.expect((await each.store.find({ id: businessKey })).row).toBe(undefined);
    each.expect((await each.store.find({ businessKey: id })).row).toBe(undefined);
  });

  bench.it(
    'a write with wantsRow answers with "written", or with the row that byIds returns',
    async (each) => {
      const write = async (one: ScheduleWrite): Promise<void> => {
        const [outcome] = await each.store.write([{ ...one, wantsRow: true }]);
        if (outcome === 'written') return;
        each.expect((outcome as ScheduleSnapshot).row).toEqual(await each.row(one.spec.id));
      };
      const spec = each.spec({ overlap: 'queue' });
      await write({ spec, revision: undefined, anchor: each.now, nextAt: each.now });
      const change = async (changes: Partial<ScheduleSpec>): Promise<void> => {
        const { revision, anchor } = await each.row(spec.id);
        await write({ spec: { ...spec, ...changes }, revision, anchor, nextAt: 'keep' });
      };
      await each.createLiveJob(spec.id);
      await change({ name: 'with a job' });
      await each.fire(spec.id, [each.run(each.at(-1_000), { ifBusy: 'wait' })]);
      await change({ name: 'with a waiting run' });
      each.expect(await each.row(spec.id)).toMatchObject({ liveJobs: 1, waiting: 1 });
      await change({ from: each.at(60_000) });
      each.expect((await each.row(spec.id)).waiting).toBe(0);
    },
  );

  bench.it('only one write succeeds when 20 callers insert the same schedule concurrently', async (each) => {
    const specs = Array.from({ length: 10 }, () => each.spec());
    const writes = specs.map((spec) => ({ spec, revision: undefined, anchor: each.now, nextAt: each.now }));
    const answers = await Promise.all(
      Array.from({ length: 20 }, (_, index) =>
        each.store.write(index % 2 === 0 ? writes : [...writes].reverse()),
      ),
    );
    const outcomes = answers.flat();
    each.expect(outcomes.filter((outcome) => outcome === 'written').length).toBe(specs.length);
    each.expect(outcomes.filter((outcome) => outcome === 'conflict').length).toBe(19 * specs.length);
    each.expect((await each.store.byIds(specs.map(({ id }) => id))).schedules.length).toBe(specs.length);
  });

  bench.it('a write replaces a schedule only if it passes the current revision', async (each) => {
    const row = await each.createSchedule();
    const write = (revision: string | undefined, name: string): ScheduleWrite => ({
      spec: { ...row, name },
      revision,
      anchor: row.anchor,
      nextAt: each.at(1),
    });
    const other = each.spec();
    const answer = await each.store.write([
      write(row.revision, 'second'),
      { spec: other, revision: undefined, anchor: each.now, nextAt: undefined },
      { ...write('1', 'stale'), spec: each.spec() },
    ]);
    each.expect(answer).toEqual(['written', 'written', 'conflict']);
    each.expect(await each.row(row.id)).toMatchObject({ name: 'second', nextAt: each.at(1) });
    each.expect(await each.store.write([write(row.revision, 'third')])).toEqual(['conflict']);
    each.expect(await each.store.write([write(undefined, 'fourth')])).toEqual(['conflict']);
    each.expect((await each.row(row.id)).name).toBe('second');
  });

  bench.it(
    'a write with nextAt "keep" keeps the due time, even if the schedule was fired since it was read',
    async (each) => {
      const row = await each.createSchedule();
      await each.fire(row.id, [], { advanceTo: each.at(5_000) });
      const write = { spec: row, revision: row.revision, anchor: row.anchor, nextAt: 'keep' } as const;
      each.expect(await each.store.write([write])).toEqual(['written']);
      each.expect((await each.row(row.id)).nextAt).toEqual(each.at(5_000));
    },
  );

  bench.it('a schedule cannot take a business key while another schedule holds it', async (each) => {
    const businessKey = `key-${uuidv7()}`;
    const first = await each.createSchedule({ businessKey });
    const second = await each.createSchedule();
    const third = each.spec({ businessKey });
    const outcomes = await each.store.write([
      { spec: { ...second, businessKey }, revision: second.revision, anchor: each.now, nextAt: each.now },
      { spec: third, revision: undefined, anchor: each.now, nextAt: each.now },
      { spec: { ...first, name: 'again' }, revision: first.revision, anchor: each.now, nextAt: each.now },
    ]);
    each.expect(outcomes).toEqual([{ heldBy: first.id }, { heldBy: first.id }, 'written']);
    each.expect((await each.store.find({ businessKey })).row?.id).toBe(first.id);
    each.expect((await each.row(second.id)).businessKey).toBe(undefined);
    await each.store.delete([first.id]);
    const last = { spec: third, revision: undefined, anchor: each.now, nextAt: each.now };
    each.expect(await each.store.write([last])).toEqual(['written']);
  });

  bench.it(
    'only one schedule gets a business key when several request it in one call or concurrently',
    async (each) => {
      const writes = Array.from({ length: 6 }, () => ({
        spec: each.spec({ businessKey: `key of ${each.lane}` }),
        revision: undefined,
        anchor: each.now,
        nextAt: each.now,
      }));
      const outcomes = await Promise.all([
        each.store.write(writes.slice(0, 3)),
        each.store.write(writes.slice(3)),
      ]);
      each.expect(outcomes.flat().filter((outcome) => outcome === 'written').length).toBe(1);
    },
  );

  bench.it(
    'mark pauses, resumes or marks a schedule as broken only if it is given the current revision',
    async (each) => {
      const row = await each.createSchedule();
      const otherRevision = row.revision === '1' ? '2' : '1';
      each.expect(await each.store.mark(row.id, otherRevision, { kind: 'paused' })).toBe(false);
      each.expect(await each.store.mark(row.id, row.revision, { kind: 'paused' })).toBe(true);
      const paused = await each.row(row.id);
      each.expect(paused).toMatchObject({ paused: true, nextAt: undefined });
      each.expect(await each.due(row.id)).toBe(undefined);
      each.expect(await each.store.mark(row.id, row.revision, { kind: 'broken', fault: 'late' })).toBe(false);

      const resume = { kind: 'resumed', nextAt: each.at(-1) } as const;
      each.expect(await each.store.mark(row.id, paused.revision, resume)).toBe(true);
      const resumed = await each.row(row.id);
      each.expect(resumed).toMatchObject({ paused: false, nextAt: each.at(-1) });

      const broken = { kind: 'broken', fault: 'no such zone' } as const;
      each.expect(await each.store.mark(row.id, resumed.revision, broken)).toBe(true);
      const marked = await each.row(row.id);
      each.expect(marked).toMatchObject({ fault: 'no such zone', nextAt: undefined });
      const write = { spec: row, revision: marked.revision, anchor: each.now, nextAt: each.now };
      each.expect(await each.store.write([write])).toEqual(['written']);
      each.expect((await each.row(row.id)).fault).toBe(undefined);
    },
  );

  bench.it('a paused schedule stays paused when it is written again', async (each) => {
    const row = await each.createSchedule();
    await each.store.mark(row.id, row.revision, { kind: 'paused' });
    const { revision } = await each.row(row.id);
    await each.store.write([{ spec: row, revision, anchor: each.now, nextAt: undefined }]);
    each.expect((await each.row(row.id)).paused).toBe(true);
  });

  bench.it('lists schedules page by page, filtered by tag and by origin', async (each) => {
    const tag = `tag-${uuidv7()}`;
    const rows = [];
    for (const origin of ['api', 'annotation', 'api'] as const) {
      rows.push(await each.createSchedule({ origin, template: { tags: ['every', tag] } }));
    }
    const ids = rows.map(({ id }) => id).sort();
    const idsOf = async (request: object): Promise<string[]> =>
      (await each.store.list({ tag, limit: 10, ...request })).map(({ id }) => id);
    each.expect(await idsOf({})).toEqual(ids);
    each.expect(await idsOf({ limit: 2 })).toEqual(ids.slice(0, 2));
    each.expect(await idsOf({ after: ids[1] })).toEqual(ids.slice(2));
    each.expect(await idsOf({ origin: 'annotation' })).toEqual([rows[1]?.id]);
    each.expect(await idsOf({ tag: 'nobody has it' })).toEqual([]);
  });

  bench.it(
    'a schedule reports whether a node has its handler, and counts its live jobs and waiting occurrences',
    async (each) => {
      const served = await each.createSchedule({ overlap: 'queue' });
      const unserved = await each.createSchedule({ template: { name: 'nobody.has.it' } });
      await each.createLiveJob(served.id);
      await each.store.trigger({ id: served.id, jobId: uuidv7(), ifBusy: 'wait' });
      each.expect(await each.row(served.id)).toMatchObject({ served: true, liveJobs: 1, waiting: 1 });
      each.expect(await each.row(unserved.id)).toMatchObject({ served: false, liveJobs: 0, waiting: 0 });
      each.expect((await each.nodes.nodes()).find(({ id }) => id === each.node.id)?.schedules).toEqual([]);
    },
  );

  bench.it(
    'the store reports its time in whole milliseconds, including the offset set by travel()',
    async (each) => {
      await each.later(86_400_000, async () => {
        const [own, reported] = [await each.store.now(), (await each.store.byIds([])).now];
        for (const time of [own, reported]) {
          const ahead = time.getTime() - each.now.getTime();
          each.expect(ahead >= 86_400_000 && ahead < 86_400_000 + 60_000).toBe(true);
          each.expect(Number.isInteger(time.getTime())).toBe(true);
        }
      });
    },
  );
}
