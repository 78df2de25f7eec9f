import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { DataSource } from 'typeorm';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import {
  migrationSql,
  migrationTableSql,
  stepSql,
} from '../../lib/stores/postgres/migrations/migration-sql.js';
import { type MigrationMode } from '../../lib/stores/postgres/migrations/migrator.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { createStore, newJob, registerTestNode } from '../support/store.js';

describe('a schema that the tests of an app have cleaned', () => {
  let database: TestDatabase;

  beforeEach(async () => {
    database = await createTestDatabase();
  });
  afterEach(() => database.drop());

  /** Starts a node, which leaves a job. */
  async function boot(migrations: MigrationMode = 'auto'): Promise<void> {
    const store = createStore(database.url, { schema: 'public', migrations });
    try {
      await store.open();
      await registerTestNode(store);
      await store.insert([newJob()]);
    } finally {
      await store.close();
    }
  }

  async function allTables(command: 'truncate' | 'drop table', except = ''): Promise<void> {
    const [tables] = await database.query<{ names: string }>(
      `select string_agg(tablename, ', ') as names from pg_tables where schemaname = 'public' and tablename <> $1`,
      [except],
    );
    await database.query(`${command} ${tables!.names} cascade`);
  }

  async function dropSchema(): Promise<void> {
    const source = await new DataSource({
      type: 'postgres',
      url: database.url,
      dropSchema: true,
    }).initialize();
    await source.destroy();
  }

  const rowsOf = (table: string) => database.query(`select from ${table}`);

  it.each<[string, () => Promise<unknown>, number]>([
    ["TypeORM's dropSchema", dropSchema, 0],
    ['every table was emptied', () => allTables('truncate'), 0],
    ['every table but that of the migrations was dropped', () => allTables('drop table', 'migration'), 0],
    ['only the table of the migrations was dropped', () => database.query('drop table migration'), 1],
  ])('boots after %s', async (_, clean, jobsLeft) => {
    await boot();
    await clean();
    await Promise.all([boot(), boot()]);
    expect(await rowsOf('migration')).toHaveLength(MIGRATIONS.length);
    expect(await rowsOf('job')).toHaveLength(jobsLeft + 2);
  });

  it.each([1, 4, 6])('is upgraded when its tables were truncated at migration %i', async (version) => {
    await database.query(migrationTableSql('public'));
    for (const step of MIGRATIONS.slice(0, version)) await database.query(stepSql('public', step));
    await allTables('truncate');
    await expect(boot('check')).rejects.toThrow(`is at migration ${version},`);
    await boot();
    expect(await rowsOf('migration')).toHaveLength(MIGRATIONS.length);
  });

  it('accepts the SQL of migrationSql() again, and passes the mode "check" after its tables are truncated', async () => {
    await boot();
    await dropSchema();
    await database.query(migrationSql('public'));
    await allTables('truncate');
    await boot('check');
    expect(await rowsOf('job')).toHaveLength(1);
  });

  it.each(['table job (mine int)', 'sequence node_epoch'])(
    "fails the boot when the app's own %s has a name that Ratchet needs",
    async (own) => {
      await database.query(`create ${own}`);
      await expect(boot()).rejects.toThrow(/already exists.*a schema of its own/);
    },
  );
});
