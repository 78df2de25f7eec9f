/**
 * Tests what a node does after a database failover. Each test loses exactly one kind of write, which a real standby
 * cannot be made to do. The test removes the rows and ends the generation (the period between two restarts or
 * failovers) in one transaction, as a promotion would. test/chaos/failover.spec.ts uses real standbys.
 */
// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { defineJob, fromPg, type JobContext, type JobScheduler, type RatchetAbort } from 'nestjs-ratchet';
import pg from 'pg';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { measured, scrape, valuesOf } from '../../behaviour/metrics/scrape.js';
import { aborted, milestones, outcomesOf } from '../../behaviour/steps/flows.js';
import { bootFlow } from '../../behaviour/steps/support.js';
import { bootTenantApp, CLS } from '../../behaviour/steps/tenant-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const Child = defineJob('child');
const DroppedChild = defineJob('dropped', { history: 'drop' });
const LATER = { delay: '1h' } as const;
const PROMOTION = `update ratchet.generation set timeline = '00000000';`;
const MAX_INT4 = 2 ** 31 - 1;

const failOver = (loss = ''): Promise<unknown> =>
  apps.database.query(`do $$ begin ${loss} delete from ratchet.live_generation; end $$`);
const wentBack = (): string[] => apps.lines(/went back in time/);

/** Runs `before`, then a failover with that loss, then a last step. Returns how often `before` was reached. */
async function runThrough(before: (ctx: JobContext, scheduler: JobScheduler) => Promise<unknown>, loss = '') {
  const { mark, after } = milestones();
  let executions = 0;
  const flow = await bootFlow(apps, async (ctx) => {
    executions += 1;
    await before(ctx, flow.scheduler);
    mark('before');
    await after('failover');
  });
  const job = await flow.start();
  await after('before');
  await failOver(loss);
  mark('failover');
  await job.result();
  return { executions, id: job.id, scheduler: flow.scheduler };
}

