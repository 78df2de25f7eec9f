/** The options `from` and `until`, and the context and tags of a schedule's jobs, as an app sees them. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobContext,
  RatchetModule,
  Recurring,
  type RecurringContext,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { planFiring, FiringPlanner } from '../../../lib/schedules/occurrence-planner.js';
import { annotatedWrite } from '../../../lib/schedules/schedule-registration.js';
import { RuleCache } from '../../../lib/schedules/time/recurrence-rule.js';
import { Apps } from '../../support/module/app.js';
import { until } from '../../support/until.js';
import { StoreKit } from '../../support/store-kit.js';
import { type AppUnderTest, ListKit } from '../../support/testing/app.js';
import { nowMs, useVirtualTime } from '../../support/time.js';
import { scheduleSpec } from './schedule-fixture.js';
import { connectionOf } from '../../support/handler-app.js';

const HOUR_MS = 3_600_000;
const Ping = defineJob('dates.ping');
const Report = defineJob<{ tenant: string }>('dates.report', { tags: ({ tenant }) => [`tenant:${tenant}`] });

const request = new AsyncLocalStorage<object | undefined>();
const context = {
  capture: () => request.getStore(),
  run: (saved: unknown, _: unknown, next: () => Promise<unknown>) => request.run(saved as object, next),
};
const runs: { at: number | undefined; context: unknown; tags: readonly string[]; metadata: unknown }[] = [];

@Injectable()
class Handlers {
  @Job(Ping)
  ping(_: unknown, { recurrence, tags, metadata }: JobContext): void {
    runs.push({ at: recurrence?.scheduledFor.getTime(), context: request.getStore(), tags, metadata });
  }

  @Job(Report)
  @Recurring('@daily', { id: 'past', until: '2020-01-01', payload: { tenant: 'own' }, tags: ['given'] })
  report(_: { tenant: string }, ctx: JobContext): void {
    this.ping(undefined, ctx);
  }
}

describe.each([new ListKit(), new StoreKit()])('schedules in $name', (kit) => {
  let world: AppUnderTest;
  let recurring: RecurringScheduler;
  beforeAll(async () => {
    await kit.open();
    world = await kit.boot([Handlers], { context });
    recurring = world.app.get(RecurringScheduler);
  });
  afterEach(async () => {
    for await (const { id } of recurring.listAll({ origin: 'api' })) await recurring.delete(id);
    runs.length = 0;
  });
  afterAll(() => kit.close());

  /** Returns a function that gives the time some hours after the start of the test. */
  async function clock(): Promise<(hours: number) => Date> {
    const startMs = (await world.tester.now()).getTime();
    return (hours) => new Date(startMs + hours * HOUR_MS);
  }
  const ranAt = (): Date[] => runs.map(({ at }) => new Date(at!));

  it('an interval runs from exactly `from` to exactly `until`, and continues when `until` is extended', async () => {
    const at = await clock();
    const made = await recurring.create({ id: 'a', every: '1h', job: Ping, from: at(2.5), until: at(4.5) });
    expect(made).toMatchObject({ from: at(2.5), until: at(4.5), nextOccurrence: at(2.5), ended: false });
    await world.tester.drain({ within: '6h' });
    expect(ranAt()).toEqual([at(2.5), at(3.5), at(4.5)]);
    expect(await recurring.get('a')).toMatchObject({
      ended: true,
      nextOccurrence: undefined,
      fault: undefined,
    });

    await world.tester.travelTo(at(7));
    expect(await recurring.update('a', { until: at(8) })).toMatchObject({
      ended: false,
      nextOccurrence: at(7.5),
    });
    expect(await recurring.update('a', { until: at(7.2) })).toMatchObject({ ended: true });
    expect(await recurring.update('a', { until: null, from: null })).toMatchObject({
      from: undefined,
      until: undefined,
      nextOccurrence: at(7.5),
    });
  });

  it('resume keeps to the dates, and removing a future `from` starts the schedule now', async () => {
    const at = await clock();
    await recurring.create({ id: 'a', every: '1h', job: Ping, from: at(50), until: at(52) });
    await recurring.pause('a');
    await recurring.resume('a');
    expect((await recurring.get('a'))?.nextOccurrence).toEqual(at(50));
    expect((await recurring.update('a', { from: null })).nextOccurrence!.getTime()).toBeLessThan(
      at(1.1).getTime(),
    );
    await recurring.pause('a');
    await world.tester.travelTo(at(53));
    expect((await recurring.list({ search: 'PING' })).schedules).toMatchObject([
      { paused: true, ended: true },
    ]);
    await recurring.resume('a');
    expect(await world.tester.drain({ within: '1d' })).toEqual([]);
  });

  it.each([
    ['2040-03-31', '2040-03-31T04:00:00.000Z', '2040-04-01T03:59:59.999Z'],
    ['2040-03-11', '2040-03-11T05:00:00.000Z', '2040-03-12T03:59:59.999Z'],
    ['2040-03-11 02:30', '2040-03-11T07:00:00.000Z', undefined],
    ['2040-01-05T09:30:15.5', '2040-01-05T14:30:15.500Z', undefined],
    ['2040-01-05T09:30:00Z', '2040-01-05T09:30:00.000Z', undefined],
    ['2040-01-05T09:30+05:30', '2040-01-05T04:00:00.000Z', undefined],
  ])('reads %s in the time zone of the schedule', async (text, from, last = from) => {
    const timing = { expression: '@daily', timeZone: 'America/New_York' };
    const made = await recurring.create({ id: 'a', ...timing, job: Ping, from: text, until: text });
    expect(made).toMatchObject({ from: new Date(from), until: new Date(last) });
  });

  it('rejects invalid dates, and a range that ends before it starts', async () => {
    const create = (dates: object) => recurring.create({ id: 'a', every: '1h', job: Ping, ...dates });
    for (const value of ['2040-02-30', '03/04/2040', '2040-01-01T25:00', '', 5, null, new Date(Number.NaN)])
      await expect(create({ until: value })).rejects.toThrow(/until must be a Date or an ISO 8601 date/);
    await expect(create({ from: '2040-02-02', until: '2040-02-01' })).rejects.toThrow(
      'until "2040-02-01" cannot be earlier than from',
    );
    await create({ until: '2040-02-01' });
    await expect(recurring.update('a', { from: '2040-02-02' })).rejects.toThrow('cannot be later than until');
  });

  it('preview stops at `until`, and includes the whole of both days', async () => {
    const dates = { from: '2040-01-01', until: '2040-01-02' };
    const days = [new Date('2040-01-01T00:00Z'), new Date('2040-01-02T00:00Z')];
    expect(await recurring.preview('@daily', dates)).toEqual(days);
    expect(await recurring.preview({ every: '1d' }, dates)).toEqual(days);
  });

  it('a decorator with a past `until` boots as ended, has the tags of its @Job, and can be triggered', async () => {
    const row = (await connectionOf(world.app).schedules.byIds(['past'])).schedules[0]!;
    expect(await recurring.get('past')).toMatchObject({ ended: true, tags: ['tenant:own', 'given'] });
    await world.tester.register();
    expect((await recurring.get('past'))?.updatedAt).toEqual(row.updatedAt);
    await recurring.trigger('past');
    await world.tester.drain({ within: '1s' });
    expect(runs).toMatchObject([{ tags: ['tenant:own', 'given'], context: undefined }]);
  });

  it.each([
    ['its timing', { expression: '*/30 * * * *' }, undefined],
    ['its name and tags', { name: 'renamed', tags: ['a'] }, undefined],
    ['its job', { job: Ping }, { tenant: 'acme' }],
    ['its payload', { payload: 1 }, { tenant: 'acme' }],
  ])(
    'a schedule without a context gets one only with a job or payload, when a request changes %s',
    async (_, patch, expected) => {
      await recurring.create({ id: 'system', every: '1h', job: Ping });
      await request.run({ tenant: 'acme' }, () => recurring.update('system', patch));
      await recurring.trigger('system');
      await world.tester.drain({ within: '1s' });
      expect(runs[0]).toMatchObject({ context: expected });
    },
  );

  it("jobs carry the context of the call that last set the job or payload, and never an operator's", async () => {
    const at = await clock();
    const schedule = { id: 'a', every: '1h', job: Ping, overlap: 'queue', ifExists: 'replace' } as const;
    const upsert = (id: number) => request.run({ tenant: 'acme', id }, () => recurring.create(schedule));
    const { nextOccurrence } = await upsert(0);
    await world.tester.travelTo(at(0.5));
    await Promise.all(Array.from({ length: 40 }, (_, index) => upsert(index + 2)));
    expect((await upsert(1)).nextOccurrence).toEqual(nextOccurrence);
    await request.run({ user: 'operator' }, async () => {
      await recurring.pause('a');
      await recurring.resume('a');
      await recurring.update('a', { name: 'renamed by an operator' });
      await recurring.trigger('a');
      expect((await recurring.trigger('a')).outcome).toBe('waiting');
    });
    await recurring.update('a', { name: 'changed outside a request' });
    await world.tester.drain({ within: '45m' });
    await request.run({ tenant: 'globex' }, () => recurring.update('a', { job: Ping }));
    await world.tester.drain({ within: '1h' });
    const acme = { tenant: 'acme', id: 1 };
    expect(runs.map((run) => run.context)).toEqual([acme, acme, acme, { tenant: 'globex' }]);
    expect(runs[0]?.metadata ?? {}).not.toHaveProperty(['ratchet:extras']);
  });

  it('derived tags follow the payload of an update and of a trigger', async () => {
    await recurring.create({ id: 'a', every: '1h', job: Report, payload: { tenant: 'a' }, tags: ['x'] });
    expect((await recurring.update('a', { payload: { tenant: 'b' } })).tags).toEqual(['tenant:b', 'x']);
    expect((await recurring.update('a', { tags: ['y'] })).tags).toEqual(['tenant:b', 'y']);
    await recurring.trigger('a', { payload: { tenant: 'c' } });
    await world.tester.drain({ within: '90m' });
    expect(runs.map(({ tags }) => tags)).toEqual([
      ['tenant:c', 'y'],
      ['tenant:b', 'y'],
    ]);
    expect((await recurring.update('a', { job: Ping })).tags).toEqual(['y']);
  });
});

