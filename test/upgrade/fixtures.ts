/** Finds and loads the databases that releases have filled (fill.mjs). */
import { readdirSync, readFileSync } from 'node:fs';
import { type TestDatabase } from '../support/database.js';

/** The files of this schema version and of later ones. */
export function fixturesSince(version: number): string[] {
  return readdirSync(import.meta.dirname).filter(
    (file) => Number(/^schema-(\d+)\.sql$/.exec(file)?.[1]) >= version,
  );
}

/**
 * Loads a fixture, and moves all its times on by whole hours, so that the app that filled it was killed an hour or two ago: its keys hold,
 * and its leases do not. The days of its partitions stay what they are.
 */
export async function loadFixture(database: TestDatabase, file: string): Promise<void> {
  const client = await database.connect();
  await client.query(readFileSync(new URL(file, import.meta.url), 'utf8'));
  await client.query(`
do $$
declare
  since interval;
  moved record;
begin
  perform ratchet.ensure_partitions(14);
  select date_trunc('hour', now() - max(heartbeat_at)) - interval '1 hour' into since from ratchet.node;
  for moved in
    select c.oid::regclass as name, string_agg(format('%1$I = %1$I + $1', a.attname), ', ') as sets
      from pg_class c join pg_attribute a on a.attrelid = c.oid
     where c.relnamespace = 'ratchet'::regnamespace and c.relkind in ('r', 'p') and not c.relispartition
       and a.atttypid = 'timestamptz'::regtype and not a.attisdropped
     group by c.oid
  loop
    execute format('update %s set %s', moved.name, moved.sets) using since;
  end loop;
end
$$`);
}
