/**
 * Makes up for two faults of migration 20, whose text is released and cannot change. It indexes all past days again on
 * each try, and it reads large tables while it blocks enqueues. `Migrator` uses this file for a schema at version 19.
 */
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { quoteSchema } from '../sql/statements.js';

export const TENANT_MIGRATION = 20;

/** The tables that migration 20 has yet to index. It adopts the indexes that this file or the manual's script has built. */
const UNINDEXED = `
select c.relname::text as name, (pg_relation_size(c.oid) / 1000000)::text as megabytes,
       (c.relispartition and c.relname < 'job_history_' || to_char(now() at time zone 'UTC', 'YYYYMMDD'))::text as is_past_day
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
 where n.nspname = $1 and c.relkind = 'r'
   and (c.relname in ('job', 'dead_letter', 'idempotency_key', 'signal', 'batch') or c.relispartition and c.relname ~ '^job_history_[0-9]{8}$')
   and not exists (select from pg_class i where i.relnamespace = n.oid and i.relname in (c.relname || '_tenant', c.relname || '_expr_id_idx'))
 order by c.relname`;

/** Returns the size of the tables that migration 20 will read while it blocks enqueues. */
export async function lockedMegabytes(transaction: StoreTransaction, schema: string): Promise<number> {
  const tables = (await transaction.query(UNINDEXED, [schema])).filter(
    (row) => row['is_past_day'] !== 'true',
  );
  return tables.reduce((sum, row) => sum + Number(row['megabytes']), 0);
}

/** Indexes one past day of the history, which blocks no enqueue and no job. Returns false if no such day is left. */
export async function indexPastDay(transaction: StoreTransaction, schema: string): Promise<boolean> {
  const day = (await transaction.query(UNINDEXED, [schema])).find((row) => row['is_past_day'] === 'true');
  if (!day) return false;
  const name = day['name'] as string;
  const table = `${quoteSchema(schema)}.${name}`;
  await transaction.query(
    String.raw`create index ${name}_expr_id_idx on ${table} ((metadata #>> '{ratchet:extras,tenant}'), id) where (metadata #>> '{ratchet:extras,tenant}') is not null;
      create index if not exists ${name}_regexp_replace_idx on ${table} (regexp_replace(business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')) where starts_with(business_key, E'\x1ftenant\x1f')`,
    [],
  );
  return true;
}
