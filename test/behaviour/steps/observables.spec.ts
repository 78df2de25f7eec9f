import { AsyncLocalStorage } from 'node:async_hooks';
import { type AddressInfo, type Server } from 'node:net';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { HttpService } from '@nestjs/axios';
import { type CallHandler, Controller, Injectable, Module, type NestInterceptor } from '@nestjs/common';
import { APP_INTERCEPTOR, NestFactory } from '@nestjs/core';
import { ClientProxyFactory, EventPattern, MessagePattern, Transport } from '@nestjs/microservices';
import axios from 'axios';
import {
  defineJob,
  Job,
  type JobContext,
  type JobPolicy,
  type JobTransactionContext,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { defer, EMPTY, finalize, mergeMap, NEVER, Observable, of, retry, tap, throwError } from 'rxjs';
import { realTime } from '../../../lib/support/timing/clock.js';
import { HandlerApps } from '../../support/handler-app.js';
import { TestHttpServer } from '../../support/http-server.js';
import { itWithTransactions } from '../../support/test-store.js';
import { useRealTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { AT_ONCE, bootFlow, failureOf, hasLeft } from './support.js';

// The handlers call an HTTP server.
useRealTime();

const apps = new HandlerApps();
const server = new TestHttpServer();
const http = () => new HttpService(axios.create({ baseURL: server.url, proxy: false }));

afterEach(() => void jest.restoreAllMocks());

describe('an Observable in a workflow', () => {
  it('sends the requests of HttpService once, from a step, its compensation and a cleanup', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      if (ctx.execution === 1) ctx.defer(() => http().post('/unlock'));
      await ctx.step('charge', () => http().post<{ id: number }>('/charges'), {
        compensate: ({ data }) => Promise.resolve(http().delete(`/charges/${data.id}`)),
      });
      throw new UnrecoverableError('out of stock');
    });
    expect(await failureOf(scheduler, await start())).toContain('out of stock');
    expect(server.seen).toEqual(['POST /charges', 'POST /unlock', 'DELETE /charges/7']);
  });

  it('gives its last value, is retried after an error, and runs in the async context of its step', async () => {
    const tenant = new AsyncLocalStorage<string>();
    const { start } = await bootFlow(apps, async (ctx) => ({
      last: await ctx.step('last', () => of(1, 2, 3)),
      isEmpty: (await ctx.step<unknown>('empty', () => EMPTY)) === undefined,
      attempt: await ctx.step('flaky', ({ attempt }) =>
        attempt < 2 ? throwError(() => new Error('no')) : of(attempt),
      ),
      tenant: await tenant.run('acme', () =>
        ctx.step('tenant', () => Promise.resolve(defer(() => of(tenant.getStore())))),
      ),
    }));
    expect(await (await start()).result()).toEqual({ last: 3, isEmpty: true, attempt: 2, tenant: 'acme' });
  });

  it('sends the messages and events of ClientProxy once', async () => {
    const received: unknown[] = [];
    @Controller()
    class Maths {
      @MessagePattern('double')
      double(number: number): number {
        received.push(number);
        return number * 2;
      }

      @EventPattern('done')
      done(text: string): void {
        received.push(text);
      }
    }
    @Module({ controllers: [Maths] })
    class Service {}
    const options = { host: '127.0.0.1', port: 0 };
    const service = await NestFactory.createMicroservice(Service, { transport: Transport.TCP, options });
    await service.listen();
    const { port } = service.unwrap<Server>().address() as AddressInfo;
    const client = ClientProxyFactory.create({ transport: Transport.TCP, options: { ...options, port } });
    try {
      const { start } = await bootFlow(apps, async (ctx) => {
        const doubled = await ctx.step('double', () => client.send<number>('double', 21));
        await ctx.step('emit', () => client.emit('done', 'one'));
        await ctx.step('emit all', () => ['two'].map((text) => client.emit('done', text)));
        return client.send('double', doubled);
      });
      expect(await (await start()).result()).toBe(84);
      expect(received).toEqual([21, 'one', 'two', 42]);
    } finally {
      await client.close();
      await service.close();
    }
  });

  it.each<[string, (ctx: JobContext) => unknown]>([
    ['handler', () => http().get('/hang')],
    ['step', (ctx) => ctx.step('slow', () => http().get('/hang'))],
  ])('of a %s is unsubscribed by a cancel, which ends its request', async (_, handler) => {
    const { start, scheduler } = await bootFlow(apps, handler);
    const { id } = await start();
    await until(() => server.seen.length === 1, 5_000);
    await scheduler.cancel(id);
    await until(() => server.seen.includes('closed /hang'));
    expect(await scheduler.steps(id)).not.toContainEqual(expect.objectContaining({ state: 'succeeded' }));
  });

  it('is not subscribed to when the execution was aborted before it was returned', async () => {
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        ctx.defer(() => did('ended'));
        await until(() => ctx.signal.aborted);
        return defer(() => did('subscribed'));
      },
      { policy: { timeout: 20, maxRetries: 0 } },
    );
    expect(await failureOf(scheduler, await start())).toContain('JOB_TIMEOUT');
    await until(() => done.length > 0);
    expect(done).toEqual(['ended']);
  });

  it('of a handler is unsubscribed when the job is suspended at a wait', async () => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) =>
      defer(() => ctx.sleep('nap', '1h')).pipe(finalize(() => did('finalize'))),
    );
    await hasLeft(scheduler, await start());
    expect(done).toEqual(['finalize']);
  });

  it('causes a warning when it is still open after a minute', async () => {
    const timer = realTime.timer.bind(realTime);
    const { start } = await bootFlow(apps, (ctx) =>
      ctx.step('listen', () => {
        jest
          .spyOn(realTime, 'timer')
          .mockImplementationOnce((ms, ring) => timer(ms === 60_000 ? 0 : ms, ring, true));
        return defer(() => until(() => apps.lines(/still open/).length > 0));
      }),
    );
    await (await start()).result();
    expect(apps.lines(/Step "listen" returned an Observable that is still open after 60 s/)).toHaveLength(1);
  });

  itWithTransactions('of a transactional handler runs inside the transaction', async () => {
    const data = await apps.testStore.appData();
    const Insert = defineJob('insert', { backoff: AT_ONCE });
    @Injectable()
    class Jobs {
      @Job(Insert, { transactional: true })
      insert(_: unknown, ctx: JobTransactionContext<unknown>) {
        return defer(() => data.write(ctx.transaction, `execution ${ctx.execution}`)).pipe(
          mergeMap(() => (ctx.execution === 1 ? throwError(() => new Error('no')) : EMPTY)),
        );
      }
    }
    const { scheduler } = await apps.boot(
      {},
      { handlerTransactions: data.handlerTransactions },
      { providers: [Jobs] },
    );
    await (await scheduler.enqueue(Insert)).result();
    expect(await data.committed()).toEqual(['execution 2']);
  });

  it('cannot be replaced by a generator: the step fails without a retry', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.step('rows', function* () {
        yield 1;
      }),
    );
    expect(await failureOf(scheduler, await start())).toMatch(
      /after 1 attempt.*LAZY_VALUE: Step "rows" returned a generator/,
    );
  });
});

