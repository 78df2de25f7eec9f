import { describe, expect, it } from '@jest/globals';
import { UnrecoverableError } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';
import { type FlowHandler, startInKit, useKit } from './flows.js';

describe.each([new ListKit(), new StoreKit()])('deploys in $name', (kit) => {
  useKit(kit);

  /** The job runs `before` up to its first wait, and then meets `after`. */
  async function deployed(before: FlowHandler, after: FlowHandler) {
    const flow = await startInKit(kit, before, { policy: { maxRetries: 1 } });
    await flow.tester.drain();
    flow.deploy(after);
    return flow;
  }

  describe('a compensation that is added to a recorded step', () => {
    const order =
      (compensated: string[], end: FlowHandler = () => undefined): FlowHandler =>
      async (ctx, did) => {
        for (const name of ['charge', 'reserve']) {
          const compensate = compensated.includes(name)
            ? (result: string) => did(`undo ${result}`)
            : undefined;
          await ctx.step(name, () => did(name), { compensate });
        }
        await ctx.sleep('pause', '1h');
        await end(ctx, did);
      };
    const fail = () => Promise.reject(new UnrecoverableError('no'));

    it.each<[string, FlowHandler]>([
      ['the handler throws', fail],
      ['a later step fails', (ctx) => ctx.step('ship', fail)],
      ['the job runs out of retries', () => Promise.reject(new Error('again'))],
    ])('runs with the recorded result when %s', async (_, end) => {
      const { finish, done } = await deployed(order([]), order(['charge'], end));
      expect(await finish()).toMatchObject({ status: 'failed' });
      expect(done).toEqual(['charge', 'reserve', 'undo charge']);
    });

    it.each(['charge', 'reserve'])(
      'runs in reverse step order when the step "%s" already had a compensation',
      async (name) => {
        const { finish, done } = await deployed(order([name]), order(['charge', 'reserve'], fail));
        await finish();
        expect(done).toEqual(['charge', 'reserve', 'undo reserve', 'undo charge']);
      },
    );

    it('runs when the job is canceled at a wait that it reached with the new code', async () => {
      const { finish, done, tester, scheduler, id } = await deployed(
        order([]),
        order(['charge'], (ctx) => ctx.sleep('long', '30d')),
      );
      await tester.drain({ within: '2h' });
      await scheduler.cancel(id);
      expect(await finish()).toMatchObject({ status: 'canceled' });
      expect(done).toEqual(['charge', 'reserve', 'undo charge']);
    });

    it('runs in an undo that is the first execution with the new code', async () => {
      const { finish, done, scheduler, id } = await deployed(order(['charge']), order(['charge', 'reserve']));
      await scheduler.cancel(id);
      expect(await finish()).toMatchObject({ status: 'canceled' });
      expect(done).toEqual(['charge', 'reserve', 'undo reserve', 'undo charge']);
    });

    it('runs for a step that was waiting for a retry during the deploy', async () => {
      const { finish, done } = await deployed(
        (ctx) => ctx.step('charge', () => Promise.reject(new Error('once'))),
        async (ctx, did) => {
          await ctx.step('charge', () => did('charge'), { compensate: () => did('undo charge') });
          await fail();
        },
      );
      await finish();
      expect(done).toEqual(['charge', 'undo charge']);
    });

    it('does not run for a step before ctx.commit', async () => {
      const committed =
        (compensates: boolean): FlowHandler =>
        async (ctx, did) => {
          await ctx.step('charge', () => 1, { compensate: compensates ? () => did('undo') : undefined });
          await ctx.commit('kept');
          await ctx.sleep('pause', '1h');
          await fail();
        };
      const { finish, done } = await deployed(committed(false), committed(true));
      expect(await finish()).toMatchObject({ status: 'failed' });
      expect(done).toEqual([]);
    });

    it('does not run when the job succeeds', async () => {
      const { finish, done } = await deployed(order([]), order(['charge']));
      expect(await finish()).toMatchObject({ status: 'succeeded' });
      expect(done).toEqual(['charge', 'reserve']);
    });
  });

  describe('ctx.changed', () => {
    it('returns true for a job that has only run the new code, although a parallel branch is slower', async () => {
      const { finish } = await startInKit(kit, async (ctx) => {
        const slow = sleep(20).then(() => ctx.step('beside', () => 1));
        // The first execution records the slow branch, and fails before it comes to ctx.changed.
        if (ctx.execution === 1) await slow.then(() => Promise.reject(new Error('once')));
        const [isNew] = await Promise.all([ctx.changed('mail'), slow]);
        await ctx.sleep('pause', '1m');
        return isNew;
      });
      expect(await finish()).toMatchObject({ status: 'succeeded', result: true });
    });

    it('returns true after a recorded step, although a parallel branch is slower at each of its steps', async () => {
      const { finish } = await startInKit(kit, async (ctx) => {
        const slow = async (): Promise<void> => {
          for (const name of ['x', 'y', 'z']) await sleep(20).then(() => ctx.step(name, () => 1));
        };
        const beside = slow();
        await ctx.step('first', () => 1);
        if (ctx.execution === 1) await beside.then(() => Promise.reject(new Error('once')));
        return (await Promise.all([ctx.changed('mail'), beside]))[0];
      });
      expect(await finish()).toMatchObject({ status: 'succeeded', result: true });
    });

    it('returns false in each replay for a job that had passed that point with the old code', async () => {
      const { finish, done } = await deployed(
        async (ctx) => {
          await ctx.step('charge', () => 1);
          await ctx.sleep('pause', '1h');
        },
        async (ctx, did) => {
          did(String(await ctx.changed('mail')));
          await ctx.step('charge', () => did('charge'));
          await ctx.sleep('pause', '1h');
          await ctx.sleep('another pause', '1h');
        },
      );
      expect(await finish()).toMatchObject({ status: 'succeeded' });
      expect(done).toEqual(['false', 'false']);
    });
  });
});
