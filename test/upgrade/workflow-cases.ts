/** Jobs with steps that a release left under way (workflows.mjs) finish correctly after the upgrade, on any store. */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import * as ratchet from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase, type Call } from './app-database.mjs';
import { type Fixture } from './fixtures.js';
import { defineWorkflows } from './workflows.mjs';

/** The hashes of two step names, as version 0.2.0 writes them into idempotency keys. */
const HASHES = { b: '3e23e8160039594a33894f6564e1b134', c: '2e7d2c03a9507ae265ecf5b5356885a5' };

export function describeWorkflows(fixture: Fixture): void {
  const apps = new Apps();
  const errors: unknown[] = [];
  let database: AppDatabase;
  let scheduler: ratchet.JobScheduler;
  let Go: ratchet.SignalDefinition<string>;

  beforeAll(async () => {
    database = await fixture.open(['ratchet']);
    const workflows = defineWorkflows(ratchet, database, 'new');
    const metadata = {
      imports: [
        ratchet.RatchetModule.forRoot({
          ...database.options,
          lanes: workflows.lanes,
          heartbeat: { interval: '500ms', grace: '2s' },
          poll: { burst: '50ms', min: '50ms', max: '500ms' },
        }),
      ],
      providers: [workflows.Handlers],
    };
    const logger = { log() {}, warn() {}, error: (message: unknown) => void errors.push(message) };
    const app = await apps.boot(metadata, (builder) => builder.setLogger(logger));
    scheduler = app.get(ratchet.JobScheduler);
    Go = workflows.Go;
  }, 60_000);
  afterAll(async () => {
    await apps.closeAll();
    await database.close();
    expect(errors).toEqual([]);
  }, 60_000);

  /** In the order of their enqueue. */
  async function idsOf(tag: string): Promise<string[]> {
    return (await scheduler.find({ tag })).jobs.map(({ id }) => id).reverse();
  }

  const idOf = async (tag: string): Promise<string> => (await idsOf(tag))[0]!;
  const resultOf = (id: string): Promise<unknown> => scheduler.handle(id).result();
  const callsOf = async (...ids: string[]): Promise<Call[]> =>
    (await database.calls()).filter(({ job }) => ids.includes(job));

  /** The steps and compensations that ran after the upgrade, in their order. */
  async function newCallsOf(id: string): Promise<string[]> {
    return (await callsOf(id)).filter(({ release }) => release === 'new').map(({ name }) => name);
  }

  async function keysOf(id: string, name: string): Promise<string[]> {
    return (await callsOf(id)).filter((call) => call.name === name).map(({ key }) => key);
  }

  async function endOf(id: string): Promise<ratchet.JobInfo | undefined> {
    await resultOf(id).catch(() => undefined);
    return scheduler.get(id);
  }

  it('a job whose sleep is over continues after its recorded steps, with idempotency keys in the released format', async () => {
    const id = await idOf('sleep');
    expect(await resultOf(id)).toEqual(['old a', true, 'new b']);
    expect(await newCallsOf(id)).toEqual(['b']);
    expect(await keysOf(id, 'b')).toEqual([`${id}:b`]);
  });

  it('a job whose sleep is not over still waits, and a cancel undoes its steps since ctx.commit()', async () => {
    const id = await idOf('long sleep');
    const { executions } = (await scheduler.get(id))!;
    await database.wake(id);
    await until(async () => {
      const job = await scheduler.get(id);
      return job?.status === 'waiting' && job.executions > executions;
    });
    await scheduler.cancel(id);
    expect(await endOf(id)).toMatchObject({ status: 'canceled' });
    expect(await newCallsOf(id)).toEqual(['undo old c', 'undo old b']);
  });

  it('a loop over signals receives no earlier signal again, and ignores a repeated signal id', async () => {
    for (const id of [2, 3, 4]) await scheduler.signal(Go, `new ${id}`, { key: 'signals', id });
    expect(await resultOf(await idOf('signals'))).toEqual(['old 1', 'old 2', 'new 3', 'new 4']);
  });

  it('a signal from before the upgrade reaches a wait that begins after it', async () => {
    expect(await resultOf(await idOf('early signal'))).toBe('old');
  });

  it('waitForAny ends by its signal or by its timer', async () => {
    await scheduler.signal(Go, 'new', { key: 'signal or timer' });
    expect(await resultOf(await idOf('signal or timer'))).toEqual({ key: 'go', value: 'new' });
    expect(await resultOf(await idOf('timer or signal'))).toEqual({ key: 'late', value: null });
  });

  it('steps that were waiting for a retry run once more, each with its original idempotency key', async () => {
    const id = await idOf('long retry');
    const names = ['charge', 'charge:1', 'charge card #2 (50%)', 'charge café'];
    expect(await resultOf(id)).toEqual(names.map((name) => `new ${name}`));
    for (const name of names) expect(await keysOf(id, name)).toEqual([`${id}:${name}`, `${id}:${name}`]);
  });

  it('a step that was interrupted runs again with its original idempotency key', async () => {
    const id = await idOf('cut off');
    expect(await resultOf(id)).toEqual(['old a', 'new b']);
    expect(await newCallsOf(id)).toEqual(['b']);
    expect(await keysOf(id, 'b')).toEqual([`${id}:b`, `${id}:b`]);
  });

  it('parallel steps replay their recorded results and failures, and waiting branches continue', async () => {
    const id = await idOf('parallel');
    // The job is replayed once more after this step, with records of both releases.
    await until(
      async () => (await newCallsOf(id)).length > 0 && (await scheduler.get(id))?.status === 'waiting',
    );
    await scheduler.signal(Go, 'new', { key: 'parallel' });
    expect(await resultOf(id)).toEqual(['old a', 'old b', 'StepFailedError', 'new d', 'new']);
    expect(await newCallsOf(id)).toEqual(['d']);
  });

  it.each(['undo cut off', 'undo at a retry', 'undo failed'])(
    'an undo continues at the unfinished compensation, with its original idempotency key (%s)',
    async (tag) => {
      const id = await idOf(tag);
      if (tag === 'undo failed') await scheduler.redrive(id);
      const job = await endOf(id);
      expect(job).toMatchObject({
        status: 'failed',
        error: expect.stringMatching(/^\[UNRECOVERABLE].*out of stock/),
      });
      expect(await newCallsOf(id)).toEqual(['undo old b', 'undo old a']);
      expect(await keysOf(id, 'undo old b')).toEqual([`${id}:@undo b`, `${id}:@undo b`]);
    },
  );

  it('a job that was undone and redriven before the upgrade keeps the keys of its second run', async () => {
    const id = await idOf('redriven');
    expect(await resultOf(id)).toEqual(['old a', 'new b', 'new c']);
    expect(await newCallsOf(id)).toEqual(['b', 'c']);
    const keyOf = (name: 'b' | 'c'): string =>
      fixture.hasHashedKeys ? `${id}.1.${HASHES[name]}` : `${id}:${name}:1`;
    expect(await keysOf(id, 'b')).toEqual([keyOf('b'), keyOf('b')]);
    // The old node might have been cut off in this step, which leaves no record.
    expect(await keysOf(id, 'c')).toEqual([keyOf('c')]);
  });

  it('a job that was undone before the upgrade starts over with a new key when it is redriven', async () => {
    const id = await idOf('undone');
    await scheduler.redrive(id);
    expect(await resultOf(id)).toBe('new a');
    expect(new Set(await keysOf(id, 'a')).size).toBe(2);
  });

  it('a parent gets the results of children that ended before and after the upgrade', async () => {
    const id = await idOf('batch');
    expect(await resultOf(id)).toEqual(['old a', ['old a', true, 'new b'], ['old a', 'new b']]);
    const { jobs } = await scheduler.find({ parentId: id });
    const calls = await Promise.all(jobs.map((child) => newCallsOf(child.id)));
    expect(calls.sort()).toEqual([[], ['b'], ['b']]);
  });

  it('a cancel of a parent undoes its waiting child, and then the parent', async () => {
    const id = await idOf('canceled batch');
    await scheduler.cancel(id);
    expect(await endOf(id)).toMatchObject({ status: 'canceled' });
    const { jobs } = await scheduler.find({ parentId: id });
    expect(jobs).toMatchObject([{ status: 'canceled' }]);
    const calls = (await callsOf(id, jobs[0]!.id)).filter(({ release }) => release === 'new');
    expect(calls.map(({ name }) => name)).toEqual(['undo old c', 'undo old b', 'undo old a']);
  });

  it('a batch without a parent job finishes', async () => {
    const { jobs } = await scheduler.find({ name: 'upgrade.workflow' });
    const child = jobs.find(({ parentId }) => parentId && !jobs.some(({ id }) => id === parentId));
    expect(await scheduler.batch(child!.parentId!).result()).toMatchObject({ total: 2, succeeded: 2 });
  });

  it.each(['behind a sleep', 'behind a signal'])(
    'the jobs of an ordered queue run in their order, after the waiting job at its head (%s)',
    async (tag) => {
      const ids = await idsOf(tag);
      if (tag === 'behind a signal') await scheduler.signal(Go, 'new', { key: 'gate' });
      await Promise.all(ids.map(resultOf));
      const calls = await callsOf(...ids);
      expect(calls.map(({ job, release, name }) => `job ${ids.indexOf(job)}: ${release} ${name}`)).toEqual([
        'job 0: old a',
        'job 0: new b',
        'job 1: new a',
        'job 2: new a',
      ]);
    },
  );
}
