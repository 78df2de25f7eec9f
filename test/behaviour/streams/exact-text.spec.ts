/** Tests that a reader ends up with each value once, whatever runs again. */
import { AsyncResource } from 'node:async_hooks';
import { setImmediate } from 'node:timers/promises';
import { describe, expect, it } from '@jest/globals';
import {
  type ChunkItem,
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { aborted } from '../steps/flows.js';
import { Answered, AT_ONCE, bootFlow, failureOf, hasLeft } from '../steps/support.js';
import { bootTenantApp, CLS } from '../steps/tenant-app.js';
import { follow, readAll, shown, valuesAfter } from './support.js';

const apps = new HandlerApps();

describe('a handler that runs again', () => {
  it('makes a live reader and a reconnecting reader drop its values, and a late reader never sees them', async () => {
    const gate = deferred();
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      ctx.emit(`try ${ctx.execution}`);
      if (ctx.execution === 1) throw await gate.promise.then(() => new Error('broken'));
    });
    const job = await start();
    const live = follow(scheduler, job);
    await live.sees('try 1');
    gate.resolve();
    expect(shown(await live.all)).toEqual(['try 1', '<drop>', 'try 2', '<succeeded>']);
    expect(valuesAfter(live.events)).toEqual(['try 2']);
    expect(await readAll(scheduler, job, { lastEventId: live.events[0]?.id })).toEqual(live.events.slice(1));
    expect(shown(await readAll(scheduler, job))).toEqual(['try 2', '<succeeded>']);
  });

  it('drops its values even if the new execution emits nothing', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => {
      if (ctx.execution > 1) return;
      ctx.emit('half');
      throw new Error('broken');
    });
    const job = await start();
    await job.result();
    expect(shown(await readAll(scheduler, job))).toEqual(['<succeeded>']);
  });

  it('keeps the values of its last attempt when the job fails, and drops them after a redrive', async () => {
    let isBroken = true;
    const { start, scheduler } = await bootFlow(apps, (ctx) => {
      ctx.emit(isBroken ? 'half' : 'whole');
      if (isBroken) throw new UnrecoverableError('no answer');
    });
    const job = await start();
    const before = await readAll(scheduler, job);
    expect(shown(before)).toEqual(['half', '<failed>']);
    expect(before[1]?.data).toEqual({ type: 'end', status: 'failed' });
    isBroken = false;
    await scheduler.redrive(job.id);
    expect(shown(await readAll(scheduler, job, { lastEventId: before[1]?.id }))).toEqual([
      '<drop>',
      'whole',
      '<succeeded>',
    ]);
  });

  it('drops the values that it has emitted before and after a parallel step ended', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      const gate = deferred();
      const title = ctx.step('title', () => gate.promise);
      await setImmediate();
      ctx.emit(`first ${ctx.execution}`);
      gate.resolve();
      await title;
      ctx.emit(`second ${ctx.execution}`);
      if (ctx.execution === 1) throw new Error('broken');
    });
    expect(valuesAfter(await readAll(scheduler, await start()))).toEqual(['first 2', 'second 2']);
  });

  it('drops only the values of the failed job of a chunk', async () => {
    const Item = defineJob<string>('item', { backoff: AT_ONCE });
    class Items {
      @Job(Item, { chunk: { size: 2 } })
      handle(items: ChunkItem<string>[]) {
        for (const { payload, ctx } of items) ctx.emit(`${payload} ${ctx.execution}`);
        if (items.some(({ payload, ctx }) => payload === 'bad' && ctx.execution === 1))
          throw new Error('broken');
      }
    }
    const scheduler = (await apps.boot({}, {}, { providers: [Items] })).app.get(JobScheduler);
    const job = await scheduler.enqueue(Item, 'bad');
    await job.result();
    expect(shown(await readAll(scheduler, job))).toEqual(['bad 2', '<succeeded>']);
  });
});

