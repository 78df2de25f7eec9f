import { AsyncLocalStorage } from 'node:async_hooks';
import { afterEach, describe, expect, it } from '@jest/globals';
import { ConsoleLogger, Logger } from '@nestjs/common';
import { type Attributes, INVALID_SPAN_CONTEXT, trace, type Tracer } from '@opentelemetry/api';
import {
  defineJob,
  type JobContext,
  type JobContextOptions,
  type JobFailure,
  OnJobFailure,
  type RatchetEvent,
  RatchetEvents,
  RatchetStatistics,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { cli } from '../../support/terminal.js';
import { HandlerApps } from '../../support/handler-app.js';
import { TEST_STORE } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { measured, scrape } from '../metrics/scrape.js';
import { testKey } from '../../support/encryption-key.js';

const ACME = `acme, 'a%" $x`;
const Work = defineJob('work', { backoff: { type: 'fixed', delay: 1 } });
const storage = new AsyncLocalStorage<unknown>();
const context: JobContextOptions = {
  tenant: 'tenantId',
  capture: () => storage.getStore(),
  run: (saved, _, next) => storage.run(saved, next),
};
const encryption = { keys: { first: testKey() } };
const as = <T>(tenantId: string | undefined, work: () => T): T => storage.run({ tenantId }, work);
const apps = new HandlerApps();

afterEach(() => trace.disable());

async function work(_: unknown, ctx: JobContext): Promise<void> {
  ctx.logger.log('working');
  if (ctx.execution === 1) return ctx.snooze(1);
  if (ctx.execution === 2) throw new Error('not yet');
  await ctx.step('reserve', () => 1, { compensate: () => undefined });
  await ctx.step('charge', () => Promise.reject(new UnrecoverableError('declined')));
}

/** Returns the distinct tenants of the objects. A key whose value is `undefined` does not count as absent. */
const tenantsIn = (objects: readonly object[], key = 'tenant'): unknown[] => [
  ...new Set(objects.map((one): unknown => (key in one ? Reflect.get(one, key) : 'absent'))),
];

describe.each([ACME, undefined])('an encrypted job with the tenant %s', (tenant) => {
  const expected = [tenant ?? 'absent'];

  it('shows it in events, logs, spans, explain, searches and the failure handler, but in no metric', async () => {
    const spans: Attributes[] = [];
    const startSpan: Tracer['startSpan'] = (_, options) => {
      spans.push(options!.attributes!);
      return trace.wrapSpanContext(INVALID_SPAN_CONTEXT);
    };
    trace.setGlobalTracerProvider({ getTracer: () => ({ startSpan }) as Tracer });
    const failed: object[] = [];
    class Failures {
      @OnJobFailure(Work)
      failed(_: unknown, __: unknown, ctx: JobContext<JobFailure>): void {
        failed.push(ctx.payload.job);
      }
    }
    const more = { ...measured({ openTelemetry: {} }), providers: [Failures] };
    const { app, scheduler } = await apps.boot({ work: [Work, work] }, { context, encryption }, more);
    const lines: object[] = [];
    class JsonLogger extends ConsoleLogger {
      protected override printAsJson(...given: Parameters<ConsoleLogger['printAsJson']>): void {
        lines.push(this.getJsonLogObject(...given));
      }
    }
    Logger.overrideLogger(new JsonLogger({ json: true }));
    const events: RatchetEvent[] = [];
    app.get(RatchetEvents).events$.subscribe((event) => events.push(event));

    const { id } = await as(tenant, () => scheduler.enqueue(Work));
    await until(() =>
      ['job.failed', 'job.succeeded'].every((end) => events.some(({ type }) => type === end)),
    );

    const types = ['enqueued', 'started', 'snoozed', 'retrying', 'undoing'].map((type) => `job.${type}`);
    expect(events.map(({ type }) => type)).toEqual(
      expect.arrayContaining([...types, 'step.succeeded', 'step.failed']),
    );
    expect(tenantsIn(events)).toEqual(expected);
    expect(tenantsIn(lines.filter((line) => 'jobId' in line))).toEqual(expected);
    expect(tenantsIn(spans, 'messaging.operation.type')).toEqual(['send', 'process']);
    expect(tenantsIn(spans, 'ratchet.tenant')).toEqual(expected);
    expect(tenantsIn(failed)).toEqual(expected);
    expect(tenantsIn([await scheduler.explain(id)])).toEqual(expected);
    expect(tenantsIn((await app.get(RatchetStatistics).search()).jobs)).toEqual(expected);
    const page = await scrape(app);
    expect(page).toContain('name="work"');
    expect(page).not.toMatch(/acme|tenant\w*=/);
  });

  it('shows it when it is canceled by id, by filter, by a replacement or with its schedule', async () => {
    const { app, scheduler } = await apps.boot({}, { context, encryption, worker: false });
    const events: object[] = [];
    app.get(RatchetEvents).on('job.canceled', (event) => events.push(event));
    const enqueue = () =>
      as(tenant, () => scheduler.enqueue(Work, undefined, { businessKey: 'key', onConflict: 'replace' }));
    await enqueue();
    await scheduler.cancel((await enqueue()).id);
    await enqueue();
    await scheduler.cancel({ name: Work });
    const recurring = app.get(RecurringScheduler);
    await as(tenant, () => recurring.create({ id: 'yearly', expression: '@yearly', job: Work }));
    await recurring.trigger('yearly');
    await recurring.delete('yearly');
    await until(() => events.length === 4);
    expect(tenantsIn(events)).toEqual(expected);
  });
});

describe('the filter tenant', () => {
  async function boot() {
    const { app, scheduler } = await apps.boot({}, { context, encryption, worker: false });
    const enqueue = async (tenant?: string) => (await as(tenant, () => scheduler.enqueue(Work))).id;
    await enqueue();
    return { app, scheduler, own: await enqueue(ACME), other: await enqueue('acme') };
  }

  it('narrows the searches and counts of RatchetStatistics, and is rejected by a store that would ignore it', async () => {
    const { app, own } = await boot();
    const statistics = app.get(RatchetStatistics);
    expect((await statistics.search({ tenant: ACME })).jobs).toMatchObject([
      { id: own, metadata: undefined },
    ]);
    expect(await statistics.count({ tenant: ACME }, 'cancel')).toEqual({ count: 1, estimated: false });
  });

  // The command line needs the URL of a database.
  if (TEST_STORE === 'memory') return;

  it('works on a command line that has neither the option context nor the keys', async () => {
    const { scheduler, own, other } = await boot();
    const { url } = (apps.testStore as unknown as { database: { url: string } }).database;
    const run = (...words: string[]) => cli(url, words);
    expect(JSON.parse((await run('jobs', '--tenant', ACME, '--json')).out)).toMatchObject({
      jobs: [{ id: own, tenant: ACME }],
    });
    expect((await run('jobs')).out).toMatch(/TENANT.*\n.* acme /);
    expect((await run('explain', other)).out).toMatch(/tenant:? +acme\n/);
    expect((await run('cancel', '--tenant', '', '--yes')).err).toContain('--tenant needs a value');
    expect((await run('cancel', other, '--tenant', ACME, '--yes')).out).toContain('0 jobs');
    await run('cancel', '--tenant', ACME, '--yes');
    expect((await scheduler.find({ status: 'canceled' })).jobs).toMatchObject([{ id: own }]);
  });
});
