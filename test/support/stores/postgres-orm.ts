/** The `AppOrm` for PostgreSQL: TypeORM, whose `DataSource` Ratchet shares. */
import { TransactionalAdapterTypeOrm } from '@nestjs-cls/transactional-adapter-typeorm';
import { DataSource, type EntityManager } from 'typeorm';
import { type TestDatabase } from '../database.js';
import { type AppOrm, type AppOrmOptions, type OnDrop } from './store-entry.js';

const query = (handle: unknown, text: string, parameters?: unknown[]): Promise<unknown> =>
  (handle as EntityManager).query(text, parameters);

export async function createAppOrm(
  database: TestDatabase,
  { client, connections = 10 }: AppOrmOptions,
  onDrop: OnDrop,
): Promise<AppOrm> {
  await database.query('create table entry (no serial, what text)');
  const Source =
    client === 'TypeORM 0.3'
      ? ((await import('typeorm-03')).DataSource as unknown as typeof DataSource)
      : DataSource;
  const dataSource = await new Source({
    type: 'postgres',
    url: database.url,
    poolSize: connections,
  }).initialize();
  onDrop(() => dataSource.destroy());
  return {
    options: { dataSource },
    client: { provide: DataSource, useValue: dataSource },
    clsAdapter: new TransactionalAdapterTypeOrm({ dataSourceToken: DataSource }) as AppOrm['clsAdapter'],
    root: dataSource.manager,
    transaction: (work) => dataSource.transaction(work),
    async write(handle, what) {
      await query(handle, 'insert into entry (what) values ($1)', [what]);
    },
    async committed() {
      const rows = await database.query<{ what: string }>('select what from entry order by no');
      return rows.map(({ what }) => what);
    },
    breakTransaction: (handle) => query(handle, 'select 1/0'),
    async failCommit(handle) {
      await database.query('create table if not exists once (id int unique deferrable initially deferred)');
      return query(handle, 'insert into once values (1), (1)');
    },
    async openTransactions() {
      const open = await database.query(
        `select from pg_stat_activity
          where datname = current_database() and state like 'idle in transaction%' and application_name = ''`,
      );
      return open.length;
    },
  };
}
