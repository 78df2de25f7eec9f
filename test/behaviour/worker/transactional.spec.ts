import { expect, it, jest } from '@jest/globals';
import { type CallHandler, Injectable, Scope } from '@nestjs/common';
import { APP_GUARD, APP_INTERCEPTOR } from '@nestjs/core';
import {
  type AnyTransaction,
  defineJob,
  Job,
  JobContext,
  JobScheduler,
  StoreError,
  TransactionalJobContext,
} from 'nestjs-ratchet';
import { map } from 'rxjs';
import { deferred } from '../../support/engine-node.js';
import { describeWithTransactions, STORE_ENTRY } from '../../support/test-store.js';
import { LIVE } from './other-process.js';
import { StoppedClock } from './pace-fixture.js';
import { TransactionalApps } from './transactional-apps.js';

const fixture = new TransactionalApps();
const clients = [...(STORE_ENTRY.appClients ?? ['the default client'])];

const Work = defineJob<{ text: string }>('work', {});
const Child = defineJob<{ text: string }>('child', { lane: 'children' });

type Body = (ctx: TransactionalJobContext<{ text: string }>) => unknown;

/** A provider with one transactional handler that does `body`. */
function handlerOf(body: Body) {
  @Injectable()
  class Works {
    @Job(Work, { transactional: true })
    async work(_payload: { text: string }, ctx: TransactionalJobContext<{ text: string }>): Promise<unknown> {
      return body(ctx);
    }
  }
  return Works;
}

const write = (ctx: TransactionalJobContext<{ text: string }>, text = ctx.payload.text): Promise<unknown> =>
  fixture.write(ctx, text);

const children = (): Promise<unknown[]> => fixture.other.jobs({ ...LIVE, names: ['child'] });

describeWithTransactions.each(clients)('a transactional handler, with %s', (client) => {
  it('commits its rows, its children and its completion together', async () => {
    let seen: unknown;
    const { app, scheduler, ended, debug } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        await ctx.enqueue(Child, { text: 'of the transaction' });
        await app
          .get(JobScheduler)
          .enqueue(Child, { text: 'too' }, { transaction: ctx.transaction as AnyTransaction });
        return { done: true };
      }),
      { client },
    );
    debug.at('transaction.committing', async (id) => {
      seen = { notes: await fixture.notes(), children: await children(), job: await scheduler.get(id) };
    });
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', result: { done: true } });
    expect(seen).toMatchObject({ notes: [], children: [], job: { status: 'running' } });
    expect(await fixture.notes()).toEqual(['one']);
    expect(await children()).toHaveLength(2);
  });

  it('commits nothing when it throws, and runs again', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx, `execution ${ctx.execution}`);
        await ctx.enqueue(Child, { text: 'x' });
        if (ctx.execution === 1) throw new Error('the first');
      }),
      { client },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 1 });
    expect(await fixture.notes()).toEqual(['execution 2']);
    expect(await children()).toHaveLength(1);
  });
});

