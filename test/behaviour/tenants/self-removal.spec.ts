import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { pathToFileURL } from 'node:url';
import { describe, expect, it } from '@jest/globals';
import { Injectable, type Type } from '@nestjs/common';
import {
  type BusinessKeyHeldError,
  type ChunkItem,
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  type JobHandle,
  type JobScheduler,
  OnJobFailure,
  RecurringScheduler,
  type TenantRemoval,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { itWithTransactions, TEST_STORE } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { snippetsOf, writeSnippets } from '../../unit/docs/markdown.js';

const apps = new HandlerApps();
const storage = new AsyncLocalStorage<unknown>();
const OPTIONS: Options = {
  poll: pollOption('100ms'),
  context: {
    capture: () => storage.getStore(),
    run: (saved, _, next) => storage.run(saved, next),
    tenant: 'tenantId',
  },
};
const LATER = { delay: '1h' } as const;

const Close = defineJob<string>('close', { maxRetries: 0 });
const Flow = defineJob<string>('flow', { maxRetries: 0 });
const Echo = defineJob<string>('echo');
const Confirmed = defineSignal<string>('confirmed', { perTenant: true });
const echo = [Echo, (text: string) => text] as const;

let scheduler: JobScheduler;
const acme = () => scheduler.forTenant('acme');
const remove = () => scheduler.removeTenant('acme');
const waiting = (id: string) => until(async () => (await scheduler.get(id))?.status === 'waiting');
const tracesOfAcme = async () => (await apps.testStore.dump?.())?.match(/.{0,100}acme.{0,100}/g) ?? [];

/** Boots an app in which the tenant has one job that the removal must delete. */
async function boot(...[handlers, options, more]: Parameters<HandlerApps['boot']>) {
  const booted = await apps.boot({ echo, ...handlers }, { ...OPTIONS, ...options }, more);
  ({ scheduler } = booted);
  await acme().enqueue(Echo, 'unrelated', LATER);
  return booted.app;
}

describe('removeTenant in a job of that tenant', () => {
  it('spares a plain handler with its key and limit, until a call from outside removes the job', async () => {
    const Limited = defineJob('limited', {
      perTenant: true,
      concurrency: 1,
      rateLimit: { max: 5, duration: '1h' },
    });
    const key = { businessKey: 'close' };
    const limited = async () => ({
      ...(await remove()),
      holder: await acme()
        .enqueue(Limited, undefined, key)
        .catch((error: unknown) => (error as BusinessKeyHeldError).holder),
    });
    await boot({ limited: [Limited, limited] });
    const job = await acme().enqueue(Limited, undefined, key);
    expect(await job.result()).toMatchObject({ jobs: 1, left: 0, leftIds: [], spared: 1, holder: job.id });
    const rest = await remove();
    expect([rest.jobs, rest.left, rest.spared]).toEqual([1, 0, undefined]);
    expect(await tracesOfAcme()).toEqual([]);
  });

  it('lets a workflow replay its signal, batch and child after the removal', async () => {
    const flow = async (_: string, ctx: JobContext) => {
      const signal = await ctx.waitForSignal('confirmed', Confirmed.for('close'));
      const batch = await ctx.all('exports', Echo, ['export']);
      const child = await (await ctx.enqueue(Echo, 'child')).result();
      const { jobs, left, spared } = await ctx.step('remove', remove);
      await ctx.waitForSignal('replay', Confirmed.for('replay'));
      return { signal, item: (await batch.page()).items[0]?.result, child, jobs, left, spared };
    };
    await boot({ flow: [Flow, flow] });
    const job = await acme().enqueue(Flow, '');
    await acme().signal(Confirmed, 'yes', { key: 'close' });
    await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'remove'));
    await waiting(job.id);
    await acme().signal(Confirmed, '', { key: 'replay' });
    expect(await job.result()).toEqual({
      signal: 'yes',
      item: 'export',
      child: 'child',
      jobs: 1,
      left: 0,
      spared: 3,
    });
  });

  it('spares the parents at every level, and removes the other children of a parent that has succeeded', async () => {
    const Middle = defineJob<string>('middle');
    const closed = deferred<TenantRemoval>();
    const flow = async (_: string, ctx: JobContext) => {
      await ctx.enqueue(Middle, '');
      return ctx.waitForSignal('closed', Confirmed.for('closed'));
    };
    const middle = async (_: string, ctx: JobContext) => {
      await ctx.enqueue(Echo, 'sibling', LATER);
      await ctx.enqueue(Close, ctx.jobId);
    };
    const close = async (parentId: string) => {
      await scheduler.handle(parentId).result();
      closed.resolve(await remove());
      await scheduler.signal(Confirmed, 'closed', { key: 'closed' });
    };
    await boot({ flow: [Flow, flow], middle: [Middle, middle], close: [Close, close] });
    const job = await acme().enqueue(Flow, '');
    expect(await closed.promise).toMatchObject({ jobs: 2, left: 0, spared: 3 });
    expect(await job.result()).toBe('closed');
  });

  it.each(['ctx.all', 'enqueueBatch'])(
    'lets its own batch from %s succeed, and removes another batch',
    async (kind) => {
      const [mayRemove, closed] = [deferred(), deferred<TenantRemoval>()];
      const close = async (role: string) => {
        if (role === 'closes') closed.resolve(await mayRemove.promise.then(remove));
        await closed.promise;
      };
      const [roles, options] = [['closes', 'waits'], { onFailure: 'failFast' } as const];
      const flow = async (_: string, ctx: JobContext) => ({
        succeeded: (await ctx.all('all', Close, roles, options)).succeeded,
      });
      await boot({ flow: [Flow, flow], close: [Close, close] });
      await acme().enqueueBatch(Echo, ['other'], { lane: 'unserved' });
      const own = await (kind === 'ctx.all'
        ? acme().enqueue(Flow, '')
        : acme().enqueueBatch(Close, roles, options));
      mayRemove.resolve();
      expect(await closed.promise).toMatchObject({ jobs: 2, left: 0, spared: kind === 'ctx.all' ? 3 : 2 });
      expect(await own.result()).toMatchObject({ succeeded: 2 });
    },
  );

  it("deletes the tenant's schedule without canceling a waiting parent that comes from it", async () => {
    const parentId = deferred<string>();
    const flow = async (_: string, ctx: JobContext) => {
      parentId.resolve(ctx.jobId);
      return (await (await ctx.all('all', Close, [ctx.jobId])).page()).items[0]?.result;
    };
    const app = await boot({ flow: [Flow, flow], close: [Close, (id: string) => waiting(id).then(remove)] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'trial', every: '30d', job: Flow, payload: '', tenant: 'acme' });
    await recurring.trigger('trial');
    const result = await scheduler.handle(await parentId.promise).result();
    expect(result).toMatchObject({ schedules: 1, jobs: 1, left: 0, spared: 2 });
    expect((await recurring.list()).schedules).toEqual([]);
  });

  it('spares the parent if the call arrives after its own job has ended', async () => {
    let lateCall = remove;
    const flow = async (_: string, ctx: JobContext) => {
      await ctx.all('all', Close, ['']);
      await ctx.sleep('sleep', '1h');
    };
    await boot({ flow: [Flow, flow], close: [Close, () => void (lateCall = AsyncResource.bind(remove))] });
    const { id } = await acme().enqueue(Flow, '');
    await until(async () => (await scheduler.explain(id)).reason === 'sleeping');
    expect(await lateCall()).toMatchObject({ jobs: 1, left: 0, spared: 2 });
  });

  it('spares every job of a chunk', async () => {
    @Injectable()
    class Chunks {
      @Job(Close, { chunk: { size: 2, wait: '10s' } })
      async close(items: ChunkItem<string>[]) {
        const removal = await remove();
        return items.map(() => removal);
      }
    }
    await boot({}, {}, { providers: [Chunks] });
    for (const job of [await acme().enqueue(Close, 'one'), await acme().enqueue(Close, 'two')])
      expect(await job.result()).toMatchObject({ jobs: 1, left: 0, spared: 2 });
  });

  it('does not wait for itself in a failure handler', async () => {
    const closed = deferred<TenantRemoval>();
    @Injectable()
    class Failures {
      @OnJobFailure(Flow)
      async handle() {
        closed.resolve(await remove());
      }
    }
    const flow = () => Promise.reject(new Error('The payment has failed.'));
    await boot({ flow: [Flow, flow] }, {}, { providers: [Failures] });
    await acme().enqueue(Flow, '');
    expect(await closed.promise).toMatchObject({ jobs: 1, left: 0, spared: 2 });
  });

  itWithTransactions.each(['handler', 'step'])(
    'lets a transactional %s commit its writes and its child',
    async (kind) => {
      const data = await apps.testStore.appData();
      const Limited = defineJob('limited', {
        perTenant: true,
        maxRetries: 0,
        rateLimit: { max: 5, duration: '1h' },
      });
      const work = async (ctx: JobContext, scope: unknown) => {
        await data.write((scope as { transaction: unknown }).transaction, 'deleted');
        const child = await ctx.enqueue(Echo, 'goodbye', { idempotencyKey: 'goodbye' });
        return { ...(await remove()), childId: child.id };
      };
      @Injectable()
      class Jobs {
        @Job(Limited, kind === 'handler' ? { transactional: true } : {})
        close(_: unknown, ctx: JobContext) {
          return kind === 'handler'
            ? work(ctx, ctx)
            : ctx.step('work', (step) => work(ctx, step), { transactional: true });
        }
      }
      await boot({}, { handlerTransactions: data.handlerTransactions }, { providers: [Jobs] });
      const result = (await (await acme().enqueue(Limited)).result()) as { childId: string };
      expect(result).toMatchObject({ jobs: 1, left: 0, spared: 1 });
      expect(await scheduler.handle(result.childId).result()).toBe('goodbye');
      expect(await data.committed()).toEqual(['deleted']);
      expect(apps.lines(/removeTenant.*COMMITS_SEPARATELY/s)).toHaveLength(1);
    },
  );
});

