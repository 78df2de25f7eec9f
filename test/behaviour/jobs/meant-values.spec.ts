import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, defineSignal, type JobContext, RecurringScheduler } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Work = defineJob('work', { maxRetries: 0 });
const Approved = defineSignal('approved');
const DUE = new Date('2031-03-01T09:00Z');
const FROM_SECONDS = new Date(DUE.getTime() / 1_000);
const IS_TIMESTAMP = 'cannot be a duration, because it is the timestamp of 2031-03-01T09:00:00.000Z';
const IS_IN_1970 = 'Multiply a timestamp in seconds by 1000';

describe('a timestamp as a duration, or a Date that was made from seconds', () => {
  it.each<[string, (ctx: JobContext) => unknown, string]>([
    ['a sleep', (ctx) => ctx.sleep('x', DUE.getTime()), IS_TIMESTAMP],
    ['a sleep until such a Date', (ctx) => ctx.sleep('x', FROM_SECONDS), IS_IN_1970],
    ['a sleep for the time until a past date', (ctx) => ctx.sleep('x', -5), 'pass the Date itself'],
    ['a timer', (ctx) => ctx.waitForAny('x', { late: ctx.timer(DUE.getTime()) }), IS_TIMESTAMP],
    ['a timeout', (ctx) => ctx.waitForSignal('x', Approved, { timeout: DUE.getTime() }), IS_TIMESTAMP],
    ['a snooze', (ctx) => ctx.snooze(DUE.getTime()), IS_TIMESTAMP],
  ])('fails the job at once in %s', async (_, call, problem) => {
    const { scheduler } = await apps.boot({ work: [Work, (_, ctx) => call(ctx)] });
    await expect((await scheduler.enqueue(Work, undefined)).result()).rejects.toThrow(problem);
  });

  it('does not stop a replay whose remaining time is negative after the sleep', async () => {
    const sleepUntil = (_: unknown, ctx: JobContext) => ctx.sleep('x', ctx.execution === 1 ? 1_100 : -5);
    const { scheduler } = await apps.boot({ work: [Work, sleepUntil] });
    const job = await scheduler.enqueue(Work, undefined);
    await job.result();
    expect(await scheduler.executions(job.id)).toHaveLength(2);
  });

  it('does not stop a workflow whose wait an earlier release has recorded', async () => {
    const approve = (timeout: number) => async (_: unknown, ctx: JobContext) => {
      await ctx.sleep('start', timeout === DUE.getTime() ? FROM_SECONDS : 0);
      return (await ctx.waitForSignal('approval', Approved, { timeout })) === null ? 'late' : 'approved';
    };
    const old = await apps.boot({ work: [Work, approve(3_600_000)] });
    const { id } = await old.scheduler.enqueue(Work, undefined);
    await until(async () => (await old.scheduler.get(id))?.status === 'waiting');
    await old.app.close();
    const { scheduler } = await apps.boot({ work: [Work, approve(DUE.getTime())] });
    await scheduler.signal(Approved, undefined);
    expect(await scheduler.handle(id).result()).toBe('approved');
  });

  it('is rejected in the options of a call', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    const enqueue = (options: object) => scheduler.enqueue(Work, undefined, options);
    await expect(enqueue({ delay: DUE.getTime() })).rejects.toThrow(IS_TIMESTAMP);
    await expect(enqueue({ expiresIn: DUE.getTime() })).rejects.toThrow(IS_TIMESTAMP);
    await expect(enqueue({ runAt: FROM_SECONDS })).rejects.toThrow(IS_IN_1970);
    await expect(scheduler.cancel({ created: { from: FROM_SECONDS } })).rejects.toThrow(IS_IN_1970);
    const schedule = { id: 'daily', every: '1d', job: Work, until: FROM_SECONDS } as const;
    await expect(app.get(RecurringScheduler).create(schedule)).rejects.toThrow(IS_IN_1970);
  });

  it('is not confused with a long duration or with the earliest time', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const day = 86_400_000;
    const calls = [
      { delay: 21 * day },
      { expiresIn: 50 * 365 * day },
      { delay: '20000d' },
      { runAt: new Date(0) },
    ] as const;
    for (const options of calls)
      await expect(scheduler.enqueue(Work, undefined, options)).resolves.toMatchObject({ created: true });
  });

  it('means the time until then in a hold, where it comes from a header', async () => {
    const Call = defineJob<number | string>('call', { concurrency: 5 });
    const hold = (reset: number | string, ctx: JobContext) => ctx.limit('call').hold(reset);
    const { app, scheduler } = await apps.boot({ call: [Call, hold] });
    const held = jest.spyOn(connectionOf(app).limits, 'hold').mockResolvedValue();
    const resetMs = nowMs() + 600_000;
    for (const reset of [resetMs, String(resetMs), String(Math.round(resetMs / 1_000))])
      await (await scheduler.enqueue(Call, reset)).result();
    expect(held.mock.calls.map(([, , forMs]) => Math.round(forMs / 60_000))).toEqual([10, 10, 10]);
  });
});

describe('a lane name with characters that an environment variable has left behind', () => {
  it.each(['"default', 'mail"', "'mail'", 'default,mail', '["mail"]'])(
    'fails the boot as %s in serveLanes',
    async (lane) => {
      await expect(apps.boot({ work: () => undefined }, { serveLanes: [lane] })).rejects.toThrow(
        /serveLanes contains .* remove its quotes/,
      );
    },
  );

  it('is rejected as the lane of a job', async () => {
    const problem = 'cannot start with a quote, or start or end with white space';
    const { app, scheduler } = await apps.boot({}, { worker: false });
    expect(() => defineJob('mail', { lane: 'mail\r' })).toThrow(problem);
    await expect(scheduler.enqueue(Work, undefined, { lane: '"mail"' })).rejects.toThrow(problem);
    const schedule = { id: 'daily', every: '1d', job: Work, lane: ' mail' } as const;
    await expect(app.get(RecurringScheduler).create(schedule)).rejects.toThrow(problem);
    await expect(apps.boot({}, { overrides: { jobs: { work: { lane: '"mail"' } } } })).rejects.toThrow(
      problem,
    );
  });

  it('is still served for stored jobs if the option lanes has it too', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const handle = await scheduler.enqueue(Work, undefined);
    await scheduler.move({ id: handle.id }, { lane: '"mail"' });
    await apps.boot({ work: [Work, () => 'ran'] }, { serveLanes: ['"mail"'], lanes: { '"mail"': {} } });
    expect(await handle.result()).toBe('ran');
  });
});
