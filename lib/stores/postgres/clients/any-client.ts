/**
 * Finds the database client (Prisma, Drizzle, pg…) that a handle from the app belongs to. The code in `transactions/`
 * and the check of the module options call this. TypeORM is not in the list. TypeORM reports the start and end of every
 * transaction and savepoint, so `transactions/joined-transactions.ts` handles it separately.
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
import { isEntityManager, isQueryRunner } from './typeorm.js';

/** The first match wins, so the clients with the least specific shape come last. */
const CLIENTS = [prisma, drizzle, kysely, knex, mikroOrm, postgresJs, pgPromise, pg, executor];

/** Returns the adapter for a handle, or `undefined` for a handle of TypeORM or of an unknown client. */
export function clientOf(handle: unknown): Client | undefined {
  if (isQueryRunner(handle) || isEntityManager(handle)) return undefined;
  return CLIENTS.find((client) => client.owns(handle));
}
