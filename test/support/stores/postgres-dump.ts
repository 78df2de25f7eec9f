/** Dumps a PostgreSQL database as text, for `recordWrites` of its entry. */
import type { TestDatabase } from '../database.js';

const TABLES = `select c.oid::regclass::text as name, c.relispartition as "isPartition"
                  from pg_class c join pg_namespace n on n.oid = c.relnamespace
                 where c.relkind in ('r', 'p') and n.nspname not in ('pg_catalog', 'information_schema')`;

/** Copies every row that is written from now on into a table. A dump then also shows values that existed only briefly. */
export async function keepEveryWrite(database: TestDatabase): Promise<void> {
  const tables = await database.query<{ name: string; isPartition: boolean }>(TABLES);
  const triggers = tables
    .filter(({ isPartition }) => !isPartition)
    .map(
      ({ name }) =>
        `create trigger keep_write after insert or update on ${name} for each row execute function public.keep_write();`,
    );
  await database.query(`
    create table public.written (source text, content text);
    create function public.keep_write() returns trigger language plpgsql as
      'begin insert into public.written values (tg_table_name, new::text); return null; end';
    ${triggers.join('\n')}`);
}

/** Returns every column of every row of every table as text. */
export async function dump(database: TestDatabase): Promise<string> {
  const tables = await database.query<{ name: string }>(TABLES);
  const selects = tables.map(({ name }) => `select t::text as content from only ${name} t`);
  const rows = await database.query<{ content: string }>(selects.join(' union all '));
  return rows.map(({ content }) => content).join('\n');
}
