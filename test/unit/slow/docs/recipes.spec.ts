/** Runs the code of docs/recipes.md under the failure that each recipe is for, and checks what its text promises. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import {
  type INestApplication,
  type INestApplicationContext,
  Logger,
  type Provider,
  type Type,
} from '@nestjs/common';
import { ClsServiceManager } from 'nestjs-cls';
import {
  defineJob,
  Job,
  type JobContext,
  type JobContextOptions,
  type JobDefinition,
  JobScheduler,
  RatchetHandlers,
  RatchetModule,
  type RatchetModuleOptions,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { captureLogs } from '../../../support/engine-node.js';
import { Apps } from '../../../support/module/app.js';
import { monotonicMs, sleep, useVirtualTime } from '../../../support/time.js';
import { until } from '../../../support/until.js';
import { snippetsOf, writeSnippets } from '../../docs/markdown.js';

const [MINUTE_MS, HOUR_MS] = [60_000, 3_600_000];
const FILES = writeSnippets(snippetsOf('docs/recipes.md', 'ts'), 'recipe-promises');
const apps = new Apps();
const closers: (() => Promise<void>)[] = [];

beforeEach(() => void captureLogs());
afterEach(async () => {
  for (const close of closers.splice(0)) await close();
  await apps.closeAll();
  jest.restoreAllMocks();
});

function fileWith(text: string) {
  const [file, ...others] = FILES.filter(({ code }) => code.includes(text));
  if (!file || others.length > 0) throw new Error(`Exactly one recipe must contain "${text}".`);
  return file;
}

async function exportsOf<Exports>(text: string): Promise<Exports> {
  return (await import(pathToFileURL(fileWith(text).path).href)) as Exports;
}

let copies = 0;

/** Loads a recipe in which each key of `changes` is replaced, for example so that it uses no database and no fixed port. */
async function adapted<Exports>(text: string, changes: Record<string, string>): Promise<Exports> {
  let { path, code } = fileWith(text);
  for (const [before, after] of Object.entries(changes)) {
    if (!code.includes(before)) throw new Error(`The recipe no longer contains "${before}".`);
    code = code.replaceAll(before, after);
  }
  path = path.replace(/\.ts$/, `.${(copies += 1)}.ts`);
  writeFileSync(path, code);
  return (await import(pathToFileURL(path).href)) as Exports;
}

/** Returns the options that a recipe passes to `forRoot`, with a memory store instead of the database. */
async function optionsOf(text: string): Promise<RatchetModuleOptions> {
  const changes = {
    'RatchetModule.forRoot(': 'export default (',
    'connection: process.env.DATABASE_URL,': '',
  };
  return { ...(await adapted<{ default: object }>(text, changes)).default, store: memoryStore() };
}

/** An adapted recipe finds these objects of the test as `globalThis.given`. */
function give(given: object): void {
  Object.assign(globalThis, { given });
}

async function bootTester(providers: Provider[], context?: JobContextOptions) {
  const app = await apps.boot({
    imports: [RatchetTestingModule.forRoot({ context })],
    providers,
  });
  return { app, scheduler: app.get(JobScheduler), tester: RatchetTester.of(app) };
}

describe('the recipe for pino', () => {
  it("adds the job and the tenant to a service's line, also in a retry", async () => {
    const lines: object[] = [];
    give({
      store: memoryStore(),
      stream: { write: (line: string) => lines.push(JSON.parse(line) as object) },
    });
    const { app } = await adapted<{ app: INestApplication }>('nestjs-pino', {
      "connection: process.env['DATABASE_URL']": 'store: given.store',
      '{ mixin }': '[{ mixin }, given.stream]',
      'const app': 'export const app',
      'listen(3000)': 'init()',
    });
    closers.push(() => app.close());
    const Noisy = defineJob('noisy', { backoff: { type: 'none' } });
    await app.get(RatchetHandlers).register(Noisy, (_, ctx) => {
      new Logger('Mailer').log('sending');
      if (ctx.failures === 0) throw new Error('busy');
    });
    const enqueue = () => app.get(JobScheduler).enqueue(Noisy);
    const job = await ClsServiceManager.getClsService().runWith({ tenant: 'acme' } as never, enqueue);
    await job.result();
    const line = expect.objectContaining({ jobId: job.id, tenant: 'acme' });
    expect(lines.filter((one) => 'msg' in one && one.msg === 'sending')).toEqual([line, line]);
  });
});

