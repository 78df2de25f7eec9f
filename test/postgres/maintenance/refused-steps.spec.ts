import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { RatchetModule } from 'nestjs-ratchet';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore } from '../../support/store.js';

const AGES = { historyMs: 86_400_000, executionMs: 86_400_000, deadLetterMs: 86_400_000 };

describe('retention, when the database rejects some deletes', () => {
  const apps = new Apps();
  let database: TestDatabase;
  let store: PostgresJobStore;

  beforeEach(async () => {
    database = await createTestDatabase();
    store = createStore(database.url);
    await store.open();
    await database.query(`
      select ratchet.ensure_partitions(0, '2020-01-02');
      insert into ratchet.dead_letter (id, name, version, lane, priority, scheduled_at, created_at, claim_seq, ended_at,
             executions, failures, crashes)
      select gen_random_uuid(), 'n', 1, 'l', 1, now(), now(), 1, '2020-01-02', 1, 1, 0 from generate_series(1, 1200);
      create table ticket (job uuid references ratchet.dead_letter);
      create function refuse() returns trigger language plpgsql as $$ begin raise 'not today'; end $$`);
  });
  afterEach(async () => {
    await apps.closeAll();
    await store.close();
    await database.drop();
  });

  const deadLetters = () => database.query('select id from ratchet.dead_letter order by id');
  const hold = (count: number) =>
    database.query<{ id: string }>(
      'insert into ticket select id from ratchet.dead_letter order by id limit $1 returning job as id',
      [count],
    );

  it.each(['idempotency_key', 'notice', 'dead_letter'])(
    'drops old partitions even though nothing can be deleted from %s',
    async (table) => {
      await database.query(
        `create trigger refuse before delete on ratchet.${table} execute function refuse()`,
      );
      const { partitionsDropped, failed } = await store.retain(AGES);
      expect(partitionsDropped).toHaveLength(4);
      expect(failed?.[0]?.error).toMatchObject({ message: expect.stringContaining('not today') });
    },
  );

  it('keeps only the days of the history while nothing can be deleted from job_payload, because their check fails', async () => {
    await database.query(
      'create trigger refuse before delete on ratchet.job_payload execute function refuse()',
    );
    const { partitionsDropped, failed } = await store.retain(AGES);
    expect(partitionsDropped).toEqual(['execution_20200101', 'execution_20200102']);
    expect(failed?.[0]?.error).toMatchObject({ message: expect.stringContaining('not today') });
  });

  it('deletes all other dead letters when one cannot be deleted, and logs the id of that dead letter', async () => {
    const held = await hold(1);
    const told = new Promise<string>((resolve, reject) => {
      const tell = (line: string): void => {
        if (line.includes('retention')) resolve(line);
      };
      const imports = [RatchetModule.forRoot({ connection: database.url })];
      apps
        .boot({ imports }, (builder) => builder.setLogger({ log() {}, warn: tell, error: tell }))
        .catch(reject);
    });
    expect(await told).toMatch(new RegExp(`dead letter ${held[0]!.id}.*ticket`));
    expect(await deadLetters()).toEqual(held);
  });

  it('deletes all other dead letters over several rounds when many cannot be deleted', async () => {
    const held = await hold(150);
    await store.retain(AGES);
    await store.retain(AGES);
    expect(await deadLetters()).toEqual(held);
  });
});