describe('a running job after a failover', () => {
  it.each<[string, Parameters<typeof runThrough>[0], string]>([
    ['the record of its step', (ctx) => ctx.step('a', () => 1), 'delete from ratchet.step;'],
    [
      'the end of its started step',
      (ctx) => ctx.step('a', () => 1, { compensate: () => 0 }),
      `update ratchet.step set state = 'open', value = null, answer_no = null;`,
    ],
    [
      'the note that it owes an undo',
      (ctx) => ctx.step('a', () => 1, { compensate: () => 0 }),
      'update ratchet.job set undo = null;',
    ],
    ['the end of its wait', (ctx) => ctx.sleep('nap', 0), `delete from ratchet.step where kind = 'wait';`],
    [
      'its child',
      (ctx) => ctx.enqueue(Child, undefined, LATER),
      `delete from ratchet.job where name = 'child';`,
    ],
    [
      'a job that it enqueued through the scheduler',
      (_, scheduler) => scheduler.enqueue(Child, undefined, LATER),
      `delete from ratchet.job where name = 'child';`,
    ],
    [
      'its claim',
      () => Promise.resolve(),
      'update ratchet.job set status = 0, claim_seq = 0, bucket = null, begun_at = null, executions = 0;',
    ],
  ])(
    'runs again without counting a failure or a crash when %s is lost, and the loss is logged once',
    async (_, before, loss) => {
      const { executions, id, scheduler } = await runThrough(before, loss);
      expect(executions).toBe(2);
      expect(await scheduler.get(id)).toMatchObject({ status: 'succeeded', failures: 0, crashes: 0 });
      expect(wentBack()).toHaveLength(1);
      expect((await scheduler.diagnose()).map(({ code }) => code)).toContain('database_lost_commits');
    },
  );

  it('runs again when only a heartbeat of its node is lost', async () => {
    const { mark, after } = milestones();
    const handler = (_: JobContext, did: (what: string) => string) => (
      mark(did('started')),
      after('failover')
    );
    const { app, start, done } = await bootFlow(apps, handler, { options: { heartbeat: { grace: '3s' } } });
    const job = await start();
    await after('started');
    await app.get(EngineEvents, { strict: false }).next('beat');
    // The lock keeps a heartbeat that is under way from landing between the two generations.
    await failOver(`lock table ratchet.node; update ratchet.node set heartbeat_at = started_at;`);
    mark('failover');
    await job.result();
    expect(done).toEqual(['started', 'started']);
    expect(wentBack()).toHaveLength(1);
  });

  it('runs again when its child is lost, although many enqueues have reached the new primary first', async () => {
    const { mark, after } = milestones();
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      await ctx.enqueue(Child, undefined, LATER);
      mark(did('enqueued'));
      await after('busy');
    });
    const job = await start();
    await after('enqueued');
    // No failover is shorter than this. The generation stays until the enqueues are done, so that no check comes first.
    const outageEndsMs = performance.now() + 500;
    await apps.database.query(`delete from ratchet.job where name = 'child'`);
    await until(() => performance.now() > outageEndsMs);
    for (let count = 0; count < 40; count += 1) await scheduler.enqueue(Child, undefined, LATER);
    await failOver();
    mark('busy');
    await job.result();
    expect(done).toEqual(['enqueued', 'enqueued']);
  });

  it('keeps running when all of its writes survived', async () => {
    const { executions, scheduler } = await runThrough(async (ctx, scheduler) => {
      await ctx.step('a', () => 1, { compensate: () => 0 });
      await ctx.sleep('nap', 0);
      await ctx.enqueue(Child, undefined, LATER);
      await scheduler.enqueue(DroppedChild, undefined, LATER);
      await scheduler.enqueueNamed('dropped', {}, LATER);
    }, `delete from ratchet.job where name = 'dropped';`);
    expect(executions).toBe(1);
    expect(apps.lines(/went back in time|cannot confirm/)).toEqual([]);
    expect((await scheduler.diagnose()).map(({ code }) => code)).not.toContain('database_lost_commits');
  });

  it('keeps running when a job that its process enqueued is missing because it was discarded', async () => {
    const { executions } = await runThrough(async (_ctx, scheduler) => {
      const { id } = await scheduler.enqueue(Child, undefined, LATER);
      await scheduler.cancel(id);
      await scheduler.discard(id);
    });
    expect([executions, wentBack()]).toEqual([1, []]);
  });

  it('runs again after a promotion without a synchronous standby, because rows of the app may be lost', async () => {
    const { executions, id, scheduler } = await runThrough((ctx) => ctx.step('a', () => 1), PROMOTION);
    expect(executions).toBe(2);
    expect(await scheduler.get(id)).toMatchObject({ failures: 0, crashes: 0 });
    expect(apps.lines(/may have gone back in time/)).toHaveLength(1);
    expect((await scheduler.diagnose()).map(({ code }) => code)).not.toContain('database_lost_commits');
  });

  it('keeps running after a promotion when the old primary closed its sessions cleanly', async () => {
    const { executions } = await runThrough(async (ctx) => {
      await ctx.step('a', () => 1);
      await apps.database.query(
        `select pg_terminate_backend(pid, 5000) from pg_stat_activity
          where datname = current_database() and application_name like 'ratchet/%' and state = 'idle'`,
      );
    }, PROMOTION);
    expect(executions).toBe(1);
    expect(apps.lines(/back in time/)).toEqual([]);
  });

  it('uses no retry, and is not undone, when its transactional step throws because the connection was lost', async () => {
    let hasFailedOver = false;
    const policy = { maxRetries: 0 };
    const pool = new pg.Pool({ connectionString: apps.database.url });
    const handler = async (ctx: JobContext, did: (what: string) => string): Promise<void> => {
      await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
      const reserve = async (): Promise<void> => {
        if (hasFailedOver) return void did('reserve');
        hasFailedOver = true;
        await failOver();
        throw new Error('could not reserve: Connection terminated unexpectedly');
      };
      await ctx.step('reserve', reserve, { transactional: true, maxRetries: 0 });
    };
    const options = { handlerTransactions: fromPg(pool) };
    const { start, scheduler, done } = await bootFlow(apps, handler, { policy, options });
    const { id } = await start();
    await until(async () => {
      const job = await scheduler.get(id);
      if (job?.status === 'pending') await scheduler.reschedule(id, { delay: 0 }).catch(() => undefined);
      return job?.endedAt !== undefined;
    }).finally(() => pool.end());
    expect(await scheduler.get(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(done).toEqual(['charge', 'reserve']);
  });

  it('runs again when a child without history is missing, but the log does not say that commits were lost', async () => {
    const { executions, id, scheduler } = await runThrough(
      (ctx) => ctx.enqueue(DroppedChild, undefined, LATER),
      `delete from ratchet.job where name = 'dropped';`,
    );
    expect(executions).toBe(2);
    expect(await outcomesOf(scheduler, id)).toEqual(['released', 'succeeded']);
    expect(wentBack()).toEqual([]);
    expect(apps.lines(/cannot confirm that the writes of 1 running job survived/)).toHaveLength(1);
  });

  it('repeats a step whose surrounding transaction lost its commit', async () => {
    const { mark, after } = milestones();
    const app = await bootTenantApp(apps, CLS, async (ctx, { inTransaction, insert }) => {
      await inTransaction(() => ctx.step('debit', () => insert('debit')));
      mark('debited');
      await after('failover');
      await inTransaction(() => ctx.step('credit', () => insert('credit')));
    });
    const job = await app.start();
    await after('debited');
    await failOver('delete from ratchet.step_commit; delete from entry;');
    mark('failover');
    await job.result();
    expect((await app.rows()).map((row) => /debit|credit/.exec(JSON.stringify(row))?.[0])).toEqual([
      'debit',
      'credit',
    ]);
  });

  it('is aborted with the reason "lost" at the next heartbeat, although it writes nothing and the node has no free slot', async () => {
    const reasons: unknown[] = [];
    const handler = async (ctx: JobContext): Promise<void> => {
      await ctx.step('a', () => 1);
      if (reasons.push('started') > 1) return;
      await aborted(ctx.signal);
      reasons.push((ctx.signal.reason as RatchetAbort).reason);
    };
    const options = { concurrency: 1, heartbeat: { grace: '3s' } } as const;
    const job = await (await bootFlow(apps, handler, { options })).start();
    await until(() => reasons.length === 1);
    await failOver('delete from ratchet.step;');
    await job.result();
    expect(reasons).toEqual(['started', 'lost', 'started']);
  });
});

