/** Tests that the server ends a read for which nobody waits any more, and that the settings for this stay out of the session. */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { JobScheduler, RatchetModule, RatchetStatistics, RecurringScheduler } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import type { TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { Apps, typeOrm } from '../../support/module/app.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { cli } from '../../support/terminal.js';
import { until } from '../../support/until.js';

const apps = new Apps();
let database: TestDatabase;

beforeEach(async () => void (database = await createMigratedDatabase()));
afterEach(async () => {
  await apps.closeAll();
  await database.drop();
});

/** Makes each query of a table run `statement` first. */
async function onRead(table: string, statement: string): Promise<void> {
  await database.query(`
    create function probe() returns boolean language plpgsql stable as $$ begin ${statement}; return true; end $$;
    alter table ratchet.${table} rename to probed;
    create view ratchet.${table} as select * from ratchet.probed where probe()`);
}

const REPORT_TIMEOUT = `raise 'timeout %', current_setting('statement_timeout')`;
const sleepers = async () =>
  (
    await database.query(
      `select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'`,
    )
  ).length;

describe.each(['its own pool', 'a DataSource'])('a read on %s', (pool) => {
  function boot(connection = database.url) {
    const imports =
      pool === 'a DataSource'
        ? [
            typeOrm({ ...database, url: connection }),
            RatchetModule.forRoot({ dataSource: 'default', worker: false }),
          ]
        : [RatchetModule.forRoot({ connection, worker: false })];
    return apps.boot({ imports });
  }

  it('has a timeout on the server if it can scan a table', async () => {
    const app = await boot();
    const scheduler = app.get(JobScheduler);
    await onRead('dead_letter', REPORT_TIMEOUT);
    await expect(scheduler.find({ tag: 'a' })).rejects.toThrow('timeout 25s');
    await expect(scheduler.count({ tag: 'a' })).rejects.toThrow('timeout 25s');
    await expect(scheduler.redrive({ tag: 'a' }, { preview: true })).rejects.toThrow('timeout 25s');
    await expect(scheduler.discard({ tag: 'a' })).rejects.toThrow('timeout 25s');
    await expect(app.get(RatchetStatistics).search({ tag: 'a' })).rejects.toThrow('timeout 10s');
  });

  it('has a timeout on the server if it lists schedules', async () => {
    const app = await boot();
    await onRead('schedule', REPORT_TIMEOUT);
    await expect(app.get(RecurringScheduler).list({ search: 'a' })).rejects.toThrow('timeout 25s');
  });

  it("keeps the app's shorter timeout", async () => {
    await database.query(`alter database ${database.name} set statement_timeout = '7s'`);
    const app = await boot();
    await onRead('dead_letter', REPORT_TIMEOUT);
    await expect(app.get(JobScheduler).count({ tag: 'a' })).rejects.toThrow('timeout 7s');
  });

  it('ends on the server when its connection is gone', async () => {
    const network = await createTcpProxy(database.url);
    const app = await boot(network.url);
    await onRead('dead_letter', 'perform pg_sleep(600)');
    const failed = expect(app.get(JobScheduler).count({ tag: 'a' })).rejects.toThrow();
    await until(async () => (await sleepers()) === 1);
    await network.close();
    await failed;
    await until(async () => (await sleepers()) === 0, 15_000);
  });
});

it("leaves no setting in the session of the app's DataSource", async () => {
  const imports = [typeOrm(database), RatchetModule.forRoot({ dataSource: 'default', worker: false })];
  const app = await apps.boot({ imports });
  await app.get(JobScheduler).count({ tag: 'a' });
  const changed = `select name from pg_settings where name ~ '^(statement_timeout|client_connection_check)' and setting <> reset_val`;
  expect(await app.get(DataSource).query(changed)).toEqual([]);
});

it('tells the user of a command what to do after a timeout', async () => {
  await database.query(`alter database ${database.name} set statement_timeout = '2s'`);
  await onRead('dead_letter', 'perform pg_sleep(600)');
  expect(await cli(database.url, 'discard --tag a')).toMatchObject({
    code: 3,
    err: expect.stringContaining('narrow it with --status'),
  });
  expect(await cli(database.url, 'discard --tag a --status succeeded')).toMatchObject({ code: 5 });
});
