// @heartbeat-thread: Some of these tests depend on heartbeats.
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import pg from 'pg';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { MIGRATIONS, SCHEMA_VERSION } from '../../../lib/stores/postgres/migrations/index.js';
import {
  migrationSql,
  migrationTableSql,
  stepSql,
} from '../../../lib/stores/postgres/migrations/migration-sql.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { type Row, type SqlClient } from '../../../lib/stores/postgres/sql/statements.js';
import { until } from '../../chaos/chaos-fixture.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore, newJob, registerTestNode, transactionOf } from '../../support/store.js';

let database: TestDatabase;
let stores: PostgresJobStore[];

beforeEach(async () => {
  database = await createTestDatabase();
  stores = [];
});
afterEach(async () => {
  await Promise.all(stores.map((store) => store.close()));
  await database.drop();
});

function store(
  ...args: Parameters<typeof createStore> extends [string, ...infer Rest] ? Rest : never
): PostgresJobStore {
  const made = createStore(database.url, ...args);
  stores.push(made);
  return made;
}

const applied = (schema = 'ratchet') =>
  database.query<{ version: number }>(`select version from "${schema}".migration order by version`);

async function migrateTo(version: number): Promise<void> {
  const steps = MIGRATIONS.slice(0, version).map((step) => stepSql('ratchet', step));
  await database.query(['create schema ratchet', migrationTableSql('ratchet'), ...steps].join(';'));
}

async function somebodyWaits(): Promise<void> {
  const waiting = `select from pg_stat_activity where datname = current_database() and wait_event = 'relation'`;
  await until(async () => (await database.query(waiting))[0]);
}

