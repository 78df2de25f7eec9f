import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, defineLimit, defineSignal, Job, type JobContext, RatchetLimits } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { type Kit, ListKit } from '../../support/testing/app.js';

/** A job in the queue `key`, or in none, which waits for its children. */
interface Tree {
  readonly key?: string;
  readonly children?: readonly Tree[];
  /** It waits for the signal before it sends its children, or after them, or enqueues them without waiting. */
  readonly how?: 'pauses first' | 'pauses last' | 'does not wait';
}

const Go = defineSignal('go');
const concurrency = { limit: 1, key: ({ key = '' }: Tree) => key };
const Account = defineLimit<Tree>('account', { concurrency });
const Ordered = defineJob<Tree>('ordered', { limits: [Account], maxRetries: 0 });
const Twice = defineJob<Tree>('twice', { concurrency, limits: [Account], maxRetries: 0 });
const Plain = defineJob<Tree>('plain', { maxRetries: 0 });
const definitionOf = ({ key }: Tree) => (key === undefined ? Plain : Ordered);

async function run({ children = [], how }: Tree, ctx: JobContext): Promise<void> {
  if (how === 'pauses first') await ctx.sleep('pause', '1m');
  const [first] = children;
  if (first && how === 'does not wait')
    await ctx.step('send', async () => (await ctx.enqueue(definitionOf(first), first)).id);
  else if (first) await ctx.all('children', definitionOf(first), children);
  if (how === 'pauses last') await ctx.waitForSignal('go', Go);
}

@Injectable()
class Handlers {
  @Job(Ordered)
  ordered(tree: Tree, ctx: JobContext) {
    return run(tree, ctx);
  }

  @Job(Twice)
  twice(tree: Tree, ctx: JobContext) {
    return run(tree, ctx);
  }

  @Job(Plain)
  plain(tree: Tree, ctx: JobContext) {
    return run(tree, ctx);
  }
}

async function boot(kit: Kit) {
  const { app, tester, scheduler } = await kit.boot([Handlers]);
  const start = async (tree: Tree, definition = definitionOf(tree)): Promise<string> =>
    (await scheduler.enqueue(definition, tree)).id;
  const drain = () => tester.drain({ within: '1h' });
  const childOf = async (parentId: string): Promise<string> =>
    (await scheduler.find({ parentId })).jobs[0]!.id;
  const statuses = (ids: readonly string[]) =>
    Promise.all(ids.map(async (id) => (await scheduler.get(id))?.status));
  /** Each job waits for a child in the queue of the next. */
  const ring = async (...keys: string[]): Promise<string[]> => {
    const ids = [];
    for (const [at, key] of keys.entries())
      ids.push(await start({ key, how: 'pauses first', children: [{ key: keys[at + 1] ?? keys[0]! }] }));
    await drain();
    return ids;
  };
  return { limits: app.get(RatchetLimits), scheduler, start, drain, childOf, statuses, ring };
}

describe.each([new ListKit(), new StoreKit()])('cycles through ordered queues in $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it.each<[string, Tree]>([
    ['a grandchild', { children: [{ key: 'a' }] }],
    ['a later descendant', { key: 'b', children: [{ children: [{ key: 'c' }, { key: 'a' }] }] }],
  ])('ctx.all rejects %s in the queue of an ancestor that waits for it', async (_, child) => {
    const { scheduler, start, drain, statuses } = await boot(kit);
    const id = await start({ key: 'a', children: [child] });
    await drain();
    expect(await statuses([id])).toEqual(['failed']);
    const { jobs } = await scheduler.find({ status: 'failed' });
    expect(jobs.map(({ error }) => error).join()).toMatch(
      new RegExp(`ancestor ${id} at the limit "account".*wait for each other`),
    );
  });

  it('ctx.all accepts a child in the queue of an ancestor that does not wait for the child', async () => {
    const { scheduler, start, drain } = await boot(kit);
    await start({ key: 'a', children: [{ how: 'does not wait', children: [{ children: [{ key: 'a' }] }] }] });
    await drain();
    expect((await scheduler.find({})).jobs).toMatchObject(Array(4).fill({ status: 'succeeded' }));
  });

  it('ctx.all accepts a child under a limit of 1 that does not order the parent job', async () => {
    const { start, drain, statuses } = await boot(kit);
    const id = await start({ key: 'a', children: [{ key: 'a' }] }, Twice);
    await drain();
    expect(await statuses([id])).toEqual(['succeeded']);
  });

  it('explain reports a cycle for the jobs in it and behind it, and the suggested fix ends the cycle', async () => {
    const { scheduler, start, drain, childOf, statuses, ring } = await boot(kit);
    const [one, other] = (await ring('a', 'b')) as [string, string];
    const [ofOne, ofOther] = [await childOf(one), await childOf(other)];
    expect(await scheduler.explain(one)).toMatchObject({
      reason: 'batch',
      sentence: expect.stringContaining(
        `Job ${one} waits for its child ${ofOne}, and that job is queued behind job ${other} at key "b" of limit "account"`,
      ),
      fix: expect.stringMatching(
        new RegExp(`^To break the cycle, run .*pause ${other}.*resume ${other}.*cancel ${other}`),
      ),
      cycle: [
        { jobId: one, waitsFor: ofOne },
        { jobId: ofOne, waitsFor: other, limit: 'account', key: 'b' },
        { jobId: other, waitsFor: ofOther },
        { jobId: ofOther, waitsFor: one, limit: 'account', key: 'a' },
      ],
    });
    const behind = await start({ key: 'a' });
    for (const id of [ofOne, behind])
      expect(await scheduler.explain(id)).toMatchObject({ reason: 'limit', cycle: { length: 4 } });

    await scheduler.pause(other);
    await drain();
    await scheduler.resume(other);
    await drain();
    expect(await statuses([one, other, behind])).toEqual(['succeeded', 'succeeded', 'succeeded']);
  });

  it('explain reports a cycle through three queues, and canceling one job ends the cycle', async () => {
    const { scheduler, drain, statuses, ring } = await boot(kit);
    const ids = await ring('a', 'b', 'c');
    expect(await scheduler.explain(ids[0]!)).toMatchObject({ cycle: { length: 6 } });
    await scheduler.cancel(ids[1]!);
    await drain();
    expect(await statuses(ids)).toEqual(['succeeded', 'canceled', 'succeeded']);
  });

  it('explain reports no cycle for a chain of jobs that ends at a wait for a signal', async () => {
    const { scheduler, start, drain, childOf } = await boot(kit);
    await start({ key: 'c', how: 'pauses last' });
    await start({ key: 'b', children: [{ key: 'c' }] });
    const id = await start({ key: 'a', children: [{ key: 'b' }] });
    await drain();
    for (const one of [id, await childOf(id)])
      expect(await scheduler.explain(one)).not.toHaveProperty('cycle');
  });

  it('explain reports no cycle while the concurrency is raised above 1', async () => {
    const { scheduler, limits, ring } = await boot(kit);
    const [id] = await ring('a', 'b');
    await limits.set('account', { concurrency: 2 });
    expect(await scheduler.explain(id!)).not.toHaveProperty('cycle');
  });
});
