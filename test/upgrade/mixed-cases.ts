/** A real node of the last release creates the schema, and keeps running while a new node migrates the schema and joins it. */
import { type ChildProcess, fork } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import * as ratchet from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { compileRelease, hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { runShellScript } from '../support/mongodb/shell.js';
import { until } from '../support/until.js';
import { type AppDatabase } from './app-database.mjs';
import { defineMixedApp } from './mixed-app.mjs';

/** @param openEmpty - creates a database without Ratchet's schema, which `close` drops. */
export function describeMixedNodes(store: string, openEmpty: () => Promise<AppDatabase>): void {
  const title = `a node of the last release and a new node on ${store}`;
  (hasRelease(LAST_RELEASE) ? describe : describe.skip)(title, () => describeCases(store, openEmpty));
}

function describeCases(store: string, openEmpty: () => Promise<AppDatabase>): void {
  const apps = new Apps();
  const errors: unknown[] = [];
  let database: AppDatabase;
  let oldNode: ChildProcess;
  let mixed: ReturnType<typeof defineMixedApp>;
  let scheduler: ratchet.JobScheduler;
  let buckets: ratchet.RatchetBuckets;
  let library: string;

  function startOldNode(logged = errors): Promise<void> {
    oldNode = fork(new URL('mixed-node.mjs', import.meta.url), [database.url, library], { execArgv: [] });
    return new Promise((resolve, reject) => {
      oldNode.on('message', ({ error }: { error?: string }) => (error ? logged.push(error) : resolve()));
      oldNode.on('close', () => reject(new Error(`The old node did not start. ${logged.join('\n')}`)));
    });
  }

  function bootNew(options: Pick<ratchet.RatchetSettings, 'context' | 'worker'> = {}) {
    const imports = [
      ratchet.RatchetModule.forRoot({ ...mixed.options, ...database.ownConnection(), ...options }),
    ];
    const logger = { log() {}, warn() {}, error: (message: unknown) => void errors.push(message) };
    return apps.boot({ imports, providers: [mixed.Handlers] }, (builder) => builder.setLogger(logger));
  }

  beforeAll(async () => {
    ({ library } = compileRelease(LAST_RELEASE, `mixed-${store}`));
    database = await openEmpty();
    await startOldNode();
    mixed = defineMixedApp(ratchet, database, 'new');
    const app = await bootNew();
    scheduler = app.get(ratchet.JobScheduler);
    buckets = app.get(ratchet.RatchetBuckets);
    await until(() => app.get(ratchet.RatchetEncryption).status()?.writes === 'encrypted');
  }, 120_000);
  afterAll(async () => {
    oldNode.kill('SIGKILL');
    await apps.closeAll();
    await database.close();
    expect(errors).toEqual([]);
  }, 60_000);

  async function callsOf(...ids: string[]): Promise<string[]> {
    const calls = (await database.calls()).filter(({ job }) => ids.includes(job));
    return calls.map(({ release, name }) => `${release}: ${name}`);
  }

  it.each([
    ['old', 'new'],
    ['new', 'old'],
  ])(
    'a parent on the %s node gets the result of its child on the %s node, in its context',
    async (lane, childLane) => {
      const job = await mixed.tenant.run('acme', () =>
        scheduler.enqueue(mixed.jobs.Parent, { childLane }, { lane }),
      );
      expect(await job.result()).toEqual([{ release: childLane, tenant: 'acme', payload: { from: lane } }]);
    },
  );

  it('run the jobs of an ordered key one at a time and in their order', async () => {
    const lanes = ['old', 'new', 'new', 'old', 'old', 'new'];
    await Promise.all(['old', 'new'].map((lane) => buckets.pauseLane(lane)));
    const jobs = [];
    for (const [no, lane] of lanes.entries())
      jobs.push(await scheduler.enqueue(mixed.jobs.Ordered, { no }, { lane }));
    await Promise.all(['old', 'new'].map((lane) => buckets.resumeLane(lane)));
    await Promise.all(jobs.map((job) => job.result()));
    expect(await callsOf(...jobs.map(({ id }) => id))).toEqual(
      lanes.flatMap((lane, no) => [`${lane}: begin ${no}`, `${lane}: end ${no}`]),
    );
  });

  it('merge their debounced calls into one job', async () => {
    const ids: unknown[] = [];
    for (const [no, lane] of ['new', 'old', 'new', 'old'].entries())
      ids.push(await (await scheduler.enqueue(mixed.jobs.Debouncer, { no }, { lane })).result());
    expect(new Set(ids).size).toBe(1);
    const id = ids[0] as string;
    await scheduler.reschedule(id, { delay: 0 });
    expect(await scheduler.handle(id).result()).toEqual({ release: 'old', payload: { no: 3 } });
  });

  it.each([
    ['old', 'new'],
    ['new', 'old'],
  ])("continue and undo each other's steps, in a job that begins on the %s node", async (first, second) => {
    const job = await scheduler.enqueue(mixed.jobs.Relay, {}, { lane: first });
    for (const [leg, [from, to]] of (
      [
        [first, second],
        [second, first],
      ] as const
    ).entries()) {
      await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === `baton ${leg}`));
      await until(async () => (await scheduler.get(job.id))?.status === 'waiting');
      await buckets.moveLane(from, to);
      await scheduler.signal(mixed.Baton, 'go', { key: job.id });
    }
    await expect(job.result()).rejects.toThrow('failed on purpose');
    expect(await callsOf(job.id)).toEqual([
      `${first}: leg 0`,
      `${second}: leg 1`,
      `${first}: leg 2`,
      `${first}: undo ${first} 2`,
      `${first}: undo ${second} 1`,
      `${first}: undo ${first} 0`,
    ]);
  });

  // The cases above need the old node, which this case kills.
  it('the new node rescues the job of the old node when that node is killed', async () => {
    const job = await scheduler.enqueue(mixed.jobs.Echo, { hangsOn: 'old' }, { lane: 'old' });
    await until(async () => (await callsOf(job.id)).length > 0);
    oldNode.kill('SIGKILL');
    await until(async () => (await scheduler.get(job.id))?.status === 'pending');
    await buckets.moveLane('old', 'new');
    expect(await job.result()).toMatchObject({ release: 'new' });
    expect(await scheduler.get(job.id)).toMatchObject({ crashes: 1, executions: 2 });
  });

  it("the old node runs a tenant's encrypted job after the rollback in docs/upgrading.md", async () => {
    const page = readFileSync(new URL('../../docs/upgrading.md', import.meta.url), 'utf8');
    const [, sql = '', script = ''] = /## Rolling back.*?Run `(.*?)`.*?```js(.*?)```/s.exec(page) ?? [];
    await apps.closeAll();
    const app = await bootNew({
      context: { capture: () => undefined, run: (_saved, _ctx, next) => next(), tenant: 'id' },
    });
    await until(() => app.get(ratchet.RatchetMonitor).snapshot().waitingFeatures === undefined);
    const { id } = await app
      .get(ratchet.JobScheduler)
      .forTenant('acme')
      .enqueue(mixed.jobs.Parent, { childLane: 'old' }, { lane: 'old' });
    await apps.closeAll();
    await expect(startOldNode([])).rejects.toThrow(database.query ? `"${sql}"` : 'lacks: tenant.');

    await (database.query?.(sql) ?? runShellScript(database.url, script));
    await startOldNode();
    const reader = await bootNew({ worker: false });
    expect(await reader.get(ratchet.JobScheduler).handle(id).result()).toEqual([
      { release: 'old', tenant: { id: 'acme' }, payload: { from: 'old' } },
    ]);
  }, 60_000);
}
