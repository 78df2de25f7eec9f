/**
 * Finds out which database client (Prisma, Drizzle, pg…) created a transaction object that the app has passed in. The
 * code in `transactions/` and the validation of the module options call this.
 *
 * TypeORM is handled separately, in `transactions/joined-transactions.ts`, because it reports the start and end of
 * every transaction and savepoint.
 */
import type { Client } from './client.js';
import { drizzle } from './drizzle.js';
import { executor } from './executor.js';
import { knex } from './knex.js';
import { kysely } from './kysely.js';
import { mikroOrm } from './mikro-orm.js';
import { pg } from './pg.js';
import { pgPromise } from './pg-promise.js';
import { postgresJs } from './postgres-js.js';
import { prisma } from './prisma.js';
import { sequelize } from './sequelize.js';
import { isEntityManager, isQueryRunner } from './typeorm.js';

/**
 * Each adapter recognizes its database client by the properties of an object. The first match wins, so the adapters
 * with the loosest checks come last.
 */
const CLIENTS = [prisma, drizzle, kysely, knex, mikroOrm, sequelize, postgresJs, pgPromise, pg, executor];

/**
 * Returns the adapter for the database client that created `handle`, such as a Prisma transaction. Returns `undefined`
 * for TypeORM and for unknown clients.
 */
export function clientOf(handle: unknown): Client | undefined {
  if (isQueryRunner(handle) || isEntityManager(handle)) return undefined;
  return CLIENTS.find((client) => client.owns(handle));
}
