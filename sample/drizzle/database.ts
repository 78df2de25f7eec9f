/** Defines the app's own table, a provider for the Drizzle database, and the type of its transactions. */
import { type NodePgDatabase } from 'drizzle-orm/node-postgres';
import { integer, pgSchema, text } from 'drizzle-orm/pg-core';

export const DB = Symbol('DB');
export type Db = NodePgDatabase;
export type Tx = Parameters<Parameters<Db['transaction']>[0]>[0];

// Every transactional handler, step and compensation of the app gets this type.
declare module 'nestjs-ratchet' {
  interface RatchetTypes {
    transaction: Tx;
  }
}

/** The only schemas that this sample touches. */
export const APP_SCHEMA = 'ratchet_sample_customers';
export const ENGINE_SCHEMA = 'ratchet_sample_drizzle';

export const customers = pgSchema(APP_SCHEMA).table('customer', {
  name: text().primaryKey(),
  credit: integer().notNull().default(0),
});

/** Recreates the tables on each run. A real app would use drizzle-kit migrations. */
export async function resetTables(db: Db): Promise<void> {
  await db.execute(`
    drop schema if exists ${APP_SCHEMA}, ${ENGINE_SCHEMA} cascade;
    create schema ${APP_SCHEMA};
    create table ${APP_SCHEMA}.customer (name text primary key, credit integer not null default 0)`);
}