describe('removeTenant spares nothing', () => {
  it('in a job without a tenant, even if that job has children of the tenant', async () => {
    const flow = async (_: string, ctx: JobContext) => {
      await storage.run({ tenantId: 'acme' }, () => ctx.enqueue(Echo, 'child', LATER));
      return remove();
    };
    await boot({ flow: [Flow, flow] });
    expect(await (await scheduler.enqueue(Flow, '')).result()).toMatchObject({ jobs: 2, left: 0 });
    expect(await scheduler.count({ tenant: 'acme' })).toBe(0);
  });

  it('in a context that a test has made', async () => {
    await boot({});
    expect(await createJobContext({ jobId: 'made up' }).run(remove)).toMatchObject({ jobs: 1, left: 0 });
  });
});

describe('the recipe for closing an account', () => {
  async function bootRecipe(undo: () => Promise<unknown>) {
    const recipe = snippetsOf('docs/guide/tenants.md', 'ts').find(
      ({ fileName }) => fileName === 'src/close-account.ts',
    )!;
    // The guide's own class needs Prisma.
    const stub = { ...recipe, fileName: 'src/accounts.ts', source: 'export class Accounts {}' };
    const [closingFile, stubFile] = writeSnippets([recipe, stub], `close-account-${TEST_STORE}`);
    const { Accounts } = (await import(pathToFileURL(stubFile!.path).href)) as { Accounts: Type };
    const { AccountClosing } = (await import(pathToFileURL(closingFile!.path).href)) as {
      AccountClosing: Type<{ request(): Promise<JobHandle> }>;
    };
    const [calls, mayLock] = [[] as string[], deferred()];
    const accounts = {
      lock: (tenant: string) => mayLock.promise.then(() => void calls.push(`lock ${tenant}`)),
      deleteData: (tenant: string) => void calls.push(`delete ${tenant}`),
    };
    const flow = async (_: string, ctx: JobContext) => {
      await ctx.step('charge', () => 1, { compensate: () => undo().then(() => void calls.push('refund')) });
      await ctx.sleep('sleep', '1h');
    };
    const providers = [AccountClosing, { provide: Accounts, useValue: accounts }];
    const app = await boot({ flow: [Flow, flow] }, {}, { providers });
    const order = await acme().enqueue(Flow, '', { idempotencyKey: 'order of acme' });
    await waiting(order.id);
    const request = () => storage.run({ tenantId: 'acme' }, () => app.get(AccountClosing).request());
    const closing = await request();
    expect((await request()).id).toBe(closing.id);
    mayLock.resolve();
    return { calls, order, closing };
  }
  const closed = () => until(async () => (await scheduler.count({ tenant: 'acme' })) === 0);

  it("deletes the app's data after the undos, and then leaves nothing of the job", async () => {
    const { calls } = await bootRecipe(() => Promise.resolve());
    await closed();
    expect(calls).toEqual(['lock acme', 'refund', 'delete acme']);
    await until(async () => (await tracesOfAcme()).length === 0);
  });

  it('fails with the id of a failed undo, and goes on after a redrive', async () => {
    const { calls, order, closing } = await bootRecipe(() =>
      Promise.reject(new UnrecoverableError('No refund.')),
    );
    await expect(closing.result()).rejects.toThrow(`Redrive or discard ${order.id}`);
    await scheduler.discard(order.id);
    await scheduler.redrive(closing.id);
    await closed();
    expect(calls).toEqual(['lock acme', 'delete acme']);
  });
});
