import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, TransactionalJobContext, type TransactionIsolation } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { DataSource as DataSource03 } from 'typeorm-03';
import { TransactionalFixture } from './transactional-fixture.js';

const fixture = new TransactionalFixture();
beforeAll(() => fixture.open());
afterEach(() => fixture.clear());
afterAll(() => fixture.close());

const Work = defineJob<{ text: string }>('work', {});

type Body = (ctx: TransactionalJobContext<{ text: string }>) => unknown;

/** A provider with one transactional handler that does `body`. */
function handlerOf(body: Body, isolation?: TransactionIsolation) {
  @Injectable()
  class Works {
    @Job(Work, { transactional: isolation ? { isolation } : true })
    async work(_payload: { text: string }, ctx: TransactionalJobContext<{ text: string }>): Promise<unknown> {
      return body(ctx);
    }
  }
  return Works;
}

const write = (ctx: TransactionalJobContext<{ text: string }>, text = ctx.payload.text): Promise<unknown> =>
  ctx.manager.query('insert into note values ($1)', [text]);

describe.each([
  { version: '1.x', make: (options: object) => new DataSource(options as never) },
  {
    version: '0.3',
    make: (options: object) => new DataSource03(options as never) as unknown as DataSource,
  },
])('a transactional handler, with TypeORM $version', ({ make }) => {
  it('fails if it catches the error of a failed statement and continues', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        await ctx.manager.query('select 1/0').catch(() => undefined);
      }),
      { make, options: { maxRetries: 0 } },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('TRANSACTION_BROKEN'),
    });
    expect(await fixture.notes()).toEqual([]);
  });

  it.each(['transactionDepth', 'releasePostgresConnection'])(
    'is not called if a QueryRunner lacks %s',
    async (member) => {
      const { scheduler, source, ended } = await fixture.boot(handlerOf(write), {
        make,
        options: { maxRetries: 0 },
      });
      const create = source.createQueryRunner.bind(source);
      // The runner's own methods keep working, as they would after TypeORM has renamed the member.
      source.createQueryRunner = () =>
        new Proxy(create(), {
          get(runner, key): unknown {
            const value: unknown = key === member ? undefined : Reflect.get(runner, key);
            return typeof value === 'function' ? value.bind(runner) : value;
          },
        });
      const { id } = await scheduler.enqueue(Work, { text: 'one' });
      expect(await ended(id)).toMatchObject({
        status: 'failed',
        error: expect.stringContaining(`UNSUPPORTED_LIBRARY: Ratchet needs QueryRunner.${member} of TypeORM`),
      });
      expect(await fixture.notes()).toEqual([]);
    },
  );

  it('succeeds if it catches the error of a nested transaction', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        await ctx.manager
          .transaction(async (nested) => {
            await nested.query(`insert into note values ('undone')`);
            await nested.query('select 1/0');
          })
          .catch(() => undefined);
        await ctx.manager.transaction((nested) => nested.query(`insert into note values ('nested')`));
      }),
      { make },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded' });
    expect(await fixture.notes()).toEqual(['nested', 'one']);
  });

  it.each([
    ['commitTransaction()', (ctx: TransactionalJobContext) => ctx.manager.queryRunner!.commitTransaction()],
    [
      'rollbackTransaction()',
      (ctx: TransactionalJobContext) => ctx.manager.queryRunner!.rollbackTransaction(),
    ],
    ['release()', (ctx: TransactionalJobContext) => ctx.manager.queryRunner!.release()],
  ])('fails and commits nothing if it calls %s', async (call, end) => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        await end(ctx);
      }),
      { make, options: { maxRetries: 0 } },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({
      status: 'failed',
      error: expect.stringMatching(
        new RegExp(
          `TRANSACTION_ENDED_BY_HANDLER: Works.work: .*, but ${call.replace(/[()]/g, '\\$&')} ends it`,
        ),
      ),
    });
    expect(await fixture.notes()).toEqual([]);
  });

  it.each(['commit', 'rollback', 'commit and chain', 'rollback; begin'])(
    'is not recorded as succeeded when it sends %s itself',
    async (text) => {
      const { scheduler, ended } = await fixture.boot(
        handlerOf((ctx) => ctx.manager.query(text)),
        { make, options: { maxRetries: 0 } },
      );
      const { id } = await scheduler.enqueue(Work, { text: 'one' });
      expect(await ended(id)).toMatchObject({
        status: 'failed',
        error: expect.stringContaining('TRANSACTION_ENDED_BY_HANDLER'),
      });
    },
  );

  it.each(['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'] as const)('runs in %s', async (isolation) => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        ctx.progress('half');
        const [row] = await ctx.manager.query<[{ level: string }]>(
          `select current_setting('transaction_isolation') as level`,
        );
        return row.level;
      }, isolation),
      { make },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({
      status: 'succeeded',
      failures: 0,
      result: isolation.toLowerCase(),
      progress: 'half',
    });
  });
});