describe('the metric ratchet_database_lossy_failovers_total', () => {
  it('counts a failover only when the failover lost a commit', async () => {
    const METRIC = 'database_lossy_failovers_total';
    const losses = ['', 'delete from ratchet.step;'];
    const handler = async (_: unknown, ctx: JobContext): Promise<void> => {
      await ctx.step('a', () => 1);
      const loss = losses.shift();
      if (loss !== undefined) await failOver(loss);
    };
    const { app, scheduler } = await apps.boot({ flow: handler }, {}, measured());
    await (await scheduler.enqueueNamed('flow', null)).result();
    expect(valuesOf(await scrape(app))[METRIC] ?? 0).toBe(0);
    await (await scheduler.enqueueNamed('flow', null)).result();
    expect(valuesOf(await scrape(app))[METRIC]).toBe(1);
  });
});

describe('the sequence of node epochs and lock tokens', () => {
  it('jumps at a failover even when the role has only USAGE on it', async () => {
    const role = `uses_sequence_${String(process.pid)}`;
    const next = async (): Promise<number> =>
      Number((await apps.database.query<{ n: string }>(`select nextval('ratchet.node_epoch') as n`))[0]?.n);
    const before = await next();
    await failOver();
    await apps.database.query(`do $$ begin
      create role ${role};
      grant usage on schema ratchet to ${role};
      grant usage on all sequences in schema ratchet to ${role};
      grant select, insert, update, delete on all tables in schema ratchet to ${role};
      set local role ${role};
      perform ratchet.enter_generation(0);
      reset role;
      drop owned by ${role};
      drop role ${role};
    end $$`);
    expect(await next()).toBeGreaterThan(before + 1_000_000);
  });
});

describe('ctx.claimSeq', () => {
  async function bootSnoozer(policy = {}) {
    const seen: number[] = [];
    const flow = await bootFlow(apps, (ctx) => (seen.push(Number(ctx.claimSeq)), ctx.snooze('1h')), {
      policy,
    });
    const { id } = await flow.start();
    const isParked = async (count: number): Promise<boolean> =>
      seen.length === count && (await flow.scheduler.get(id))?.status !== 'running';
    await until(() => isParked(1));
    const claimAgain = async (): Promise<number> => {
      const count = seen.length + 1;
      await flow.scheduler.reschedule(id, { delay: 0 });
      await until(() => isParked(count));
      return seen.at(-1)!;
    };
    return { first: seen[0], claimAgain };
  }

  it.each([
    ['without limits', {}],
    ['with a limit', { concurrency: { limit: 1 } }],
  ])(
    'of a job %s counts from 1, jumps at a failover, and still fits an integer column',
    async (_, policy) => {
      const { first, claimAgain } = await bootSnoozer(policy);
      expect([first, await claimAgain()]).toEqual([1, 2]);
      await failOver('update ratchet.job set claim_seq = 0;');
      const jumped = await claimAgain();
      expect(jumped).toBeGreaterThan(2);
      expect(jumped).toBeLessThan(MAX_INT4);
      expect(await claimAgain()).toBe(jumped + 1);
    },
  );

  it('does not repeat for a job that has been claimed millions of times', async () => {
    const { claimAgain } = await bootSnoozer();
    await apps.database.query('update ratchet.job set claim_seq = 5000000');
    const lost = await claimAgain();
    await failOver('update ratchet.job set claim_seq = 5000000;');
    expect(await claimAgain()).toBeGreaterThan(lost);
  });

  it('does not repeat when the start of a generation is lost in a second failover', async () => {
    const { claimAgain } = await bootSnoozer();
    await failOver();
    const lost = await claimAgain();
    await failOver(
      `update ratchet.job set claim_seq = 1; update ratchet.generation set number = 0, began_at = now() - interval '1 minute';`,
    );
    expect(await claimAgain()).toBeGreaterThan(lost);
  });
});
