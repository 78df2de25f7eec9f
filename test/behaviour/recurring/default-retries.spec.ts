import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Report = defineJob('report', { backoff: { delay: '1h' } });

describe("the module's retries of scheduled jobs", () => {
  it('lets only a triggered run wait for a retry beyond the next run', async () => {
    const retried = new Map<string | undefined, boolean>();
    const { app } = await apps.boot(
      { report: [Report, () => Promise.reject(new Error('down'))] },
      {
        onError: (_, ctx, { willRetry }) => void retried.set(ctx.recurrence?.scheduleId, willRetry),
      },
    );
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'due', every: '1s', job: Report });
    await recurring.create({ id: 'triggered', every: '10m', job: Report });
    await recurring.trigger('triggered');
    await until(async () => retried.size === 2);
    expect(Object.fromEntries(retried)).toEqual({ due: false, triggered: true });
  });
});

describe('ctx.lastSucceeded', () => {
  it.each(['keep', 'drop'] as const)(
    'follows only successes, and outlasts them with history: %s',
    async (history) => {
      const job = defineJob<string>('digest', { history, maxRetries: 0 });
      const runs: JobContext[] = [];
      const digest = (action: string, ctx: JobContext): void => {
        const isRedriven = runs.some(({ jobId }) => jobId === ctx.jobId);
        runs.push(ctx);
        if (action === 'cancel') ctx.cancel('not needed');
        if (action === 'fail' && !isRedriven) throw new Error('down');
      };
      const { app, scheduler } = await apps.boot({ digest: [job, digest] });
      const [recurring, store] = [app.get(RecurringScheduler), connectionOf(app).schedules];
      const create = () =>
        recurring.create({ id: 'digest', every: '30d', overlap: 'queue', job, payload: 'ok' });
      const ended = (count: number) =>
        until(async () => runs.length === count && !(await store.liveJobId('digest')));
      const run = async (...payloads: string[]): Promise<void> => {
        const count = runs.length + payloads.length;
        for (const payload of payloads) await recurring.trigger('digest', { payload });
        await ended(count);
      };
      await create();
      await run('fail', 'ok', 'cancel', 'fail');
      await store.forget(0);
      await scheduler.redrive(runs[3]!.jobId);
      await ended(5);
      await run('ok');
      await scheduler.discard({ name: 'digest', status: 'succeeded' });
      await store.forget(0);
      await run('ok');
      await recurring.delete('digest');
      await create();
      await run('fail', 'ok');
      const times = runs.map(({ scheduledFor }) => Number(scheduledFor));
      const since = runs.map(({ recurrence }) => times.indexOf(Number(recurrence?.lastSucceeded)));
      expect(since).toEqual([-1, -1, 1, 1, 1, 3, 5, -1, -1]);
    },
  );
});

describe('a schedule that another service has removed', () => {
  it('warns once when it returns, and records the runs in between as missed', async () => {
    class Jobs {
      @Recurring({ every: '1h' }, { id: 'hourly' })
      run(): void {}
    }
    const boot = async (hours: number) => {
      const app = await apps.create(apps.module({}, {}, { providers: [Jobs] }));
      connectionOf(app).jobs.travel(hours * 3_600_000);
      return app.init();
    };
    await (await boot(0)).close();
    const { app: other } = await apps.boot({});
    const store = connectionOf(other).schedules;
    await until(async () => (await store.sweep(0)).length > 0);
    await other.close();
    await (await boot(3.5)).close();
    const occurrences = await (await boot(3.5)).get(RecurringScheduler).occurrences('hourly');
    expect(occurrences.map(({ outcome }) => outcome)).toEqual(['missed', 'missed', 'missed']);
    expect(apps.lines(/is back/)).toEqual([expect.stringContaining('missed 3 runs')]);
  });
});