describe('the Observable of an interceptor', () => {
  async function boot(
    handler: (ctx: JobContext) => unknown,
    policy: JobPolicy = {},
    around = (handled: Observable<unknown>) => handled,
  ) {
    const events: string[] = [];
    const interceptor: NestInterceptor = {
      intercept: (_, next: CallHandler) => {
        events.push('enter');
        return around(next.handle()).pipe(finalize(() => events.push('finalize')));
      },
    };
    const Flow = defineJob('flow', { backoff: AT_ONCE, ...policy });
    const { scheduler } = await apps.boot(
      { flow: [Flow, (_, ctx) => handler(ctx)] },
      { enhancers: { interceptors: true } },
      { providers: [{ provide: APP_INTERCEPTOR, useValue: interceptor }] },
    );
    return { scheduler, events, job: await scheduler.enqueue(Flow) };
  }
  const fail = (): never => {
    throw new Error('no');
  };

  it('with retry() makes the job retry a handler that has steps, instead of failing it for a repeated name', async () => {
    const handler = async (ctx: JobContext) => {
      const chargedIn = await ctx.step('charge', () => ctx.execution);
      return ctx.execution === 1 ? fail() : chargedIn;
    };
    const { job } = await boot(handler, {}, (handled) => handled.pipe(retry(1)));
    expect(await job.result()).toBe(1);
  });

  it.each<[string, (ctx: JobContext) => unknown]>([
    ['a wait', (ctx) => ctx.sleep('nap', '1h')],
    ['a long retry', (ctx) => ctx.step('flaky', fail, { backoff: { type: 'fixed', delay: '1h' } })],
  ])('is finalized once at %s', async (_, handler) => {
    const { scheduler, job, events } = await boot(handler);
    await hasLeft(scheduler, job);
    expect(events).toEqual(['enter', 'finalize']);
  });

  it('is finalized once in the execution that undoes the job', async () => {
    const { scheduler, job, events } = await boot(async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => undefined });
      await ctx.sleep('nap', '1h');
    });
    await hasLeft(scheduler, job);
    await scheduler.cancel(job.id);
    await until(async () => (await scheduler.get(job.id))?.status === 'canceled');
    expect(events).toEqual(['enter', 'finalize', 'enter', 'finalize']);
  });

  it('is finalized after a timeout only when the handler has ended, and sees its error first', async () => {
    let finish = (): void => undefined;
    const errors: unknown[] = [];
    const { scheduler, job, events } = await boot(
      () => new Promise<void>((resolve) => (finish = resolve)).then(fail),
      { timeout: 50, maxRetries: 0 },
      (handled) => handled.pipe(tap({ error: (error) => errors.push(error) }), retry()),
    );
    expect(await failureOf(scheduler, job)).toContain('JOB_TIMEOUT');
    expect(events).toEqual(['enter']);
    finish();
    await until(() => events.length > 1, 5_000);
    expect(events).toEqual(['enter', 'finalize']);
    expect(errors).toHaveLength(1);
  });

  it("is unsubscribed by a cancel together with the handler's own Observable", async () => {
    const { scheduler, job, events } = await boot(() => http().get('/hang'));
    await until(() => server.seen.length === 1);
    await scheduler.cancel(job.id);
    await until(() => server.seen.includes('closed /hang'), 5_000);
    expect(events).toEqual(['enter', 'finalize']);
  });

  it('is unsubscribed by a timeout when it never completes, and a failing teardown is only logged', async () => {
    const endless = () => new Observable((subscriber) => NEVER.subscribe(subscriber).add(fail));
    const { scheduler, job } = await boot(() => 1, { timeout: 50, maxRetries: 0 }, endless);
    expect(await failureOf(scheduler, job)).toContain('JOB_TIMEOUT');
    await until(() => apps.lines(/teardown failed/).length === 1, 5_000);
  });
});
