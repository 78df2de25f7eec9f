import { describe, expect, it } from '@jest/globals';
import { defineSignal, type StepFailedError, UnrecoverableError } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';
import { arrivals, Child, milestones, payEach, startInKit, useKit } from './flows.js';

const Ready = defineSignal('ready');

describe.each([new ListKit(), new StoreKit()])('the order of step results in a replay, in $name', (kit) => {
  useKit(kit);

  it('pays each entry exactly once when a list is built in the order in which parallel steps finished', async () => {
    const collect = arrivals();
    const { finish, done } = await startInKit(kit, async (ctx, did) => payEach(ctx, did, await collect(ctx)));
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['pay b', 'pay a']);
  });

  it('keeps the order when the job is retried after its handler throws', async () => {
    const collect = arrivals();
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      did((await collect(ctx)).join());
      if (ctx.execution === 1) throw new Error('once');
    });
    await finish();
    expect(done).toEqual(['b,a', 'b,a']);
  });

  it('catches the same one of two parallel failures in each replay', async () => {
    const { mark, after } = milestones();
    const fail = () => Promise.reject(new UnrecoverableError('no'));
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      try {
        await Promise.all([ctx.step('a', () => after('caught').then(fail)), ctx.step('b', fail)]);
      } catch (error) {
        mark('caught');
        const { step } = error as StepFailedError;
        await ctx.step(`report ${step}`, () => did(`report ${step}`));
      }
      await ctx.sleep('pause', '1m');
    });
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['report b']);
  });

  it.each(['race', 'any'] as const)(
    'gives Promise.%s over steps the same winner in each replay',
    async (how) => {
      const { mark, after } = milestones();
      const { finish, done } = await startInKit(kit, async (ctx, did) => {
        const offers = [
          ctx.step('slow', () => after('won').then(() => 'slow')),
          ctx.step('fast', () => 'fast'),
        ];
        did(await (how === 'race' ? Promise.race(offers) : Promise.any(offers)));
        mark('won');
        await ctx.sleep('pause', '1m');
      });
      expect(await finish()).toMatchObject({ status: 'succeeded' });
      expect(done).toEqual(['fast', 'fast']);
    },
  );

  it('does not let a step that failed later win a race in the replay', async () => {
    const { mark, after } = milestones();
    const { finish } = await startInKit(kit, async (ctx) => {
      const winner = await Promise.race([
        ctx.step('slow', () => after('won').then(() => Promise.reject(new UnrecoverableError('no')))),
        ctx.step('fast', () => 'fast'),
      ]);
      mark('won');
      await ctx.sleep('pause', '1m');
      return winner;
    });
    expect(await finish()).toMatchObject({ status: 'succeeded', result: 'fast' });
  });

  it('keeps the order of signals that arrived in different executions', async () => {
    const { finish, done, scheduler, tester, id } = await startInKit(kit, async (ctx, did) => {
      const list: string[] = [];
      await Promise.all(
        ['a', 'b', 'c'].map(async (name) => {
          await ctx.waitForSignal(name, Ready.for(`${ctx.jobId} ${name}`));
          list.push(name);
        }),
      );
      await payEach(ctx, did, list);
    });
    for (const name of ['c', 'a', 'b']) {
      await tester.drain();
      await scheduler.signal(Ready, undefined, { key: `${id} ${name}` });
    }
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['pay c', 'pay a', 'pay b']);
  });

  it('keeps the order among a sleep, a retried step, a batch and a plain step', async () => {
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      const list: string[] = [];
      const flaky = ({ attempt }: { attempt: number }) => {
        if (attempt === 1) throw new Error('once');
      };
      await Promise.all([
        ctx.sleep('sleep', '1h').then(() => list.push('sleep')),
        ctx.step('retried', flaky).then(() => list.push('retried')),
        ctx.all('batch', Child, [1]).then(() => list.push('batch')),
        ctx.step('plain', () => 1).then(() => list.push('plain')),
      ]);
      await payEach(ctx, did, list);
    });
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['pay plain', 'pay batch', 'pay retried', 'pay sleep']);
  });

  it('keeps the winner of a race between two sleeps after the loser has ended too', async () => {
    const { finish } = await startInKit(kit, async (ctx) => {
      const winner = await Promise.race([
        ctx.sleep('long', '10m').then(() => 'long'),
        ctx.sleep('short', '1m').then(() => 'short'),
      ]);
      await ctx.sleep('pause', '1h');
      return winner;
    });
    expect(await finish()).toMatchObject({ status: 'succeeded', result: 'short' });
  });

  it('keeps the order when the first result passes through many async functions', async () => {
    const { mark, after } = milestones();
    const nested = async <T>(depth: number, work: () => Promise<T>): Promise<T> =>
      depth === 0 ? await work() : await nested(depth - 1, work);
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      const list: string[] = [];
      await Promise.all([
        ctx.step('a', () => after('b')).then(() => list.push('a')),
        nested(50, () => ctx.step('b', () => 1)).then(() => (list.push('b'), mark('b'))),
      ]);
      await payEach(ctx, did, list);
    });
    await finish();
    expect(done).toEqual(['pay b', 'pay a']);
  });

  it('delays a result until a slower branch has requested the result that was recorded before it', async () => {
    const { mark, after } = milestones();
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      const list: string[] = [];
      await Promise.all([
        ctx.step('a', () => after('b')).then(() => list.push('a')),
        sleep(20)
          .then(() => ctx.step('b', () => 1))
          .then(() => (list.push('b'), mark('b'))),
      ]);
      await payEach(ctx, did, list);
    });
    await finish();
    expect(done).toEqual(['pay b', 'pay a']);
  });

  it('gives each worker of a pool the same items in each replay', async () => {
    const { mark, after } = milestones();
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      const queue = [1, 2, 3, 4];
      const work = async (worker: string): Promise<void> => {
        for (let item = queue.shift(); item; item = queue.shift()) {
          const name = `${worker} ${item}`;
          await ctx.step(name, async () => did(await (item === 1 ? after('y 4').then(() => name) : name)));
          mark(name);
        }
      };
      await Promise.all([work('x'), work('y')]);
      await ctx.sleep('pause', '1m');
    });
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['y 2', 'y 3', 'y 4', 'x 1']);
  });

  it('does not hang when new code calls the recorded steps in another order', async () => {
    const collect = arrivals();
    const { finish, deploy, tester, done } = await startInKit(kit, async (ctx) => {
      await collect(ctx);
      await ctx.sleep('pause', '1m');
    });
    await tester.drain();
    deploy(async (ctx, did) => {
      const list = [await ctx.step('a', () => did('a')), await ctx.step('b', () => did('b'))];
      await ctx.sleep('pause', '1m');
      return list;
    });
    expect(await finish()).toMatchObject({ status: 'succeeded', result: ['a', 'b'] });
    expect(done).toEqual([]);
  });

  it('gives a compensation the variables that its step had', async () => {
    const collect = arrivals();
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      const [first] = await collect(ctx);
      await ctx.step('pay', () => did(`pay ${first}`), { compensate: () => did(`refund ${first}`) });
      throw new UnrecoverableError('no');
    });
    expect(await finish()).toMatchObject({ status: 'failed' });
    expect(done).toEqual(['pay b', 'refund b']);
  });

  it('undoes parallel steps in the reverse order of their start, not of their results', async () => {
    const { mark, after } = milestones();
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      await Promise.all([
        ctx.step('a', () => after('b'), { compensate: () => did('undo a') }),
        ctx.step('b', () => 1, { compensate: () => did('undo b') }).then(() => mark('b')),
      ]);
      throw new UnrecoverableError('no');
    });
    await finish();
    expect(done).toEqual(['undo b', 'undo a']);
  });

  it('keeps the order after a redrive', async () => {
    const collect = arrivals();
    let isBroken = true;
    const { finish, scheduler, id } = await startInKit(kit, async (ctx) => {
      const list = await collect(ctx);
      await ctx.step('ship', () => (isBroken ? Promise.reject(new UnrecoverableError('no')) : 1));
      await ctx.sleep('pause', '1m');
      return list;
    });
    await finish();
    isBroken = false;
    await scheduler.redrive(id);
    expect(await finish()).toMatchObject({ status: 'succeeded', result: ['b', 'a'] });
  });
});
