import type pg from 'pg';
import { type TestDatabase } from '../support/database.js';
import { type TestStore } from '../support/test-store.js';
import { describeKeyedWorkflows } from './keyed-workflows.js';

describeKeyedWorkflows(async (testStore) => {
  const { database } = testStore as TestStore & { database: TestDatabase };
  await database.query('create table booking (no serial, account text, event text)');
  const idle: pg.Client[] = [];
  return {
    url: database.url,
    async transaction(work) {
      const client = idle.pop() ?? (await database.connect());
      await client.query('begin');
      try {
        await work(client);
        await client.query('commit');
      } catch (error) {
        await client.query('rollback');
        throw error;
      } finally {
        idle.push(client);
      }
    },
    count: async () =>
      (await database.query<{ count: number }>('select count(*)::int from booking'))[0]!.count,
    async read() {
      const rows = await database.query<{ account: string; events: string[] }>(
        'select account, array_agg(event order by no) as events from booking group by account',
      );
      return new Map(rows.map(({ account, events }) => [account, events]));
    },
  };
});
