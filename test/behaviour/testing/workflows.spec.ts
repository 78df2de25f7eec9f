/** Parents and their batches, in the in-memory test kit and on PostgreSQL. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, defineSignal, Job, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { StoreKit } from '../../support/store-kit.js';
import { type Kit, ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';

const Parent = defineJob('parent', { maxRetries: 0 });
const Child = defineJob<number, string>('child', { maxRetries: 0 });
const Grandchild = defineJob<number>('grandchild', { maxRetries: 0 });
const Forgetful = defineJob<number, string>('forgetful', { history: 'drop' });
const Go = defineSignal<string>('go');
const ALL_FAILED = { status: 'failed' } as const;
const PREVIEW = { preview: true } as const;

/** `work(name)` notes the name, or throws while the name is in `broken`. */
type Body = (ctx: JobContext, work: (name: string) => string) => unknown;

async function boot(kit: Kit, parent: Body, child: Body = (_, work) => work('ship')) {
  const done: string[] = [];
  const broken = new Set(['ship']);
  const work = (name: string): string => {
    if (broken.has(name)) throw new UnrecoverableError(`${name} is broken`);
    done.push(name);
    return name;
  };

  @Injectable()
  class Handlers {
    @Job(Parent)
    parent(_: unknown, ctx: JobContext) {
      return parent(ctx, work);
    }

    @Job(Child)
    async child(_: number, ctx: JobContext) {
      return (await child(ctx, work)) as string;
    }

    @Job(Grandchild)
    grandchild() {
      work('ship');
    }

    @Job(Forgetful)
    forgetful() {
      return 'gone';
    }
  }

  const { tester, scheduler } = await kit.boot([Handlers]);
  const { id } = await scheduler.enqueue(Parent);
  const runs = await tester.drain();
  const status = async () => (await scheduler.get(id))?.status;
  return { tester, scheduler, id, runs, done, broken, status };
}

const charge: Body = (ctx, work) =>
  ctx.step('charge', () => work('charge'), { compensate: () => work('refund') });

const chargeAndShip: Body = async (ctx, work) => {
  await charge(ctx, work);
  await ctx.all('children', Child, [1]);
};

const sendGrandchild: Body = async (ctx) => (await ctx.all('grandchildren', Grandchild, [1])).total;

