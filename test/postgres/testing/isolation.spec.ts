// @heartbeat-thread: Some of these tests depend on heartbeats.
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, type Type } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { JobScheduler, RatchetModule, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { Apps, ended } from '../../support/module/app.js';
import { DatabaseKit, ListKit, MemoryKit } from '../../support/testing/app.js';
import { Failures, Family, Greet, Jobs, Script, Slow } from '../../support/testing/jobs.js';

const PROVIDERS = [Jobs, Failures, Script];
const payload = { name: 'Ana' };
const fail = (): Promise<never> => Promise.reject(new Error('down'));

@Injectable()
class Hourly {
  @Recurring({ every: '1h' }, { id: 'hourly', overlap: 'allow' })
  run(): void {}
}

@Injectable()
class Daily {
  @Recurring('@daily', { id: 'daily' })
  run(): void {}
}

describe('manualRatchet on a shared database', () => {
  const kit = new DatabaseKit();
  const workers = new Apps();

  beforeAll(() => kit.open());
  afterEach(async () => {
    await workers.closeAll();
    await kit.clear();
  });
  afterAll(() => kit.close());

  const storeAsApp = async (provider: Type): Promise<void> => {
    const imports = [RatchetModule.forRoot({ connection: kit.database.url })];
    await workers.boot({ imports, providers: [provider] });
    await workers.closeAll();
  };

  it('runs only its own jobs, their children and their failure handlers, behind 500 jobs of another app', async () => {
    const other = await kit.boot(PROVIDERS);
    await other.scheduler.enqueueMany(
      Greet,
      Array.from({ length: 500 }, () => ({ payload })),
    );
    await other.scheduler.enqueue(Greet, payload, { delay: '5h' });
    const { app, scheduler, tester } = await kit.boot(PROVIDERS);
    await expect(tester.runNext()).rejects.toThrow('This application has not enqueued any job');
    app.get(Script).act = fail;
    await scheduler.enqueue(Family, { children: 1 });
    await scheduler.enqueue(Greet, payload, { maxRetries: 0 });
    const ran = await tester.drain({ within: '1d' });
    expect(ran.map(({ name }) => name)).toEqual(['family', 'greet', 'family', 'greet#failed']);
    const aheadMs = Number(await tester.now()) - Number(await other.tester.now());
    expect(Math.round(aheadMs / 3_600_000)).toBe(24);
    expect(await scheduler.count({ status: 'pending' })).toBe(501);
  });

  it('fires only the schedules that it has created', async () => {
    const schedule = { job: Greet, every: '1h' } as const;
    const other = await kit.boot(PROVIDERS);
    await other.app.get(RecurringScheduler).create({ ...schedule, id: 'left', payload: { name: 'left' } });
    const { app, tester } = await kit.boot(PROVIDERS);
    await app.get(RecurringScheduler).create({ ...schedule, id: 'own', payload });
    expect(await tester.drain({ within: '90m' })).toMatchObject([{ payload }]);
    expect(await app.get(RecurringScheduler).occurrences('left')).toEqual([]);
  });

  it('does not catch up on occurrences that were missed since an earlier test run', async () => {
    await storeAsApp(Hourly);
    await kit.database.query(
      `update ratchet.schedule set next_at = next_at - interval '24 hours', anchor_at = anchor_at - interval '24 hours'`,
    );
    const { tester } = await kit.boot([Hourly]);
    expect(await tester.drain({ within: '90m' })).toHaveLength(1);
  });

  it('starts its schedules from now, however far an earlier app travelled', async () => {
    await storeAsApp(Daily);
    for (let run = 0; run < 2; run += 1) {
      const { app, tester } = await kit.boot([Daily]);
      await tester.fire('daily');
      expect(await tester.drain({ within: '2d' })).toHaveLength(3);
      await tester.fire('daily');
      await app.close();
    }
  });

  it('starts its schedules from now after an earlier app was never closed', async () => {
    const killed = await kit.boot([Daily]);
    await killed.tester.advance('3d');
    await kit.database.query(`update ratchet.node set heartbeat_at = now() - interval '1 hour'`);
    const { tester } = await kit.boot([Daily]);
    expect(await tester.drain({ within: '2d' })).toHaveLength(2);
  });

  it('keeps the schedule state and jobs that a stopped application has left', async () => {
    await storeAsApp(Daily);
    const other = await workers.boot({
      imports: [RatchetModule.forRoot({ connection: kit.database.url, worker: false })],
    });
    const schedules = other.get(RecurringScheduler);
    await schedules.trigger('daily');
    await schedules.pause('daily');
    const before = await schedules.get('daily');
    const { app, tester } = await kit.boot([Daily]);
    await tester.advance('1h');
    await app.close();
    expect(await schedules.get('daily')).toEqual(before);
    expect(await other.get(JobScheduler).count({ status: 'pending' })).toBe(1);
  });

  it('does not reset a schedule that another test is using', async () => {
    const { tester } = await kit.boot([Daily]);
    await tester.advance('1d');
    await (await kit.boot([Daily])).app.close();
    expect(await tester.drain({ within: '1d' })).toHaveLength(2);
  });

  it('does not change the schedule of a live node', async () => {
    const imports = [RatchetModule.forRoot({ connection: kit.database.url })];
    const worker = await workers.boot({ imports, providers: [Hourly] });
    const schedules = worker.get(RecurringScheduler);
    const before = await schedules.get('hourly');
    const { app, tester } = await kit.boot([Hourly]);
    await tester.advance('3h');
    await app.close();
    expect(await schedules.get('hourly')).toEqual(before);
    expect(await schedules.occurrences('hourly')).toEqual([]);
    expect(await worker.get(JobScheduler).count({})).toBe(0);
  });

  it('explains that an idempotency key belongs to an earlier run, and frees the key at clear()', async () => {
    const keyed = { idempotencyKey: 'once' };
    const earlier = await kit.boot(PROVIDERS, { nodeId: 'earlier' });
    await earlier.scheduler.enqueue(Greet, payload, keyed);
    await earlier.tester.runNext();
    await earlier.app.close();
    const { scheduler, tester } = await kit.boot(PROVIDERS);
    await scheduler.enqueue(Greet, payload, keyed);
    await expect(tester.runNext()).rejects.toThrow(/created no job.*earlier test run.*clear\(\)/);
    await tester.clear();
    await scheduler.enqueue(Greet, payload, keyed);
    expect(await tester.drain()).toHaveLength(1);
  });

  it("runs the jobs of other apps with jobs: 'all'", async () => {
    const { id } = await (await kit.boot(PROVIDERS)).scheduler.enqueue(Greet, payload);
    const imports = [RatchetModule.forRoot({ connection: kit.database.url })];
    const app = await workers.boot({ imports, providers: PROVIDERS }, (builder) =>
      manualRatchet(builder, { jobs: 'all' }),
    );
    expect(await RatchetTester.of(app).drain()).toMatchObject([{ id }]);
    expect(() => manualRatchet(Test.createTestingModule({}), { jobs: 'any' as never })).toThrow(
      /jobs.*"any"/,
    );
  });

  it('names the node that took its job', async () => {
    const { scheduler, tester } = await kit.boot(PROVIDERS);
    const job = await scheduler.enqueue(Greet, payload);
    const imports = [RatchetModule.forRoot({ connection: kit.database.url, nodeId: 'dev-server' })];
    const worker = await workers.boot({ imports, providers: PROVIDERS });
    await ended(worker, job.id);
    await expect(tester.runNext()).rejects.toThrow(`Job "greet" (${job.id}) was taken by node "dev-server"`);
  });

  it('clears the jobs of other apps only with all: true', async () => {
    const other = await kit.boot(PROVIDERS);
    await other.scheduler.enqueue(Greet, payload);
    const { tester } = await kit.boot(PROVIDERS);
    await tester.clear();
    expect(await other.tester.enqueued()).toHaveLength(1);
    await tester.clear({ all: true });
    expect(await other.tester.enqueued()).toEqual([]);
  });
});

describe.each([new ListKit(), new MemoryKit(), new DatabaseKit()])('clear(), with $name', (kit) => {
  beforeAll(() => kit.open());
  afterAll(() => kit.close());

  it('removes ended, running and pending jobs, and their keys', async () => {
    const { app, scheduler, tester } = await kit.boot(PROVIDERS);
    await scheduler.enqueue(Greet, payload, { idempotencyKey: 'once' });
    await tester.runNext();
    app.get(Script).act = fail;
    await scheduler.enqueue(Greet, payload, { maxRetries: 0 });
    await tester.runNext();
    await scheduler.enqueue(Greet, payload, { businessKey: 'one' });
    await scheduler.enqueue(Slow);
    const run = tester.runNext(Slow);

    await tester.clear();

    expect(await run).toMatchObject({ outcome: 'released' });
    expect(await scheduler.count({})).toBe(0);
    const again = await scheduler.enqueue(Greet, payload, { idempotencyKey: 'once', businessKey: 'one' });
    expect(await tester.drain()).toMatchObject([{ id: again.id }]);
  });
});