describeWithTransactions('a transactional handler', () => {
  it('runs its deferred functions before its failure is decided, so that a retry cannot overtake them', async () => {
    const order: string[] = [];
    const { scheduler, ended } = await fixture.boot(
      handlerOf((ctx) => {
        ctx.defer(async () => order.push(`cleanup while ${(await scheduler.get(ctx.jobId))?.status}`));
        throw new Error('no');
      }),
      { options: { maxRetries: 0, onError: () => void order.push('failure') } },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    await ended(id);
    expect(order).toEqual(['cleanup while running', 'failure']);
  });

  it('commits its rows when it snoozes, and runs again after the snooze', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx, `execution ${ctx.execution}`);
        if (ctx.execution === 1) ctx.snooze(20);
      }),
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0, executions: 2 });
    expect(await fixture.notes()).toEqual(['execution 1', 'execution 2']);
    expect((await fixture.other.connection.jobs.executions(id)).map(({ outcome }) => outcome)).toEqual([
      'snoozed',
      'succeeded',
    ]);
  });

  it('rolls back and emits a lost event when its claim was taken away', async () => {
    const held = deferred();
    const begun = deferred();
    const { scheduler, events } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        begun.resolve();
        await held.promise;
      }),
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    await begun.promise;
    // As another node's rescue does it: nobody here is told.
    await fixture.other.revokeClaim(id);
    const lost = events.next('lost', ({ jobId }) => jobId === id);
    held.resolve();
    await lost;
    expect(await fixture.notes()).toEqual([]);
    expect(await fixture.other.connection.jobs.get(id)).toMatchObject({ status: 'paused' });
  });

  it('does not start when its claim is lost while it waits for a connection', async () => {
    const held = deferred();
    const first = deferred<string>();
    const ran: string[] = [];
    const { scheduler, events } = await fixture.boot(
      handlerOf(async (ctx) => {
        ran.push(ctx.jobId);
        first.resolve(ctx.jobId);
        await held.promise;
      }),
      // One at once: the second waits for the first.
      { connections: 3 },
    );
    const both = await scheduler.enqueueMany(Work, [{ payload: { text: '1' } }, { payload: { text: '2' } }]);
    const running = await first.promise;
    const waiting = both.map(({ id }) => id).find((id) => id !== running)!;
    await fixture.other.revokeClaim(waiting);
    const lost = events.next('lost', ({ jobId }) => jobId === waiting);
    held.resolve();
    await lost;
    expect(ran).toEqual([running]);
  });

  it('fails and rolls back when it times out, even if it returns later', async () => {
    const held = deferred();
    const { scheduler, ended, events } = await fixture.boot(
      (() => {
        @Injectable()
        class Slow {
          @Job('slow', { timeout: 100, maxRetries: 0, transactional: true })
          async slow(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
            await fixture.write(ctx, 'late');
            await held.promise;
          }
        }
        return Slow;
      })(),
    );
    const { id } = await scheduler.enqueueNamed('slow', {});
    expect(await ended(id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('JOB_TIMEOUT'),
    });
    const late = events.next('late', ({ jobId }) => jobId === id);
    held.resolve();
    expect(await late).toMatchObject({ outcome: 'failed', recorded: true });
    expect(await fixture.notes()).toEqual([]);
  });

  it('rolls back when its job is canceled', async () => {
    const begun = deferred();
    const { scheduler, events } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        begun.resolve();
        await new Promise((resolve) => ctx.signal.addEventListener('abort', resolve));
      }),
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    await begun.promise;
    const late = events.next('late', ({ jobId }) => jobId === id);
    await scheduler.cancel(id);
    await late;
    expect(await scheduler.get(id)).toMatchObject({ status: 'canceled' });
    expect(await fixture.notes()).toEqual([]);
  });

  it('cannot use its transaction between its return and the commit', async () => {
    const held = deferred();
    let refused: Promise<unknown> = Promise.resolve();
    const { scheduler, ended, debug } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        refused = held.promise.then(() => write(ctx, 'behind')).catch((error: unknown) => error);
      }),
    );
    debug.at('transaction.committing', async () => {
      held.resolve();
      expect(await refused).toMatchObject({ code: 'TRANSACTION_OVER' });
    });
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['one']);
  });

  it('commits child jobs that it did not await', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf((ctx) => {
        void ctx.enqueue(Child, { text: 'not awaited' });
      }),
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded' });
    expect(await children()).toHaveLength(1);
  });

  it('is snoozed without using a retry when its transaction cannot start', async () => {
    const { scheduler, events, connection } = await fixture.boot(handlerOf(() => undefined));
    jest
      .spyOn(connection.transactions!.forHandlers!, 'begin')
      .mockRejectedValueOnce(new StoreError('unavailable', 'STORE_FAULT: made by a test', '53300'));
    const settled = events.next('settled');
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await settled).toMatchObject({ outcome: 'snoozed', delayMs: 5_000 });
    expect(await scheduler.get(id)).toMatchObject({ status: 'pending', failures: 0 });
  });

  it('can be request-scoped', async () => {
    @Injectable({ scope: Scope.REQUEST })
    class Scoped {
      @Job(Work, { transactional: true })
      async work({ text }: { text: string }, ctx: TransactionalJobContext): Promise<void> {
        await fixture.write(ctx, text);
      }
    }
    const { scheduler, ended } = await fixture.boot(Scoped);
    const { id } = await scheduler.enqueue(Work, { text: 'scoped' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded' });
    expect(await fixture.notes()).toEqual(['scoped']);
  });

  it("commits its rows but leaves no job history with history: 'drop'", async () => {
    const Dropped = defineJob('dropped', { history: 'drop' });
    @Injectable()
    class Drops {
      @Job(Dropped, { transactional: true })
      async work(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
        await fixture.write(ctx, 'dropped');
      }
    }
    const { scheduler, events } = await fixture.boot(Drops);
    const settled = events.next('settled');
    const { id } = await scheduler.enqueue(Dropped);
    expect(await settled).toMatchObject({ jobId: id, outcome: 'succeeded' });
    expect(await fixture.other.connection.jobs.get(id)).toBeUndefined();
    expect(await fixture.notes()).toEqual(['dropped']);
  });
});

