/** Tests what operators see of streams: the job's details, the dashboard, the command line, metrics and the log. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import type { INestApplication } from '@nestjs/common';
import { defineJob, type JobContext, JobScheduler, type Redact } from 'nestjs-ratchet';
import { type DashboardGuardFunction, RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { testKey } from '../../support/encryption-key.js';
import { endedJobs } from '../../support/ended-jobs.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { cli } from '../../support/terminal.js';
import { TEST_STORE } from '../../support/test-store.js';
import { useRealTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { measured, reaches } from '../metrics/scrape.js';
import { follow, readAll, valuesAfter } from './support.js';

const apps = new HandlerApps();
const AT_ONCE = { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } } as const;
const Answer = defineJob('answer', { ...AT_ONCE, perTenant: false });
const SECRET = 'sk-abcdefghijklmnopqrstuvwxyz012345';
const storage = new AsyncLocalStorage<unknown>();
const context: Options['context'] = {
  tenant: 'tenant',
  capture: () => storage.getStore(),
  run: (saved, _, next) => storage.run(saved, next),
};
const emitAll = (ctx: JobContext, values: Iterable<unknown>): void =>
  [...values].forEach((value) => ctx.emit(value));
const handlers = (body: (ctx: JobContext) => unknown) =>
  ({ answer: [Answer, (_: unknown, ctx: JobContext) => body(ctx)] }) as const;

async function run(body: (ctx: JobContext) => unknown, options?: Options) {
  const { app, scheduler } = await apps.boot(handlers(body), options);
  const job = await scheduler.enqueue(Answer);
  await job.result();
  const tail = async () => (await app.get(Operator).job(job.id)).stream;
  return { app, job, tail, texts: async () => (await tail())?.texts.map(({ text }) => text) };
}

function retried(ctx: JobContext): Promise<void> {
  const model = ({ attempt }: { attempt: number }): void => {
    emitAll(ctx, ['try', ` ${attempt}`]);
    if (attempt === 1) throw new Error('cut off');
  };
  return ctx.step('model', model, AT_ONCE);
}

describe("the details of a job's stream", () => {
  it('are absent if the job has emitted nothing', async () => {
    expect(await (await run(() => undefined)).tail()).toBeUndefined();
  });

  it('have the counts, and the text of each attempt that counts', async () => {
    const { tail } = await run(async (ctx) => (await retried(ctx), emitAll(ctx, ['é', { n: 1 }, null])));
    expect(await tail()).toEqual({
      values: 5,
      bytes: 24,
      droppedAttempts: 1,
      isMinimum: false,
      isCut: false,
      texts: [{ step: 'model', text: 'try 2' }, { text: 'é\n{"n":1}\nnull' }],
    });
  });

  it('count the values of a running step, and hide the password of an unfinished URL', async () => {
    const gate = deferred();
    const { app, scheduler } = await apps.boot(
      handlers((ctx) =>
        ctx.step('model', () => (emitAll(ctx, ['postgres://ada:', 'hunter2']), gate.promise)),
      ),
    );
    const job = await scheduler.enqueue(Answer);
    await follow(scheduler, job).sees('hunter2');
    const { stream } = await app.get(Operator).job(job.id);
    gate.resolve();
    expect(stream).toMatchObject({ values: 2, bytes: 26, texts: [{ text: 'postgres://ada:…' }] });
  });

  it.each<[string, (token: string) => unknown, string]>([
    ['strings', (token) => token, 'Use [redacted].'],
    ['objects', (delta) => ({ type: 'text', delta }), '{"type":"text","delta":"Use [redacted]."}'],
  ])('hide a secret that two parallel steps split into %s', async (_, wrap, shown) => {
    const both = deferred();
    const spell = async (ctx: JobContext, name: string) => {
      if (name === 'b') both.resolve();
      await both.promise;
      for (const token of `Use ${SECRET}.`) await Promise.resolve(ctx.emit(wrap(token)));
    };
    const { texts } = await run((ctx) =>
      Promise.all(['a', 'b'].map((name) => ctx.step(name, () => spell(ctx, name)))),
    );
    expect(await texts()).toEqual([shown, shown]);
  });

  it('hide a secret in which the entries that were read begin', async () => {
    const start = Array.from({ length: 5 }, () => 'x'.repeat(400_000));

    const values = [
      ...start,
      `${'x'.repeat(600_000)} ${SECRET.slice(0, 9)}`,
      `${SECRET.slice(9)} and the end`,
    ];
    const { tail } = await run((ctx) => emitAll(ctx, values));
    expect(await tail()).toMatchObject({ values: 7, isCut: true });
    expect(JSON.stringify(await tail())).not.toContain(SECRET.slice(-10));
  });

  it('read and show only the end of a long stream', async () => {
    const values = Array.from({ length: 20_000 }, (_, no) => ` ${no}`.repeat(100));
    const { app, tail } = await run((ctx) => emitAll(ctx, values));
    const read = jest.spyOn(connectionOf(app).streams, 'read');
    const texts = [{ text: `…${values.join('').slice(-4_000)}` }];
    expect(await tail()).toMatchObject({ values: 20_000, isCut: true, texts });
    const pages = await Promise.all(read.mock.results.map(({ value }) => value));
    expect(JSON.stringify(pages).length).toBeLessThan(1_500_000);
  });

  it.each<[string, Redact, string]>([
    [
      'hides results',
      (value, { name, field }) => (name === 'answer' && field === 'result' ? '[private]' : value),
      '[private]',
    ],
    ['throws', () => JSON.parse('{') as unknown, '[redacted]'],
  ])('show no value if the redact hook %s', async (_, redact, shown) => {
    expect(await (await run((ctx) => emitAll(ctx, ['a', 'b']), { redact })).texts()).toEqual([shown]);
  });

  it('have only the counts in a process that lacks the key', async () => {
    const { job, texts } = await run(retried, { encryption: { keys: { first: testKey('first') } } });
    const { app } = await apps.boot({}, { worker: false, encryption: { keys: { other: testKey('other') } } });
    expect(await texts()).toEqual(['try 2']);
    expect((await app.get(Operator).job(job.id)).stream).toMatchObject({
      values: 2,
      texts: [{ text: '[encrypted]' }],
    });
  });
});

describe('removeTenant', () => {
  it("deletes the streams of the tenant's jobs, and no others", async () => {
    const { app, scheduler } = await apps.boot(handlers(retried), { context });
    const jobs = await Promise.all(['north', 'south'].map((id) => scheduler.forTenant(id).enqueue(Answer)));
    await Promise.all(jobs.map((job) => job.result()));
    await scheduler.removeTenant('north');
    const outlines = await connectionOf(app).streams.outlines(
      jobs.map(({ id }) => id),
      'app',
    );
    expect(outlines.map(({ lastNo }) => lastNo > 0)).toEqual([false, true]);
  });
});

describe('the function retention.archive', () => {
  it('can still read the stream of a job, which is deleted afterwards', async () => {
    const store = await apps.testStore.open();
    const values = '[[1,"kept"]]';
    const entry = { no: 1, writer: 'past', changes: '[{"no":1,"count":1,"bytes":6}]', values };
    const [id = ''] = await endedJobs(store, { daysAgo: 31, failed: true, entry });
    const archived: unknown[] = [];
    const reader = await apps.boot({}, { worker: false });
    const archive = async () => archived.push(...valuesAfter(await readAll(reader.scheduler, { id })));
    await apps.boot({}, { retention: { archive } });
    await until(async () => (await store.streams.outlines([id], 'app'))[0]?.lastNo === 0);
    expect(archived).toEqual(['kept']);
  });
});

describe('a node that cannot write streams', () => {
  it('says so in its log', async () => {
    const { app, scheduler } = await apps.boot(handlers((ctx) => ctx.emit('one')));
    jest
      .spyOn(connectionOf(app).streams, 'append')
      .mockRejectedValueOnce(
        new StoreError('unknown', 'disk gone', undefined, { reason: 'out_of_resources' }),
      );
    await (await scheduler.enqueue(Answer)).result();
    expect(apps.lines(/cannot record steps or streams.*disk gone/)).toHaveLength(1);
  });
});

describe('over a socket', () => {
  useRealTime();

  it('the dashboard hides a stream without reveal, and refuses the job of another tenant', async () => {
    const guard: DashboardGuardFunction = ({ request, reveal, job }) => {
      const user = String((request as { headers: Record<string, string> }).headers['x-user']);
      return user === 'blind' ? !reveal && user : (!job || job.tenant === user) && user;
    };
    const imports = [RatchetDashboardModule.forRoot({ path: 'jobs', guard })];
    const app = (await apps.create(
      apps.module(handlers(retried), { context }, { imports }),
    )) as INestApplication;
    await app.listen(0, '127.0.0.1');
    const job = await app.get(JobScheduler).forTenant('north').enqueue(Answer);
    await job.result();
    const url = `${await app.getUrl()}/jobs/api/job?id=${job.id}`;
    const ask = async (user: string) => (await fetch(url, { headers: { 'x-user': user } })).text();
    expect(await ask('north')).toContain('try 2');
    expect(await ask('south')).not.toContain('try 2');
    expect(JSON.parse(await ask('blind'))).toMatchObject({
      stream: { values: 2, texts: [{ text: '[hidden]' }] },
    });
  });

  it('the metrics count values, dropped attempts and open readers', async () => {
    const gate = deferred();
    const body = async (ctx: JobContext) => {
      await retried(ctx);
      ctx.emit('own');
      if (ctx.execution === 1) throw new Error('once more');
      await gate.promise;
    };
    const { app, scheduler } = await apps.boot(handlers(body), {}, measured());
    const job = await scheduler.enqueue(Answer);
    const readers = [follow(scheduler, job).all, readAll(scheduler, job)];
    await reaches(app, 'stream_readers', 2);
    gate.resolve();
    await Promise.all(readers);
    expect(await reaches(app, 'stream_readers', 0)).toMatchObject({
      'stream_values_total{name="answer",lane="default"}': 6,
      'stream_dropped_attempts_total{name="answer",lane="default"}': 2,
    });
  });

  // The command line needs the URL of a database.
  if (TEST_STORE === 'memory') return;

  it('explain shows the text with its control characters escaped, but only with a redact hook', async () => {
    const { job } = await run((ctx) => ctx.step('model', () => emitAll(ctx, ['one\n\u001b', '[2Jtwo'])));
    const { url } = (apps.testStore as unknown as { database: { url: string } }).database;
    const config = new URL('./redact.config.mjs', import.meta.url).pathname;
    expect((await cli(url, `explain ${job.id}`)).out).not.toContain('two');
    expect((await cli(url, `explain ${job.id} --config ${config}`)).out).toContain(
      'Stream:\n  2 values, 21 bytes.\n  Step "model":\n    one\n    \\u001b[2Jtwo\n',
    );
  });
});
