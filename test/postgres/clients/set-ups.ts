/**
 * Sets up the database clients for contract.spec.ts. Each client uses settings that could break Ratchet's statements,
 * such as renamed columns or transformed results.
 */
import { createRequire } from 'node:module';
import { type EntityManager as MikroManager, EntitySchema, MikroORM } from '@mikro-orm/postgresql';
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzleJs } from 'drizzle-orm/postgres-js';
import knex, { type Knex } from 'knex';
import { CamelCasePlugin, Kysely, ParseJSONResultsPlugin, PostgresDialect, sql } from 'kysely';
import {
  type AnyTransaction,
  fromDrizzle,
  fromKnex,
  fromKysely,
  fromMikroOrm,
  fromPg,
  fromPrisma,
  fromSequelize,
  type HandlerTransactionSource,
} from 'nestjs-ratchet';
import pg from 'pg';
import postgres from 'postgres';
import { QueryTypes, Sequelize, type Transaction } from 'sequelize';
import { type EntityManager, type QueryRunner } from 'typeorm';
import { TYPEORM_VERSIONS } from '../intake/typeorm-versions.js';
import { type PrismaClient, prismaOn } from './prisma-client.js';

export const POOL_SIZE = 4;
type Rows = readonly Record<string, unknown>[];

export interface Subject<Tx extends AnyTransaction = AnyTransaction> {
  readonly root: AnyTransaction;
  readonly source?: HandlerTransactionSource;
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** The client's own savepoints, where it has some. */
  nested?(tx: Tx, work: (inner: Tx) => Promise<unknown>): Promise<unknown>;
  query(tx: Tx, text: string): Promise<Rows>;
  close(): Promise<unknown>;
}

interface SetUp {
  readonly name: string;
  readonly open: (url: string) => Promise<Subject>;
}

const setUp = <Tx extends AnyTransaction>(
  name: string,
  open: (url: string) => Promise<Subject<Tx>>,
): SetUp => ({ name, open });

export function poolOn(url: string, driver = pg): pg.Pool {
  const ignore = (): void => undefined;
  return new driver.Pool({ connectionString: url, max: POOL_SIZE })
    .on('error', ignore)
    .on('connect', (client) => client.on('error', ignore));
}

function onPg(pool: pg.Pool): Subject<pg.PoolClient> {
  return {
    root: pool,
    source: fromPg(pool),
    async transaction(work) {
      const client = await pool.connect();
      try {
        await client.query('begin');
        const result = await work(client);
        await client.query('commit');
        return result;
      } catch (error) {
        await client.query('rollback');
        throw error;
      } finally {
        client.release();
      }
    },
    query: async (client, text) => (await client.query(text)).rows as Rows,
    close: () => pool.end(),
  };
}

function onPrisma(url: string, extend: (client: PrismaClient) => PrismaClient): Subject<PrismaClient> {
  const pool = poolOn(url);
  const root = extend(prismaOn(pool));
  return {
    root,
    source: fromPrisma(root),
    transaction: (work) => root.$transaction(work, { timeout: 30_000, maxWait: 30_000 }),
    nested: (tx, work) => tx.$transaction(work),
    query: async (tx, text) => await tx.$queryRawUnsafe(text),
    close: () => root.$disconnect().then(() => pool.end()),
  };
}

type TxOf<Db extends { transaction: (work: (tx: unknown) => never) => unknown }> = Parameters<
  Parameters<Db['transaction']>[0]
>[0];

export const Note = new EntitySchema<{ text: string }>({
  name: 'Note',
  properties: { text: { type: 'text', primary: true } },
});

