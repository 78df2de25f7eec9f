import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  Job,
  type JobContext,
  RatchetHandlers,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { watchWarnings } from '../../support/warnings.js';
import { TransactionalApps } from '../worker/transactional-apps.js';

const warnings = watchWarnings();
const done = (): string => 'done';

describe('a correct program gets no warning', () => {
  const apps = new HandlerApps();

  it('if a step is retried later, or the handler sleeps', async () => {
    const backoff = { type: 'fixed', delay: '1h' } as const;
    const { scheduler } = await apps.boot({
      retries: (_, ctx) => ctx.step('call', () => Promise.reject(new Error('down')), { backoff }),
      sleeps: (_, ctx) => ctx.sleep('pause', '1h'),
    });
    for (const name of ['retries', 'sleeps']) {
      const { id } = await scheduler.enqueueNamed(name);
      await until(async () => (await scheduler.executions(id)).some(({ outcome }) => outcome === 'waited'));
    }
    expect(warnings()).toEqual([]);
  });

  it('if an override or a lane is for a handler that registers after the boot', async () => {
    const { app, scheduler } = await apps.boot(
      { 'report.a': done },
      { overrides: { jobs: { 'report.b': { lane: 'bulk' } } }, lanes: { bulk: { concurrency: 1 } } },
    );
    await app.get(RatchetHandlers).register('report.b', (_, ctx) => ctx.lane);
    expect(await (await scheduler.enqueueNamed('report.b')).result()).toBe('bulk');
    expect(warnings()).toEqual([]);
    expect(apps.lines(/report.b matches no job .* so far. Did you mean "report.a"/)).toHaveLength(1);
  });

  it.each([{ serveLanes: ['mail-eu'] }, { lanes: { 'mail-eu': { concurrency: 1 } } }])(
    'if handlers use two lanes with similar names, and the node has %j',
    async (options) => {
      const [Eu, Us] = [defineJob('eu', { lane: 'mail-eu' }), defineJob('us', { lane: 'mail-us' })];
      const { scheduler } = await apps.boot({ eu: [Eu, done], us: [Us, done] }, options);
      await (await scheduler.enqueue(Eu)).result();
      expect(warnings()).toEqual([]);
    },
  );

  it('if an override moves a job to a lane that has a node of its own', async () => {
    const overrides = { jobs: { video: { lane: 'heavy' } } };
    const handlers = { video: done, mail: done };
    await apps.boot(handlers, { overrides, serveLanes: ['default'] });
    const { scheduler } = await apps.boot(handlers, { overrides, serveLanes: ['heavy'] });
    await (await scheduler.enqueueNamed('video')).result();
    expect(warnings()).toEqual([]);
  });

  it('if a call chooses the default priority or lane beside an override', async () => {
    const Mail = defineJob('mail');
    const overrides = { jobs: { mail: { priority: 'high', lane: 'mail' } } } as const;
    const { scheduler } = await apps.boot({ mail: [Mail, done] }, { overrides });
    await (await scheduler.enqueue(Mail, undefined, { priority: 'normal', lane: 'default' })).result();
    expect(warnings()).toEqual([]);
  });

  it('if a new job has version 1, or an error asks for a retry after a few milliseconds', async () => {
    const Resize = defineJob<number>('resize', { version: 3, upcast: (stored) => stored });
    const resize = (_: unknown, { execution }: JobContext): void => {
      if (execution === 1) throw Object.assign(new Error('busy'), { retryAfter: 30 });
    };
    const { scheduler } = await apps.boot({ resize: [Resize, resize] });
    await (await scheduler.enqueueNamed('resize', 1, { version: 1 })).result();
    expect(warnings()).toEqual([]);
  });

  it('if the source of a handler only mentions a transactional step', async () => {
    const { app } = await apps.boot({ other: done });
    await app
      .get(RatchetHandlers)
      .register('optional', (hasDatabase, ctx) =>
        hasDatabase ? ctx.step('write', done, { transactional: true }) : undefined,
      );
    expect(warnings()).toEqual([]);
  });

  it('control: a handler that returns without its sleep gets a warning', async () => {
    const { scheduler } = await apps.boot({ hasty: (_, ctx) => void ctx.sleep('pause', '1h') });
    await (await scheduler.enqueueNamed('hasty')).result();
    expect(warnings()).toEqual(['STEP_NOT_AWAITED']);
  });
});

describe('a transactional poll', () => {
  const apps = new TransactionalApps();

  itWithTransactions('that snoozes without a write gets no warning', async () => {
    const Poll = defineJob('poll');
    class Polls {
      @Job(Poll, { transactional: true })
      poll(_: unknown, ctx: TransactionalJobContext): void {
        if (ctx.execution === 1) ctx.snooze(10);
      }
    }
    const { scheduler } = await apps.boot(Polls);
    const job = await scheduler.enqueue(Poll);
    await job.result();
    expect((await scheduler.executions(job.id)).map(({ outcome }) => outcome)).toContain('snoozed');
    expect(warnings()).toEqual([]);
  });

  itWithTransactions(
    'that enqueues one page before each snooze keeps those jobs, and gets no warning',
    async () => {
      const [Poll, Page] = [defineJob('poll'), defineJob<number>('page')];
      class Polls {
        @Job(Poll, { transactional: true })
        async poll(_: unknown, ctx: TransactionalJobContext): Promise<void> {
          await ctx.enqueue(Page, ctx.execution, { delay: '1h' });
          if (ctx.execution === 1) ctx.snooze(10);
        }
      }
      const { scheduler } = await apps.boot(Polls);
      await (await scheduler.enqueue(Poll)).result();
      expect((await scheduler.find({ name: Page })).jobs).toHaveLength(2);
      expect(warnings()).toEqual([]);
    },
  );
});
