/**
 * Lends migrated databases to fixtures that need a new one for each test. Each Jest worker keeps one spare database, because to
 * empty a database is much cheaper than to copy and drop one.
 *
 * No state may reach the next test. So a database gets a new name for each test, which shuts out the clients of the test before.
 * It is only kept if its catalog and its settings are still those of the template. Otherwise the next test gets a new copy.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import {
  admin,
  createTestDatabase,
  dropDatabase,
  newDatabaseName,
  openTestDatabase,
  serverUrl,
  type TestDatabase,
} from './database.js';
import { withKeptConnection } from './kept-connection.js';
import { createStore } from './store.js';

/** What a used database needs to become equal to the template. The template's comment holds it as JSON. */
interface Recipe {
  /** Statements that put back the rows of the migrations, and the values of the sequences. */
  readonly seed: string;
  /** A query whose result changes with any change of the catalog. */
  readonly fingerprintQuery: string;
  readonly fingerprint: string;
}

const NO_SUCH_DATABASE = '3D000';
const FIRST_USER_OID = 16_384;
const TABLES = `pg_class where relkind = 'r' and relnamespace = 'ratchet'::regnamespace`;
const APP_TABLES = `pg_class where relkind = 'r' and relnamespace = 'public'::regnamespace`;
/** `pg_relation_size` would load the definition of each table. */
const FILE_BYTES = '(pg_stat_file(pg_relation_filepath(oid))).size';
/** `truncate` creates new files for a table and its indexes, so it skips the tables that have never had a row. */
const EMPTY = `do $$ begin
  execute coalesce((select 'drop table ' || string_agg(oid::regclass::text, ', ') || ' cascade' from ${APP_TABLES}), '');
  execute (select 'truncate ' || string_agg(oid::regclass::text, ', ') from ${TABLES} and ${FILE_BYTES} > 0);
  perform pg_stat_reset();
end $$`;
/** `truncate` rewrites a table's row in `pg_class`, so that catalog is compared by content. The planner reads `reltuples`. */
const CLASS_FINGERPRINT = `(select sum(hash_record((oid, relname, relnamespace, relowner, relacl, reloptions, relpersistence,
  relreplident, relrowsecurity, relforcerowsecurity, relkind = 'r' and relnamespace = 'ratchet'::regnamespace and reltuples >= 0)))
  from pg_class)`;
const SETTINGS = `(select (datdba, datacl, datconnlimit, datallowconn, datistemplate)::text ||
  (select count(*) from pg_db_role_setting where setdatabase = d.oid) from pg_database d where datname = $1)`;

/** A database in which the library has migrated the schema `ratchet`, and done nothing else. */
export function createMigratedDatabase(): Promise<TestDatabase> {
  // The runner names the template. `setup.ts` names the spare database, but not for specs that stop servers or check plans.
  const { RATCHET_TEST_TEMPLATE: template = '', RATCHET_TEST_SPARE: spare } = process.env;
  const name = newDatabaseName();
  return onServer(async (client) => {
    const recipe = await provideTemplate(client, template);
    if (!spare || !(await takeSpare(client, spare, name)))
      await client.query(`create database ${name} template ${template}`);
    const settings = await readSettings(client, name);
    return openTestDatabase(name, () =>
      onServer(async (later) => {
        const isUnchanged = spare && (await readSettings(later, name)) === settings;
        await (isUnchanged ? keepAsSpare(later, name, spare, recipe) : dropDatabase(later, name));
      }),
    );
  });
}

function onServer<T>(work: (client: pg.Client) => Promise<T>): Promise<T> {
  return withKeptConnection(() => new pg.Client({ connectionString: serverUrl() }), work);
}

async function takeSpare(client: pg.Client, spare: string, name: string): Promise<boolean> {
  try {
    await client.query(`alter database ${spare} rename to ${name}`);
    return true;
  } catch (error) {
    if ((error as { code?: string }).code === NO_SUCH_DATABASE) return false;
    throw error;
  }
}