describe('a transactional handler', () => {
  it('fails when it leaves a nested transaction open', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf((ctx) => ctx.manager.queryRunner!.startTransaction()),
      { options: { maxRetries: 0 } },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('NESTED_TRANSACTION_OPEN'),
    });
  });

  it('is retried after it violates a deferred constraint', async () => {
    await fixture.database.query(
      'create table if not exists one (n int, constraint once unique (n) deferrable initially deferred)',
    );
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        await ctx.manager.query('insert into one values (1)');
        if (ctx.execution === 1) await ctx.manager.query('insert into one values (1)');
      }),
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 1 });
    expect(await fixture.notes()).toEqual(['one']);
  });

  it('is retried after a serialization failure', async () => {
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        const [{ count }] = await ctx.manager.query<[{ count: number }]>(
          'select count(*)::int as count from note',
        );
        if (ctx.execution === 1) {
          const other = await fixture.database.connect();
          await other.query('begin isolation level serializable');
          await other.query('select count(*) from note');
          await other.query(`insert into note values ('other')`);
          await other.query('commit');
        }
        await write(ctx, `count ${count}`);
      }, 'SERIALIZABLE'),
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 1 });
    expect(await fixture.notes()).toEqual(['count 1', 'other']);
  });
});

describe('the concurrency of transactional handlers', () => {
  it('leaves two pool connections free, so that handlers cannot deadlock on the pool', async () => {
    let running = 0;
    let most = 0;
    const { scheduler, ended, source } = await fixture.boot(
      handlerOf(async (ctx) => {
        running += 1;
        most = Math.max(most, running);
        await ctx.manager.query('select pg_sleep(0.02)');
        // Beside the transaction: it needs one more connection of the same pool.
        await source.query('select 1');
        running -= 1;
      }),
      { source: { poolSize: 4 } },
    );
    const handles = await scheduler.enqueueMany(
      Work,
      Array.from({ length: 30 }, (_, n) => ({ payload: { text: String(n) } })),
    );
    await Promise.all(handles.map(({ id }) => ended(id)));
    expect(most).toBe(2);
  });
});

describe('waiting for the result of a child job', () => {
  it('is rejected at once if the child was enqueued in a nested transaction of the handler', async () => {
    const Child = defineJob('child', { lane: 'children' });
    let error: unknown;
    const { scheduler, ended } = await fixture.boot(
      handlerOf(async (ctx) => {
        await write(ctx);
        const handle = await ctx.manager.transaction((nested) =>
          ctx.enqueue(Child, undefined, { transaction: nested }),
        );
        error = await handle.result().catch((refusal: unknown) => refusal);
      }),
      { options: { maxRetries: 0 } },
    );
    const { id } = await scheduler.enqueue(Work, { text: 'one' });
    expect(await ended(id)).toMatchObject({ status: 'succeeded' });
    expect(error).toMatchObject({ code: 'RESULT_OF_UNCOMMITTED' });
  });
});