describe('a schedule with dates after an outage', () => {
  const hour = (hours: number): Date => new Date(Date.UTC(2030, 0, 1, hours));
  const rules = new RuleCache();
  const stored = (overrides: object) => ({
    ...scheduleSpec({ id: 'a', until: hour(3), ...overrides }),
    ...{ revision: '1', anchor: hour(0), nextAt: hour(1), lastAt: undefined, untold: 0 },
  });

  it.each([
    ['skip', []],
    ['once', [3]],
    [{ catchUp: 10 }, [1, 2, 3]],
  ])(
    'misfire %j applies to the occurrences up to `until`, and jitter stops there',
    async (misfire, hours) => {
      for (const expression of ['@every 1h', '@hourly']) {
        const schedule = stored({ expression, misfire, jitterMs: 60_000 });
        const times = await new FiringPlanner(rules, () => 0).count(
          schedule,
          hour(9),
          new AbortController().signal,
        );
        const firing = planFiring(schedule, times, hour(9), () => '', 0);
        expect(firing.runs.map(({ at }) => at)).toEqual(hours.map(hour));
        expect([times.count, firing.advanceTo, firing.runs.at(-1)?.delayMs ?? 0]).toEqual([3, undefined, 0]);
      }
    },
  );

  it('a deploy that changes only `until` keeps the overdue occurrence', () => {
    const row = stored({ expression: '@every 1h' });
    const write = annotatedWrite({ ...row, until: hour(20) }, row as never, hour(9), rules);
    expect(write).toMatchObject({ anchor: hour(0), nextAt: hour(1) });
  });
});

