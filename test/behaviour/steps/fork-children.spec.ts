/** Tests that a fork has the results of its original's children, and never reaches those children. */
import { describe, expect, it } from '@jest/globals';
import { type BatchItem, defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();
const Repeat = defineJob<number, string>('repeat');
const Parked = defineJob('parked', { lane: 'unserved' });

function repeat(times: number): string {
  if (times < 0) throw new UnrecoverableError('negative');
  return 'x'.repeat(times);
}

async function itemsOf<Item>(batch: AsyncIterable<Item>): Promise<Item[]> {
  const items: Item[] = [];
  for await (const item of batch) items.push(item);
  return items;
}

const boot = (handler: (ctx: JobContext, did: (what: string) => string) => unknown) =>
  bootFlow(apps, handler, { more: { repeat: [Repeat, repeat] } });

describe('a fork of a parent', () => {
  it('has the results of a batch and a call after the original and its children are deleted', async () => {
    let isOriginal = true;
    const { start, scheduler } = await boot(async (ctx) => {
      const sizes = [1, -1, 60_000, ...Array<number>(10).fill(55_000), 2];
      const batch = await ctx.all('many', Repeat, sizes, { onFailure: 'continue' });
      const called = await ctx.call('one', Repeat, 3);
      const failure = await ctx.call('bad', Repeat, -1).catch(String);
      await ctx.step('gate', () => undefined);
      if (!isOriginal) await ctx.waitForSignal('answer', Answered);
      return await ctx.step('read', async () => {
        const brief = ({ index, id, status, result, error }: BatchItem<string>) => [
          ...[index, id, status],
          result?.length ?? error?.split('\n')[0],
        ];
        const { items, next } = await batch.page({ from: 9, limit: 4 });
        const all = (await itemsOf(batch)).map(brief);
        return { all, page: items.map(brief), next, called, failure, failed: batch.failed };
      });
    });
    const original = await start();
    const result = await original.result();
    expect(result).toMatchObject({ called: 'xxx', next: 13, failed: 1 });
    isOriginal = false;
    const first = await scheduler.fork(original.id, { from: 'gate' });
    await hasLeft(scheduler, first);
    await scheduler.discard({ name: ['flow', 'repeat'] });
    expect(await scheduler.count()).toBe(1);
    const second = await scheduler.fork(first.id, { from: 'gate' });
    await scheduler.signal(Answered, { by: 'ann' });
    expect([await first.result(), await second.result()]).toEqual([result, result]);
    expect(await scheduler.steps(second.id)).toMatchObject([
      { name: 'many', copied: true },
      { name: 'one', copied: true, value: 'xxx' },
      ...['bad', 'gate', 'answer', 'read'].map((name) => ({ name })),
    ]);
  });

  it('keeps those results through its own redrive', async () => {
    let isBroken = false;
    const { start, scheduler } = await boot(async (ctx) => {
      const batch = await ctx.all('many', Repeat, [1, 2]);
      const called = await ctx.call('one', Repeat, 3);
      return await ctx.step('read', async () => {
        if (isBroken) throw new UnrecoverableError('broken');
        return [...(await itemsOf(batch)).map(({ result }) => result), called];
      });
    });
    const original = await start();
    await original.result();
    isBroken = true;
    const fork = await scheduler.fork(original.id, { from: 'read' });
    await failureOf(scheduler, fork);
    await scheduler.discard({ status: 'succeeded' });
    isBroken = false;
    await scheduler.redrive(fork.id);
    expect(await fork.result()).toEqual(['x', 'xx', 'xxx']);
  });

  it('is refused while an earlier call is unfinished, so that a child with atMostOnce runs once', async () => {
    const Publish = defineJob('publish', { atMostOnce: true });
    const mayEnd = deferred();
    let calls = 0;
    const { start, scheduler } = await bootFlow(
      apps,
      (ctx) => Promise.all([ctx.call('publish', Publish, undefined), ctx.step('later', () => undefined)]),
      { more: { publish: [Publish, () => ((calls += 1), mayEnd.promise)] } },
    );
    const original = await start();
    await hasLeft(scheduler, original);
    await expect(scheduler.fork(original.id, { from: 'later' })).rejects.toMatchObject({
      code: 'FORK_REFUSED',
      step: 'publish',
    });
    mayEnd.resolve();
    await original.result();
    await (await scheduler.fork(original.id, { from: 'later' })).result();
    expect(calls).toBe(1);
  });

  it('has its own children if it starts from a batch that is open in the original, and cancels only those', async () => {
    const { start, scheduler } = await boot(async (ctx) => {
      await ctx.enqueue(Parked);
      await Promise.all([ctx.all('many', Parked, [undefined]), ctx.waitForSignal('answer', Answered)]);
    });
    const original = await start();
    await hasLeft(scheduler, original);
    await expect(scheduler.fork(original.id, { from: 'answer' })).rejects.toThrow('FORK_REFUSED');
    const fork = await scheduler.fork(original.id, { from: 'many' });
    await until(async () => (await scheduler.count({ parentId: fork.id })) > 0);
    await scheduler.cancel(fork.id);
    await expect(fork.result()).rejects.toThrow('JOB_CANCELED');
    const statusesOf = async (parentId: string) =>
      (await scheduler.find({ parentId })).jobs.map(({ status }) => status);
    expect([await statusesOf(original.id), await statusesOf(fork.id)]).toEqual([
      ['pending', 'pending'],
      ['canceled'],
    ]);
  });

  it("enqueues a failed batch anew after a redrive, and leaves the original's failed child alone", async () => {
    let size = -1;
    const { start, scheduler } = await boot(async (ctx) => {
      try {
        return (await ctx.all('many', Repeat, [size])).succeeded;
      } catch (error) {
        await ctx.step('notify', () => undefined);
        throw error;
      }
    });
    const original = await start();
    await failureOf(scheduler, original);
    const children = await scheduler.find({ parentId: original.id });
    const fork = await scheduler.fork(original.id, { from: 'notify' });
    expect(await failureOf(scheduler, fork)).toContain('BATCH_FAILED');
    size = 1;
    await scheduler.redrive(fork.id);
    expect(await fork.result()).toBe(1);
    expect(await scheduler.find({ parentId: original.id })).toEqual(children);
  });

  it('is not a child of the batch that its original belongs to', async () => {
    const Child = defineJob('child');
    const child = (_: unknown, ctx: JobContext) => ctx.step('a', () => 1);
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => (await ctx.all('many', Child, [undefined])).id,
      {
        more: { child: [Child, child] },
      },
    );
    const batch = scheduler.batch((await (await start()).result()) as string);
    const [item] = (await batch.page()).items;
    const fork = await scheduler.fork(item?.id ?? '', { from: 'a' });
    await fork.result();
    expect([(await scheduler.get(fork.id))?.parentId, (await batch.progress()).total]).toEqual([
      undefined,
      1,
    ]);
  });
});

describe('a fork of a job with a renamed step', () => {
  it.each([
    ['before', [undefined, 'old', undefined]],
    ['after', ['old', undefined, undefined]],
  ])('finds the record of an original from %s the rename in both builds', async (_, builds) => {
    let formerly = builds[0];
    const { start, done, scheduler } = await boot(async (ctx, did) => {
      await ctx.step(formerly ? 'new' : 'old', () => did('a'), { formerly });
      await ctx.step('b', () => did('b'));
    });
    const original = await start();
    await original.result();
    for (formerly of builds.slice(1)) await (await scheduler.fork(original.id, { from: 'b' })).result();
    expect(done).toEqual(['a', 'b', 'b', 'b']);
  });
});
