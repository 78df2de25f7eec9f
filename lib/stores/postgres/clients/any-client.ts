/** Whose handle is it? TypeORM is not in the list: it tells of every boundary of a transaction, and so has a way of its own. */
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

/** The loosest shape comes last. */
const CLIENTS = [prisma, drizzle, kysely, knex, mikroOrm, postgresJs, pgPromise, pg, executor];

export function clientOf(handle: unknown): Client | undefined {
  if (isQueryRunner(handle) || isEntityManager(handle)) return undefined;
  return CLIENTS.find((client) => client.owns(handle));
}
