/** Whose handle is it? TypeORM is not in the list: it tells of every boundary of a transaction, and so has a way of its own. */
import { type Client } from './client.js';
import { drizzle, type DrizzleHandle } from './drizzle.js';
import { executor, type QueryHandle } from './executor.js';
import { knex, type KnexHandle } from './knex.js';
import { kysely, type KyselyHandle } from './kysely.js';
import { mikroOrm, type MikroOrmHandle } from './mikro-orm.js';
import { pg } from './pg.js';
import { pgPromise } from './pg-promise.js';
import { postgresJs } from './postgres-js.js';
import { prisma, type PrismaHandle } from './prisma.js';
import {
  type EntityManager,
  type IfTypeOrm,
  isEntityManager,
  isQueryRunner,
  type QueryRunner,
} from './typeorm.js';

/**
 * A transaction of TypeORM, Prisma, Drizzle, Kysely, Knex, MikroORM, pg, pg-promise or postgres.js. Most of them give root handles the same
 * type, so those are refused when the call is made.
 */
export type AnyTransaction =
  | EntityManager
  | QueryRunner
  | PrismaHandle
  | DrizzleHandle
  | KyselyHandle
  | KnexHandle
  | MikroOrmHandle
  | QueryHandle
  | { unsafe(text: string): unknown };

/** What `transaction` is in a type of options that names none. The calls themselves take {@link AnyTransaction}. */
export type DefaultTransaction = IfTypeOrm<EntityManager | QueryRunner, AnyTransaction>;

/** The same for the module option `transaction`. */
export type DefaultAmbient = IfTypeOrm<EntityManager, AnyTransaction>;

/** The loosest shape comes last. */
const CLIENTS = [prisma, drizzle, kysely, knex, mikroOrm, postgresJs, pgPromise, pg, executor];

export function clientOf(handle: unknown): Client | undefined {
  if (isQueryRunner(handle) || isEntityManager(handle)) return undefined;
  return CLIENTS.find((client) => client.owns(handle));
}