describe('a step that runs again', () => {
  it('drops its own values, and keeps those of a parallel step and of the handler', async () => {
    const gate = deferred();
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      ctx.emit('start');
      await Promise.all([
        ctx.step('flaky', async ({ attempt }) => {
          ctx.emit(`flaky ${attempt}`);
          if (attempt === 1) throw await gate.promise.then(() => new Error('broken'));
        }),
        ctx.step('steady', ({ emit }) => emit('steady')),
      ]);
    });
    const job = await start();
    const live = follow(scheduler, job);
    await live.sees('steady');
    gate.resolve();
    expect(shown(await live.all)).toEqual(['start', 'flaky 1', 'steady', '<drop>', 'flaky 2', '<succeeded>']);
    expect(valuesAfter(live.events)).toEqual(['start', 'steady', 'flaky 2']);
    expect(live.events[2]?.data).toMatchObject({ step: 'steady' });
  });

  it('is dropped while the job waits for the retry, and ignores the callbacks of the failed attempt', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      let late: ((value: unknown) => void) | undefined;
      await ctx.step('quick', ({ attempt, emit }) => {
        late?.('late');
        emit(`quick ${attempt}`);
        late = emit;
        if (attempt === 1) throw new Error('broken');
      });
      const fail = () => (ctx.emit('slow'), Promise.reject(new Error('broken')));
      await ctx.step('slow', fail, { backoff: { type: 'fixed', delay: '1h' } });
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.cancel(job.id);
    expect(shown(await readAll(scheduler, job))).toEqual(['quick 2', '<canceled>']);
  });

  it('is dropped after a shutdown, when another node runs it', async () => {
    const handler: Parameters<typeof bootFlow>[1] = async (ctx) => {
      await ctx.step('first', () => ctx.emit('first'));
      ctx.emit('between');
      await ctx.step('second', async ({ signal }) => {
        ctx.emit(`second ${ctx.execution}`);
        if (ctx.execution === 1) await aborted(signal);
      });
    };
    const old = await bootFlow(apps, handler, { options: { drainTimeout: 0 } });
    const { scheduler } = await apps.boot({}, { worker: false });
    const job = await old.start();
    const live = follow(scheduler, job);
    await live.sees('second 1');
    await old.app.close();
    await bootFlow(apps, handler);
    expect(valuesAfter(await live.all)).toEqual(['first', 'between', 'second 2']);
  });

  it('is dropped after a redrive, together with what the handler emitted after its failure', async () => {
    let isBroken = true;
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('good', () => ctx.emit('good'));
      try {
        await ctx.step('bad', () => {
          ctx.emit(isBroken ? 'half' : 'whole');
          if (isBroken) throw new UnrecoverableError('no answer');
        });
      } catch (error) {
        ctx.emit('sorry');
        throw error;
      }
    });
    const job = await start();
    expect(valuesAfter(await readAll(scheduler, job))).toEqual(['good', 'half', 'sorry']);
    isBroken = false;
    await scheduler.redrive(job.id);
    await job.result();
    expect(shown(await readAll(scheduler, job))).toEqual(['good', 'whole', '<succeeded>']);
  });

  it("keeps the handler's values once and in order, if a redrive keeps the results of later steps", async () => {
    let isBroken = true;
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('book', () => 1, { compensate: () => undefined });
      ctx.emit('booked');
      await ctx.sleep('think', 50);
      ctx.emit('thought');
      for (const step of ['mail', 'text']) {
        await ctx.step(step, () => 1, { atMostOnce: true });
        ctx.emit(`sent ${step}`);
      }
      if (isBroken) throw new UnrecoverableError('rejected');
    });
    const job = await start();
    await failureOf(scheduler, job);
    isBroken = false;
    await scheduler.redrive(job.id);
    await job.result();
    expect(shown(await readAll(scheduler, job))).toEqual([
      'booked',
      'thought',
      'sent mail',
      'sent text',
      '<succeeded>',
    ]);
  });

  it('is dropped if it has emitted from a callback outside the async context of the job', async () => {
    const connection = new AsyncResource('connection');
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.step('answer', ({ attempt }) => {
        connection.runInAsyncScope(() => ctx.emit(`try ${attempt}`));
        if (attempt === 1) throw new Error('broken');
      }),
    );
    expect(valuesAfter(await readAll(scheduler, await start()))).toEqual(['try 2']);
  });

  it('fails the job if such a callback could belong to either of two steps', async () => {
    const connection = new AsyncResource('connection');
    const gate = deferred();
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      Promise.all([
        ctx.step('one', () => gate.promise),
        ctx.step('two', () => (connection.runInAsyncScope(() => ctx.emit('whose')), gate.resolve())),
      ]),
    );
    expect(await failureOf(scheduler, await start())).toMatch(/"one" and "two" were running. Call step.emit/);
  });
});

