import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  JobCanceledError,
  type JobContext,
  JobFailedError,
  type JobScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { until } from '../../support/until.js';
import { aborted, Child, codeOf, type FlowHandler, hasRecord, startInKit, useKit } from './flows.js';
import { retain } from './retain.js';
import { Answered, AT_ONCE, bootFlow, failureOf, hasLeft } from './support.js';

const fail = (message = 'no') => Promise.reject(new UnrecoverableError(message));

/** Resolves to the id of a call's child, once that child exists. */
async function childOf(scheduler: JobScheduler, id: string, step: string): Promise<string> {
  let childId: string | undefined;
  await until(async () => {
    childId = (await scheduler.steps(id)).find(({ name }) => name === step)?.child?.id;
    return childId !== undefined && (await scheduler.get(childId)) !== undefined;
  });
  return childId!;
}

describe('ctx.call', () => {
  const apps = new HandlerApps();
  const Echo = defineJob<{ value?: unknown }>('echo');
  const echo = ({ value }: { value?: unknown }) => value;
  /** Makes the job replay once, and returns what each execution has got. */
  const twice = (work: (ctx: JobContext) => Promise<unknown>, got: unknown[]) => async (ctx: JobContext) => {
    got.push(await work(ctx));
    await ctx.waitForSignal('again', Answered);
  };

  it("returns the child's result in a loop and in parallel, and runs each child once", async () => {
    const ran: number[] = [];
    const { start } = await bootFlow(
      apps,
      async (ctx) => {
        let sum = 0;
        for (const n of [1, 2, 3]) sum += await ctx.call(`add ${n}`, Child, n);
        return [sum, await Promise.all([4, 5, 6].map((n) => ctx.call(`parallel ${n}`, Child, n)))];
      },
      { more: { child: [Child, (n: number) => (ran.push(n), n * 10)] } },
    );
    expect(await (await start()).result()).toEqual([60, [40, 50, 60]]);
    expect(ran.toSorted((a, b) => a - b)).toEqual([1, 2, 3, 4, 5, 6]);
  });

  describe.each([
    ['by default', {}, {}],
    ["with history: 'drop'", { history: 'drop' as const }, {}],
    ['with encryption', {}, { encryption: { keys: { first: testKey() } } }],
  ])('%s', (_, policy, options) => {
    it('gives every replay the same results, even beyond the retention of the children', async () => {
      const values = [undefined, null, 0, 'é'.repeat(120_000), { ratio: NaN, key: 'batchId' }];
      const Value = defineJob<number>('value', policy);
      const got: unknown[] = [];
      const { scheduler, start } = await bootFlow(
        apps,
        twice((ctx) => Promise.all(values.map((_, at) => ctx.call(`value ${at}`, Value, at))), got),
        { options, more: { value: [Value, (at: number) => values[at]] } },
      );
      const job = await start();
      await hasRecord(scheduler, job.id, 'again');
      await until(async () => (await scheduler.get(job.id))?.status === 'waiting');
      await retain(await apps.testStore.open(), 40);
      await scheduler.signal(Answered, { by: 'Ada' });
      await job.result();
      expect([got[0], got.at(-1)]).toEqual([values, values]);
    });
  });

  it('replays results that are too large to load at once', async () => {
    const Large = defineJob<number, string>('large');
    const { start } = await bootFlow(
      apps,
      async (ctx) => {
        let letters = '';
        for (let n = 0; n < 5; n++) letters += (await ctx.call(`large ${n}`, Large, n)).slice(899_999);
        return letters;
      },
      {
        options: { limits: { resultBytes: 1_000_000 } },
        more: { large: [Large, (n: number) => String(n).repeat(900_000)] },
      },
    );
    expect(await (await start()).result()).toBe('01234');
  });

  it("stores an encrypted child's result and error encrypted in a parent that is not", async () => {
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.call('good', Echo, { value: 'top secret' });
        await ctx.call('bad', Echo, {}).catch(() => undefined);
      },
      {
        policy: { encrypted: false },
        options: { encryption: { keys: { first: testKey() } } },
        more: { echo: [Echo, ({ value }: { value?: string }) => value ?? fail('top secret')] },
      },
    );
    const job = await start();
    await job.result();
    expect(await scheduler.steps(job.id)).toMatchObject([
      { value: 'top secret' },
      { error: expect.stringContaining('top secret') },
    ]);
    const stored = await (await apps.testStore.open()).steps.steps(job.id);
    expect(JSON.stringify(stored)).not.toContain('top secret');
  });

  it('throws the same JobFailedError in every replay, even after the child was redriven', async () => {
    let isBroken = true;
    const got: unknown[] = [];
    const { scheduler, start } = await bootFlow(
      apps,
      twice((ctx) => ctx.call('parse', Child, 1).catch((error: unknown) => error), got),
      { more: { child: [Child, () => (isBroken ? fail('unreadable') : 1)] } },
    );
    const job = await start();
    await hasRecord(scheduler, job.id, 'again');
    const childId = await childOf(scheduler, job.id, 'parse');
    isBroken = false;
    await scheduler.redrive(childId);
    await until(async () => (await scheduler.get(childId))?.status === 'succeeded');
    await scheduler.signal(Answered, { by: 'Ada' });
    await job.result();
    const [first, last] = [got[0], got.at(-1)] as [JobFailedError, JobFailedError];
    expect(first).toBeInstanceOf(JobFailedError);
    expect(first).toMatchObject({ step: 'parse', jobId: childId, jobName: 'child', failures: 1 });
    expect(first.message).toContain('unreadable');
    expect([last.message, last.error]).toEqual([first.message, first.error]);
  });

  it('fails the parent without a retry, and a redrive of the parent runs only the failed child again', async () => {
    let isBroken = true;
    const ran: number[] = [];
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => [await ctx.call('first', Child, 1), await ctx.call('second', Child, 2)],
      {
        more: { child: [Child, (n: number) => (ran.push(n), n === 2 && isBroken ? fail('unreadable') : n)] },
      },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toMatch(/JOB_FAILED: child: .*unreadable.*ctx\.call\("second"\)/);
    expect(await scheduler.get(job.id)).toMatchObject({ failures: 1 });
    expect(await scheduler.explain(await childOf(scheduler, job.id, 'second'))).toMatchObject({
      failedParentId: job.id,
    });
    isBroken = false;
    await scheduler.redrive(job.id);
    expect(await scheduler.handle(job.id).result()).toEqual([1, 2]);
    expect([ran, await scheduler.count({ name: 'child' })]).toEqual([[1, 2, 2], 2]);
  });

  it('reads a result again whose record a node of the last release has deleted in a redrive', async () => {
    const { app, scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        const result = await ctx.call('parse', Child, 7);
        await ctx.waitForSignal('again', Answered);
        return result;
      },
      { more: { child: [Child, (n: number) => n] } },
    );
    const job = await start();
    await hasRecord(scheduler, job.id, 'again');
    await until(async () => (await scheduler.get(job.id))?.status === 'waiting');
    const { steps } = connectionOf(app);
    const load = steps.load.bind(steps);
    const loads = jest.spyOn(steps, 'load').mockImplementation(async (claims) => {
      const loaded = [...(await load(claims))];
      return new Map(
        loaded.map(([id, all]) => [
          id,
          all === 'large' ? all : all.filter(({ name }) => !name.startsWith('@result')),
        ]),
      );
    });
    await scheduler.signal(Answered, { by: 'Ada' });
    expect(await job.result()).toBe(7);
    expect(loads).toHaveBeenCalled();
  });

  it('throws JobCanceledError for a canceled child, and a redrive of the parent starts a new child', async () => {
    let isDeclined = true;
    const errors: unknown[] = [];
    const { scheduler, start } = await bootFlow(
      apps,
      (ctx) =>
        ctx
          .call('charge', Child, 1)
          .catch((error: unknown) => (errors.push(error), Promise.reject(error as Error))),
      { more: { child: [Child, (n: number, ctx) => (isDeclined ? ctx.cancel('declined') : n)] } },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('JOB_CANCELED');
    expect(errors[0]).toBeInstanceOf(JobCanceledError);
    expect(errors[0]).toMatchObject({ step: 'charge', reason: 'declined' });
    isDeclined = false;
    await scheduler.redrive(job.id);
    expect(await scheduler.handle(job.id).result()).toBe(1);
  });

  it('throws RESULT_NOT_KEPT for a result beyond limits.resultBytes', async () => {
    const { start } = await bootFlow(apps, (ctx) => ctx.call('large', Child, 1).catch(codeOf), {
      more: { child: [Child, () => 'x'.repeat(300_000)] },
    });
    expect(await (await start()).result()).toBe('RESULT_NOT_KEPT');
  });

  it('cancels and undoes all open children before it undoes a canceled parent', async () => {
    const [started, bothAborted] = [deferred(), deferred()];
    const done: string[] = [];
    let [running, stopped] = [0, 0];
    const child = async (n: number, ctx: JobContext) => {
      const compensate = async () => (await bothAborted.promise, done.push('undo child'));
      await ctx.step('reserve', () => n, { compensate });
      await ctx.step('hang', async ({ signal }) => {
        if (++running === 2) started.resolve();
        await aborted(signal);
        if (++stopped === 2) bothAborted.resolve();
      });
    };
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('charge', () => 1, { compensate: () => done.push('undo parent') });
        await Promise.all([1, 2].map((n) => ctx.call(`child ${n}`, Child, n)));
      },
      { more: { child: [Child, child] } },
    );
    const job = await start();
    await started.promise;
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow(JobCanceledError);
    expect(done).toEqual(['undo child', 'undo child', 'undo parent']);
    expect(await scheduler.count({ name: 'child', status: 'canceled' })).toBe(2);
  });

  it('frees the only slot and the only permit for a child that makes a call itself', async () => {
    const One = defineLimit('one', { concurrency: { limit: 1, ordered: false } });
    const Nested = defineJob<number, number>('nested', { limits: [One] });
    const { scheduler } = await apps.boot(
      {
        nested: [
          Nested,
          async (n: number, ctx) => (n === 0 ? 0 : n + (await ctx.call('rest', Nested, n - 1))),
        ],
      },
      { concurrency: 1 },
    );
    expect(await (await scheduler.enqueue(Nested, 3)).result()).toBe(6);
  });

  it('refuses a child that would wait behind its parent in an ordered queue', async () => {
    const Ordered = defineJob<number>('ordered', { concurrency: 1 });
    const { scheduler } = await apps.boot({
      ordered: [Ordered, (n: number, ctx) => ctx.call('next', Ordered, n)],
    });
    expect(await failureOf(scheduler, await scheduler.enqueue(Ordered, 1))).toContain('ordered: false');
  });

  it('keeps its one child if the execution is interrupted after the insert, and the payload then differs', async () => {
    const { app, scheduler, start } = await bootFlow(
      apps,
      (ctx) => ctx.call('parse', Echo, { value: ctx.execution === 1 ? 'first' : ['other'] }),
      { more: { echo: [Echo, echo] } },
    );
    jest.spyOn(connectionOf(app).steps, 'closeBatch').mockRejectedValueOnce(new Error('once'));
    expect(await (await start()).result()).toBe('first');
    expect(await scheduler.count({ name: 'echo' })).toBe(1);
  });

  it("gives the child its options and its parent's tenant, and names the child in explain", async () => {
    const storage = new AsyncLocalStorage<{ tenantId: string }>();
    const context = {
      capture: () => storage.getStore(),
      run: <T>(saved: unknown, _: unknown, next: () => T) => storage.run(saved as { tenantId: string }, next),
      tenant: 'tenantId',
    };
    const Flow = defineJob('flow', { backoff: AT_ONCE });
    const options = {
      delay: '1h',
      priority: 'high',
      tags: ['doc'],
      metadata: { a: 1 },
      maxRetries: 2,
    } as const;
    const { scheduler } = await apps.boot(
      {
        flow: [Flow, (_, ctx) => ctx.call('parse', Echo, {}, options)],
        echo: [Echo, (_, ctx) => [ctx.tenant, ctx.metadata]],
      },
      { context },
    );
    const job = await scheduler.forTenant('acme').enqueue(Flow);
    await hasLeft(scheduler, job);
    const childId = await childOf(scheduler, job.id, 'parse');
    expect(await scheduler.get(childId)).toMatchObject({
      status: 'pending',
      parentId: job.id,
      priority: 'high',
      tags: expect.arrayContaining(['doc']),
      maxRetries: 2,
    });
    expect(await scheduler.forTenant('acme').explain(job.id)).toMatchObject({
      childId,
      sentence: expect.stringContaining(`at step "parse" for its child job "echo" (${childId})`),
    });
    await scheduler.reschedule(childId, { delay: 0 });
    expect(await job.result()).toEqual(['acme', { a: 1 }]);
  });
});

