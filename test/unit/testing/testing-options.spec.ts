/** Tests the options `schedules` and `mockTransaction` of the test kit. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type Type } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  defineSignal,
  Job,
  JobContext,
  JobScheduler,
  RatchetLimits,
  RatchetModule,
  Recurring,
  RecurringScheduler,
  TransactionalJobContext,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import {
  manualRatchet,
  RatchetTester,
  RatchetTestingModule,
  type RatchetTestingOptions,
} from 'nestjs-ratchet/testing';
import { captureLogs } from '../../support/engine-node.js';

const Child = defineJob<number>('child');
let app: TestingModule | undefined;
let tester: RatchetTester;
let scheduler: JobScheduler;

async function boot(options: RatchetTestingOptions, ...providers: Type[]): Promise<TestingModule> {
  captureLogs();
  app = await Test.createTestingModule({
    imports: [RatchetTestingModule.forRoot(options)],
    providers,
  }).compile();
  [tester, scheduler] = [RatchetTester.of(app), app.get(JobScheduler)];
  return app;
}
afterEach(() => app?.close());

describe('the option schedules', () => {
  class Jobs {
    @Recurring('* * * * *', { id: 'minutely' })
    minutely(): string {
      return 'minutely';
    }

    @Recurring('0 0 * * 1', { id: 'weekly' })
    weekly(): string {
      return 'weekly';
    }

    @Job(Child)
    child(n: number): number {
      return n;
    }
  }
  const startAt = new Date('2027-01-01T00:00:30Z');
  const results = async () => (await tester.drain({ within: '15d', limit: 20 })).map(({ result }) => result);

  it('is named by the error of a drain that a schedule keeps going', async () => {
    await boot({ startAt }, Jobs);
    await expect(results()).rejects.toThrow(/schedule "minutely" caused 20 executions.*the option schedules/);
  });

  it.each<[RatchetTestingOptions['schedules'], unknown[]]>([
    [false, [1]],
    [['weekly'], ['weekly', 'weekly', 1]],
    [(id) => id !== 'minutely', ['weekly', 2, 'weekly', 1]],
  ])(
    'fires only the schedules that %p selects, also of those created at run time',
    async (schedules, ran) => {
      const recurring = (await boot({ startAt, schedules }, Jobs)).get(RecurringScheduler);
      await recurring.create({
        id: 'created',
        expression: '0 12 * * 6',
        job: Child,
        payload: 2,
        from: new Date('2027-01-03'),
      });
      await scheduler.enqueue(Child, 1, { delay: '14d' });
      expect(await results()).toEqual(ran);
      await tester.fire('minutely');
      expect(await tester.runNext()).toMatchObject({ result: 'minutely' });
    },
  );

  it('also works with manualRatchet', async () => {
    const imports = [RatchetModule.forRoot({ store: memoryStore() })];
    app = await manualRatchet(Test.createTestingModule({ imports, providers: [Jobs] }), {
      schedules: false,
    }).compile();
    tester = RatchetTester.of(await app.init());
    await tester.advance('1h');
    expect(await results()).toEqual([]);
  });

  it.each([{ schedules: 'weekly' }, { schedules: [1] }, { mockTransaction: 'tx' }])(
    'rejects %j',
    (options) => {
      expect(() => RatchetTestingModule.forRoot(options as never)).toThrow(
        `${Object.keys(options)[0]} must be`,
      );
    },
  );
});

describe('the option mockTransaction', () => {
  const Handler = defineJob('handler', { maxRetries: 1, timeout: '1m' });
  const Steps = defineJob('steps', { maxRetries: 1 });
  const Done = defineSignal<number>('done');
  const transactional = true;
  let handler: (ctx: TransactionalJobContext) => unknown;
  let steps: (ctx: JobContext) => unknown;

  class Jobs {
    @Job(Handler, { transactional })
    handler(_: unknown, ctx: TransactionalJobContext): unknown {
      return handler(ctx);
    }

    @Job(Steps)
    steps(_: unknown, ctx: JobContext): unknown {
      return steps(ctx);
    }
  }
  const fail = (): never => {
    throw new Error('undone');
  };
  const children = async () => (await tester.enqueued(Child)).map(({ payload }) => payload);
  const outcomes = async () => (await tester.drain({ within: '1d' })).map(({ outcome }) => outcome);

  it('is named by the error of a transactional handler that runs without it', async () => {
    await boot({}, Jobs);
    await scheduler.enqueue(Handler);
    await expect(tester.runNext()).rejects.toThrow(/TESTING_NEEDS_DATABASE.*mockTransaction/);
  });

  it('gives a handler the object, and keeps only the children of the attempt that succeeds', async () => {
    const mockTransaction = {};
    await boot({ mockTransaction }, Jobs);
    handler = async (ctx) => {
      const child = await ctx.enqueue(Child, ctx.execution, { businessKey: 'one' });
      await scheduler.enqueue(Child, 10 * ctx.execution, { transaction: ctx.manager });
      await expect(child.result()).rejects.toThrow('RESULT_OF_UNCOMMITTED');
      return ctx.execution === 1
        ? fail()
        : [ctx.manager === mockTransaction, ctx.transaction === mockTransaction];
    };
    const job = await scheduler.enqueue(Handler);
    expect([await outcomes(), await children()]).toEqual([
      ['retried', 'succeeded'],
      [2, 20],
    ]);
    expect(await job.result()).toEqual([true, true]);
  });

  it('cancels jobs and changes limits only if the handler succeeds', async () => {
    const Limited = defineJob('limited', { concurrency: 1 });
    class Limits {
      @Job(Limited)
      limited(): void {}
    }
    const limits = (await boot({ mockTransaction: {} }, Jobs, Limits)).get(RatchetLimits);
    const options = { businessKey: 'one', delay: '7d' } as const;
    const first = await scheduler.enqueue(Child, 0, options);
    handler = async (ctx) => {
      const { manager: transaction } = ctx;
      const results = [];
      for (const n of [1, 2]) {
        results.push((await scheduler.cancel({ businessKey: 'one' }, { transaction })).changed);
        results.push(await limits.set(Limited, { concurrency: 5 }, { transaction }));
        await ctx.enqueue(Child, n, options);
      }
      results.push((await scheduler.get(first.id))?.status, (await limits.get(Limited)).concurrency);
      return ctx.execution === 1 ? fail() : results;
    };
    const job = await scheduler.enqueue(Handler);
    expect(await outcomes()).toEqual(['retried', 'succeeded']);
    expect(await job.result()).toEqual([1, true, 1, false, 'pending', 1]);
    expect(await scheduler.count({ name: Child, status: 'canceled' })).toBe(2);
    expect((await limits.get(Limited)).concurrency).toBe(5);

    // Any other object stands for a transaction of the app, which the test kit treats as committed.
    const transaction = {} as never;
    await scheduler.cancel({ businessKey: 'one' }, { transaction });
    await limits.clear(Limited, { transaction });
    expect(await scheduler.count({ name: Child, status: 'canceled' })).toBe(3);
    expect((await limits.get(Limited)).concurrency).toBe(1);
  });

  it('checks the keys of a child at once, also against the earlier children of the transaction', async () => {
    await boot({ mockTransaction: {} }, Jobs);
    await scheduler.enqueue(Child, 0, { businessKey: 'stored' });
    handler = async (ctx) => {
      await expect(ctx.enqueue(Child, 1, { businessKey: 'stored' })).rejects.toThrow('BUSINESS_KEY_HELD');
      const [first, again] = await Promise.all(
        [2, 3].map((n) => ctx.enqueue(Child, n, { idempotencyKey: 'k' })),
      );
      expect(again).toMatchObject({ id: first!.id, created: false });
      await ctx.enqueue(Child, 4, { businessKey: 'new' });
      await expect(ctx.enqueue(Child, 5, { businessKey: 'new' })).rejects.toThrow('BUSINESS_KEY_HELD');
      await ctx.enqueue(Child, 6, { businessKey: 'new', onConflict: 'replace' });
    };
    await scheduler.enqueue(Handler);
    expect(await tester.runNext()).toMatchObject({ outcome: 'succeeded', error: undefined });
    expect(await children()).toEqual([0, 2, 6]);
  });

  it('calls a function for each transaction of a step or compensation, and reports how each ended', async () => {
    const ends: string[] = [];
    const mockTransaction: RatchetTestingOptions['mockTransaction'] = ({ onCommit, onRollback }) => {
      const writes: string[] = [];
      onCommit(() => ends.push(`commit ${writes.join()}`));
      onRollback(() => ends.push(`rollback ${writes.join()}`));
      return Promise.resolve(writes);
    };
    await boot({ mockTransaction }, Jobs);
    steps = async (ctx) => {
      await ctx.step<unknown, string[]>(
        'reserve',
        async ({ transaction, attempt }) => {
          transaction.push(`reserve ${attempt}`);
          await ctx.enqueue(Child, attempt);
          if (attempt === 1) fail();
        },
        { transactional, compensate: (_, { transaction }) => transaction.push('release') },
      );
      await ctx.step('charge', fail, { maxRetries: 0 });
    };
    await scheduler.enqueue(Steps);
    expect([await outcomes(), await children()]).toEqual([['waited', 'undoing', 'failed'], [2]]);
    expect(ends).toEqual(['rollback reserve 1', 'commit reserve 2', 'commit release']);
  });

  it('keeps the jobs, batches and signals of parallel steps apart, although the steps share one object', async () => {
    await boot({ mockTransaction: {} }, Jobs);
    steps = async (ctx) => {
      const send = (n: number) =>
        ctx.step(
          `send ${n}`,
          async ({ transaction }) => {
            await ctx.enqueue(Child, n);
            await scheduler.enqueueBatch(Child, [10 * n], { transaction });
            await scheduler.signal(Done, n, { transaction });
            if (n === 1) fail();
          },
          { transactional, maxRetries: 0 },
        );
      await Promise.allSettled([send(1), send(2)]);
      return await ctx.waitForSignal('done', Done);
    };
    await scheduler.enqueue(Steps);
    expect((await tester.drain()).at(-1)).toMatchObject({ outcome: 'succeeded', result: 2 });
    expect(await children()).toEqual([2, 20]);
  });

  it('rolls back when the handler times out', async () => {
    await boot({ mockTransaction: {} }, Jobs);
    handler = (ctx) =>
      ctx
        .enqueue(Child, 1)
        .then(() => new Promise((resolve) => ctx.signal.addEventListener('abort', resolve)));
    await scheduler.enqueue(Handler);
    const run = tester.runNext();
    await tester.advance('1m');
    expect([(await run).outcome, await children()]).toEqual(['retried', []]);
  });
});
