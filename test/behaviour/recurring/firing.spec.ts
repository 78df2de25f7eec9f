import { describe, expect, it } from '@jest/globals';
import { type Misfire, type Overlap, type ScheduleSpec } from '../../../lib/jobs/definition/recurrence.js';
import { notifyScheduleDue } from '../../../lib/schedules/recurring-parts.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { deferred, type EngineNode } from '../../support/engine-node.js';
import { annotated, recurringOnAnyStore } from '../../support/recurring/recurring-fixture.js';
import { TEST_STORE } from '../../support/test-store.js';
import { isVirtualTime } from '../../support/time.js';
import { jobTemplate } from './schedule-fixture.js';

const SECOND_MS = 1_000;
const HOUR_MS = 3_600_000;
const msOf = (dates: readonly Date[]): number[] => dates.map((date) => date.getTime());
/** In hours after the first. */
const hours = (dates: readonly Date[]): number[] =>
  dates.map((date) => (date.getTime() - dates[0]!.getTime()) / HOUR_MS);

/** Also waits for the node's first check of the schedules, which would otherwise race with the changes of the test. */
async function start({ runtime, events }: EngineNode): Promise<void> {
  await Promise.all([events.next('schedules_looked'), runtime.start()]);
}

describe('firing recurring schedules', () => {
  const fixture = recurringOnAnyStore();

  it('runs each occurrence once at its planned time, and passes the occurrence to the method', async () => {
    const one = await fixture.node({
      handlers: { work: fixture.method() },
      schedules: [annotated({ id: 'tick', expression: '@every 1s', overlap: 'allow' })],
    });
    await start(one);
    await fixture.ran(3);
    const { anchor } = await fixture.row('tick');
    const [first, second, third] = fixture.runs;
    expect(first).toMatchObject({ id: 'tick', previous: undefined, missed: 0 });
    expect(first!.scheduledFor.getTime()).toBe(anchor.getTime() + SECOND_MS);
    expect(second).toMatchObject({ previous: first!.scheduledFor, missed: 0 });
    expect(second!.scheduledFor.getTime()).toBe(anchor.getTime() + 2 * SECOND_MS);
    expect(third).toMatchObject({ previous: second!.scheduledFor });
    for (const { startedAt, scheduledFor } of fixture.runs.slice(0, 3)) {
      const lateMs = startedAt.getTime() - scheduledFor.getTime();
      expect(lateMs).toBeGreaterThanOrEqual(0);
      if (isVirtualTime()) expect(lateMs).toBeLessThan(10);
    }
    const occurrences = await fixture.occurrences('tick');
    if (isVirtualTime()) expect(occurrences).toHaveLength(3);
    expect(occurrences.slice(0, 3)).toMatchObject([
      { scheduledFor: first!.scheduledFor, outcome: 'enqueued', jobId: first!.jobId },
      { scheduledFor: second!.scheduledFor, outcome: 'enqueued', jobId: second!.jobId },
      { scheduledFor: third!.scheduledFor, outcome: 'enqueued', jobId: third!.jobId },
    ]);
  });

  it('sets ctx.recurrence for a scheduled job of a @Job method, but not for an ordinary job', async () => {
    const seen: unknown[] = [];
    const one = await fixture.node({
      handlers: { work: (payload, { recurrence }) => void seen.push([payload, recurrence]) },
      schedules: [annotated({ id: 'a', expression: '@every 1h' }, { payload: '{"n":1}' })],
    });
    await start(one);
    const plain = one.events.next('settled');
    await one.enqueue({ payload: '{"n":2}' });
    await plain;
    await fixture.away('a', SECOND_MS);
    const settled = one.events.next('settled');
    notifyScheduleDue(one.messages);
    await settled;
    const { lastAt } = await fixture.row('a');
    expect(seen).toEqual([
      [{ n: 2 }, undefined],
      [{ n: 1 }, { scheduleId: 'a', scheduledFor: lastAt, previous: undefined, missed: 0 }],
    ]);
  });

  describe('after an outage of three hours over an hourly schedule', () => {
    it.each<[Misfire, number[], number[], number[]]>([
      ['skip', [], [], [0, 1, 2]],
      ['once', [2], [2], [0, 1]],
      [{ catchUp: 2 }, [1, 2], [1, 0], [0]],
      [{ catchUp: 9 }, [0, 1, 2], [0, 0, 0], []],
    ])(
      'misfire %j runs the occurrences %j with the missed counts %j, and records %j as missed',
      async (misfire, run, told, missed) => {
        const schedules = [annotated({ id: 'hourly', expression: '@every 1h', misfire })];
        const before = await fixture.node({ handlers: { work: fixture.method() }, schedules });
        await before.runtime.start();
        await before.runtime.close();
        await fixture.away('hourly', 2.5 * HOUR_MS);
        const after = await fixture.node({ handlers: { work: fixture.method() }, schedules });
        const looked = after.events.next('schedules_looked');
        await after.runtime.start();
        await looked;
        await fixture.ran(run.length);
        const occurrences = await fixture.occurrences('hourly');
        const all = hours(occurrences.map(({ scheduledFor }) => scheduledFor));
        expect(all).toEqual([0, 1, 2]);
        expect(
          fixture.runs.map(({ scheduledFor }) =>
            msOf(occurrences.map((each) => each.scheduledFor)).indexOf(scheduledFor.getTime()),
          ),
        ).toEqual(run);
        expect(fixture.runs.map((each) => each.missed)).toEqual(told);
        expect(all.filter((_, index) => occurrences[index]!.outcome === 'missed')).toEqual(missed);
        const { nextAt } = await fixture.row('hourly');
        expect(nextAt!.getTime() - occurrences[0]!.scheduledFor.getTime()).toBe(3 * HOUR_MS);
      },
    );

    it('misfire skip passes the missed count to the next run, even long after the outage', async () => {
      const schedules = [annotated({ id: 'hourly', expression: '@every 1h', misfire: 'skip' })];
      const one = await fixture.node({ handlers: { work: fixture.method() }, schedules });
      await start(one);
      const looked = one.events.next('schedules_looked', ({ due }) => due === 1);
      await fixture.away('hourly', 2.5 * HOUR_MS);
      notifyScheduleDue(one.messages);
      await looked;
      expect(fixture.runs).toEqual([]);
      // While the first job is live, the next occurrence would be skipped.
      const ended = one.events.next('schedule_job_ended');
      one.jobs.travel(HOUR_MS / 2);
      notifyScheduleDue(one.messages);
      await ended;
      expect(fixture.runs).toMatchObject([{ missed: 3 }]);
      one.jobs.travel(1.5 * HOUR_MS);
      notifyScheduleDue(one.messages);
      await fixture.ran(2);
      expect(fixture.runs[1]).toMatchObject({ missed: 0, previous: fixture.runs[0]!.scheduledFor });
    });

    it('an occurrence that is on time runs normally, in addition to what the misfire policy runs', async () => {
      const one = await fixture.node({
        handlers: { work: fixture.method() },
        schedules: [
          annotated({ id: 'once', expression: '@every 1h', misfire: 'once' }),
          annotated({ id: 'catch up', expression: '@every 1h', misfire: { catchUp: 1 } }),
        ],
      });
      await start(one);
      for (const id of ['once', 'catch up']) await fixture.away(id, 3 * HOUR_MS + SECOND_MS);
      notifyScheduleDue(one.messages);
      await fixture.ran(3);
      const of = (id: string): number[] =>
        fixture.runs.filter((run) => run.id === id).map(({ missed }) => missed);
      expect([of('once'), of('catch up')]).toEqual([[3], [2, 0]]);
    });

    it('catches up quickly and with few rows when a per-second schedule has missed a month', async () => {
      const one = await fixture.node({
        handlers: { work: fixture.method() },
        schedules: [annotated({ id: 'tick', expression: '@every 1s', misfire: 'once' })],
      });
      await start(one);
      await fixture.ran(1);
      const before = fixture.runs.length;
      await fixture.away('tick', 30 * 24 * HOUR_MS);
      notifyScheduleDue(one.messages);
      await fixture.ran(before + 1);
      // Those of the seconds that the node has been there for are on time, and run.
      const { missed } = fixture.runs[before]!;
      expect(missed).toBeLessThanOrEqual(30 * 86_400);
      expect(missed).toBeGreaterThan(30 * 86_400 - 12);
      expect((await fixture.occurrences('tick')).length).toBeLessThan(100);
    });
  });

  describe('while a job of the schedule is live', () => {
    /** Occurrences, some hours late, come with the first; each look of the node is one more. */
    async function busy(overlap: Overlap, maxRetries = 0) {
      const gate = deferred();
      const failing = { fails: maxRetries > 0 };
      const one = await fixture.node({
        handlers: {
          work: {
            policy: { maxRetries, backoff: { type: 'fixed', delay: '1h', jitter: 0 } },
            run: fixture.method(async () => {
              if (failing.fails) throw new TypeError('not now');
              await gate.promise;
            }),
          },
        },
        schedules: [
          annotated(
            { id: 'a', expression: '@every 1h', overlap },
            { maxRetries: maxRetries > 0 ? undefined : 0 },
          ),
        ],
      });
      await start(one);
      await fixture.away('a', SECOND_MS);
      notifyScheduleDue(one.messages);
      await fixture.ran(1);
      let hoursAhead = 0;
      const nextHour = async (): Promise<void> => {
        const looked = one.events.next('schedules_looked', ({ due }) => due === 1);
        one.jobs.travel((hoursAhead += 1) * HOUR_MS);
        notifyScheduleDue(one.messages);
        await looked;
      };
      return { one, gate, failing, nextHour };
    }

    it('overlap skip records and reports the next occurrence as skipped, and runs occurrences again after the job ends', async () => {
      const { one, gate, nextHour } = await busy('skip');
      const skipped = one.events.next('schedule_skipped');
      await nextHour();
      const [first, second] = await fixture.occurrences('a');
      expect([first!.outcome, second!.outcome]).toEqual(['enqueued', 'skipped']);
      expect(await skipped).toEqual({
        scheduleId: 'a',
        scheduledFor: second!.scheduledFor,
        reason: 'overlap',
      });
      const ended = one.events.next('schedule_job_ended');
      gate.resolve();
      await ended;
      await nextHour();
      await fixture.ran(2);
      expect(fixture.runs[1]).toMatchObject({ previous: first!.scheduledFor, missed: 0 });
    });

    it('overlap skip also skips an occurrence while the job waits for a retry', async () => {
      const { one, failing, nextHour } = await busy('skip', 3);
      await one.events.next('settled', ({ outcome }) => outcome === 'retried');
      failing.fails = false;
      const skipped = one.events.next('schedule_skipped');
      await nextHour();
      await skipped;
      expect((await fixture.occurrences('a')).map(({ outcome }) => outcome)).toEqual(['enqueued', 'skipped']);
    });

    it('overlap allow runs later occurrences in parallel with the job', async () => {
      const { gate, nextHour } = await busy('allow');
      await nextHour();
      await nextHour();
      await fixture.ran(3);
      gate.resolve();
      expect(hours(fixture.runs.map(({ scheduledFor }) => scheduledFor))).toEqual([0, 1, 2]);
    });

    it('overlap queue runs later occurrences in order, each as soon as the previous job has ended', async () => {
      const { one, gate, nextHour } = await busy('queue');
      for (let n = 0; n < 3; n += 1) await nextHour();
      expect((await fixture.occurrences('a')).map(({ outcome }) => outcome)).toEqual([
        'enqueued',
        'waiting',
        'waiting',
        'waiting',
      ]);
      const lives: number[] = [];
      one.events.on('schedule_fired', () => lives.push(one.runtime.running));
      gate.resolve();
      await fixture.ran(4);
      expect(hours(fixture.runs.map(({ scheduledFor }) => scheduledFor))).toEqual([0, 1, 2, 3]);
      expect(fixture.runs.slice(1).map(({ previous }) => previous)).toEqual(
        fixture.runs.slice(0, 3).map(({ scheduledFor }) => scheduledFor),
      );
      expect(Math.max(...lives)).toBeLessThanOrEqual(1);
      expect((await fixture.occurrences('a')).map(({ outcome }) => outcome)).not.toContain('waiting');
    });
  });

  it('repeats a firing whose reply was lost, and runs no occurrence twice', async () => {
    const one = await fixture.node({
      handlers: { work: fixture.method() },
      schedules: [
        annotated({ id: 'a', expression: '@every 1h', overlap: 'allow' }),
        annotated({ id: 'b', expression: '@every 1h', overlap: 'allow' }),
      ],
    });
    await start(one);
    await fixture.away('a', SECOND_MS);
    await fixture.away('b', SECOND_MS);
    let lost = 0;
    one.debug.at('recurring.fired', () => {
      lost += 1;
      return lost > 1 ? undefined : Promise.reject(new StoreError('unknown', 'STORE_FAULT: cut', undefined));
    });
    const fault = one.events.next('fault', ({ where }) => where === 'recurring schedules');
    const recovered = one.events.next('recovered', ({ where }) => where === 'recurring schedules');
    notifyScheduleDue(one.messages);
    await fault;
    await recovered;
    await fixture.ran(2);
    await fixture.away('a', SECOND_MS);
    notifyScheduleDue(one.messages);
    await fixture.ran(3);
    expect(fixture.runs.map(({ id }) => id).sort()).toEqual(['a', 'a', 'b']);
    expect([await fixture.occurrences('a'), await fixture.occurrences('b')].flat()).toHaveLength(3);
  });

  it('marks a schedule with an invalid row as broken with the cause, and runs the other schedules', async () => {
    const cases: [id: string, changes: Partial<ScheduleSpec>, fault: RegExp][] = [
      ['bad rule', { expression: 'at dawn' }, /RECURRING_BAD_EXPRESSION.*at dawn/],
      ['bad zone', { timeZone: 'Mars/Base' }, /RECURRING_BAD_TIME_ZONE.*Mars\/Base/],
    ];
    // The memory store has no rows that someone could damage, so it does not check their format.
    if (TEST_STORE !== 'memory')
      cases.push(['bad backoff', { template: jobTemplate({ backoff: 'soon' as never }) }, /backoff/]);
    const one = await fixture.node({
      handlers: { work: fixture.method() },
      schedules: [...cases.map(([id]) => id), 'good'].map((id) => annotated({ id, expression: '@every 1h' })),
    });
    await start(one);
    const broken = one.count('schedule_broken', cases.length);
    for (const [id, changes] of cases) await fixture.away(id, SECOND_MS, changes);
    await fixture.away('good', SECOND_MS);
    notifyScheduleDue(one.messages);
    await Promise.all([fixture.ran(1), broken]);
    expect(fixture.runs).toMatchObject([{ id: 'good' }]);
    for (const [id, , fault] of cases)
      expect(await fixture.row(id)).toMatchObject({ fault: expect.stringMatching(fault), nextAt: undefined });
    const lines = fixture.logs.filter(({ level }) => level === 'error').map(({ line }) => line);
    expect(lines).toHaveLength(cases.length);
    expect(lines.join('\n')).toMatch(/The recurring schedule "bad rule" is broken/);
    // From then on nobody looks at them, and a start of the node mends what its code says.
    await one.runtime.close();
    const next = await fixture.node({
      handlers: { work: fixture.method() },
      schedules: [annotated({ id: 'bad rule', expression: '@every 1h' })],
    });
    await next.runtime.start();
    expect(await fixture.row('bad rule')).toMatchObject({ fault: undefined, nextAt: expect.any(Date) });
  });

  it('enqueues the job of a schedule whose handler no node has, and runs the other schedules', async () => {
    const one = await fixture.node({
      handlers: { work: fixture.method() },
      schedules: [
        annotated({ id: 'nobody', expression: '@every 1h' }, { name: 'gone' }),
        annotated({ id: 'good', expression: '@every 1h' }),
      ],
    });
    await start(one);
    await fixture.away('nobody', SECOND_MS);
    await fixture.away('good', SECOND_MS);
    notifyScheduleDue(one.messages);
    await fixture.ran(1);
    expect(fixture.runs).toMatchObject([{ id: 'good' }]);
    expect(await fixture.row('nobody')).toMatchObject({ served: false, liveJobs: 1 });
  });
});
