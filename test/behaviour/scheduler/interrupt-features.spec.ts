/** Tests `onConflict: 'interrupt'` together with other features, and in the test kit. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  type AnyTransaction,
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { itWithTransactions } from '../../support/test-store.js';
import { ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

const KEY = { businessKey: 'chat' };
const INTERRUPT = { ...KEY, onConflict: 'interrupt' } as const;
const Answer = defineJob<string>('answer');

const aborted = ({ signal }: JobContext) =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));

/** A job whose payload starts with `old` has a step to undo, and then runs until it is aborted. */
function answering(undo: () => unknown = () => sleep(100)) {
  const done: string[] = [];
  const handler = async (name: string, ctx: JobContext): Promise<unknown> => {
    if (!name.startsWith('old')) return done.push(name);
    const compensate = async () => void (await undo(), done.push(`undo ${name} ${ctx.businessKey}`));
    await ctx.step('draft', () => undefined, { compensate });
    return ctx.step('stream', () => (done.push(name), aborted(ctx)));
  };
  return { done, handler, reaches: (name: string) => until(() => done.includes(name)) };
}

describe("onConflict: 'interrupt'", () => {
  const apps = new HandlerApps();

  itWithTransactions('cancels the old job only if the transaction commits', async () => {
    const { done, handler, reaches } = answering();
    const data = await apps.testStore.appData();
    const { scheduler } = await apps.boot({ answer: [Answer, handler] });
    const old = await scheduler.enqueue(Answer, 'old', KEY);
    await reaches('old');
    const enqueue = (name: string, transaction: AnyTransaction) =>
      scheduler.enqueue(Answer, name, { ...INTERRUPT, transaction });

    const first = await data.begin();
    await enqueue('rolled back', first.handle);
    await first.rollback();
    expect(await scheduler.get(old.id)).toMatchObject({ status: 'running' });

    const second = await data.begin();
    await enqueue('replaced', second.handle);
    const next = await enqueue('new', second.handle);
    await second.commit();
    await next.result();
    expect(done).toEqual(['old', 'undo old chat', 'new']);
  });

  it('interrupts several jobs in one enqueueMany, and from ctx.enqueue', async () => {
    const { done, handler, reaches } = answering();
    const parent = (_: unknown, ctx: JobContext) =>
      ctx.enqueue(Answer, 'new3', { ...INTERRUPT, businessKey: '3' });
    const { scheduler } = await apps.boot({ answer: [Answer, handler], parent });
    const itemsOf = (prefix: string, keys: string[]) =>
      keys.map((businessKey) => ({ payload: prefix + businessKey, options: { ...INTERRUPT, businessKey } }));
    await scheduler.enqueueMany(Answer, itemsOf('old', ['1', '2', '3']));
    await until(() => done.length === 3);
    await scheduler.enqueueMany(Answer, itemsOf('new', ['2', '1', '4']));
    await scheduler.enqueueNamed('parent');
    for (const key of ['1', '2', '3']) {
      await reaches(`new${key}`);
      expect(done.filter((what) => what.endsWith(key))).toEqual([
        `old${key}`,
        `undo old${key} ${key}`,
        `new${key}`,
      ]);
    }
  });

  it.each([undefined, false])(
    'waits with encryption, in the scope of a tenant with perTenant: %s',
    async (perTenant) => {
      const storage = new AsyncLocalStorage<unknown>();
      const run = (saved: unknown, _: unknown, work: () => Promise<unknown>) => storage.run(saved, work);
      const context = { capture: () => storage.getStore(), run, tenant: 'tenantId' };
      const mayUndo = deferred();
      const { done, handler, reaches } = answering(() => mayUndo.promise);
      const Scoped = defineJob<string>('answer', { perTenant });
      const { scheduler } = await apps.boot(
        { answer: [Scoped, handler] },
        { context, encryption: { keys: { first: testKey() } } },
      );
      const [acme, other] = [scheduler.forTenant('acme'), scheduler.forTenant('other')];
      const old = await acme.enqueue(Scoped, 'old', KEY);
      await reaches('old');
      const foreign = other.enqueue(Scoped, 'foreign', { ...INTERRUPT, delay: '1h' });
      await (perTenant === false ? expect(foreign).rejects.toThrow('TENANT_CONFLICT') : foreign);
      expect(await acme.get(old.id)).toMatchObject({ status: 'running' });

      const replaced = await acme.enqueue(Scoped, 'replaced', INTERRUPT);
      const next = await acme.enqueue(Scoped, 'new', { ...INTERRUPT, metadata: { by: 'Ann' } });
      expect(await acme.explain(next.id)).toMatchObject({ reason: 'predecessor', predecessorId: old.id });
      for (const reader of [acme, scheduler])
        expect((await reader.find({ ...KEY, id: old.id })).jobs).toMatchObject([{ ...KEY, undoing: true }]);
      mayUndo.resolve();
      await next.result();
      expect(done).toEqual(['old', 'undo old chat', 'new']);
      expect(await scheduler.count({ ...KEY, id: old.id })).toBe(1);
      expect(await acme.get(next.id)).toMatchObject({ metadata: { by: 'Ann' } });
      expect(await acme.get(old.id)).toMatchObject({ error: `superseded by ${replaced.id}` });
    },
  );

  it("waits for the children of the old job's batch to be undone", async () => {
    const { done, handler, reaches } = answering();
    const Flow = defineJob<boolean>('flow');
    const flow = (isOld: boolean, ctx: JobContext) =>
      isOld ? ctx.all('parts', Answer, ['old']) : done.push('new');
    const { scheduler } = await apps.boot({ answer: [Answer, handler], flow: [Flow, flow] });
    await scheduler.enqueue(Flow, true, KEY);
    await reaches('old');
    await (await scheduler.enqueue(Flow, false, INTERRUPT)).result();
    expect(done).toEqual(['old', 'undo old undefined', 'new']);
  });

  it('leaves the unread signals of the key to the successor', async () => {
    const Said = defineSignal<string>('said');
    const { handler, reaches } = answering();
    const listen = async (name: string, ctx: JobContext) =>
      name === 'old' ? handler(name, ctx) : await ctx.waitForSignal('said', Said);
    const { scheduler } = await apps.boot({ answer: [Answer, listen] });
    await scheduler.signalOrStart(Said, 'hello', { job: Answer, payload: 'old', ...KEY });
    await reaches('old');
    expect(await (await scheduler.enqueue(Answer, 'new', INTERRUPT)).result()).toBe('hello');
  });

  it('takes the key back when a job that had failed starts over', async () => {
    const mayUndo = deferred();
    const began = deferred();
    const handler = async (name: string, ctx: JobContext) => {
      if (name !== 'old') return await ctx.sleep('nap', '1h');
      await ctx.step('draft', () => undefined, { compensate: () => (began.resolve(), mayUndo.promise) });
      throw new UnrecoverableError('no answer');
    };
    const { scheduler } = await apps.boot({ answer: [Answer, handler] });
    const old = await scheduler.enqueue(Answer, 'old', KEY);
    await began.promise;
    const next = await scheduler.enqueue(Answer, 'new', INTERRUPT);
    mayUndo.resolve();
    await expect(old.result()).rejects.toThrow('no answer');
    await until(async () => (await scheduler.steps(next.id)).length > 0);
    await expect(scheduler.redrive(old.id)).rejects.toMatchObject({
      code: 'BUSINESS_KEY_HELD',
      holder: next.id,
    });
  });
});

