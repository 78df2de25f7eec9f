/** Finds the databases that releases have filled (fill.mjs), and loads those of PostgreSQL. */
import { readdirSync, readFileSync } from 'node:fs';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { type AppDatabase, openAppDatabase } from './app-database.mjs';

export interface Fixture {
  readonly file: string;
  /** False if the release gave every step an idempotency key that contains the step's name. */
  readonly hasHashedKeys: boolean;
  /** Loads at least these schemas into a new database, which `close` drops. */
  open(schemas: readonly string[]): Promise<AppDatabase>;
}

/** Returns the fixtures whose names are the prefix, a dash and a version, with their content. */
export function fixtureFiles(prefix: string): { file: string; version: number; read: () => string }[] {
  return readdirSync(import.meta.dirname).flatMap((file) => {
    const version = Number(new RegExp(`^${prefix}-(\\d+)\\.(sql|jsonl)$`).exec(file)?.[1]);
    const read = (): string => readFileSync(new URL(file, import.meta.url), 'utf8');
    return version ? { file, version, read } : [];
  });
}

/** Returns PostgreSQL's fixtures of this schema version and of later versions. */
export function fixturesSince(oldest: number): Fixture[] {
  return fixtureFiles('schema')
    .filter(({ version }) => version >= oldest)
    .map(({ file, version, read }) => ({
      file,
      hasHashedKeys: version > 11,
      async open(schemas) {
        const database = await createTestDatabase();
        await (await database.connect()).query(partsOf(read(), [...schemas, 'outside']));
        for (const schema of schemas) await moveTimes(database, schema);
        return openAsApp(database);
      },
    }));
}

/** From schema 20 on, a comment marks where each schema begins. An earlier fixture has only one part. */
function partsOf(dump: string, schemas: readonly string[]): string {
  const isNeeded = (part: string): boolean => {
    const schema = /^-- Schema (\w+)/.exec(part)?.[1];
    return schema === undefined || schemas.includes(schema);
  };
  return dump
    .split(/^(?=-- Schema )/m)
    .filter(isNeeded)
    .join('');
}

/** Connects to the database as the app does. `close` also drops the database. */
export async function openAsApp(database: TestDatabase): Promise<AppDatabase> {
  const app = await openAppDatabase(database.url);
  return { ...app, close: () => app.close().then(() => database.drop()) };
}

/**
 * Moves all times of a schema on by whole hours, so that the app that filled it was killed an hour or two ago: its keys hold,
 * and its leases do not. The days of its partitions stay what they are. Triggers are off, because no job or schedule really changes.
 * The planned times of a schedule's runs are also stored as text, in a job's metadata and in `schedule_success`.
 */
async function moveTimes(database: TestDatabase, schema: string): Promise<void> {
  await database.query(`
create or replace function pg_temp.move_text(given text, since interval) returns text language plpgsql as $$
begin
  if given = '' then return given; end if;
  return to_char((given::timestamptz + since) at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');
end
$$;
create or replace function pg_temp.move_metadata(given jsonb, since interval) returns jsonb language sql
return case when given ? 'ratchet:scheduledFor' then given || (
  select jsonb_object_agg(key, pg_temp.move_text(value, since)) from jsonb_each_text(given)
   where key in ('ratchet:scheduledFor', 'ratchet:previous', 'ratchet:lastSucceeded')) else given end;
do $$
declare
  since interval;
  moved record;
begin
  perform ${schema}.ensure_partitions(14);
  select date_trunc('hour', now() - max(heartbeat_at)) - interval '1 hour' into since from ${schema}.node;
  for moved in
    select c.oid::regclass as name,
           string_agg(format(case when a.atttypid = 'timestamptz'::regtype then '%1$I = %1$I + $1'
                                  when a.attname = 'metadata' then '%1$I = pg_temp.move_metadata(%1$I, $1)'
                                  when c.relname = 'schedule_success' then '%1$I = pg_temp.move_text(%1$I, $1)'
                                  else '%1$I = array(select unnest(%1$I) + $1)' end, a.attname), ', ') as sets
      from pg_class c join pg_attribute a on a.attrelid = c.oid
     where c.relnamespace = '${schema}'::regnamespace and c.relkind in ('r', 'p') and not c.relispartition
       and (a.atttypid in ('timestamptz'::regtype, 'timestamptz[]'::regtype) or a.attname = 'metadata'
            or (c.relname, a.attname) = ('schedule_success', 'due_at')) and not a.attisdropped
     group by c.oid
  loop
    execute format('alter table %s disable trigger user', moved.name);
    execute format('update %s set %s', moved.name, moved.sets) using since;
    execute format('alter table %s enable trigger user', moved.name);
  end loop;
end
$$`);
}