describe.each([new ListKit(), new StoreKit()])('workflows in $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('runs a fork in the next drain, with the copied steps and the results of their children', async () => {
    const { scheduler, tester, id, done } = await boot(
      kit,
      async (ctx, work) => {
        await charge(ctx, work);
        const batch = await ctx.all('children', Child, [1]);
        return await ctx.step('mail', async () => work(`mail ${(await batch.page()).items[0]?.result}`));
      },
      (_, work) => work('pack'),
    );
    const fork = await scheduler.fork(id, { from: 'mail' });
    expect(await tester.drain()).toMatchObject([{ id: fork.id, result: 'mail pack' }]);
    expect(done).toEqual(['charge', 'pack', 'mail pack', 'mail pack']);
  });

  describe('a result that was not kept', () => {
    const expectNotKept = (holder: { result?: unknown } | undefined): void => {
      expect({ ...holder }).toMatchObject({ resultNotKept: 'larger than 256000 bytes' });
      expect(() => holder?.result).toThrow('RESULT_NOT_KEPT');
    };

    it('throws when it is read, and has a reason, for the parent, a page, a watcher and the tester', async () => {
      const seen: { result: unknown }[] = [];
      const { scheduler, tester, runs } = await boot(
        kit,
        async (ctx) => {
          for await (const item of await ctx.all('children', Child, [1])) seen.push(item);
        },
        () => 'x'.repeat(300_000),
      );
      expect(seen).toMatchObject([{ status: 'succeeded' }]);
      expectNotKept(seen[0]);
      const ran = runs.find(({ name }) => name === 'child');
      expectNotKept(ran);
      for await (const { data } of scheduler.watch(ran?.id ?? '')) expectNotKept(data);

      const batch = await scheduler.enqueueBatch(Child, [1]);
      await tester.drain();
      expectNotKept((await batch.page()).items[0]);
    });

    it('has a reason when the child keeps no history, and none when it returned nothing', async () => {
      const { scheduler, tester, broken } = await boot(kit, () => undefined);
      broken.clear();
      const dropped = await scheduler.enqueueBatch(Forgetful, [1]);
      const empty = await scheduler.enqueueBatch(Grandchild, [1]);
      await tester.drain();

      const [gone] = (await dropped.page()).items;
      expect(gone?.resultNotKept).toContain("history: 'drop'");
      expect(() => gone?.result).toThrow("remove history: 'drop'");
      expect((await empty.page()).items[0]).not.toHaveProperty('resultNotKept');
    });
  });

  it('marks a step as undone only when its compensation has succeeded', async () => {
    const { scheduler, tester, id, broken } = await boot(kit, async (ctx, work) => {
      await ctx.step('hold', () => 1, { compensate: () => work('ship') });
      await charge(ctx, work);
      await ctx.step('plain', () => 1);
      throw new UnrecoverableError('no');
    });
    const undone = async () => (await scheduler.steps(id)).filter((step) => step.undone);
    expect(await undone()).toMatchObject([{ name: 'charge', state: 'succeeded' }]);

    broken.clear();
    await scheduler.redrive(id);
    await tester.drain();
    expect(await undone()).toMatchObject([{ name: 'hold' }, { name: 'charge' }]);
  });

  describe('a bulk redrive', () => {
    it('leaves out the failed child of an undone parent, which sends its batch again', async () => {
      const { scheduler, tester, done, broken, status } = await boot(kit, chargeAndShip);
      broken.clear();

      expect(await scheduler.redrive(ALL_FAILED, PREVIEW)).toEqual({ matched: 2, startOver: 1, leftOut: 1 });
      expect(await scheduler.redrive(ALL_FAILED)).toEqual({
        matched: 2,
        changed: 1,
        leftOut: 1,
        aborted: false,
      });
      await tester.drain();

      expect(done).toEqual(['charge', 'refund', 'charge', 'ship']);
      expect(await status()).toBe('succeeded');
    });

    it('leaves out the child after its parent was redriven, but a redrive by id runs it', async () => {
      const { scheduler, tester, id, done, broken } = await boot(kit, chargeAndShip);
      broken.clear();
      await scheduler.redrive(id);
      expect(await scheduler.redrive(ALL_FAILED)).toMatchObject({ changed: 0, leftOut: 1 });
      await tester.drain();
      expect(await scheduler.redrive({ name: Child })).toMatchObject({ changed: 0, leftOut: 1 });

      await scheduler.redrive((await scheduler.find(ALL_FAILED)).jobs[0]?.id ?? '');
      await tester.drain();
      expect(done).toEqual(['charge', 'refund', 'charge', 'ship', 'ship']);
    });

    it('leaves out the grandchild of an undone parent', async () => {
      const { scheduler, tester, done, broken } = await boot(kit, chargeAndShip, sendGrandchild);
      broken.clear();

      expect(await scheduler.redrive(ALL_FAILED)).toMatchObject({ matched: 3, changed: 1, leftOut: 2 });
      await tester.drain();

      expect(done).toEqual(['charge', 'refund', 'charge', 'ship']);
    });

    it('leaves out the child while the undo of its parent is running or has failed', async () => {
      const { scheduler, tester, done, broken } = await boot(kit, async (ctx, work) => {
        const refund = (): string => {
          if (broken.has('ship')) throw new Error('the bank is closed');
          return work('refund');
        };
        const backoff = { type: 'fixed', delay: '1h', jitter: 0 } as const;
        await ctx.step('charge', () => work('charge'), { compensate: refund, maxRetries: 1, backoff });
        await ctx.all('children', Child, [1]);
      });
      expect(await scheduler.redrive(ALL_FAILED)).toMatchObject({ matched: 1, changed: 0, leftOut: 1 });
      await tester.drain({ within: '2h' });
      broken.clear();

      expect(await scheduler.redrive(ALL_FAILED, PREVIEW)).toEqual({ matched: 2, toUndo: 1, leftOut: 1 });
      await scheduler.redrive(ALL_FAILED);
      await tester.drain();
      expect(done).toEqual(['charge', 'refund']);
    });

    it('lets a child finish its own failed undo, and leaves it out from then on', async () => {
      const { scheduler, tester, done, broken } = await boot(kit, chargeAndShip, async (ctx, work) => {
        await ctx.step('pack', () => work('pack'), { compensate: () => work('ship') && work('unpack') });
        throw new UnrecoverableError('no');
      });
      broken.clear();

      expect(await scheduler.redrive({ name: Child })).toEqual({ matched: 1, changed: 1, aborted: false });
      await tester.drain();
      expect(done.at(-1)).toBe('unpack');
      expect(await scheduler.redrive({ name: Child }, PREVIEW)).toEqual({ matched: 1, leftOut: 1 });
    });

    it.each<[string, Body]>([
      ['has nothing to undo', async (ctx) => (await ctx.all('children', Child, [1])).total],
      [
        'has committed before the batch',
        async (ctx, work) => {
          await charge(ctx, work);
          await ctx.commit('paid');
          await ctx.all('children', Child, [1]);
        },
      ],
      [
        'undid only what came after the batch',
        async (ctx, work) => {
          const failure = await ctx.all('children', Child, [1]).then(
            () => undefined,
            (error: unknown) => error as Error,
          );
          await charge(ctx, work);
          if (failure) throw failure;
        },
      ],
    ])('redrives all generations when the parent %s', async (_, parent) => {
      const { scheduler, tester, done, broken, status } = await boot(kit, parent, sendGrandchild);
      broken.clear();

      expect(await scheduler.redrive(ALL_FAILED)).toEqual({ matched: 3, changed: 3, aborted: false });
      await tester.drain();

      expect(done.filter((name) => name === 'ship')).toHaveLength(1);
      expect(await status()).toBe('succeeded');
    });
  });

  it('counts the workflows that a bulk cancel will undo, with their running children', async () => {
    const { scheduler, tester } = await boot(kit, chargeAndShip, async (ctx, work) => {
      await charge(ctx, work);
      await ctx.waitForSignal('go', Go);
    });
    await scheduler.enqueue(Grandchild, 1, { delay: '1h' });

    expect(await scheduler.cancel({ name: Parent }, PREVIEW)).toEqual({ matched: 1, toUndo: 2 });
    expect(await scheduler.cancel({ lane: 'default' }, PREVIEW)).toEqual({ matched: 3, toUndo: 2 });
    expect(await scheduler.cancel({ name: Grandchild }, PREVIEW)).toEqual({ matched: 1 });
    expect(await scheduler.abandon({ name: Parent }, PREVIEW)).toEqual({ matched: 1 });

    await scheduler.cancel({ name: Parent });
    expect((await tester.drain()).filter(({ outcome }) => outcome === 'undone')).toHaveLength(2);
  });

  describe('a job receives signals from the moment of the call', () => {
    const listen: Body = (ctx) => ctx.waitForSignal('go', Go, { timeout: '1m' });
    // An enqueue that awaits its insert knows the time of its call only to within that insert's trip to the server.
    const outlastTrip = () => sleep(200);

    it('to enqueue, even while its payload is still being validated', async () => {
      const { scheduler, tester } = await boot(kit, () => undefined, listen);
      const checked = deferred();
      const validate = (value: unknown) => checked.promise.then(() => ({ value: value as number }));
      const Checked = defineJob('child', {
        schema: { '~standard': { version: 1, vendor: 'test', validate } },
      });

      await scheduler.signal(Go, 'before');
      const enqueuing = scheduler.enqueue(Checked, 1);
      await outlastTrip();
      await scheduler.signal(Go, 'after');
      checked.resolve();
      await enqueuing;

      expect(await tester.drain()).toMatchObject([{ result: 'after' }]);
    });

    it('to enqueueBatch, even if its payload is produced later', async () => {
      const { scheduler, tester } = await boot(kit, () => undefined, listen);
      async function* payloads(): AsyncGenerator<number> {
        await outlastTrip();
        await scheduler.signal(Go, 'after');
        yield 1;
      }

      await scheduler.signal(Go, 'before');
      await scheduler.enqueueBatch(Child, payloads());

      expect(await tester.drain()).toMatchObject([{ result: 'after' }]);
    });
  });
});