describe('the recipe for Sentry', () => {
  it('reports each failed attempt of a step, and only the last one as an error', async () => {
    const captureException = jest.fn();
    jest.unstable_mockModule('@sentry/core', () => ({ captureException }));
    const app = await apps.boot({ imports: [RatchetModule.forRoot(await optionsOf('@sentry/core'))] });
    const Charge = defineJob('charge', { maxRetries: 1, backoff: { type: 'none' } });
    const decline = () => Promise.reject(new Error('declined'));
    await app.get(RatchetHandlers).register(Charge, (_, ctx) => ctx.step('card', decline));
    await expect((await app.get(JobScheduler).enqueue(Charge)).result()).rejects.toThrow('declined');
    const tags = { job: 'charge', step: 'card' };
    expect(captureException.mock.calls.map(([, hint]) => hint)).toMatchObject([
      { level: 'warning', tags },
      { level: 'error', tags },
    ]);
  });
});

describe('the recipe that receives webhooks', () => {
  it('creates one job for an event that the sender repeats for six days', async () => {
    type Controller = { receive(event: object): Promise<void> };
    const { WebhooksController } = await exportsOf<{ WebhooksController: Type<Controller> }>('payment.event');
    const { app, tester } = await bootTester([WebhooksController]);
    for (let day = 0; day <= 6; day += 1) {
      await app.get(WebhooksController).receive({ id: 'evt_1', type: 'paid' });
      await tester.advance('1d');
    }
    expect(await tester.enqueued()).toHaveLength(1);
  });
});

describe('the recipe that sends webhooks', () => {
  const load = () =>
    exportsOf<{ DeliverWebhook: JobDefinition<object>; WebhookJobs: Type }>('webhook.deliver');
  const delivery = (endpointId: string) => ({
    endpointId,
    url: `https://${endpointId}.invalid/`,
    body: '{}',
  });

  it('retries a failed delivery at least hourly for three days, with one id', async () => {
    const { DeliverWebhook, WebhookJobs } = await load();
    const { scheduler, tester } = await bootTester([WebhookJobs]);
    const attempts: { atMs: number; id: string | null }[] = [];
    jest.spyOn(globalThis, 'fetch').mockImplementation(async (_, request) => {
      attempts.push({
        atMs: (await tester.now()).getTime(),
        id: new Headers(request?.headers).get('webhook-id'),
      });
      return new Response(null, { status: 500 });
    });
    const job = await scheduler.enqueue(DeliverWebhook, delivery('down'));
    await tester.drain({ within: '5d' });

    const gapsMs = attempts.slice(1).map(({ atMs }, index) => atMs - attempts[index]!.atMs);
    expect(Math.max(...gapsMs)).toBeLessThanOrEqual(HOUR_MS);
    expect(Math.ceil(gapsMs.reduce((sum, ms) => sum + ms) / HOUR_MS)).toBe(72);
    expect(new Set(attempts.map(({ id }) => id))).toEqual(new Set([job.id]));
    await expect(job.result()).rejects.toThrow('JOB_EXPIRED');
  });

  describe('on a running node', () => {
    useVirtualTime();

    it(
      'delays no delivery to a healthy endpoint while 49 endpoints are silent',
      async () => {
        const { DeliverWebhook, WebhookJobs } = await load();
        const imports = [RatchetModule.forRoot(await optionsOf('webhooks: {'))];
        const scheduler = (await apps.boot({ imports, providers: [WebhookJobs] })).get(JobScheduler);
        let silentCalls = 0;
        jest.spyOn(globalThis, 'fetch').mockImplementation(async (url, request) => {
          const isSilent = (url as string).includes('silent');
          if (isSilent) silentCalls += 1;
          await sleep(isSilent ? HOUR_MS : 100, { signal: request!.signal! });
          return new Response(null, { status: 204 });
        });
        const silent = Array.from({ length: 49 * 20 }, (_, no) => ({
          payload: delivery(`silent-${no % 49}`),
        }));
        await scheduler.enqueueMany(DeliverWebhook, silent);

        for (const endMs = monotonicMs() + 2 * MINUTE_MS; monotonicMs() < endMs; await sleep(1_000)) {
          const job = await scheduler.enqueue(DeliverWebhook, delivery('healthy'));
          await job.result({ timeout: '2s' });
        }
        // Each breaker has opened after five failures, while a sixth call was running.
        expect(silentCalls).toBeLessThanOrEqual(49 * 6);
      },
      10 * MINUTE_MS,
    );
  });
});

