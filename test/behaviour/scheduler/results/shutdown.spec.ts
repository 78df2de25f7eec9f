/** Waits for results while an app closes. */
import { Agent, get, type Server } from 'node:http';
import { type AddressInfo } from 'node:net';
import { describe, expect, it } from '@jest/globals';
import { Controller, Get, Inject, type INestApplication, Module } from '@nestjs/common';
import { defineJob, JobScheduler, RatchetRuntime } from 'nestjs-ratchet';
import { deferred } from '../../../support/engine-node.js';
import { HandlerApps, type Options } from '../../../support/handler-app.js';
import { isVirtualTime, monotonicMs, sleep, useRealTime } from '../../../support/time.js';

const apps = new HandlerApps();
const Report = defineJob<string, string>('report');
const Parent = defineJob('parent', { maxRetries: 0 });
const DRAIN_MS = 300;
const ABANDONED = { code: 'RESULT_ABANDONED' };

/** Boots an app whose shutdown lasts until `hook` has ended, as it does for a request that is being served. */
async function boot(handlers: Parameters<HandlerApps['boot']>[0] = {}, options: Options = {}) {
  let hook = (): unknown => undefined;
  const providers = [{ provide: 'hook', useValue: { beforeApplicationShutdown: () => hook() } }];
  const all = { drainTimeout: DRAIN_MS, ...options };
  const { app, scheduler } = await apps.boot(handlers, all, { providers });
  async function closeWith(work: () => Promise<unknown>): Promise<void> {
    hook = work;
    await app.close().finally(() => (hook = () => undefined));
  }
  return { app, scheduler, closeWith };
}

type Enqueue = (scheduler: JobScheduler) => Promise<{ result(): Promise<unknown> }>;

describe.each<[string, Enqueue]>([
  ['job', (scheduler) => scheduler.enqueue(Report, 'a')],
  ['batch', (scheduler) => scheduler.enqueueBatch(Report, ['a'])],
])('result() of a %s while the app closes', (kind, enqueue) => {
  it.each([true, false])(
    'is rejected after drainTimeout, and not before, with worker: %s',
    async (worker) => {
      const { scheduler, closeWith } = await boot({}, { worker });
      const handle = await enqueue(scheduler);
      const result = handle.result();
      await sleep(DRAIN_MS / 3);
      const beganMs = monotonicMs();
      await closeWith(async () => {
        await expect(result).rejects.toMatchObject(ABANDONED);
        await expect(result).rejects.toThrow(`the result of ${kind} `);
        // A timer of Node.js can fire a millisecond early.
        expect(monotonicMs() - beganMs).toBeGreaterThanOrEqual(DRAIN_MS - 2);
        if (isVirtualTime()) expect(monotonicMs() - beganMs).toBeLessThan(DRAIN_MS + 600);
        await expect(handle.result()).rejects.toMatchObject(ABANDONED);
      });
    },
  );

  it('gets the result from another node after the drain has ended', async () => {
    const { scheduler, closeWith } = await boot({}, { drainTimeout: '20s' });
    const result = (await enqueue(scheduler)).result();
    await closeWith(async () => {
      await apps.boot({ report: [Report, () => 'done'] });
      expect(await result).toBeDefined();
    });
  });

  it('still returns a result that is already stored after drainTimeout', async () => {
    const { scheduler, closeWith } = await boot({ report: [Report, () => 'done'] });
    const handle = await enqueue(scheduler);
    await handle.result();
    const unserved = await scheduler.enqueue(Report, 'a', { delay: '1h' });
    await closeWith(async () => {
      await expect(unserved.result()).rejects.toMatchObject(ABANDONED);
      expect(await handle.result()).toBeDefined();
    });
  });
});

describe('result() while the app closes', () => {
  it('does not fail a handler that waits during a drain with a longer timeout', async () => {
    const started = deferred();
    const { app, scheduler, closeWith } = await boot({
      parent: [
        Parent,
        async () => {
          const child = await scheduler.enqueue(Report, 'a');
          started.resolve();
          await child.result();
        },
      ],
    });
    const other = await apps.boot({}, { worker: false });
    const { id } = await scheduler.enqueue(Parent);
    await started.promise;
    void app.get(RatchetRuntime).drain({ timeout: 2 * DRAIN_MS });
    await closeWith(() => Promise.resolve());
    expect(await other.scheduler.get(id)).toMatchObject({ status: 'pending' });
  });
});

describe('a request that awaits a result', () => {
  useRealTime();

  it('does not hold app.close(), even on a connection that is kept alive', async () => {
    const waiting = deferred();
    @Controller()
    class Reports {
      constructor(@Inject(JobScheduler) private readonly scheduler: JobScheduler) {}

      @Get()
      async report(): Promise<unknown> {
        const job = await this.scheduler.enqueue(Report, 'a');
        waiting.resolve();
        const code = await job.result().catch((error: unknown) => (error as { code: string }).code);
        // An exception filter or an interceptor can delay the response.
        await sleep(20);
        return code;
      }
    }
    @Module({ controllers: [Reports] })
    class ReportsModule {}
    const module = apps.module({}, { drainTimeout: DRAIN_MS }, { imports: [ReportsModule] });
    const app = (await apps.create(module)) as INestApplication;
    const server = (await app.listen(0, '127.0.0.1')) as Server;
    server.keepAliveTimeout = 72_000;
    const { port } = server.address() as AddressInfo;
    const agent = new Agent({ keepAlive: true });
    const body = new Promise((resolve, reject) => {
      get({ host: '127.0.0.1', port, agent }, (reply) => reply.setEncoding('utf8').on('data', resolve)).on(
        'error',
        reject,
      );
    });
    await waiting.promise;
    await app.close();
    expect(await body).toBe('RESULT_ABANDONED');
  });
});