describe.each([new ListKit(), new StoreKit()])("onConflict: 'interrupt' with $name", (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot(handler: (name: string, ctx: JobContext) => unknown) {
    @Injectable()
    class Jobs {
      @Job(Answer)
      answer(name: string, ctx: JobContext): unknown {
        return handler(name, ctx);
      }
    }
    return await kit.boot([Jobs]);
  }

  it('aborts the running job, and runs its undo and the successor in one drain', async () => {
    const { done, handler, reaches } = answering(() => undefined);
    const { scheduler, tester } = await boot(handler);
    await scheduler.enqueue(Answer, 'old', KEY);
    const running = tester.runNext();
    await reaches('old');
    await scheduler.enqueue(Answer, 'new', { ...INTERRUPT, priority: 'critical' });
    expect(await running).toMatchObject({ outcome: 'canceled' });
    expect(await tester.drain()).toMatchObject([
      { outcome: 'undone' },
      { outcome: 'succeeded', execution: 1 },
    ]);
    expect(done).toEqual(['old', 'undo old chat', 'new']);
  });

  it('runs the successor of a job without steps in the same drain', async () => {
    const began = deferred();
    const { scheduler, tester } = await boot(
      (name, ctx) => name === 'old' && (began.resolve(), aborted(ctx)),
    );
    await scheduler.enqueue(Answer, 'old', KEY);
    const draining = tester.drain();
    await began.promise;
    await scheduler.enqueue(Answer, 'new', INTERRUPT);
    expect(await draining).toMatchObject([{ outcome: 'canceled' }, { outcome: 'succeeded' }]);
  });

  it("runs the successor after the handler of the old job's child", async () => {
    const [began, mayEnd] = [deferred(), deferred()];
    const done: string[] = [];
    const { scheduler, tester } = await boot(async (name, ctx) => {
      if (name === 'old') await ctx.call('one', Answer, 'child');
      if (name === 'child') await (began.resolve(), mayEnd.promise);
      done.push(name);
    });
    await scheduler.enqueue(Answer, 'old', KEY);
    const draining = tester.drain();
    await began.promise;
    await scheduler.enqueue(Answer, 'new', INTERRUPT);
    await tester.drain();
    expect(done).toEqual([]);
    mayEnd.resolve();
    await draining;
    await until(async () => (await tester.drain(), done.length === 2));
    expect(done).toEqual(['child', 'new']);
  });

  // The hundreds of checks in an hour take too long on a server.
  if (kit instanceof ListKit)
    it('fails the successor if the undo takes longer than an hour', async () => {
      const { scheduler, tester } = await boot(async (_, ctx) => {
        const compensate = () => Promise.reject(new Error('No refund.'));
        await ctx.step('draft', () => undefined, { compensate, backoff: { type: 'fixed', delay: '1d' } });
        await ctx.sleep('nap', '1d');
      });
      const old = await scheduler.enqueue(Answer, 'old', KEY);
      await tester.drain();
      const next = await scheduler.enqueue(Answer, 'new', INTERRUPT);
      await tester.drain({ within: '59m' });
      expect(await scheduler.get(next.id)).toMatchObject({ status: 'pending', executions: 0 });
      await tester.drain({ within: '2m' });
      const error = expect.stringMatching(new RegExp(`PREDECESSOR_NOT_UNDONE.*${old.id}.*abandon`));
      expect(await scheduler.get(next.id)).toMatchObject({ status: 'failed', error });
    });
});
