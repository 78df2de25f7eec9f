/** The jobs that use what version 0.2.0 added (features.mjs) finish correctly after the upgrade, on any store. */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import * as ratchet from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase } from './app-database.mjs';
import { defineFeatures, INSTANCE, SECRET } from './features.mjs';
import { type Fixture } from './fixtures.js';

const QUICK = {
  heartbeat: { interval: '500ms', grace: '2s' },
  poll: { burst: '50ms', min: '50ms', max: '500ms' },
} as const;

export function describeFeatures(fixture: Fixture): void {
  const apps = new Apps();
  const errors: unknown[] = [];
  let database: AppDatabase;
  let features: ReturnType<typeof defineFeatures>;
  let instance: ratchet.RatchetInstance;
  let scheduler: ratchet.JobScheduler;
  let limits: ratchet.RatchetLimits;

  async function boot(archive?: ratchet.ArchiveJobs): Promise<void> {
    const imports = [
      { ...database.ownConnection(), serveLanes: ['spool'] },
      {
        ...features.options,
        ...database.ownConnection(),
        spool: { instance: 'default' },
        // The failed jobs are older than this. They stay only because the release has turned archiving on.
        retention: { deadLetter: '1h', archive },
      } as const,
    ].map((options) => ratchet.RatchetModule.forRoot({ ...options, ...QUICK }));
    const logger = { log() {}, warn() {}, error: (message: unknown) => void errors.push(message) };
    const app = await apps.boot({ imports, providers: [features.Handlers] }, (builder) =>
      builder.setLogger(logger),
    );
    instance = app.get(ratchet.RatchetInstances).get(INSTANCE);
    scheduler = instance.scheduler;
    limits = instance.get(ratchet.RatchetLimits);
  }

  beforeAll(async () => {
    database = await fixture.open(['ratchet', INSTANCE]);
    features = defineFeatures(ratchet, database, 'new');
    await boot();
  }, 60_000);
  afterAll(async () => {
    await apps.closeAll();
    await database.close();
    expect(errors).toEqual([]);
  }, 60_000);

  /** Returns the one job with this tag. The job of a failure handler has the tags of the failed job, and does not count. */
  async function the(tag: string): Promise<ratchet.JobInfo> {
    const jobs = (await scheduler.find({ tag })).jobs.filter(({ name }) => !name.endsWith('#failed'));
    expect(jobs).toHaveLength(1);
    return jobs[0]!;
  }

  const resultOf = async (tag: string): Promise<unknown> => scheduler.handle((await the(tag)).id).result();
  const echoOf = (label: string, more = {}) => ({
    release: 'new',
    tenant: 'acme',
    label,
    secret: SECRET,
    ...more,
  });
  const callsOf = async (name: string) => (await database.calls()).filter((call) => call.name === name);
  const releasesOf = async (name: string) => (await callsOf(name)).map(({ release }) => release);
  const breakerOf = async ({ name }: { name: string }, key: string) =>
    (await limits.get(name, { key })).breaker?.state;

  it('encrypted jobs run in their context, whichever data key they have', async () => {
    expect(await resultOf('first data key')).toEqual(echoOf('first data key'));
    expect(await resultOf('running')).toEqual(echoOf('running'));
    expect(await the('running')).toMatchObject({ crashes: 1, executions: 2 });
    expect(await resultOf('plain')).toEqual({ release: 'new', tenant: 'acme', label: 'plain' });
    expect(instance.get(ratchet.RatchetEncryption).status()).toMatchObject({
      writes: 'encrypted',
      problems: [],
    });
  });

  it('the encrypted values of jobs that had ended can be read', async () => {
    const ended = await the('ended');
    expect(ended).toMatchObject({
      payload: { secret: SECRET },
      metadata: { secret: SECRET },
      context: 'acme',
      result: echoOf('ended', { release: 'old' }),
    });
    expect(await scheduler.logs(ended.id)).toMatchObject([{ message: `old: ${SECRET}` }]);
    expect(await the('canceled')).toMatchObject({
      status: 'canceled',
      cancelReason: `canceled for ${SECRET}`,
    });
  });

  it('a failed job keeps its encrypted error, and its context when it is redriven', async () => {
    const failed = await the('failed');
    expect(failed.error).toContain(`refused ${SECRET}`);
    await scheduler.redrive(failed.id);
    expect(await resultOf('failed')).toEqual(echoOf('failed'));
  });

  it('a job continues with its encrypted steps and signal, and with the same hashed idempotency key', async () => {
    expect(await resultOf('steps')).toEqual([`old: ${SECRET}`, 'acme', SECRET]);
    expect(await releasesOf('first')).toEqual(['old']);
    const keys = (await callsOf('second')).map(({ key }) => key);
    expect(keys).toEqual([expect.stringContaining(`${(await the('steps')).id}.0.`), keys[0]]);
  });

  it('a job that has expired fails without running, and a job with more time runs', async () => {
    await expect(resultOf('expired')).rejects.toThrow('JOB_EXPIRED');
    expect(await callsOf('expired')).toEqual([]);
    expect(await resultOf('not expired')).toEqual(echoOf('not expired'));
  });

  if (fixture.file.endsWith('.sql'))
    it('a job that was enqueued from SQL runs', async () => {
      expect(await resultOf('from SQL')).toEqual({ release: 'new', label: 'from SQL' });
      expect(await the('from SQL')).toMatchObject({ expiresInMs: 20 * 3_600_000 });
    });

  it('a debounced job runs once with its last payload, and a new call is merged into a job that still waits', async () => {
    expect(await resultOf('debounced')).toEqual(echoOf('debounced', { revision: 2 }));
    const waiting = await the('still debounced');
    const payload = { label: 'still debounced', revision: 3 };
    const merged = await scheduler.enqueue(features.jobs.SlowlyDebounced, payload);
    expect([merged.id, merged.created]).toEqual([waiting.id, false]);
    await scheduler.reschedule(merged.id, { delay: 0 });
    expect(await merged.result()).toEqual({ release: 'new', ...payload });
  });

  it('the jobs of a chunk that was running run again, and so do jobs that waited for a chunk', async () => {
    await until(
      async () => (await scheduler.count({ name: features.jobs.Chunked, status: 'succeeded' })) === 6,
    );
    expect(await releasesOf('running chunk')).toEqual(['old', 'old', 'old', 'new', 'new', 'new']);
    expect(await releasesOf('later chunk')).toEqual(['new', 'new', 'new']);
  });

  it('a breaker whose hold is over closes after its trial, and another breaker stays open until it is resumed', async () => {
    const { ShortBreak, LongBreak } = features.jobs;
    expect(await resultOf('due for a trial')).toEqual(echoOf('due for a trial'));
    await until(async () => (await breakerOf(ShortBreak, 'due for a trial')) === 'closed');
    expect(await breakerOf(LongBreak, 'open breaker')).toBe('open');
    expect(await the('open breaker')).toMatchObject({ status: 'waiting', executions: 0 });
    await limits.resume(LongBreak.name, { key: 'open breaker' });
    expect(await resultOf('open breaker')).toEqual(echoOf('open breaker'));
  });

  it('a breaker adds a new failure to a failure from before the upgrade', async () => {
    const { LongBreak } = features.jobs;
    expect(await breakerOf(LongBreak, 'one failure')).toBe('closed');
    await scheduler.enqueue(LongBreak, { label: 'one failure', trouble: 'down' });
    await until(async () => (await breakerOf(LongBreak, 'one failure')) === 'open');
  });

  it("a key keeps its own numbers and its hold, and a dead node's kept permit is free", async () => {
    const { name } = features.jobs.Limited;
    expect(await resultOf('behind a kept permit')).toEqual(echoOf('kept permit'));
    expect(await limits.get(name, { key: 'own numbers' })).toMatchObject({ concurrency: 3 });
    expect(await the('held key')).toMatchObject({ status: 'waiting', executions: 0 });
    await limits.resume(name, { key: 'held key' });
    expect(await resultOf('held key')).toEqual(echoOf('held key'));
  });

  it('schedules keep their dates, their encrypted payload and their context', async () => {
    const recurring = instance.get(ratchet.RecurringScheduler);
    await until(async () => (await scheduler.count({ tag: 'has ended' })) > 0);
    expect(await resultOf('has ended')).toEqual(echoOf('has ended'));
    expect(await recurring.get('has ended')).toMatchObject({ ended: true, nextOccurrence: undefined });
    const { from, nextOccurrence } = (await recurring.get('not begun'))!;
    expect(from!.getTime()).toBeGreaterThan(Date.now());
    expect(nextOccurrence!.getTime()).toBeGreaterThanOrEqual(from!.getTime());
    expect(await callsOf('not begun')).toEqual([]);
  });

  it('the entries of a spool are moved, except an entry that has a receipt', async () => {
    for (const label of ['moved', 'in a transport'])
      await scheduler.restore((await callsOf(`entry: ${label}`))[0]!.key);
    expect(await resultOf('in a transport')).toEqual(echoOf('in a transport'));
    await until(async () => (await scheduler.count({ tag: 'in the spare' })) > 0);
    expect(await resultOf('in the spare')).toEqual(echoOf('in the spare'));
    expect(await scheduler.count({ tag: 'moved' })).toBe(0);
    expect(await releasesOf('moved')).toEqual(['old']);
  });

  // This case is last, because it deletes the failed jobs.
  it('an expired job is kept until a node archives it, and arrives decrypted', async () => {
    const { id } = await the('archived');
    await apps.closeAll();
    const archived: ratchet.ArchivedJob[] = [];
    await boot((jobs) => void archived.push(...jobs));
    await until(async () => (await scheduler.get(id)) === undefined);
    expect(archived.find((job) => job.id === id)).toMatchObject({
      status: 'failed',
      payload: { secret: SECRET },
    });
  });
}