describe('a schedule with dates on a running node', () => {
  useVirtualTime();
  const apps = new Apps();
  afterEach(() => apps.closeAll());

  it("with the scope 'node' runs only at the times inside its dates", async () => {
    const from = new Date(nowMs() + 700);
    const seen: [string, Date][] = [];
    @Injectable()
    class Caches {
      @Recurring({ every: '1s' }, { id: 'once', scope: 'node', from, until: from })
      @Recurring({ every: '1s' }, { id: 'never', scope: 'node', until: '2020-01-01' })
      @Recurring({ every: '1s' }, { id: 'witness', scope: 'node', from: new Date(from.getTime() + 1_100) })
      refresh(ctx: RecurringContext): void {
        seen.push([ctx.scheduleId, ctx.scheduledFor]);
      }
    }
    const app = await apps.boot({
      imports: [RatchetModule.forRoot({ store: memoryStore() })],
      providers: [Caches],
    });
    await until(() => seen.some(([id]) => id === 'witness'));
    const others = seen.filter(([id]) => id !== 'witness');
    expect(others).toEqual([['once', from]]);
    expect(await app.get(RecurringScheduler).get('once')).toMatchObject({ ended: true });
  });

  it('fails the boot if `until` is earlier than `from`', async () => {
    @Injectable()
    class Wrong {
      @Recurring('@daily', { from: '2040-02-02', until: '2040-02-01' })
      run(): void {}
    }
    const imports = [RatchetModule.forRoot({ store: memoryStore() })];
    const boot = async () =>
      (await Test.createTestingModule({ imports, providers: [Wrong] }).compile()).init();
    await expect(boot()).rejects.toThrow('Wrong.run: until "2040-02-01" cannot be earlier than from');
  });
});