describeWithTransactions('a drain with transactional handlers', () => {
  it('releases a running job, and commits none of its writes', async () => {
    const held = deferred();
    const begun = deferred();
    const Writes = handlerOf(async (ctx) => {
      await write(ctx);
      begun.resolve();
      await held.promise;
    });
    const { scheduler, runtime, events } = await fixture.boot(Writes, { options: { drainTimeout: 0 } });
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    await begun.promise;
    const released = events.next('drain', ({ step }) => step === 'release');
    const drained = runtime.drain();
    await released;
    held.resolve();
    await drained;
    expect(await scheduler.get(id)).toMatchObject({ status: 'pending' });
    expect(await fixture.notes()).toEqual([]);
  });

  it('does not release a job whose transaction is being committed', async () => {
    const held = deferred();
    const committing = deferred();
    const Writes = handlerOf((ctx) => write(ctx, `execution ${ctx.execution}`));
    const { scheduler, runtime, events, debug } = await fixture.boot(Writes, {
      options: { drainTimeout: 0 },
    });
    debug.at('transaction.committing', () => {
      committing.resolve();
      return held.promise;
    });
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    await committing.promise;
    const waited = events.next('drain', ({ step }) => step === 'wait');
    const drained = runtime.drain();
    await waited;
    held.resolve();
    await drained;
    expect(await scheduler.get(id)).toMatchObject({ status: 'succeeded' });
    expect(await fixture.notes()).toEqual(['execution 1']);
  });
});

describeWithTransactions('ctx.progress in a transactional handler', () => {
  const itWithReadCommitted = STORE_ENTRY.hasOnlySnapshots ? it.skip : it;

  itWithReadCommitted('is visible to others while the handler runs under READ COMMITTED', async () => {
    @Injectable()
    class Others {
      @Job('other')
      other(): void {}
    }
    let seen: unknown;
    const Works = handlerOf(async (ctx) => {
      await write(ctx);
      ctx.progress('half');
      // The exchange that claims the other job takes the report along.
      await ended((await scheduler.enqueueNamed('other', null, { transaction: false })).id);
      seen = (await scheduler.get(ctx.jobId))?.progress;
    });
    const { scheduler, ended } = await fixture.boot([Works, Others]);
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', executions: 1 });
    expect(seen).toBe('half');
  });
});