describe('the recipe for digests', () => {
  it('sends each user one mail for ten minutes of comments, even if the first attempt fails', async () => {
    type Exports = { NotifyOfComment: JobDefinition<object>; Mailer: Type; DigestJobs: Type };
    const { NotifyOfComment, Mailer, DigestJobs } = await exportsOf<Exports>('comment.notify');
    const send = jest.fn<(userId: string, lines: string[]) => Promise<void>>();
    send.mockRejectedValueOnce(new Error('busy'));
    const { scheduler, tester } = await bootTester([DigestJobs, { provide: Mailer, useValue: { send } }]);
    for (const [userId, text] of ['a1', 'b2', 'a3'] as Iterable<string>[])
      await scheduler.enqueue(NotifyOfComment, { userId, text });
    await tester.drain({ within: '1h' });

    const sent = send.mock.calls.slice(1).map(([userId, lines]) => `${userId} ${lines.toSorted().join()}`);
    expect(sent.toSorted()).toEqual(['a 1,3', 'b 2']);
  });
});

describe('the recipe for all tenants', () => {
  it('gives every other tenant one report while the enqueue for one tenant keeps failing', async () => {
    type Exports = { SendReport: JobDefinition; Accounts: Type; ReportSchedule: Type };
    const { SendReport, Accounts, ReportSchedule } = await exportsOf<Exports>('report.send');
    const reported: unknown[] = [];
    class Reports {
      @Job(SendReport)
      send(_: unknown, ctx: JobContext): void {
        reported.push(ctx.tenant);
      }
    }
    const storage = new AsyncLocalStorage<unknown>();
    const accounts = { provide: Accounts, useValue: { ids: () => Promise.resolve(['acme', '', 'globex']) } };
    const { tester } = await bootTester([ReportSchedule, Reports, accounts], {
      tenant: 'org',
      capture: () => storage.getStore(),
      run: (saved, _, next) => storage.run(saved, next),
    });
    await tester.fire('reports');
    const runs = await tester.drain({ within: '5m' });

    expect(runs.filter(({ outcome }) => outcome === 'retried').length).toBeGreaterThan(5);
    expect(reported).toEqual(['acme', 'globex']);
  });
});

