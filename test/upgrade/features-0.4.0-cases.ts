/** The jobs that use what version 0.4.0 added (features-0.4.0.mjs) finish correctly after the upgrade, on any store. */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import * as ratchet from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase } from './app-database.mjs';
import {
  defineFeatures,
  defineLeftBehind,
  type FixtureApp,
  INSTANCE,
  LEFT_BEHIND,
} from './features-0.4.0.mjs';
import { type Fixture } from './fixtures.js';

const QUICK = {
  heartbeat: { interval: '500ms', grace: '2s' },
  poll: { burst: '50ms', min: '50ms', max: '500ms' },
} as const;

/** Loads one instance of the fixture. `boot` replaces the running process with another. */
function useInstance(fixture: Fixture, name: string, define: (database: AppDatabase) => FixtureApp) {
  const apps = new Apps();
  const errors: unknown[] = [];
  let database: AppDatabase;
  beforeAll(async () => {
    database = await fixture.open([name]);
  }, 60_000);
  afterAll(async () => {
    await apps.closeAll();
    await database.close();
    expect(errors).toEqual([]);
  }, 60_000);

  async function boot(more: Pick<ratchet.RatchetSettings, 'worker' | 'lanes' | 'serveLanes'>) {
    await apps.closeAll();
    const { options, Handlers } = define(database);
    const imports = [
      ratchet.RatchetModule.forRoot({ ...options, ...database.ownConnection(), ...QUICK, ...more }),
    ];
    const logger = { log() {}, warn() {}, error: (message: unknown) => void errors.push(message) };
    const providers = more.worker === false ? [] : [Handlers];
    const app = await apps.boot({ imports, providers }, (builder) => builder.setLogger(logger));
    return app.get(ratchet.RatchetInstances).get(name);
  }
  async function callsOf(jobs: readonly { id: string }[]): Promise<string[]> {
    const calls = (await database.calls()).filter(({ job }) => jobs.some(({ id }) => id === job));
    return calls.map(({ release, name: label, key }) => `${release}: ${label} ${key}`.trim());
  }
  return { boot, callsOf };
}

/** Returns the jobs with this tag, oldest first. */
async function tagged(
  scheduler: Pick<ratchet.JobScheduler, 'find'>,
  tag: string,
): Promise<ratchet.JobInfo[]> {
  return (await scheduler.find({ tag })).jobs.toSorted((one, other) => one.id.localeCompare(other.id));
}

