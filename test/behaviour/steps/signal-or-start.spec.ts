import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, defineSignal, Job, type JobContext, type JobPolicy } from 'nestjs-ratchet';
import { z } from 'zod';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { itWithTransactions } from '../../support/test-store.js';
import { ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { accountLoop, bootAccounts, Event, KEY, upTo } from './accounts.js';
import { useKit } from './flows.js';
import { retain } from './retain.js';
import { hasLeft } from './support.js';

/** A step that waits here tells the test that it has arrived, and continues when the test opens the gate. */
function gate() {
  const [arrived, opened] = [deferred(), deferred()];
  const pass = () => (arrived.resolve(), opened.promise);
  return { pass, reached: arrived.promise, open: () => opened.resolve() };
}

describe('scheduler.signalOrStart', () => {
  const apps = new HandlerApps();

  it('starts a job for the first signal, and gives that job the later signals', async () => {
    const { scheduler, send, handled, hasHandled } = await bootAccounts(apps, { idle: '1h' });
    const first = await send(1, { priority: 'high', tags: ['vip'] });
    await hasLeft(scheduler, first);
    const second = await send(2);
    await hasHandled(2);
    expect([first.created, second.created, second.id, handled]).toEqual([true, false, first.id, [1, 2]]);
    expect(await scheduler.get(first.id)).toMatchObject({
      businessKey: KEY,
      priority: 'high',
      tags: ['vip'],
    });
  });

  it('keeps the order of calls that are not awaited one by one', async () => {
    const { send, handled, hasHandled } = await bootAccounts(apps);
    await Promise.all(upTo(40).map((event) => send(event)));
    await hasHandled(40);
    expect(handled).toEqual(upTo(40));
  });

  it('reaches a wait with any key, and no job of another business key', async () => {
    const Flow = defineJob<string, number>('flow');
    const flow = (key: string, ctx: JobContext) => ctx.waitForSignal('wait', Event.for(key));
    const { scheduler } = await apps.boot({ flow: [Flow, flow] });
    const other = await scheduler.enqueue(Flow, 'same', { businessKey: 'other' });
    const own = await scheduler.enqueue(Flow, 'same', { businessKey: 'own' });
    await hasLeft(scheduler, own);
    await scheduler.signalOrStart(Event, 1, { job: Flow, payload: 'same', businessKey: 'own' });
    expect(await own.result()).toBe(1);
    await scheduler.signal(Event, 2, { key: 'same' });
    expect(await other.result()).toBe(2);
  });

  it('keeps the order of different signals, and passes over those that the job does not wait for', async () => {
    const [Left, Right, Never] = [
      defineSignal<number>('left'),
      defineSignal<number>('right'),
      defineSignal<number>('never'),
    ];
    const Flow = defineJob<undefined, number[]>('flow');
    const flow = async (_: unknown, ctx: JobContext) => {
      const got: number[] = [];
      for (const index of upTo(30))
        got.push((await ctx.waitForAny(`wait ${index}`, { a: Left.for(), b: Right.for() })).value);
      return got;
    };
    const { scheduler: sender } = await apps.boot({}, { worker: false });
    const options = { job: Flow, businessKey: KEY };
    for (const event of upTo(15)) await sender.signalOrStart(Never, event, options);
    const sent = await Promise.all(
      upTo(30).map((n) => sender.signalOrStart(n % 7 < 4 ? Left : Right, n, options)),
    );
    await apps.boot({ flow: [Flow, flow] });
    expect(await sent[0]!.result()).toEqual(upTo(30));
  });

  describe.each([
    ['by default', {}],
    ['with encryption', { options: { encryption: { keys: { first: testKey('first') } } } }],
    ["with history: 'drop' and a limit", { policy: { history: 'drop', concurrency: 2 } }],
  ] as const)('%s', (_, loop) => {
    it('starts another job for the signals that arrive during the last step', async () => {
      const last = gate();
      const rounds: unknown[] = [];
      const onLast = (ctx: JobContext) => (rounds.push(ctx.payload), last.pass());
      const { send, handled, hasHandled } = await bootAccounts(apps, { ...loop, onLast });
      const first = await send(1);
      await last.reached;
      const late = [await send(2), await send(3, { payload: { round: 7 } })];
      last.open();
      await hasHandled(3);
      await until(() => rounds.length === 2);
      expect([late.map(({ id }) => id), handled]).toEqual([
        [first.id, first.id],
        [1, 2, 3],
      ]);
      expect(rounds).toEqual([{ round: 0 }, { round: 7 }]);
    });
  });

  it('handles a backlog once and in order with a job that takes one signal and ends', async () => {
    const handled: unknown[] = [];
    const One = defineJob('one');
    const one = async (_: unknown, ctx: JobContext) => {
      const event = await ctx.waitForSignal('wait', Event);
      await ctx.step('handle', () => handled.push(event));
    };
    const [a, b] = [await apps.boot({ one: [One, one] }), await apps.boot({ one: [One, one] })];
    for (const event of upTo(20))
      await (event % 2 ? a : b).scheduler.signalOrStart(Event, event, { job: One, businessKey: KEY });
    await until(() => handled.length >= 20);
    expect(handled).toEqual(upTo(20));
  });

  it('starts the job from the sweep if no process has noticed the end', async () => {
    const last = gate();
    const { scheduler, Account, send, handled, hasHandled } = await bootAccounts(apps, { onLast: last.pass });
    await scheduler.enqueue(Account, { round: 0 }, { businessKey: KEY });
    await last.reached;
    const sender = await apps.boot({}, { worker: false });
    await send(1, {}, sender.scheduler);
    await sender.app.close();
    last.open();
    await hasHandled(1);
    expect(handled).toEqual([1]);
  });

  it('drops a repeated id, also after the job that has received it, and starts no job for it', async () => {
    const { scheduler, send, handled } = await bootAccounts(apps);
    const [first] = await Promise.all([send(1, { id: 'a' }), send(2, { id: 'a' })]);
    await first.result();
    await until(() => handled.length === 1);
    await until(async () => (await scheduler.count({ status: ['pending', 'running', 'waiting'] })) === 0);
    const jobs = await scheduler.count();
    expect(await send(3, { id: 'a' })).toMatchObject({ created: false });
    expect([handled, await scheduler.count()]).toEqual([[1], jobs]);
  });

  describe('with unread signals', () => {
    /** Leaves the job in the step of event 1, with the events 2 and 3 unread. */
    async function inFirstStep(more: Parameters<typeof bootAccounts>[1] = {}) {
      const step = gate();
      let error: Error | undefined;
      const onEvent = async (event: number) => {
        if (event === 1) await step.pass();
        if (error) throw error;
      };
      const booted = await bootAccounts(apps, { onEvent, idle: '1h', ...more });
      const job = await booted.send(1);
      await step.reached;
      for (const event of [2, 3]) await booted.send(event);
      const fail = async () => {
        error = new Error('broken');
        step.open();
        await expect(job.result()).rejects.toThrow('broken');
        error = undefined;
      };
      const isSetAside = () => until(async () => !(await connectionOf(booted.app).steps.isInUse()));
      return { ...booted, job, step, fail, isSetAside };
    }

    it('starts no job after a failure, and a redrive continues in order', async () => {
      const { scheduler, job, fail, handled, hasHandled, isSetAside } = await inFirstStep();
      await fail();
      await isSetAside();
      expect(await scheduler.count()).toBe(1);
      expect(await scheduler.explain(job.id)).toMatchObject({
        unreadSignals: 2,
        sentence: expect.stringContaining('2 unread signals'),
      });
      await scheduler.redrive(job.id);
      await hasHandled(3);
      expect(handled).toEqual([1, 2, 3]);
    });

    it('starts a job for them when a redriven job succeeds without another wait', async () => {
      const last = gate();
      let isBroken = true;
      const onLast = async () => {
        await last.pass();
        if (isBroken) throw new Error('broken');
      };
      const { app, scheduler, send, handled, hasHandled } = await bootAccounts(apps, { onLast });
      const job = await send(1);
      await last.reached;
      await send(2);
      last.open();
      await expect(job.result()).rejects.toThrow('broken');
      await until(async () => !(await connectionOf(app).steps.isInUse()));
      isBroken = false;
      await scheduler.redrive(job.id);
      await hasHandled(2);
      expect(handled).toEqual([1, 2]);
    });

    it('starts no job after a cancel, and the next signal starts a job for all of them', async () => {
      const { scheduler, job, send, handled, hasHandled, isSetAside, step } = await inFirstStep();
      await scheduler.cancel(job.id);
      await isSetAside();
      expect(await scheduler.count()).toBe(1);
      expect(await send(4)).toMatchObject({ created: true });
      await hasHandled(3);
      expect(handled).toEqual([2, 3, 4]);
      step.open();
    });

    it('starts a job after the undo for a signal that came after the cancel', async () => {
      const undo = gate();
      const { scheduler, job, send, handled, hasHandled, step } = await inFirstStep({ onUndo: undo.pass });
      await scheduler.cancel(job.id);
      step.open();
      await undo.reached;
      expect(await send(4)).toMatchObject({ id: job.id });
      undo.open();
      await hasHandled(4);
      expect(handled).toEqual([1, 2, 3, 4]);
    });

    it('gives them to the job that replaces a job', async () => {
      const sender = await bootAccounts(apps, { options: { worker: false } });
      for (const event of [1, 2]) await sender.send(event);
      await sender.scheduler.enqueue(
        sender.Account,
        { round: 1 },
        { businessKey: KEY, onConflict: 'replace' },
      );
      const { handled, hasHandled } = await bootAccounts(apps);
      await hasHandled(2);
      expect(handled).toEqual([1, 2]);
    });

    it('starts a job for what is left when a later job has read only some of them', async () => {
      const { app, fail, isSetAside } = await inFirstStep();
      await fail();
      await isSetAside();
      await app.close();
      const got: unknown[] = [];
      const Account = defineJob('account');
      const one = async (_: unknown, ctx: JobContext) => {
        const event = await ctx.waitForSignal('wait', Event);
        await ctx.step('handle', () => got.push(event));
      };
      const next = await apps.boot({ account: [Account, one] });
      await next.scheduler.enqueue(Account, undefined, { businessKey: KEY });
      await until(() => got.length === 2);
      expect(got).toEqual([2, 3]);
    });

    it('keeps them for 30 days without a job', async () => {
      const { app, send, fail, handled, hasHandled, isSetAside, scheduler, job } = await inFirstStep();
      await fail();
      await isSetAside();
      await retain(connectionOf(app), 29);
      expect(await scheduler.explain(job.id)).toMatchObject({ unreadSignals: 2 });
      await retain(connectionOf(app), 31);
      await send(4);
      await hasHandled(1);
      expect(handled).toEqual([4]);
    });
  });

  it.each([
    ['plain', (wait: Promise<number | null>) => wait],
    ['mapped', (wait: Promise<number | null>) => wait.then((event) => event)],
  ])('gives no signal to a %s wait that has lost a race, and whose timeout passes', async (_, use) => {
    const [Other, Flow] = [defineSignal<number>('other'), defineJob<undefined, unknown[]>('flow')];
    const flow = async (_payload: unknown, ctx: JobContext) => {
      const got = [];
      for (const round of upTo(4)) {
        const waits = [Event, Other].map((signal) =>
          ctx.waitForSignal(`${signal.name} ${round}`, signal, { timeout: 100 }),
        );
        got.push(await Promise.race(waits.map(use)));
        await ctx.sleep(`pause ${round}`, 150);
      }
      return got;
    };
    const { scheduler: sender } = await apps.boot({}, { worker: false });
    const [job] = await Promise.all(
      [Other, Event, Other, Other].map((signal, at) =>
        sender.signalOrStart(signal, at + 1, { job: Flow, businessKey: KEY }),
      ),
    );
    await apps.boot({ flow: [Flow, flow] });
    expect(await job!.result()).toEqual(upTo(4));
  });

  it('gives the signals of undone steps to the redriven job again', async () => {
    const Flow = defineJob('flow', { maxRetries: 0 });
    const log: number[] = [];
    let broken = 3;
    const flow = async (_: unknown, ctx: JobContext) => {
      for (const round of upTo(4)) {
        const event = await ctx.waitForSignal(`wait ${round}`, Event);
        const book = () => (event === broken ? Promise.reject(new Error('broken')) : log.push(event));
        await ctx.step(`book ${round}`, book, { compensate: () => log.push(-event) });
      }
    };
    const { scheduler } = await apps.boot({ flow: [Flow, flow] });
    const [job] = await Promise.all(
      upTo(4).map((event) => scheduler.signalOrStart(Event, event, { job: Flow, businessKey: KEY })),
    );
    await expect(job!.result()).rejects.toThrow('broken');
    broken = 0;
    await scheduler.redrive(job!.id);
    await job!.result();
    expect(log).toEqual([1, 2, -2, -1, 1, 2, 3, 4]);
  });

  describe.each([
    ['at once', false],
    ['late', true],
  ])('if the signal is stored %s', (_, isLate) => {
    async function bootDeaf(body: (ctx: JobContext) => unknown, policy: JobPolicy = {}) {
      const Deaf = defineJob('deaf', { maxRetries: 0, ...policy });
      const jobIds = new Set<string>();
      const deaf = (payload: unknown, ctx: JobContext) => (payload ?? jobIds.add(ctx.jobId), body(ctx));
      const { app, scheduler } = await apps.boot({ deaf: [Deaf, deaf] });
      const { steps } = connectionOf(app);
      const post = steps.post.bind(steps);
      jest.spyOn(steps, 'post').mockImplementation(async (signal, transaction) => {
        // This delay is the fault: the handler ends between the enqueue and the signal.
        if (isLate && signal.to !== 'holder') await sleep(300);
        return await post(signal, transaction);
      });
      const send = async () => {
        const job = await scheduler.signalOrStart(Event, 1, { job: Deaf, businessKey: KEY });
        await until(async () => !(await steps.isInUse()) && !(await scheduler.count({ status: LIVE })));
        return job;
      };
      return { scheduler, send, jobIds };
    }
    const LIVE = ['pending', 'running', 'waiting'] as const;
    const Other = defineSignal('other');

    it.each<[string, (ctx: JobContext) => unknown, JobPolicy?]>([
      ['never waits', () => undefined, {}],
      ["never waits, with history: 'drop'", () => undefined, { history: 'drop' }],
      ['only sleeps', (ctx) => ctx.sleep('pause', 10), {}],
      ['waits for another signal', (ctx) => ctx.waitForSignal('wait', Other, { timeout: 10 }), {}],
      ['continues in a job that never waits', (ctx) => ctx.payload ?? ctx.continue(1), {}],
    ])('runs a handler that %s once for each call, and says so', async (_title, body, policy) => {
      const { send, jobIds } = await bootDeaf(body, policy);
      const sent = [await send(), await send()];
      expect([...jobIds]).toEqual(sent.map(({ id }) => id));
      expect(apps.lines(/without receiving any of them/)).toHaveLength(1);
    });

    it('starts no second job after a failure before the first wait, and keeps the signal', async () => {
      const { scheduler, send, jobIds } = await bootDeaf(() => Promise.reject(new Error('broken')));
      const { id } = await send();
      expect([...jobIds]).toEqual([id]);
      expect(await scheduler.explain(id)).toMatchObject({ unreadSignals: 1 });
    });

    it('delivers the signal to a handler whose wait is short', async () => {
      const got: unknown[] = [];
      const { send } = await bootDeaf(async (ctx) =>
        got.push(await ctx.waitForSignal('wait', Event, { timeout: 1 })),
      );
      await send();
      expect(got.filter(Boolean)).toEqual([1]);
    });
  });

  it('sends its signal once from a workflow that is replayed', async () => {
    const { send, handled, hasHandled, scheduler } = await bootAccounts(apps, { idle: '1h' });
    const Sender = defineJob('sender');
    const ids: string[] = [];
    const sender = async (_: unknown, ctx: JobContext) => {
      ids.push((await send(1)).id);
      await ctx.sleep('pause', 200);
      await send(2);
    };
    await apps.boot({ sender: [Sender, sender] });
    await (await scheduler.enqueue(Sender)).result();
    await hasHandled(2);
    expect([handled, ids]).toEqual([
      [1, 2],
      [ids[0], ids[0]],
    ]);
  });

  it('saves nothing for a call that it refuses', async () => {
    const { scheduler, send, handled, Account } = await bootAccounts(apps);
    const Checked = defineSignal('checked', { schema: z.number() });
    const options = { job: Account, payload: { round: 0 }, businessKey: KEY };
    await expect(scheduler.signalOrStart(Checked, 'x' as never, options)).rejects.toMatchObject({
      code: 'PAYLOAD_INVALID',
    });
    await expect(send(1, { businessKey: undefined })).rejects.toThrow(/businessKey must be a string/);
    await expect(send(1, { job: 'account' })).rejects.toThrow(/job must be a job definition/);
    await expect(send(1, { job: defineJob('once', { atMostOnce: true }) })).rejects.toThrow('on its steps');
    await expect(send(1, { key: 'k' })).rejects.toThrow('goes to the job of the businessKey');
    await expect(send(1, { idempotencyKey: 'k' })).rejects.toThrow('pass id');
    await expect(send(1, { delay: '1h' })).rejects.toThrow('delay');
    const other = await scheduler.enqueue(defineJob('other'), undefined, { businessKey: KEY });
    await expect(send(1)).rejects.toMatchObject({ code: 'BUSINESS_KEY_HELD', holderName: 'other' });
    await scheduler.cancel(other.id);
    await send(2);
    await until(() => handled.length > 0);
    expect(handled).toEqual([2]);
  });

  itWithTransactions('saves the signals and the job with the transaction, or not at all', async () => {
    const data = await apps.testStore.appData();
    const { scheduler, send, handled, hasHandled } = await bootAccounts(apps);
    const undone = await data.begin();
    await send(1, { transaction: undone.handle });
    await undone.rollback();
    expect(await scheduler.count()).toBe(0);
    const { handle: transaction, commit } = await data.begin();
    const sent = await Promise.all([2, 3, 4].map((event) => send(event, { transaction })));
    await commit();
    await hasHandled(3);
    expect([sent.map(({ created }) => created), handled]).toEqual([
      [true, false, false],
      [2, 3, 4],
    ]);
  });

  itWithTransactions(
    'holds up neither the job nor other senders, and starts a job if that job ends before the commit',
    async () => {
      const data = await apps.testStore.appData();
      const last = gate();
      const { send, handled, hasHandled, isIdle } = await bootAccounts(apps, { onLast: last.pass });
      const first = await send(1);
      await last.reached;
      const { handle: transaction, commit } = await data.begin();
      expect(await send(3, { transaction })).toMatchObject({ id: first.id });
      await send(2);
      last.open();
      await hasHandled(2);
      await isIdle();
      await commit();
      await hasHandled(3);
      expect(handled).toEqual([1, 2, 3]);
    },
  );

  describe('with tenants', () => {
    const storage = new AsyncLocalStorage<unknown>();
    const run = (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work);
    const options = { context: { capture: () => storage.getStore(), run, tenant: 'tenantId' } };

    it('keeps the tenants of one key apart, and starts the later job as its tenant', async () => {
      const last = gate();
      const seen: string[] = [];
      const onEvent = (event: number, ctx: JobContext) => seen.push(`${ctx.tenant} ${event}`);
      const { scheduler, send, hasHandled } = await bootAccounts(apps, {
        options,
        onEvent,
        onLast: last.pass,
      });
      await send(1, { id: 'same' }, scheduler.forTenant('north'));
      await last.reached;
      await storage.run({ tenantId: 'south' }, () => send(2, { id: 'same' }));
      await send(3, {}, scheduler.forTenant('north'));
      await expect(send(4)).rejects.toMatchObject({ code: 'TENANT_REQUIRED' });
      last.open();
      await hasHandled(3);
      expect(seen.toSorted()).toEqual(['north 1', 'north 3', 'south 2']);
    });

    it('reaches the job that has taken the key without a tenant', async () => {
      const { scheduler, send, handled, hasHandled } = await bootAccounts(apps, { options, idle: '1h' });
      const { id } = await send(1);
      expect(await send(2, {}, scheduler.forTenant('north'))).toMatchObject({ id });
      await hasHandled(2);
      expect(handled).toEqual([1, 2]);
    });

    it("gives no tenant another tenant's unread signals of a global key, and removes them with their tenant", async () => {
      const loop = { idle: '1h', policy: { perTenant: false } } as const;
      const sender = await bootAccounts(apps, { ...loop, options: { ...options, worker: false } });
      const [north, south] = [sender.scheduler.forTenant('north'), sender.scheduler.forTenant('south')];
      const { id } = await sender.send(1, {}, north);
      await expect(sender.send(2, {}, south)).rejects.toThrow('another tenant');
      await north.cancel(id);
      const next = await sender.send(3, {}, south);
      const { scheduler, handled, hasHandled } = await bootAccounts(apps, { ...loop, options });
      await hasHandled(1);
      expect(handled).toEqual([3]);
      expect(await scheduler.removeTenant('north')).toMatchObject({ records: 1 });
      expect(await scheduler.explain(next.id)).not.toHaveProperty('unreadSignals');
    });
  });
});

describe.each([
  ['RatchetTestingModule', new ListKit()],
  ['manualRatchet', new StoreKit()],
])('signalOrStart and ctx.continue in %s', (_, kit) => {
  useKit(kit);

  it('handles each event once, across successors and a job that was ending', async () => {
    const Account = defineJob<{ round: number }, number>('account');
    const handled: number[] = [];
    const send = (event: number) =>
      scheduler.signalOrStart(Event, event, { job: Account, payload: { round: 0 }, businessKey: KEY });
    const onLast = () => handled.length === 5 && send(6).then(() => 'sent');
    const loop = accountLoop({ idle: '1h', continueAfter: 2, onLast }, handled);

    @Injectable()
    class Jobs {
      @Job(Account)
      run(payload: { round: number }, ctx: JobContext) {
        return loop(payload, ctx);
      }
    }

    const { tester, scheduler } = await kit.boot([Jobs]);
    const [first] = await Promise.all(upTo(5).map(send));
    await tester.drain();
    expect(handled).toEqual(upTo(5));
    await tester.drain({ within: '3h' });
    expect([handled, await first!.result()]).toEqual([upTo(6), 2]);
  });
});
