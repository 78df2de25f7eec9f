/** A real node of the last release creates the schema, and keeps running while a new node migrates the schema and joins it. */
import { type ChildProcess, fork } from 'node:child_process';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import * as ratchet from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { compileRelease, hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { until } from '../support/until.js';
import { type AppDatabase } from './app-database.mjs';
import { type Call, defineMixedApp, type Reply } from './mixed-app.mjs';

/** @param openEmpty - creates a database without Ratchet's schema, which `close` drops. */
export function describeMixedNodes(store: string, openEmpty: () => Promise<AppDatabase>): void {
  for (const [kind, options] of Object.entries({ first: {}, safer: { defaults: '0.4' } }))
    (hasRelease(LAST_RELEASE) ? describe : describe.skip)(
      `a node of the last release with its ${kind} defaults and a new node on ${store}`,
      () => describeCases(`mixed-${kind}-${store}`, options, openEmpty),
    );
}

function describeCases(folder: string, oldOptions: object, openEmpty: () => Promise<AppDatabase>): void {
  const apps = new Apps();
  const errors: unknown[] = [];
  const warnings: unknown[] = [];
  let limits: ratchet.RatchetLimits;
  let database: AppDatabase;
  let oldNode: ChildProcess;
  let mixed: ReturnType<typeof defineMixedApp>;
  let scheduler: ratchet.JobScheduler;
  let buckets: ratchet.RatchetBuckets;
  let library: string;

  function startOldNode(): Promise<void> {
    oldNode = fork(
      new URL('mixed-node.mjs', import.meta.url),
      [database.url, library, JSON.stringify(oldOptions)],
      {
        execArgv: [],
      },
    );
    return new Promise((resolve, reject) => {
      oldNode.on('message', ({ error }: { error?: string }) => (error ? errors.push(error) : resolve()));
      oldNode.on('close', () => reject(new Error(`The old node did not start. ${errors.join('\n')}`)));
    });
  }

  function bootNew(
    options: Pick<
      ratchet.RatchetSettings,
      'worker' | 'nodeId' | 'lanes' | 'serveLanes' | 'drainTimeout'
    > = {},
  ) {
    const imports = [
      ratchet.RatchetModule.forRoot({ ...mixed.options, ...database.ownConnection(), ...options }),
    ];
    const logger = {
      log() {},
      warn: (message: unknown) => void warnings.push(message),
      error: (message: unknown) => void errors.push(message),
    };
    return apps.boot({ imports, providers: [mixed.Handlers] }, (builder) => builder.setLogger(logger));
  }

  beforeAll(async () => {
    ({ library } = compileRelease(LAST_RELEASE, folder));
    database = await openEmpty();
    await startOldNode();
    mixed = defineMixedApp(ratchet, database, 'new');
    const app = await bootNew();
    scheduler = app.get(ratchet.JobScheduler);
    buckets = app.get(ratchet.RatchetBuckets);
    limits = app.get(ratchet.RatchetLimits);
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
      const tenant = { id: 'acme' };
      const job = await mixed.tenant.run(tenant, () =>
        scheduler.enqueue(mixed.jobs.Parent, { childLane }, { lane }),
      );
      expect(await job.result()).toEqual([{ release: childLane, tenant, payload: { from: lane } }]);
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

  it('run moved jobs with their new lane and priority, and keep the order of a key', async () => {
    const parked = { lane: 'parked' };
    await buckets.pauseLane(parked.lane);
    const caller = scheduler.forTenant('moved');
    const others = [
      await caller.enqueue(mixed.jobs.Hourly, {}, parked),
      await scheduler.enqueue(mixed.jobs.Echo, {}, parked),
    ];
    const lanes = ['old', 'new', 'old'];
    const jobs = await scheduler.enqueueMany(
      mixed.jobs.Ordered,
      lanes.map((_, no) => ({ payload: { no } })),
      parked,
    );
    for (const no of [2, 1, 0])
      await scheduler.move(jobs[no]!.id, { lane: lanes[no], priority: no ? 'critical' : 'low' });
    await scheduler.move(parked, { lane: 'old', priority: 'high' });
    await Promise.all([...jobs, ...others].map((job) => job.result()));
    expect(await callsOf(...jobs.map(({ id }) => id))).toEqual(
      lanes.flatMap((lane, no) => [`${lane}: begin ${no}`, `${lane}: end ${no}`]),
    );
    for (const { id } of others)
      expect(await scheduler.get(id)).toMatchObject({ lane: 'old', priority: 'high' });
  });

  it('leave a job with a cost to the new node, which also charges a job of the old node and warns about that node', async () => {
    const left = await scheduler.enqueue(mixed.jobs.Priced, { tokens: 50 }, { lane: 'old' });
    const call = { job: 'Priced', options: { lane: 'new' } } as const;
    const { id = '' } = await (await scheduler.enqueue(mixed.jobs.Caller, call, { lane: 'old' })).result();
    expect(await scheduler.handle(id).result()).toMatchObject({ release: 'new' });
    await scheduler.move(left.id, { lane: 'new' });
    expect(await left.result()).toMatchObject({ release: 'new' });
    // Each node stores its own declaration from time to time, and that of the old node has no cost.
    await bootNew({ nodeId: 'declares', lanes: {}, serveLanes: ['failures'] }).then(async (app) => {
      await until(async () => (await limits.get('mixed.priced')).usedCost === 80);
      await app.close();
    });
    expect(warnings).toContainEqual(
      expect.stringMatching(/Node "old" has a handler for the job "mixed.priced"/),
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

  it('the old node runs neither the undo of an interrupted job nor its waiting successor', async () => {
    const options = { lane: 'old', businessKey: 'interrupted', onConflict: 'interrupt' } as const;
    const old = await scheduler.enqueue(mixed.jobs.Relay, {}, options);
    await until(async () => (await scheduler.get(old.id))?.status === 'waiting');
    const next = await scheduler.enqueue(mixed.jobs.Relay, {}, options);
    await (await scheduler.enqueue(mixed.jobs.Echo, {}, { lane: 'old', priority: 'lowest' })).result();
    expect(await callsOf(old.id, next.id)).toEqual(['old: leg 0']);

    await scheduler.move({ id: [old.id, next.id] }, { lane: 'new' });
    await until(async () => (await scheduler.get(next.id))?.status === 'waiting');
    expect(await callsOf(old.id, next.id)).toEqual(['old: leg 0', 'new: undo old 0', 'new: leg 0']);
    await scheduler.abandon(next.id);
  });

  it('the old node runs a fork, and undoes only the steps that the fork has not copied', async () => {
    const { id } = await scheduler.enqueue(mixed.jobs.Relay, {}, { lane: 'old' });
    await until(async () => (await scheduler.get(id))?.status === 'waiting');
    await scheduler.abandon(id);
    const job = await scheduler.fork(id, { from: 'baton 0' });
    for (const baton of ['first', 'second']) await scheduler.signal(mixed.Baton, baton, { key: job.id });
    await expect(job.result()).rejects.toThrow('failed on purpose');
    expect(await callsOf(job.id)).toEqual(['old: leg 1', 'old: leg 2', 'old: undo old 2', 'old: undo old 1']);
  });

  describe.each([
    ['old', 'new'],
    ['new', 'old'],
  ])('when the %s node goes first', (first, second) => {
    /** Makes the call in a handler on that node. Returns the handle's fields, or the code of the error. */
    async function callOn(lane: string, call: Call, tenant?: string): Promise<Reply> {
      const caller = tenant ? scheduler.forTenant(tenant) : scheduler;
      return (await caller.enqueue(mixed.jobs.Caller, call, { lane })).result();
    }

    const later = { lane: 'new', delay: '1h' } as const;

    it('the other node respects its idempotency key and its business key', async () => {
      const once = { job: 'Echo', options: { ...later, idempotencyKey: first } } as const;
      const { id } = await callOn(first, once);
      expect(await callOn(second, once)).toEqual({ id, created: false });

      const keyed = (onConflict: 'reject' | 'return' | 'replace') =>
        ({ job: 'Echo', options: { ...later, businessKey: first, onConflict } }) as const;
      const holder = await callOn(first, keyed('reject'));
      expect(await callOn(second, keyed('reject'))).toEqual({ code: 'BUSINESS_KEY_HELD' });
      expect(await callOn(second, keyed('return'))).toEqual({ id: holder.id, created: false });
      const heir = await callOn(second, keyed('replace'));
      expect(await scheduler.get(holder.id!)).toMatchObject({ status: 'canceled' });
      expect(await callOn(first, keyed('return'))).toEqual({ id: heir.id, created: false });
    });

    it('the new node neither returns nor replaces a job of another name', async () => {
      const businessKey = `shared ${first}`;
      const holder = await callOn(first, { job: 'Failing', options: { ...later, businessKey } });
      for (const onConflict of ['return', 'replace'] as const)
        expect(await callOn('new', { job: 'Echo', options: { ...later, businessKey, onConflict } })).toEqual({
          code: 'BUSINESS_KEY_HELD',
        });
      expect(await scheduler.cancel(holder.id!)).toBe(true);
    });

    it.each(['old', 'new'])(
      'both nodes show the same ctx.idempotencyKey for the job of a tenant that the %s node has enqueued',
      async (enqueuer) => {
        const options = { lane: first, idempotencyKey: `${first} ${enqueuer}` };
        const keysOf = async (tenant: string, lane: string): Promise<string[]> => {
          const id = (await callOn(lane, { job: 'Failing', options }, tenant)).id!;
          await until(async () => (await scheduler.get(id))?.failures === 1);
          await scheduler.move(id, { lane: second });
          await scheduler.reschedule(id, { delay: 0 });
          await expect(scheduler.handle(id).result()).rejects.toThrow(`down on ${second}`);
          return (await database.calls()).flatMap(({ job, key }) => (job === id ? key : []));
        };
        const [acme, globex] = [await keysOf('acme', enqueuer), await keysOf('globex', 'new')];
        expect([acme, globex]).toEqual([
          [acme[0], acme[0]],
          [globex[0], globex[0]],
        ]);
        expect(new Set([acme[0], globex[0], '']).size).toBe(3);
      },
    );

    it('the other node respects the keys that a tenant or a webhook has taken for a job without perTenant', async () => {
      for (const tenant of ['acme', undefined])
        for (const key of [
          { idempotencyKey: `${tenant} ${first}` },
          { businessKey: `${tenant} ${first}`, onConflict: 'return' as const },
        ]) {
          const call = { job: 'Echo', options: { ...later, ...key } } as const;
          const { id } = await callOn(first, call, tenant);
          expect(await callOn(second, call, 'acme')).toEqual({ id, created: false });
          expect(await callOn('new', call, 'globex')).toMatchObject({ created: tenant !== undefined });
        }
    });

    it("a tenant's debounced job from one node runs on the other, with the last payload", async () => {
      const ids: unknown[] = [];
      const caller = scheduler.forTenant(`debounce ${first}`);
      for (const [no, lane] of [first, second].entries())
        ids.push(await (await caller.enqueue(mixed.jobs.Debouncer, { no }, { lane })).result());
      const lanes = [second, first];
      // The new node merges its call into the old node's job. The old node does not know the tenant's own queue.
      const isMerged = first === 'old';
      expect(ids[0] === ids[1]).toBe(isMerged);
      for (const [no, id] of [...(ids as string[]).entries()].slice(isMerged ? 1 : 0)) {
        await scheduler.move(id, { lane: lanes[no] });
        await until(async () => {
          await scheduler.reschedule(id, { delay: 0 });
          return (await scheduler.get(id))?.status === 'succeeded';
        });
        expect(await scheduler.handle(id).result()).toMatchObject({ release: lanes[no], payload: { no } });
      }
    });

    it("the other node uses the job's last retry, and the failure handler runs once", async () => {
      const job = await scheduler.enqueue(mixed.jobs.Failing, {}, { lane: first });
      await until(async () => (await scheduler.get(job.id))?.failures === 1);
      await buckets.moveLane(first, second);
      await scheduler.reschedule(job.id, { delay: 0 });
      await expect(job.result()).rejects.toThrow(`down on ${second}`);
      expect(await callsOf(job.id)).toEqual([`${first}: fail`, `${second}: fail`]);
      await until(async () => (await scheduler.count({ parentId: job.id })) > 0);
      const { jobs } = await scheduler.find({ parentId: job.id });
      expect(jobs).toHaveLength(1);
      expect(await scheduler.handle(jobs[0]!.id).result()).toContain(`down on ${second}`);
    });

    it("the other node respects its tenant's keys, and gives another tenant its own keys", async () => {
      for (const key of [
        { idempotencyKey: `own ${first}` },
        { businessKey: `own ${first}`, onConflict: 'return' as const },
      ]) {
        const call = { job: 'Scoped', options: { ...later, ...key } } as const;
        const { id } = await callOn(first, call, 'acme');
        expect(await callOn(second, call, 'acme')).toEqual({ id, created: false });
        expect(await callOn(second, call, 'globex')).toMatchObject({ created: true });
      }
    });

    it("its signal reaches only its tenant's job on the other node", async () => {
      const waitAs = (tenant: string) =>
        scheduler.forTenant(tenant).enqueue(mixed.jobs.Waiter, { key: first }, { lane: second });
      const [acme, globex] = [await waitAs('acme'), await waitAs('globex')];
      for (const { id } of [acme, globex])
        await until(async () => (await scheduler.get(id))?.status === 'waiting');
      await callOn(first, { signal: 'for acme', key: first }, 'acme');
      expect(await acme.result()).toBe('for acme');
      await callOn(first, { signal: 'for globex', key: first }, 'globex');
      expect(await globex.result()).toBe('for globex');
    });

    it("its signal continues no other tenant's workflow, although only the new node says perTenant", async () => {
      const waitAs = (tenant: string) =>
        scheduler.forTenant(tenant).enqueue(mixed.jobs.Recipient, { key: first }, { lane: second });
      const jobs = { north: await waitAs('north'), south: await waitAs('south') };
      for (const { id } of Object.values(jobs))
        await until(async () => (await scheduler.get(id))?.status === 'waiting');
      for (const [tenant, job] of Object.entries(jobs)) {
        await callOn(first, { delivery: tenant, key: first }, tenant);
        expect(await job.result()).toBe(tenant);
      }
    });

    it('the other node counts its start against the rate of that tenant only', async () => {
      const startAs = (tenant: string, lane: string) =>
        scheduler.forTenant(`${tenant} ${first}`).enqueue(mixed.jobs.Hourly, {}, { lane });
      await (await startAs('acme', first)).result();
      const limited = await startAs('acme', second);
      await (await startAs('globex', second)).result();
      expect(await scheduler.get(limited.id)).toMatchObject({ status: 'waiting', executions: 0 });
      await scheduler.cancel(limited.id);
    });
  });

  it('the old node leaves a job with atMostOnce alone', async () => {
    const job = await scheduler.enqueue(mixed.jobs.Once, {}, { lane: 'old' });
    await (await scheduler.enqueue(mixed.jobs.Echo, {}, { lane: 'old' })).result();
    expect(await scheduler.get(job.id)).toMatchObject({ executions: 0 });
    await scheduler.move(job.id, { lane: 'new' });
    await job.result();
    expect(await callsOf(job.id)).toEqual(['new: echo']);
  });

  it('the old node does not repeat a step with atMostOnce that a shutdown has interrupted', async () => {
    const app = await bootNew({
      nodeId: 'brief',
      lanes: { brief: {} },
      serveLanes: ['brief'],
      drainTimeout: 50,
    });
    const job = await scheduler.enqueue(mixed.jobs.Poster, {}, { lane: 'brief' });
    await until(async () => (await callsOf(job.id)).length > 0);
    await app.close();
    await scheduler.move(job.id, { lane: 'old' });
    await expect(job.result()).rejects.toThrow('does not run again because of atMostOnce');
    expect(await callsOf(job.id)).toEqual(['new: post']);
  });

  // The cases above need the old node, which this case kills.
  it('the new node rescues the job of the old node when that node is killed', async () => {
    // Right after a fast job, a lane with a buffer may claim this job ahead. Then the rescue would count no crash.
    const lane = 'old-unbuffered';
    const job = await scheduler.enqueue(mixed.jobs.Echo, { hangsOn: 'old' }, { lane });
    await until(async () => (await callsOf(job.id)).length > 0);
    oldNode.kill('SIGKILL');
    await until(async () => (await scheduler.get(job.id))?.status === 'pending');
    await buckets.moveLane(lane, 'new');
    expect(await job.result()).toMatchObject({ release: 'new' });
    expect(await scheduler.get(job.id)).toMatchObject({ crashes: 1, executions: 2 });
  });

  it("the old node starts again after a rollback, and runs a tenant's encrypted job", async () => {
    const { id } = await scheduler
      .forTenant('acme')
      .enqueue(mixed.jobs.Parent, { childLane: 'old' }, { lane: 'old' });
    await apps.closeAll();
    await startOldNode();
    const reader = await bootNew({ worker: false });
    expect(await reader.get(ratchet.JobScheduler).handle(id).result()).toEqual([
      { release: 'old', tenant: { id: 'acme' }, payload: { from: 'old' } },
    ]);
  }, 60_000);
}
