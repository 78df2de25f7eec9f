/** Checks what happens to a job if its own call to Ratchet fails because of the database. */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { defineJob, defineSignal, type JobContext, type JobScheduler } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { useVirtualTime } from '../../support/time.js';

useVirtualTime();
const apps = new HandlerApps();
afterEach(() => void jest.restoreAllMocks());

const Order = defineJob('order', { maxRetries: 0 });
const Mail = defineJob('mail');
const Paid = defineSignal<number>('paid');
const diskFull = new StoreError('unknown', 'disk full', undefined, { reason: 'out_of_resources' });

describe.each<[string, (ctx: JobContext, scheduler: JobScheduler) => Promise<unknown>]>([
  ['ctx.enqueue in a handler', (ctx) => ctx.enqueue(Mail)],
  ['ctx.enqueue in a step', (ctx) => ctx.step('mail', async () => (await ctx.enqueue(Mail)).id)],
  ['a signal in a step', (ctx, scheduler) => ctx.step('tell', () => scheduler.signal(Paid, 1, { key: 'a' }))],
])('%s', (_, call) => {
  /** Makes the call fail in the first `count` executions. */
  async function run(error: StoreError, count: number, options: Options = {}) {
    const effects: string[] = [];
    const order = async (_payload: unknown, ctx: JobContext): Promise<void> => {
      await ctx.step('charge', () => effects.push('charge'), { compensate: () => effects.push('refund') });
      const { jobs, steps } = connectionOf(app);
      jest.restoreAllMocks();
      if (ctx.execution <= count) {
        jest.spyOn(jobs, 'insert').mockRejectedValue(error);
        jest.spyOn(steps, 'signal').mockRejectedValue(error);
      }
      await call(ctx, scheduler);
    };
    const { app, scheduler } = await apps.boot({ order: [Order, order] }, options);
    const job = await scheduler.enqueue(Order);
    const end = await job.result().then(
      () => 'succeeded',
      () => 'failed',
    );
    return [end, ...effects];
  }

  it.each([
    ['a full disk', diskFull],
    ['a lost reply', new StoreError('unknown', 'closed', undefined)],
    ['an unreachable server', new StoreError('unavailable', 'refused', undefined)],
  ])(
    'does not undo the job after %s',
    async (_title, error) => {
      expect(await run(error, 1)).toEqual(['succeeded', 'charge']);
    },
    120_000,
  );

  it('fails the job if the call also fails in the next execution', async () => {
    expect(await run(diskFull, 2)).toEqual(['failed', 'charge', 'refund']);
  }, 120_000);

  it('fails the job at once with maxCrashRedeliveries: 0, because the job may not be repeated', async () => {
    expect(await run(diskFull, 1, { maxCrashRedeliveries: 0 })).toEqual(['failed', 'charge', 'refund']);
  });

  it('fails the job at once if the database refuses its data', async () => {
    expect(await run(new StoreError('bad_row', 'too large', undefined), 1)).toEqual([
      'failed',
      'charge',
      'refund',
    ]);
  });
});

describe('with maxCrashRedeliveries: 0', () => {
  const lostReply = new StoreError('unknown', 'closed', undefined);

  /** Runs a handler that calls `charge`, which has its effect and then loses the reply to its first enqueue. */
  async function run(maxRetries: number, handler: (ctx: JobContext, charge: () => Promise<void>) => unknown) {
    const Pay = defineJob('pay', { maxRetries });
    let charges = 0;
    const pay = (_: unknown, ctx: JobContext) =>
      handler(ctx, async () => {
        const insert = jest.spyOn(connectionOf(app).jobs, 'insert');
        if ((charges += 1) === 1) insert.mockRejectedValue(lostReply);
        await ctx.enqueue(Mail).finally(() => insert.mockRestore());
      });
    const { app, scheduler } = await apps.boot({ pay: [Pay, pay] }, { maxCrashRedeliveries: 0 });
    const job = await scheduler.enqueue(Pay);
    await job.result().catch(() => undefined);
    const outcomes = (await scheduler.executions(job.id)).map(({ outcome }) => outcome);
    return { charges, outcomes };
  }

  it('a job without retries runs once', async () => {
    expect(await run(0, (_, charge) => charge())).toEqual({ charges: 1, outcomes: ['failed'] });
    expect(apps.lines(/JOB_NOT_POSTPONED/)).toHaveLength(1);
  }, 120_000);

  it('a workflow without retries is still postponed between its steps', async () => {
    let charges = 0;
    const flow = async (_: unknown, ctx: JobContext): Promise<void> => {
      await ctx.step('charge', () => (charges += 1), { compensate: () => (charges -= 1) });
      jest.restoreAllMocks();
      if (ctx.execution === 1) jest.spyOn(connectionOf(app).steps, 'openBatch').mockRejectedValue(lostReply);
      await ctx.all('mails', Mail, [undefined]);
    };
    const { app, scheduler } = await apps.boot(
      { order: [Order, flow], mail: () => {} },
      { maxCrashRedeliveries: 0 },
    );
    const job = await scheduler.enqueue(Order);
    await job.result();
    expect([charges, (await scheduler.executions(job.id))[0]?.outcome]).toEqual([1, 'snoozed']);
  }, 120_000);

  it('a step without retries runs once, although its job has retries', async () => {
    const ended = await run(3, (ctx, charge) => ctx.step('charge', charge, { maxRetries: 0 }));
    expect(ended).toEqual({ charges: 1, outcomes: ['failed'] });
  }, 120_000);

  it('a step with retries uses one, and does not repeat a handler without retries', async () => {
    const options = { maxRetries: 1, backoff: { type: 'none' } } as const;
    const ended = await run(0, (ctx, charge) => ctx.step('charge', charge, options));
    expect(ended).toEqual({ charges: 2, outcomes: ['succeeded'] });
  }, 120_000);

  it('a job with retries is still postponed', async () => {
    expect(await run(1, (_, charge) => charge())).toEqual({ charges: 2, outcomes: ['snoozed', 'succeeded'] });
  }, 120_000);

  it('a job without retries still runs again if its own error asks for that', async () => {
    const ended = await run(0, (ctx) => {
      if (ctx.execution === 1) throw Object.assign(new Error('busy'), { retryAfter: '1s' });
    });
    expect(ended.outcomes).toEqual(['snoozed', 'succeeded']);
  });
});
