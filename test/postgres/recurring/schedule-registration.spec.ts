import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { type AnnotatedSchedule, type ScheduleSpec } from '../../../lib/jobs/definition/recurrence.js';
import { type EngineEventMap, EngineEvents } from '../../../lib/events/engine-events.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { postgresScheduleStore } from '../../../lib/stores/postgres/schedules/postgres-schedule-store.js';
import { ScheduleRegistration } from '../../../lib/schedules/schedule-registration.js';
import { RuleCache } from '../../../lib/schedules/time/recurrence-rule.js';
import { type ScheduleRow, type ScheduleStore } from '../../../lib/store/schedules/schedule-store.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { testLogger } from '../../support/test-logger.js';
import { createStore } from '../../support/store.js';
import { jobTemplate, scheduleSpec } from '../../behaviour/recurring/schedule-fixture.js';

const HOUR_MS = 3_600_000;

function annotated(spec: Partial<ScheduleSpec> & { readonly id: string }): AnnotatedSchedule {
  const full = scheduleSpec(spec);
  return {
    spec: full,
    jobName: full.template.name,
    takesPayload: false,
  };
}

describe('registering @Recurring schedules', () => {
  let database: TestDatabase;
  let jobs: PostgresJobStore;
  let store: ScheduleStore;

  beforeAll(async () => {
    database = await createTestDatabase();
    jobs = createStore(database.url);
    await jobs.open();
    store = postgresScheduleStore(jobs.session);
  });
  afterEach(async () => {
    jobs.travel(0);
    await database.query('truncate ratchet.schedule, ratchet.occurrence, ratchet.job, ratchet.node');
  });
  afterAll(async () => {
    await jobs.close();
    await database.drop();
  });

  async function register(
    schedules: readonly AnnotatedSchedule[],
    on: ScheduleStore = store,
  ): Promise<{ lines: string[]; told: EngineEventMap['schedules_registered'] | undefined }> {
    const events = new EngineEvents();
    const lines: string[] = [];
    let told: EngineEventMap['schedules_registered'] | undefined;
    events.on('schedules_registered', (event) => (told = event));
    const say = (line: string): void => void lines.push(line);
    await new ScheduleRegistration({
      store: on,
      rules: new RuleCache(),
      events,
      logger: testLogger({ log: say, warn: say, error: say }),
      until: (_what, step) => step(),
    }).register(schedules);
    return { lines, told };
  }
  async function row(id: string): Promise<ScheduleRow> {
    return (await store.byIds([id])).schedules[0]!;
  }
  const setNext = (id: string, sql: string): Promise<unknown> =>
    database.query(`update ratchet.schedule set next_at = ${sql} where id = $1`, [id]);

  it('makes a new schedule due at its next occurrence, and not earlier', async () => {
    const { lines, told } = await register([annotated({ id: 'hourly' })]);
    const { nextAt, anchor, lastAt } = await row('hourly');
    const now = await store.now();
    expect(nextAt!.getTime()).toBeGreaterThan(now.getTime());
    expect(nextAt!.getTime() % HOUR_MS).toBe(0);
    expect(nextAt!.getTime() - now.getTime()).toBeLessThanOrEqual(HOUR_MS);
    expect(now.getTime() - anchor.getTime()).toBeLessThan(10_000);
    expect(lastAt).toBeUndefined();
    expect(told).toEqual({ created: ['hourly'], changed: [], unchanged: 0 });
    expect(lines).toEqual(['This node registered 1 recurring schedule. 1 schedule is new: "hourly".']);
  });

  it('starts an interval at the time of the registration', async () => {
    await register([annotated({ id: 'often', expression: '@every 90m' })]);
    const { nextAt, anchor } = await row('often');
    expect(nextAt!.getTime() - anchor.getTime()).toBe(90 * 60_000);
  });

  it('leaves an unchanged schedule alone, so that missed occurrences are still detected', async () => {
    const one = annotated({
      id: 'hourly',
      misfire: { catchUp: 3 },
      template: jobTemplate({
        payload: '{"b":1.0,  "a":[{"x":null}]}',
        tags: ['t'],
        backoff: { type: 'fixed', delayMs: 5, maxDelayMs: 5, jitter: 0 },
        timeoutMs: 10,
      }),
    });
    await register([one]);
    await setNext('hourly', "next_at - interval '5 hours'");
    const before = await row('hourly');
    expect((await register([one])).told).toEqual({ created: [], changed: [], unchanged: 1 });
    expect(await row('hourly')).toEqual(before);
  });

  it('updates a schedule in place and keeps its due time when its times have not changed', async () => {
    await register([annotated({ id: 'hourly' })]);
    await setNext('hourly', "next_at - interval '5 hours'");
    const before = await row('hourly');
    const { told, lines } = await register([
      annotated({
        id: 'hourly',
        name: 'Every hour',
        overlap: 'queue',
        template: jobTemplate({ payload: '{"a":1}' }),
      }),
    ]);
    expect(told).toEqual({ created: [], changed: ['hourly'], unchanged: 0 });
    expect(lines).toEqual(['This node registered 1 recurring schedule. 1 schedule is changed: "hourly".']);
    const after = await row('hourly');
    expect(after).toMatchObject({ name: 'Every hour', overlap: 'queue', createdAt: before.createdAt });
    expect([after.nextAt, after.anchor]).toEqual([before.nextAt, before.anchor]);
    expect(after.revision).not.toBe(before.revision);
  });

  it('applies changed times from now on, so nothing runs because of the deploy', async () => {
    await register([annotated({ id: 'hourly' })]);
    await setNext('hourly', "next_at - interval '5 hours'");
    await register([annotated({ id: 'hourly', timeZone: 'Asia/Kolkata' })]);
    const { nextAt } = await row('hourly');
    expect(nextAt!.getTime()).toBeGreaterThan((await store.now()).getTime());
    // Half an hour off.
    expect(nextAt!.getTime() % HOUR_MS).toBe(HOUR_MS / 2);
  });

  it.each<[string, Partial<ScheduleSpec>]>([
    ['disabled', { enabled: false }],
    ['of scope node', { scope: 'node' }],
  ])(
    'never makes a schedule due while it is %s, and starts it from now when that changes',
    async (_what, off) => {
      await register([annotated({ id: 'a', ...off })]);
      expect((await row('a')).nextAt).toBeUndefined();
      await register([annotated({ id: 'a' })]);
      expect((await row('a')).nextAt!.getTime()).toBeGreaterThan((await store.now()).getTime());
      await register([annotated({ id: 'a', ...off })]);
      expect((await row('a')).nextAt).toBeUndefined();
    },
  );

  it('keeps a paused schedule paused when its definition changes', async () => {
    await register([annotated({ id: 'a' })]);
    await store.mark('a', (await row('a')).revision, { kind: 'paused' });
    await register([annotated({ id: 'a', expression: '*/5 * * * *' })]);
    expect(await row('a')).toMatchObject({ paused: true, nextAt: undefined, expression: '*/5 * * * *' });
  });

  it('starts a removed schedule from now when it is declared again', async () => {
    await register([annotated({ id: 'a' })]);
    await setNext('a', "next_at - interval '5 hours'");
    await store.sweep(0);
    expect(await store.sweep(0)).toEqual(['a']);
    await register([annotated({ id: 'a' })]);
    const { nextAt, removedAt } = await row('a');
    expect(removedAt).toBeUndefined();
    expect(nextAt!.getTime()).toBeGreaterThan((await store.now()).getTime());
  });

  it('repairs a broken schedule from the definition in the code', async () => {
    await register([annotated({ id: 'a' })]);
    await database.query(`update ratchet.schedule set expression = 'broken', backoff = '7' where id = 'a'`);
    await store.mark('a', (await row('a')).revision, { kind: 'broken', fault: 'no rule' });
    expect((await register([annotated({ id: 'a' })])).told).toMatchObject({ changed: ['a'] });
    expect(await row('a')).toMatchObject({ fault: undefined, expression: '0 * * * *' });
    expect((await row('a')).nextAt!.getTime()).toBeGreaterThan((await store.now()).getTime());
  });

  it('rejects the id of a schedule that RecurringScheduler created, and names both schedules', async () => {
    const spec = scheduleSpec({ id: 'digest', name: 'Digest of Ann', origin: 'api', owner: undefined });
    await store.write([{ spec, revision: undefined, anchor: new Date(), nextAt: undefined }]);
    await expect(register([annotated({ id: 'digest', owner: 'ReportJobs.daily' })])).rejects.toMatchObject({
      code: 'RECURRING_SCHEDULE_ID_TAKEN',
      message: expect.stringMatching(
        /ReportJobs\.daily: The id "digest" is already used by the schedule "Digest of Ann"/,
      ),
    });
    expect(await row('digest')).toMatchObject({ origin: 'api', name: 'Digest of Ann' });
  });

  it('creates and changes each schedule once when twenty nodes register at the same time', async () => {
    const ids = Array.from({ length: 30 }, (_, n) => `s${n}`);
    const all = (overrides: Partial<ScheduleSpec>): AnnotatedSchedule[] =>
      ids.map((id) => annotated({ id, ...overrides }));
    const nodes = (schedules: AnnotatedSchedule[]): Promise<{ told: unknown; lines: string[] }[]> =>
      Promise.all(
        Array.from({ length: 20 }, (_, n) => register(n % 2 === 0 ? schedules : schedules.toReversed())),
      );
    const created = (await nodes(all({}))).flatMap(
      ({ told }) => (told as EngineEventMap['schedules_registered']).created,
    );
    expect(created.toSorted()).toEqual(ids.toSorted());
    const rows = new Map((await store.byIds(ids)).schedules.map((each) => [each.id, each.nextAt]));
    const changed = (await nodes(all({ jitterMs: 5 }))).flatMap(
      ({ told }) => (told as EngineEventMap['schedules_registered']).changed,
    );
    expect(changed.toSorted()).toEqual(ids.toSorted());
    for (const { id, nextAt, jitterMs } of (await store.byIds(ids)).schedules) {
      expect([nextAt, jitterMs]).toEqual([rows.get(id), 5]);
    }
  });

  it('creates the schedule once when the reply to the write is lost', async () => {
    let lost = false;
    const flaky = new Proxy(store, {
      get(target, key) {
        const value: unknown = Reflect.get(target, key, target);
        if (typeof value !== 'function') return value;
        if (key !== 'write') return value.bind(target) as unknown;
        return async (...given: Parameters<ScheduleStore['write']>) => {
          const answer = await target.write(...given);
          if (lost) return answer;
          lost = true;
          return target.write(...given);
        };
      },
    });
    await register([annotated({ id: 'a' })], flaky);
    expect(await row('a')).toMatchObject({ id: 'a' });
    expect((await store.list({ limit: 10 })).length).toBe(1);
  });

  it('fails with a retryable error when other nodes keep writing conflicting definitions', async () => {
    const contended = {
      byIds: () => Promise.resolve({ now: new Date(), schedules: [] }),
      write: () => Promise.resolve(['conflict']),
    } as unknown as ScheduleStore;
    await expect(register([annotated({ id: 'a' })], contended)).rejects.toMatchObject({
      code: 'RECURRING_REGISTRATION_CONTENDED',
      retryable: true,
    });
  });

  it('does not query the store in a process without schedules', async () => {
    const nobody = {} as unknown as ScheduleStore;
    expect(await register([], nobody)).toEqual({ lines: [], told: undefined });
  });
});
