/** Checks that a replay repeats no call to Ratchet. test/unit/worker/replayed-calls.spec.ts has the rules of matching. */
import { randomUUID } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  type JobContext,
  type JobDefinition,
  type JobHandle,
  RatchetBuckets,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { z } from 'zod';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { bootFlow, hasLeft } from './support.js';

const apps = new HandlerApps();
const Mail = defineJob<unknown>('mail', { lane: 'unserved' });
const Wake = defineSignal('wake');
const Paid = defineSignal<unknown>('paid');
const stamped = (to: string) => ({ to, at: nowMs(), id: randomUUID() });

/** Boots a workflow whose `pause` suspends the job. `finish` wakes the job from that many pauses. */
async function boot(handler: (ctx: JobContext, pause: (name: string) => Promise<unknown>) => unknown) {
  const booted = await bootFlow(apps, (ctx) => handler(ctx, (name) => ctx.waitForSignal(name, Wake)));
  const finish = async (pauses: number, between?: () => Promise<unknown>): Promise<unknown> => {
    const flow: JobHandle = await booted.start();
    for (let count = 1; count <= pauses; count += 1) {
      await hasLeft(booted.scheduler, flow, count);
      await between?.();
      await booted.scheduler.signal(Wake);
    }
    return await flow.result();
  };
  return { ...booted, finish };
}

describe('a call outside a step', () => {
  it('enqueues once and gives each replay the same handles, although the payloads have times and random ids', async () => {
    const seen: string[] = [];
    const { scheduler, finish } = await boot(async (ctx, pause) => {
      const handles: { id: string }[] = [
        await scheduler.enqueue(Mail, stamped('a')),
        await scheduler.enqueue(Mail, stamped('b'), { durability: 'buffered' }),
        await scheduler.enqueueNamed('mail', stamped('c'), { lane: 'unserved' }),
        await ctx.enqueue(Mail, stamped('d')),
        ...(await scheduler.enqueueMany(Mail, [{ payload: stamped('e') }, { payload: stamped('f') }])),
        await scheduler.enqueueBatch(Mail, [stamped('g')]),
        await scheduler.enqueueBatch(Mail, [stamped('h')].values()),
      ];
      seen.push(handles.map(({ id }) => id).join());
      for (const name of 'xyz') await pause(name);
      return ctx.jobId;
    });
    const parentId = (await finish(3)) as string;
    const { jobs } = await scheduler.find({ name: 'mail' });
    expect(
      jobs
        .map(({ payload }) => (payload as { to: string }).to)
        .sort()
        .join(''),
    ).toBe('abcdefgh');
    expect(await scheduler.count({ parentId })).toBe(1);
    expect([seen.length >= 4, new Set(seen).size]).toEqual([true, 1]);
  });

  it('never drops a mail to another recipient, or the new items of a list, and still sends the same mail once', async () => {
    const { scheduler, finish } = await boot(async (ctx, pause) => {
      const isFirst = ctx.execution === 1;
      await scheduler.enqueue(Mail, stamped(isFirst ? 'ana' : 'bob'));
      await ctx.enqueue(Mail, stamped(`user${isFirst ? 1 : 2}@example.com`));
      for (const to of isFirst ? ['cy'] : ['di', 'cy']) await scheduler.enqueue(Mail, stamped(to));
      const numbers = isFirst ? ['1'] : ['2', '3'];
      await scheduler.enqueueMany(
        Mail,
        numbers.map((to) => ({ payload: stamped(to) })),
      );
      await scheduler.enqueueBatch(
        Mail,
        numbers.map((to) => stamped(`0${to}`)),
      );
      for (const name of 'xy') await pause(name);
    });
    await finish(2);
    const { jobs } = await scheduler.find({ name: 'mail' });
    expect(
      jobs
        .map(({ payload }) => (payload as { to: string }).to)
        .sort()
        .join(' '),
    ).toBe('01 02 03 1 2 3 ana bob cy di user1@example.com user2@example.com');
  });

  it('sends a signal once', async () => {
    const { scheduler, finish } = await boot(async (ctx, pause) => {
      await scheduler.signal(Paid, stamped('a'));
      await pause('x');
      await scheduler.signal(Paid, 'last');
      return [await ctx.waitForSignal('first', Paid), await ctx.waitForSignal('second', Paid)];
    });
    expect(await finish(1)).toEqual([expect.objectContaining({ to: 'a' }), 'last']);
  });

  it('sends a mail that a deploy has put before a recorded one, and gives both calls their own handles', async () => {
    const { scheduler, finish } = await boot(async (ctx, pause) => {
      const added = ctx.execution > 1 ? await scheduler.enqueue(Mail, stamped('new')) : undefined;
      const old = await scheduler.enqueue(Mail, { to: 'old' });
      for (const name of 'xy') await pause(name);
      return Promise.all([added, old].map(async (job) => (await scheduler.get(job?.id ?? ''))?.payload));
    });
    expect(await finish(2)).toMatchObject([{ to: 'new' }, { to: 'old' }]);
    expect(await scheduler.count({ name: 'mail' })).toBe(2);
  });

  it('does not cancel, pause or schedule again, and gives a replay the same answers', async () => {
    const seen: unknown[] = [];
    const { app, scheduler, finish } = await boot(async (_, pause) => {
      const recurring = app.get(RecurringScheduler);
      const schedule = await recurring.create({ id: 'digest', job: Mail, payload: 1, every: '1d' });
      const { job, scheduledFor } = await recurring.trigger('digest');
      const canceled = await scheduler.cancel({
        name: Mail,
        created: { from: new Date(nowMs() - 86_400_000) },
      });
      const isPaused = await app.get(RatchetBuckets).pauseLane('unserved');
      seen.push([schedule, job?.id, scheduledFor, canceled, isPaused]);
      await pause('x');
    });
    await finish(1, async () => {
      await scheduler.enqueue(Mail, 'later');
      await app.get(RatchetBuckets).resumeLane('unserved');
    });
    expect(seen.at(-1)).toEqual(seen[0]);
    expect(await scheduler.count({ name: 'mail', status: 'canceled' })).toBe(1);
    expect(await app.get(RatchetBuckets).resumeLane('unserved')).toBe(false);
  });

  itWithTransactions('is repeated after a rollback, but not after a commit', async () => {
    const data = await apps.testStore.appData();
    const { scheduler, finish } = await boot(async (ctx, pause) => {
      const { handle: transaction, ...open } = await data.begin();
      await scheduler.enqueueMany(Mail, [{ payload: stamped('a') }], { transaction });
      await scheduler.enqueueBatch(Mail, [stamped('b')], { transaction });
      await scheduler.signal(Paid, stamped('c'), { transaction });
      await (ctx.execution === 1 ? open.rollback() : open.commit());
      for (const name of 'xy') await pause(name);
      await scheduler.signal(Paid, 'last');
      return [await ctx.waitForSignal('first', Paid), await ctx.waitForSignal('second', Paid)];
    });
    expect(await finish(2)).toEqual([expect.objectContaining({ to: 'c' }), 'last']);
    expect(await scheduler.count({ name: 'mail' })).toBe(2);
  });
});

