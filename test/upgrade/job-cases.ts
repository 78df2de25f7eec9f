/** The jobs and schedules that a release left behind (fill.mjs) finish correctly after the upgrade, on any store. */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobContext,
  type JobHandle,
  JobScheduler,
  OnJobFailure,
  type PayloadOf,
  RatchetBuckets,
  RatchetModule,
  Recurring,
  type RecurringContext,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { type AppDatabase } from './app-database.mjs';
import { type Fixture } from './fixtures.js';

const Sum = defineJob<{ a: number; b: number; text?: string }, { sum: number; text?: string }>('upgrade.sum');
const Flaky = defineJob<object, string>('upgrade.flaky');
const Broken = defineJob<{ n: number; text?: string }, string>('upgrade.broken');
const Hold = defineJob<{ text?: string }, number>('upgrade.hold');
const Ahead = defineJob<{ hold: boolean }, string>('upgrade.ahead', { lane: 'ahead' });
const Next = defineJob<{ since: string }, string>('upgrade.next');

const LARGE = 'large '.repeat(400);

/** The handlers of the app that filled the database (fill.mjs), a version later: nothing is broken or hangs any more. */
@Injectable()
class Handlers {
  readonly often: RecurringContext[] = [];

  @Job(Sum)
  sum({ a, b }: PayloadOf<typeof Sum>): { sum: number } {
    return { sum: a + b };
  }

  @Job(Broken)
  broken({ n, text }: PayloadOf<typeof Broken>): string {
    return `mended ${String(n)} ${text ?? ''}`;
  }

  @OnJobFailure(Broken)
  told(): void {}

  @Job(Hold)
  hold({ text }: PayloadOf<typeof Hold>, ctx: JobContext): number {
    return (text?.length ?? 0) + ctx.execution;
  }

  @Job(Ahead)
  ahead(): string {
    return 'done';
  }

  @Job(Next)
  next({ since }: PayloadOf<typeof Next>): string {
    return since;
  }

  @Recurring({ every: '1s' }, { id: 'often', tags: ['kept'] })
  runOften(ctx: RecurringContext): void {
    this.often.push(ctx);
  }

  @Recurring('0 3 * * *', { id: 'rarely', timeZone: 'Europe/Lisbon' })
  rarely(): void {}
}