async function keepAsSpare(client: pg.Client, name: string, spare: string, recipe: Recipe): Promise<void> {
  const closed = `${name}_closed`;
  try {
    await shutOut(client, name, closed);
    if (await restore(closed, recipe)) await client.query(`alter database ${closed} rename to ${spare}`);
  } catch {
    // The test has dropped a table that the recipe fills, or the worker already has a spare database.
  }
  for (const each of [name, closed]) await dropDatabase(client, each);
}

async function readSettings(client: pg.Client, name: string): Promise<unknown> {
  return (await client.query<{ text: string }>(`select ${SETTINGS} as text`, [name])).rows[0]?.text;
}

async function shutOut(client: pg.Client, name: string, newName: string): Promise<void> {
  await client.query(`alter database ${name} allow_connections false`);
  // The rename would wait for ending sessions too, but in steps of 100 ms.
  const terminate = 'select pg_terminate_backend(pid) from pg_stat_activity where datname = $1';
  while ((await client.query(terminate, [name])).rowCount) await sleep(2);
  await client.query(
    `alter database ${name} rename to ${newName}; alter database ${newName} allow_connections true`,
  );
}

/** Returns whether the database is now equal to the template. */
function restore(name: string, { seed, fingerprintQuery, fingerprint }: Recipe): Promise<boolean> {
  return admin(async (client) => {
    // The replica role switches off the triggers, which would write to tables that are already empty.
    await client.query(`set session_replication_role = replica; set lock_timeout = 1000; ${EMPTY}; ${seed}`);
    return (await client.query<{ text: string }>(fingerprintQuery)).rows[0]!.text === fingerprint;
  }, name);
}

/** The first test that needs the template on a server creates it. */
async function provideTemplate(client: pg.Client, template: string): Promise<Recipe> {
  const read = async (): Promise<Recipe | undefined> => {
    const query = `select shobj_description(oid, 'pg_database') as json from pg_database where datname = $1`;
    const [row] = (await client.query<{ json: string }>(query, [template])).rows;
    return row && (JSON.parse(row.json) as Recipe);
  };
  const found = await read();
  if (found) return found;
  return admin(async (lockHolder) => {
    // The lock ends with the connection.
    await lockHolder.query('select pg_advisory_lock(hashtext($1))', [template]);
    return (await read()) ?? createTemplate(client, template);
  });
}

async function createTemplate(client: pg.Client, template: string): Promise<Recipe> {
  const { name, url } = await createTestDatabase();
  const store = createStore(url);
  await store.open();
  await store.close();
  const made = await admin(writeRecipe, name);
  await client.query(
    `comment on database ${name} is ${pg.escapeLiteral(JSON.stringify(made))}; alter database ${name} rename to ${template}`,
  );
  return made;
}

async function writeRecipe(client: pg.Client): Promise<Recipe> {
  const list = async (query: string): Promise<string[]> =>
    (await client.query<{ text: string }>(query)).rows.map(({ text }) => text);
  const statements = await list(
    `select format('select setval(%L, %s, %L)', format('%I.%I', schemaname, sequencename), coalesce(last_value, start_value),
                   last_value is not null) as text from pg_sequences`,
  );
  for (const table of await list(`select oid::regclass::text as text from ${TABLES}`)) {
    const [json] = await list(`select json_agg(t)::text as text from ${table} t having count(*) > 0`);
    const rows = json && `json_populate_recordset(null::${table}, ${pg.escapeLiteral(json)})`;
    if (rows) statements.push(`insert into ${table} overriding system value select * from ${rows}`);
  }
  // A row's `xmin` names the transaction that wrote it, so a hash of them shows every update. The statistics of the catalogs are
  // left out, because autovacuum also writes those in the template, after which no copy would match.
  const catalogs = await list(
    `select format('(select (count(*), hash_array_extended(array_agg(xmin), 0)) from %I %s)', relname,
                   case relname when 'pg_statistic' then 'where starelid >= ${FIRST_USER_OID}' end) as text from pg_class
      where relnamespace = 'pg_catalog'::regnamespace and relkind = 'r' and not relisshared and relname <> 'pg_class'`,
  );
  const fingerprintQuery = `select concat_ws(' ', ${[CLASS_FINGERPRINT, ...catalogs].join(', ')}) as text`;
  return { seed: statements.join('; '), fingerprintQuery, fingerprint: (await list(fingerprintQuery))[0]! };
}
