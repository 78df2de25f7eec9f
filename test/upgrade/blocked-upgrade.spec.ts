/** An upgrade that has to wait, or whose process dies, must not hold up the running nodes. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import type pg from 'pg';
import { clientConfigOf } from '../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../lib/stores/postgres/connections/pool-sql-client.js';
import { MIGRATIONS, SCHEMA_VERSION } from '../../lib/stores/postgres/migrations/index.js';
import {
  migrationSql,
  migrationTableSql,
  stepSql,
} from '../../lib/stores/postgres/migrations/migration-sql.js';
import type {
  PostgresJobStore,
  PostgresJobStoreOptions,
} from '../../lib/stores/postgres/postgres-job-store.js';
import type { SqlClient } from '../../lib/stores/postgres/sql/statements.js';
import { compileFolder } from '../support/compile.mjs';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { createStore } from '../support/store.js';
import { until } from '../support/until.js';
import { migrateToVersion, watchedClientOf } from './older-schema.js';

const ROOT = join(import.meta.dirname, '../..');
const MIGRATION_LOCK = `hashtextextended('ratchet-migration:ratchet', 0)`;
let database: TestDatabase;
let stores: PostgresJobStore[];
let warn: jest.SpiedFunction<Logger['warn']>;

beforeEach(async () => {
  database = await createTestDatabase();
  stores = [];
  warn = jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => undefined);
});
afterEach(async () => {
  await Promise.all(stores.map((store) => store.close()));
  await database.drop();
  warn.mockRestore();
});

const warnings = (code: string): string[] =>
  warn.mock.calls.map(([line]) => String(line)).filter((line) => line.endsWith(`[${code}]`));

const migrateTo = (version: number) => migrateToVersion(database, version);

function open(options: Partial<PostgresJobStoreOptions> = {}): Promise<void> {
  const store = createStore(database.url, options);
  stores.push(store);
  const opening = store.open();
  // A test that fails before it awaits the start must not also cause an unhandled rejection.
  opening.catch(() => undefined);
  return opening;
}

/** Opens a transaction that has read the tables. Its last statement contains a secret. */
async function hold(tables: string): Promise<{ client: pg.Client; pid: number }> {
  const client = await database.connect();
  await client.query(
    `set application_name = 'pg_dump'; set search_path = ratchet; begin; lock ${tables} in access share mode`,
  );
  const { rows } = await client.query<{ pid: number }>(`select pg_backend_pid() as pid, 'top secret'`);
  return { client, pid: rows[0]!.pid };
}

const waitLine = (pid: number) =>
  until(() => warnings('MIGRATION_WAITING').find((line) => line.includes(`session ${pid} `)));
const version = async () =>
  (await database.query<{ max: number }>('select max(version) from ratchet.migration'))[0]!.max;
const tenantIndexes = () =>
  database.query<{ oid: number; name: string }>(`select oid, relname as name from pg_class
    where relnamespace = 'ratchet'::regnamespace and relname ~ '^job_history_.*(_expr_id|_regexp_replace)_idx' order by relname`);

