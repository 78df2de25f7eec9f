// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { describe, expect, it } from '@jest/globals';
import { type JobContext, type JobScheduler } from 'nestjs-ratchet';
import { bootFlow, hasLeft } from '../../behaviour/steps/support.js';
import { takeTicks, Tick, upTo } from '../../behaviour/steps/ticks.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

describe('a job with many waits', () => {
  const apps = new PostgresApps();

  describe('the rows that PostgreSQL reads', () => {
    const WAITS = 400;
    /** A cost that grows with the square of the waits reads at least 200 rows for each. */
    const MAX_ROWS_PER_WAIT = 100;

    /** Runs a job whose signals are all there when it goes on. Returns its result and the rows read for each wait. */
    async function measure(
      handler: (ctx: JobContext) => Promise<unknown>,
      send: (scheduler: JobScheduler, jobId: string, tick: number) => Promise<unknown>,
    ) {
      const { app, start, scheduler } = await bootFlow(apps, handler);
      const job = await start();
      await hasLeft(scheduler, job);
      await scheduler.pause(job.id);
      for (const tick of upTo(WAITS)) await send(scheduler, job.id, tick);
      await scheduler.resume(job.id);
      const result = await job.result();
      // A session reports its counts when it ends.
      await app.close();
      const sessions = `select from pg_stat_activity
                         where datname = current_database() and backend_type = 'client backend' and application_name <> 'ratchet-test'`;
      await until(async () => (await apps.database.query(sessions)).length === 0);
      const [counted] = await apps.database.query<{ rows: number }>(
        `select sum(seq_tup_read + idx_tup_fetch)::int as rows from pg_stat_user_tables
          where relname like 'step%' or relname = 'signal'`,
      );
      return { result, rowsPerWait: counted!.rows / WAITS };
    }

    it('stay few for each signal in a long loop over one key', async () => {
      const { result, rowsPerWait } = await measure(
        (ctx) => takeTicks(ctx, WAITS),
        (scheduler, key, tick) => scheduler.signal(Tick, tick, { key }),
      );
      expect(result).toEqual(upTo(WAITS));
      expect(rowsPerWait).toBeLessThan(MAX_ROWS_PER_WAIT);
    });

    it('stay few for each wait in a Promise.all over many waits', async () => {
      const { result, rowsPerWait } = await measure(
        (ctx) => Promise.all(upTo(WAITS).map((key) => ctx.waitForSignal(`tick ${key}`, Tick.for(key)))),
        (scheduler, _, tick) => scheduler.signal(Tick, tick, { key: tick }),
      );
      expect(result).toEqual(upTo(WAITS));
      expect(rowsPerWait).toBeLessThan(MAX_ROWS_PER_WAIT);
    });
  });
});
