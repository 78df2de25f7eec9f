/** Steps inside a transaction of the app, with clients that do not announce their commits as TypeORM does. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterEach, describe, expect, it } from '@jest/globals';
import { Kysely, PostgresDialect, sql } from 'kysely';
import { type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import pg from 'pg';
import { PostgresApps } from '../../support/postgres-apps.js';
import { bootFlow, failureOf } from '../../behaviour/steps/support.js';

const apps = new PostgresApps();
const pools: pg.Pool[] = [];
afterEach(() => Promise.all(pools.splice(0).map((pool) => pool.end())));

interface App {
  readonly current: () => unknown;
  readonly inTransaction: (work: () => Promise<unknown>) => Promise<unknown>;
  readonly add: (count: number) => Promise<unknown>;
}

function withPg(pool: pg.Pool): App {
  const storage = new AsyncLocalStorage<pg.PoolClient>();
  return {
    current: () => storage.getStore(),
    add: (count) =>
      (storage.getStore() ?? pool).query('update stock set count = count + $1', [count]).then(() => count),
    inTransaction: async (work) => {
      const client = await pool.connect();
      try {
        await client.query('begin');
        await storage.run(client, work);
        await client.query('commit');
      } catch (error) {
        await client.query('rollback');
        throw error;
      } finally {
        client.release();
      }
    },
  };
}

function withKysely(pool: pg.Pool): App {
  const db = new Kysely<object>({ dialect: new PostgresDialect({ pool }) });
  const storage = new AsyncLocalStorage<Kysely<object>>();
  const current = () => storage.getStore() ?? db;
  return {
    current,
    add: (count) => sql`update stock set count = count + ${count}`.execute(current()).then(() => count),
    inTransaction: (work) => db.transaction().execute((transaction) => storage.run(transaction, work)),
  };
}

describe.each([
  ['pg', withPg],
  ['Kysely', withKysely],
])('steps inside a transaction of %s', (_, appOf) => {
  async function boot(
    handler: (ctx: JobContext, app: App, did: (what: string) => string) => Promise<unknown>,
    policy = {},
  ) {
    await apps.database.query('create table stock as select 10 as count');
    const pool = new pg.Pool({ connectionString: apps.database.url }).on('error', () => undefined);
    pools.push(pool);
    const app = appOf(pool);
    const flow = await bootFlow(apps, (ctx, did) => app.inTransaction(() => handler(ctx, app, did)), {
      options: { transaction: app.current as never },
      policy,
    });
    const stock = async () => (await apps.database.query('select count from stock'))[0]?.count;
    return { ...flow, stock };
  }

  it('run again in a retry after a rollback', async () => {
    const { start, stock } = await boot(async (ctx, { add }) => {
      await ctx.step('reserve', () => add(-1));
      if (ctx.execution === 1) throw new Error('once');
    });
    await (await start()).result();
    expect(await stock()).toBe(9);
  });

  it('are undone once, whether or not they wrote rows', async () => {
    const { start, scheduler, stock, done } = await boot(async (ctx, { add }, did) => {
      await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
      await ctx.step('reserve', () => add(-1), { compensate: () => add(1) });
      throw new UnrecoverableError('out of stock');
    });
    expect(await failureOf(scheduler, await start())).not.toContain('UNDO_FAILED');
    expect([done, await stock()]).toEqual([['charge', 'refund'], 10]);
  });

  it('fail their undo if getStore of AsyncLocalStorage cannot be patched', async () => {
    const { start, scheduler, done } = await boot(
      async (ctx, _app, did) => {
        await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
        throw new UnrecoverableError('out of stock');
      },
      { maxRetries: 0 },
    );
    const { prototype } = AsyncLocalStorage;
    const original = Object.getOwnPropertyDescriptor(prototype, 'getStore')!;
    Object.defineProperty(prototype, 'getStore', {
      get: () => original.value as unknown,
      set() {},
    });
    try {
      expect(await failureOf(scheduler, await start())).toMatch(
        /UNSUPPORTED_LIBRARY: .*getStore of Node\.js/,
      );
    } finally {
      Object.defineProperty(prototype, 'getStore', original);
    }
    expect(done).toEqual(['charge']);
  });

  it('are rolled back when the handler catches the error of a wait', async () => {
    const { start, scheduler, stock } = await boot(async (ctx, { add }) => {
      await ctx.step('reserve', () => add(-1));
      await ctx.sleep('pause', '1h').catch(() => undefined);
    });
    expect(await failureOf(scheduler, await start())).toContain('WAIT_IN_TRANSACTION');
    expect(await stock()).toBe(10);
  });
});
