/** A tenant's job whose guard, interceptor or `context.run` does not pass the tenant on. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { type CallHandler, type ExecutionContext, Injectable, type Provider } from '@nestjs/common';
import { APP_GUARD, APP_INTERCEPTOR } from '@nestjs/core';
import { ExecutionContextHost } from '@nestjs/core/helpers/execution-context-host.js';
import { ClsGuard, ClsInterceptor, ClsModule, ClsServiceManager } from 'nestjs-cls';
import { defineJob, type JobContext, type JobContextOptions, type JobScheduler } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { HandlerApps, type Options } from '../../support/handler-app.js';

interface Values {
  tenantId?: string | number | undefined;
  user?: string;
}

const apps = new HandlerApps();
const Work = defineJob('work', { maxRetries: 0 });
const Order = defineJob<string>('order', { lane: 'unserved' });
const enhancers = { guards: true, interceptors: true };

/** Runs a job of the tenant 7 in an app that also has an order of the tenant `south`. */
async function run(
  options: Options,
  providers: Provider[],
  handler: (scheduler: JobScheduler, ctx: JobContext) => unknown,
): Promise<unknown> {
  const { scheduler }: { scheduler: JobScheduler } = await apps.boot(
    { work: [Work, (_, ctx) => handler(scheduler, ctx)] },
    { enhancers, ...options },
    { imports: [ClsModule.forRoot({ global: true })], providers },
  );
  await scheduler.forTenant(7).enqueue(Order, 'own');
  await scheduler.forTenant('south').enqueue(Order, 'foreign');
  return await (await scheduler.forTenant(7).enqueue(Work)).result();
}

const orders = async (scheduler: JobScheduler): Promise<unknown[]> =>
  (await scheduler.find({ name: Order })).jobs.map(({ payload }) => payload).sort();

describe('a global subclass that calls the method of nestjs-cls', () => {
  const cls = ClsServiceManager.getClsService<Values & Record<symbol, unknown>>();
  const options = () => fromCls({ tenant: 'tenantId', transactionHost: false });

  @Injectable()
  class Guard extends ClsGuard {
    override async canActivate(context: ExecutionContext): Promise<boolean> {
      const isAllowed = await super.canActivate(context);
      cls.set('user', `user of ${cls.get('tenantId')}`);
      return isAllowed;
    }
  }

  @Injectable()
  class Interceptor extends ClsInterceptor {
    override intercept(context: ExecutionContext, next: CallHandler) {
      const handle = () => (cls.set('user', `user of ${cls.get('tenantId')}`), next.handle());
      return super.intercept(context, { handle });
    }
  }

  it.each([
    ['ClsGuard', { provide: APP_GUARD, useFactory: () => new Guard({}) }],
    ['ClsInterceptor', { provide: APP_INTERCEPTOR, useFactory: () => new Interceptor({}) }],
  ])("keeps the job's store, and adds its own values, with %s", async (_, provider) => {
    const seen = await run(options(), [provider], async (scheduler) => [
      cls.get('tenantId'),
      cls.get('user'),
      await orders(scheduler),
    ]);
    expect(seen).toEqual([7, 'user of 7', ['own']]);
  });

  it('still starts an empty store for a request that a job makes in its own process', async () => {
    const guard = new Guard({});
    const seen = await run(options(), [{ provide: APP_GUARD, useValue: guard }], async () => {
      await guard.canActivate(new ExecutionContextHost([{}]));
      return cls.get('user');
    });
    expect(seen).toBe('user of undefined');
  });
});

describe("with the app's own storage", () => {
  const storage = new AsyncLocalStorage<Values | undefined>();
  const context: JobContextOptions<Values> = {
    tenant: 'tenantId',
    capture: () => storage.getStore(),
    run: (saved, _ctx, next) => storage.run(saved, next),
  };
  const guard = (change: () => unknown): Provider => ({
    provide: APP_GUARD,
    useValue: { canActivate: () => (change(), true) },
  });
  const interceptor = (values: Values): Provider => ({
    provide: APP_INTERCEPTOR,
    useValue: { intercept: (_: unknown, next: CallHandler) => storage.run(values, () => next.handle()) },
  });

  it.each([
    ['a guard enters an empty store', guard(() => storage.enterWith({}))],
    ['a guard clears the tenant', guard(() => (storage.getStore()!.tenantId = undefined))],
    ['an interceptor runs an empty store', interceptor({})],
  ])('the attempt fails before the handler if %s', async (_, provider) => {
    let calls = 0;
    await expect(run({ context }, [provider], () => (calls += 1))).rejects.toThrow(
      /TENANT_LOST.*Jobs\.work.*tenant \\"7.*getType/,
    );
    expect(calls).toBe(0);
  });

  it("an interceptor may enter another tenant's context", async () => {
    expect(await run({ context }, [interceptor({ tenantId: 'south' })], orders)).toEqual(['foreign']);
  });

  it("a handler may leave its tenant's context", async () => {
    const seen = await run({ context }, [], (scheduler) => storage.exit(() => orders(scheduler)));
    expect(seen).toEqual(['foreign', 'own']);
  });

  describe.each<[string, Partial<JobContextOptions<Values>>]>([
    ['restores nothing', { run: (_saved, _ctx, next) => next() }],
    ['restores other values', { run: (_saved, _ctx, next) => storage.run({ user: 'system' }, next) }],
    [
      'leaves the store before it calls next',
      { run: (saved, _ctx, next) => Promise.resolve(storage.run(saved, () => undefined)).then(next) },
    ],
  ])('if context.run %s', (_, hooks) => {
    const options = { context: { ...context, ...hooks } };

    it("the calls of the handler, its steps and its cleanups act for the job's tenant", async () => {
      const inCleanup = Promise.withResolvers<unknown>();
      const seen = await run(options, [guard(() => undefined)], async (scheduler, ctx) => {
        ctx.defer(async () => inCleanup.resolve(await orders(scheduler)));
        const { id } = await scheduler.enqueue(Order, 'new');
        return [(await scheduler.get(id))?.tenant, await ctx.step('read', () => orders(scheduler))];
      });
      expect([seen, await inCleanup.promise]).toEqual([
        ['7', ['new', 'own']],
        ['new', 'own'],
      ]);
    });

    it('the handler can still reach other tenants on purpose', async () => {
      const seen = await run(options, [], async (scheduler) => [
        await storage.run({ tenantId: 'south' }, () => orders(scheduler)),
        await orders(scheduler.forAllTenants()),
      ]);
      expect(seen).toEqual([['foreign'], ['foreign', 'own']]);
    });
  });
});