describe('a replay', () => {
  it('emits nothing again and drops nothing, even if the handler emits other values than before', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      for (let count = 0; count < ctx.execution; count += 1) ctx.emit(`hello ${ctx.execution}`);
      for (const turn of [1, 2]) {
        await ctx.step(`answer ${turn}`, () => ctx.emit(`answer ${turn}`));
        ctx.emit(`question ${turn}`);
        await ctx.waitForSignal(`reply ${turn}`, Answered);
        ctx.emit(`thanks ${turn}`);
      }
    });
    const job = await start();
    const live = follow(scheduler, job);
    for (const turn of [1, 2]) {
      await hasLeft(scheduler, job, turn);
      await scheduler.signal(Answered, { by: 'ann' });
    }
    const turns = [1, 2].flatMap((turn) => [`answer ${turn}`, `question ${turn}`, `thanks ${turn}`]);
    expect(shown(await live.all)).toEqual(['hello 1', ...turns, '<succeeded>']);
  });

  it('does not repeat the value of a parallel branch that is slower than before', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      const fast = (async () => (ctx.emit('fast'), ctx.step('fast', () => 1)))();
      const slow = (ctx.execution === 1 ? Promise.resolve() : fast).then(() => ctx.emit('slow'));
      await slow.then(() => ctx.step('slow', () => 2));
      await ctx.waitForSignal('reply', Answered);
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.signal(Answered, { by: 'ann' });
    expect(shown(await readAll(scheduler, job))).toEqual(['fast', 'slow', '<succeeded>']);
  });

  it('keeps the text of a canceled job, and adds only what the compensations emit', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      ctx.emit('start');
      await ctx.step('book', () => ctx.emit('booked'), { compensate: () => ctx.emit('unbooked') });
      ctx.emit('asking');
      await ctx
        .step('answer', ({ signal }) => (ctx.emit('half'), aborted(signal)))
        .finally(() => ctx.emit('stopped'));
    });
    const job = await start();
    const live = follow(scheduler, job);
    await live.sees('half');
    await scheduler.cancel(job.id);
    expect(shown(await live.all)).toEqual(['start', 'booked', 'asking', 'half', 'unbooked', '<canceled>']);
  });
});

describe('a fork', () => {
  it('can start from a step that was canceled just after its first value', async () => {
    let isOriginal = true;
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.step('draft', async ({ signal }) => {
        const { emit } = ctx;
        emit(isOriginal ? 'half' : 'whole');
        if (isOriginal) await aborted(signal);
      }),
    );
    const original = await start();
    await follow(scheduler, original).sees('half');
    await scheduler.cancel(original.id);
    isOriginal = false;
    expect(
      valuesAfter(await readAll(scheduler, await scheduler.fork(original.id, { from: 'draft' }))),
    ).toEqual(['whole']);
  });

  it('starts with the values of its copied steps, also after the original is deleted', async () => {
    let answers = 0;
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      for (const step of ['a', 'b', 'c']) {
        ctx.emit(`${step}:`);
        await ctx.step(step, () => ctx.emit(`${step}${(answers += 1)}`));
      }
    });
    const original = await start();
    const first = await readAll(scheduler, original);
    const fork = await scheduler.fork(original.id, { from: 'c' });
    await scheduler.discard({ id: original.id });
    const values = ['a:', 'a1', 'b:', 'b2', 'c:', 'c4'];
    expect(shown(await readAll(scheduler, fork))).toEqual([...values, '<succeeded>']);
    // A browser sends the last id of the original if its route now leads to the fork.
    const resumed = await readAll(scheduler, fork, { lastEventId: first.at(-1)?.id });
    expect(valuesAfter([...first, ...resumed])).toEqual(values);
  });
});