describeWithTransactions('guards and interceptors of a transactional handler', () => {
  let mode: 'pass' | 'refuse' | 'throw' = 'pass';
  const providers = [
    { provide: APP_GUARD, useValue: { canActivate: () => mode !== 'refuse' } },
    {
      provide: APP_INTERCEPTOR,
      useValue: {
        intercept: (context: { getArgs(): [unknown, TransactionalJobContext] }, next: CallHandler) => {
          const [, ctx] = context.getArgs();
          return next.handle().pipe(
            map(async (result: unknown) => {
              await fixture.write(ctx, 'interceptor');
              if (mode === 'throw') throw new Error('the interceptor says no');
              return { wrapped: result };
            }),
          );
        },
      },
    },
  ];

  it('run inside the transaction, and nothing is committed when they reject', async () => {
    const Works = handlerOf((ctx) => write(ctx).then(() => 'result'));
    const { scheduler, ended } = await fixture.boot([Works, ...providers], {
      options: { maxRetries: 0, enhancers: { guards: true, interceptors: true } },
    });
    mode = 'pass';
    expect(await ended((await scheduler.enqueue(Work, { text: 'handler' })).id)).toMatchObject({
      status: 'succeeded',
      result: { wrapped: 'result' },
    });
    expect(await fixture.notes()).toEqual(['handler', 'interceptor']);
    mode = 'throw';
    expect(await ended((await scheduler.enqueue(Work, { text: 'handler' })).id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('the interceptor says no'),
    });
    mode = 'refuse';
    expect(await ended((await scheduler.enqueue(Work, { text: 'handler' })).id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('GUARD_REFUSED'),
    });
    expect(await fixture.notes()).toEqual(['handler', 'interceptor']);
  });
});

describeWithTransactions('a transactional job that was claimed ahead', () => {
  it('reports its run time, unlike a job that started with its claim', async () => {
    const { scheduler, ended, connection } = await fixture.boot(
      handlerOf(() => Promise.resolve()),
      { options: { clock: StoppedClock, lanes: { default: { concurrency: 1, bufferSize: 5 } } } },
    );
    // As many are claimed ahead as have just run.
    for (const text of ['x', 'y']) await ended((await scheduler.enqueue(Work, { text })).id);
    const told = new Map<string, number | undefined>();
    const transactions = connection.transactions!.forHandlers!;
    const settle = transactions.settle.bind(transactions);
    transactions.settle = (transaction, settlement) => {
      told.set(settlement.id, settlement.ranMs);
      return settle(transaction, settlement);
    };
    const [first, ...others] = await scheduler.enqueueMany(
      Work,
      ['a', 'b', 'c'].map((text) => ({ payload: { text } })),
    );
    for (const { id } of [first!, ...others])
      expect(await ended(id)).toMatchObject({ status: 'succeeded', executions: 1 });
    expect(told.get(first!.id)).toBeUndefined();
    expect(others.map(({ id }) => typeof told.get(id))).toEqual(['number', 'number']);
  });
});

describeWithTransactions('when the claim check fails wrongly, as on an old primary', () => {
  const Plain = defineJob('plain', { maxRetries: 0 });
  const Stepped = defineJob('stepped', { maxRetries: 0 });

  @Injectable()
  class Works {
    @Job(Plain, { transactional: true })
    plain(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
      return fixture.write(ctx, 'plain');
    }

    @Job(Stepped)
    stepped(_payload: unknown, ctx: JobContext): Promise<void> {
      return ctx.step('one', () => Promise.resolve(), { transactional: true });
    }
  }

  it.each([Plain, Stepped])(
    'the node releases the job $name with growing pauses, and uses no retry',
    async (definition) => {
      const { scheduler, connection, ended } = await fixture.boot(Works);
      const begin = jest.spyOn(connection.transactions!.forHandlers!, 'begin');
      for (let times = 0; times < 3; times += 1) begin.mockResolvedValueOnce(undefined);
      const { id } = await scheduler.enqueue(definition);
      expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
      const outcomes = (await connection.jobs.executions(id)).map(({ outcome }) => outcome);
      expect(outcomes).toEqual(['released', 'snoozed', 'snoozed', 'succeeded']);
    },
  );
});