describe('migrations', () => {
  it('let 20 nodes start at once on an empty database', async () => {
    const nodes = Array.from({ length: 20 }, () => store());
    await Promise.all(nodes.map((node) => node.open()));
    expect(await applied()).toEqual(MIGRATIONS.map(({ version }) => ({ version })));
  });

  it('do not block heartbeats while they wait for a transaction that has enqueued a job', async () => {
    await migrateTo(8);
    const [application, owner] = [await database.connect(), await database.connect()];
    await application.query('begin; lock ratchet.job in row exclusive mode');
    const migrated = owner.query(stepSql('ratchet', MIGRATIONS[8]!));
    await somebodyWaits();
    await application.query('lock ratchet.node in row exclusive mode nowait; commit');
    await migrated;
  });

  it('do not block running nodes while they wait for a long read', async () => {
    await migrateTo(6);
    const [reader, node] = [await database.connect(), await database.connect()];
    await reader.query('begin; select from ratchet.job_history');
    const opened = store().open();
    await somebodyWaits();
    await node.query(`set lock_timeout = '5s'; select from ratchet.job`);
    expect(await applied()).toHaveLength(6);
    await reader.query('commit');
    await opened;
    expect(await applied()).toHaveLength(SCHEMA_VERSION);
  });

  it.each([
    [21, 'job', 'jobs'],
    [21, 'debounce_failure', 'job'],
    [21, 'executions', 'job'],
    [22, 'node', 'dead_letter'],
    [22, 'occurrence', 'schedule'],
    [22, 'dead_letter', 'node'],
  ])(
    'hold no lock of migration %i while they wait for a transaction that reads %s and then %s',
    async (version, first, second) => {
      await migrateTo(version - 1);
      const [application, owner] = [await database.connect(), await database.connect()];
      await application.query(`begin; select from ratchet.${first}`);
      const migrated = owner.query(stepSql('ratchet', MIGRATIONS[version - 1]!));
      await somebodyWaits();
      // A deadlock would fail either side after the server's deadlock_timeout.
      await application.query(`select from ratchet.${second}; commit`);
      await expect(migrated).resolves.toBeDefined();
    },
  );

  it('let several nodes start at once when the database defaults to REPEATABLE READ', async () => {
    await database.query(
      `alter database ${database.name} set default_transaction_isolation = 'repeatable read'`,
    );
    await Promise.all(Array.from({ length: 6 }, () => store().open()));
    expect(await applied()).toEqual(MIGRATIONS.map(({ version }) => ({ version })));
  });

  it.each(['statement_timeout', 'lock_timeout', 'transaction_timeout'])(
    "outlast the database's %s, if the server has that setting",
    async (setting) => {
      const other = await database.connect();
      await other.query(`select pg_advisory_lock(hashtextextended('ratchet-migration:ratchet', 0))`);
      if ((await database.query('select from pg_settings where name = $1', [setting])).length > 0)
        await other.query(`alter database ${database.name} set ${setting} = '1s'`);
      const opening = store().open();
      const hasOutlasted = async () =>
        (
          await database.query(
            `select from pg_stat_activity where datname = current_database() and wait_event = 'advisory'
              and query_start < clock_timestamp() - interval '1.2s'`,
          )
        ).length > 0;
      await Promise.race([opening, until(hasOutlasted)]);
      await other.query('select pg_advisory_unlock_all()');
      await opening;
      expect(await applied()).toEqual(MIGRATIONS.map(({ version }) => ({ version })));
    },
  );

  it.each(['Mixed-Case schema', 'select', `quo"te'd $& $ratchet$ \\ name`, 'ü'])(
    'work in a schema named %s',
    async (schema) => {
      const node = store({ schema });
      await node.open();
      const ref = await node.registerNode({
        id: 'n',
        host: 'h',
        pid: 1,
        version: '1',
        lanes: [],
        handlers: [],
      });
      await node.openBucket(ref, 'default');
      const job = newJob();
      await node.insert([job]);
      expect((await node.get(job.id))?.status).toBe('pending');
      expect(await node.cancel(job.id)).toMatchObject({ outcome: 'canceled' });
      expect(await node.ensurePartitions(3)).toBeGreaterThanOrEqual(3);
      await node.retain({ historyMs: 0, executionMs: 0, deadLetterMs: 0 });
    },
  );

  it.each(['', 'pg_mine', 'x'.repeat(64), 'a\0b'])('reject the schema name %j', (schema) => {
    expect(() => store({ schema })).toThrow(expect.objectContaining({ code: 'SCHEMA_NAME' }));
  });

  it('can be applied with the SQL of migrationSql(), which the mode "check" then accepts', async () => {
    await expect(store({ migrations: 'check' }).open()).rejects.toMatchObject({ code: 'SCHEMA_OLDER' });
    await database.query(migrationSql('ratchet'));
    await store({ migrations: 'check' }).open();
    await store({ migrations: 'auto' }).open();
    expect(await applied()).toEqual(MIGRATIONS.map(({ version }) => ({ version })));
  });

  it('do not create the schema in the mode "off"', async () => {
    await store({ migrations: 'off' }).open();
    expect(await database.query(`select 1 from pg_namespace where nspname = 'ratchet'`)).toEqual([]);
  });

  it('accept a newer schema that allows this version, and otherwise fail with SCHEMA_NEWER', async () => {
    await store().open();
    const next = SCHEMA_VERSION + 1;
    await database.query(
      `insert into ratchet.migration values (${String(next)}, 'next', ${String(SCHEMA_VERSION)})`,
    );
    await store().open();
    await database.query(`update ratchet.migration set oldest_node = version`);
    await expect(store().open()).rejects.toMatchObject({ code: 'SCHEMA_NEWER' });
  });

  it('leave no tables behind when a migration fails', async () => {
    await database.query(`create schema ratchet; create table ratchet.job_payload (mine int)`);
    await expect(store().open()).rejects.toMatchObject({ code: 'STORE_FAULT', kind: 'fatal' });
    const tables = await database.query(
      `select relname from pg_class where relnamespace = 'ratchet'::regnamespace`,
    );
    expect(tables).toEqual([{ relname: 'job_payload' }]);
  });

  it.each(['off', 'check', 'auto'] as const)(
    'in the mode %s, a missing database or schema fails the start with a fix',
    async (migrations) => {
      const elsewhere = new URL(database.url);
      elsewhere.pathname = '/nowhere';
      const config = clientConfigOf(elsewhere.href);
      const noDatabase = store({ client: new PoolSqlClient(config, 1), engine: config, migrations });
      const start = async (node: PostgresJobStore): Promise<unknown> => {
        await node.open();
        return registerTestNode(node);
      };
      await expect(start(noDatabase)).rejects.toMatchObject({
        message: expect.stringContaining('Create the database, or correct its name'),
      });
      if (migrations === 'auto') return;
      await expect(start(store({ schema: 'nowhere', migrations }))).rejects.toMatchObject({
        message: expect.stringMatching(/Check that the schema name is correct|SCHEMA_OLDER.*migrationSql/),
      });
    },
  );

  it.each(['check', 'auto'] as const)(
    'in the mode %s, say which grants are needed when the role may not use the schema',
    async (migrations) => {
      await store().open();
      await database.query(`create role ${database.name} login password 'x'`);
      const url = new URL(database.url);
      url.username = database.name;
      url.password = 'x';
      const config = clientConfigOf(url.href);
      const open = (): Promise<void> =>
        store({ client: new PoolSqlClient(config, 1), engine: config, migrations }).open();
      const message = expect.stringMatching(
        /exists, but the database role may not use it: .*Grant the role USAGE/,
      );
      try {
        await expect(open()).rejects.toMatchObject({ code: 'SCHEMA_PRIVILEGE', message });
        await database.query(`grant usage on schema ratchet to ${database.name}`);
        await expect(open()).rejects.toMatchObject({ code: 'SCHEMA_PRIVILEGE', message });
      } finally {
        await Promise.all(stores.splice(0).map((made) => made.close()));
        await database.query(`drop owned by ${database.name}; drop role ${database.name}`);
      }
    },
  );

  it('let a role of an older release enqueue, although new functions are not executable by everyone', async () => {
    const role = database.name;
    await migrateTo(11);
    await database.query(`create role ${role}; alter default privileges revoke execute on functions from public;
      grant usage on schema ratchet to ${role};
      grant select, insert, update, delete on all tables in schema ratchet to ${role}`);
    const client = await database.connect();
    try {
      const upgraded = store();
      await upgraded.open();
      await client.query(`begin; set local role ${role}; set local search_path = ''`);
      const job = newJob({ businessKey: 'b', idempotencyKey: { key: 'i', expiresInMs: 1_000 } });
      expect(await upgraded.insert([job], transactionOf(client))).toEqual([
        { outcome: 'created', id: job.id },
      ]);
    } finally {
      await client.query('rollback');
      await database.query(`drop owned by ${role}; drop role ${role}`);
    }
  });

  it('let a role that may call admit call its parts, although new functions are not executable by everyone', async () => {
    const role = database.name;
    await migrateTo(19);
    await database.query(`create role ${role}; alter default privileges revoke execute on functions from public;
      revoke execute on all functions in schema ratchet from public; grant execute on all functions in schema ratchet to ${role}`);
    try {
      await store().open();
      const parts = await database.query(`
        with recursive called as (
          select oid, prosrc from pg_proc where oid = 'ratchet.admit'::regproc
          union
          select p.oid, p.prosrc from called c join pg_proc p on strpos(c.prosrc, p.proname || '(') > 0
           where p.pronamespace = 'ratchet'::regnamespace)
        select count(*) > 20 as found, bool_and(has_function_privilege('${role}', oid, 'execute')) as by_role,
               bool_or(has_function_privilege('public', oid, 'execute')) as by_everyone from called`);
      expect(parts).toEqual([{ found: true, by_role: true, by_everyone: false }]);
    } finally {
      await database.query(`drop owned by ${role}; drop role ${role}`);
    }
  });

  it('let only a role that records outcomes create partitions for days of its choice', async () => {
    const role = database.name;
    await store().open();
    await database.query(`create role ${role} login password 'x'; grant usage on schema ratchet to ${role};
      grant execute on all functions in schema ratchet to ${role}; grant insert on ratchet.job to ${role}`);
    const url = Object.assign(new URL(database.url), { username: role, password: 'x' });
    const [loggedIn, switched] = [new pg.Client(url.href), await database.connect()];
    const farAhead = `select ratchet.ensure_partitions(1, '2090-01-01') as ahead`;
    try {
      await Promise.all([loggedIn.connect(), switched.query(`set role ${role}`)]);
      for (const client of [loggedIn, switched]) {
        await expect(client.query(farAhead)).rejects.toMatchObject({ code: '42501' });
        expect((await client.query('select ratchet.ensure_partitions(15) as ahead')).rows).toEqual([
          { ahead: 15 },
        ]);
      }
      expect(await database.query(`select from pg_class where relname like '%\\_2090%'`)).toEqual([]);
      await database.query(`grant insert on ratchet.job_history to ${role}`);
      expect((await loggedIn.query(farAhead)).rows).toEqual([{ ahead: 1 }]);
    } finally {
      await Promise.all([loggedIn.end(), switched.query('reset role')]);
      await database.query(`drop owned by ${role}; drop role ${role}`);
    }
  });

  it('fail with SCHEMA_PRIVILEGE when the role may not create the schema', async () => {
    await database.query(`create role ${database.name} login password 'x'`);
    const url = new URL(database.url);
    url.username = database.name;
    url.password = 'x';
    try {
      const config = clientConfigOf(url.href);
      const poor = store({ client: new PoolSqlClient(config, 1), engine: config });
      await expect(poor.open()).rejects.toMatchObject({ code: 'SCHEMA_PRIVILEGE' });
    } finally {
      await Promise.all(stores.splice(0).map((made) => made.close()));
      await database.query(`drop role ${database.name}`);
    }
  });

  it('reject a server older than PostgreSQL 15', async () => {
    const old: SqlClient = {
      query: () => Promise.resolve<Row[]>([{ number: '140011', name: '14.11', present: 'false' }]),
      transaction: () => Promise.reject(new Error('not reached')),
      close: () => Promise.resolve(),
    };
    await expect(store({ client: old }).open()).rejects.toMatchObject({
      code: 'DATABASE_VERSION',
      message: expect.stringContaining('14.11'),
    });
  });
});
