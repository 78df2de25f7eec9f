import { AsyncLocalStorage } from 'node:async_hooks';
import { beforeEach, describe, expect, it, jest } from '@jest/globals';
import { ClsPluginTransactional, TransactionHost } from '@nestjs-cls/transactional';
import { ConsoleLogger, Global, Injectable, Logger, Module } from '@nestjs/common';
import { ClsModule, ClsService } from 'nestjs-cls';
import {
  defineJob,
  type FailedAttempt,
  Job,
  type JobContext,
  type JobContextHooks,
  JobScheduler,
  OnJobFailure,
  RatchetModule,
  type RatchetOptions,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { Child, type FlowHandler, startInKit, useKit } from '../steps/flows.js';
import { captureLogs } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { type AppOrm } from '../../support/stores/store-entry.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { ListKit } from '../../support/testing/app.js';

const kit = new ListKit();
useKit(kit);
beforeEach(() => void captureLogs());

const tenants = new AsyncLocalStorage<unknown>();
const tenant = () => String(tenants.getStore());
const context: JobContextHooks = {
  capture: () => tenants.getStore(),
  run: (saved, _, next) => tenants.run(saved, next),
};
const fail = (message = 'broken') => Promise.reject(new Error(message));

async function runForAcme(handler: FlowHandler, run = context.run.bind(context)) {
  const errors: [string, string, FailedAttempt][] = [];
  const onError = (error: Error, _: JobContext, attempt: FailedAttempt) => {
    errors.push([error.message, tenant(), attempt]);
    return fail('The hook is broken too.');
  };
  const settings = { context: { ...context, run }, onError };
  const started = await tenants.run('acme', () =>
    startInKit(kit, handler, { settings, policy: { maxRetries: 1 } }),
  );
  return { ...started, errors, job: await started.finish() };
}

describe('the option context', () => {
  it('is rejected at boot without run, or with an async capture', () => {
    const resolve = (given: object) => () =>
      resolveOptions({ connection: 'postgres://a/b', context: given as never });
    expect(resolve({ capture: tenant })).toThrow('context.run');
    expect(resolve({ ...context, capture: async () => 1 })).toThrow('async function');
  });

  it('reaches steps, replays, cleanups and compensations', async () => {
    const { done } = await runForAcme(async (ctx, did) => {
      await ctx.step('a', () => did(`step ${tenant()}`), { compensate: () => did(`undo ${tenant()}`) });
      await ctx.sleep('pause', '1h');
      await ctx.step('b', () => ctx.defer(() => did(`cleanup ${tenant()}`)));
      throw new UnrecoverableError('no');
    });
    expect(done).toEqual(['step acme', 'cleanup acme', 'undo acme']);
  });

  it('reaches children, batches and failure handlers, but no other job and not the metadata', async () => {
    const Parent = defineJob('parent', { maxRetries: 0 });
    const seen: unknown[] = [];
    @Injectable()
    class Jobs {
      @Job(Parent)
      async parent(_: unknown, ctx: JobContext) {
        await ctx.step('one', async () => {
          await ctx.enqueue(Child, 1);
        });
        await ctx.all('more', Child, [2]);
        await fail();
      }
      @Job(Child)
      child(number: number) {
        return seen.push(`${number} ${tenant()}`);
      }
      @OnJobFailure(Parent)
      failed(_: unknown, __: unknown, ctx: JobContext<{ job: { metadata: unknown } }>) {
        seen.push(tenant(), ctx.metadata, ctx.payload.job.metadata);
      }
    }
    const { scheduler, tester } = await kit.boot([Jobs], { context });
    await scheduler.enqueue(Child, 0);
    await tenants.run('acme', () => scheduler.enqueue(Parent, undefined, { metadata: { a: 1 } }));
    await tenants.run('other', () => tester.drain());
    expect(seen).toEqual(['0 undefined', '1 acme', '2 acme', 'acme', { a: 1 }, { a: 1 }]);
  });

  it.each<[string, JobContextHooks['run'], string, number]>([
    ['never calls next', () => 'done', 'CONTEXT_RUN_FAILED', 0],
    ['throws', () => fail('no such tenant'), 'no such tenant', 0],
    ['does not await next', (_, __, next) => void next(), 'broken', 2],
    ['swallows the error', (_, __, next) => next().catch(() => 1), 'broken', 2],
    ['calls next twice', (_, __, next) => next().catch(next), 'broken', 2],
  ])('fails each attempt of a broken job if run %s', async (_, run, error, calls) => {
    const { job, done, errors } = await runForAcme((_ctx, did) => (did('ran'), fail()), run);
    expect(job).toMatchObject({ status: 'failed', error: expect.stringContaining(error) });
    expect([done.length, errors.length]).toEqual([calls, 2]);
  });

  it('lets run finish when the job is suspended', async () => {
    let open = 0;
    const { job } = await runForAcme(
      (ctx) => ctx.sleep('pause', '1h'),
      (_, __, next) => ((open += 1), next().finally(() => (open -= 1))),
    );
    expect([job?.status, open]).toEqual(['succeeded', 0]);
  });
});

describe('the option onError', () => {
  it("gets each failed attempt in the job's context, but no snooze", async () => {
    const { errors } = await runForAcme((ctx) => (ctx.execution === 1 ? ctx.snooze('1m') : fail()));
    expect(errors).toMatchObject([
      ['broken', 'acme', { willRetry: true }],
      ['broken', 'acme', { willRetry: false }],
    ]);
  });

  it('gets the original errors of a step and a compensation, once each', async () => {
    const { errors } = await runForAcme(async (ctx) => {
      await ctx.step('a', () => 1, { maxRetries: 0, compensate: () => fail('no refund') });
      await ctx.step('b', () => fail(), { maxRetries: 0 });
    });
    expect(errors).toEqual([
      ['broken', 'acme', { willRetry: false, step: 'b', isCompensation: false }],
      ['no refund', 'acme', { willRetry: false, step: 'a', isCompensation: true }],
    ]);
  });
});

describe('the log line about a permanent failure', () => {
  const apps = new HandlerApps();

  it("is written in the job's context, with the job's fields", async () => {
    const Broken = defineJob('broken', { maxRetries: 0 });
    const { scheduler } = await apps.boot({ broken: [Broken, () => fail()] }, { context });
    const lines: string[] = [];
    const write = (line: unknown) => lines.push(`${tenant()} ${String(line)}`) > 0;
    const spy = jest.spyOn(process.stdout, 'write').mockImplementation(write);
    Logger.overrideLogger(new ConsoleLogger({ json: true }));
    try {
      const { id } = await tenants.run('acme', () => scheduler.enqueue(Broken));
      await until(() => lines.some((line) => line.includes('failed permanently')));
      expect(lines.find((line) => line.includes('failed permanently'))).toMatch(
        new RegExp(`^acme .*"jobId":"${id}","jobName":"broken","execution":1`),
      );
    } finally {
      spy.mockRestore();
      captureLogs();
    }
  });
});

describe('a node without the option context', () => {
  const apps = new HandlerApps();
  const Plain = defineJob<string, string>('plain', { maxRetries: 0 });
  const Ordered = defineJob<string, string>('ordered', { maxRetries: 0, concurrency: 1 });
  const ran: string[] = [];
  const work = (name: string) => ran[ran.push(`${name} for ${tenant()}`) - 1];
  const handlers = { plain: [Plain, work], ordered: [Ordered, work] } as const;
  beforeEach(() => void ran.splice(0));

  it.each([
    ['restores it', context, 'acme'],
    ['ignores it', { capture: () => undefined, run: (_, __, next) => next() }, 'undefined'],
  ] satisfies [string, JobContextHooks, string][])(
    'leaves jobs with a context, in their order, to a node that %s',
    async (_, hooks, seen) => {
      const { scheduler } = await apps.boot({}, { worker: false, context });
      const plain = await tenants.run('acme', () => scheduler.enqueue(Plain, 'a'));
      const first = await tenants.run('acme', () => scheduler.enqueue(Ordered, 'first'));
      const second = await scheduler.enqueue(Ordered, 'second');
      await apps.boot(handlers, { nodeId: 'forgetful' });
      expect(await (await scheduler.enqueue(Plain, 'b')).result()).toBe('b for undefined');
      for (const { id } of [plain, first])
        await until(async () => (await scheduler.explain(id)).reason === 'version_too_new');
      expect((await scheduler.explain(plain.id)).sentence).toContain(
        '`context` is not set on node "forgetful"',
      );
      expect(apps.lines(/does not set the module option context/)).toHaveLength(2);

      await apps.boot(handlers, { context: hooks });
      expect(await plain.result()).toBe(`a for ${seen}`);
      await second.result();
      expect(ran.filter((line) => /first|second/.test(line))).toEqual([
        `first for ${seen}`,
        'second for undefined',
      ]);
      expect(await scheduler.get(plain.id)).toMatchObject({ executions: 1, failures: 0 });
    },
  );

  it('hands its claims over at once to a running node that has the option', async () => {
    await apps.boot(handlers, { context, concurrency: 1 });
    await apps.boot(handlers);
    const { scheduler } = await apps.boot({}, { worker: false, context });
    const items = Array.from({ length: 30 }, () => ({ payload: 'a' }));
    do {
      const handles = await tenants.run('acme', () => scheduler.enqueueMany(Plain, items));
      await Promise.all(handles.map((handle) => handle.result({ timeout: '4s' })));
      expect(new Set(ran)).toEqual(new Set(['a for acme']));
    } while (apps.lines(/does not set the module option context/).length === 0);
  });

  it('leaves a debounced job open for later calls', async () => {
    const Debounced = defineJob<string, string>('debounced', { debounce: { key: () => 'one', period: 20 } });
    await apps.boot({ debounced: [Debounced, work] });
    const { scheduler } = await apps.boot({}, { worker: false, context });
    const call = (payload: string) => tenants.run('acme', () => scheduler.enqueue(Debounced, payload));
    const first = await call('old');
    await until(async () => (await scheduler.explain(first.id)).reason === 'version_too_new');
    expect((await call('new')).id).toBe(first.id);
    await apps.boot({ debounced: [Debounced, work] }, { context });
    expect(await first.result()).toBe('new for acme');
  });

  it('snoozes a job with a context if it does not know the limit that orders the job', async () => {
    await apps.boot({
      ordered: [defineJob('ordered'), work],
      other: [defineJob('other', { concurrency: 1 }), work],
    });
    const { scheduler } = await apps.boot({}, { worker: false, context });
    const { id } = await tenants.run('acme', () => scheduler.enqueue(Ordered, 'a'));
    await until(async () => (await scheduler.executions(id))[0]?.outcome === 'snoozed');
    expect([ran, (await scheduler.get(id))?.failures]).toEqual([[], 0]);
    expect((await scheduler.explain(id)).sentence).toContain('does not set the module option context');
  });
});

describeWithTransactions('the option context with nestjs-cls', () => {
  const apps = new HandlerApps();

  it('makes the transaction of a handler or step the ambient one, but not that of its cleanups', async () => {
    const orm = await apps.testStore.appOrm();
    const [Whole, Stepped] = [defineJob('whole'), defineJob('stepped')];
    type Cls = ClsService<{ tenant?: string }>;
    type Host = TransactionHost<AppOrm['clsAdapter']>;
    const write = (what: string) =>
      orm.write(app.get<Host>(TransactionHost).tx, `${what} for ${cls.get('tenant')}`);
    @Injectable()
    class Jobs {
      @Job(Whole, { transactional: true })
      async whole(_: unknown, ctx: JobContext) {
        ctx.defer(() => write('cleanup'));
        await write('rolled back');
        try {
          ctx.cancel('Not wanted.');
        } catch {
          return;
        }
      }
      @Job(Stepped)
      async stepped(_: unknown, ctx: JobContext) {
        await ctx.step(
          'a',
          async ({ attempt }) => {
            await write(`attempt ${attempt}`);
            if (attempt === 1) await fail();
          },
          { transactional: true, backoff: { type: 'none' } },
        );
        await write('outside');
      }
    }
    @Global()
    @Module({ providers: [orm.client], exports: [orm.client.provide] })
    class DatabaseModule {}
    @Module({
      imports: [
        DatabaseModule,
        ClsModule.forRoot({
          global: true,
          plugins: [new ClsPluginTransactional({ adapter: orm.clsAdapter })],
        }),
        RatchetModule.forRootAsync({
          inject: [ClsService, TransactionHost],
          useFactory: (store: Cls, txHost: Host) => ({
            ...(orm.options as RatchetOptions),
            transaction: () => txHost.tx as never,
            context: {
              capture: () => ({ tenant: store.get('tenant') }),
              run: (saved: { tenant?: string } | undefined, ctx, next) =>
                store.runWith({ tenant: saved?.tenant ?? 'nobody' }, () => {
                  // oxlint-disable-next-line typescript/no-unsafe-call -- the method is private
                  txHost['setTxInstance'](ctx.transaction);
                  return next();
                }),
            },
          }),
        }),
      ],
      providers: [Jobs],
    })
    class App {}
    const app = await (await apps.create(App)).init();
    const cls = app.get<Cls>(ClsService);
    const run = (definition: typeof Whole) =>
      cls.runWith({ tenant: 'acme' }, async () => (await app.get(JobScheduler).enqueue(definition)).result());
    await run(Stepped);
    await expect(run(Whole)).rejects.toMatchObject({ code: 'JOB_CANCELED', reason: 'Not wanted.' });
    await app.close();
    expect(await orm.committed()).toEqual(['attempt 2 for acme', 'outside for acme', 'cleanup for acme']);
  });
});
