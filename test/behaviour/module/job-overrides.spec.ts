import { describe, expect, it } from '@jest/globals';
import { Inject, Injectable } from '@nestjs/common';
import {
  defineJob,
  defineLimit,
  type JobContext,
  OnJobFailure,
  RatchetHandlers,
  RatchetLimits,
  RatchetRuntime,
  Recurring,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Mail = defineJob('mail.send');
const Api = defineLimit('stripe', { concurrency: 5 });
const Call = defineJob('call', { limits: [Api] });
const route = (_: unknown, ctx: JobContext): string => `${ctx.lane} ${ctx.priority}`;
const moved = { jobs: { 'mail.send': { lane: 'mail', priority: 'high' } } };

describe('overrides of jobs and limits', () => {
  it('hold on every way to enqueue, unless the call has its own option', async () => {
    const seen: string[] = [];
    const context = {
      capture: () => undefined,
      run: <T>(_: unknown, __: unknown, next: () => T) => next(),
      tenant: 'id',
    };
    const parent = async (_: unknown, ctx: JobContext) => {
      await ctx.all('all', Mail, [undefined]);
      await ctx.enqueue(Mail);
    };
    await apps.boot(
      { mail: [Mail, (_, ctx) => seen.push(route(_, ctx))], parent },
      { overrides: moved, context },
    );
    const { app, scheduler } = await apps.boot({}, { worker: false, overrides: moved, context });
    await scheduler.enqueue(Mail);
    await scheduler.enqueueMany(Mail, [{ payload: undefined }]);
    await scheduler.enqueueNamed('mail.send');
    await scheduler.enqueueBatch(Mail, [undefined]);
    await scheduler.forTenant('acme').enqueue(Mail);
    await scheduler.enqueueNamed('parent');
    await app.get(RecurringScheduler).create({ id: 'leap', expression: '0 0 29 2 *', job: Mail });
    await app.get(RecurringScheduler).trigger('leap');
    await scheduler.enqueue(Mail, undefined, { priority: 'low' });
    await until(() => seen.length === 9);
    expect(seen.filter((one) => one !== 'mail high')).toEqual(['mail low']);
    expect(apps.lines(/overrides\./)).toEqual([]);
  });

  it('run and limit the jobs of a producer without them', async () => {
    const seen: string[] = [];
    const jobs = { 'mail.send': { lane: 'mail', rateLimit: { max: '2', duration: '1h' } } };
    const { app } = await apps.boot(
      { mail: [Mail, (_, ctx) => seen.push(ctx.lane)] },
      { overrides: { jobs } },
    );
    const { scheduler } = await apps.boot({}, { worker: false });
    await Promise.all([1, 2, 3].map(() => scheduler.enqueue(Mail)));
    await until(
      async () => seen.length >= 2 && (await app.get(RatchetLimits).get('mail.send')).waiting === 1,
    );
    expect(seen).toEqual(['default', 'default']);
  });

  it('leave the replaced lane served, so that its backlog runs', async () => {
    const Old = defineJob('old', { lane: 'mail' });
    const job = await (await apps.boot({}, { worker: false })).scheduler.enqueue(Old);
    await apps.boot({ old: [Old, route] }, { overrides: { jobs: { old: { lane: 'fast' } } } });
    expect(await job.result({ timeout: '25s' })).toBe('mail normal');
  });

  it("apply a job's numbers to every job that shares the limit of that name", async () => {
    const limits = [defineLimit('mail', { rateLimit: { max: 5, duration: '1h' } })];
    const { app } = await apps.boot(
      { mail: [defineJob('mail', { limits }), route], remind: [defineJob('remind', { limits }), route] },
      { overrides: { jobs: { mail: { rateLimit: { max: '2' } } } } },
    );
    expect(await app.get(RatchetLimits).get('mail')).toMatchObject({ rateLimit: { max: 2 } });
  });

  it('let a process without the definition enqueue by name with half a rate', async () => {
    const { scheduler } = await apps.boot(
      {},
      { worker: false, overrides: { jobs: { sms: { rateLimit: { max: 1 } } } } },
    );
    expect(await scheduler.enqueueNamed('sms')).toMatchObject({ created: true });
  });

  it('work with the original limit object, and give way to an operator', async () => {
    const { app, scheduler } = await apps.boot(
      { call: [Call, (_, ctx) => ctx.limit(Api).hold('1h')] },
      { overrides: { limits: { stripe: { concurrency: '2' } } } },
    );
    const limits = app.get(RatchetLimits);
    await (await scheduler.enqueue(Call)).result();
    await limits.set(Api, { concurrency: 9 });
    expect(await limits.get(Api)).toMatchObject({ concurrency: 9, heldUntil: expect.anything() });
    await limits.clear(Api);
    expect(await limits.get(Api)).toMatchObject({ concurrency: 2 });
  });

  it('reach a failure handler and the job of a @Recurring method', async () => {
    const seen: string[] = [];
    @Injectable()
    class More {
      @OnJobFailure(Mail)
      failed(_: unknown, __: unknown, ctx: JobContext): void {
        seen.push(`${ctx.name} ${ctx.lane} ${ctx.maxRetries}`);
      }
      @Recurring('0 0 29 2 *', { id: 'leap', lane: 'slow', maxRetries: 1 })
      leap(ctx: JobContext): void {
        seen.push(`${ctx.name} ${ctx.lane} ${ctx.maxRetries}`);
      }
    }
    const jobs = {
      'mail.send': { lane: 'mail', maxRetries: '0' },
      'mail.send#failed': { maxRetries: '7', concurrency: '2' },
      'leap#recurring': { lane: 'fast', maxRetries: '8', concurrency: '2' },
    };
    const fail = () => Promise.reject(new Error('down'));
    const { app, scheduler } = await apps.boot(
      { mail: [Mail, fail] },
      { overrides: { jobs } },
      { providers: [More] },
    );
    await scheduler.enqueue(Mail);
    await app.get(RecurringScheduler).trigger('leap');
    await until(() => seen.length === 2);
    expect(seen.sort()).toEqual(['leap#recurring fast 8', 'mail.send#failed mail 7']);
  });

  it('fail the boot if they contradict a definition', async () => {
    const overrides = { limits: { stripe: { rateLimit: { max: '5' } } } };
    await expect(apps.boot({ call: [Call, route] }, { overrides })).rejects.toThrow(
      'overrides.limits.stripe.rateLimit.duration',
    );
  });

  it('warn about names that match nothing after the last bootstrap hook', async () => {
    @Injectable()
    class More {
      constructor(
        @Inject(RatchetHandlers) private readonly handlers: RatchetHandlers,
        @Inject(RatchetRuntime) private readonly runtime: RatchetRuntime,
      ) {}
      async onApplicationBootstrap(): Promise<void> {
        await this.runtime.start();
        await this.handlers.register(Mail, () => undefined);
      }
      @Recurring('0 0 29 2 *', { id: 'leap' })
      leap(): void {}
      @Recurring({ every: '1d' }, { id: 'cache', scope: 'node' })
      cache(): void {}
    }
    const some = { concurrency: 2 };
    const overrides = {
      jobs: { ...moved.jobs, 'mail.sned': some, leap: some, 'cache#recurring': some },
      limits: { strpie: some, call: some },
      schedules: { laep: { enabled: false } },
    };
    await apps.boot({}, { overrides, worker: false });
    await apps.boot({ call: [Call, route] }, { overrides, lanes: { mail: {} } }, { providers: [More] });
    expect(apps.lines(/overrides\.|lanes\.mail/)).toEqual([
      expect.stringMatching(/jobs.mail.sned .* Did you mean "mail.send"\?/),
      expect.stringMatching(/jobs.leap .* whose job is named "leap#recurring"/),
      expect.stringMatching(/jobs.cache#recurring .* Only timeout applies/),
      expect.stringMatching(/limits.strpie .* Did you mean "stripe"\?/),
      expect.stringMatching(/limits.call .* Move the entry to overrides.jobs/),
      expect.stringMatching(/schedules.laep .* Did you mean "leap"\?/),
    ]);
  });
});