describe('an upgrade behind an open transaction', () => {
  it('names only the blocker, and asks for no lock again until the blocker has ended', async () => {
    await migrateTo(20);
    const [dump, bystander] = [await hold('job'), await hold('signal')];
    const sent: string[] = [];
    const opening = open({ client: watchedClientOf(database, sent) });
    const line = await waitLine(dump.pid);
    expect(line).toContain(`session ${dump.pid} of "pg_dump".`);
    expect(line).not.toMatch(new RegExp(`secret|session ${bystander.pid} `));

    sent.length = 0;
    await until(() => sent.length >= 3);
    expect(sent.filter((text) => !text.includes('pg_locks'))).toEqual([]);
    await dump.client.query('commit');
    await opening;
    expect(await version()).toBe(SCHEMA_VERSION);
  });

  it('does not name a transaction that has ended soon after the first try', async () => {
    await migrateTo(20);
    const [dump, brief] = [await hold('job'), await hold('job')];
    const pool = watchedClientOf(database, []);
    const transaction: SqlClient['transaction'] = (work, options) =>
      pool.transaction(work, options).finally(() => brief.client.query('commit'));
    const opening = open({ client: { ...pool, transaction } });
    expect(await waitLine(dump.pid)).not.toContain(`session ${brief.pid} `);
    await dump.client.query('commit');
    await opening;
  });

  it("names the blocker to a role that may not see other roles' activity", async () => {
    const role = database.name;
    await database.query(
      `create role ${role} login password 'x'; grant create on database ${database.name} to ${role}`,
    );
    const steps = MIGRATIONS.slice(0, 20).map((step) => stepSql('ratchet', step));
    await database.query(
      [`set local role ${role}; create schema ratchet`, migrationTableSql('ratchet'), ...steps].join(';'),
    );
    const engine = clientConfigOf(
      Object.assign(new URL(database.url), { username: role, password: 'x' }).href,
    );
    const dump = await hold('job');
    try {
      const opening = open({ engine, client: new PoolSqlClient(engine, 1) });
      await waitLine(dump.pid);
      await dump.client.query('commit');
      await opening;
    } finally {
      await dump.client.end();
      await Promise.all(stores.splice(0).map((store) => store.close()));
      await database.query(`drop owned by ${role}; drop role ${role}`);
    }
  });

  it('names the session that holds the lock of the migrations', async () => {
    await migrateTo(20);
    const other = await hold('node');
    await other.client.query(`select pg_advisory_xact_lock(${MIGRATION_LOCK})`);
    const opening = open();
    await waitLine(other.pid);
    await other.client.query('commit');
    await opening;
  });

  it('keeps trying and says so if it gets no connection to find the blocker', async () => {
    await migrateTo(20);
    const dump = await hold('job');
    const opening = open({ engine: () => Promise.reject(new Error('No connection is left.')) });
    await until(() => warnings('MIGRATION_WAITING').some((line) => line.includes('cannot see')));
    await dump.client.query('commit');
    await opening;
  });

  it('keeps the indexes of the past days, and migration 20 adopts them', async () => {
    await migrateTo(19);
    const dump = await hold('job, operator_action, job_history');
    const opening = open();
    await waitLine(dump.pid);
    const built = await tenantIndexes();
    expect(built.length).toBeGreaterThanOrEqual(2 * 3);
    await dump.client.query('commit');
    await opening;
    const all = await tenantIndexes();
    expect(all.slice(0, built.length)).toEqual(built);
    expect(all.filter(({ name }) => !name.endsWith('_idx'))).toEqual([]);
  });

  it('keeps migration 20 if only migration 21 has to wait', async () => {
    await migrateTo(19);
    const report = await hold('job');
    const opening = open();
    await waitLine(report.pid);
    expect(await version()).toBe(20);
    await report.client.query('commit');
    await opening;
  });

  it('can be finished with the SQL of migrationSql()', async () => {
    await migrateTo(19);
    const dump = await hold('operator_action');
    const opening = open();
    await waitLine(dump.pid);
    await stores[0]!.close();
    await expect(opening).rejects.toMatchObject({ code: 'STORE_CLOSED' });
    await dump.client.query('commit');
    await database.query(migrationSql('ratchet', 19));
    await open({ migrations: 'check' });
  });
});

it('several nodes upgrade from schema 19 at once', async () => {
  await migrateTo(19);
  await Promise.all(Array.from({ length: 5 }, () => open()));
  expect(await version()).toBe(SCHEMA_VERSION);
});

it('an upgrade works on a platform that rejects client_connection_check_interval', async () => {
  await migrateTo(19);
  // Such a platform answers as the server does to a value that is out of range.
  const reject = (text: string) => text.replace(/(client_connection_check_interval = )\d+/, '$1-1');
  const sent: string[] = [];
  await open({ client: watchedClientOf(database, sent, reject) });
  expect(sent.some((text) => reject(text) !== text)).toBe(true);
  expect(await version()).toBe(SCHEMA_VERSION);
});

