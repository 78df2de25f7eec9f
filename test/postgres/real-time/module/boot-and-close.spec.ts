import { once } from 'node:events';
import { describe, expect, it } from '@jest/globals';
import { Test } from '@nestjs/testing';
import { fromPg, type JobContext, RatchetRuntime } from 'nestjs-ratchet';
import pg from 'pg';
import { until } from '../../../chaos/chaos-fixture.js';
import { createFlakyNetwork } from '../../../support/flaky-network.js';
import { PostgresApps } from '../../../support/postgres-apps.js';
import { tookMs } from '../../../support/time.js';

const apps = new PostgresApps();
const never = (): Promise<never> => new Promise(() => {});

describe('the shutdown of an app', () => {
  async function closeWith(
    count: number,
    work: (payload: never, context: JobContext) => unknown,
  ): Promise<void> {
    const { app, scheduler } = await apps.boot(
      { work },
      { concurrency: count, buckets: 2, drainTimeout: 200 },
    );
    await Promise.all(Array.from({ length: count }, () => scheduler.enqueueNamed('work', {})));
    await until(async () => app.get(RatchetRuntime).running === count);
    // A disk on which a commit takes its time.
    await apps.database.query(`
      create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.003); return new; end $$;
      create trigger slow before update on ratchet.execution for each row execute function slow()`);
    await app.close();
    expect(
      await apps.database.query('select from ratchet.job where status = 0 and crashes = 0'),
    ).toHaveLength(count);
  }

  it('releases 800 running jobs without a false warning', async () => {
    await closeWith(800, (_, { signal }) => once(signal, 'abort'));
    expect(apps.lines(/counts as a crash|is still running|Aborted the handlers.* \(0 running/)).toEqual([]);
    expect(await apps.database.query('select from ratchet.node')).toEqual([]);
  });

  it('logs one line for all handlers that ignore their signal', async () => {
    await closeWith(50, never);
    expect(apps.lines(/ctx\.signal/)).toEqual([expect.stringContaining('Jobs.work (50)')]);
  });

  it.each([true, false])(
    'drains within drainTimeout plus 2 s, and then closes within 2 s, while an enqueue waits for an unresponsive database (worker: %s)',
    async (worker) => {
      const network = await createFlakyNetwork(apps.database.url);
      const { app, scheduler } = await apps.boot(
        { work: never },
        { connection: network.url, drainTimeout: 500, worker },
      );
      await scheduler.enqueueNamed('work', {});
      network.swallow();
      const enqueued = scheduler.enqueueNamed('work', {}).catch(() => 'refused');
      const runtime = app.get(RatchetRuntime);
      const closed = app.close();
      expect(await tookMs(runtime.drained())).toBeLessThan(2_500);
      expect(await tookMs(closed)).toBeLessThan(2_000);
      expect(await enqueued).toBe('refused');
      await network.close();
    },
  );

  it('drains within 2 s of the timeout while a transactional step and a deferred function hang on a silent database', async () => {
    const network = await createFlakyNetwork(apps.database.url);
    const pool = new pg.Pool({ connectionString: network.url });
    pool.on('connect', (client) => client.on('error', () => {})).on('error', () => {});
    let isInStep = false;
    const work = async (_payload: unknown, ctx: JobContext): Promise<void> => {
      ctx.defer(never);
      await ctx.step('hang', () => ((isInStep = true), never()), { transactional: true });
    };
    const { app, scheduler } = await apps.boot(
      { work },
      { connection: network.url, handlerTransactions: fromPg(pool), drainTimeout: 500 },
    );
    await scheduler.enqueueNamed('work', {});
    await until(async () => isInStep);
    network.swallow();

    const drainMs = await tookMs(app.get(RatchetRuntime).drain());
    const closeMs = await tookMs(app.close());

    await network.close();
    expect(drainMs).toBeLessThanOrEqual(500 + 2_000);
    expect(closeMs).toBeLessThanOrEqual(2_000);
  });

  it('ends within drainTimeout plus 2 s while the node is still registering', async () => {
    const network = await createFlakyNetwork(apps.database.url);
    const root = apps.module({ work: never }, { connection: network.url, drainTimeout: 500 });
    const app = await Test.createTestingModule({ imports: [root] }).compile();
    network.swallow();
    const booted = app.init();
    await until(async () => app.get(RatchetRuntime).state === 'starting');
    expect(await tookMs(app.close())).toBeLessThan(2_500);
    await booted;
    await network.close();
  });
});