describe('the recipe for a run at boot', () => {
  useVirtualTime();

  it(
    'runs once when three replicas start, then hourly, and never twice at a time',
    async () => {
      const { RateJobs } = await exportsOf<{ RateJobs: Type }>('rates.import');
      const counts = { started: 0, running: 0, mostRunning: 0 };
      jest.spyOn(globalThis, 'fetch').mockImplementation(async () => {
        counts.started += 1;
        counts.mostRunning = Math.max(counts.mostRunning, (counts.running += 1));
        // The run of the boot is still going when the schedule is first due.
        if (counts.started === 1) await sleep(HOUR_MS + MINUTE_MS);
        counts.running -= 1;
        return new Response();
      });
      const store = memoryStore();
      for (const nodeId of ['a', 'b', 'c'])
        await apps.boot({
          imports: [RatchetModule.forRoot({ store, nodeId })],
          providers: [RateJobs],
        });
      await until(() => counts.started > 0);
      await sleep(HOUR_MS + 2 * MINUTE_MS);

      expect(counts).toMatchObject({ running: 0, mostRunning: 1 });
      const scheduler = (await apps.boot({ imports: [RatchetModule.forRoot({ store, worker: false })] })).get(
        JobScheduler,
      );
      const { jobs } = await scheduler.find({ status: 'succeeded' });
      // Virtual time starts at midnight.
      expect(jobs.map(({ createdAt }) => createdAt.toISOString().slice(11, 16))).toEqual(['01:00', '00:00']);
    },
    2 * HOUR_MS,
  );
});

describe('the recipe for CPU-heavy work', () => {
  it('runs other jobs beside an endless computation, stops it at a cancel, and fails a job whose thread throws', async () => {
    const { Render, RenderJobs } = await exportsOf<{ Render: JobDefinition<object>; RenderJobs: Type }>(
      'RenderJobs',
    );
    writeFileSync(
      join(dirname(fileWith('RenderJobs').path), 'render.thread.js'),
      `import { parentPort, workerData } from 'node:worker_threads';
       while (workerData.scene === 'endless');
       if (workerData.scene === 'broken') throw new Error('no such scene');
       parentPort.postMessage('rendered');`,
    );
    const Other = defineJob<undefined, string>('other');
    class Others {
      @Job(Other)
      run(): string {
        return 'ran';
      }
    }
    const imports = [RatchetModule.forRoot(await optionsOf('cpu: {'))];
    const scheduler = (await apps.boot({ imports, providers: [RenderJobs, Others] })).get(JobScheduler);
    const render = (scene: string) => scheduler.enqueue(Render, { scene }, { maxRetries: 0 });
    const endless = [await render('endless'), await render('endless')];
    await until(async () => (await scheduler.count({ status: 'running' })) === 2);
    expect(await (await scheduler.enqueue(Other, undefined)).result()).toBe('ran');

    for (const { id } of endless) await scheduler.cancel(id);
    expect(await (await render('small')).result()).toBe('rendered');
    await expect((await render('broken')).result()).rejects.toThrow('no such scene');
  });
});

describe('the recipe for web and worker processes', () => {
  it('runs a job neither in the web process nor in the worker of another lane', async () => {
    const store = memoryStore();
    const ranIn: string[] = [];
    const [Mail, Render] = [defineJob('mail'), defineJob('render', { lane: 'cpu' })];
    async function start(name: string, env: Record<string, string>): Promise<JobScheduler> {
      const started: INestApplicationContext[] = [];
      give({ store, env, started });
      await adapted('isWorker', {
        "connection: process.env['DATABASE_URL']": 'store: given.store',
        'process.env': 'given.env',
        'app.enableShutdownHooks()': '(given.started.push(app), app)',
        'listen(3000)': 'init()',
      });
      const app = started[0]!;
      closers.push(() => app.close());
      for (const job of [Mail, Render])
        await app.get(RatchetHandlers).register(job, () => void ranIn.push(`${job.name} in ${name}`));
      return app.get(JobScheduler);
    }
    const web = await start('web', {});
    const mail = await web.enqueue(Mail);
    await start('cpu', { ROLE: 'worker', LANES: 'cpu' });
    await (await web.enqueue(Render)).result();
    await start('worker', { ROLE: 'worker' });
    await mail.result();
    expect(ranIn).toEqual(['render in cpu', 'mail in worker']);
  });
});