export function describeRepairs(fixture: Fixture): void {
  const { boot, callsOf } = useInstance(fixture, INSTANCE, (database) =>
    defineFeatures(ratchet, database, 'new'),
  );
  let scheduler: ratchet.JobScheduler;
  beforeAll(async () => {
    ({ scheduler } = await boot({ lanes: { moved: {} }, serveLanes: ['default', 'moved'] }));
  }, 60_000);

  const resultOf = ({ id }: ratchet.JobInfo): Promise<unknown> => scheduler.handle(id).result();

  async function expectToGiveWay(outdated: ratchet.JobInfo, later: ratchet.JobInfo): Promise<void> {
    await expect(resultOf(outdated)).rejects.toMatchObject({ code: 'JOB_CANCELED' });
    expect(await scheduler.get(outdated.id)).toMatchObject({ cancelReason: `superseded by ${later.id}` });
  }

  it('a held workflow continues on code that fits again, and repeats no step', async () => {
    const jobs = await tagged(scheduler, 'held');
    expect(await resultOf(jobs[0]!)).toBe('new');
    expect(await callsOf(jobs)).toEqual(['old: charge', 'new: ship']);
    expect(await scheduler.get(jobs[0]!.id)).toMatchObject({ failures: 0 });
  });

  it('a held workflow stays held on code that does not fit', async () => {
    const jobs = await tagged(scheduler, 'still held');
    const { id } = jobs[0]!;
    await until(async () => (await scheduler.get(id))!.scheduledAt > new Date());
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'steps_changed' });
    expect(await scheduler.get(id)).toMatchObject({ failures: 0 });
    expect(await callsOf(jobs)).toEqual(['old: charge']);
  });

  it('the redrive of a parent runs only the failed child of its batch again', async () => {
    const [parent] = await tagged(scheduler, 'parent');
    await scheduler.redrive(parent!.id);
    expect(await resultOf(parent!)).toEqual([
      { release: 'old', no: 1 },
      { release: 'new', no: 2 },
    ]);
  });

  it('a debounced job that has given way still names the later job', async () => {
    const [outdated, later] = await tagged(scheduler, 'gave way');
    await expectToGiveWay(outdated!, later!);
    expect(await resultOf(later!)).toEqual({ release: 'old', no: 2 });
  });

  it('a debounced job gives way to the later job when its retry is due', async () => {
    const jobs = await tagged(scheduler, 'retried');
    await expectToGiveWay(jobs[0]!, jobs[1]!);
    await resultOf(jobs[1]!);
    expect(await callsOf(jobs)).toEqual(['old: retried 1', 'new: retried 2']);
  });

  it('a resumed debounced job gives way to the job that succeeded during its pause', async () => {
    const jobs = await tagged(scheduler, 'overtaken');
    await scheduler.resume(jobs[0]!.id);
    await expectToGiveWay(jobs[0]!, jobs[1]!);
    expect(await callsOf(jobs)).toEqual(['old: overtaken 1', 'old: overtaken 2']);
  });

  it('a resumed debounced job runs with the call that was merged into it during its pause', async () => {
    const [job] = await tagged(scheduler, 'merged');
    await scheduler.resume(job!.id);
    expect(await resultOf(job!)).toEqual({ release: 'new', no: 2 });
  });

  it('moved jobs run with their new lane and priority, in the order of their key', async () => {
    const jobs = await tagged(scheduler, 'moved');
    await Promise.all(jobs.map(resultOf));
    expect(await callsOf(jobs)).toEqual(['new: moved 1', 'new: moved 2', 'new: moved 3']);
    expect(jobs.map(({ lane, priority }) => `${lane} ${priority}`)).toEqual([
      'moved high',
      'moved high',
      'moved critical',
    ]);
  });
}

export function describeUnfinishedDeploy(fixture: Fixture): void {
  const { boot } = useInstance(fixture, LEFT_BEHIND, () => defineLeftBehind(ratchet, 'new'));
  const AS_ACME = { release: 'new', tenant: 'acme', context: { tenantId: 'acme' } };
  let worker: Promise<ratchet.RatchetInstance> | undefined;
  const withWorker = () => (worker ??= boot({ lanes: { later: {} }, serveLanes: ['default', 'later'] }));

  it("a tenant finds the job that the oldest release has created for the tenant's schedule, before any claim", async () => {
    const { scheduler } = await boot({ worker: false });
    expect(await tagged(scheduler.forTenant('acme'), 'fired')).toMatchObject([
      { tenant: 'acme', executions: 0 },
    ]);
  }, 60_000);

  it('reserved jobs run in their context', async () => {
    const { scheduler } = await withWorker();
    const [first, ...fromSql] = await tagged(scheduler, 'reserved');
    expect(await scheduler.handle(first!.id).result()).toEqual(AS_ACME);
    for (const { id } of fromSql)
      expect(await scheduler.handle(id).result()).toMatchObject({ tenant: 'acme' });
  }, 60_000);

  it('the running job of the dead node is rescued', async () => {
    const { scheduler } = await withWorker();
    const [job] = await tagged(scheduler, 'running');
    expect(await scheduler.handle(job!.id).result()).toEqual({ release: 'new' });
    expect(await scheduler.get(job!.id)).toMatchObject({ crashes: 1, executions: 2 });
  });

  it('the fired, the waiting and the next occurrences of a schedule run for its tenant', async () => {
    const { scheduler } = await withWorker();
    await until(async () => (await scheduler.count({ tag: 'fired' })) >= 3);
    for (const { id } of (await tagged(scheduler, 'fired')).slice(0, 3))
      expect(await scheduler.handle(id).result()).toEqual(AS_ACME);
  });

  it('a schedule still waits for its first date', async () => {
    const schedule = await (await withWorker()).get(ratchet.RecurringScheduler).get('not begun');
    expect(schedule!.from!.getTime()).toBeGreaterThan(Date.now());
    expect(schedule!.nextOccurrence).toEqual(schedule!.from);
  });
}