/** Those that `handlerTransactions` takes. */
export const SOURCES = [
  setUp('pg', async (url) => onPg(poolOn(url))),
  setUp('Prisma', async (url) => onPrisma(url, (client) => client)),
  setUp('Prisma with $extends', async (url) =>
    onPrisma(url, (client) => client.$extends({ client: { hello: () => 1 } })),
  ),
  setUp<TxOf<ReturnType<typeof drizzle<Record<string, never>>>>>('Drizzle on node-postgres', async (url) => {
    const root = drizzle(poolOn(url));
    return {
      root,
      source: fromDrizzle(root),
      transaction: (work) => root.transaction(work),
      nested: (tx, work) => tx.transaction(work),
      query: async (tx, text) => (await tx.execute(text)).rows,
      close: () => root.$client.end(),
    };
  }),
  setUp<TxOf<ReturnType<typeof drizzleJs<Record<string, never>>>>>('Drizzle on postgres.js', async (url) => {
    const root = drizzleJs(
      postgres(url, { max: POOL_SIZE, transform: postgres.camel, onnotice: () => undefined }),
    );
    return {
      root,
      source: fromDrizzle(root),
      transaction: (work) => root.transaction(work),
      nested: (tx, work) => tx.transaction(work),
      query: async (tx, text) => [...(await tx.execute(text))],
      close: () => root.$client.end({ timeout: 1 }),
    };
  }),
  setUp<Kysely<object>>('Kysely', async (url) => {
    const plugins = [new CamelCasePlugin(), new ParseJSONResultsPlugin()];
    const root = new Kysely<object>({ dialect: new PostgresDialect({ pool: poolOn(url) }), plugins });
    return {
      root,
      source: fromKysely(root, { poolSize: POOL_SIZE }),
      transaction: (work) => root.transaction().execute(work),
      query: async (trx, text) => (await sql.raw(text).execute(trx)).rows as Rows,
      close: () => root.destroy(),
    };
  }),
  setUp<Knex.Transaction>('Knex', async (connection) => {
    const postProcessResponse = ({ rows }: { rows: Rows }): Rows => rows;
    const root = knex({
      client: 'pg',
      connection,
      pool: { min: 0, max: POOL_SIZE },
      postProcessResponse,
      log: { warn: () => undefined },
    });
    return {
      root,
      source: fromKnex(root),
      transaction: (work) => root.transaction(work),
      nested: (trx, work) => trx.transaction(work),
      query: async (trx, text) => await trx.raw<Rows>(text),
      close: () => root.destroy(),
    };
  }),
  setUp<MikroManager>('MikroORM', async (clientUrl) => {
    const orm = await MikroORM.init({
      clientUrl,
      entities: [Note],
      pool: { min: 0, max: POOL_SIZE },
    });
    return {
      root: orm.em,
      source: fromMikroOrm(orm),
      transaction: (work) => orm.em.fork().transactional(work),
      nested: (em, work) => em.transactional(work),
      query: (em, text) => em.execute(text),
      close: () => orm.close(),
    };
  }),
  setUp<Transaction>('Sequelize', async (url) => {
    const root = new Sequelize(url, {
      pool: { max: POOL_SIZE },
      logging: false,
      timezone: '+05:30',
      minifyAliases: true,
      query: { nest: true },
    });
    return {
      root: root as never,
      source: fromSequelize(root),
      transaction: (work) => root.transaction(work),
      nested: (transaction, work) => root.transaction({ transaction }, work),
      query: (transaction, text) => root.query(text, { transaction, type: QueryTypes.SELECT }),
      close: () => root.close(),
    };
  }),
];

export const SET_UPS = [
  ...SOURCES,
  setUp('pg 8.11', async (url) => onPg(poolOn(url, createRequire(import.meta.url)('pg-old') as typeof pg))),
  setUp<postgres.TransactionSql>('postgres.js', async (url) => {
    const root = postgres(url, { max: POOL_SIZE });
    return {
      root,
      transaction: async (work) => (await root.begin(async (tx) => ({ result: await work(tx) }))).result,
      nested: (tx, work) => tx.savepoint(work),
      query: async (tx, text) => [...(await tx.unsafe(text))],
      close: () => root.end({ timeout: 1 }),
    };
  }),
  setUp<{ query(text: string, values?: unknown[]): Promise<Rows> }>(
    'an executor that reads all as text',
    async (url) => {
      const pool = poolOn(url);
      const types = { getTypeParser: () => String } as pg.CustomTypesConfig;
      const wrapTransaction = (client: pg.PoolClient | pg.Pool) => ({
        query: async (text: string, values?: unknown[]) =>
          (await client.query({ text, values, types })).rows as Rows,
      });
      const root = { dialect: 'postgres', ...wrapTransaction(pool), wrapTransaction };
      return {
        root,
        transaction: (work) => onPg(pool).transaction((client) => work(wrapTransaction(client))),
        query: (tx, text) => tx.query(text),
        close: () => pool.end(),
      };
    },
  ),
  ...TYPEORM_VERSIONS.flatMap(({ version, make }) =>
    (['manager', 'runner'] as const).map((kind) =>
      setUp<EntityManager | QueryRunner>(`TypeORM ${version}, ${kind}`, async (url) => {
        const source = await make(url).initialize();
        const handleOf = (manager: EntityManager) => (kind === 'manager' ? manager : manager.queryRunner!);
        const managerOf = (tx: EntityManager | QueryRunner) => ('manager' in tx ? tx.manager : tx);
        return {
          root: source.manager,
          transaction: (work) => source.transaction((manager) => work(handleOf(manager))),
          nested: (tx, work) => managerOf(tx).transaction((manager) => work(handleOf(manager))),
          query: (tx, text) => managerOf(tx).query(text),
          close: () => source.destroy(),
        };
      }),
    ),
  ),
];