export function describeJobs(fixture: Fixture): void {
  const apps = new Apps();
  let database: AppDatabase;
  let app: TestingModule;
  let scheduler: JobScheduler;
  const errors: unknown[] = [];

  beforeAll(async () => {
    database = await fixture.open(['ratchet']);
    const metadata = {
      imports: [
        RatchetModule.forRoot({
          ...database.ownConnection(),
          heartbeat: { interval: '500ms', grace: '2s' },
          poll: { burst: '50ms', min: '50ms', max: '500ms' },
        }),
      ],
      providers: [Handlers],
    };
    const logger = { log() {}, warn() {}, error: (message: unknown) => void errors.push(message) };
    app = await apps.boot(metadata, (builder) => builder.setLogger(logger));
    scheduler = app.get(JobScheduler);
  }, 60_000);
  afterAll(async () => {
    await apps.closeAll();
    await database.close();
    expect(errors).toEqual([]);
  }, 60_000);

  /** The one job that a filter means. */
  async function the(filter: Parameters<JobScheduler['find']>[0]): Promise<JobHandle> {
    const { jobs } = await scheduler.find(filter);
    expect(jobs).toHaveLength(1);
    return scheduler.handle(jobs[0]!.id);
  }

  it('jobs that were running run again, and a crash is counted only for jobs that had started', async () => {
    const running = await the({ businessKey: 'running' });
    expect(await running.result()).toBe(LARGE.length + 2);
    expect(await scheduler.get(running.id)).toMatchObject({ crashes: 1, metadata: { trace: 'def' } });
    const again = await the({ businessKey: 'crashed-once' });
    expect(await again.result()).toBe(3);
    expect((await scheduler.executions(again.id)).map(({ outcome }) => outcome)).toEqual([
      'crashed',
      'crashed',
      'succeeded',
    ]);
    const { jobs } = await scheduler.find({ name: Ahead });
    await Promise.all(jobs.map(({ id }) => scheduler.handle(id).result()));
    const charged = await Promise.all(jobs.map(async ({ id }) => (await scheduler.get(id))?.crashes));
    expect(charged.sort()).toEqual([0, 0, 0, 0, 1, 1]);
  });

  it('jobs that were pending, delayed, paused or in a paused lane can run', async () => {
    expect(await (await the({ businessKey: 'next' })).result()).toBe('before');
    const later = await the({ businessKey: 'live' });
    expect(await scheduler.get(later.id)).toMatchObject({ status: 'pending', tags: ['later'] });
    expect(await scheduler.reschedule(later.id, { delay: 0 })).toBe(true);
    expect(await later.result()).toEqual({ sum: 4 });
    const paused = await the({ name: Sum, status: 'paused' });
    await scheduler.resume(paused.id);
    await scheduler.reschedule(paused.id, { delay: 0 });
    expect(await paused.result()).toEqual({ sum: 8 });
    const mail = await the({ lane: 'mail' });
    expect(await scheduler.get(mail.id)).toMatchObject({ status: 'pending' });
    expect(await app.get(RatchetBuckets).moveLane('mail', 'default')).toBe(1);
    expect(await mail.result()).toEqual({ sum: 10 });
  });

  it('jobs that had ended keep their result, error, executions and children', async () => {
    const large = await the({ name: Sum, priority: 'high' });
    expect(await large.result()).toEqual({ sum: 103, text: LARGE });
    expect(await scheduler.get(large.id)).toMatchObject({ payload: { a: 101, b: 2, text: LARGE } });
    const parent = await the({ name: 'upgrade.parent' });
    const child = await the({ parentId: parent.id });
    expect(await parent.result()).toEqual({ child: child.id });
    const flaky = await the({ name: Flaky });
    expect(await scheduler.executions(flaky.id)).toMatchObject([
      { outcome: 'retried', error: expect.stringContaining('not yet') },
      { outcome: 'succeeded' },
    ]);
    expect(await scheduler.count({ status: 'canceled' })).toBe(1);
    expect(await scheduler.count({ name: 'upgrade.broken#failed', status: 'succeeded' })).toBe(2);
  });

  it('dead letters can be redriven', async () => {
    const { jobs } = await scheduler.find({ name: Broken, status: 'failed' });
    expect(jobs).toMatchObject([{ name: 'upgrade.broken' }, { error: expect.stringContaining('for good') }]);
    expect(await scheduler.redrive({ name: Broken, status: 'failed' })).toMatchObject({ changed: 2 });
    const results = await Promise.all(jobs.map(({ id }) => scheduler.handle(id).result()));
    expect(results.sort()).toEqual(['mended 1 ', `mended 2 ${LARGE}`]);
  });

  it('idempotency keys still return their jobs', async () => {
    const ended = await scheduler.enqueue(Sum, { a: 0, b: 0 }, { idempotencyKey: 'ended' });
    expect(ended.created).toBe(false);
    expect(await ended.result()).toEqual({ sum: 3 });
    const live = await scheduler.enqueue(Sum, { a: 0, b: 0 }, { idempotencyKey: 'live' });
    expect(live.created).toBe(false);
    expect(await scheduler.get(live.id)).toMatchObject({ status: 'pending', payload: { a: 3, b: 3 } });
  });

  it('schedules keep their state and continue to fire', async () => {
    const recurring = app.get(RecurringScheduler);
    const { schedules } = await recurring.list();
    expect(schedules).toMatchObject([
      { id: 'minutes', expression: '*/5 * * * *', paused: false, fault: undefined },
      { id: 'often', origin: 'annotation', tags: ['kept'], fault: undefined },
      { id: 'paused', paused: true, job: { payload: { a: 7, b: 7, text: LARGE } } },
      { id: 'queue', businessKey: 'q', overlap: 'queue', fault: undefined },
      { id: 'rarely', timeZone: 'Europe/Lisbon' },
    ]);
    // One that was due before, and has its run now, told of those that were missed; then the next, in the old rhythm.
    const often = app.get(Handlers).often;
    while (often.length < 2) await new Promise((resolve) => setTimeout(resolve, 50));
    expect(often.some(({ missed }) => missed > 3_000)).toBe(true);
    const { job } = await recurring.trigger('minutes', { overlap: 'allow' });
    expect(await job?.result()).toEqual({ sum: 12 });
    // The occurrence that waited for a job that was killed.
    const queued = await recurring.occurrences('queue');
    expect(queued.some(({ outcome }) => outcome === 'enqueued')).toBe(true);
    await expect(
      recurring.create({ id: 'other', job: Sum, payload: { a: 1, b: 1 }, every: '1h', businessKey: 'q' }),
    ).rejects.toMatchObject({ code: expect.stringContaining('BUSINESS_KEY') });
  });

  if (fixture.file.endsWith('.sql'))
    it('the history has a partition for 14 days ahead', async () => {
      const [row] = await database.query!(
        `select count(*)::int as n from pg_class where relnamespace = 'ratchet'::regnamespace
          and relname = 'job_history_' || to_char((now() + interval '14 days') at time zone 'UTC', 'YYYYMMDD')`,
      );
      expect(row).toEqual({ n: 1 });
    });
}