describe('a ctx.all whose list fails after 1 200 of 1 500 invoices, of which 200 are paid before the retry', () => {
  const schema = z.object({ invoice: z.number(), key: z.uuid().default(() => randomUUID()) });

  it.each<[string, JobDefinition<{ invoice: number }>]>([
    ['the default settings', defineJob<{ invoice: number }>('remind')],
    ["history: 'drop'", defineJob<{ invoice: number }>('remind', { history: 'drop' })],
    ['a generated default', defineJob('remind', { schema })],
  ])('reminds every invoice once, with %s', async (_, Remind) => {
    const reminded: number[] = [];
    async function* unpaid(isFirst: boolean): AsyncGenerator<{ invoice: number }> {
      for (let invoice = isFirst ? 0 : 200; invoice < 1_500; invoice += 1) {
        if (isFirst && invoice === 1_200) {
          await until(async () => (await scheduler.count({ name: 'remind', status: 'pending' })) === 0);
          throw new Error('The cursor is lost.');
        }
        yield { invoice };
      }
    }
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => (await ctx.all('remind', Remind, unpaid(ctx.execution === 1))).succeeded,
      { more: { remind: [Remind, ({ invoice }: { invoice: number }) => void reminded.push(invoice)] } },
    );
    const flow = await start();
    expect(await flow.result()).toBe(1_500);
    expect([reminded.length, new Set(reminded).size]).toEqual([1_500, 1_500]);
    expect((await scheduler.steps(flow.id)).map(({ name }) => name)).toEqual(['remind']);
  });
});
