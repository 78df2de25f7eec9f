import { describe, expect, it, jest } from '@jest/globals';
import { type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { isVirtualTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { aborted, hasRecord } from './flows.js';
import { Answered, bootFlow, failureOf } from './support.js';

const apps = new HandlerApps();

describe('a step that runs for more than a moment', () => {
  it('is listed as open and named by explain, and leaves only its own record', async () => {
    const ended = deferred();
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('quick', () => 1);
      await ctx.step('slow', () => ended.promise);
    });
    const job = await start();
    await hasRecord(scheduler, job.id, 'slow');
    const [quick, slow] = await scheduler.steps(job.id);
    expect(slow).toMatchObject({ name: 'slow', kind: 'step', state: 'open', endedAt: undefined });
    if (isVirtualTime()) expect(slow!.beganAt.getTime() - quick!.endedAt!.getTime()).toBeLessThan(100);
    const why = await scheduler.explain(job.id);
    expect(why).toMatchObject({ reason: 'running', step: 'slow', stepBeganAt: slow!.beganAt });
    expect(why.sentence).toMatch(/Step "slow" began .+ ago, and is still running\./);
    ended.resolve();
    await job.result();
    expect((await scheduler.steps(job.id)).map(({ name, state }) => `${name} ${state}`)).toEqual([
      'quick succeeded',
      'slow succeeded',
    ]);
  });

  it('is named as a compensation during an undo', async () => {
    const ended = deferred();
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => ended.promise });
      throw new UnrecoverableError('no stock');
    });
    const job = await start();
    await hasRecord(scheduler, job.id, '@undo charge');
    const why = await scheduler.explain(job.id);
    ended.resolve();
    expect(why).toMatchObject({ reason: 'undoing', step: '@undo charge' });
    expect(why.sentence).toContain('The compensation of step "charge" began');
    await failureOf(scheduler, job);
  });

  it('can be the step from which a fork runs', async () => {
    const ended = deferred();
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('read', () => did('read'));
      return ctx.step<unknown>('draft', () => (did('draft'), done.length > 2 ? 'fork' : ended.promise));
    });
    const job = await start();
    await hasRecord(scheduler, job.id, 'draft');
    const result = await (await scheduler.fork(job.id, { from: 'draft' })).result();
    ended.resolve();
    expect([result, done]).toEqual(['fork', ['read', 'draft', 'draft']]);
  });

  it('does not bind the code of the next execution to its name', async () => {
    const first = await bootFlow(apps, (ctx) => ctx.step('old name', ({ signal }) => aborted(signal)), {
      options: { drainTimeout: 50 },
    });
    const { id } = await first.start();
    await hasRecord(first.scheduler, id, 'old name');
    await first.app.close();
    const { scheduler } = await bootFlow(apps, (ctx) => ctx.step('new name', () => 'done'));
    expect(await scheduler.handle(id).result()).toBe('done');
    expect(await scheduler.steps(id)).toMatchObject([{ name: 'new name' }]);
  });
});

describe('a short step', () => {
  it('is written once', async () => {
    const { start, app } = await bootFlow(apps, (ctx) => ctx.step('quick', () => 1), {
      policy: { timeout: '1m' },
    });
    const write = jest.spyOn(connectionOf(app).steps, 'write');
    await (await start()).result();
    expect(write).toHaveBeenCalledTimes(1);
  });
});

describe('watch', () => {
  it('names the step or the wait that the job is in', async () => {
    const ended = deferred();
    const handler = async (ctx: JobContext): Promise<void> => {
      await ctx.step('draft', () => ended.promise);
      await ctx.waitForSignal('approval', Answered);
    };
    const { start, scheduler } = await bootFlow(apps, handler);
    const job = await start();
    const seen: (string | undefined)[] = [];
    const watching = (async () => {
      for await (const { data } of scheduler.watch(job.id)) seen.push(data.step);
    })();
    await until(() => seen.includes('draft'));
    ended.resolve();
    await until(() => seen.includes('approval'));
    await scheduler.signal(Answered, { by: 'Ann' });
    await watching;
    expect([[...new Set(seen.filter(Boolean))], seen.at(-1)]).toEqual([['draft', 'approval'], undefined]);
  }, 15_000);
});

describeWithTransactions('a transactional step that runs for more than a moment', () => {
  it.each([true, { isolation: 'REPEATABLE READ' }] as const)(
    'is listed, and commits once with %j',
    async (transactional) => {
      const data = await apps.testStore.appData();
      const ended = deferred();
      const { start, scheduler, done } = await bootFlow(
        apps,
        (ctx, did) =>
          ctx.step(
            'slow',
            ({ transaction }) => data.write(transaction, did('row')).then(() => ended.promise),
            { transactional },
          ),
        { options: { handlerTransactions: data.handlerTransactions } },
      );
      const job = await start();
      await hasRecord(scheduler, job.id, 'slow');
      ended.resolve();
      await job.result();
      expect([done, await data.committed()]).toEqual([['row'], ['row']]);
      expect(await scheduler.steps(job.id)).toMatchObject([{ name: 'slow', state: 'succeeded' }]);
    },
  );
});
