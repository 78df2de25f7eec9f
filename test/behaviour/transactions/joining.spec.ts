/** Tests which transaction a call uses when none was passed. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { expect, it } from '@jest/globals';
import {
  type AnyTransaction,
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  RatchetBuckets,
  RatchetLimits,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Mail = defineJob<string>('mail', { lane: 'unserved' });
const Export = defineJob('export', { concurrency: 1 });
const Paid = defineSignal<string>('paid');
const SEPARATELY = /but commits separately/;
const current = new AsyncLocalStorage<unknown>();

type Body = (ctx: JobContext) => unknown;
let body: Body;

class Orders {
  @Job('handler', { transactional: true, maxRetries: 0 })
  handler(_: unknown, ctx: JobContext): unknown {
    return body(ctx);
  }

  @Job('step', { maxRetries: 0 })
  async step(_: unknown, ctx: JobContext): Promise<void> {
    await ctx.step(
      'order',
      async () => {
        await body(ctx);
      },
      { transactional: true, maxRetries: 0 },
    );
  }
}

async function boot(options: Options = {}) {
  const orm = await apps.testStore.appOrm();
  const { app, scheduler } = await apps.boot(
    { wait: (_, ctx) => ctx.waitForSignal('paid', Paid), export: [Export, () => undefined] },
    { store: undefined, ...orm.options, ...options },
    { providers: [Orders] },
  );
  async function run(kind: string, work: Body): Promise<string> {
    body = work;
    return (await scheduler.enqueueNamed(kind)).result().then(() => 'succeeded', String);
  }
  async function mails(): Promise<unknown[]> {
    const { jobs } = await scheduler.find({ name: Mail });
    return Promise.all(jobs.map(async ({ id }) => (await scheduler.get(id))?.payload));
  }
  return { app, orm, scheduler, run, mails };
}

describeWithTransactions.each(['handler', 'step'])('a call in a transactional %s', (kind) => {
  it('is saved only by the commit, unless it opts out or is deferred', async () => {
    const { scheduler, run, mails } = await boot();
    const waiting = await scheduler.enqueueNamed('wait');
    const send = (text: string) =>
      Promise.all([
        scheduler.enqueue(Mail, text),
        scheduler.enqueueMany(Mail, [{ payload: text }]),
        scheduler.enqueueBatch(Mail, [text]),
        scheduler.signal(Paid, text),
      ]);
    const deferredCall = deferred<unknown>();
    const failed = await run(kind, async (ctx) => {
      ctx.defer(() => deferredCall.resolve(scheduler.enqueue(Mail, 'deferred')));
      await send('lost');
      await scheduler.enqueue(Mail, 'audit', { transaction: false });
      throw new Error('out of stock');
    });
    await deferredCall.promise;
    expect(failed).toMatch('out of stock');
    expect(await mails()).toEqual(['deferred', 'audit']);
    // The commit must wait for calls that the handler has not awaited.
    expect(await run(kind, () => void send('kept'))).toBe('succeeded');
    expect((await mails()).filter((text) => text === 'kept')).toHaveLength(3);
    expect(await waiting.result()).toBe('kept');
    expect(apps.lines(SEPARATELY)).toEqual([]);
  });

  it('stands alone after the commit, and rejects after a rollback or abort', async () => {
    const { scheduler, run, mails } = await boot();
    let late!: Promise<unknown>;
    const sendLate = (text: string): void => {
      late = new Promise(setImmediate).then(() => scheduler.enqueue(Mail, text)).catch(String);
    };
    await run(kind, () => sendLate('committed'));
    expect(await late).toMatchObject({ created: true });
    await run(kind, () => {
      sendLate('rolled back');
      throw new Error('out of stock');
    });
    expect(await late).toMatch(/TRANSACTION_NOT_ACTIVE.*rolled back or aborted/);
    await run(kind, (ctx) => {
      late = scheduler
        .cancel(ctx.jobId)
        .then(() => scheduler.enqueue(Mail, 'aborted'))
        .catch(String);
      return late;
    });
    expect(await late).toMatch('TRANSACTION_NOT_ACTIVE');
    expect(await mails()).toEqual(['committed']);
    expect(apps.lines(SEPARATELY)).toEqual([expect.stringContaining('ctx.cancel()')]);
  });

  it('cannot be awaited to its result, or be buffered', async () => {
    const { scheduler, run } = await boot();
    const earlier = await scheduler.enqueue(Mail, 'a');
    await run(kind, () => scheduler.signal(Paid, 'a').then(() => earlier.result({ timeout: 1 })));
    expect(apps.lines(/signal arrives only after the commit/)).toHaveLength(1);
    for (const enqueue of [
      () => scheduler.enqueue(Mail, 'a'),
      () => scheduler.enqueueBatch(Mail, ['a']),
      (ctx: JobContext) => ctx.enqueue(Mail, 'a'),
      () => scheduler.cancel(earlier.id).then(() => earlier),
    ])
      expect(await run(kind, async (ctx) => (await enqueue(ctx)).result())).toMatch('RESULT_OF_UNCOMMITTED');
    expect(await run(kind, () => scheduler.enqueue(Mail, 'a', { durability: 'buffered' }))).toMatch(
      'pass transaction: false',
    );
  });
});

describeWithTransactions(
  'a transactional handler whose transaction the option transaction does not find',
  () => {
    it('saves its enqueues at a snooze but not at a rollback, and gets the warning once', async () => {
      const { scheduler, run, mails } = await boot({ transaction: () => undefined });
      await run('handler', async (ctx) => {
        await scheduler.enqueue(Mail, 'a');
        if (ctx.execution === 3) throw new Error('out of stock');
        ctx.snooze(1);
      });
      expect(await mails()).toEqual(['a', 'a']);
      expect(apps.lines(SEPARATELY)).toEqual([]);
      expect(apps.lines(/your services do not see/)).toHaveLength(1);
    });
  },
);

describeWithTransactions('actions in a transaction that rolls back', () => {
  it.each(['ambient', 'handler'])('in the %s transaction are undone', async (kind) => {
    const { app, orm, scheduler, run } = await boot({ transaction: () => current.getStore() as never });
    const [limits, recurring] = [app.get(RatchetLimits), app.get(RecurringScheduler)];
    const job = await scheduler.enqueue(Mail, 'a');
    const act = async (): Promise<void> => {
      await recurring.create({ id: 'daily', every: '24h', job: Mail, payload: 'a' });
      await limits.set(Export, { concurrency: 2 });
      await limits.hold(Export, '1h');
      await scheduler.cancel(job.id);
      await scheduler.cancel({ tag: 'none' }, { preview: true });
      await scheduler.cancel({ tag: 'none' });
      await scheduler.pause({ tag: 'none' });
      await app.get(RatchetBuckets).pauseLane('other');
      throw new Error('out of stock');
    };
    const ending = kind === 'handler' ? run(kind, act) : orm.transaction((tx) => current.run(tx, act));
    expect(await ending.catch(String)).toMatch('out of stock');
    const { concurrency, heldUntil } = await limits.get(Export);
    expect([(await recurring.get('daily'))?.id, concurrency, (await scheduler.get(job.id))?.status]).toEqual([
      undefined,
      1,
      'pending',
    ]);
    expect(heldUntil).toBeDefined();
    expect(apps.lines(SEPARATELY)).toHaveLength(3);
    expect(apps.lines(/cannot join a transaction|cancel by id or/)).toHaveLength(3);
  });
});

describeWithTransactions('a cancel of pending jobs in a transaction', () => {
  it('warns if it misses a job that is newer than its snapshot', async () => {
    const { orm, scheduler } = await boot();
    await orm.transaction(async (given) => {
      const transaction = given as AnyTransaction;
      await scheduler.cancel({ businessKey: 'none' }, { transaction });
      expect(apps.lines(/newer than its snapshot/)).toEqual([]);
      const { id } = await scheduler.enqueue(Mail, 'a', { transaction: false });
      const isCanceled = await scheduler.cancel(id, { transaction });
      await until(() => isCanceled || apps.lines(/newer than its snapshot/).length > 0);
      expect(apps.lines(/newer than its snapshot/)).toHaveLength(isCanceled ? 0 : 1);
    });
  });

  it('reports the waiting jobs that it leaves out', async () => {
    const { orm, scheduler } = await boot();
    const job = await scheduler.enqueueNamed('wait');
    await until(async () => (await scheduler.get(job.id))?.status === 'waiting');
    await orm.transaction(async (transaction) => {
      const outcome = await scheduler.cancel(
        { id: job.id, status: 'pending' },
        { transaction: transaction as AnyTransaction },
      );
      expect(outcome).toEqual({ matched: 0, changed: 0, aborted: false, waitingLeftOut: 1 });
    });
  });
});
