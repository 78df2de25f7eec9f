import { describe, expect, it } from '@jest/globals';
import { defineSignal, type JobContext, type JobScheduler } from 'nestjs-ratchet';
import { PostgresApps } from '../support/postgres-apps.js';
import { until } from '../support/until.js';
import { DatabaseKit, ListKit } from '../testing/app.js';
import { startInKit, useKit } from './flows.js';
import { bootFlow, hasLeft } from './support.js';

const Tick = defineSignal<number>('tick');

const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index);

/** Takes signals of the job's own key, one after the other. */
async function takeTicks(ctx: JobContext, count: number): Promise<unknown[]> {
  const taken: unknown[] = [];
  for (const index of upTo(count)) taken.push(await ctx.waitForSignal(`tick ${index}`, Tick.for(ctx.jobId)));
  return taken;
}

describe.each([new ListKit(), new DatabaseKit()])('the signals of one key in $name', (kit) => {
  useKit(kit);

  async function start(handler: (ctx: JobContext) => Promise<unknown>) {
    const flow = await startInKit(kit, handler);
    const send = async (...ticks: number[]): Promise<void> => {
      for (const tick of ticks) await flow.scheduler.signal(Tick, tick, { key: flow.id, id: tick });
      await flow.tester.drain();
    };
    return { ...flow, send };
  }

  it('are taken in order, and a repeat of an id is skipped however long ago the id was taken', async () => {
    const { send, finish } = await start((ctx) => takeTicks(ctx, 32));
    await send(...upTo(30).flatMap((tick) => [tick, tick]));
    await send(0, 29, 30);
    await send(30, 1, 31);
    expect(await finish()).toMatchObject({ result: upTo(32) });
  });

  it('go to parallel waits in the order of the calls, one each', async () => {
    const { send, finish } = await start((ctx) =>
      Promise.all(upTo(20).map((index) => ctx.waitForSignal(`tick ${index}`, Tick.for(ctx.jobId)))),
    );
    await send(0, 0, 1, 2);
    await send(...upTo(20));
    expect(await finish()).toMatchObject({ result: upTo(20) });
  });

  it('are not used up by a waitForAny that another signal has ended', async () => {
    const { send, finish, scheduler, id } = await start(async (ctx) => {
      const waits = { own: Tick.for(ctx.jobId), other: Tick.for(`other ${ctx.jobId}`) };
      const taken: unknown[] = [];
      for (const index of upTo(3)) taken.push((await ctx.waitForAny(`any ${index}`, waits)).value);
      return taken;
    });
    await send();
    await scheduler.signal(Tick, 7, { key: `other ${id}` });
    await send(0, 1);
    expect(((await finish())?.result as number[]).toSorted()).toEqual([0, 1, 7]);
  });
});

describe('on a node', () => {
  const apps = new PostgresApps();

  it('a signal whose transaction commits late is taken, although later signals were taken before', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => takeTicks(ctx, 4));
    const job = await start();
    const transaction = await apps.database.connect();
    await transaction.query('begin');
    await scheduler.signal(Tick, 0, { key: job.id, transaction });
    for (const tick of [1, 2]) await scheduler.signal(Tick, tick, { key: job.id });
    await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'tick 2'));
    await transaction.query('commit');
    await scheduler.signal(Tick, 3, { key: job.id });
    expect(await job.result()).toEqual([1, 2, 0, 3]);
  });

  it('a repeat of an id that commits late is skipped, although it was sent first', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => takeTicks(ctx, 2));
    const job = await start();
    const transaction = await apps.database.connect();
    await transaction.query('begin');
    await scheduler.signal(Tick, 0, { key: job.id, id: 'same', transaction });
    await scheduler.signal(Tick, 1, { key: job.id, id: 'same' });
    await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'tick 1'));
    await transaction.query('commit');
    await scheduler.signal(Tick, 2, { key: job.id });
    expect(await job.result()).toEqual([1, 2]);
  });

  it('a wait with since takes an old signal, although an earlier wait has taken a newer one', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => [
      await ctx.waitForSignal('new', Tick.for('key')),
      await ctx.waitForSignal('old', Tick.for('key', { since: '1h' })),
    ]);
    await scheduler.signal(Tick, 0, { key: 'key' });
    await apps.database.query(`update ratchet.signal set at = at - interval '1 minute'`);
    const job = await start();
    await scheduler.signal(Tick, 1, { key: 'key' });
    expect(await job.result()).toEqual([1, 0]);
  });

  describe('the rows that the server reads', () => {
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
