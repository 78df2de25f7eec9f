import { readFileSync } from 'node:fs';
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore, newJob, registerTestNode, turn } from '../../support/store.js';
import { Greet, Jobs, Script } from '../../support/testing/jobs.js';

describe('a database with a publication of all tables', () => {
  const apps = new Apps();
  let database: TestDatabase;
  let store: PostgresJobStore;

  beforeEach(async () => {
    database = await createTestDatabase();
    await database.query('create publication everything for all tables');
    store = createStore(database.url);
  });
  afterEach(async () => {
    await apps.closeAll();
    await store.close();
    await database.drop();
  });

  it('can record a late outcome', async () => {
    await store.open();
    const job = newJob();
    await store.insert([job]);
    await store.exchange(turn(await store.openBucket(await registerTestNode(store), 'default')));
    await store.cancel(job.id);
    expect(await store.recordLate({ jobId: job.id, claimSeq: '1', outcome: 'succeeded' })).toBe(true);
  });

  it('causes one warning when late outcomes cannot be recorded because a replica identity was removed', async () => {
    const warnings: string[] = [];
    const logger = { log() {}, error() {}, warn: (line: string) => void warnings.push(line) };
    const imports = [RatchetModule.forRoot({ connection: database.url })];
    const app = await apps.boot({ imports, providers: [Jobs, Script] }, (builder) =>
      builder.setLogger(logger),
    );
    await database.query('alter table ratchet.dead_letter replica identity nothing');
    const scheduler = app.get(JobScheduler);
    app.get(Script).act = ({ jobId }) => scheduler.cancel(jobId);
    for (const name of ['Ana', 'Bo']) {
      const late = app.get(EngineEvents, { strict: false }).next('late');
      await scheduler.enqueue(Greet, { name });
      await late;
    }
    expect(
      warnings.filter((line) => /ended late, and its outcome could not be .*replica identity/.test(line)),
    ).toHaveLength(1);
  });

  it('has a replica identity for every table after an upgrade, including partitions that are created later', async () => {
    const client = await database.connect();
    await client.query(readFileSync(new URL('../../upgrade/schema-6.sql', import.meta.url), 'utf8'));
    await store.open();
    await store.ensurePartitions(20);
    const without = await database.query(
      `select relname from pg_class c
        where relnamespace = 'ratchet'::regnamespace and relkind in ('r', 'p') and relreplident <> 'f'
          and not exists (select from pg_index where indrelid = c.oid and indisprimary)`,
    );
    expect(without).toEqual([]);
  });
});