describe.each([new ListKit(), new StoreKit()])('ctx.call in $name', (kit) => {
  useKit(kit);
  const race = (ctx: JobContext, delay: '1m' | '3h') =>
    Promise.race([ctx.call('parse', Child, 7, { delay }), ctx.sleep('deadline', '1h').then(() => 'late')]);

  it('shows the child and its result among the steps', async () => {
    const { finish, scheduler, id } = await startInKit(kit, (ctx) => ctx.call('parse', Child, 7));
    expect(await finish()).toMatchObject({ result: 7 });
    expect(await scheduler.steps(id)).toMatchObject([
      { name: 'parse', state: 'succeeded', value: 7, child: { name: 'child' } },
    ]);
  });

  it('wins a race against a later timer, even if the parent continues only after both', async () => {
    const { tester, finish } = await startInKit(kit, async (ctx) => {
      const winner = await race(ctx, '1m');
      await ctx.sleep('replay', '1m');
      return winner;
    });
    await tester.runNext();
    await tester.advance('2m');
    await tester.runNext(Child);
    await tester.advance('2h');
    expect(await finish()).toMatchObject({ result: 7 });
  });

  it('loses a race against an earlier timer in every replay, and the child still runs', async () => {
    const { finish, scheduler } = await startInKit(kit, async (ctx) => {
      const winner = await race(ctx, '3h');
      await ctx.sleep('replay', '5h');
      return winner;
    });
    expect(await finish()).toMatchObject({ result: 'late' });
    expect(await scheduler.count({ name: 'child', status: 'succeeded' })).toBe(1);
  });

  it('does not take the record of a ctx.all with the same name', async () => {
    const { tester, deploy, finish } = await startInKit(kit, (ctx) => ctx.all('parse', Child, [7]));
    await tester.runNext();
    deploy((ctx) => ctx.call('parse', Child, 7));
    expect((await finish())?.error).toContain('calls ctx.call in place of the recorded step "parse"');
  });

  it.each<[string, FlowHandler, string]>([
    ['a key', (ctx) => ctx.call('a', Child, 1, { businessKey: 'b' } as never), 'use ctx.enqueue'],
    ['a transaction', (ctx) => ctx.call('a', Child, 1, { transaction: {} } as never), 'committed at once'],
    ['an unknown option', (ctx) => ctx.call('a', Child, 1, { prio: 1 } as never), 'prio is not a known key'],
    ['a wrong priority', (ctx) => ctx.call('a', Child, 1, { priority: 9 } as never), 'priority'],
    [
      'a debounced job',
      (ctx) => ctx.call('a', defineJob('d', { debounce: { period: '1s' } })),
      'cannot be debounced',
    ],
    ['a name as the definition', (ctx) => ctx.call('a', 'child' as never), 'defineJob()'],
    ['a call inside a step', (ctx) => ctx.step('s', () => ctx.call('a', Child, 1)), 'inside the step "s"'],
  ])('refuses %s before it creates a child', async (_, handler, message) => {
    const { finish, scheduler } = await startInKit(kit, handler, { policy: { maxRetries: 0 } });
    expect((await finish())?.error).toContain(message);
    expect(await scheduler.count()).toBe(1);
  });
});