describe('an upgrade of large tables from schema 19', () => {
  beforeEach(async () => {
    await migrateTo(19);
    // With this fill factor, few rows make a table of 115 MB.
    await database.query(`alter table ratchet.idempotency_key set (fillfactor = 10);
      insert into ratchet.idempotency_key (key, job_id, expires_at)
      select n || repeat('x', 500), gen_random_uuid(), now() from generate_series(1, 14000) n`);
  });

  it('warns once that enqueues will be blocked, and points to the script', async () => {
    await open();
    expect(warnings('MIGRATION_BLOCKS')).toEqual([
      expect.stringMatching(/read 11\d MB .*upgrading.md#the-indexes-for-tenants/),
    ]);
  });

  it('does not warn after the script of the manual has run', async () => {
    const script = /```sql\n(set search_path[^]*?)\\gexec/.exec(
      readFileSync(join(ROOT, 'docs/upgrading.md'), 'utf8'),
    )![1]!;
    const client = await database.connect();
    const results = (await client.query(script)) as unknown as pg.QueryResult<{ format: string }>[];
    for (const { format } of results.at(-1)!.rows) await client.query(format);
    await open();
    expect(warnings('MIGRATION_BLOCKS')).toEqual([]);
  });
});

describe('the migration of a process', () => {
  let folder: string;
  let child: ChildProcess;
  let gate: pg.Client;
  const backends = async () =>
    database.query<{
      wait_event: string;
    }>(`select wait_event from pg_stat_activity where datname = current_database()
      and pid in (select pid from pg_locks where locktype = 'advisory' and (classid::bigint << 32 | objid::bigint) = ${MIGRATION_LOCK})`);

  beforeAll(() => {
    mkdirSync(join(ROOT, '.ratchet'), { recursive: true });
    folder = mkdtempSync(join(ROOT, '.ratchet', 'migrating-'));
    compileFolder(join(ROOT, 'lib'), folder);
  }, 120_000);
  afterAll(() => rmSync(folder, { recursive: true, force: true }));
  afterEach(() => void child.kill('SIGKILL'));

  /**
   * Starts an upgrade that stays in the first command with this tag until `gate` is released, as if the tables were large.
   * The sequence `locked` shows whether the migration has gone on to its triggers, which it creates under its locks.
   */
  async function startUntil(tag: string, before = ''): Promise<void> {
    await migrateTo(19);
    gate = await database.connect();
    await gate.query(`select pg_advisory_lock(1); create sequence locked;
      create function slow() returns event_trigger language plpgsql as $$ begin
        if tg_tag = 'CREATE TRIGGER' then perform nextval('public.locked'); end if;
        if tg_tag <> '${tag}' then return; end if;
        ${before}
        while not pg_try_advisory_xact_lock(1) loop perform pg_sleep(0.02); end loop;
      end $$;
      create event trigger slow on ddl_command_end when tag in ('CREATE TRIGGER', '${tag}') execute function slow()`);
    child = fork(join(import.meta.dirname, 'migrating-node.mjs'), [
      database.url,
      pathToFileURL(join(folder, 'index.js')).href,
    ]);
    await until(async () => (await backends())[0]?.wait_event === 'PgSleep');
  }
  const kill = () => (child.kill('SIGKILL'), once(child, 'exit'));
  const rolledBack = () => until(async () => (await backends()).length === 0, 15_000);
  const hasLocked = async () => (await database.query('select from locked where is_called')).length > 0;

  it('that is killed releases its locks without finishing its statement', async () => {
    await startUntil('CREATE TRIGGER');
    await kill();
    await rolledBack();
    expect(await version()).toBe(19);
  });

  it('that is frozen takes no locks', async () => {
    await startUntil('DROP FUNCTION');
    child.kill('SIGSTOP');
    await gate.query('select pg_advisory_unlock(1)');
    await rolledBack();
    expect(await hasLocked()).toBe(false);
  });

  it('that is frozen while it holds its locks loses them', async () => {
    await startUntil('CREATE TRIGGER');
    child.kill('SIGSTOP');
    await gate.query('select pg_advisory_unlock(1)');
    await rolledBack();
    expect(await hasLocked()).toBe(true);
  });
});
