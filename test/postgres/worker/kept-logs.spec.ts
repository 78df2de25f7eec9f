import { describe, expect, it, jest } from '@jest/globals';
import { type JobContext } from 'nestjs-ratchet';
import { MAX_DELETED_ROWS } from '../../../lib/stores/postgres/history/job-rows.js';
import { createTestDatabase } from '../../support/database.js';
import { patchJobStores } from '../../support/patch-job-store.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { createStore } from '../../support/store.js';
import { until } from '../../support/until.js';
import { connectionOf } from '../../support/handler-app.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';

const DAY_MS = 86_400_000;

describe('kept logs on a running node', () => {
  const apps = new PostgresApps();
  const stored = async () =>
    (await apps.database.query<{ message: string }>('select message from ratchet.job_log order by 1')).map(
      ({ message }) => message,
    );
  const say = (text: string, { logger }: JobContext) => {
    logger.log(text);
    if (text === 'failed') throw new Error(text);
  };

  it('wait in memory while their table is locked, and do not block the connection for wakeups and rescues', async () => {
    let retain!: jest.Spied<PostgresJobStore['retain']>;
    const stopPatching = patchJobStores((store) => (retain = jest.spyOn(store, 'retain')));
    const { app, scheduler } = await apps.boot({ say }, { keepLogs: true }).finally(stopPatching);
    // Retention does wait for a locked table, once a round.
    await until(() => retain.mock.results.length > 0);
    await retain.mock.results[0]!.value;
    retain.mockRestore();
    const append = jest.spyOn(connectionOf(app).jobs, 'appendLogs');
    const client = await apps.database.connect();
    await client.query('begin; lock table ratchet.job_log');
    const beganMs = performance.now();
    await scheduler.enqueueNamed('say', 'late');
    await until(() => append.mock.results.length > 0);
    await expect(append.mock.results[0]!.value).rejects.toThrow('lock timeout');
    // The connection's own lock_timeout.
    expect(performance.now() - beganMs).toBeLessThan(5_000);
    await client.query('rollback');
    await until(async () => (await stored()).length === 1);
  });

  it('are deleted by retention with their job, and not earlier', async () => {
    const { app, scheduler } = await apps.boot({ say }, { keepLogs: true, maxRetries: 0 });
    const ids: string[] = [];
    for (const text of ['succeeded', 'failed', 'deleted by hand']) {
      const job = await scheduler.enqueueNamed('say', text);
      await job.result().catch(() => {});
      expect(await scheduler.logs(job.id)).toHaveLength(1);
      ids.push(job.id);
    }
    await apps.database.query('delete from ratchet.job_history where id = $1', [ids[2]]);
    expect(await scheduler.logs(ids[2]!)).toEqual([]);
    await app.close();
    const store = createStore(apps.database.url);
    const after = async (days: number, historyDays: number, historyBytes?: number) => {
      store.travel(days * DAY_MS);
      await store.retain({
        historyMs: historyDays * DAY_MS,
        historyBytes,
        executionMs: 90 * DAY_MS,
        deadLetterMs: 30 * DAY_MS,
      });
      return stored();
    };
    try {
      expect(await after(2, 7)).toHaveLength(3);
      expect(await after(2, 7, 1)).toEqual(['deleted by hand', 'failed']);
      expect(await after(8, 7)).toEqual(['failed']);
      expect(await after(31, 90)).toEqual([]);
    } finally {
      await store.close();
    }
  });

  it.each(['succeeded', 'failed'])(
    'are deleted in statements of bounded size, for %s jobs with many log lines',
    async (text) => {
      const { app, scheduler } = await apps.boot({ say }, { keepLogs: true, maxRetries: 0 });
      await Promise.allSettled(
        [1, 2, 3].map(async () => (await scheduler.enqueueNamed('say', text)).result()),
      );
      await app.close();
      await apps.database.query(`
      insert into ratchet.job_log
      select job_id, claim_seq, generate_series(2, ${MAX_DELETED_ROWS - 1}), gap, at, execution, node, level, message from ratchet.job_log;
      create function short() returns trigger language plpgsql as
        'begin assert (select count(*) from gone) <= ${MAX_DELETED_ROWS}; return null; end';
      create trigger short after delete on ratchet.job_log referencing old table as gone execute function short()`);
      const store = createStore(apps.database.url);
      try {
        store.travel(2 * DAY_MS);
        // By size, so that the sweep leaves them alone.
        const ages = {
          historyMs: 7 * DAY_MS,
          historyBytes: 1,
          executionMs: 7 * DAY_MS,
          deadLetterMs: DAY_MS,
        };
        expect((await store.retain(ages)).failed).toBeUndefined();
        expect((await stored()).length).toBe(0);
      } finally {
        await store.close();
        await apps.database.query('drop function short cascade');
      }
    },
  );

  it('escape characters that the database encoding lacks', async () => {
    const latin = await createTestDatabase('LATIN1');
    const { app, scheduler } = await apps.boot(
      { say: (_, ctx) => say('Łó', ctx) },
      { keepLogs: true, connection: latin.url },
    );
    const job = await scheduler.enqueueNamed('say');
    await job.result();
    expect(await scheduler.logs(job.id)).toMatchObject([{ message: '\\u{141}ó' }]);
    await app.close();
    await latin.drop();
  });
});