describeWithTransactions('values in a transaction', () => {
  it('reach a reader before the commit of a transactional handler, and are dropped after its rollback', async () => {
    const data = await apps.testStore.appData();
    const Write = defineJob('write', { backoff: AT_ONCE });
    const gate = deferred();
    const { scheduler } = await apps.boot(
      {
        write: [
          Write,
          async (_, ctx) => {
            await data.write((ctx as unknown as { transaction: unknown }).transaction, 'row');
            ctx.emit(`try ${ctx.execution}`);
            if (ctx.execution === 1) throw await gate.promise.then(() => new Error('broken'));
          },
          { transactional: true },
        ],
      },
      { handlerTransactions: data.handlerTransactions },
    );
    const job = await scheduler.enqueue(Write);
    const live = follow(scheduler, job);
    await live.sees('try 1');
    gate.resolve();
    expect(shown(await live.all)).toEqual(['try 1', '<drop>', 'try 2', '<succeeded>']);
    expect(await data.committed()).toEqual(['row']);
  });

  it('are all stored before a transactional step commits', async () => {
    const data = await apps.testStore.appData();
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        const run = async ({ transaction }: { transaction: unknown }) => {
          await data.write(transaction, did('row'));
          ctx.emit('written');
        };
        await ctx.step('write', run, { transactional: true });
        await aborted(ctx.signal);
      },
      { options: { handlerTransactions: data.handlerTransactions } },
    );
    const job = await start();
    await until(async () => (await data.committed()).length > 0);
    await scheduler.cancel(job.id);
    expect(shown(await readAll(scheduler, job))).toEqual(['written', '<canceled>']);
    expect(done).toEqual(['row']);
  });

  it('are exact in a step with a snapshot, and that step runs once', async () => {
    const data = await apps.testStore.appData();
    const gate = deferred();
    const { start, scheduler } = await bootFlow(
      apps,
      (ctx) =>
        ctx.step('write', () => (ctx.emit('once'), gate.promise), {
          transactional: { isolation: 'REPEATABLE READ' },
          atMostOnce: true,
        }),
      { options: { handlerTransactions: data.handlerTransactions } },
    );
    const job = await start();
    const live = follow(scheduler, job);
    await live.sees('once');
    gate.resolve();
    expect(valuesAfter(await live.all)).toEqual(['once']);
    expect(await scheduler.steps(job.id)).toMatchObject([{ state: 'succeeded', failures: 0 }]);
  });

  it('of a step with a snapshot are dropped if its node stops before the job is marked', async () => {
    const { handlerTransactions } = await apps.testStore.appData();
    const run = async (ctx: JobContext) => {
      ctx.emit(ctx.execution === 1 ? 'half' : 'whole');
      if (ctx.execution === 1) await aborted(ctx.signal);
    };
    const handler = (ctx: JobContext) =>
      ctx.step('write', () => run(ctx), { transactional: { isolation: 'REPEATABLE READ' } });
    const old = await bootFlow(apps, handler, { options: { handlerTransactions, drainTimeout: 0 } });
    const job = await old.start();
    await follow(old.scheduler, job).sees('half');
    await old.app.close();
    const { scheduler } = await bootFlow(apps, handler, { options: { handlerTransactions } });
    expect(valuesAfter(await readAll(scheduler, job))).toEqual(['whole']);
  });

  it("are emitted anew and in order if the app's transaction around a step is rolled back", async () => {
    const app = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('one', () => insert('one').then(() => ctx.emit(`one ${ctx.execution}`)));
      ctx.emit('between');
      await ctx.step('two', () => insert('two').then(() => ctx.emit(`two ${ctx.execution}`)));
      if (ctx.execution === 1) throw new Error('broken');
    });
    const job = await app.startWrapped();
    expect(valuesAfter(await readAll(app.scheduler, job))).toEqual(['one 2', 'between', 'two 2']);
  });
});
